//! Translates the options for server-to-server streams.

use std::collections::BTreeSet;

use crate::access::{Coverage, Group, Rule};
use crate::host::Host;
use crate::output::Output;

const ADDRESS_KEYS: [&str; 2] = ["federation.address", "federation.tls_address"];

pub(crate) fn is_on(out: &Output) -> bool {
    ADDRESS_KEYS.iter().any(|key| out.has_items(key))
}

pub(crate) fn translate(hosts: &[Host<'_>], out: &mut Output) {
    if !domain_lists(hosts, out) {
        for key in ADDRESS_KEYS {
            out.remove(key);
        }
    }
    for host in hosts {
        let starttls = host.get("s2s_use_starttls");
        if !matches!(starttls.text(), Some("required" | "required_trusted")) {
            starttls.note("federation always requires TLS");
        }
        let dialback = host.module("mod_s2s_dialback");
        let is_for_all = Rule::access(host, dialback.get("access"), "all").allows(Group::Anybody);
        if !is_for_all {
            dialback.get("access").note("dialback is off; to turn it on, list the exceptions in federation.require_certificate");
        }
        out.permit(
            "federation.dialback",
            dialback.exists() && is_for_all && starttls.text() != Some("required_trusted"),
        );
        out.set(
            "federation.authorities",
            host.get("s2s_cafile").or(host.get("ca_file")).text(),
        );
        out.limit("federation.idle_seconds", host.get("s2s_timeout").seconds());
    }
}

/// Translates `s2s_access`. Returns whether any domain remains that all hosts federate with.
fn domain_lists(hosts: &[Host<'_>], out: &mut Output) -> bool {
    let rules: Vec<_> = hosts
        .iter()
        .map(|host| Rule::access(host, host.get("s2s_access"), "all"))
        .collect();
    let named = rules
        .iter()
        .flat_map(|it| it.values("server").chain(it.values("server_glob")));
    let named: BTreeSet<_> = named
        .filter(|it| {
            !it.strip_prefix("*.")
                .unwrap_or(it)
                .contains(['*', '?', '['])
        })
        .collect();
    let all_give = |domain, coverage| {
        rules
            .iter()
            .all(|it| it.coverage(Group::Remote(domain)) == coverage)
    };
    let (allowed, denied): (Vec<&str>, Vec<&str>) = named
        .iter()
        .partition(|it| all_give(it, Coverage::Everybody));
    let is_open = all_give("*", Coverage::Everybody);
    let is_overruled = |domain: &&str| {
        denied
            .iter()
            .filter_map(|it| it.strip_prefix('*'))
            .any(|it| domain.ends_with(it))
    };
    let mut closed = denied.iter().copied().chain((!is_open).then_some("*"));
    if !closed.all(|it| all_give(it, Coverage::Nobody)) || allowed.iter().any(is_overruled) {
        out.note(
            "s2s_access: differs between hosts, or is more than a list of domains; federation is limited to \
             the domains that are certainly allowed, or off; see federation.allow and federation.deny",
        );
    }
    for domain in &denied {
        out.extend("federation.deny", [(*domain).to_owned()]);
    }
    for domain in allowed.iter().filter(|_| !is_open) {
        out.extend("federation.allow", [(*domain).to_owned()]);
    }
    is_open || !allowed.is_empty()
}
