//! "Did you mean" suggestions for unknown keys and variables.

use crate::keys::{ConfigKeys, ConfigSection, join};

/// Rookery settings, each with its names in Prosody, ejabberd and other servers. Used to suggest
/// the right key.
const FOREIGN_NAMES: [(&str, &str); 13] = [
    (
        "host",
        "domain domains hostname server_name virtual_host virtualhost",
    ),
    ("data_dir", "data_path datadir spool_dir"),
    ("host.registration", "allow_registration mod_register"),
    (
        "tls.certificate",
        "cert certfile certfiles certificates ssl_certificate",
    ),
    ("tls.key", "keyfile private_key ssl_certificate_key"),
    (
        "listener.c2s.address",
        "bind c2s_interfaces c2s_ports interfaces ip listen port ports",
    ),
    (
        "listener.c2s.starttls",
        "c2s_require_encryption starttls_required",
    ),
    (
        "listener.component.address",
        "component_interfaces component_ports",
    ),
    ("component.secret", "component_secret"),
    ("log.level", "debug log_level loglevel verbose"),
    ("store.kind", "default_db default_storage storage"),
    (
        "stream.max_stanza_bytes",
        "c2s_stanza_size_limit max_stanza_size",
    ),
    ("archive.max_age_days", "archive_expires_after"),
];

/// The error message for an unknown key, with a suggestion.
pub(crate) fn unknown_key(keys: &ConfigKeys, section: &str, name: &str) -> String {
    let Some(path) = suggest_path(keys, section, name) else {
        return "unknown key; `rookery config reference` lists all keys".to_owned();
    };
    let (parent, last) = path.rsplit_once('.').unwrap_or(("", path));
    let is_repeated = keys
        .sections()
        .iter()
        .any(|it| it.repeated && it.path == path);
    if is_repeated {
        format!("unknown key; did you mean [[{path}]]?")
    } else if parent == section {
        format!("unknown key; did you mean \"{last}\"?")
    } else if parent.is_empty() {
        format!("unknown key; \"{last}\" belongs at the top of the file, above the first [section]")
    } else {
        format!("unknown key; did you mean \"{path}\"?")
    }
}

/// Builds the error message for an unknown environment variable, with a suggestion. A key in an
/// array of tables such as `[[host]]` has no variable, so the message then points to the file.
pub(crate) fn unknown_variable(keys: &ConfigKeys, name: &str) -> String {
    if let Some(key) = keys.keys().find(|key| key.variable() == name) {
        let section = keys
            .sections()
            .iter()
            .find(|it| it.path == parent(&key.path));
        let heading = section.map(ConfigSection::heading).unwrap_or_default();
        return format!(
            "there is no such variable; set {} in the file, below {heading}",
            key.name
        );
    }
    let settings = keys.keys().map(|key| key.path.as_str());
    let settings = settings.filter(|path| !keys.is_repeated(path));
    let known: Vec<(&str, String)> = settings
        .chain(["host"])
        .map(|path| (path, path.replace('.', "_")))
        .collect();
    let wanted = name.strip_prefix("ROOKERY_").unwrap_or(name).to_lowercase();
    let alike = most_similar(&wanted, known.iter().map(|(_, name)| name.as_str()), 0.6);
    let meant = known
        .iter()
        .find(|(path, _)| foreign(&wanted) == Some(path))
        .or_else(|| known.iter().find(|(_, name)| name.starts_with(&wanted)))
        .or_else(|| known.iter().find(|(_, name)| Some(name.as_str()) == alike));
    match meant {
        Some((_, meant)) => format!(
            "unknown variable; did you mean ROOKERY_{}?",
            meant.to_uppercase()
        ),
        None => "unknown variable; `rookery config reference` lists all".to_owned(),
    }
}

/// Returns a hint if the line has characters that come from pasting it from a web page, chat or
/// word processor.
pub(crate) fn copy_paste_hint(line: &str) -> Option<&'static str> {
    let quotes = [
        '\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}', '\u{ff02}', '\u{ab}', '\u{bb}',
    ];
    let blanks = [
        '\u{a0}', '\u{202f}', '\u{2009}', '\u{200b}', '\u{3000}', '\u{feff}',
    ];
    if line.trim_start().starts_with("```") {
        Some("; this line belongs to the page that the text was copied from: remove it")
    } else if line.contains(quotes) {
        Some("; the line has typographic quotes: write \" in their place")
    } else if line.contains(blanks) {
        Some("; the line has a non-ASCII space, as copied from a web page: retype its spaces")
    } else {
        None
    }
}

