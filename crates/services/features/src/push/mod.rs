//! XEP-0357: Push Notifications.

pub(crate) mod import;
mod notification;
mod services;
#[cfg(test)]
mod tests;

use futures_util::FutureExt;
use rookery_telemetry::{Fault, FaultMonitor};

use rookery_extension::{
    AccountView, Feature, FeatureAction, FeatureRegistry, FeatureSpec, FeatureStateMap,
    FeatureStateUpdate, IqAnswer, IqAnswerWithActions, IqContext, IqHandler, IqHandlerScope,
    IqMethod, IqRequest, NOTIFICATION_ID_PREFIX, SenderRelationToAccount, SupportStatus,
    SupportedStandard, UndeliveredMessage, UndeliveredMessageHandler, WakeableDevice,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::payload::data_form::{DataForm, FormType};
use rookery_stanza::payload::mucsub;
use rookery_stanza::{Condition, Jid, Stanza, StanzaError, StanzaErrorType};
use rookery_storage::record::VersionedRecord;
use rookery_storage::{AccountRecordUpdate, AccountRecordWrite};
use rookery_telemetry::{CounterFamily, label};
use rookery_xml::Element;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{FeaturesConfigError, chat_notifications};
use notification::{UnansweredPushNotifications, empty_summary, publish, summary};
use rookery_storage::records::QuotaLimitedRecordStore;
use services::{EnabledPushServices, PushDevice, PushPublishOptions, PushServiceAddress};

const NAMESPACE: &str = "urn:xmpp:push:0";
const PUBLISH_OPTIONS: &str = "http://jabber.org/protocol/pubsub#publish-options";

/// `[features.push]`: push notifications to offline devices (XEP-0357), sent through the push services that clients
/// register.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct PushConfig {
    /// Maximum number of enabled push services per account. A further one replaces the one that was enabled longest ago.
    pub max_services: usize,
    /// Maximum size, in bytes, of the node name and publish options sent with each notification. A larger request
    /// gets `not-acceptable`.
    pub max_options_bytes: usize,
    /// Whether notifications include the sender of the last message.
    pub include_sender: bool,
    /// Whether notifications include the start of the last message, if it is not encrypted.
    pub include_body: bool,
    /// A fixed text, such as `New message`, sent when the real body is not included. Some iOS push services show an
    /// alert only for notifications with a body. If empty, no body is sent.
    pub placeholder_body: String,
}

label! {
    /// Outcome of a push notification.
    enum PushOutcome("outcome") {
        /// Sent to the service.
        Sent = "sent",
        /// The service accepted it.
        Accepted = "taken",
        /// The service is temporarily unavailable.
        Deferred = "deferred",
        /// The service failed permanently and was disabled.
        Disabled = "disabled",
        /// The push service never replied, and the notification was evicted from the list of those awaiting a reply.
        Unanswered = "unanswered",
    }
}

/// Sends push notifications to offline devices.
#[derive(Debug)]
pub struct PushFeature {
    enable: EnablePushHandler,
    disable: DisablePushHandler,
    notifier: PushNotifier,
}

/// Answers `<enable/>` (§5).
#[derive(Debug)]
struct EnablePushHandler {
    settings: ReloadableSettings<crate::FeaturesConfig>,
    records: QuotaLimitedRecordStore,
}

/// Answers `<disable/>` (§6).
#[derive(Debug)]
struct DisablePushHandler {
    records: QuotaLimitedRecordStore,
}

/// Publishes notifications (§7).
#[derive(Debug)]
struct PushNotifier {
    settings: ReloadableSettings<crate::FeaturesConfig>,
    bytes_per_account: u64,
    notified: CounterFamily<PushOutcome>,
    monitor: FaultMonitor,
}

/// An `<enable/>` request, which registers a push service for the account.
struct EnablePushRequest {
    target: PushServiceAddress,
    options: PushPublishOptions,
}

/// `<disable/>` for a whole service or for one of its nodes.
struct DisablePushRequest {
    jid: Jid,
    node: Option<String>,
}

