//! An hour of each node's load, sampled from its metrics.
//!
//! Nodes copy each other's samples, so a node's history survives its crash or restart.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::node_queries::NodeQuery;
use crate::services::{AdminServices, LocalNode};

const SAMPLE_MILLIS: u64 = 10_000;
/// The first sample comes early, so that a new node does not show an empty overview.
const FIRST_SAMPLE_DELAY: Duration = Duration::from_secs(2);
/// A longer time between two samples is a gap in the history.
pub(super) const MAX_GAP_MILLIS: u64 = SAMPLE_MILLIS * 5 / 2;
const HISTORY_MILLIS: u64 = 60 * 60 * 1000;
/// The other nodes' samples are copied once for this many own samples, and whenever the overview is shown.
const SAMPLES_PER_COPY: usize = 6;

/// The load of one node. Rates are per second, since the previous sample.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sample {
    pub(super) node: u64,
    /// In Unix milliseconds.
    pub(super) time: u64,
    pub(super) sessions: f64,
    pub(super) rooms: f64,
    pub(super) messages: f64,
    pub(super) logins: f64,
    pub(super) waiting_senders: f64,
    /// In percent of one core.
    pub(super) cpu: f64,
    pub(super) memory: f64,
    pub(super) memory_limit: f64,
    /// The name of the store's backend, if the node can write to it.
    pub(super) store: Option<String>,
    pub(super) store_bytes: f64,
    pub(super) store_operations: f64,
    /// The mean duration of a store operation.
    pub(super) store_millis: f64,
}

/// The samples of each node, the oldest first.
pub(super) type NodeSamples = BTreeMap<u64, Vec<Sample>>;

#[derive(Debug, Default)]
pub(super) struct LoadHistory(Mutex<NodeSamples>);

/// Asks a node for its own samples, and for those that the requester has lost in a restart.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadHistory {
    requester: u64,
    /// The time of the latest sample that the requester has of each node.
    latest: BTreeMap<u64, u64>,
}

/// The sum of each metric's series at one moment.
struct Reading {
    at: Instant,
    totals: BTreeMap<String, f64>,
    store: Option<String>,
}

impl LoadHistory {
    pub(super) fn samples(&self) -> NodeSamples {
        self.0.lock().clone()
    }

    fn add(&self, samples: Vec<Sample>, now: u64) {
        let mut nodes = self.0.lock();
        for sample in samples {
            let known = nodes.entry(sample.node).or_default();
            if let Err(index) = known.binary_search_by_key(&sample.time, |it| it.time) {
                known.insert(index, sample);
            }
        }
        // Samples from the future are left over from a clock that was set back.
        let kept = now.saturating_sub(HISTORY_MILLIS)..now + MAX_GAP_MILLIS;
        nodes.retain(|_, samples| {
            samples.retain(|it| kept.contains(&it.time));
            !samples.is_empty()
        });
    }

    fn latest(&self) -> BTreeMap<u64, u64> {
        let nodes = self.0.lock();
        let latest = nodes.values().filter_map(|it| it.last());
        latest.map(|it| (it.node, it.time)).collect()
    }
}

impl NodeQuery for ReadHistory {
    type Row = Sample;
    const NAME: &'static str = "load_history";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<Sample> {
        let nodes = node.console.history.0.lock();
        let samples = [node.id, self.requester]
            .into_iter()
            .filter_map(|id| nodes.get(&id));
        samples
            .flatten()
            .filter(|it| Some(&it.time) > self.latest.get(&it.node))
            .cloned()
            .collect()
    }
}

impl Reading {
    fn of(node: &LocalNode) -> Self {
        let metrics = node.metrics.render() + &(node.console.process_metrics)();
        Self::parse(&metrics, Instant::now())
    }