/// Suggests the known key or section that the user probably meant by the unknown `name` in `section`.
fn suggest_path<'a>(keys: &'a ConfigKeys, section: &str, name: &str) -> Option<&'a str> {
    let name = name.to_lowercase().replace('-', "_");
    let (here, elsewhere): (Vec<&str>, Vec<&str>) =
        paths(keys).partition(|path| parent(path) == section);
    let here = |enough| {
        let names = here.iter().map(|path| last(path));
        let found = most_similar(&name, names, enough)?;
        here.iter().copied().find(|path| last(path) == found)
    };
    // Look for the same key name in another section. Prefer subsections of this one, then the shortest path.
    let same = || {
        let same = elsewhere.iter().copied().filter(|path| last(path) == name);
        same.min_by_key(|path| (!path.starts_with(&join(section, "")), path.len()))
    };
    let foreign = || paths(keys).find(|path| Some(*path) == foreign(&name));
    let alike = || most_similar(&join(section, &name), paths(keys), 0.75);
    foreign()
        .or_else(|| here(0.75))
        .or_else(same)
        .or_else(|| here(0.6))
        .or_else(alike)
}

fn foreign(name: &str) -> Option<&'static str> {
    let is_named = |names: &str| names.split(' ').any(|known| known == name);
    let known = FOREIGN_NAMES.iter().find(|(_, names)| is_named(names));
    known.map(|(path, _)| *path)
}

/// The paths of all sections and keys.
fn paths(keys: &ConfigKeys) -> impl Iterator<Item = &str> {
    let sections = keys.sections().iter().map(|section| section.path.as_str());
    let paths = sections.chain(keys.keys().map(|key| key.path.as_str()));
    paths.filter(|path| !path.is_empty())
}

fn parent(path: &str) -> &str {
    path.rsplit_once('.').map_or("", |(parent, _)| parent)
}

fn last(path: &str) -> &str {
    path.rsplit_once('.').map_or(path, |(_, last)| last)
}

/// The most similar name, if its similarity (0 to 1) is at least `enough`.
fn most_similar<'a>(
    name: &str,
    known: impl Iterator<Item = &'a str>,
    enough: f64,
) -> Option<&'a str> {
    let scored = known.map(|known| (strsim::normalized_damerau_levenshtein(name, known), known));
    let best = scored.max_by(|(a, _), (b, _)| a.total_cmp(b));
    best.filter(|(score, _)| *score >= enough)
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_call_a_setting_leads_to_one_that_there_is() {
        let keys = ConfigKeys::new();
        for (path, names) in FOREIGN_NAMES {
            assert!(paths(&keys).any(|known| known == path), "{path}");
            for name in names.split(' ') {
                assert_eq!(suggest_path(&keys, "", name), Some(path), "{name}");
            }
        }
    }

    #[test]
    fn a_key_in_the_wrong_place_is_told_its_own() {
        let keys = ConfigKeys::new();
        for (section, name, advice) in [
            (
                "host",
                "data_dir",
                "\"data_dir\" belongs at the top of the file, above the first [section]",
            ),
            (
                "listener.c2s",
                "data-dir",
                "\"data_dir\" belongs at the top of the file, above the first [section]",
            ),
            ("", "certificate", "did you mean \"tls.certificate\"?"),
            (
                "host",
                "certificate",
                "did you mean \"host.tls.certificate\"?",
            ),
            (
                "listener.c2s_tls",
                "starttls",
                "did you mean \"listener.c2s.starttls\"?",
            ),
            ("listener.c2s", "adress", "did you mean \"address\"?"),
            ("listener.c2s", "addresses", "did you mean \"address\"?"),
            ("limits", "memory-bytes", "did you mean \"memory_bytes\"?"),
            ("", "hosts", "did you mean [[host]]?"),
            ("", "components", "did you mean [[component]]?"),
            ("", "listeners", "did you mean \"listener\"?"),
            ("", "zzz", "`rookery config reference` lists all keys"),
        ] {
            let said = unknown_key(&keys, section, name);
            assert_eq!(said, format!("unknown key; {advice}"), "{section} {name}");
        }
    }

    #[test]
    fn a_variable_that_there_is_not_leads_to_one_that_there_is() {
        let keys = ConfigKeys::new();
        for (name, advice) in [
            (
                "ROOKERY_HOSTS",
                "unknown variable; did you mean ROOKERY_HOST?",
            ),
            (
                "ROOKERY_DOMAIN",
                "unknown variable; did you mean ROOKERY_HOST?",
            ),
            (
                "ROOKERY_DATADIR",
                "unknown variable; did you mean ROOKERY_DATA_DIR?",
            ),
            (
                "ROOKERY_LOG_LEVL",
                "unknown variable; did you mean ROOKERY_LOG_LEVEL?",
            ),
            (
                "ROOKERY_TLS_CERTIFICATES",
                "unknown variable; did you mean ROOKERY_TLS_CERTIFICATE?",
            ),
            (
                "ROOKERY_TLS_CERT",
                "unknown variable; did you mean ROOKERY_TLS_CERTIFICATE?",
            ),
            (
                "ROOKERY_ZZZ",
                "unknown variable; `rookery config reference` lists all",
            ),
            (
                "ROOKERY_HOST_REGISTRATION",
                "there is no such variable; set registration in the file, below [[host]]",
            ),
        ] {
            assert_eq!(unknown_variable(&keys, name), advice);
        }
    }
}
