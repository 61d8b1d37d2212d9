//! A gauge that tracks the maximum of many changing values without scanning them.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use prometheus::proto;

use crate::measure::MetricHandle;

/// Number of power-of-two buckets, for values up to 2^30.
const CLASSES: usize = 32;

/// A gauge for the maximum of many changing values, rounded up to a power of two.
///
/// An update writes to shared memory only when a value crosses a power of two.
#[derive(Clone, Debug)]
pub struct MaxGauge(Arc<[AtomicI64; CLASSES]>);

// === impl MaxGauge ===

impl MaxGauge {
    /// Records that one value changed from `from` to `to`. Use 0 for an absent value.
    pub fn change(&self, from: usize, to: usize) {
        let (from, to) = (class(from), class(to));
        if from != to {
            for (class, change) in [(from, -1), (to, 1)] {
                if let Some(count) = self.0.get(class) {
                    count.fetch_add(change, Ordering::Relaxed);
                }
            }
        }
    }

    /// The current maximum.
    pub fn get(&self) -> u64 {
        let mut counts = self.0.iter().skip(1);
        let highest = counts.rposition(|count| count.load(Ordering::Relaxed) > 0);
        highest.map_or(0, |class| 1 << class)
    }
}

/// The index of a value's power-of-two bucket: 0 for 0, 1 for 1, 2 for 2, 3 for 3 and 4, and so on.
fn class(value: usize) -> usize {
    let power = value.checked_next_power_of_two().unwrap_or(usize::MAX);
    let class = if value == 0 {
        0
    } else {
        power.trailing_zeros() as usize + 1
    };
    class.min(CLASSES - 1)
}

impl MetricHandle for MaxGauge {
    const TYPE: proto::MetricType = proto::MetricType::GAUGE;

    fn zero() -> Self {
        Self(Arc::default())
    }

    fn read(&self, into: &mut proto::Metric) {
        let mut gauge = proto::Gauge::default();
        gauge.set_value(u32::try_from(self.get()).map_or(f64::INFINITY, f64::from));
        into.set_gauge(gauge);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn max_gauge_tracks_the_maximum_as_values_rise_and_fall() {
        let highest = MaxGauge::zero();
        assert_eq!(highest.get(), 0);
        highest.change(0, 1);
        assert_eq!(highest.get(), 1);
        highest.change(0, 1000);
        assert_eq!(highest.get(), 1024);
        highest.change(1000, 1024);
        highest.change(1024, 3);
        assert_eq!(highest.get(), 4);
        highest.change(3, 0);
        assert_eq!(highest.get(), 1, "the first is still there");
        highest.change(1, 0);
        assert_eq!(highest.get(), 0);
    }
}
