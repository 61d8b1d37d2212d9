//! Metric families with one handle per combination of label values. All are created at start-up, so each series exists
//! at zero and needs no lookup by name.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::Arc;

use prometheus::core::{Collector, Desc};
use prometheus::proto::{LabelPair, Metric, MetricFamily};

use crate::labels::{MetricLabel, MetricLabelSet};
use crate::measure::{Counter, DurationGauge, Gauge, Histogram, MetricHandle};

/// Maximum number of values for a metric label whose values are not a fixed enum, such as host
/// names.
pub(crate) const MAX_LABEL_VALUES: usize = 32;
/// The label value that stands for all values beyond the limit.
pub(crate) const OVERFLOW_LABEL_VALUE: &str = "other";

/// A metric with one handle, and so one series, for each combination of label values.
#[derive(Clone, Debug)]
pub struct LabeledMetric<M, L> {
    members: Arc<[M]>,
    labels: PhantomData<fn(L)>,
}

/// A metric with a label whose values come from the configuration, such as host names.
///
/// The first 32 values get their own series; the rest share the value `other`.
#[derive(Clone, Debug)]
pub struct CardinalityLimitedMetric<M, L> {
    families: Arc<HashMap<Box<str>, LabeledMetric<M, L>>>,
    other: LabeledMetric<M, L>,
}

/// Counters by one label.
pub type CounterFamily<A> = LabeledMetric<Counter, (A,)>;
/// Counters by two labels.
pub type CounterFamily2<A, B> = LabeledMetric<Counter, (A, B)>;
/// Counters by three labels.
pub type CounterFamily3<A, B, C> = LabeledMetric<Counter, (A, B, C)>;
/// Counters by four labels.
pub type CounterFamily4<A, B, C, D> = LabeledMetric<Counter, (A, B, C, D)>;
/// Gauges by one label.
pub type GaugeFamily<A> = LabeledMetric<Gauge, (A,)>;
/// Gauges by three labels.
pub type GaugeFamily3<A, B, C> = LabeledMetric<Gauge, (A, B, C)>;
/// Histograms by one label.
pub type HistogramFamily<A> = LabeledMetric<Histogram, (A,)>;
/// Histograms by two labels.
pub type HistogramFamily2<A, B> = LabeledMetric<Histogram, (A, B)>;
/// Duration gauges by one label.
pub type DurationGaugeFamily<A> = LabeledMetric<DurationGauge, (A,)>;

/// The Prometheus collector of a family.
pub(crate) struct MetricFamilyCollector<M> {
    desc: Desc,
    series: Vec<(Vec<LabelPair>, M)>,
}

/// The label names and values of one time series, and its metric handle.
pub(crate) type LabeledSeries<M> = (Vec<(String, String)>, M);

// === impl LabeledMetric ===

impl<M: MetricHandle, L: MetricLabelSet> LabeledMetric<M, L> {
    pub(crate) fn new() -> Self {
        Self {
            members: L::all().into_iter().map(|_| M::zero()).collect(),
            labels: PhantomData,
        }
    }

    /// The metric handle for one combination of label values.
    #[expect(
        clippy::indexing_slicing,
        reason = "a member exists for each combination of values"
    )]
    pub fn get(&self, labels: L) -> &M {
        &self.members[labels.index()]
    }

    /// The metric handles of all combinations of label values.
    pub fn members(&self) -> impl Iterator<Item = &M> {
        self.members.iter()
    }

    /// Lists all time series of this metric. The `further` labels are put before each series' own
    /// labels.
    pub(crate) fn series(&self, further: &[(&str, &str)]) -> Vec<LabeledSeries<M>> {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let labelled = |(labels, member): (L, &M)| {
            let own = L::NAMES.iter().copied().zip(labels.values());
            let pairs = further.iter().copied().chain(own).map(owned);
            (pairs.collect(), member.clone())
        };
        L::all()
            .into_iter()
            .zip(self.members())
            .map(labelled)
            .collect()
    }
}

impl<M: MetricHandle, A: MetricLabel> LabeledMetric<M, (A,)> {
    /// The handle of one label value.
    pub fn of(&self, a: A) -> &M {
        self.get((a,))
    }
}

impl<M: MetricHandle, A: MetricLabel, B: MetricLabel> LabeledMetric<M, (A, B)> {
    /// The handle of one pair of label values.
    pub fn of(&self, a: A, b: B) -> &M {
        self.get((a, b))
    }
}

impl<M: MetricHandle, A: MetricLabel, B: MetricLabel, C: MetricLabel> LabeledMetric<M, (A, B, C)> {
    /// The handle of one triple of label values.
    pub fn of(&self, a: A, b: B, c: C) -> &M {
        self.get((a, b, c))
    }
}

impl<M: MetricHandle, A: MetricLabel, B: MetricLabel, C: MetricLabel, D: MetricLabel>
    LabeledMetric<M, (A, B, C, D)>
{
    /// The handle of these four label values.
    pub fn of(&self, a: A, b: B, c: C, d: D) -> &M {
        self.get((a, b, c, d))
    }
}

impl<A: MetricLabel> GaugeFamily<A> {
    /// Sets the gauge of `label` to 1 and those of all other label values to 0, to show which of
    /// several states is current.
    pub fn set_only(&self, label: A) {
        for (index, member) in self.members().enumerate() {
            member.set(i64::from(index == label.index()));
        }
    }
}

// === impl CardinalityLimitedMetric ===

impl<M: MetricHandle, L: MetricLabelSet> CardinalityLimitedMetric<M, L> {
    pub(crate) fn new(names: &[&str]) -> Self {
        let named = |name: &&str| (Box::from(*name), LabeledMetric::new());
        Self {
            families: Arc::new(names.iter().take(MAX_LABEL_VALUES).map(named).collect()),
            other: LabeledMetric::new(),
        }
    }

    /// The metric handles for the label value `name`. If `name` has no series of its own, returns
    /// the handles of the catch-all label value `other`.
    pub fn of(&self, name: &str) -> &LabeledMetric<M, L> {
        self.families.get(name).unwrap_or(&self.other)
    }

    pub(crate) fn series(&self, label: &str) -> Vec<LabeledSeries<M>> {
        let named = self.families.iter().map(|(name, family)| (&**name, family));
        named
            .chain([(OVERFLOW_LABEL_VALUE, &self.other)])
            .flat_map(|(name, family)| family.series(&[(label, name)]))
            .collect()
    }
}

// === impl MetricFamilyCollector ===

impl<M: MetricHandle> MetricFamilyCollector<M> {
    pub(crate) fn of(desc: Desc, series: Vec<LabeledSeries<M>>) -> Self {
        let pair = |(name, value)| {
            let mut pair = LabelPair::default();
            pair.set_name(name);
            pair.set_value(value);
            pair
        };
        let sorted = |(mut labels, member): LabeledSeries<M>| {
            labels.sort();
            (labels.into_iter().map(pair).collect(), member)
        };
        Self {
            desc,
            series: series.into_iter().map(sorted).collect(),
        }
    }
}

impl<M: MetricHandle> Collector for MetricFamilyCollector<M> {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let read = |(labels, member): &(Vec<LabelPair>, M)| {
            let mut metric = Metric::from_label(labels.clone());
            member.read(&mut metric);
            metric
        };
        let mut family = MetricFamily::default();
        family.set_name(self.desc.fq_name.clone());
        family.set_help(self.desc.help.clone());
        family.set_field_type(M::TYPE);
        family.set_metric(self.series.iter().map(read).collect());
        vec![family]
    }
}
