//! XEP-0357: Push Notifications.

mod notification;
mod services;
#[cfg(test)]
mod tests;

use futures_util::FutureExt;
use rookery_archive::{Push, Side, Treatment};
use rookery_extension::{
    AccountView, Answer, Feature, FeatureState, IqContext, IqHandler, IqMethod, IqRequest, Order,
    Outcome, Registry, Relation, Scope, Spec, Standard, StateUpdate, Status, WaitingMessage,
    WaitingMessageHandler,
};
use rookery_lifecycle::Settings;
use rookery_stanza::payload::data_form::{Form, FormType};
use rookery_stanza::{Condition, ErrorType, Jid, Kind, MessageType, StanzaError};
use rookery_storage::record::Record;
use rookery_storage::{DataUpdate, DataWrite};
use rookery_telemetry::{CounterFamily, label};
use rookery_xml::Element;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ConfigError, chat_notifications};
use notification::{PendingNotifications, empty_summary, publish, summary};
use rookery_storage::records::AccountRecords;
use services::{Device, PublishOptions, PushServices, PushTarget};

const NAMESPACE: &str = "urn:xmpp:push:0";
const PUBLISH_OPTIONS: &str = "http://jabber.org/protocol/pubsub#publish-options";
/// Prefix of notification ids.
const ID_PREFIX: &str = "push";

/// `[features.push]`: push notifications to offline devices (XEP-0357), sent through the push services that clients
/// register.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct Config {
    /// Maximum number of enabled push services per account. A request for more gets `resource-constraint`.
    pub max_services: usize,
    /// Maximum size, in bytes, of the node name and publish options sent with each notification. A larger request
    /// gets `not-acceptable`.
    pub max_options_bytes: usize,
    /// Whether notifications include the sender of the last message.
    pub tell_sender: bool,
    /// Whether notifications include the start of the last message, if it is not encrypted.
    pub tell_body: bool,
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
        Taken = "taken",
        /// The service is temporarily unavailable.
        Deferred = "deferred",
        /// The service failed permanently and was disabled.
        Disabled = "disabled",
        /// The service did not reply before newer notifications displaced this one.
        Unanswered = "unanswered",
    }
}

/// Sends push notifications to offline devices.
#[derive(Debug)]
pub struct PushNotifications {
    enable: EnableHandler,
    disable: DisableHandler,
    notifier: Notifier,
}

/// Answers `<enable/>` (§5).
#[derive(Debug)]
struct EnableHandler {
    settings: Settings<crate::Config>,
    records: AccountRecords,
}

/// Answers `<disable/>` (§6).
#[derive(Debug)]
struct DisableHandler {
    records: AccountRecords,
}

/// Publishes notifications (§7).
#[derive(Debug)]
struct Notifier {
    settings: Settings<crate::Config>,
    bytes_per_account: u64,
    notified: CounterFamily<PushOutcome>,
}

/// `<enable/>`.
struct Enable {
    target: PushTarget,
    options: PublishOptions,
}

/// `<disable/>` for a whole service or for one of its nodes.
struct Disable {
    jid: Jid,
    node: Option<String>,
}

/// Only the account itself manages its push services (§5).
const SCOPE: Scope = Scope {
    host: false,
    account: Some(Relation::Own),
};

// === impl Config ===

impl Default for Config {
    fn default() -> Self {
        Self {
            max_services: 16,
            max_options_bytes: 4096,
            tell_sender: false,
            tell_body: false,
            placeholder_body: String::new(),
        }
    }
}

impl Config {
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        ConfigError::at_least_one("push.max_services", self.max_services)?;
        ConfigError::at_least_one("push.max_options_bytes", self.max_options_bytes)
    }
}

// === impl PushNotifications ===

impl PushNotifications {
    pub(crate) fn new(
        settings: &Settings<crate::Config>,
        records: &AccountRecords,
        bytes_per_account: u64,
        metrics: &rookery_telemetry::Registry,
    ) -> Self {
        let notified = metrics.counters(
            "push_notifications_total",
            "Notifications to push services, by outcome.",
        );
        Self {
            enable: EnableHandler {
                settings: settings.clone(),
                records: records.clone(),
            },
            disable: DisableHandler {
                records: records.clone(),
            },
            notifier: Notifier {
                settings: settings.clone(),
                bytes_per_account,
                notified,
            },
        }
    }
}

