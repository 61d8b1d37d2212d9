//! Hides the account's presence from addresses that the user blocks, and shows it again (XEP-0191 §3.3, §3.4).

use std::collections::BTreeSet;

use rookery_stanza::{Jid, PresenceType, Stanza};

use super::ContactHandler;
use crate::account::AccountInputContext;
use crate::account::effect::AccountEffects;

impl ContactHandler<'_> {
    /// Hides the account's presence from the addresses in `items`: sends unavailable presence to
    /// the matching subscribers and recipients of directed presence.
    pub(in crate::account) fn hide_from(&mut self, items: &[Jid], out: &mut AccountEffects) {
        let subscribers = self.matching_subscribers(items);
        for session in self.sessions.iter_mut() {
            let shared = session
                .remove_directed_matching(|jid| items.iter().any(|item| item_matches(item, jid)));
            let hidden = subscribers.iter().filter(|_| session.presence.is_some());
            let to: BTreeSet<Jid> = hidden.cloned().chain(shared).collect();
            for to in to {
                let gone = Stanza::presence(PresenceType::Unavailable);
                out.route(gone.with_from(session.key.jid.clone()).with_to(to));
            }
        }
    }

    /// Sends the presence of every available resource to the subscribers that match `items`.
    pub(in crate::account) fn show_to(
        &mut self,
        items: &[Jid],
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        for to in self.matching_subscribers(items) {
            if cx.env.features.shares_presence(&to, self.view(cx)) {
                self.show_presence(&to, cx, out);
            }
        }
    }

    /// The presence subscribers that match one of the addresses in `items`. For an address with a
    /// resource, only that full JID is returned.
    fn matching_subscribers(&self, items: &[Jid]) -> BTreeSet<Jid> {
        let mut named = BTreeSet::new();
        for subscriber in self.state.roster.subscribers() {
            for item in items {
                if item_matches(item, &subscriber) {
                    named.insert(subscriber.clone());
                } else if item.bare_str() == subscriber.as_str() {
                    named.insert(item.clone());
                }
            }
        }
        named
    }
}

/// Whether `jid` matches the block list entry `item` by full JID, bare JID or domain (XEP-0191 §6).
fn item_matches(item: &Jid, jid: &Jid) -> bool {
    item.domain() == jid.domain()
        && (item.local().is_none() || item.local() == jid.local())
        && (item.resource().is_none() || item.resource() == jid.resource())
}
