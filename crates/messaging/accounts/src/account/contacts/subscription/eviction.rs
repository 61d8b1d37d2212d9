//! Evicts pending subscription requests once an account has reached the limit `router.subscription_requests`, so that
//! spam cannot keep out genuine requests.
//!
//! An evicted request is dropped without a reply. Its sender's server can send it again (RFC 6121 §3.1.2).

use std::collections::BTreeMap;

use rookery_abuse::ListScope;
use rookery_stanza::{BareJid, Jid, PresenceType, Stanza};

use crate::account::AccountInputContext;
use crate::account::contacts::ContactHandler;
use crate::account::profile::still_passes_filters;

impl ContactHandler<'_> {
    /// Whether a stored subscription request may still be shown: neither the operator nor the user blocks its sender.
    pub(in crate::account::contacts) fn is_request_allowed(
        &self,
        request: &Stanza,
        cx: &AccountInputContext<'_>,
    ) -> bool {
        let is_blocked = |from: &Jid| {
            cx.env.services.is_blocked(from)
                || cx.env.hosts.spam_lists().blocks(from, ListScope::Strangers)
        };
        !request.from.as_ref().is_some_and(is_blocked)
            && still_passes_filters(request, self.view(cx), cx)
    }

    /// Picks the pending requests to drop to make room for one from `newcomer`. Empty if the new one must be refused.
    ///
    /// All requests of blocked senders go first. Requests of roster contacts are never dropped.
    pub(super) fn requests_to_evict(
        &self,
        newcomer: &BareJid,
        cx: &AccountInputContext<'_>,
    ) -> Vec<BareJid> {
        let requesters: Vec<Jid> = self.state.roster.unlisted_requesters().collect();
        let request = Stanza::presence(PresenceType::Subscribe).with_to(self.jid.to_jid());
        let blocked: Vec<BareJid> = requesters
            .iter()
            .filter(|&from| !self.is_request_allowed(&request.clone().with_from(from.clone()), cx))
            .map(Jid::bare)
            .collect();
        if !blocked.is_empty() {
            return blocked;
        }
        let is_contact = self
            .state
            .roster
            .get(newcomer)
            .is_some_and(|item| item.listed);
        let stranger = (!is_contact).then(|| newcomer.domain());
        let victim = over_fair_share(&requesters, stranger, parent_domain)
            .or_else(|| over_fair_share(&requesters, stranger, |domain| domain));
        victim.map(Jid::bare).into_iter().collect()
    }
}

/// Picks the pending subscription request to evict. Requests are grouped by their sender's domain,
/// as `group_of` maps it, and one from the largest group is picked.
///
/// `newcomer` is the domain of the new request. Nothing is picked if the largest group would end up
/// smaller than that domain's group. Pass `None` to evict in any case.
fn over_fair_share<'a>(
    requesters: &'a [Jid],
    newcomer: Option<&str>,
    group_of: fn(&str) -> &str,
) -> Option<&'a Jid> {
    let mut groups: BTreeMap<&str, (usize, &Jid)> = BTreeMap::new();
    for requester in requesters {
        let group = groups.entry(group_of(requester.domain()));
        group.or_insert((0, requester)).0 += 1;
    }
    let size_of = |domain| groups.get(group_of(domain)).map_or(0, |(size, _)| *size);
    let newcomers_share = newcomer.map_or(0, |domain| size_of(domain) + 1);
    let (size, victim) = groups.values().max_by_key(|(size, _)| *size)?;
    (*size > newcomers_share).then_some(*victim)
}

/// The last two labels of a domain. Subdomains cost a spammer nothing, so they share one group.
fn parent_domain(domain: &str) -> &str {
    let dot = domain.rmatch_indices('.').nth(1);
    dot.and_then(|(at, _)| domain.get(at + 1..))
        .unwrap_or(domain)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn victim(domains: &[&str], newcomer: Option<&str>) -> Option<String> {
        let requesters: Vec<_> = domains.iter().map(|it| Jid::parse(it).unwrap()).collect();
        over_fair_share(&requesters, newcomer, parent_domain).map(ToString::to_string)
    }

    #[test]
    fn the_largest_domain_group_is_evicted_only_for_a_smaller_one() {
        let wave = ["real.example", "a.spam.example", "b.spam.example"];
        assert_eq!(victim(&wave, Some("new.example")).unwrap(), wave[1]);
        assert_eq!(victim(&wave, Some("c.spam.example")), None);
        assert_eq!(victim(&wave, Some("real.example")), None);
        assert_eq!(victim(&wave[..1], Some("new.example")), None);
        assert_eq!(victim(&wave[..1], None).unwrap(), wave[0]);
        assert_eq!(victim(&[], None), None);
    }
}
