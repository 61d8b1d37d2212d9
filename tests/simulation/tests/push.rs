//! Stand-in for push notifications (XEP-0357).

use std::sync::Arc;

use rookery_extension::{
    AccountView, Feature, FeatureAction, FeatureRegistry, FeatureSpec, UndeliveredMessage,
    UndeliveredMessageHandler,
};
use rookery_stanza::{Jid, StanzaError};

use crate::checker::PHONE;
use crate::context::RunContext;
use crate::hazard::Hazard;
use crate::inspect;
use crate::mutant::Mutant;
use crate::node::NodeProcess;

/// Feature that reports to the checker which messages trigger a push notification.
#[derive(Debug)]
pub(crate) struct PushObserver {
    context: Arc<RunContext>,
    process: Arc<NodeProcess>,
}

impl PushObserver {
    pub(crate) fn new(context: &Arc<RunContext>, process: &Arc<NodeProcess>) -> Self {
        Self {
            context: Arc::clone(context),
            process: Arc::clone(process),
        }
    }

    /// Reports the messages unless the phone is online, as the push feature does.
    fn wake_phone(&self, messages: &[UndeliveredMessage<'_>], account: AccountView<'_>) {
        let phone = account.session(&account.jid.with_resource(PHONE).unwrap());
        if !phone.is_some_and(|it| it.is_connected && it.presence.is_some()) {
            for message in messages {
                self.context
                    .checker()
                    .phone_woken(account.jid, message.stanza);
            }
        }
    }
}

impl Feature for PushObserver {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "calls",
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.waiting_message_handler(*self);
    }
}

impl UndeliveredMessageHandler for PushObserver {
    fn on_messages_waiting(
        &self,
        messages: &[UndeliveredMessage<'_>],
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        if self.process.is_dead() {
            return Vec::new();
        }
        if self.context.setup.has_followers {
            self.wake_phone(messages, account);
        }
        let numbers = messages
            .iter()
            .filter_map(|message| inspect::number(message.stanza));
        for number in numbers {
            self.context.record(Hazard::PushSent);
            self.context.checker().pushed(account.jid, number);
        }
        // Return an action that has no effect. Without any action, the account's actor would report these messages
        // again.
        vec![FeatureAction::UnsubscribeFromPushes("calls")]
    }

    fn can_wake(&self, device: &Jid, _: AccountView<'_>) -> bool {
        self.context.setup.has_followers
            && device.resource() == Some(PHONE)
            && !self.context.has(Mutant::ForgetPhone)
    }

    fn on_iq_reply(
        &self,
        _: &Jid,
        _: &str,
        _: Result<(), &StanzaError>,
        _: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        Vec::new()
    }
}
