//! Tests of the metric registry and its text format.

use super::*;

crate::label! {
    /// Why a connection was closed.
    enum CloseReasonTestLabel("reason") {
        /// The client closed it.
        Client = "client",
        /// It timed out.
        Timeout = "timeout",
    }
}

crate::label! {
    /// The outcome of an operation.
    enum OutcomeTestLabel("outcome") {
        /// Success.
        Ok = "ok",
    }
}

crate::label! {
    /// The node on which an event occurred.
    enum NearOrFarTestLabel("side") {
        /// This node.
        Near = "near",
        /// Another node.
        Far = "far",
    }
}

#[test]
fn every_series_exists_at_zero_from_the_start() {
    let registry = MetricRegistry::new();
    let closed =
        registry.counters::<CloseReasonTestLabel>("connections_closed_total", "Who ended it?");
    closed.of(CloseReasonTestLabel::Client).increment();
    let text = registry.render();
    assert!(
        text.contains("rookery_connections_closed_total{reason=\"client\"} 1"),
        "{text}"
    );
    assert!(
        text.contains("rookery_connections_closed_total{reason=\"timeout\"} 0"),
        "{text}"
    );
}

#[test]
fn each_triple_of_label_values_has_its_own_counter_and_gauge() {
    let registry = MetricRegistry::new();
    let family = registry.counters3::<CloseReasonTestLabel, OutcomeTestLabel, NearOrFarTestLabel>(
        "triples_total",
        "Triples?",
    );
    family
        .of(
            CloseReasonTestLabel::Timeout,
            OutcomeTestLabel::Ok,
            NearOrFarTestLabel::Near,
        )
        .add(3);
    let gauges = registry.gauges3::<CloseReasonTestLabel, OutcomeTestLabel, NearOrFarTestLabel>(
        "triples", "Triples?",
    );
    gauges
        .of(
            CloseReasonTestLabel::Client,
            OutcomeTestLabel::Ok,
            NearOrFarTestLabel::Far,
        )
        .set(2);
    let text = registry.render();
    for (labels, count) in [
        ("outcome=\"ok\",reason=\"client\",side=\"far\"", 0),
        ("outcome=\"ok\",reason=\"timeout\",side=\"near\"", 3),
    ] {
        let line = format!("rookery_triples_total{{{labels}}} {count}");
        assert!(text.contains(&line), "{line} is not in {text}");
    }
    let line = "rookery_triples{outcome=\"ok\",reason=\"client\",side=\"far\"} 2";
    assert!(text.contains(line), "{line} is not in {text}");
}

#[test]
fn the_reference_lists_labels_and_values() {
    let registry = MetricRegistry::new();
    registry.counters2::<CloseReasonTestLabel, OutcomeTestLabel>("pairs_total", "Pairs?");
    let [pairs] = &registry.descriptions()[..] else {
        panic!("one family")
    };
    assert_eq!(pairs.name, "rookery_pairs_total");
    assert_eq!(pairs.labels[0], ("reason", vec!["client", "timeout"]));
}

#[test]
fn label_values_from_the_configuration_are_capped() {
    let registry = MetricRegistry::new();
    let names: Vec<String> = (10..50).map(|number| format!("{number}.example")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let gauges: CardinalityLimitedMetric<Gauge, (NearOrFarTestLabel,)> =
        registry.by_name("sessions", "Sessions?", "host", &names);
    gauges.of("10.example").of(NearOrFarTestLabel::Near).add(2);
    gauges.of("49.example").of(NearOrFarTestLabel::Far).add(3);
    let text = registry.render();
    let series = text.lines().filter(|line| !line.starts_with('#'));
    assert_eq!(series.count(), 33 * 2, "{text}");
    for line in [
        "rookery_sessions{host=\"10.example\",side=\"near\"} 2",
        "rookery_sessions{host=\"other\",side=\"far\"} 3",
    ] {
        assert!(text.contains(line), "{line} is not in {text}");
    }
    let labels = &registry.descriptions()[0].labels;
    assert_eq!(
        labels[..],
        [("host", vec![]), ("side", vec!["near", "far"])]
    );
}

#[test]
fn overflow_series_has_the_minimum_and_removed_values_have_no_series() {
    let registry = MetricRegistry::new();
    let expiries = registry.dynamic_family::<Gauge, ()>("expires", "When?", "certificate");
    let hosts: Vec<String> = (0..35).map(|host| format!("host-{host}")).collect();
    let values = [50; 32].into_iter().chain([40, 20, 30]);
    let values: Vec<_> = hosts.iter().map(String::as_str).zip(values).collect();
    expiries.set_all(&values);
    let text = registry.render();
    assert!(text.contains("{certificate=\"host-31\"} 50"), "{text}");
    assert!(text.contains("{certificate=\"other\"} 20"), "{text}");
    expiries.set_all(&[("host-1", 60)]);
    let text = registry.render();
    let series = text.lines().filter(|line| !line.starts_with('#'));
    let series: Vec<&str> = series.collect();
    assert_eq!(series, ["rookery_expires{certificate=\"host-1\"} 60"]);
}

#[test]
fn dynamic_label_values_are_capped() {
    let registry = MetricRegistry::new();
    let queues =
        registry.dynamic_family::<Gauge, (NearOrFarTestLabel,)>("queue", "How long?", "peer");
    assert!(!registry.render().contains("rookery_queue{"));
    for number in 0..40 {
        let queue = queues.of(&format!("node-{number}"));
        queue.of(NearOrFarTestLabel::Near).add(number);
    }
    queues.of("node-3").of(NearOrFarTestLabel::Near).add(10);
    let text = registry.render();
    let series = text.lines().filter(|line| !line.starts_with('#'));
    assert_eq!(series.count(), 33 * 2, "{text}");
    for line in [
        "rookery_queue{peer=\"node-3\",side=\"near\"} 13\n",
        "rookery_queue{peer=\"other\",side=\"near\"} 284\n",
    ] {
        assert!(text.contains(line), "{line} is not in {text}");
    }
}

#[test]
fn shared_metrics_are_registered_once() {
    let registry = MetricRegistry::new();
    let handles = || registry.shared(|registry| registry.counter("shared_total", "Shared?"));
    handles().increment();
    handles().increment();
    assert!(registry.render().contains("rookery_shared_total 2\n"));
}

#[test]
fn invalid_metric_name_is_skipped_without_affecting_others() {
    let registry = MetricRegistry::new();
    registry.counter("no name", "Bad?").increment();
    registry.counter("good_total", "Good?").increment();
    assert_eq!(registry.descriptions().len(), 1);
    assert!(registry.render().contains("rookery_good_total 1\n"));
}

#[test]
fn histogram_ends_with_an_inf_bucket() {
    let registry = MetricRegistry::new();
    let histogram = registry.histogram("wait_seconds", "How long?");
    histogram.observe(std::time::Duration::from_millis(20));
    histogram.observe(std::time::Duration::from_secs(60));
    let text = registry.render();
    for line in [
        "rookery_wait_seconds_bucket{le=\"0.01\"} 0\n",
        "rookery_wait_seconds_bucket{le=\"0.025\"} 1\n",
        "rookery_wait_seconds_bucket{le=\"10\"} 1\n",
        "rookery_wait_seconds_bucket{le=\"+Inf\"} 2\n",
        "rookery_wait_seconds_sum 60.02\n",
        "rookery_wait_seconds_count 2\n",
    ] {
        assert!(text.contains(line), "{line} is not in {text}");
    }
}
