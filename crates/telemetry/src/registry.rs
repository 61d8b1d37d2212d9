//! The registry of one node's metrics, and their descriptions for the metrics reference.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::{MetricFamily, MetricType};
use prometheus::{Encoder, TextEncoder};

use crate::aliases;
use crate::dynamic_labels::DynamicLabelMetric;
use crate::family::{
    CardinalityLimitedMetric, CounterFamily, CounterFamily2, CounterFamily3, CounterFamily4,
    DurationGaugeFamily, GaugeFamily, GaugeFamily3, HistogramFamily, HistogramFamily2,
    LabeledMetric, LabeledSeries, MetricFamilyCollector,
};
use crate::labels::{MetricLabel, MetricLabelSet};
use crate::measure::{Counter, Gauge, Histogram, MetricHandle};

/// What kind of metric a family is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// A value that only rises.
    Counter,
    /// A value that rises and falls.
    Gauge,
    /// Counts observations in buckets.
    Histogram,
}

/// One metric family, as the metrics reference lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricDescription {
    /// The full name, with the prefix `rookery_`.
    pub name: String,
    /// Counter, gauge or histogram.
    pub kind: MetricKind,
    /// Each label's name with its possible values. The list of values is empty if they depend on
    /// the configuration or the build.
    pub labels: Vec<(&'static str, Vec<&'static str>)>,
    /// The help text.
    pub help: String,
}

/// The metrics registry of one node. Cheap to clone; all clones are the same registry.
///
/// Registering a name twice is a bug: the second handle works but is not exposed, and an error is logged (which fails
/// the test that builds all metrics).
#[derive(Clone, Debug, Default)]
pub struct MetricRegistry {
    inner: Arc<MetricRegistryState>,
}

#[derive(Debug, Default)]
struct MetricRegistryState {
    prometheus: prometheus::Registry,
    descriptions: Mutex<Vec<MetricDescription>>,
    shared: Mutex<HashMap<TypeId, Box<dyn Any + Send>>>,
}

// === impl MetricRegistry ===

impl MetricRegistry {
    /// An empty registry.
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers a counter without labels. `name` omits the prefix `rookery_`.
    pub fn counter(&self, name: &'static str, help: &'static str) -> Counter {
        self.family::<Counter, ()>(name, help).get(()).clone()
    }

    /// Registers a counter with one label.
    pub fn counters<A: MetricLabel>(
        &self,
        name: &'static str,
        help: &'static str,
    ) -> CounterFamily<A> {
        self.family(name, help)
    }

    /// Registers a counter with two labels.
    pub fn counters2<A: MetricLabel, B: MetricLabel>(
        &self,
        name: &'static str,
        help: &'static str,
    ) -> CounterFamily2<A, B> {
        self.family(name, help)
    }

    /// Registers a counter with three labels.
    pub fn counters3<A: MetricLabel, B: MetricLabel, C: MetricLabel>(
        &self,
        name: &'static str,
        help: &'static str,
    ) -> CounterFamily3<A, B, C> {
        self.family(name, help)
    }

    /// Registers a counter with four labels.
    pub fn counters4<A: MetricLabel, B: MetricLabel, C: MetricLabel, D: MetricLabel>(
        &self,
        name: &'static str,
        help: &'static str,
    ) -> CounterFamily4<A, B, C, D> {
        self.family(name, help)
    }

    /// Registers a gauge without labels.
    pub fn gauge(&self, name: &'static str, help: &'static str) -> Gauge {
        self.family::<Gauge, ()>(name, help).get(()).clone()
    }

    /// Registers a gauge with one label.
    pub fn gauges<A: MetricLabel>(&self, name: &'static str, help: &'static str) -> GaugeFamily<A> {
        self.family(name, help)
    }

    /// Registers a gauge with three labels.
    pub fn gauges3<A: MetricLabel, B: MetricLabel, C: MetricLabel>(
        &self,
        name: &'static str,
        help: &'static str,
    ) -> GaugeFamily3<A, B, C> {
        self.family(name, help)
    }

    /// Registers a gauge of a duration in seconds, with one label.
    pub fn seconds<A: MetricLabel>(
        &self,
        name: &'static str,
        help: &'static str,
    ) -> DurationGaugeFamily<A> {
        self.family(name, help)
    }

    /// Registers a histogram of durations in seconds, without labels.
    pub fn histogram(&self, name: &'static str, help: &'static str) -> Histogram {
        self.family::<Histogram, ()>(name, help).get(()).clone()
    }

    /// Registers a histogram of durations in seconds, with one label.
    pub fn histograms<A: MetricLabel>(
        &self,
        name: &'static str,
        help: &'static str,
    ) -> HistogramFamily<A> {
        self.family(name, help)
    }

