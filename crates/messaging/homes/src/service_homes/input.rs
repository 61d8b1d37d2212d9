//! The inputs of the actor that runs a room, a pubsub service or a SIP domain.

use actix::Message;
use rookery_delivery::ServiceStanza;

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct DeliverStanza(pub(super) ServiceStanza);

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct DeliverEvent<V>(pub(super) V);

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct NodesChanged;

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Unload;

pub(super) enum ServiceActorInput<V> {
    Stanza(ServiceStanza),
    /// The result of one of the state machine's own timers or tasks.
    Event(V),
    /// An event that the enclosing service sends to this room or domain. Like a stanza, it causes
    /// the state to be loaded from the store if necessary.
    ExternalEvent(V),
    NodesChanged,
    /// Drops the state in memory.
    Unload,
}

impl<V> ServiceActorInput<V> {
    /// Whether the state machine must be loaded from the store for this input.
    pub(super) fn needs_state(&self) -> bool {
        matches!(self, Self::Stanza(_) | Self::ExternalEvent(_))
    }
}
