//! Families by a label whose values appear at run time, such as the peers of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;

use crate::family::{Family, FamilyCollector, NAMES, OTHER};
use crate::labels::Labels;
use crate::measure::{Gauge, Measure};

/// Families by a label whose values appear at run time: at most 32, and `other` for later ones. Only
/// [`set_all`](Self::set_all) removes values.
#[derive(Clone, Debug)]
pub struct DynamicFamily<M, L> {
    families: Arc<Mutex<ByValue<M, L>>>,
}

type ByValue<M, L> = BTreeMap<Box<str>, Family<M, L>>;

/// The Prometheus collector of a metric whose label values appear at run time.
pub(crate) struct DynamicCollector<M, L> {
    growing: DynamicFamily<M, L>,
    label: &'static str,
    desc: Desc,
}

// === impl DynamicFamily ===

impl<M: Measure, L: Labels> DynamicFamily<M, L> {
    pub(crate) fn new() -> Self {
        Self {
            families: Arc::default(),
        }
    }

    /// The family of one value, created at zero on first use. This takes a lock, so keep the handle.
    pub fn of(&self, value: &str) -> Family<M, L> {
        let mut families = self.families.lock();
        let is_new = !families.contains_key(value);
        let value = if is_new && families.len() >= NAMES {
            OTHER
        } else {
            value
        };
        families
            .entry(value.into())
            .or_insert_with(Family::new)
            .clone()
    }

    pub(crate) fn exposed(
        &self,
        label: &'static str,
        desc: prometheus::Result<Desc>,
    ) -> prometheus::Result<DynamicCollector<M, L>> {
        Ok(DynamicCollector {
            growing: self.clone(),
            label,
            desc: desc?,
        })
    }
}

impl DynamicFamily<Gauge, ()> {
    /// Replaces all series with these label values and readings. Beyond 32, `other` gets the minimum of the rest.
    pub fn set_all(&self, values: &[(&str, i64)]) {
        let mut least = BTreeMap::new();
        for &(value, measured) in values {
            let name = if least.len() < NAMES { value } else { OTHER };
            let known = least.entry(name).or_insert(measured);
            *known = measured.min(*known);
        }
        let family = |(name, measured): (&str, i64)| {
            let family: Family<Gauge, ()> = Family::new();
            family.get(()).set(measured);
            (name.into(), family)
        };
        *self.families.lock() = least.into_iter().map(family).collect();
    }
}

// === impl DynamicCollector ===

impl<M: Measure, L: Labels> Collector for DynamicCollector<M, L> {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let families = self.growing.families.lock().clone();
        let series = families
            .iter()
            .flat_map(|(value, family)| family.series(&[(self.label, value)]));
        FamilyCollector::of(self.desc.clone(), series.collect()).collect()
    }
}
