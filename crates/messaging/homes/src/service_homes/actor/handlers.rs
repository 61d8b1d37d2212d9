//! Queues the actor messages of a room or pubsub service.

use actix::fut::wrap_future;
use actix::{ActorFutureExt, AsyncContext, Handler};
use rookery_delivery::UnreachableReason;

use super::ServiceActor;
use crate::service_homes::ServiceStateMachine;
use crate::service_homes::input::{
    DeliverEvent, DeliverStanza, NodesChanged, ServiceActorInput, Unload,
};

impl<E: ServiceStateMachine> Handler<DeliverStanza> for ServiceActor<E> {
    type Result = ();

    fn handle(&mut self, DeliverStanza(stanza): DeliverStanza, context: &mut Self::Context) {
        self.received += 1;
        if self.queue.len() >= E::MAX_QUEUED {
            let inlet = &self.homes.environment.inlet;
            context.wait(wrap_future(
                inlet.returned(vec![stanza], UnreachableReason::NotReading),
            ));
            return;
        }
        self.queue.push_back(ServiceActorInput::Stanza(stanza));
        // actix polls futures after the mailbox, so a burst shares one store write and one write to each recipient.
        if !std::mem::replace(&mut self.is_processing_scheduled, true) {
            context.spawn(wrap_future(async {}).map(|(), actor: &mut Self, context| {
                actor.is_processing_scheduled = false;
                actor.process_queue(Vec::new(), context);
            }));
        }
    }
}

impl<E: ServiceStateMachine> Handler<DeliverEvent<E::Event>> for ServiceActor<E> {
    type Result = ();

    fn handle(&mut self, DeliverEvent(event): DeliverEvent<E::Event>, context: &mut Self::Context) {
        self.received += 1;
        if self.queue.len() < E::MAX_QUEUED {
            self.queue
                .push_back(ServiceActorInput::ExternalEvent(event));
            self.process_queue(Vec::new(), context);
        }
    }
}

impl<E: ServiceStateMachine> Handler<NodesChanged> for ServiceActor<E> {
    type Result = ();

    fn handle(&mut self, _: NodesChanged, context: &mut Self::Context) {
        self.received += 1;
        if !matches!(self.queue.back(), Some(ServiceActorInput::NodesChanged)) {
            self.queue.push_back(ServiceActorInput::NodesChanged);
        }
        self.process_queue(Vec::new(), context);
    }
}

impl<E: ServiceStateMachine> Handler<Unload> for ServiceActor<E> {
    type Result = ();

    fn handle(&mut self, _: Unload, context: &mut Self::Context) {
        self.received += 1;
        self.queue.push_back(ServiceActorInput::Unload);
        self.process_queue(Vec::new(), context);
    }
}
