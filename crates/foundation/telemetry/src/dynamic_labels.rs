//! Metrics with a label whose values appear at run time, such as the peers of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;

use crate::family::{LabeledMetric, MAX_LABEL_VALUES, MetricFamilyCollector, OVERFLOW_LABEL_VALUE};
use crate::labels::MetricLabelSet;
use crate::measure::{Gauge, MetricHandle};

/// A metric with a label whose values appear at run time. The first 32 get their own series; the rest share `other`.
///
/// Only [`set_all`](Self::set_all) removes values.
#[derive(Clone, Debug)]
pub struct DynamicLabelMetric<M, L> {
    families: Arc<Mutex<SeriesByDynamicLabel<M, L>>>,
}

type SeriesByDynamicLabel<M, L> = BTreeMap<Box<str>, LabeledMetric<M, L>>;

/// The Prometheus collector of a metric whose label values appear at run time.
pub(crate) struct DynamicLabelCollector<M, L> {
    growing: DynamicLabelMetric<M, L>,
    label: &'static str,
    desc: Desc,
}

// === impl DynamicLabelMetric ===

impl<M: MetricHandle, L: MetricLabelSet> DynamicLabelMetric<M, L> {
    pub(crate) fn new() -> Self {
        Self {
            families: Arc::default(),
        }
    }

    /// The metric handles for one label value, created at zero on first use. This takes a lock, so keep the result.
    pub fn of(&self, value: &str) -> LabeledMetric<M, L> {
        let mut families = self.families.lock();
        if let Some(known) = families.get(value) {
            return known.clone();
        }
        let named = families.len() - usize::from(families.contains_key(OVERFLOW_LABEL_VALUE));
        let value = if named >= MAX_LABEL_VALUES {
            OVERFLOW_LABEL_VALUE
        } else {
            value
        };
        families
            .entry(value.into())
            .or_insert_with(LabeledMetric::new)
            .clone()
    }

    pub(crate) fn collector(
        &self,
        label: &'static str,
        desc: prometheus::Result<Desc>,
    ) -> prometheus::Result<DynamicLabelCollector<M, L>> {
        Ok(DynamicLabelCollector {
            growing: self.clone(),
            label,
            desc: desc?,
        })
    }
}

impl DynamicLabelMetric<Gauge, ()> {
    /// Replaces all series of this gauge with the given pairs of label value and gauge value.
    ///
    /// Pairs after the 32nd are merged into the series `other`, which reports the lowest of their gauge values.
    pub fn set_all(&self, values: &[(&str, i64)]) {
        let mut least = BTreeMap::new();
        for &(value, measured) in values {
            let name = if least.len() < MAX_LABEL_VALUES {
                value
            } else {
                OVERFLOW_LABEL_VALUE
            };
            let known = least.entry(name).or_insert(measured);
            *known = measured.min(*known);
        }
        let family = |(name, measured): (&str, i64)| {
            let family: LabeledMetric<Gauge, ()> = LabeledMetric::new();
            family.get(()).set(measured);
            (name.into(), family)
        };
        *self.families.lock() = least.into_iter().map(family).collect();
    }
}

// === impl DynamicLabelCollector ===

impl<M: MetricHandle, L: MetricLabelSet> Collector for DynamicLabelCollector<M, L> {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let families = self.growing.families.lock().clone();
        let series = families
            .iter()
            .flat_map(|(value, family)| family.series(&[(self.label, value)]));
        MetricFamilyCollector::of(self.desc.clone(), series.collect()).collect()
    }
}