/// Only the account itself manages its push services (§5).
const SCOPE: IqHandlerScope = IqHandlerScope {
    host: false,
    account: Some(SenderRelationToAccount::Own),
};

// === impl PushConfig ===

impl Default for PushConfig {
    fn default() -> Self {
        Self {
            max_services: 16,
            max_options_bytes: 4096,
            include_sender: false,
            include_body: false,
            placeholder_body: String::new(),
        }
    }
}

impl PushConfig {
    pub(crate) fn validate(&self) -> Result<(), FeaturesConfigError> {
        FeaturesConfigError::at_least_one("push.max_services", self.max_services)?;
        FeaturesConfigError::at_least_one("push.max_options_bytes", self.max_options_bytes)
    }
}

// === impl PushFeature ===

impl PushFeature {
    pub(crate) fn new(
        settings: &ReloadableSettings<crate::FeaturesConfig>,
        records: &QuotaLimitedRecordStore,
        bytes_per_account: u64,
        metrics: &rookery_telemetry::MetricRegistry,
    ) -> Self {
        let notified = metrics.counters(
            "push_notifications_total",
            "Push notifications. Each counts as `sent`, and again by the push service's reply. \
             `taken`: accepted. `deferred`: a temporary error. `disabled`: a permanent or repeated \
             error, so the service was disabled for the account. `unanswered`: no reply came.",
        );
        Self {
            enable: EnablePushHandler {
                settings: settings.clone(),
                records: records.clone(),
            },
            disable: DisablePushHandler {
                records: records.clone(),
            },
            notifier: PushNotifier {
                settings: settings.clone(),
                bytes_per_account,
                notified,
                monitor: FaultMonitor::of(metrics, Fault::PushService),
            },
        }
    }
}

impl Feature for PushFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "push",
            source: "crates/services/features/src/push",
            standards: &[SupportedStandard {
                document: "XEP-0357",
                title: "Push Notifications",
                version: "0.4.1",
                status: SupportStatus::Complete,
                note: "Notifications include the number of unread messages. The sender and start of the last message are included only if the operator allows it.",
            }],
            account_features: &[NAMESPACE],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.account_data::<EnabledPushServices>();
        registry.session_data(UnansweredPushNotifications::from_record);
        registry.iq(self.enable);
        registry.iq(self.disable);
        registry.waiting_message_handler(self.notifier);
    }
}

// === impl EnablePushHandler ===

impl IqHandler for EnablePushHandler {
    type Request = EnablePushRequest;
    const SCOPE: IqHandlerScope = SCOPE;

    fn handle(
        &self,
        EnablePushRequest { target, options }: EnablePushRequest,
        context: IqContext<'_>,
    ) -> IqAnswer {
        let (account, settings) = (context.account, self.settings.get());
        let device = PushDevice {
            options,
            ..PushDevice::default()
        };
        if size(&target.enable(&device)) > settings.push.max_options_bytes {
            let error = StanzaError::new(Condition::NotAcceptable);
            return IqAnswer::Now(Err(error.with_text("the push node or options are too long")));
        }
        let client = account.session(context.from).and_then(|it| it.client);
        let device = PushDevice {
            resource: context.from.resource().unwrap_or_default().to_owned(),
            client,
            credential_version: Some(account.access.version(client)),
            enabled: Some(account.now),
            ..device
        };
        let mut services = enabled(account.feature_state);
        services.disable(&target);
        // An app gets a new node at each installation, and cannot disable its earlier ones.
        let mut writes = services.evict(settings.push.max_services.saturating_sub(1));
        writes.push(target.enable(&device));
        services.enable(target, device);
        change(&self.records, context, writes, services)
    }
}

impl IqHandler for DisablePushHandler {
    type Request = DisablePushRequest;
    const SCOPE: IqHandlerScope = SCOPE;

    /// Disabling a service that is not enabled is not an error.
    fn handle(
        &self,
        DisablePushRequest { jid, node }: DisablePushRequest,
        context: IqContext<'_>,
    ) -> IqAnswer {
        let mut services = enabled(context.account.feature_state);
        let gone = services.of(&jid, node.as_deref());
        for target in &gone {
            services.disable(target);
        }
        let writes = gone.iter().map(PushServiceAddress::disable).collect();
        change(&self.records, context, writes, services)
    }
}

