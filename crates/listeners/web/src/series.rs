//! Counts the Prometheus time series that a node exposes, so that operators can estimate the cost of storing its
//! metrics.

use std::fmt::Write;

use crate::process::ProcessMetric;

/// The gauge that reports the number of series.
pub const SERIES: ProcessMetric = ProcessMetric {
    name: "rookery_metrics_series",
    kind: "gauge",
    help: "Number of metric series that the node exposes.",
};

/// Appends to the Prometheus output `text` a gauge with the number of series in it, counting that gauge too.
pub(crate) fn append(text: &mut String) {
    let ProcessMetric { name, kind, help } = SERIES;
    let is_sample = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let count = text.lines().filter(is_sample).count() + 1;
    let lines = writeln!(
        text,
        "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {count}"
    );
    // Writing to a `String` cannot fail.
    lines.unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_count_includes_every_sample_and_itself() {
        let mut text = "# HELP a A?\n# TYPE a gauge\na{b=\"1\"} 0\na{b=\"2\"} 7\n".to_owned();
        append(&mut text);
        assert!(text.ends_with("\nrookery_metrics_series 3\n"), "{text}");
    }
}
