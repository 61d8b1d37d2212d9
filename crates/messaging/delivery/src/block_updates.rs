//! Notices that the nodes of a cluster exchange about remote servers, such as which senders to refuse.

use rookery_stanza::{IqType, Jid, Stanza, StanzaType};

/// The IQ id that identifies a [`FederationBlockUpdate::Suspended`] when it is encoded as a stanza.
const SUSPEND_ID: &str = "suspend";

/// A notification between cluster nodes about remote servers or users to block.
#[derive(Clone, Debug)]
pub enum FederationBlockUpdate {
    /// This remote user or domain has tried to find out which accounts exist, so its stanzas are refused for a while.
    Suspended(Jid),
    /// A block list update from a pubsub service that this server subscribes to: part of the list
    /// of blocked servers and users, or a change to it.
    BlockList(Stanza),
}

// === impl FederationBlockUpdate ===

impl FederationBlockUpdate {
    /// Encodes the notice as a stanza that is addressed to its sender's own domain.
    pub fn to_stanza(&self) -> Stanza {
        let mut stanza = match self {
            Self::Suspended(name) => Stanza::iq(IqType::Set, SUSPEND_ID).with_from(name.clone()),
            Self::BlockList(stanza) => stanza.clone(),
        };
        let from = stanza.from.as_ref();
        stanza.to = from.and_then(|it| Jid::parse(it.domain()).ok());
        stanza
    }

    /// Decodes a notice that another node has encoded as a stanza with [`Self::to_stanza`].
    pub fn from_stanza(stanza: Stanza) -> Self {
        let is_suspension =
            stanza.kind == StanzaType::Iq(IqType::Set) && stanza.id.as_deref() == Some(SUSPEND_ID);
        match &stanza.from {
            Some(name) if is_suspension => Self::Suspended(name.clone()),
            _ => Self::BlockList(stanza),
        }
    }
}
