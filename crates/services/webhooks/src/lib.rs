//! Webhooks: sends events to a provider's HTTP service, asks it to check messages and registrations, and lets it
//! answer an app's own requests.
//!
//! [`Webhooks`] is the adapter of the port [`HookHandler`]. `content`, `payload`, `answers`, `signature` and `queue` do no I/O. The
//! provider and each of the `hosts` with a webhook have a `receiver`, whose `sender` sends the queued events. `check`
//! sends the checks, and `requests` the requests. All use an `endpoint`.
//!
//! This crate does not know sessions, accounts, rooms or the cluster. Each node sends its own events.

mod answers;
mod check;
mod config;
mod content;
mod endpoint;
mod hosts;
mod metrics;
mod occupants;
mod payload;
mod queue;
mod receiver;
mod recipients;
mod requests;
mod sender;
mod served;
mod signature;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use rookery_delivery::{
    AppRequest, AppRequestKinds, HookEvent, HookHandler, HookVerdict, Hooks, RequestTarget,
    StanzaOrigin, StanzaVerdict,
};
use rookery_lifecycle::{Clock, ReloadableSettings, TaskScope, TaskSpawnError};
use rookery_stanza::{BareJid, Stanza};
use rookery_telemetry::{MetricLabel as _, MetricRegistry};
use rookery_xml::XmlLimits;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use check::Check;
pub use config::{
    DefaultVerdict, WebhookCheckConfig, WebhookRequestsConfig, WebhooksConfig, WebhooksConfigError,
};
use endpoint::{Endpoint, RequestError};
use hosts::HostSettings;
pub use hosts::HostWebhook;
use metrics::{RequestKind, RequestResult, WebhookMetrics};
pub use occupants::{OccupantFinder, RoomOccupants};
use receiver::Receiver;
pub use recipients::{RecipientFinder, RecipientKind};
use recipients::{Recipients, StrangerLookup};
use sender::Sender;
pub use served::{is_served_command, is_served_namespace};

/// Limit of clients that wait for a check. Further checks fail at once.
const MAX_TASKS: usize = 16_384;
/// Limit of the open requests of all backends. Further ones fail at once.
const MAX_REQUEST_TASKS: usize = 65_536;
/// Limit of receivers. It is above the limit of hosts.
const MAX_SENDERS: usize = 1 << 18;

/// The webhooks of a node. Cheap to clone.
#[derive(Clone)]
pub struct Webhooks(Arc<WebhookState>);

struct WebhookState {
    provider: Arc<Receiver>,
    hosts: ReloadableSettings<HashMap<String, Arc<Receiver>>>,
    host_settings: Mutex<HostSettings>,
    /// The total size of the hosts' queues.
    host_bytes: AtomicUsize,
    /// Copies of settings, so that an unused hook costs a stanza one load.
    sends_events: AtomicBool,
    checks_messages: AtomicBool,
    checks_incoming: AtomicBool,
    answers_requests: AtomicBool,
    shares_rooms: AtomicBool,
    occupants: OnceLock<Box<dyn OccupantFinder>>,
    recipients: OnceLock<Arc<Recipients>>,
    /// Signals that a queue has become empty.
    emptied: Notify,
    is_stopping: AtomicBool,
    senders: TaskScope,
    scope: TaskScope,
    request_scope: TaskScope,
    /// The limits of a client's stanza, which also hold for the service's XML.
    xml_limits: ReloadableSettings<XmlLimits>,
    clock: Clock,
    metrics: WebhookMetrics,
}

/// Test-loads the files that the settings name. Blocks on I/O.
///
/// # Errors
/// A file cannot be read or has the wrong content.
pub fn check_files(config: &WebhooksConfig) -> Result<(), WebhooksConfigError> {
    Endpoint::load(config).map(drop)
}

impl Webhooks {
    /// Starts the sender on `runtime`. Nothing is sent or checked before [`configure`](Self::configure).
    pub fn start(
        runtime: Handle,
        clock: Clock,
        registry: &MetricRegistry,
    ) -> Result<Self, TaskSpawnError> {
        let state = Arc::new(WebhookState {
            provider: Arc::default(),
            hosts: ReloadableSettings::default(),
            host_settings: Mutex::default(),
            host_bytes: AtomicUsize::new(0),
            sends_events: AtomicBool::new(false),
            checks_messages: AtomicBool::new(false),
            checks_incoming: AtomicBool::new(false),
            answers_requests: AtomicBool::new(false),
            shares_rooms: AtomicBool::new(false),
            occupants: OnceLock::new(),
            recipients: OnceLock::new(),
            emptied: Notify::new(),
            is_stopping: AtomicBool::new(false),
            senders: TaskScope::new("webhook senders", runtime.clone(), MAX_SENDERS),
            request_scope: TaskScope::new("webhook requests", runtime.clone(), MAX_REQUEST_TASKS),
            xml_limits: ReloadableSettings::default(),
            scope: TaskScope::new("webhooks", runtime, MAX_TASKS),
            clock,
            metrics: WebhookMetrics::register(registry),
        });
        Sender::spawn(&state, &state.provider)?;
        Ok(Self(state))
    }