/// Stores a change to the account's push services, then replaces the in-memory list with
/// `services`.
fn change(
    records: &QuotaLimitedRecordStore,
    context: IqContext<'_>,
    writes: Vec<AccountRecordWrite>,
    services: EnabledPushServices,
) -> IqAnswer {
    let (records, account) = (records.clone(), context.account.jid.clone());
    let fence = context.account.fence;
    let change = async move {
        if !writes.is_empty() {
            records.write(account, fence, writes).await?;
        }
        Ok(IqAnswerWithActions {
            answer: Ok(None),
            before: vec![FeatureAction::UpdateState(FeatureStateUpdate::new(
                services.or_none(),
            ))],
            after: Vec::new(),
        })
    };
    let outcome = change.map(|done: Result<IqAnswerWithActions, StanzaError>| {
        done.unwrap_or_else(|error| IqAnswerWithActions::from(Err(error)))
    });
    IqAnswer::Ordered(outcome.boxed())
}

fn enabled(kept: &FeatureStateMap) -> EnabledPushServices {
    kept.get().cloned().unwrap_or_default()
}

fn size(write: &AccountRecordWrite) -> usize {
    match write {
        AccountRecordWrite::Put { name, value, .. } => name.len() + value.len(),
        _ => 0,
    }
}

// === impl EnablePushRequest ===

impl IqRequest for EnablePushRequest {
    const NAME: &'static str = "enable";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Set)?;
        Ok(Self {
            target: PushServiceAddress {
                jid: service(payload)?,
                node: payload.attribute("node").unwrap_or_default().to_owned(),
            },
            options: DataForm::child_of(payload)?.map(submitted).transpose()?,
        })
    }
}

impl IqRequest for DisablePushRequest {
    const NAME: &'static str = "disable";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Set)?;
        Ok(Self {
            jid: service(payload)?,
            node: payload.attribute("node").map(str::to_owned),
        })
    }
}

/// Parses the JID of the push service, which `<enable/>` and `<disable/>` must have (§5, §6).
fn service(payload: &Element) -> Result<Jid, StanzaError> {
    let jid = payload.attribute("jid").ok_or(Condition::BadRequest)?;
    Jid::parse(jid).map_err(|_| Condition::JidMalformed.into())
}

/// Checks that the options are a submitted `publish-options` form (§5). Like ejabberd, accepts one without `FORM_TYPE`.
fn submitted(form: DataForm) -> Result<Element, StanzaError> {
    let is_submitted =
        form.form_type == FormType::Submit && form.kind().is_none_or(|it| it == PUBLISH_OPTIONS);
    let text = "the form is not a submitted publish-options form";
    let error = || StanzaError::new(Condition::BadRequest).with_text(text);
    is_submitted.then(|| form.to_element()).ok_or_else(error)
}

/// Generates the IQ id of a push notification, so that nobody can
/// guess an id and forge the reply.
fn random_id() -> Result<String, getrandom::Error> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)?;
    Ok(format!(
        "{NOTIFICATION_ID_PREFIX}{:032x}",
        u128::from_be_bytes(bytes)
    ))
}

