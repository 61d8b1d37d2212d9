//! A receiver of events, with its own queue: the provider's service, or that of one host.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rookery_delivery::HookEvent;
use rookery_lifecycle::ReloadableSettings;
use tokio::sync::Notify;

use crate::WebhookState;
use crate::endpoint::Endpoint;
use crate::metrics::DropReason;
use crate::payload::{self, EventType};
use crate::queue::EventQueue;

/// A host's queue may take this fraction of the part of `webhooks.queue_bytes` that the hosts leave unused.
const HOST_SHARE_DIVISOR: usize = 4;
/// The size that a host's queue may always reach.
const MIN_HOST_QUEUE_BYTES: usize = 64 << 10;

/// The state that the reporters of events share with a receiver's `Sender`.
#[derive(Default)]
pub(crate) struct Receiver {
    /// `None` for the provider.
    pub(crate) host: Option<String>,
    pub(crate) endpoint: ReloadableSettings<Option<Arc<Endpoint>>>,
    pub(crate) queue: Mutex<EventQueue>,
    /// Set under the queue's lock when the sender has ended.
    pub(crate) is_closed: AtomicBool,
    /// Wakes an idle sender.
    pub(crate) has_work: Notify,
    /// Ends the delay before a retry.
    pub(crate) retry_now: Notify,
}

impl Receiver {
    pub(crate) fn endpoint(&self) -> Option<Arc<Endpoint>> {
        Option::clone(&self.endpoint.get())
    }

    /// Replaces the endpoint. Without one, the queue is dropped, and a host's sender ends.
    pub(crate) fn set_endpoint(&self, endpoint: Option<Endpoint>) {
        self.endpoint.set(endpoint.map(Arc::new));
        self.wake();
    }

    pub(crate) fn wake(&self) {
        self.retry_now.notify_waiters();
        self.has_work.notify_one();
    }

    /// Queues an event, if it passes the filters.
    pub(crate) fn offer(&self, state: &WebhookState, event: &HookEvent) {
        let endpoint = self.endpoint.get();
        let Some(Endpoint { config, .. }) = endpoint.as_deref().filter(|it| it.wants(event)) else {
            return;
        };
        state.metrics.events.of(EventType::of(event)).increment();
        let encoded = payload::encode_event(event, config.bodies, state.clock.unix_millis());
        let max_bytes = if self.host.is_some() {
            let unused = config
                .queue_bytes
                .saturating_sub(state.host_bytes.load(Ordering::Relaxed));
            (unused / HOST_SHARE_DIVISOR).max(MIN_HOST_QUEUE_BYTES)
        } else {
            config.queue_bytes
        };
        self.update(state, |queue| {
            if self.is_closed.load(Ordering::Relaxed) {
                return self.count_dropped(state, DropReason::Disabled, 1);
            }
            let dropped = queue.push(encoded, config.queue_events, max_bytes);
            self.count_dropped(state, DropReason::QueueFull, dropped);
            if queue.waiting() == 1 {
                self.has_work.notify_one();
            }
        });
    }

    /// Counts a host's losses separately, because the provider's alert must ignore them.
    pub(crate) fn count_dropped(&self, state: &WebhookState, reason: DropReason, count: u64) {
        match self.host {
            Some(_) => state.metrics.dropped_for_hosts.of(reason).add(count),
            None => state.metrics.dropped.of(reason).add(count),
        }
    }

    /// Changes the size of the queue, and updates the node's totals.
    pub(crate) fn update(&self, state: &WebhookState, change: impl FnOnce(&mut EventQueue)) {
        let mut queue = self.queue.lock();
        let (events, bytes) = (queue.events, queue.bytes);
        change(&mut queue);
        let signed = |size| i64::try_from(size).unwrap_or(i64::MAX);
        state
            .metrics
            .queued_events
            .add(signed(queue.events) - signed(events));
        state
            .metrics
            .queued_bytes
            .add(signed(queue.bytes) - signed(bytes));
        if self.host.is_some() {
            state
                .host_bytes
                .fetch_add(queue.bytes.wrapping_sub(bytes), Ordering::Relaxed);
        }
        if queue.events == 0 {
            state.emptied.notify_one();
        }
    }
}
