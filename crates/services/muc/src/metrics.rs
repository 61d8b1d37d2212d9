//! MUC metrics.

use rookery_telemetry::{CountHistogram, Counter, Gauge, Histogram, MetricRegistry};
use rookery_telemetry::{Fault, FaultMonitor};

/// The metrics of the MUC service.
#[derive(Clone, Debug)]
pub(crate) struct MucMetrics {
    pub(crate) traffic: rookery_delivery::TrafficMeter,
    pub(crate) writes: FaultMonitor,
    rooms: Gauge,
    occupants: Gauge,
    pub(crate) recipients: CountHistogram,
    pub(crate) load_duration: Histogram,
    pub(crate) failed_writes: Counter,
    pub(crate) follower_updates: Counter,
    pub(crate) queued_messages: Gauge,
    pub(crate) skipped_messages: Counter,
    pub(crate) refused_followers: Counter,
    pub(crate) spam_refusals: Counter,
    pub(crate) behind_subscribers: Gauge,
    pub(crate) abandoned_wrappers: Counter,
}

/// The amounts that one room adds to the room and occupant gauges. Dropping this value subtracts
/// them again.
#[derive(Debug)]
pub(crate) struct RoomMetricsGuard {
    metrics: MucMetrics,
    rooms: i64,
    occupants: i64,
}

// === impl MucMetrics ===

impl MucMetrics {
    pub(crate) fn count_failed_write(&self, error: &rookery_storage::StoreError) {
        self.failed_writes.increment();
        if !matches!(error, rookery_storage::StoreError::Fenced) {
            self.writes.failed(error);
        }
    }

    pub(crate) fn register(registry: &MetricRegistry) -> Self {
        let recipients = registry.family::<CountHistogram, ()>(
            "muc_fanout_recipients",
            "Clients that each room message is sent to.",
        );
        Self {
            traffic: rookery_delivery::TrafficMeter::of(registry),
            writes: FaultMonitor::of(registry, Fault::RoomStore),
            rooms: registry.gauge("muc_rooms", "Rooms loaded in memory."),
            occupants: registry.gauge("muc_occupants", "Occupants of all loaded rooms."),
            recipients: recipients.get(()).clone(),
            load_duration: registry.histogram(
                "muc_load_duration_seconds",
                "Time to load a room from the store.",
            ),
            follower_updates: registry.counter(
                "muc_follower_updates_total",
                "Updates that rooms have sent to subscribers and absent phones.",
            ),
            queued_messages: registry.gauge(
                "muc_follower_queue_messages",
                "Room messages that wait to be sent to followers.",
            ),
            skipped_messages: registry.counter(
                "muc_follower_skipped_messages_total",
                "Room messages that caused no push, because the followers' queue was full.",
            ),
            refused_followers: registry.counter(
                "muc_followers_refused_total",
                "Subscribers and phones that were refused at `muc.max_followers`.",
            ),
            spam_refusals: registry.counter(
                "muc_spam_refusals_total",
                "Stanzas that rooms refused because of a rate limit, a block list, a phrase or the limit on an account's rooms.",
            ),
            behind_subscribers: registry.gauge(
                "muc_remote_subscribers_behind",
                "Subscriptions of users of other servers whose messages wait in the room's log.",
            ),
            abandoned_wrappers: registry.counter(
                "muc_remote_subscriber_lost_messages_total",
                "Room messages that a subscriber's server has not taken within a day.",
            ),
            failed_writes: registry.counter(
                "muc_failed_writes_total",
                "Room writes that failed in the store. The senders were told to retry.",
            ),
        }
    }

    /// Creates a room's contribution to the gauges, which is zero until the room is loaded.
    pub(crate) fn gauge_contribution(&self) -> RoomMetricsGuard {
        RoomMetricsGuard {
            metrics: self.clone(),
            rooms: 0,
            occupants: 0,
        }
    }
}

// === impl RoomMetricsGuard ===

impl RoomMetricsGuard {
    /// Sets the room's number of occupants; `None` if it is not loaded.
    pub(crate) fn set(&mut self, occupants: Option<usize>) {
        let rooms = i64::from(occupants.is_some());
        let occupants = i64::try_from(occupants.unwrap_or_default()).unwrap_or(i64::MAX);
        self.metrics.rooms.add(rooms - self.rooms);
        self.metrics.occupants.add(occupants - self.occupants);
        (self.rooms, self.occupants) = (rooms, occupants);
    }
}

impl Drop for RoomMetricsGuard {
    fn drop(&mut self) {
        self.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gauges_sum_over_the_existing_rooms() {
        let metrics = MucMetrics::register(&MetricRegistry::new());
        let now = || (metrics.rooms.get(), metrics.occupants.get());
        let (mut hall, mut garden) = (metrics.gauge_contribution(), metrics.gauge_contribution());
        hall.set(Some(3));
        garden.set(Some(0));
        assert_eq!(now(), (2, 3));
        garden.set(Some(2));
        hall.set(None);
        assert_eq!(now(), (1, 2));
        drop(garden);
        assert_eq!(now(), (0, 0));
    }
}