impl Feature for PushNotifications {
    fn spec(&self) -> Spec {
        Spec {
            name: "push",
            source: "crates/features/src/push",
            standards: &[Standard {
                document: "XEP-0357",
                title: "Push Notifications",
                version: "0.4.1",
                status: Status::Complete,
                note: "Notifications include the number of unread messages. The sender and start of the last message are included only if the operator allows it.",
            }],
            account_features: &[NAMESPACE],
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.account_data::<PushServices>();
        registry.session_data(PendingNotifications::from_record);
        registry.iq(self.enable);
        registry.iq(self.disable);
        registry.waiting(self.notifier);
    }
}

// === impl EnableHandler ===

impl IqHandler for EnableHandler {
    type Request = Enable;
    const SCOPE: Scope = SCOPE;

    fn handle(&self, Enable { target, options }: Enable, context: IqContext<'_>) -> Answer {
        let resource = context.from.resource().unwrap_or_default().to_owned();
        let device = Device { options, resource };
        let write = target.enable(&device);
        if size(&write) > self.settings.get().push.max_options_bytes + device.resource.len() {
            let error = StanzaError::new(Condition::NotAcceptable);
            return Answer::Now(Err(error.with_text("the node or the options are too long")));
        }
        let mut services = enabled(context.account.kept);
        services.enable(target, device);
        if services.len() > self.settings.get().push.max_services {
            let error = StanzaError::new(Condition::ResourceConstraint);
            return Answer::Now(Err(error.with_text("too many push services")));
        }
        change(&self.records, context, vec![write], services)
    }
}

impl IqHandler for DisableHandler {
    type Request = Disable;
    const SCOPE: Scope = SCOPE;

    /// Disabling a service that is not enabled is not an error.
    fn handle(&self, Disable { jid, node }: Disable, context: IqContext<'_>) -> Answer {
        let mut services = enabled(context.account.kept);
        let gone = services.of(&jid, node.as_deref());
        for target in &gone {
            services.disable(target);
        }
        let writes = gone.iter().map(PushTarget::disable).collect();
        change(&self.records, context, writes, services)
    }
}

/// Stores a change, then applies it in memory.
fn change(
    records: &AccountRecords,
    context: IqContext<'_>,
    writes: Vec<DataWrite>,
    services: PushServices,
) -> Answer {
    let (records, account) = (records.clone(), context.account.jid.clone());
    let fence = context.account.fence;
    let change = async move {
        if !writes.is_empty() {
            records.write(account, fence, writes).await?;
        }
        Ok(Outcome {
            answer: Ok(None),
            before: vec![Order::Keep(StateUpdate::new(services.or_none()))],
            after: Vec::new(),
        })
    };
    let outcome = change.map(|done: Result<Outcome, StanzaError>| {
        done.unwrap_or_else(|error| Outcome::from(Err(error)))
    });
    Answer::Ordered(outcome.boxed())
}

fn enabled(kept: &FeatureState) -> PushServices {
    kept.get().cloned().unwrap_or_default()
}

fn size(write: &DataWrite) -> usize {
    match write {
        DataWrite::Put { name, value, .. } => name.len() + value.len(),
        _ => 0,
    }
}

// === impl Enable ===

impl IqRequest for Enable {
    const NAME: &'static str = "enable";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Set)?;
        Ok(Self {
            target: PushTarget {
                jid: service(payload)?,
                node: payload.attribute("node").unwrap_or_default().to_owned(),
            },
            options: Form::child_of(payload)?.map(submitted).transpose()?,
        })
    }
}

impl IqRequest for Disable {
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

/// Checks that the options are a submitted `publish-options` form (§5).
fn submitted(form: Form) -> Result<Element, StanzaError> {
    let is_submitted = form.form_type == FormType::Submit && form.kind() == Some(PUBLISH_OPTIONS);
    let text = "the form is not a submitted publish-options form";
    let error = || StanzaError::new(Condition::BadRequest).with_text(text);
    is_submitted.then(|| form.to_element()).ok_or_else(error)
}

/// Generates the id prefix for a batch of notifications. It is random so that replies cannot be forged.
fn random_id() -> Result<String, getrandom::Error> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)?;
    Ok(format!("{ID_PREFIX}-{:032x}", u128::from_be_bytes(bytes)))
}

// === impl Notifier ===

