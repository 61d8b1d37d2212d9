//! Sends a receiver's events in order, with one request at a time.
//!
//! A status does not tell an outage from a refused event: 400 may mean a wrong key, and 500 a handler that fails on one
//! text. A request without events does. If it fails too, the batch is retried whole, which keeps the order. Otherwise
//! the batch is halved until the refused event is alone, and that event is deferred.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use reqwest::StatusCode;
use rookery_lifecycle::TaskSpawnError;
use rookery_telemetry::MetricLabel as _;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::WebhookState;
use crate::endpoint::{Endpoint, Request, RequestError, read_body};
use crate::metrics::{DropReason, RequestKind};
use crate::payload;
use crate::queue::{DeferredEvent, EventQueue, FIRST_RETRY_DELAY, batch_bytes, retry_delay};
use crate::receiver::Receiver;

/// How long an event in an empty queue waits for others to share its request.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// How long to read the unused body of a response, so that its connection can be reused.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(100);
/// A failed retry of a deferred event is followed by a pause of this many times its duration.
const DEFERRED_PAUSE_FACTOR: u32 = 9;
/// When this many events in a row fail without a 4xx status, the service's database may be down. Each further failure
/// is followed by a pause, which spares the service and keeps most events in order.
const OUTAGE_FAILURES: u32 = 10;
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);

/// The task that empties a receiver's queue.
pub(crate) struct Sender {
    state: Arc<WebhookState>,
    receiver: Arc<Receiver>,
    /// Limit of a batch. It halves after a refusal, and doubles after a success.
    max_events: usize,
    /// Limit of a batch. It halves after the status 413, and is reset when the queue is empty.
    max_bytes: usize,
    /// No deferred event is retried before this time.
    paused_until: Instant,
    /// Events that have failed without a 4xx status since the last success.
    failures: u32,
}

/// Why a batch was not delivered.
enum Failure {
    /// The status was 413.
    TooLarge,
    /// The status was 422.
    Unprocessable,
    /// The service works, but answers this batch with another 4xx status.
    Refused,
    /// The service works, but fails on this batch.
    Failed,
    /// No further attempt will be made.
    Final(DropReason),
}

impl Sender {
    pub(crate) fn spawn(
        state: &Arc<WebhookState>,
        receiver: &Arc<Receiver>,
    ) -> Result<(), TaskSpawnError> {
        let sender = Self {
            state: Arc::clone(state),
            receiver: Arc::clone(receiver),
            max_events: usize::MAX,
            max_bytes: usize::MAX,
            paused_until: state.clock.now(),
            failures: 0,
        };
        state.senders.spawn("events", sender.run())
    }

    async fn run(mut self) {
        loop {
            let Some(endpoint) = self.endpoint() else {
                self.drop_queue();
                if self.receiver.host.is_some() {
                    return;
                }
                self.receiver.has_work.notified().await;
                continue;
            };
            if self.is_retry_due() {
                Box::pin(self.retry_deferred(&endpoint)).await;
            }
            let batch = self.receiver.queue.lock().take_batch(
                self.max_events.min(endpoint.config.batch_events),
                self.max_bytes.min(endpoint.config.batch_bytes),
            );
            if !batch.is_empty() {
                // Boxed, so that the task of an idle host stays small.
                let result = Box::pin(self.deliver(&batch)).await;
                let has_failed = matches!((&result, batch.len()), (Err(Failure::Failed), 1));
                self.failures = self.failures.saturating_add(has_failed.into());
                self.settle(batch, result);
                if has_failed && self.failures > OUTAGE_FAILURES {
                    sleep(OUTAGE_PAUSE).await;
                }
            } else if !self.is_retry_due() {
                (self.max_events, self.max_bytes) = (usize::MAX, usize::MAX);
                let has_work = self.receiver.has_work.notified();
                match self.next_retry() {
                    Some(due) => timeout_at(due, has_work).await.unwrap_or_default(),
                    None => has_work.await,
                }
                sleep(BATCH_DELAY).await;
            }
        }
    }

    fn endpoint(&self) -> Option<Arc<Endpoint>> {
        self.receiver.endpoint().filter(|it| it.events.is_some())
    }

    fn is_stopping(&self) -> bool {
        self.state.is_stopping.load(Ordering::Relaxed)
    }

    fn next_retry(&self) -> Option<Instant> {
        let due = self.receiver.queue.lock().next_retry()?;
        Some(if self.is_stopping() {
            self.paused_until
        } else {
            due.max(self.paused_until)
        })
    }

    fn is_retry_due(&self) -> bool {
        self.next_retry()
            .is_some_and(|it| it <= self.state.clock.now())
    }

    fn has_expired(&self, since: Instant, endpoint: &Endpoint) -> bool {
        self.state.clock.now() - since >= Duration::from_secs(endpoint.config.retry_seconds)
    }

