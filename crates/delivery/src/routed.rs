//! Stanzas in transit from one home to another.

use rookery_stanza::{IngressId, Jid, Kind, Stanza};

use crate::credit::Permit;

/// A stanza on its way to the home of its recipient, with its originator's credit.
#[derive(Debug)]
pub struct Routed {
    /// The stanza and its recipients.
    pub content: Stanzas,
    /// The sender's flow-control credit, released when the stanza is delivered, stored or bounced.
    pub permit: Option<Permit>,
}

/// The payload of a [`Routed`].
#[derive(Clone, Debug)]
pub enum Stanzas {
    /// A stanza for the account in its `to`. A message may have an id for deduplication, set by its sender's home.
    One(Stanza, Option<IngressId>),
    /// One stanza to be sent to each of several accounts.
    Many(Stanza, Vec<Jid>),
    /// A presence probe from one resource to several accounts.
    Probe(Jid, Vec<Jid>),
}

/// Approximate size of a JID in memory, in bytes.
const JID_BYTES: usize = 100;

// === impl Stanzas ===

impl Stanzas {
    /// Approximate size of the stanza and its recipient list in memory, in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::One(stanza, _) => stanza.size(),
            Self::Many(stanza, to) => stanza.size() + to.len() * JID_BYTES,
            Self::Probe(_, to) => to.len() * JID_BYTES,
        }
    }
}

// === impl Routed ===

impl Routed {
    /// The number of recipients of a fan-out; 0 for a single stanza.
    pub fn recipients(&self) -> usize {
        match &self.content {
            Stanzas::One(..) => 0,
            Stanzas::Many(_, to) | Stanzas::Probe(_, to) => to.len(),
        }
    }

    /// The number of `<message/>` stanzas, counted once for each recipient.
    pub fn messages(&self) -> i64 {
        let messages = |stanza: &Stanza| i64::from(matches!(stanza.kind, Kind::Message(_)));
        match &self.content {
            Stanzas::One(stanza, _) => messages(stanza),
            Stanzas::Many(stanza, to) => messages(stanza) * i64::try_from(to.len()).unwrap_or(0),
            Stanzas::Probe(..) => 0,
        }
    }
}
