//! Stanzas in transit from the actor of their sender to the actor of their recipient.

use rookery_stanza::{Jid, PresenceType, Stanza, StanzaDedupId, StanzaType, ns};

use crate::credit::FlowControlPermit;

/// A stanza on its way to the actor of its recipient, with its sender's flow-control permit.
#[derive(Debug)]
pub struct RoutedStanzas {
    /// The stanza and its recipients.
    pub content: RoutedPayload,
    /// Counts the stanza against its sender's in-flight limit until it is delivered, stored or
    /// bounced.
    pub permit: Option<FlowControlPermit>,
}

/// The stanza and recipients that a [`RoutedStanzas`] carries.
#[derive(Clone, Debug)]
pub enum RoutedPayload {
    /// A stanza for the account in its `to`. A message may have an id for deduplication, set by its
    /// sender's account.
    One(Stanza, Option<StanzaDedupId>),
    /// One stanza to be sent to each of several accounts.
    Many(Stanza, Vec<Jid>),
    /// A presence probe from one resource to several accounts.
    Probe(Jid, Vec<Jid>),
}

/// Approximate size of a JID in memory, in bytes.
const JID_BYTES: usize = 100;

/// Whether a stanza is a host's notice that makes an account's home reload it, after a revocation. No queue refuses
/// it, because nothing else would end the revoked sessions. The limit of administrative requests bounds their number.
pub fn is_reload_notice(stanza: &Stanza) -> bool {
    let (StanzaType::Presence(PresenceType::Unsubscribed), Some(from), Some(to)) =
        (stanza.kind, &stanza.from, &stanza.to)
    else {
        return false;
    };
    from.as_str() == to.domain()
        && matches!(stanza.child("item", ns::ROSTER), Ok(Some(it)) if it.attribute("jid") == Some(to.as_str()))
}

// === impl RoutedPayload ===

impl RoutedPayload {
    /// Approximate size of the stanza and its recipient list in memory, in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::One(stanza, _) => stanza.size(),
            Self::Many(stanza, to) => stanza.size() + to.len() * JID_BYTES,
            Self::Probe(_, to) => to.len() * JID_BYTES,
        }
    }
}

// === impl RoutedStanzas ===

impl RoutedStanzas {
    /// The number of recipients of a fan-out; 0 for a single stanza.
    pub fn recipients(&self) -> usize {
        match &self.content {
            RoutedPayload::One(..) => 0,
            RoutedPayload::Many(_, to) | RoutedPayload::Probe(_, to) => to.len(),
        }
    }

    /// The number of `<message/>` stanzas, counted once for each recipient.
    pub fn messages(&self) -> i64 {
        let messages = |stanza: &Stanza| i64::from(matches!(stanza.kind, StanzaType::Message(_)));
        match &self.content {
            RoutedPayload::One(stanza, _) => messages(stanza),
            RoutedPayload::Many(stanza, to) => {
                messages(stanza) * i64::try_from(to.len()).unwrap_or(0)
            }
            RoutedPayload::Probe(..) => 0,
        }
    }
}