    /// Applies validated settings. Queued events go to the new URL. Blocks on I/O.
    ///
    /// # Errors
    /// A file cannot be read or has the wrong content. The earlier settings then stay.
    pub fn configure(&self, config: &WebhooksConfig) -> Result<(), WebhooksConfigError> {
        let state = &self.0;
        state.provider.set_endpoint(Endpoint::load(config)?);
        let checks_messages = config.check.url.is_some() && config.check.messages;
        state
            .checks_messages
            .store(checks_messages, Ordering::Relaxed);
        state
            .checks_incoming
            .store(checks_messages && config.check.incoming, Ordering::Relaxed);
        self.change_hosts(|it| (it.config, it.client) = (config.clone(), None));
        Ok(())
    }

    /// Replaces the webhooks of all hosts. A host that no longer has one loses its queued events. The first webhook
    /// loads the CAs, which blocks on I/O.
    pub fn set_host_webhooks(&self, all: BTreeMap<String, HostWebhook>) {
        if self.0.host_settings.lock().webhooks != all {
            self.change_hosts(|it| it.webhooks = all);
        }
    }

    /// Sets the limits for the XML of rewrites and replies.
    pub fn set_xml_limits(&self, limits: XmlLimits) {
        self.0.xml_limits.set(limits);
    }

    /// Declares that all hosts share one room service, so that no host's own webhook gets its events.
    pub fn set_shared_rooms(&self, is_shared: bool) {
        self.0.shares_rooms.store(is_shared, Ordering::Relaxed);
    }

    /// Lets checks name the accounts behind occupant JIDs. Only the first call has an effect.
    pub fn set_occupant_finder(&self, finder: Box<dyn OccupantFinder>) {
        self.0.occupants.get_or_init(|| finder);
    }

    /// Lets checks tell strangers from contacts. Only the first call has an effect.
    pub fn set_recipient_finder(&self, finder: Box<dyn RecipientFinder>) {
        let recipients = || Arc::new(Recipients::new(finder, self.0.clock.clone()));
        self.0.recipients.get_or_init(recipients);
    }

    fn change_hosts(&self, change: impl FnOnce(&mut HostSettings)) {
        let mut settings = self.0.host_settings.lock();
        change(&mut settings);
        settings.apply(&self.0);
        let sends_events = settings.config.url.is_some() || !settings.webhooks.is_empty();
        self.0.sends_events.store(sends_events, Ordering::Relaxed);
        let mut requests = settings
            .webhooks
            .values()
            .map(|it| &it.requests)
            .chain([&settings.config.requests]);
        let has_backend = requests.any(|it| !it.namespaces.is_empty() || !it.commands.is_empty());
        self.0
            .answers_requests
            .store(has_backend, Ordering::Relaxed);
    }

    /// The handle for the parts of the server that report events and request checks.
    pub fn hooks(&self) -> Hooks {
        Hooks::new(Arc::new(self.clone()))
    }

    /// Sends the queued events for at most `within`, and stops. Returns how many the service has not accepted.
    pub async fn stop(&self, within: Duration) -> usize {
        let state = &self.0;
        state.is_stopping.store(true, Ordering::Relaxed);
        let hosts = state.hosts.snapshot();
        let receivers = || hosts.values().chain([&state.provider]);
        receivers().for_each(|it| it.wake());
        let queued = || receivers().map(|it| it.queue.lock().events).sum::<usize>();
        let flushed = async {
            while queued() > 0 {
                state.emptied.notified().await;
            }
        };
        let unsent = timeout(within, flushed)
            .await
            .map_or_else(|_| queued(), |()| 0);
        state.senders.cancel().await;
        state.scope.cancel().await;
        state.request_scope.cancel().await;
        unsent
    }
}

impl WebhookState {
    /// Whether a stanza from another server needs a check, as far as that is known without the store.
    fn may_check_incoming(&self, endpoint: &Endpoint, stanza: &Stanza) -> bool {
        let (Some(recipients), Some(from), Some(to)) =
            (self.recipients.get(), &stanza.from, &stanza.to)
        else {
            return false;
        };
        !recipients.is_recently_known(from, to)
            && (recipients.kind(to)).is_some_and(|it| endpoint.checks_incoming(stanza, it))
    }

    /// Returns the deadline of checks that start now, and a lookup that leaves half of that time to the service.
    fn start_checks(&self, endpoint: &Endpoint) -> (Instant, StrangerLookup) {
        let (config, now) = (&endpoint.config.check, self.clock.now());
        let timeout = Duration::from_millis(config.timeout_milliseconds);
        let recipients = self.recipients.get().filter(|_| config.incoming);
        (
            now + timeout,
            StrangerLookup::new(recipients.cloned(), now + timeout / 2),
        )
    }

