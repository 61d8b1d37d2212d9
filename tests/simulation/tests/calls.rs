//! A feature that calls the clients of an account (XEP-0357), and says for which messages.

use std::sync::Arc;

use rookery_extension::{
    AccountView, Feature, Order, Registry, Spec, WaitingMessage, WaitingMessageHandler,
};
use rookery_stanza::{Jid, StanzaError};

use crate::hazard::Hazard;
use crate::history::History;
use crate::node::Life;
use crate::reading;

/// The feature, on one node.
#[derive(Debug)]
pub(crate) struct Calls {
    history: Arc<History>,
    life: Arc<Life>,
}

impl Calls {
    pub(crate) fn new(history: &Arc<History>, life: &Arc<Life>) -> Self {
        Self {
            history: Arc::clone(history),
            life: Arc::clone(life),
        }
    }
}

impl Feature for Calls {
    fn spec(&self) -> Spec {
        Spec {
            name: "calls",
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.waiting(*self);
    }
}

impl WaitingMessageHandler for Calls {
    fn waits(&self, messages: &[WaitingMessage<'_>], account: AccountView<'_>) -> Vec<Order> {
        if self.life.is_over() {
            return Vec::new();
        }
        let numbers = messages
            .iter()
            .filter_map(|message| reading::number(message.stanza));
        for number in numbers {
            self.history.met(Hazard::ClientCalled);
            self.history.promises().called(account.jid, number);
        }
        // Something that changes nothing: what nobody was called for is told again.
        vec![Order::Unfollow("calls")]
    }

    fn answered(
        &self,
        _: &Jid,
        _: &str,
        _: Result<(), &StanzaError>,
        _: AccountView<'_>,
    ) -> Vec<Order> {
        Vec::new()
    }
}
