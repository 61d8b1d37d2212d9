//! The live overview: problems, charts, nodes and the store.

use maud::{Markup, html};
use serde::Deserialize as _;
use serde_json::Value;

use super::jobs;
use crate::cluster::{Cluster, State};
use crate::console::chart::{self, Chart, Period, Unit};
use crate::console::context::{ConsoleContext, Fields as _};
use crate::console::history::{self, MAX_GAP_MILLIS, NodeSamples, Sample};
use crate::console::layout::{View, card};
use crate::console::{answers, format, url};
use crate::error::AdminResult;
use crate::operation::JsonFields;
use crate::operations::ServiceState;

/// The periods that the charts can show, in minutes.
const PERIODS: [u64; 3] = [5, 20, 60];

const CHARTS: [Chart; 6] = [
    Chart {
        title: "Sessions",
        value: |it| it.sessions,
        unit: Unit::Count,
    },
    Chart {
        title: "Messages per second",
        value: |it| it.messages,
        unit: Unit::Count,
    },
    Chart {
        title: "Logins per second",
        value: |it| it.logins,
        unit: Unit::Count,
    },
    Chart {
        title: "CPU, of one core",
        value: |it| it.cpu,
        unit: Unit::Percent,
    },
    Chart {
        title: "Memory",
        value: |it| it.memory,
        unit: Unit::Bytes,
    },
    Chart {
        title: "Store latency",
        value: |it| it.store_millis,
        unit: Unit::Millis,
    },
];

/// The current state and load of a node.
struct NodeRow<'a> {
    id: u64,
    state: State,
    address: &'a str,
    colour: String,
    is_leader: bool,
    /// The node's row in `node_health`, if it has answered.
    report: Option<&'a Value>,
    latest: Option<&'a Sample>,
    /// The latest sample, if it is recent and the node has answered.
    current: Option<&'a Sample>,
}

pub(super) async fn page(cx: &ConsoleContext<'_>) -> AdminResult<View> {
    let (services, node) = (cx.services(), cx.services().node()?);
    let cluster = async { Some(services.cluster.as_ref()?.snapshot().await) };
    let (health, cluster, jobs, ()) = tokio::join!(
        cx.read("node_health", &[]),
        cluster,
        jobs::running(cx),
        history::copy_from_other_nodes(services, node)
    );
    let (health, history) = (health?, node.console.history.samples());
    let nodes = nodes(
        health.rows("nodes"),
        cluster.as_ref(),
        &history,
        services.now(),
    );
    let mut problems = problems(&nodes, cluster.as_ref());
    let states = health
        .rows("services")
        .iter()
        .filter_map(|it| ServiceState::deserialize(it).ok());
    problems.extend(states.filter_map(|it| it.problem()));
    let current: Vec<_> = nodes.iter().filter_map(|it| it.current).collect();
    let period = period(cx, &history);
    let node_actions =
        html! { @if cluster.is_some() { (cx.buttons(&["rebalance", "transfer_leader"], &[])) } };
    let content = html! {
        @for problem in &problems { p.error { (format::with_code(problem)) } }
        (services_card(cx, &health))
        (jobs)
        (card("Nodes", &node_actions, &node_table(cx, &nodes)))
        div.charts { @for chart in &CHARTS { (chart.draw(&history, &current, period)) } }
        (store(&current))
    };
    Ok(View {
        badges: html! {
            @if problems.is_empty() { span.badge.good { "All is well" } } @else { span.badge.bad { "Needs attention" } }
        },
        actions: html! {
            @for minutes in PERIODS {
                a.button href=(url("", &[("minutes", minutes.to_string())])) aria-current=[(minutes * 60_000 == period.length).then_some("true")] { (minutes) " min" }
            }
        },
        is_live: true,
        ..View::new("Overview", content)
    })
}

fn nodes<'a>(
    reports: &'a [Value],
    cluster: Option<&'a Cluster>,
    history: &'a NodeSamples,
    now: u64,
) -> Vec<NodeRow<'a>> {
    let row = |id: u64, state, address| {
        let report = reports
            .iter()
            .find(|it| it.field("node").as_u64() == Some(id));
        let latest = history.get(&id).and_then(|it| it.last());
        NodeRow {
            id,
            state: match (state, report) {
                (State::Serving, None) => State::Silent,
                (State::Serving, Some(it)) if !it.rows("problems").is_empty() => State::NotReady,
                _ => state,
            },
            address,
            colour: chart::colour(history, id),
            is_leader: report.is_some() && cluster.is_some_and(|it| it.leader == Some(id)),
            report,
            latest,
            current: latest.filter(|it| report.is_some() && it.time + MAX_GAP_MILLIS >= now),
        }
    };
    match cluster {
        Some(cluster) => cluster
            .nodes
            .iter()
            .map(|it| row(it.id, it.state, it.address.as_str()))
            .collect(),
        None => vec![row(1, State::Serving, "standalone")],
    }
}

