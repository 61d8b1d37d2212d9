//! Metric handles. An update costs one or two atomic operations.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use prometheus::proto;

/// A handle to one metric series: a counter, gauge or histogram.
pub trait MetricHandle: Clone + Send + Sync + 'static {
    /// The Prometheus type of its series.
    #[doc(hidden)]
    const TYPE: proto::MetricType;

    /// Creates a metric at zero.
    #[doc(hidden)]
    fn zero() -> Self;

    /// Writes the current value into a Prometheus metric.
    #[doc(hidden)]
    fn read(&self, into: &mut proto::Metric);
}

/// A count that only rises.
#[derive(Clone, Debug)]
pub struct Counter(Arc<AtomicU64>);

/// A value that rises and falls.
#[derive(Clone, Debug)]
pub struct Gauge(Arc<AtomicI64>);

/// A gauge that holds a duration, such as that of a start-up step.
#[derive(Clone, Debug)]
pub struct DurationGauge(Arc<AtomicU64>);

/// A histogram of durations.
#[derive(Clone, Debug)]
pub struct Histogram(Arc<HistogramBuckets>);

/// A histogram of sizes in bytes.
#[derive(Clone, Debug)]
pub struct SizeHistogram(Arc<HistogramBuckets>);

/// A histogram of counts.
#[derive(Clone, Debug)]
pub struct CountHistogram(Arc<HistogramBuckets>);

/// Bucket bounds of every duration histogram, in nanoseconds. They include 0.25 s and 2 s, which are the thresholds of
/// service-level objectives.
const NANOSECONDS: [u64; 12] = [
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    1_000_000_000,
    2_000_000_000,
    10_000_000_000,
];

/// Boundaries in bytes of every histogram of sizes.
const BYTES: [u64; 12] = [
    64, 128, 256, 512, 1024, 2048, 4096, 8192, 16_384, 65_536, 262_144, 1_048_576,
];

/// Bucket bounds of every histogram of counts.
const NUMBERS: [u64; 12] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 5000, 20_000];

/// Non-cumulative counts per bucket, with a last one for values above all bounds.
#[derive(Debug)]
struct HistogramBuckets {
    bounds: &'static [u64],
    counts: [AtomicU64; 13],
    sum: AtomicU64,
}

// === impl Counter ===

impl Counter {
    /// Adds 1 to the counter.
    pub fn increment(&self) {
        self.add(1);
    }

    /// Adds `n` to the counter.
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    /// The counter's current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl MetricHandle for Counter {
    const TYPE: proto::MetricType = proto::MetricType::COUNTER;

    fn zero() -> Self {
        Self(Arc::default())
    }

    fn read(&self, into: &mut proto::Metric) {
        let mut counter = proto::Counter::default();
        counter.set_value(float(self.get()));
        into.set_counter(counter);
    }
}

// === impl Gauge ===

