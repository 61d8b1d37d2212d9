//! The inputs of the actor of a room or pubsub service.

use actix::Message;
use rookery_delivery::ServiceStanza;

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct DeliverStanza(pub(super) ServiceStanza);

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct NodesChanged;

pub(super) enum ServiceActorInput<V> {
    Stanza(ServiceStanza),
    Event(V),
    NodesChanged,
}
