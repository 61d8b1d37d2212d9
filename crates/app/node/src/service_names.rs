//! The domains of built-in services, such as rooms and pubsub.

use std::collections::BTreeSet;

use rookery_stanza::BareJid;

use rookery_config::RookeryConfig;

/// Returns the configured domains of a built-in service such as MUC. The default is `prefix.HOST` for each host,
/// leaving out any domain that a host, component or SIP domain already uses.
pub(crate) fn domains(
    config: &RookeryConfig,
    hosts: &[String],
    set: Option<&Vec<String>>,
    prefix: &str,
) -> Vec<String> {
    if let Some(domains) = set {
        return domains.iter().filter_map(normalize).collect();
    }
    let components = config.component.iter().map(|component| &component.name);
    let others = components.chain(config.sip.domain.iter().map(|domain| &domain.name));
    let taken: BTreeSet<String> = others
        .filter_map(normalize)
        .chain(hosts.iter().cloned())
        .collect();
    let usual = hosts.iter().map(|host| format!("{prefix}.{host}"));
    usual.filter(|name| !taken.contains(name)).collect()
}

fn normalize(name: impl AsRef<str>) -> Option<String> {
    Some(BareJid::parse(name.as_ref()).ok()?.domain().to_owned())
}

/// The SIP domains.
pub(crate) fn sip(config: &RookeryConfig) -> Vec<String> {
    config
        .sip
        .domain
        .iter()
        .filter_map(|it| normalize(&it.name))
        .collect()
}

/// The service domains that the configuration names itself, which no host may have.
pub(crate) fn configured(config: &RookeryConfig) -> Vec<String> {
    [
        rooms(config, &[]),
        pubsub(config, &[]),
        sip(config),
        crate::components::domains(config),
    ]
    .concat()
}

/// The domains that have rooms.
pub(crate) fn rooms(config: &RookeryConfig, hosts: &[String]) -> Vec<String> {
    domains(config, hosts, config.muc.domains.as_ref(), "conference")
}

/// The domains whose archives can be searched: the hosts with `archive_search`, and their room services.
pub(crate) fn searchable(config: &RookeryConfig) -> BTreeSet<String> {
    let hosts = crate::hosts::normalized_hosts(config).filter(|(_, host)| host.archive_search);
    let mut domains: BTreeSet<String> = hosts.map(|(jid, _)| jid.to_string()).collect();
    let mut rooms = rooms(config, &domains.iter().cloned().collect::<Vec<_>>());
    rooms.retain(|name| {
        name.split_once('.')
            .is_some_and(|(_, host)| domains.contains(host))
    });
    domains.extend(rooms);
    domains
}

/// The pubsub service domains.
pub(crate) fn pubsub(config: &RookeryConfig, hosts: &[String]) -> Vec<String> {
    domains(config, hosts, config.pubsub.domains.as_ref(), "pubsub")
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_config::{ComponentConfig, HostSection};

    #[test]
    fn each_host_has_rooms_unless_a_component_has_their_domain() {
        let host = |name: &str| HostSection {
            name: name.to_owned(),
            ..HostSection::default()
        };
        let gateway = ComponentConfig {
            name: "conference.b.example".to_owned(),
            ..ComponentConfig::default()
        };
        let mut config = RookeryConfig {
            host: vec![host("a.example"), host("b.example")],
            component: vec![gateway],
            ..RookeryConfig::default()
        };
        let hosts = ["a.example".to_owned(), "b.example".to_owned()];
        assert_eq!(rooms(&config, &hosts), ["conference.a.example"]);
        config.muc.domains = Some(vec!["Rooms.Example".to_owned()]);
        assert_eq!(rooms(&config, &hosts), ["rooms.example"]);
        config.muc.domains = Some(Vec::new());
        assert_eq!(rooms(&config, &hosts), [""; 0]);
    }
}
