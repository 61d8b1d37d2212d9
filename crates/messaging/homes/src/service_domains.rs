//! Decides which hosts a room or pubsub domain belongs to.

use rookery_lifecycle::DomainSet;

/// Whether the domain `service` belongs to `host`. `configured` is the service's setting `domains`.
///
/// A direct subdomain of a host belongs to that host alone. All hosts share any other domain, and also the only
/// configured one, because they have no other.
pub fn is_service_of(
    service: &str,
    host: &str,
    hosts: &DomainSet,
    configured: Option<&[String]>,
) -> bool {
    let parent = service.split_once('.').map(|(_, parent)| parent);
    let owner = parent.filter(|it| hosts.contains(it) && !matches!(configured, Some([_])));
    hosts.contains(host) && owner.is_none_or(|owner| owner == host)
}

/// Whether `service` belongs to a host that `component` serves: one above it, or any if there is none.
pub fn is_service_of_component(
    service: &str,
    component: &str,
    hosts: &DomainSet,
    configured: Option<&[String]>,
) -> bool {
    let parents = component
        .match_indices('.')
        .filter_map(|(at, _)| component.get(at + 1..));
    let mut own = parents.filter(|it| hosts.contains(it)).peekable();
    own.peek().is_none() || own.any(|host| is_service_of(service, host, hosts, configured))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_belongs_to_its_parent_host_or_is_shared() {
        let hosts = DomainSet::from_iter(["a.example", "b.example", "sub.a.example"]);
        let listed = ["rooms.a.example", "rooms.example"].map(str::to_owned);
        let (one, two) = (Some(&listed[..1]), Some(&listed[..]));
        for (service, host, configured, expected) in [
            ("conference.a.example", "a.example", None, true),
            ("conference.a.example", "b.example", None, false),
            ("conference.a.example", "sub.a.example", None, false),
            ("conference.sub.a.example", "a.example", None, false),
            ("rooms.a.example", "b.example", one, true),
            ("rooms.a.example", "b.example", two, false),
            ("rooms.example", "b.example", two, true),
            ("rooms.example", "remote.example", two, false),
        ] {
            let found = is_service_of(service, host, &hosts, configured);
            assert_eq!(found, expected, "{service} {host} {configured:?}");
        }
    }
}
