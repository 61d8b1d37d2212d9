//! Measures the server's memory, file descriptors and message latency in each time window.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use rookery_testkit::{Server, exceeds_benchmark_limit};

/// Factor by which memory use may grow after the warm-up. `GROWTH_KIB` is allowed on top.
const GROWTH: f64 = 1.05;
const GROWTH_KIB: f64 = 6.0 * 1024.0;
/// Factor by which latency may grow in a benchmark run. `SLOWER_MS` is allowed on top.
const SLOWER: f64 = 3.0;
const SLOWER_MS: f64 = 200.0;

/// Counters and measurements of a soak run.
#[derive(Debug, Default)]
pub(crate) struct SoakStats {
    sent: Cell<u64>,
    received: Cell<u64>,
    attacks: Cell<u64>,
    visits: Cell<u64>,
    /// Message latencies in the current window.
    took: RefCell<Vec<Duration>>,
    windows: RefCell<Vec<WindowSample>>,
}

#[derive(Clone, Copy, Debug)]
struct WindowSample {
    resident_kib: f64,
    p99_ms: f64,
}

// === impl SoakStats ===

impl SoakStats {
    pub(crate) fn sent(&self) {
        self.sent.set(self.sent.get() + 1);
    }

    pub(crate) fn received(&self, took: Duration) {
        self.received.set(self.received.get() + 1);
        self.took.borrow_mut().push(took);
    }

    pub(crate) fn attacked(&self) {
        self.attacks.set(self.attacks.get() + 1);
    }

    pub(crate) fn visited(&self) {
        self.visits.set(self.visits.get() + 1);
    }

    /// How many descriptors a process has open.
    #[expect(clippy::unused_self, reason = "grouped with the other measurements")]
    pub(crate) fn descriptors(&self, pid: u32) -> usize {
        std::fs::read_dir(format!("/proc/{pid}/fd"))
            .unwrap()
            .count()
    }

    /// Records and prints the measurements of `windows` windows of this length.
    pub(crate) async fn watch(&self, server: &Server, length: Duration, windows: u32) {
        println!(
            "window\tRSS KiB\tfds\tsessions\tmessages\tp50 ms\tp99 ms\tmax ms\tvisits\tattacks"
        );
        for number in 1..=windows {
            tokio::time::sleep(length).await;
            let mut took = self.took.take();
            took.sort_unstable();
            let window = WindowSample {
                resident_kib: resident_kib(server.pid()),
                p99_ms: quantile_ms(&took, 99),
            };
            let sessions = server.metric("rookery_sessions").await.unwrap().unwrap();
            println!(
                "{number}\t{}\t{}\t{sessions}\t{}\t{:.2}\t{:.2}\t{:.2}\t{}\t{}",
                window.resident_kib,
                self.descriptors(server.pid()),
                took.len(),
                quantile_ms(&took, 50),
                window.p99_ms,
                quantile_ms(&took, 100),
                self.visits.get(),
                self.attacks.get(),
            );
            self.windows.borrow_mut().push(window);
        }
    }

    /// Asserts that every chat message was delivered, and that the other clients were active.
    pub(crate) fn assert_all_received(&self) {
        assert_eq!(self.sent, self.received);
        assert!(self.sent.get() > 0 && self.visits.get() > 0 && self.attacks.get() > 0);
    }

    /// Asserts that memory and latency in the second half of the run, after the warm-up, are close to the first half.
    pub(crate) fn assert_steady(&self, warm_up: usize) {
        let windows = self.windows.borrow();
        let windows = &windows[warm_up..];
        let (early, late) = windows.split_at(windows.len() / 2);
        let memory = |windows: &[WindowSample]| median(windows, |it| it.resident_kib);
        let (before, after) = (memory(early), memory(late));
        assert!(
            after <= before * GROWTH + GROWTH_KIB,
            "{before} KiB became {after} KiB"
        );
        let p99 = |windows: &[WindowSample]| median(windows, |it| it.p99_ms);
        let (before, after) = (p99(early), p99(late));
        let [latency, limit] =
            [after, before * SLOWER + SLOWER_MS].map(|ms| Duration::from_secs_f64(ms / 1000.0));
        assert!(
            !exceeds_benchmark_limit(latency, limit),
            "{before} ms became {after} ms"
        );
    }
}

fn median(windows: &[WindowSample], of: impl Fn(&WindowSample) -> f64) -> f64 {
    let mut values: Vec<_> = windows.iter().map(of).collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// A percentile of the sorted latencies, in milliseconds.
fn quantile_ms(sorted: &[Duration], percent: usize) -> f64 {
    let index = (sorted.len() * percent / 100).min(sorted.len().saturating_sub(1));
    sorted
        .get(index)
        .map_or(0.0, |took| took.as_secs_f64() * 1000.0)
}

fn resident_kib(pid: u32) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.unwrap()
        .trim()
        .trim_end_matches(" kB")
        .parse()
        .unwrap()
}