    /// Registers a histogram of durations in seconds, with two labels.
    pub fn histograms2<A: MetricLabel, B: MetricLabel>(
        &self,
        name: &'static str,
        help: &'static str,
    ) -> HistogramFamily2<A, B> {
        self.family(name, help)
    }

    /// Registers a family with one handle per combination of labels. The functions above are shorthands for this.
    pub fn family<M: MetricHandle, L: MetricLabelSet>(
        &self,
        name: &'static str,
        help: &'static str,
    ) -> LabeledMetric<M, L> {
        let family = LabeledMetric::new();
        self.add(name, help, described::<L>(), family.series(&[]));
        family
    }

    /// Registers a metric with a `label` whose `values` come from the configuration, such as the hosts.
    pub fn by_name<M: MetricHandle, L: MetricLabelSet>(
        &self,
        name: &'static str,
        help: &'static str,
        label: &'static str,
        values: &[&str],
    ) -> CardinalityLimitedMetric<M, L> {
        let by_name = CardinalityLimitedMetric::new(values);
        let mut labels = vec![(label, Vec::new())];
        labels.extend(described::<L>());
        self.add(name, help, labels, by_name.series(label));
        by_name
    }

    /// Registers an info metric such as `build_info`: a gauge whose labels have constant values.
    pub fn info(&self, name: &'static str, help: &'static str, labels: &[(&'static str, &str)]) {
        let family = LabeledMetric::<Gauge, ()>::new();
        family.get(()).set(1);
        let described = labels.iter().map(|(label, _)| (*label, vec![])).collect();
        self.add(name, help, described, family.series(labels));
    }

    /// Returns the registry's single instance of `T`, such as metrics that several crates share. `make` creates it on
    /// the first call.
    pub fn shared<T: Clone + Send + 'static>(&self, make: impl FnOnce(&Self) -> T) -> T {
        let known = |shared: &HashMap<TypeId, Box<dyn Any + Send>>| {
            let handles = shared.get(&TypeId::of::<T>())?;
            handles.downcast_ref::<T>().cloned()
        };
        let mut shared = self.inner.shared.lock();
        known(&shared).unwrap_or_else(|| {
            let made = make(self);
            shared.insert(TypeId::of::<T>(), Box::new(made.clone()));
            made
        })
    }

    /// Renders all metrics in the Prometheus text format 0.0.4.
    pub fn render(&self) -> String {
        let mut families = self.inner.prometheus.gather();
        let under_alias = |family: &MetricFamily| {
            let alias = aliases::of(family.name())?;
            let mut copy = family.clone();
            copy.set_name(alias.to_owned());
            copy.set_help(aliases::help(family.name()));
            Some(copy)
        };
        let copies: Vec<_> = families.iter().filter_map(under_alias).collect();
        families.extend(copies);
        let mut text = Vec::new();
        if let Err(error) = TextEncoder::new().encode(&families, &mut text) {
            tracing::error!(%error, "cannot encode the metrics; this response of /metrics may be incomplete");
        }
        String::from_utf8(text).unwrap_or_default()
    }

    /// Describes all registered metrics, sorted by name, for the metrics reference.
    pub fn descriptions(&self) -> Vec<MetricDescription> {
        let mut list = self.inner.descriptions.lock().clone();
        list.sort_by(|a, b| a.name.cmp(&b.name));
        list
    }

    /// Registers a metric with a `label` whose values appear at run time, such as the peers of a cluster.
    pub fn dynamic_family<M: MetricHandle, L: MetricLabelSet>(
        &self,
        name: &'static str,
        help: &'static str,
        label: &'static str,
    ) -> DynamicLabelMetric<M, L> {
        let growing = DynamicLabelMetric::new();
        let mut labels = vec![(label, Vec::new())];
        labels.extend(described::<L>());
        let exposed = growing.collector(label, desc(name, help, &labels));
        self.expose(name, help, labels, M::TYPE, exposed);
        growing
    }

    fn add<M: MetricHandle>(
        &self,
        name: &'static str,
        help: &'static str,
        labels: Vec<(&'static str, Vec<&'static str>)>,
        series: Vec<LabeledSeries<M>>,
    ) {
        let exposed = desc(name, help, &labels).map(|desc| MetricFamilyCollector::of(desc, series));
        self.expose(name, help, labels, M::TYPE, exposed);
    }

    fn expose(
        &self,
        name: &'static str,
        help: &'static str,
        labels: Vec<(&'static str, Vec<&'static str>)>,
        kind: MetricType,
        exposed: prometheus::Result<impl Collector + 'static>,
    ) {
        let registered =
            exposed.and_then(|exposed| self.inner.prometheus.register(Box::new(exposed)));
        if let Err(error) = registered {
            tracing::error!(name, %error, "cannot register a metric; it is not exposed");
            return;
        }
        let description = MetricDescription {
            name: full_name(name),
            kind: MetricKind::of(kind),
            labels,
            help: help.to_owned(),
        };
        let alias = aliases::of(&description.name).map(|alias| MetricDescription {
            name: alias.to_owned(),
            help: aliases::help(&description.name),
            ..description.clone()
        });
        let mut descriptions = self.inner.descriptions.lock();
        descriptions.push(description);
        descriptions.extend(alias);
    }
}

fn full_name(name: &str) -> String {
    format!("rookery_{name}")
}

/// Builds the Prometheus descriptor of a metric.
///
/// # Errors
/// When Prometheus rejects the name or a label, or the help is empty.
fn desc(
    name: &str,
    help: &str,
    labels: &[(&'static str, Vec<&'static str>)],
) -> prometheus::Result<Desc> {
    let labels = labels.iter().map(|(name, _)| (*name).to_owned()).collect();
    Desc::new(full_name(name), help.to_owned(), labels, HashMap::new())
}

// === impl MetricKind ===

impl MetricKind {
    fn of(kind: MetricType) -> Self {
        match kind {
            MetricType::COUNTER => Self::Counter,
            MetricType::HISTOGRAM => Self::Histogram,
            _ => Self::Gauge,
        }
    }
}

/// Lists each label's name with all values that it can have, for the metrics reference.
fn described<L: MetricLabelSet>() -> Vec<(&'static str, Vec<&'static str>)> {
    let mut labels: Vec<_> = L::NAMES.iter().map(|name| (*name, Vec::new())).collect();
    for combination in L::all() {
        for ((_, known), value) in labels.iter_mut().zip(combination.values()) {
            if !known.contains(&value) {
                known.push(value);
            }
        }
    }
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    crate::label! {
        /// Why a connection was closed.
        enum CloseReasonTestLabel("reason") {
            /// The client closed it.
            Client = "client",
            /// It timed out.
            Timeout = "timeout",
        }
    }

    crate::label! {
        /// The outcome of an operation.
        enum OutcomeTestLabel("outcome") {
            /// Success.
            Ok = "ok",
        }
    }

    crate::label! {
        /// The node on which an event occurred.
        enum NearOrFarTestLabel("side") {
            /// This node.
            Near = "near",
            /// Another node.
            Far = "far",
        }
    }

    #[test]
    fn every_series_exists_at_zero_from_the_start() {
        let registry = MetricRegistry::new();
        let closed =
            registry.counters::<CloseReasonTestLabel>("connections_closed_total", "Who ended it?");
        closed.of(CloseReasonTestLabel::Client).increment();
        let text = registry.render();
        assert!(
            text.contains("rookery_connections_closed_total{reason=\"client\"} 1"),
            "{text}"
        );
        assert!(
            text.contains("rookery_connections_closed_total{reason=\"timeout\"} 0"),
            "{text}"
        );
    }

    #[test]
    fn each_triple_of_label_values_has_its_own_counter_and_gauge() {
        let registry = MetricRegistry::new();
        let family = registry
            .counters3::<CloseReasonTestLabel, OutcomeTestLabel, NearOrFarTestLabel>(
                "triples_total",
                "Triples?",
            );
        family
            .of(
                CloseReasonTestLabel::Timeout,
                OutcomeTestLabel::Ok,
                NearOrFarTestLabel::Near,
            )
            .add(3);
        let gauges = registry
            .gauges3::<CloseReasonTestLabel, OutcomeTestLabel, NearOrFarTestLabel>(
                "triples", "Triples?",
            );
        gauges
            .of(
                CloseReasonTestLabel::Client,
                OutcomeTestLabel::Ok,
                NearOrFarTestLabel::Far,
            )
            .set(2);
        let text = registry.render();
        for (labels, count) in [
            ("outcome=\"ok\",reason=\"client\",side=\"far\"", 0),
            ("outcome=\"ok\",reason=\"timeout\",side=\"near\"", 3),
        ] {
            let line = format!("rookery_triples_total{{{labels}}} {count}");
            assert!(text.contains(&line), "{line} is not in {text}");
        }
        let line = "rookery_triples{outcome=\"ok\",reason=\"client\",side=\"far\"} 2";
        assert!(text.contains(line), "{line} is not in {text}");
    }

    #[test]
    fn the_reference_lists_labels_and_values() {
        let registry = MetricRegistry::new();
        registry.counters2::<CloseReasonTestLabel, OutcomeTestLabel>("pairs_total", "Pairs?");
        let [pairs] = &registry.descriptions()[..] else {
            panic!("one family")
        };
        assert_eq!(pairs.name, "rookery_pairs_total");
        assert_eq!(pairs.labels[0], ("reason", vec!["client", "timeout"]));
    }

    #[test]
    fn label_values_from_the_configuration_are_capped() {
        let registry = MetricRegistry::new();
        let names: Vec<String> = (10..50).map(|number| format!("{number}.example")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let gauges: CardinalityLimitedMetric<Gauge, (NearOrFarTestLabel,)> =
            registry.by_name("sessions", "Sessions?", "host", &names);
        gauges.of("10.example").of(NearOrFarTestLabel::Near).add(2);
        gauges.of("49.example").of(NearOrFarTestLabel::Far).add(3);
        let text = registry.render();
        let series = text.lines().filter(|line| !line.starts_with('#'));
        assert_eq!(series.count(), 33 * 2, "{text}");
        for line in [
            "rookery_sessions{host=\"10.example\",side=\"near\"} 2",
            "rookery_sessions{host=\"other\",side=\"far\"} 3",
        ] {
            assert!(text.contains(line), "{line} is not in {text}");
        }
        let labels = &registry.descriptions()[0].labels;
        assert_eq!(
            labels[..],
            [("host", vec![]), ("side", vec!["near", "far"])]
        );
    }

    #[test]
    fn overflow_series_has_the_minimum_and_removed_values_have_no_series() {
        let registry = MetricRegistry::new();
        let expiries = registry.dynamic_family::<Gauge, ()>("expires", "When?", "certificate");
        let hosts: Vec<String> = (0..35).map(|host| format!("host-{host}")).collect();
        let values = [50; 32].into_iter().chain([40, 20, 30]);
        let values: Vec<_> = hosts.iter().map(String::as_str).zip(values).collect();
        expiries.set_all(&values);
        let text = registry.render();
        assert!(text.contains("{certificate=\"host-31\"} 50"), "{text}");
        assert!(text.contains("{certificate=\"other\"} 20"), "{text}");
        expiries.set_all(&[("host-1", 60)]);
        let text = registry.render();
        let series = text.lines().filter(|line| !line.starts_with('#'));
        let series: Vec<&str> = series.collect();
        assert_eq!(series, ["rookery_expires{certificate=\"host-1\"} 60"]);
    }

    #[test]
    fn dynamic_label_values_are_capped() {
        let registry = MetricRegistry::new();
        let queues =
            registry.dynamic_family::<Gauge, (NearOrFarTestLabel,)>("queue", "How long?", "peer");
        assert!(!registry.render().contains("rookery_queue{"));
        for number in 0..40 {
            let queue = queues.of(&format!("node-{number}"));
            queue.of(NearOrFarTestLabel::Near).add(number);
        }
        queues.of("node-3").of(NearOrFarTestLabel::Near).add(10);
        let text = registry.render();
        let series = text.lines().filter(|line| !line.starts_with('#'));
        assert_eq!(series.count(), 33 * 2, "{text}");
        for line in [
            "rookery_queue{peer=\"node-3\",side=\"near\"} 13\n",
            "rookery_queue{peer=\"other\",side=\"near\"} 284\n",
        ] {
            assert!(text.contains(line), "{line} is not in {text}");
        }
    }

    #[test]
    fn shared_metrics_are_registered_once() {
        let registry = MetricRegistry::new();
        let handles = || registry.shared(|registry| registry.counter("shared_total", "Shared?"));
        handles().increment();
        handles().increment();
        assert!(registry.render().contains("rookery_shared_total 2\n"));
    }

    #[test]
    fn invalid_metric_name_is_skipped_without_affecting_others() {
        let registry = MetricRegistry::new();
        registry.counter("no name", "Bad?").increment();
        registry.counter("good_total", "Good?").increment();
        assert_eq!(registry.descriptions().len(), 1);
        assert!(registry.render().contains("rookery_good_total 1\n"));
    }

    #[test]
    fn histogram_ends_with_an_inf_bucket() {
        let registry = MetricRegistry::new();
        let histogram = registry.histogram("wait_seconds", "How long?");
        histogram.observe(std::time::Duration::from_millis(20));
        histogram.observe(std::time::Duration::from_secs(60));
        let text = registry.render();
        for line in [
            "rookery_wait_seconds_bucket{le=\"0.01\"} 0\n",
            "rookery_wait_seconds_bucket{le=\"0.025\"} 1\n",
            "rookery_wait_seconds_bucket{le=\"10\"} 1\n",
            "rookery_wait_seconds_bucket{le=\"+Inf\"} 2\n",
            "rookery_wait_seconds_sum 60.02\n",
            "rookery_wait_seconds_count 2\n",
        ] {
            assert!(text.contains(line), "{line} is not in {text}");
        }
    }
}