impl UndeliveredMessageHandler for PushNotifier {
    fn devices<'a>(&self, account: AccountView<'a>) -> Vec<WakeableDevice<'a>> {
        let services = account.feature_state.get::<EnabledPushServices>();
        let all = services.into_iter().flat_map(EnabledPushServices::iter);
        let device = |(target, device): (&PushServiceAddress, &'a PushDevice)| WakeableDevice {
            key: target.key(),
            resource: Some(&device.resource),
            client: device.client,
        };
        all.filter(|(_, it)| it.is_allowed(account))
            .map(device)
            .collect()
    }

    fn is_muted(&self, message: &Stanza, account: AccountView<'_>) -> bool {
        !chat_notifications::allows_push(message, account)
    }

    /// Sends a push notification (§7) about the newest message.
    fn wake(
        &self,
        device: u64,
        messages: &[UndeliveredMessage<'_>],
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let services = account.feature_state.get::<EnabledPushServices>();
        let mut all = services.into_iter().flat_map(EnabledPushServices::iter);
        let Some((target, device)) = all.find(|(it, _)| it.key() == device) else {
            return Vec::new();
        };
        let Ok(id) = random_id().inspect_err(|error| tracing::error!(%error, "push notification not sent: no random bytes available")) else {
            return Vec::new();
        };
        let summary = messages.last().map_or_else(empty_summary, |message| {
            let stanza = &mucsub::content(message.stanza);
            summary(
                UndeliveredMessage { stanza, ..*message },
                &self.settings.get().push,
            )
        });
        let request = publish(&id, account.jid, target, &device.options, &summary);
        self.notified.of(PushOutcome::Sent).increment();
        let mut pending = pending(account.feature_state);
        if pending.track(id, target.clone()) {
            self.notified.of(PushOutcome::Unanswered).increment();
            self.monitor.failed_for(
                account.jid,
                format_args!("{}: no answer", target.jid.domain()),
            );
        }
        let pending = FeatureStateUpdate::for_session_data(Some(pending));
        vec![
            FeatureAction::Send(request),
            FeatureAction::UpdateState(pending),
        ]
    }

    fn can_wake(&self, device: &Jid, account: AccountView<'_>) -> bool {
        let services = account.feature_state.get::<EnabledPushServices>();
        services.is_some_and(|all| all.iter().any(|(_, it)| it.has_session(device)))
    }

    /// Disables a service that replies with a permanent error (§7.1), or that stays unreachable for too long.
    fn on_iq_reply(
        &self,
        from: &Jid,
        id: &str,
        answer: Result<(), &StanzaError>,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let mut pending = pending(account.feature_state);
        let Some(target) = pending.take_answered(from, id) else {
            return Vec::new();
        };
        let outcome = match answer {
            Ok(()) => PushOutcome::Accepted,
            Err(error) if is_transient(error) && !pending.record_failure(&target, account.now) => {
                PushOutcome::Deferred
            }
            Err(_) => PushOutcome::Disabled,
        };
        match answer {
            Ok(()) => self.monitor.succeeded(),
            Err(error) if is_transient(error) => self.monitor.failed_for(
                account.jid,
                format_args!("{}: {}", from.domain(), error.condition.as_str()),
            ),
            Err(_) => {}
        }
        let mut services = enabled(account.feature_state);
        let is_enabled = services.contains(&target);
        if outcome != PushOutcome::Deferred || !is_enabled {
            pending.reset_failures(&target);
        }
        let mut orders = vec![FeatureAction::UpdateState(
            FeatureStateUpdate::for_session_data(pending.or_none()),
        )];
        if let Err(error) = answer
            && outcome == PushOutcome::Disabled
            && is_enabled
        {
            tracing::debug!(account = %account.jid, service = %target.jid, condition = error.condition.as_str(), "push service disabled after an error reply");
            services.disable(&target);
            orders.push(FeatureAction::Store(AccountRecordUpdate {
                account: account.jid.clone(),
                writes: vec![target.disable()],
                limit: self.bytes_per_account,
            }));
            orders.push(FeatureAction::UpdateState(FeatureStateUpdate::new(
                services.or_none(),
            )));
        }
        self.notified.of(outcome).increment();
        orders
    }
}

/// Whether an error means that the push service is temporarily unreachable, not that the registration is bad (§7.1).
///
/// These conditions usually have the type `cancel`, but a DNS outage, a restart or a disconnected component causes
/// them too. Monal's service fpush answers `bad-request` while Apple or Google is away.
fn is_transient(error: &StanzaError) -> bool {
    error.error_type == StanzaErrorType::Wait
        || matches!(
            error.condition,
            Condition::RemoteServerNotFound
                | Condition::RemoteServerTimeout
                | Condition::ServiceUnavailable
                | Condition::InternalServerError
                | Condition::BadRequest
        )
}

fn pending(kept: &FeatureStateMap) -> UnansweredPushNotifications {
    kept.get().cloned().unwrap_or_default()
}