fn problems(nodes: &[NodeRow<'_>], cluster: Option<&Cluster>) -> Vec<String> {
    let mut problems = cluster.map(Cluster::problems).unwrap_or_default();
    for node in nodes {
        let own = match node.report {
            Some(report) => report.texts("problems"),
            None if problems.is_empty() => vec!["no answer".to_owned()],
            None => Vec::new(),
        };
        problems.extend(own.iter().map(|it| format!("node {}: {it}", node.id)));
    }
    problems
}

/// The period that the user has chosen, or else the shortest that holds the whole history.
fn period(cx: &ConsoleContext<'_>, history: &NodeSamples) -> Period {
    let now = cx.services().now();
    let oldest = history
        .values()
        .filter_map(|it| it.first())
        .map(|it| it.time)
        .min()
        .unwrap_or(now);
    let chosen = cx
        .request
        .text("minutes")
        .and_then(|it| it.parse().ok())
        .filter(|it| PERIODS.contains(it));
    let fitting = PERIODS.into_iter().find(|it| oldest + it * 60_000 >= now);
    let length = chosen.or(fitting).unwrap_or(60) * 60_000;
    Period {
        start: now.saturating_sub(length),
        length,
    }
}

fn node_table(cx: &ConsoleContext<'_>, nodes: &[NodeRow<'_>]) -> Markup {
    html! {
        div.table { table {
            thead { tr { @for title in ["Node", "State", "Sessions", "Messages/s", "CPU", "Memory", "Version", "Started"] { th { (title) } } td {} } }
            tbody { @for node in nodes { (node_row(cx, node)) } }
        } }
    }
}

fn node_row(cx: &ConsoleContext<'_>, node: &NodeRow<'_>) -> Markup {
    let id = node.id.to_string();
    let measured = |text: fn(&Sample) -> String| node.current.map_or_else(|| "–".to_owned(), text);
    let (action, operation) = match node.state {
        State::Draining => ("Undrain", "undrain_node"),
        State::Down => ("Remove", "remove_node"),
        _ => ("Drain", "drain_node"),
    };
    html! {
        tr data-node=(id) {
            td data-label="Node" { div { span class={ "key " (node.colour) } {} b { "Node " (id) } " " small { (node.address) } } }
            td data-label="State" { div { (answers::state_badge(&node.state.to_string())) @if node.is_leader { " " span.badge { "Leader" } } } }
            @if let Some(report) = node.report {
                td data-label="Sessions" {
                    a href=[cx.may("list_sessions").then(|| url("sessions", &[("node", &id)]))] { (answers::value(cx, report, "sessions")) }
                }
                td data-label="Messages/s" { (measured(|it| format::number(it.messages))) }
                td data-label="CPU" { (measured(|it| format::percent(it.cpu))) }
                td data-label="Memory" { div {
                    (measured(|it| format::bytes(it.memory)))
                    @if let Some(it) = node.current.filter(|it| it.memory_limit > 0.0) { small { " of " (format::bytes(it.memory_limit)) } }
                } }
                td data-label="Version" { (report.text("version")) }
                td data-label="Started" { (answers::value(cx, report, "started")) }
            } @else {
                td.empty colspan="6" { div {
                    "No answer." @if let Some(it) = node.latest { " Last measured " (format::time(it.time, cx.services().now())) "." }
                } }
            }
            td.buttons { @if cx.services().cluster.is_some() { (cx.button(action, operation, &[("node", &id)])) } }
        }
    }
}

fn services_card(cx: &ConsoleContext<'_>, health: &JsonFields) -> Markup {
    let content = html! {
        div.services {
            @for row in health.rows("services") {
                div data-service=(row.text("service")) {
                    (format::label(row.text("service"))) " " (answers::state_badge(row.text("state")))
                    @if row.text("service") == "backups" && !health.field("last_backup").is_null() { small { (answers::value(cx, health, "last_backup")) } }
                }
            }
        }
    };
    card("Services", &html! {}, &content)
}

fn store(current: &[&Sample]) -> Markup {
    let total =
        |value: fn(&Sample) -> f64| format::number(current.iter().copied().map(value).sum());
    let size = current.iter().map(|it| it.store_bytes).fold(0.0, f64::max);
    let backend = match current.iter().find_map(|it| it.store.as_deref()) {
        Some("postgres") => "PostgreSQL".to_owned(),
        other => format::label(other.unwrap_or_default()),
    };
    html! {
        @if !current.is_empty() {
            div.tiles {
                div {
                    "Store" strong { (backend) }
                    @for it in current.iter().filter(|it| it.store.is_none()) { span.badge.bad { "Unavailable on node " (it.node) } }
                }
                div { "Store size" strong { @if size > 0.0 { (format::bytes(size)) } @else { "–" } } }
                div { "Store operations/s" strong { (total(|it| it.store_operations)) } }
                div { "Active rooms" strong { (total(|it| it.rooms)) } }
                div title="Connections that are not read because a node is overloaded" { "Throttled senders" strong { (total(|it| it.waiting_senders)) } }
            }
        }
    }
}