impl Notifier {
    /// Sends a push notification to each offline device for which `summarize` returns a summary (§7).
    fn notify(
        &self,
        account: AccountView<'_>,
        summarize: impl Fn(&Device) -> Option<Element>,
    ) -> Vec<Order> {
        let services = account.kept.get::<PushServices>();
        let due: Vec<_> = (services.into_iter().flat_map(PushServices::iter))
            .filter(|(_, device)| !device.is_online(account))
            .filter_map(|(target, device)| Some((target, &device.options, summarize(device)?)))
            .collect();
        if due.is_empty() {
            return Vec::new();
        }
        let id = match random_id() {
            Ok(id) => id,
            Err(error) => {
                tracing::error!(%error, "push notification not sent: no random bytes available");
                return Vec::new();
            }
        };
        let (mut pending, mut orders) = (pending(account.kept), Vec::new());
        for (number, (target, options, summary)) in due.into_iter().enumerate() {
            let id = format!("{id}-{number}");
            orders.push(Order::Send(publish(
                &id,
                account.jid,
                target,
                options,
                &summary,
            )));
            self.notified.of(PushOutcome::Sent).increment();
            if pending.expect(id, target.clone()) {
                self.notified.of(PushOutcome::Unanswered).increment();
            }
        }
        orders.push(Order::Keep(StateUpdate::about_sessions(Some(pending))));
        orders
    }
}

impl WaitingMessageHandler for Notifier {
    /// Sends each device one notification, about the last message that concerns it. A room message concerns only
    /// the device whose session is in the room.
    fn waits(&self, messages: &[WaitingMessage<'_>], account: AccountView<'_>) -> Vec<Order> {
        self.notify(account, |device| {
            let message = messages.iter().rfind(|WaitingMessage { stanza, .. }| {
                let is_for_device = stanza.kind != Kind::Message(MessageType::Groupchat)
                    || stanza.to.as_ref().is_some_and(|to| device.has_session(to));
                is_for_device
                    && Treatment::of(stanza, Side::Recipient).push != Push::No
                    && chat_notifications::allows_push(stanza, account)
            })?;
            Some(summary(*message, &self.settings.get().push))
        })
    }

    /// Sends a push notification to the device of an expired session, so that it reconnects and rejoins its rooms.
    fn expired(&self, session: &Jid, account: AccountView<'_>) -> Vec<Order> {
        self.notify(account, |device| {
            device.has_session(session).then(empty_summary)
        })
    }

    /// Disables a service that replies with a permanent error (§7.1), or that stays unreachable for too long.
    fn answered(
        &self,
        from: &Jid,
        id: &str,
        answer: Result<(), &StanzaError>,
        account: AccountView<'_>,
    ) -> Vec<Order> {
        let mut pending = pending(account.kept);
        let Some(target) = pending.answered(from, id) else {
            return Vec::new();
        };
        let outcome = match answer {
            Ok(()) => PushOutcome::Taken,
            Err(error) if is_transient(error) && !pending.missed(&target, account.now) => {
                PushOutcome::Deferred
            }
            Err(_) => PushOutcome::Disabled,
        };
        let mut services = enabled(account.kept);
        let is_enabled = services.contains(&target);
        if outcome != PushOutcome::Deferred || !is_enabled {
            pending.reached(&target);
        }
        let mut orders = vec![Order::Keep(StateUpdate::about_sessions(pending.or_none()))];
        if let Err(error) = answer
            && outcome == PushOutcome::Disabled
            && is_enabled
        {
            tracing::debug!(account = %account.jid, service = %target.jid, condition = error.condition.as_str(), "push service disabled after an error reply");
            services.disable(&target);
            orders.push(Order::Store(DataUpdate {
                account: account.jid.clone(),
                writes: vec![target.disable()],
                limit: self.bytes_per_account,
            }));
            orders.push(Order::Keep(StateUpdate::new(services.or_none())));
        }
        self.notified.of(outcome).increment();
        orders
    }
}

/// Whether an error means that the push service is temporarily unreachable, not that the registration is bad (§7.1).
///
/// These conditions usually have the type `cancel`, but a DNS outage, a restart or a disconnected component causes
/// them too.
fn is_transient(error: &StanzaError) -> bool {
    error.error_type == ErrorType::Wait
        || matches!(
            error.condition,
            Condition::RemoteServerNotFound
                | Condition::RemoteServerTimeout
                | Condition::ServiceUnavailable
                | Condition::InternalServerError
        )
}

fn pending(kept: &FeatureState) -> PendingNotifications {
    kept.get().cloned().unwrap_or_default()
}
