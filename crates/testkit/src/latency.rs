//! Latency limits, which hold only for an optimised server on an idle machine.

use std::time::Duration;

use crate::cluster::variable;

/// Whether a latency exceeds its limit in a benchmark run (`make bench-latency`). In a test run it never does, because
/// the latency then depends on whatever else the machine is doing.
pub fn exceeds_benchmark_limit(latency: Duration, limit: Duration) -> bool {
    variable("BENCH_LATENCY").is_some() && latency >= limit
}