    /// Sends a batch until the service accepts or refuses it. Each attempt uses the current settings.
    async fn deliver(&self, batch: &[Box<[u8]>]) -> Result<(), Failure> {
        let (request, start) = (Request::new(batch), self.state.clock.now());
        let (mut retries, mut is_service_up) = (0, false);
        loop {
            let interrupted = self.receiver.retry_now.notified();
            let endpoint = self
                .endpoint()
                .ok_or(Failure::Final(DropReason::Disabled))?;
            let Err(error) = self.post(&endpoint, &request).await else {
                return Ok(());
            };
            let requested = match error {
                RequestError::Status { retry_after, .. } => retry_after,
                _ => Duration::ZERO,
            };
            let suspects_batch = match error.status() {
                Some(StatusCode::PAYLOAD_TOO_LARGE) => return Err(Failure::TooLarge),
                Some(StatusCode::UNPROCESSABLE_ENTITY) => return Err(Failure::Unprocessable),
                Some(StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) => false,
                _ if !requested.is_zero() => false,
                Some(status) if status.is_client_error() => true,
                _ => retries > 0 || self.max_events < usize::MAX,
            };
            // The outage may have ended just before the empty request, so only a failure after it is a refusal.
            if suspects_batch && is_service_up {
                let is_refusal = error.status().is_some_and(|it| it.is_client_error());
                return Err(if is_refusal {
                    Failure::Refused
                } else {
                    Failure::Failed
                });
            }
            if self.has_expired(start, &endpoint) {
                return Err(Failure::Final(DropReason::Expired));
            }
            is_service_up = suspects_batch && self.post(&endpoint, &Request::empty()).await.is_ok();
            if is_service_up {
                continue;
            }
            let delay = if self.is_stopping() {
                FIRST_RETRY_DELAY
            } else {
                retry_delay(retries, requested, payload::random())
            };
            tokio::select! {
                () = sleep(delay) => retries += 1,
                () = interrupted => retries = 0,
            }
        }
    }

    /// Releases a batch, or returns it to the queue to be sent in smaller parts.
    fn settle(&mut self, mut batch: Vec<Box<[u8]>>, result: Result<(), Failure>) {
        match (result, batch.len()) {
            (Ok(()), _) => {
                self.max_events = self.max_events.saturating_mul(2);
                self.failures = 0;
                self.release(&batch, None);
            }
            (Err(Failure::Final(reason)), _) => self.release(&batch, Some(reason)),
            (Err(Failure::Unprocessable), 1) => self.release(&batch, Some(DropReason::Rejected)),
            (Err(failure), 1) => self.truncate_or_defer(batch.pop().unwrap_or_default(), &failure),
            (Err(failure), count) => {
                if let Failure::TooLarge = failure {
                    self.max_bytes = batch_bytes(&batch) / 2;
                } else {
                    self.max_events = count / 2;
                }
                self.receiver.queue.lock().put_back(batch);
            }
        }
    }

    fn truncate_or_defer(&self, event: Box<[u8]>, failure: &Failure) {
        if let Failure::TooLarge = failure
            && let Some(smaller) = payload::truncate_event(&event)
        {
            return self
                .receiver
                .update(&self.state, |it| it.replace(&event, smaller));
        }
        tracing::warn!(
            host = self.receiver.host,
            "webhook event refused; later events overtake it"
        );
        let since = self.state.clock.now();
        self.receiver.queue.lock().defer(DeferredEvent {
            due: since + FIRST_RETRY_DELAY,
            since,
            retries: 0,
            event,
        });
    }

    async fn retry_deferred(&mut self, endpoint: &Endpoint) {
        let Some(mut deferred) = self.receiver.queue.lock().take_deferred() else {
            return;
        };
        let (batch, start) = (
            std::slice::from_ref(&deferred.event),
            self.state.clock.now(),
        );
        let Err(error) = self.post(endpoint, &Request::new(batch)).await else {
            return self.release(batch, None);
        };
        if error.status() == Some(StatusCode::PAYLOAD_TOO_LARGE)
            && let Some(smaller) = payload::truncate_event(&deferred.event)
        {
            return self
                .receiver
                .update(&self.state, |it| it.replace(&deferred.event, smaller));
        }
        if error.status() == Some(StatusCode::UNPROCESSABLE_ENTITY) {
            return self.release(batch, Some(DropReason::Rejected));
        }
        let now = self.state.clock.now();
        self.paused_until = now + FIRST_RETRY_DELAY.max((now - start) * DEFERRED_PAUSE_FACTOR);
        if self.has_expired(deferred.since, endpoint) {
            return self.release(batch, Some(DropReason::Expired));
        }
        deferred.retries += 1;
        deferred.due = now + retry_delay(deferred.retries, Duration::ZERO, payload::random());
        self.receiver.queue.lock().defer(deferred);
    }

    async fn post(&self, endpoint: &Endpoint, request: &Request) -> Result<(), RequestError> {
        let (clock, host) = (&self.state.clock, self.receiver.host.as_deref());
        let target = endpoint
            .events
            .as_ref()
            .ok_or_else(|| RequestError::Connection("no URL".to_owned()))?;
        let kind = host.map_or(RequestKind::Events, |_| RequestKind::HostEvents);
        let deadline = clock.now() + Duration::from_secs(endpoint.config.timeout_seconds);
        let post = endpoint.post(target, request, clock.unix_seconds());
        let response = self.state.attempt(kind, host, deadline, post).await?;
        drop(timeout(DISCARD_TIMEOUT, read_body(response)).await);
        Ok(())
    }

    fn release(&self, batch: &[Box<[u8]>], dropped: Option<DropReason>) {
        if let Some(reason) = dropped {
            self.count_dropped(batch.len(), reason);
        }
        self.receiver.update(&self.state, |it| it.release(batch));
    }

    fn drop_queue(&self) {
        let (receiver, mut dropped) = (&self.receiver, EventQueue::default());
        receiver.update(&self.state, |queue| {
            // The provider's URL may have been set meanwhile.
            if self.endpoint().is_none() {
                receiver
                    .is_closed
                    .store(receiver.host.is_some(), Ordering::Relaxed);
                dropped = std::mem::take(queue);
            }
        });
        if dropped.events > 0 {
            self.count_dropped(dropped.events, DropReason::Disabled);
        }
    }

    fn count_dropped(&self, count: usize, reason: DropReason) {
        self.receiver
            .count_dropped(&self.state, reason, count as u64);
        let (host, reason) = (&self.receiver.host, reason.value());
        tracing::warn!(host, count, reason, "webhook events dropped");
    }
}
