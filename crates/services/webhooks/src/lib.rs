//! Webhooks: sends events to a provider's HTTP service, and asks it to check messages and registrations.
//!
//! [`Webhooks`] is the adapter of the port [`HookHandler`]. `payload`, `signature` and `queue` do no I/O. `sender`
//! sends the queued events and `check` the checks, both through `endpoint`.
//!
//! This crate does not know sessions, accounts, rooms or the cluster. Each node sends its own events.

mod check;
mod config;
mod endpoint;
mod metrics;
mod payload;
mod queue;
mod sender;
mod signature;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use rookery_delivery::{HookEvent, HookHandler, HookVerdict, Hooks};
use rookery_lifecycle::{Clock, ReloadableSettings, TaskScope, TaskSpawnError};
use rookery_stanza::{BareJid, Stanza};
use rookery_telemetry::{MetricLabel as _, MetricRegistry};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use check::Check;
pub use config::{DefaultVerdict, WebhookCheckConfig, WebhooksConfig, WebhooksConfigError};
use endpoint::{Endpoint, RequestError};
use metrics::{RequestKind, RequestResult, WebhookMetrics};
use queue::EventQueue;

/// Limit of tasks: one sends events, and each client that waits for a check has one. Further checks fail at once.
const MAX_TASKS: usize = 16_384;

/// The webhooks of a node. Cheap to clone.
#[derive(Clone)]
pub struct Webhooks(Arc<WebhookState>);

struct WebhookState {
    endpoint: ReloadableSettings<Option<Arc<Endpoint>>>,
    /// Copies of two settings, so that an unused hook costs a stanza one load.
    sends_events: AtomicBool,
    checks_messages: AtomicBool,
    queue: Mutex<EventQueue>,
    /// Signals that the queue is no longer empty.
    first_event: Notify,
    emptied: Notify,
    /// Ends the delay before a retry.
    retry_now: Notify,
    is_stopping: AtomicBool,
    scope: TaskScope,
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
            endpoint: ReloadableSettings::new(None),
            sends_events: AtomicBool::new(false),
            checks_messages: AtomicBool::new(false),
            queue: Mutex::default(),
            first_event: Notify::new(),
            emptied: Notify::new(),
            retry_now: Notify::new(),
            is_stopping: AtomicBool::new(false),
            scope: TaskScope::new("webhooks", runtime, MAX_TASKS),
            clock,
            metrics: WebhookMetrics::register(registry),
        });
        let sender = Arc::clone(&state);
        state
            .scope
            .spawn("events", async move { sender.send_events().await })?;
        Ok(Self(state))
    }

    /// Applies validated settings. Queued events go to the new URL. Blocks on I/O.
    ///
    /// # Errors
    /// A file cannot be read or has the wrong content. The earlier settings then stay.
    pub fn configure(&self, config: &WebhooksConfig) -> Result<(), WebhooksConfigError> {
        let state = &self.0;
        state.endpoint.set(Endpoint::load(config)?.map(Arc::new));
        let checks_messages = config.check.url.is_some() && config.check.messages;
        state
            .checks_messages
            .store(checks_messages, Ordering::Relaxed);
        state
            .sends_events
            .store(config.url.is_some(), Ordering::Relaxed);
        state.retry_now.notify_waiters();
        Ok(())
    }

    /// The handle for the parts of the server that report events and request checks.
    pub fn hooks(&self) -> Hooks {
        Hooks::new(Arc::new(self.clone()))
    }

    /// Sends the queued events for at most `within`, and stops. Returns how many the service has not accepted.
    pub async fn stop(&self, within: Duration) -> usize {
        let state = &self.0;
        state.is_stopping.store(true, Ordering::Relaxed);
        state.retry_now.notify_waiters();
        let queued = || state.queue.lock().events;
        let flushed = async {
            while queued() > 0 {
                state.emptied.notified().await;
            }
        };
        let unsent = timeout(within, flushed)
            .await
            .map_or_else(|_| queued(), |()| 0);
        state.scope.cancel().await;
        unsent
    }
}

impl WebhookState {
    fn endpoint(&self) -> Option<Arc<Endpoint>> {
        Option::clone(&self.endpoint.get())
    }

    /// Runs a request until `deadline`, and records its result.
    async fn attempt<T>(
        &self,
        kind: RequestKind,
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
        result.inspect_err(
            |error| tracing::warn!(kind = kind.value(), %error, "webhook request failed"),
        )
    }
}

impl HookHandler for Webhooks {
    fn wants_events(&self) -> bool {
        self.0.sends_events.load(Ordering::Relaxed)
    }

    fn report(&self, event: HookEvent) {
        if let Some(endpoint) = self
            .0
            .endpoint
            .get()
            .as_deref()
            .filter(|it| it.wants(&event))
        {
            self.0.enqueue(endpoint, &event);
        }
    }

    fn needs_check(&self, stanzas: &[Stanza]) -> bool {
        let checks_any = |endpoint: &Endpoint| stanzas.iter().any(|it| endpoint.checks(it));
        self.0.checks_messages.load(Ordering::Relaxed)
            && self.0.endpoint.get().as_deref().is_some_and(checks_any)
    }

    fn check_stanzas(&self, stanzas: Vec<Stanza>) -> BoxFuture<'static, Vec<HookVerdict>> {
        let mut verdicts = vec![Ok(()); stanzas.len()];
        let Some(endpoint) = self.0.endpoint().filter(|it| it.check_url.is_some()) else {
            return ready(verdicts).boxed();
        };
        let checked = stanzas
            .into_iter()
            .enumerate()
            .filter(|(_, it)| endpoint.checks(it));
        let (indices, checks): (Vec<_>, _) = checked
            .map(|(index, it)| (index, Check::Message(it)))
            .unzip();
        let answers = Arc::clone(&self.0).check(endpoint, checks);
        Box::pin(async move {
            for (index, answer) in indices.into_iter().zip(answers.await) {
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
            it.check_url.is_some() && it.config.check.registrations && it.covers(account.domain())
        };
        let Some(endpoint) = self.0.endpoint().filter(applies) else {
            return ready(Ok(())).boxed();
        };
        let answers =
            Arc::clone(&self.0).check(endpoint, vec![Check::Registration(account, address)]);
        answers.map(|it| it.into_iter().collect()).boxed()
    }
}

impl fmt::Debug for Webhooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhooks").finish_non_exhaustive()
    }
}
