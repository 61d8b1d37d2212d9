//! Stanzas between homes.

use rookery_stanza::{IngressId, Jid, Kind, Stanza};

use crate::credit::Permit;

/// A stanza on its way to the home of its recipient, with its originator's credit.
#[derive(Debug)]
pub struct Routed {
    /// The stanza and its recipients.
    pub content: Stanzas,
    /// The credit, released when all effects of the stanza are settled.
    pub permit: Option<Permit>,
}

/// The payload of a [`Routed`].
#[derive(Clone, Debug)]
pub enum Stanzas {
    /// A stanza for the account in its `to`. A message may have an id for deduplication, set by its sender's home.
    One(Stanza, Option<IngressId>),
    /// A stanza for each of several accounts.
    Many(Stanza, Vec<Jid>),
    /// A resource asks several accounts for their presence.
    Probe(Jid, Vec<Jid>),
}

/// Approximate size of a JID in memory, in bytes.
const JID_BYTES: usize = 100;

// === impl Stanzas ===

impl Stanzas {
    /// Approximate size in memory, in bytes.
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
