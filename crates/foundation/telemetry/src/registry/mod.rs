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
mod tests;
