//! `rookery check metrics`: checks the metrics of nodes.

use std::collections::BTreeSet;
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use super::super::documents::MetricInfo;
use super::super::exit::CliError;

/// How long a node may take to answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How many missing metrics an error lists at most.
const MAX_LISTED_METRICS: usize = 5;

/// A node's `/metrics` response.
struct MetricsPage {
    node: SocketAddr,
    text: String,
}

/// Fetches the metrics of these nodes and checks them.
pub(super) async fn check(wanted: &[MetricInfo], nodes: &[SocketAddr]) -> Result<String, CliError> {
    let client = client().map_err(|error| request_failure(&error))?;
    let mut pages = Vec::new();
    for &node in nodes {
        let answer = async {
            let answer = client.get(format!("http://{node}/metrics")).send().await?;
            answer.error_for_status()?.text().await
        };
        let text = answer.await.map_err(|error| request_failure(&error))?;
        pages.push(MetricsPage { node, text });
    }
    evaluate(wanted, &pages).map_err(CliError::Failed)
}

/// An HTTP client that bypasses proxies.
pub(super) fn client() -> reqwest::Result<reqwest::Client> {
    let client = reqwest::Client::builder()
        .no_proxy()
        .timeout(REQUEST_TIMEOUT);
    client.build()
}

/// Converts a failed HTTP request to a CLI error that names the URL and the root cause.
pub(super) fn request_failure(error: &reqwest::Error) -> CliError {
    let mut cause: &dyn Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let url = error.url().map_or("", |url| url.as_str());
    CliError::Failed(format!("{url}: {cause}"))
}

/// Checks that the nodes export all metrics, have a single Raft leader, and have lost no messages. Returns a summary,
/// or all problems found.
fn evaluate(wanted: &[MetricInfo], pages: &[MetricsPage]) -> Result<String, String> {
    let mut faults: Vec<String> = pages
        .iter()
        .filter_map(|page| page.missing(wanted))
        .collect();
    let of_cluster = pages.iter().filter(|page| page.is_cluster_node());
    let leaders: Vec<&MetricsPage> = of_cluster
        .clone()
        .filter(|page| page.sum("rookery_raft_state", &["state=\"leader\""]) > 0.0)
        .collect();
    let led = match (of_cluster.count(), &leaders[..]) {
        (0, _) => String::new(),
        (_, [leader]) => format!("{} leads, ", leader.node),
        (_, []) => {
            faults.push("none of the nodes is the Raft leader".to_owned());
            String::new()
        }
        (_, several) => {
            let several: Vec<String> = several.iter().map(|it| it.node.to_string()).collect();
            faults.push(format!("several nodes lead: {}", several.join(", ")));
            String::new()
        }
    };
    for page in pages {
        let lost = "rookery_messages_lost_total";
        // Expired offline messages do not count as lost.
        let lost = page.sum(lost, &[]) - page.sum(lost, &["reason=\"expired\""]);
        if lost > 0.0 {
            faults.push(format!("{} has lost {lost} messages", page.node));
        }
    }
    if faults.is_empty() {
        let count = pages.len();
        Ok(format!(
            "metrics are good: read from {count} nodes, {led}no message is lost"
        ))
    } else {
        Err(faults.join("; "))
    }
}

// === impl MetricsPage ===

impl MetricsPage {
    /// Builds an error message about the `wanted` metrics that the node does not export; `None` if
    /// it exports them all.
    fn missing(&self, wanted: &[MetricInfo]) -> Option<String> {
        let lines = self.text.lines();
        let names = lines.filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
        let names: BTreeSet<&str> = names.collect();
        let missing = wanted
            .iter()
            .filter(|row| self.should_have(row) && !names.contains(&*row.name));
        let missing: Vec<&str> = missing.map(|row| &*row.name).collect();
        let (node, count) = (self.node, missing.len());
        let some = missing
            .into_iter()
            .take(MAX_LISTED_METRICS)
            .collect::<Vec<_>>();
        (count > 0).then(|| format!("{node} lacks {count} metrics, such as {}", some.join(", ")))
    }

