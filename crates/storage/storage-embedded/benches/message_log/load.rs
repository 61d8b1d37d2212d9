//! Load generators and their measurements.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::join_all;
use hdrhistogram::Histogram;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::folder;
use crate::traffic::PAYLOAD_BYTES;

/// Interval between the test writes that sample the disk's sync latency during a benchmark. It is
/// long enough that they add no significant load.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// Results of one benchmark run.
pub(crate) struct LogBenchmarkResult {
    pub(crate) messages: u64,
    pub(crate) time: Duration,
    /// Latencies in microseconds.
    pub(crate) delays: Histogram<u64>,
    pub(crate) usage: ProcessUsage,
}

/// CPU time and disk writes of this process.
#[derive(Clone, Copy)]
pub(crate) struct ProcessUsage {
    pub(crate) cpu_milliseconds: u64,
    pub(crate) bytes_written: u64,
}

impl ProcessUsage {
    pub(crate) fn until_now() -> Self {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let stat = read("/proc/self/stat");
        let after_name = stat.rsplit(')').next().unwrap_or_default();
        let ticks = after_name.split_whitespace().skip(11).take(2);
        let ticks: u64 = ticks.filter_map(|word| word.parse::<u64>().ok()).sum();
        let io = read("/proc/self/io");
        let written = io
            .lines()
            .find_map(|line| line.strip_prefix("write_bytes: "));
        Self {
            cpu_milliseconds: ticks * 10,
            bytes_written: written
                .and_then(|word| word.parse().ok())
                .unwrap_or_default(),
        }
    }

    pub(crate) fn since(self, before: Self) -> Self {
        Self {
            cpu_milliseconds: self.cpu_milliseconds - before.cpu_milliseconds,
            bytes_written: self.bytes_written - before.bytes_written,
        }
    }
}

/// An empty histogram for latencies in microseconds.
pub(crate) fn delays() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 60_000_000, 3).expect("a histogram")
}

/// Elapsed time in microseconds.
pub(crate) fn micros(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX)
}

/// Formats microseconds as milliseconds.
pub(crate) fn millis(micros: u64) -> String {
    format!("{}.{:02}", micros / 1000, micros % 1000 / 10)
}

/// Closed-loop load: each of `at_once` callers appends one message at a time.
pub(crate) async fn closed_loop(
    at_once: usize,
    time: Duration,
    append: impl AsyncFn(),
) -> LogBenchmarkResult {
    let before = ProcessUsage::until_now();
    let delays = RefCell::new(delays());
    let started = Instant::now();
    let caller = async || {
        while started.elapsed() < time {
            let asked = Instant::now();
            append().await;
            delays.borrow_mut().saturating_record(micros(asked));
        }
    };
    join_all((0..at_once).map(|_| caller())).await;
    LogBenchmarkResult::of(delays.into_inner(), started, before)
}

/// Open-loop load: appends at a fixed rate without waiting for earlier appends.
///
/// Latency is measured from an append's scheduled time to its result. It does not include the
/// callback `afterwards`.
pub(crate) async fn open_loop<T: 'static>(
    rate: u64,
    time: Duration,
    append: impl AsyncFn() -> T + 'static,
    afterwards: impl AsyncFn(T) + 'static,
) -> LogBenchmarkResult {
    let before = ProcessUsage::until_now();
    let delays = Rc::new(RefCell::new(delays()));
    let work = Rc::new((append, afterwards));
    let started = Instant::now();
    let tasks = tokio::task::LocalSet::new();
    let all = u64::try_from(time.as_millis()).unwrap_or_default() * rate / 1000;
    let pace = async {
        for number in 0..all {
            let due = started + Duration::from_micros(number * 1_000_000 / rate);
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }
            let (delays, work) = (Rc::clone(&delays), Rc::clone(&work));
            tokio::task::spawn_local(async move {
                let answer = (work.0)().await;
                delays.borrow_mut().saturating_record(micros(due));
                (work.1)(answer).await;
            });
        }
    };
    tasks.run_until(pace).await;
    tasks.await;
    let delays = delays.borrow().clone();
    LogBenchmarkResult::of(delays, started, before)
}

impl LogBenchmarkResult {
    fn of(delays: Histogram<u64>, started: Instant, before: ProcessUsage) -> Self {
        Self {
            messages: delays.len(),
            time: started.elapsed(),
            delays,
            usage: ProcessUsage::until_now().since(before),
        }
    }
}

/// Measures the disk without the message log, as a baseline: makes small writes to a preallocated
/// file and syncs them.
struct DiskSyncBaseline {
    _folder: TempDir,
    file: File,
    record: Vec<u8>,
    place: Cell<u64>,
}

impl DiskSyncBaseline {
    const FILE_BYTES: u64 = 16 << 20;

    fn new() -> Self {
        let folder = folder();
        let file = File::create(folder.path().join("file")).expect("a file");
        let zeros = vec![0; 1 << 20];
        for place in (0..Self::FILE_BYTES).step_by(zeros.len()) {
            file.write_all_at(&zeros, place).expect("space");
        }
        file.sync_all().expect("a disk");
        Self {
            _folder: folder,
            file,
            record: vec![b'x'; 2 * PAYLOAD_BYTES],
            place: Cell::new(0),
        }
    }

    fn sync(&self) {
        let length = self.record.len() as u64;
        let place = self.place.get();
        self.file.write_all_at(&self.record, place).expect("space");
        self.file.sync_data().expect("a disk");
        self.place
            .set((place + length) % (Self::FILE_BYTES - length));
    }
}

/// Measures the raw disk's latency for a small synced write.
pub(crate) async fn disk(time: Duration) -> LogBenchmarkResult {
    let disk = DiskSyncBaseline::new();
    closed_loop(1, time, async || disk.sync()).await
}

/// Samples the raw disk's sync latency in the background during another measurement.
pub(crate) struct DiskSyncLatencySampler {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Histogram<u64>>,
}

impl DiskSyncLatencySampler {
    pub(crate) fn start() -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let (disk, mut delays) = (DiskSyncBaseline::new(), delays());
            while !seen.load(Ordering::Acquire) {
                let asked = Instant::now();
                disk.sync();
                // Correct for coordinated omission: also record the samples that should have been
                // taken during a long sync, because they would have been slow too.
                let period = u64::try_from(PROBE_INTERVAL.as_micros()).unwrap_or(1);
                delays.record_correct(micros(asked), period).expect("space");
                std::thread::park_timeout(PROBE_INTERVAL);
            }
            delays
        });
        Self { stop, thread }
    }

    /// Stops the probe and returns its latencies in microseconds.
    pub(crate) fn end(self) -> Histogram<u64> {
        self.stop.store(true, Ordering::Release);
        self.thread.join().expect("a thread that ends")
    }
}
