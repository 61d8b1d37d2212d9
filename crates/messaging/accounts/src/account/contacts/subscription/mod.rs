//! Presence subscriptions (RFC 6121 §3): the state tables of Appendix A and their effects.

mod eviction;
mod held;
mod received;
mod removed;
mod sent;
mod state;
mod table;
#[cfg(test)]
mod tests;

use rookery_stanza::PresenceType;

pub(super) use held::{remove_held, without_held};
use rookery_storage::RosterItem;

pub use removed::removal_notice;
pub(in crate::account) use removed::{removed_contact, removed_contacts};
use state::RosterSubscriptionState;

/// The four types of presence that manage subscriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SubscriptionAction {
    Subscribe,
    Subscribed,
    Unsubscribe,
    Unsubscribed,
}

impl SubscriptionAction {
    fn of(kind: PresenceType) -> Option<Self> {
        match kind {
            PresenceType::Subscribe => Some(Self::Subscribe),
            PresenceType::Subscribed => Some(Self::Subscribed),
            PresenceType::Unsubscribe => Some(Self::Unsubscribe),
            PresenceType::Unsubscribed => Some(Self::Unsubscribed),
            _ => None,
        }
    }
}

/// Applies a new state to an item, and drops a request that is no longer pending.
fn with_state(item: RosterItem, state: RosterSubscriptionState) -> RosterItem {
    RosterItem {
        subscription: state.subscription(),
        pending_out: state.is_pending_out(),
        pending_in: item.pending_in.filter(|_| state.is_pending_in()),
        ..item
    }
}

/// Whether the change to an item is visible to clients, and so needs a roster push (§2.6.3).
fn is_visible(before: Option<&RosterItem>, after: &RosterItem) -> bool {
    let visible = |item: &RosterItem| {
        item.listed
            .then_some((item.subscription, item.pending_out, item.approved))
    };
    before.and_then(visible) != visible(after)
}