    /// Runs a request until `deadline`, and records its result.
    async fn attempt<T>(
        &self,
        kind: RequestKind,
        host: Option<&str>,
        deadline: Instant,
        request: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        let start = self.clock.now();
        let result = timeout_at(deadline, request)
            .await
            .unwrap_or(Err(RequestError::Timeout));
        self.metrics
            .durations
            .of(kind)
            .observe(self.clock.now() - start);
        let label = result
            .as_ref()
            .err()
            .map_or(RequestResult::Ok, RequestError::label);
        self.metrics.requests.of(kind, label).increment();
        let monitor = match kind {
            RequestKind::Events => Some(&self.metrics.event_monitor),
            RequestKind::Check => Some(&self.metrics.check_monitor),
            RequestKind::Request => Some(&self.metrics.request_monitor),
            // A tenant's receiver is not the provider's to repair.
            RequestKind::HostEvents | RequestKind::HostRequest => None,
        };
        match (monitor, &result) {
            (Some(monitor), Ok(_)) => monitor.succeeded(),
            (Some(monitor), Err(error)) => monitor.failed(error),
            (None, _) => {}
        }
        result.inspect_err(
            |error| tracing::warn!(kind = kind.value(), host, %error, "webhook request failed"),
        )
    }
}

impl HookHandler for Webhooks {
    fn wants_events(&self) -> bool {
        self.0.sends_events.load(Ordering::Relaxed)
    }

    fn report(&self, event: HookEvent) {
        self.0.provider.offer(&self.0, &event);
        if matches!(event, HookEvent::Room(..)) && self.0.shares_rooms.load(Ordering::Relaxed) {
            return;
        }
        let hosts = self.0.hosts.get();
        for receiver in endpoint::domains(&event).filter_map(|it| hosts.get(it)) {
            receiver.offer(&self.0, &event);
        }
    }

    fn needs_check(&self, stanzas: &[Stanza]) -> bool {
        let checks_any = |endpoint: &Endpoint| stanzas.iter().any(|it| endpoint.checks(it));
        self.0.checks_messages.load(Ordering::Relaxed)
            && self
                .0
                .provider
                .endpoint
                .get()
                .as_deref()
                .is_some_and(checks_any)
    }

    fn needs_incoming_check(&self, stanza: &Stanza) -> bool {
        let may_check = |endpoint: &Endpoint| self.0.may_check_incoming(endpoint, stanza);
        self.0.checks_incoming.load(Ordering::Relaxed)
            && (self.0.provider.endpoint.get().as_deref()).is_some_and(may_check)
    }

    fn check_stanzas(
        &self,
        stanzas: Vec<Stanza>,
        origin: StanzaOrigin,
    ) -> BoxFuture<'static, Vec<StanzaVerdict>> {
        let mut verdicts = vec![Ok(None); stanzas.len()];
        let Some(endpoint) = self.0.provider.endpoint().filter(|it| it.check.is_some()) else {
            return ready(verdicts).boxed();
        };
        let state = Arc::clone(&self.0);
        Box::pin(async move {
            let (deadline, mut strangers) = state.start_checks(&endpoint);
            let (mut indices, mut checks) = (Vec::new(), Vec::new());
            for (index, stanza) in stanzas.into_iter().enumerate() {
                let is_checked = if origin.is_remote {
                    state.may_check_incoming(&endpoint, &stanza)
                        && !strangers.is_known(&stanza).await
                } else {
                    endpoint.checks(&stanza)
                };
                if is_checked {
                    indices.push(index);
                    checks.push(Check::Stanza(stanza, origin.address));
                }
            }
            let answers = state.check(endpoint, checks, strangers, deadline).await;
            for (index, answer) in indices.into_iter().zip(answers) {
                if let Some(verdict) = verdicts.get_mut(index) {
                    *verdict = answer;
                }
            }
            verdicts
        })
    }

    fn check_registration(
        &self,
        account: BareJid,
        address: IpAddr,
    ) -> BoxFuture<'static, HookVerdict> {
        let applies = |it: &Arc<Endpoint>| {
            it.check.is_some() && it.config.check.registrations && it.covers(account.domain())
        };
        let Some(endpoint) = self.0.provider.endpoint().filter(applies) else {
            return ready(Ok(())).boxed();
        };
        let (deadline, strangers) = self.0.start_checks(&endpoint);
        let checks = vec![Check::Registration(account, address)];
        let answers = Arc::clone(&self.0).check(endpoint, checks, strangers, deadline);
        answers
            .map(|it| it.into_iter().try_for_each(|it| it.map(drop)))
            .boxed()
    }

    fn app_request_kinds(&self, target: RequestTarget<'_>) -> AppRequestKinds {
        let mut kinds = AppRequestKinds::default();
        for backend in self.0.backends(target) {
            let config = &backend.endpoint.config.requests;
            kinds.namespaces.extend(config.namespaces.iter().cloned());
            kinds.commands.extend(config.commands.iter().cloned());
        }
        kinds
    }

    fn is_app_request(&self, request: &Stanza, target: RequestTarget<'_>) -> bool {
        self.0.answers_requests.load(Ordering::Relaxed)
            && self.0.backend_of(request, target).is_some()
    }

    fn answer(&self, request: AppRequest) -> BoxFuture<'static, Option<Stanza>> {
        Arc::clone(&self.0).answer(request).boxed()
    }
}

impl fmt::Debug for Webhooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhooks").finish_non_exhaustive()
    }
}