    fn parse(metrics: &str, at: Instant) -> Self {
        let (mut totals, mut store) = (BTreeMap::new(), None);
        let lines = metrics.lines().filter(|it| !it.starts_with('#'));
        for (series, value) in lines.filter_map(|it| it.rsplit_once(' ')) {
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            if let Some(value) = value.parse::<f64>().ok().filter(|it| *it > 0.0) {
                *totals.entry(name.to_owned()).or_default() += value;
                if name == "rookery_store_up" {
                    store = labels.split('"').nth(1).map(str::to_owned);
                }
            }
        }
        Self { at, totals, store }
    }

    fn total(&self, name: &str) -> f64 {
        self.totals.get(name).copied().unwrap_or_default()
    }

    fn since(&self, earlier: &Self, node: u64, time: u64) -> Sample {
        let seconds = (self.at - earlier.at).as_secs_f64();
        let rate = |name| (self.total(name) - earlier.total(name)).max(0.0) / seconds;
        let store_operations = rate("rookery_store_operation_duration_seconds_count");
        let store_seconds = rate("rookery_store_operation_duration_seconds_sum");
        Sample {
            node,
            time,
            sessions: self.total("rookery_sessions"),
            rooms: self.total("rookery_muc_rooms"),
            messages: rate("rookery_messages_accepted_total"),
            logins: rate("rookery_logins_total"),
            waiting_senders: self.total("rookery_admission_waiting_senders"),
            cpu: rate("process_cpu_seconds_total") * 100.0,
            memory: self.total("process_resident_memory_bytes"),
            memory_limit: self.total("rookery_memory_limit_bytes"),
            store: self.store.clone(),
            store_bytes: self.total("rookery_store_bytes"),
            store_operations,
            store_millis: if store_operations > 0.0 {
                store_seconds * 1000.0 / store_operations
            } else {
                0.0
            },
        }
    }
}

/// Samples this node until it is cancelled.
pub(super) async fn record(services: &AdminServices) {
    let Ok(node) = services.node() else {
        return;
    };
    let mut earlier = Reading::of(node);
    sleep(FIRST_SAMPLE_DELAY).await;
    for round in (0..SAMPLES_PER_COPY).cycle() {
        if round == 0 {
            copy_from_other_nodes(services, node).await;
        }
        let (reading, now) = (Reading::of(node), services.now());
        node.console
            .history
            .add(vec![reading.since(&earlier, node.id, now)], now);
        earlier = reading;
        sleep(Duration::from_millis(SAMPLE_MILLIS)).await;
    }
}

pub(super) async fn copy_from_other_nodes(services: &AdminServices, node: &LocalNode) {
    let history = &node.console.history;
    let query = ReadHistory {
        requester: node.id,
        latest: history.latest(),
    };
    if let Ok(answer) = services.on_all_nodes(query).await {
        history.add(answer.rows, services.now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_become_rates_and_series_are_added_up() {
        let start = Instant::now();
        let earlier = Reading::parse("process_cpu_seconds_total 1.5", start);
        let metrics = "# TYPE rookery_sessions gauge\nrookery_sessions{host=\"a\"} 2\nrookery_sessions{host=\"b\"} 3\n\
            rookery_sessions_behind 9\nprocess_cpu_seconds_total 6.5\n\
            rookery_store_up{backend=\"postgres\"} 1\nrookery_store_up{backend=\"redis\"} 0";
        let later = Reading::parse(metrics, start + Duration::from_secs(10));
        let expected = Sample {
            sessions: 5.0,
            cpu: 50.0,
            store: Some("postgres".to_owned()),
            ..Sample::default()
        };
        assert_eq!(later.since(&earlier, 0, 0), expected);
    }

    #[test]
    fn the_history_keeps_one_hour_without_duplicates() {
        let history = LoadHistory::default();
        let sample = |node, time| Sample {
            node,
            time,
            ..Sample::default()
        };
        history.add(vec![sample(2, 0)], 0);
        for time in (0..1000).map(|it| it * SAMPLE_MILLIS) {
            history.add(vec![sample(1, time), sample(1, time)], time);
        }
        let samples = history.samples();
        assert_eq!((samples.len(), samples[&1].len()), (1, 361));
    }
}
