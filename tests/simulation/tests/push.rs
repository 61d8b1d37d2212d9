//! Stand-ins for the push feature (XEP-0357) and for a push service that is sometimes away.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use rookery_delivery::{
    DomainService, RejectedStanza, SenderCredit, ServiceStanza, ServiceStanzaSink,
    StanzaAndByteCount, UnreachableReason,
};
use rookery_extension::{
    AccountView, Feature, FeatureAction, FeatureRegistry, FeatureSpec, NOTIFICATION_ID_PREFIX,
    UndeliveredMessage, UndeliveredMessageHandler, WakeableDevice,
};
use rookery_stanza::{IqType, Jid, Stanza, StanzaError};
use rookery_xml::Element;
use tokio::time::Instant;

use crate::checker::{PHONE, PHONE_DEVICE};
use crate::context::RunContext;
use crate::hazard::Hazard;
use crate::inspect;
use crate::mutant::Mutant;
use crate::node::NodeProcess;

const SERVICE: &str = "push.sim.example";

/// The feature and the service of one process. Each account has a device that never connects, and a phone.
#[derive(Clone, Debug)]
pub(crate) struct SimulatedPush {
    context: Arc<RunContext>,
    process: Arc<NodeProcess>,
    pub(crate) inlet: Arc<OnceLock<Arc<dyn ServiceStanzaSink>>>,
    /// Whether the node has closed the streams on which the service answers.
    pub(crate) is_unheard: Arc<AtomicBool>,
}

impl SimulatedPush {
    pub(crate) fn new(context: &Arc<RunContext>, process: &Arc<NodeProcess>) -> Self {
        Self {
            context: Arc::clone(context),
            process: Arc::clone(process),
            inlet: Arc::default(),
            is_unheard: Arc::default(),
        }
    }
}

impl Feature for SimulatedPush {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "push",
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.waiting_message_handler(*self);
    }
}

impl UndeliveredMessageHandler for SimulatedPush {
    fn devices<'a>(&self, _: AccountView<'a>) -> Vec<WakeableDevice<'a>> {
        let phone = WakeableDevice {
            key: PHONE_DEVICE,
            resource: Some(PHONE),
            client: None,
        };
        vec![WakeableDevice::ANY, phone]
    }

    fn wake(
        &self,
        device: u64,
        messages: &[UndeliveredMessage<'_>],
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        if self.process.is_dead() {
            return Vec::new();
        }
        let messages: Vec<_> = messages.iter().map(|it| it.stanza).collect();
        let mut checker = self.context.checker();
        checker.acts(self.process.node, account.jid);
        let number = checker.push_requested(account.jid, device, &messages);
        let request = Stanza::iq(IqType::Set, format!("{NOTIFICATION_ID_PREFIX}{number}"));
        let request = request
            .with_from(account.jid.to_jid())
            .with_to(Jid::parse(SERVICE).unwrap());
        vec![FeatureAction::Send(request.with_payload(Element::new(
            "notification",
            "urn:xmpp:push:0",
        )))]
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

impl DomainService for SimulatedPush {
    fn domains(&self) -> Vec<String> {
        vec![SERVICE.to_owned()]
    }

    fn deliver(&self, outward: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        let (request, inlet) = (&outward.stanza, self.inlet.get().unwrap());
        if let Some(number) =
            inspect::numbered(request, NOTIFICATION_ID_PREFIX).filter(|_| !self.process.is_dead())
        {
            // The actors of a frozen process keep running here, but a real one writes nothing.
            if self.context.is_push_service_away() || self.process.is_frozen() {
                self.context.record(Hazard::PushRefused);
                self.context
                    .checker()
                    .log_event(|| format!("   the service refuses push {number}"));
                return Err(Box::new(RejectedStanza {
                    service_stanza: outward,
                    why: UnreachableReason::NotConnected,
                }));
            }
            self.context.record(Hazard::PushSent);
            self.context.checker().push_taken(number);
            let mut result =
                Stanza::iq(IqType::Result, format!("{NOTIFICATION_ID_PREFIX}{number}"));
            (result.from, result.to) = (request.to.clone(), request.from.clone());
            let load = StanzaAndByteCount {
                stanzas: 1,
                bytes: 1,
            };
            let permit = SenderCredit::new(load).take(load, Instant::now().into_std());
            if !self.is_unheard.load(Ordering::Relaxed) {
                inlet.submit(vec![(result, None)], permit);
            }
        }
        inlet.written(request.kind);
        Ok(())
    }
}