impl Gauge {
    /// Sets the value.
    pub fn set(&self, value: i64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// Adds `n`, which may be negative.
    pub fn add(&self, n: i64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    /// The gauge's current value.
    pub fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl MetricHandle for Gauge {
    const TYPE: proto::MetricType = proto::MetricType::GAUGE;

    fn zero() -> Self {
        Self(Arc::default())
    }

    fn read(&self, into: &mut proto::Metric) {
        let value = self.get();
        let size = float(value.unsigned_abs());
        let mut gauge = proto::Gauge::default();
        gauge.set_value(if value < 0 { -size } else { size });
        into.set_gauge(gauge);
    }
}

// === impl DurationGauge ===

impl DurationGauge {
    /// Sets the duration.
    pub fn set(&self, duration: Duration) {
        self.0.store(nanoseconds(duration), Ordering::Relaxed);
    }
}

impl MetricHandle for DurationGauge {
    const TYPE: proto::MetricType = proto::MetricType::GAUGE;

    fn zero() -> Self {
        Self(Arc::default())
    }

    fn read(&self, into: &mut proto::Metric) {
        let mut gauge = proto::Gauge::default();
        gauge.set_value(seconds(self.0.load(Ordering::Relaxed)));
        into.set_gauge(gauge);
    }
}

// === impl Histogram ===

impl Histogram {
    /// Records a duration.
    pub fn observe(&self, duration: Duration) {
        self.observe_times(duration, 1);
    }

    /// Records the same duration `times` times.
    pub fn observe_times(&self, duration: Duration, times: u64) {
        let nanoseconds = nanoseconds(duration);
        self.0.add(nanoseconds, times);
        self.0
            .sum
            .fetch_add(nanoseconds.saturating_mul(times), Ordering::Relaxed);
    }

    /// How many durations were recorded.
    pub fn count(&self) -> u64 {
        self.0.count()
    }
}

impl MetricHandle for Histogram {
    const TYPE: proto::MetricType = proto::MetricType::HISTOGRAM;

    fn zero() -> Self {
        Self(HistogramBuckets::new(&NANOSECONDS))
    }

    fn read(&self, into: &mut proto::Metric) {
        self.0.read(into, seconds);
    }
}

// === impl SizeHistogram ===

impl SizeHistogram {
    /// Records several sizes in bytes. Costs one atomic addition per size, plus one for their sum.
    pub fn observe(&self, sizes: impl IntoIterator<Item = usize>) {
        let mut sum = 0_u64;
        for size in sizes {
            let size = u64::try_from(size).unwrap_or(u64::MAX);
            self.0.add(size, 1);
            sum = sum.saturating_add(size);
        }
        self.0.sum.fetch_add(sum, Ordering::Relaxed);
    }

    /// How many sizes were recorded.
    pub fn count(&self) -> u64 {
        self.0.count()
    }
}

impl MetricHandle for SizeHistogram {
    const TYPE: proto::MetricType = proto::MetricType::HISTOGRAM;

    fn zero() -> Self {
        Self(HistogramBuckets::new(&BYTES))
    }

    fn read(&self, into: &mut proto::Metric) {
        self.0.read(into, float);
    }
}

// === impl CountHistogram ===

impl CountHistogram {
    /// Records a count.
    pub fn observe(&self, number: usize) {
        let number = u64::try_from(number).unwrap_or(u64::MAX);
        self.0.add(number, 1);
        self.0.sum.fetch_add(number, Ordering::Relaxed);
    }
}

impl MetricHandle for CountHistogram {
    const TYPE: proto::MetricType = proto::MetricType::HISTOGRAM;

    fn zero() -> Self {
        Self(HistogramBuckets::new(&NUMBERS))
    }

    fn read(&self, into: &mut proto::Metric) {
        self.0.read(into, float);
    }
}

// === impl HistogramBuckets ===

impl HistogramBuckets {
    fn new(bounds: &'static [u64; 12]) -> Arc<Self> {
        Arc::new(Self {
            bounds,
            counts: Default::default(),
            sum: AtomicU64::new(0),
        })
    }

    fn add(&self, value: u64, times: u64) {
        let bucket = self.bounds.partition_point(|bound| *bound < value);
        if let Some(count) = self.counts.get(bucket) {
            count.fetch_add(times, Ordering::Relaxed);
        }
    }

    fn count(&self) -> u64 {
        let counts = self.counts.iter();
        counts.map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// Writes the cumulative counts. `unit` converts a value to the exposed unit.
    fn read(&self, into: &mut proto::Metric, unit: impl Fn(u64) -> f64) {
        let mut total = 0;
        let mut buckets = Vec::with_capacity(self.bounds.len());
        let mut counts = self
            .counts
            .iter()
            .map(|count| count.load(Ordering::Relaxed));
        for (bound, count) in self.bounds.iter().zip(counts.by_ref()) {
            total += count;
            let mut bucket = proto::Bucket::default();
            bucket.set_cumulative_count(total);
            bucket.set_upper_bound(unit(*bound));
            buckets.push(bucket);
        }
        // Values above all bounds count only in the total, from which the encoder derives the `+Inf` bucket.
        total += counts.sum::<u64>();
        let mut histogram = proto::Histogram::default();
        histogram.set_sample_count(total);
        histogram.set_sample_sum(unit(self.sum.load(Ordering::Relaxed)));
        histogram.set_bucket(buckets);
        into.set_histogram(histogram);
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn seconds(nanoseconds: u64) -> f64 {
    float(nanoseconds) / 1e9
}

#[expect(
    clippy::cast_precision_loss,
    reason = "the text format knows no other numbers, and 53 bits count for long enough"
)]
fn float(value: u64) -> f64 {
    value as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buckets(measure: &impl MetricHandle) -> Vec<u64> {
        let mut metric = proto::Metric::default();
        measure.read(&mut metric);
        let buckets = metric.get_histogram().get_bucket();
        buckets
            .iter()
            .map(proto::Bucket::cumulative_count)
            .collect()
    }

    #[test]
    fn histogram_bucket_bounds_are_inclusive() {
        let histogram = Histogram::zero();
        for micros in [500, 501, 250_000, 11_000_000] {
            histogram.observe(Duration::from_micros(micros));
        }
        assert_eq!(buckets(&histogram), [1, 2, 2, 2, 2, 2, 2, 2, 3, 3, 3, 3]);
        assert_eq!(histogram.count(), 4);
        let sizes = SizeHistogram::zero();
        sizes.observe([0, 64, 65, usize::MAX]);
        assert_eq!(buckets(&sizes)[..3], [2, 3, 3]);
        assert_eq!(sizes.count(), 4);
        let numbers = CountHistogram::zero();
        for number in [0, 1, 2, 20_000] {
            numbers.observe(number);
        }
        assert_eq!(buckets(&numbers)[..3], [2, 3, 3]);
        assert_eq!(buckets(&numbers)[11], 4);
    }

    #[test]
    fn a_gauge_may_be_negative() {
        let gauge = Gauge::zero();
        gauge.add(-3);
        let mut metric = proto::Metric::default();
        gauge.read(&mut metric);
        assert!((metric.get_gauge().get_value() + 3.0).abs() < f64::EPSILON);
    }
}
