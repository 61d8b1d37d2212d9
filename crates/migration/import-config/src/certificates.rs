//! Pairs certificates with keys and hosts by their file names, because the files may be on another machine.

use std::collections::BTreeMap;
use std::path::Path;

use crate::host::Host;
use crate::output::{Output, Table};
use crate::tree::Entry;

/// The certificate and key of each host that does not use the default pair.
pub(crate) struct Certificates(BTreeMap<String, [String; 2]>);

impl Certificates {
    pub(crate) fn assign(&self, host: &str, table: &mut Table) {
        if let Some([certificate, key]) = self.0.get(host) {
            table.set("tls.certificate", certificate.as_str());
            table.set("tls.key", key.as_str());
        }
    }
}

pub(crate) fn translate(root: Entry<'_>, hosts: &[Host<'_>], out: &mut Output) -> Certificates {
    let mut entries = root.get("certfiles").items();
    entries.extend(
        root.get("listen")
            .items()
            .iter()
            .map(|it| it.get("certfile")),
    );
    entries.extend(hosts.iter().flat_map(|it| {
        [
            it.get("domain_certfile"),
            it.get("c2s_certfile"),
            it.get("s2s_certfile"),
        ]
    }));
    let files: Vec<_> = entries.iter().flat_map(|it| files_of(*it)).collect();
    let default = pair(&files.iter().collect::<Vec<_>>());
    let mut own = BTreeMap::new();
    for host in hosts {
        let is_for_host = |file: &&String| {
            let path = Path::new(file);
            path.iter()
                .chain(path.file_stem())
                .any(|it| *it == *host.name)
        };
        let found = pair(&files.iter().filter(is_for_host).collect::<Vec<_>>());
        own.extend(
            found
                .filter(|it| Some(it) != default.as_ref())
                .map(|it| (host.name.clone(), it)),
        );
    }
    let is_used = |file: &String| own.values().chain(&default).any(|it| it.contains(file));
    for entry in entries
        .iter()
        .filter(|it| !files_of(**it).iter().all(is_used))
    {
        entry.note("its name matches no host; set tls.certificate and tls.key in its [[host]]");
    }
    if let Some([certificate, key]) = default {
        out.set("tls.certificate", Some(certificate));
        out.set("tls.key", Some(key));
    } else {
        out.note("certfiles: no certificate found; set [tls], or acme.enabled, which accepts the CA's terms");
    }
    let acme = root.get("acme");
    if acme.get("auto").is_on() {
        acme.get("auto")
            .note("set acme.enabled, which accepts the CA's terms");
    }
    out.set(
        "acme.contact",
        Some(acme.get("contact").texts()).filter(|it| !it.is_empty()),
    );
    out.set("acme.directory", acme.get("ca_url").text());
    Certificates(own)
}

fn files_of(entry: Entry<'_>) -> Vec<String> {
    let Some(path) = entry.text() else {
        return Vec::new();
    };
    let files = match path
        .strip_suffix("/*.pem")
        .filter(|it| it.contains("letsencrypt/live/"))
    {
        Some(directory) => vec![
            format!("{directory}/fullchain.pem"),
            format!("{directory}/privkey.pem"),
        ],
        None => vec![path.to_owned()],
    };
    if files.iter().any(|it| it.contains(['*', '?', '[', '{'])) {
        entry.note("Rookery takes no patterns; set tls.certificate and tls.key, for the server or in each [[host]]");
        return Vec::new();
    }
    files
}

/// The first certificate, and the key with the most similar path. Without a key file, the certificate's file has the key.
fn pair(files: &[&String]) -> Option<[String; 2]> {
    let (keys, certificates): (Vec<&String>, Vec<&String>) = files
        .iter()
        .partition(|it| it.trim_end_matches(".pem").ends_with("key"));
    let certificate = *certificates.first()?;
    let shared_prefix = |key: &&String| {
        key.bytes()
            .zip(certificate.bytes())
            .take_while(|(a, b)| a == b)
            .count()
    };
    let key = keys
        .into_iter()
        .rev()
        .max_by_key(shared_prefix)
        .unwrap_or(certificate);
    Some([certificate.clone(), key.clone()])
}
