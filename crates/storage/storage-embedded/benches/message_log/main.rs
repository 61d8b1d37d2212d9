//! Message log benchmark. Prints Markdown tables of append throughput and latency on this disk, and of page queries
//! on an account with a million rows.
//!
//! `cargo bench -p rookery-storage-embedded --bench message_log -- SECONDS ROWS`; the defaults are 5 and 1000000.
//! An extra argument selects one part: `open_loop` for appends at fixed rates (or one rate, with `rate=MESSAGES`),
//! `reads` for reads of recently written accounts, or `pages` for page queries.
#![expect(
    clippy::expect_used,
    clippy::print_stdout,
    reason = "a benchmark prints its results, and aborts if its setup fails"
)]

mod load;
mod paging;
mod traffic;

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rookery_stanza::BareJid;
use rookery_storage::message_log::{
    AppendOutcome, ArchivePageDirection, ArchivePageQuery, MessageLog, MessageLogPagingExt as _,
    StoredMessageId,
};
use rookery_storage_embedded::{EmbeddedMessageLog, MessageLogConfig};
use rookery_telemetry::MetricRegistry;
use tempfile::TempDir;
use tokio::runtime::Builder;

use load::{DiskSyncLatencySampler, LogBenchmarkResult, closed_loop, disk, millis, open_loop};
use traffic::{ACCOUNTS, MessageGenerator, account};

fn main() {
    // Exit at once under `cargo test`, which also runs benchmark binaries, but without `--bench`.
    if !std::env::args().any(|word| word == "--bench") {
        return;
    }
    let numbers: Vec<u64> = std::env::args()
        .filter_map(|word| word.parse().ok())
        .collect();
    let seconds = numbers.first().copied().unwrap_or(5);
    let rows = numbers.get(1).copied().unwrap_or(1_000_000);
    let wants = |word: &str| std::env::args().any(|other| other == word);
    let everything = !wants("steady") && !wants("reads") && !wants("pages");
    let time = Duration::from_secs(seconds);
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        if everything {
            appending(time).await;
        }
        if everything || wants("steady") {
            fixed_rates(time).await;
        }
        if everything || wants("reads") {
            reading(time).await;
        }
        if everything || wants("pages") {
            paging::paging(rows).await;
        }
    });
}

/// A directory under `target`. The system's temporary directory may be in memory, where a sync costs nothing.
fn folder() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory")
}

fn open_log(path: &Path) -> Arc<EmbeddedMessageLog> {
    open_with_metrics(path, &MetricRegistry::new())
}

/// Opens a log with metrics in `registry`. The argument `delay=SECONDS` sets the indexing delay.
fn open_with_metrics(path: &Path, registry: &MetricRegistry) -> Arc<EmbeddedMessageLog> {
    let mut config = MessageLogConfig::default();
    config.index_delay_seconds = argument("delay").unwrap_or(config.index_delay_seconds);
    EmbeddedMessageLog::open(path, &config, registry).expect("a log")
}

