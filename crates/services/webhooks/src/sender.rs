//! Queues events, and sends them in order with one request at a time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use reqwest::StatusCode;
use rookery_delivery::HookEvent;
use rookery_telemetry::MetricLabel as _;
use tokio::time::{sleep, timeout};

use crate::WebhookState;
use crate::config::WebhooksConfig;
use crate::endpoint::{Endpoint, Request, RequestError, read_body};
use crate::metrics::{DropReason, RequestKind};
use crate::payload::{self, EventType};
use crate::queue::{EventQueue, FIRST_RETRY_DELAY, retry_delay};

/// How long an event in an empty queue waits for others to share its request.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// How long to read the unused body of a response, so that its connection can be reused.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(100);

impl WebhookState {
    pub(crate) fn enqueue(&self, endpoint: &Endpoint, event: &HookEvent) {
        self.metrics.events.of(EventType::of(event)).increment();
        let encoded =
            payload::encode_event(event, endpoint.config.bodies, self.clock.unix_millis());
        let mut queue = self.queue.lock();
        if !queue.push(encoded, &endpoint.config) {
            return self.metrics.dropped.of(DropReason::QueueFull).increment();
        }
        self.publish_size(&queue);
        if queue.events == 1 {
            self.first_event.notify_one();
        }
    }

    fn publish_size(&self, queue: &EventQueue) {
        let signed = |size| i64::try_from(size).unwrap_or(i64::MAX);
        self.metrics.queued_events.set(signed(queue.events));
        self.metrics.queued_bytes.set(signed(queue.bytes));
    }

    /// Sends events until the task is cancelled.
    pub(crate) async fn send_events(&self) -> ! {
        let defaults = WebhooksConfig::default();
        loop {
            let endpoint = self.endpoint();
            let config = endpoint.as_ref().map_or(&defaults, |it| &it.config);
            let batch = self.queue.lock().take_batch(config);
            if batch.is_empty() {
                self.emptied.notify_one();
                self.first_event.notified().await;
                sleep(BATCH_DELAY).await;
                continue;
            }
            if let Err(reason) = self.deliver(&Request::new(&batch)).await {
                self.metrics.dropped.of(reason).add(batch.len() as u64);
                tracing::warn!(
                    count = batch.len(),
                    reason = reason.value(),
                    "webhook events dropped"
                );
            }
            let mut queue = self.queue.lock();
            queue.release(&batch);
            self.publish_size(&queue);
        }
    }

    /// Sends a request until the service accepts it. Each attempt uses the current settings.
    async fn deliver(&self, request: &Request) -> Result<(), DropReason> {
        let (start, mut retries) = (self.clock.now(), 0);
        loop {
            let interrupted = self.retry_now.notified();
            let endpoint = self.endpoint().ok_or(DropReason::Disabled)?;
            let url = endpoint.events_url.as_ref().ok_or(DropReason::Disabled)?;
            let deadline = self.clock.now() + Duration::from_secs(endpoint.config.timeout_seconds);
            let post = endpoint.post(url, request, self.clock.unix_seconds());
            let requested = match self.attempt(RequestKind::Events, deadline, post).await {
                Ok(response) => {
                    drop(timeout(DISCARD_TIMEOUT, read_body(response)).await);
                    return Ok(());
                }
                Err(RequestError::Status {
                    status: StatusCode::PAYLOAD_TOO_LARGE | StatusCode::UNPROCESSABLE_ENTITY,
                    ..
                }) => {
                    return Err(DropReason::Rejected);
                }
                Err(RequestError::Status { retry_after, .. }) => retry_after,
                Err(_) => Duration::ZERO,
            };
            if self.clock.now() - start >= Duration::from_secs(endpoint.config.retry_seconds) {
                return Err(DropReason::Expired);
            }
            let delay = if self.is_stopping.load(Ordering::Relaxed) {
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
}
