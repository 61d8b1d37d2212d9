//! Latency histograms.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

/// The histogram's upper bound: one minute, in nanoseconds. Longer durations are clamped.
const MAX_NANOSECONDS: u64 = 60_000_000_000;

/// A distribution of durations, exact to 1 %.
#[derive(Clone, Debug)]
pub(crate) struct LatencyHistogram {
    /// Allocated on first use, because it takes 30 KiB and each simulated user has one.
    histogram: Option<Histogram<u64>>,
}

/// Percentiles of a distribution, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct LatencyPercentiles {
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
    /// The longest recorded duration.
    pub max: f64,
}

// === impl LatencyHistogram ===

impl LatencyHistogram {
    pub(crate) fn new() -> Self {
        Self { histogram: None }
    }

    pub(crate) fn record(&mut self, duration: Duration) {
        if self.histogram.is_none() {
            self.histogram = Histogram::new_with_bounds(1, MAX_NANOSECONDS, 2).ok();
        }
        if let Some(histogram) = &mut self.histogram {
            histogram.saturating_record(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX));
        }
    }

    /// Merges another histogram into this one.
    pub(crate) fn add(&mut self, other: &Self) {
        if let (Some(histogram), Some(other)) = (&mut self.histogram, &other.histogram) {
            // Both histograms have the same bounds, so merging cannot fail.
            histogram.add(other).unwrap_or_default();
        } else if self.histogram.is_none() {
            self.clone_from(other);
        }
    }

    /// The percentiles of the recorded durations; `None` if nothing was recorded.
    pub(crate) fn percentiles(&self) -> Option<LatencyPercentiles> {
        let histogram = self.histogram.as_ref().filter(|it| !it.is_empty())?;
        let at = |quantile| milliseconds(histogram.value_at_quantile(quantile));
        Some(LatencyPercentiles {
            p50: at(0.5),
            p99: at(0.99),
            p999: at(0.999),
            max: milliseconds(histogram.max()),
        })
    }
}

impl Default for LatencyHistogram {
    fn default() -> Self {
        Self::new()
    }
}

fn milliseconds(nanoseconds: u64) -> f64 {
    Duration::from_nanos(nanoseconds).as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    fn close(found: f64, wanted: f64) {
        assert!(
            (found / wanted - 1.0).abs() < 0.02,
            "{found} is not {wanted}"
        );
    }

    #[test]
    fn percentiles_approximate_the_recorded_latencies() {
        let mut latency = LatencyHistogram::new();
        for thousandth in 1..=1000 {
            latency.record(Duration::from_micros(thousandth * 10));
        }
        let found = latency.percentiles().unwrap();
        close(found.p50, 5.0);
        close(found.p99, 9.9);
        close(found.p999, 9.99);
        close(found.max, 10.0);
    }

    #[test]
    fn histograms_merge_and_clamp_out_of_range_values() {
        let mut sum = LatencyHistogram::new();
        assert_eq!(sum.percentiles(), None);
        let mut other = LatencyHistogram::new();
        other.record(Duration::from_secs(3600));
        sum.add(&other);
        close(sum.percentiles().unwrap().max, 60_000.0);
    }
}