/// The value of the command-line argument `name=VALUE`.
fn argument<T: std::str::FromStr>(name: &str) -> Option<T> {
    std::env::args().find_map(|word| word.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}

async fn append(
    log: &EmbeddedMessageLog,
    traffic: &MessageGenerator,
) -> Option<(BareJid, StoredMessageId)> {
    let (to, rows) = traffic.message();
    let appended = log.append(rows).await.expect("space");
    match appended.last() {
        Some(AppendOutcome::Stored(id)) => Some((to, *id)),
        _ => None,
    }
}

async fn confirm(log: &EmbeddedMessageLog, row: Option<(BareJid, StoredMessageId)>) {
    if let Some((to, id)) = row {
        log.confirm(&to, vec![id]).await.expect("space");
    }
}

async fn appending(time: Duration) {
    print_header();
    print("disk: write and sync", "1", &disk(time).await);
    for at_once in [1, 16, 256, 2048] {
        let folder = folder();
        let (log, traffic) = (open_log(folder.path()), MessageGenerator::new());
        let run = closed_loop(at_once, time, async || drop(append(&log, &traffic).await));
        print("log: append", &at_once.to_string(), &run.await);
        let run = closed_loop(at_once, time, async || {
            confirm(&log, append(&log, &traffic).await).await;
        });
        let what = "log: append, then confirm";
        print(what, &at_once.to_string(), &run.await);
        log.close().await;
    }
}

// === steady rates ===

/// Number of syncs of the log so far.
fn syncs(registry: &MetricRegistry) -> u64 {
    let text = registry.render();
    let count = text
        .lines()
        .find_map(|line| line.strip_prefix("rookery_message_log_syncs_total "));
    count
        .and_then(|count| count.parse().ok())
        .unwrap_or_default()
}

/// Measures the latency of appends at fixed rates. Each appended message is then marked as
/// delivered, which is not included in the latency.
async fn fixed_rates(time: Duration) {
    println!(
        "\n| messages/s | p50 ms | p99 ms | p99.9 ms | max ms | the disk meanwhile: p50 | p99 | p99.9 | alone: p50 | p99 | µs CPU/message | messages/sync |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|---|---|");
    let rates = argument("rate").map_or(vec![2500, 5000, 10_000], |rate| vec![rate]);
    for rate in rates {
        let alone = disk(Duration::from_secs(2)).await.delays;
        let (folder, registry) = (folder(), MetricRegistry::new());
        let log = open_with_metrics(folder.path(), &registry);
        let traffic = MessageGenerator::new();
        let (appending, confirming) = (Arc::clone(&log), Arc::clone(&log));
        let beside = DiskSyncLatencySampler::start();
        let run = open_loop(
            rate,
            time,
            async move || append(&appending, &traffic).await,
            async move |row| confirm(&confirming, row).await,
        );
        let run = run.await;
        let meanwhile = beside.end();
        log.close().await;
        let at = |delays: &hdrhistogram::Histogram<u64>, q| millis(delays.value_at_quantile(q));
        println!(
            "| {rate} | {} | {} | {} | {} | {} | {} | {} | {} | {} | {} | {} |",
            at(&run.delays, 0.5),
            at(&run.delays, 0.99),
            at(&run.delays, 0.999),
            millis(run.delays.max()),
            at(&meanwhile, 0.5),
            at(&meanwhile, 0.99),
            at(&meanwhile, 0.999),
            at(&alone, 0.5),
            at(&alone, 0.99),
            run.usage.cpu_milliseconds * 1000 / run.messages.max(1),
            run.messages / syncs(&registry).max(1),
        );
    }
}

// === reads ===

/// Measures reads of a recently written account while thousands of other accounts receive messages.
async fn reading(time: Duration) {
    print_header();
    let folder = folder();
    let (log, traffic) = (open_log(folder.path()), Rc::new(MessageGenerator::new()));
    let (shared, others) = (Arc::clone(&log), Rc::clone(&traffic));
    let tasks = tokio::task::LocalSet::new();
    tasks.spawn_local(async move {
        let append = async move || append(&shared, &others).await;
        open_loop(5000, 4 * time, append, async |_| ()).await
    });
    let next = Cell::new(0);
    let recent = || {
        next.set((next.get() + 7919) % ACCOUNTS);
        account(next.get())
    };
    let measure = async {
        tokio::time::sleep(time).await;
        let run = closed_loop(1, time, async || {
            log.tail(&recent()).await.expect("a tail");
        });
        print("log: tail, at 5000 messages/s", "1", &run.await);
        let run = closed_loop(1, time, async || {
            drop(log.read_owed(&recent(), None, 50).await.expect("rows"));
        });
        print("log: read_owed, at 5000 messages/s", "1", &run.await);
        let page = ArchivePageQuery {
            end: ArchivePageDirection::Newest,
            limit: 50,
            ..ArchivePageQuery::default()
        };
        let run = closed_loop(1, time, async || {
            drop(log.page(&recent(), page.clone()).await.expect("a page"));
        });
        print("log: page, at 5000 messages/s", "1", &run.await);
    };
    tasks.run_until(measure).await;
    drop(tasks);
    log.close().await;
}

fn print_header() {
    println!(
        "\n| what | callers | messages/s | rows/s | p50 ms | p99 ms | max ms | µs CPU/message | bytes/message |"
    );
    println!("|---|---|---|---|---|---|---|---|---|");
}

fn print(what: &str, callers: &str, run: &LogBenchmarkResult) {
    let milliseconds = u64::try_from(run.time.as_millis())
        .unwrap_or(u64::MAX)
        .max(1);
    let rate = run.messages * 1000 / milliseconds;
    let messages = run.messages.max(1);
    println!(
        "| {what} | {callers} | {rate} | {} | {} | {} | {} | {} | {} |",
        2 * rate,
        millis(run.delays.value_at_quantile(0.5)),
        millis(run.delays.value_at_quantile(0.99)),
        millis(run.delays.max()),
        run.usage.cpu_milliseconds * 1000 / messages,
        run.usage.bytes_written / messages,
    );
}