    /// Whether this node should export the metric. Some metrics exist only in a cluster, with a peer node, or with one
    /// kind of store.
    fn should_have(&self, row: &MetricInfo) -> bool {
        let has_label = |name| row.labels.iter().any(|(label, _)| *label == name);
        let is_of_shared_store = row
            .labels
            .iter()
            .any(|(_, values)| values == &["postgres", "redis"]);
        let is_of_postgres = row.name.starts_with("rookery_postgres_");
        let is_of_disk = row.name.starts_with("rookery_message_log_");
        let of_cluster = [
            "rookery_raft_",
            "rookery_cluster_",
            "rookery_routing_",
            "rookery_rebalance_",
        ];
        if of_cluster.iter().any(|it| row.name.starts_with(it)) {
            let nodes = self.sum("rookery_routing_table_entries", &["kind=\"node\""]);
            return self.is_cluster_node() && (!has_label("peer") || nodes > 1.0);
        }
        let uses = |store| {
            self.text
                .contains(&format!("rookery_store_up{{backend=\"{store}\"}} "))
        };
        (!is_of_shared_store || uses("postgres") || uses("redis"))
            && (!is_of_postgres || uses("postgres"))
            && (!is_of_disk || uses("embedded"))
    }

    fn is_cluster_node(&self) -> bool {
        self.text.contains("\nrookery_raft_state{")
    }

    /// The sum of all series of a metric that have these labels.
    fn sum(&self, name: &str, labels: &[&str]) -> f64 {
        let value = |line: &str| {
            let (series, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
            let is_meant = series.is_empty() || series.starts_with('{');
            let has_all = labels.iter().all(|label| series.contains(label));
            (is_meant && has_all).then(|| value.parse::<f64>().ok())?
        };
        self.text.lines().filter_map(value).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &str, labels: &[(&'static str, &[&'static str])]) -> MetricInfo {
        let labels = labels.iter();
        MetricInfo {
            name: name.to_owned(),
            kind: "gauge",
            labels: labels
                .map(|(name, values)| (*name, values.to_vec()))
                .collect(),
            help: String::new(),
        }
    }

    fn page(node: u16, series: &str) -> MetricsPage {
        let names = series.lines().map(|line| {
            let name = line.split(['{', ' ']).next().unwrap_or_default();
            format!("# TYPE {name} gauge\n{line}\n")
        });
        MetricsPage {
            node: ([127, 0, 0, 1], node).into(),
            text: names.collect(),
        }
    }

    fn member(node: u16, leads: u8) -> MetricsPage {
        page(
            node,
            &format!(
                "rookery_raft_state{{state=\"leader\"}} {leads}\nrookery_routing_table_entries{{kind=\"node\"}} 1"
            ),
        )
    }

    #[test]
    fn exactly_one_node_of_a_cluster_leads() {
        let said = evaluate(&[], &[member(1, 0), member(2, 1)]).unwrap();
        assert!(said.contains("127.0.0.1:2 leads"), "{said}");
        let none = evaluate(&[], &[member(1, 0)]).unwrap_err();
        assert_eq!(none, "none of the nodes is the Raft leader");
        let two = evaluate(&[], &[member(1, 1), member(2, 1)]).unwrap_err();
        assert_eq!(two, "several nodes lead: 127.0.0.1:1, 127.0.0.1:2");
        evaluate(&[], &[page(1, "rookery_sessions 0")]).unwrap();
    }

    #[test]
    fn messages_that_nobody_has_fetched_in_time_are_not_lost() {
        let lost = |reason| {
            page(
                1,
                &format!("rookery_messages_lost_total{{reason=\"{reason}\"}} 2"),
            )
        };
        evaluate(&[], &[lost("expired")]).unwrap();
        let said = evaluate(&[], &[lost("overflow")]).unwrap_err();
        assert_eq!(said, "127.0.0.1:1 has lost 2 messages");
    }

    #[test]
    fn a_node_has_the_metrics_of_what_it_is() {
        let wanted = [
            row("rookery_sessions", &[]),
            row("rookery_raft_term", &[]),
            row("rookery_cluster_peer_state", &[("peer", &[])]),
            row(
                "rookery_store_reconnects_total",
                &[("backend", &["postgres", "redis"])],
            ),
        ];
        evaluate(&wanted, &[page(1, "rookery_sessions 0")]).unwrap();
        let said = evaluate(&wanted, &[member(1, 1)]).unwrap_err();
        let lacks = "127.0.0.1:1 lacks 2 metrics, such as rookery_sessions, rookery_raft_term";
        assert_eq!(said, lacks);
    }
}
