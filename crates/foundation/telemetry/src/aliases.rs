//! The former names of renamed metrics. A node exposes both names, so that existing alerts and dashboards keep working.

/// The current and the former name of each renamed metric.
const ALIASES: [(&str, &str); 3] = [
    (
        "rookery_cluster_nodes_declared_dead_total",
        "rookery_cluster_nodes_given_up_total",
    ),
    (
        "rookery_cluster_undecodable_messages_total",
        "rookery_cluster_unreadable_letters_total",
    ),
    (
        "rookery_unauthenticated_reads_postponed_total",
        "rookery_newcomer_waits_total",
    ),
];

/// The former name of the metric `name`, if it has one.
pub(crate) fn of(name: &str) -> Option<&'static str> {
    let alias = ALIASES.iter().find(|(current, _)| *current == name);
    alias.map(|(_, former)| *former)
}

/// The help text of a metric's former name. It points to the current `name`.
pub(crate) fn help(name: &str) -> String {
    format!("Alias of `{name}`.")
}

#[cfg(test)]
mod tests {
    use crate::MetricRegistry;

    #[test]
    fn a_renamed_metric_is_exposed_and_described_under_both_names() {
        let registry = MetricRegistry::new();
        let counter = registry.counter("unauthenticated_reads_postponed_total", "Reads.");
        counter.add(3);
        let names = [
            "rookery_newcomer_waits_total",
            "rookery_unauthenticated_reads_postponed_total",
        ];
        let text = registry.render();
        for name in names {
            assert!(text.contains(&format!("\n{name} 3\n")), "{text}");
        }
        let described = registry.descriptions().into_iter().map(|it| it.name);
        assert_eq!(described.collect::<Vec<_>>(), names);
    }
}
