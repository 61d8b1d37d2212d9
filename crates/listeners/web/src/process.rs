//! The standard Prometheus `process_*` metrics, read from `/proc` at each scrape.

use std::fmt::Write;
use std::fs;

/// The description of a metric that is computed at each scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessMetric {
    /// The metric's name.
    pub name: &'static str,
    /// The metric's type: `counter` or `gauge`.
    pub kind: &'static str,
    /// The metric's help text.
    pub help: &'static str,
}

const CPU: ProcessMetric = ProcessMetric {
    name: "process_cpu_seconds_total",
    kind: "counter",
    help: "Total user and system CPU time, in seconds.",
};
const RESIDENT: ProcessMetric = ProcessMetric {
    name: "process_resident_memory_bytes",
    kind: "gauge",
    help: "Resident memory size, in bytes.",
};
const VIRTUAL: ProcessMetric = ProcessMetric {
    name: "process_virtual_memory_bytes",
    kind: "gauge",
    help: "Virtual memory size, in bytes.",
};
const THREADS: ProcessMetric = ProcessMetric {
    name: "process_threads",
    kind: "gauge",
    help: "Number of threads.",
};
const OPEN_FILES: ProcessMetric = ProcessMetric {
    name: "process_open_fds",
    kind: "gauge",
    help: "Number of open file descriptors.",
};
const MAX_FILES: ProcessMetric = ProcessMetric {
    name: "process_max_fds",
    kind: "gauge",
    help: "Maximum number of open file descriptors.",
};
const STARTED: ProcessMetric = ProcessMetric {
    name: "process_start_time_seconds",
    kind: "gauge",
    help: "Start time of the process, in seconds since the Unix epoch.",
};

/// All process metrics.
pub const METRICS: [ProcessMetric; 7] = [
    CPU, MAX_FILES, OPEN_FILES, RESIDENT, STARTED, THREADS, VIRTUAL,
];

/// Linux counts CPU time in hundredths of a second on every architecture that we build for.
const TICKS_PER_SECOND: f64 = 100.0;

/// Renders the available process metrics in the Prometheus text format.
pub fn render() -> String {
    let mut text = String::new();
    let mut write = |metric: ProcessMetric, value: Option<f64>| {
        let ProcessMetric { name, kind, help } = metric;
        if let Some(value) = value {
            let lines = writeln!(
                text,
                "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}"
            );
            // Writing to a `String` cannot fail.
            lines.unwrap_or_default();
        }
    };
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    write(
        CPU,
        Some(ticks(&stat, 14))
            .zip(ticks(&stat, 15))
            .and_then(|(a, b)| Some(a? + b)),
    );
    write(MAX_FILES, max_files());
    write(OPEN_FILES, open_files());
    write(RESIDENT, kibibytes(&status, "VmRSS:"));
    write(
        STARTED,
        ticks(&stat, 22)
            .zip(boot_time())
            .map(|(since_boot, boot)| boot + since_boot),
    );
    write(THREADS, field(&status, "Threads:"));
    write(VIRTUAL, kibibytes(&status, "VmSize:"));
    text
}

/// Reads field `number` of `/proc/self/stat` (counted from 1, as in proc(5)), and converts it from
/// clock ticks to seconds. Parsing starts after field 2, the process name, which may contain spaces
/// and parentheses.
fn ticks(stat: &str, number: usize) -> Option<f64> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let value: f64 = after_name
        .split_whitespace()
        .nth(number.checked_sub(3)?)?
        .parse()
        .ok()?;
    Some(value / TICKS_PER_SECOND)
}

/// When the machine started, in seconds since 1970.
fn boot_time() -> Option<f64> {
    field(&fs::read_to_string("/proc/stat").ok()?, "btime")
}

fn open_files() -> Option<f64> {
    const DIRECTORY: &str = "/proc/self/fd";
    // Since Linux 6.2 the directory's size is the count. Listing it takes a microsecond per connection.
    let count = match fs::metadata(DIRECTORY).ok()?.len() {
        0 => fs::read_dir(DIRECTORY).ok()?.count() as u64,
        size => size,
    };
    u32::try_from(count).ok().map(f64::from)
}

fn max_files() -> Option<f64> {
    field(
        &fs::read_to_string("/proc/self/limits").ok()?,
        "Max open files",
    )
}

fn kibibytes(status: &str, name: &str) -> Option<f64> {
    field(status, name).map(|kibibytes| kibibytes * 1024.0)
}

/// Parses the number that follows `name` on the line that starts with `name`.
fn field(text: &str, name: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_process_metric_has_a_value() {
        let text = render();
        for metric in METRICS {
            let line = text
                .lines()
                .find(|line| line.starts_with(&format!("{} ", metric.name)));
            let value = line
                .and_then(|line| line.split(' ').nth(1))
                .unwrap_or_default();
            assert!(
                value.parse::<f64>().is_ok_and(|value| value >= 0.0),
                "{metric:?}: {text}"
            );
        }
    }

    #[test]
    fn process_name_with_spaces_and_parentheses_does_not_shift_stat_fields() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4 0 0 0 0 250 50 0 0 20 0 1 0 900 0";
        assert_eq!(ticks(stat, 14), Some(2.5));
        assert_eq!(ticks(stat, 22), Some(9.0));
        assert_eq!(ticks("", 14), None);
    }
}
