//! Tests of a running server's `/metrics`: its values, and its conformance to Prometheus conventions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rookery_testkit::{Client, Cluster, Postgres, Redis, Server, ServerOptions, SharedStore};

/// Limit on the number of series per node.
const MAX_SERIES: usize = 8_000;

/// Expected values after two clients have exchanged messages.
const EXPECTED_VALUES: [(&str, f64); 20] = [
    ("sessions{host=\"localhost\",state=\"active\"}", 2.0),
    ("users_online{host=\"localhost\"}", 2.0),
    ("sessions_by_security", 2.0),
    ("logins_total", 2.0),
    ("login_duration_seconds_count{profile=\"legacy\"}", 2.0),
    (
        "stanzas_total{direction=\"in\",kind=\"message\",origin=\"c2s\",type=\"chat\"}",
        3.0,
    ),
    (
        "stanzas_total{direction=\"in\",kind=\"presence\",origin=\"c2s\",type=\"available\"}",
        1.0,
    ),
    (
        "stanzas_total{direction=\"out\",kind=\"message\",origin=\"c2s\",type=\"chat\"}",
        1.0,
    ),
    (
        "stanzas_total{direction=\"out\",kind=\"message\",origin=\"c2s\",type=\"error\"}",
        2.0,
    ),
    (
        "stanza_errors_total{condition=\"jid-malformed\",kind=\"message\"}",
        1.0,
    ),
    (
        "stanza_errors_total{condition=\"remote-server-not-found\",kind=\"message\"}",
        1.0,
    ),
    (
        "message_delivery_duration_seconds_count{path=\"offline\"}",
        1.0,
    ),
    // Two local deliveries: the message to Bob, and the error reply to Alice.
    (
        "message_delivery_duration_seconds_count{path=\"local\"}",
        2.0,
    ),
    ("messages_lost_total", 0.0),
    ("messages_in_flight", 0.0),
    ("mailbox_messages", 0.0),
    ("store_queue_operations", 0.0),
    ("session_queue_bytes", 0.0),
    ("config_last_reload_successful{files=\"settings\"}", 1.0),
    ("build_info", 1.0),
];

async fn server(accounts: &[&str]) -> Server {
    Server::start(options(accounts)).await.unwrap()
}

fn options(accounts: &[&str]) -> ServerOptions {
    ServerOptions {
        extra: "\n[auth]\niterations = 4096\n".to_owned(),
        accounts: accounts.iter().map(|&account| account.to_owned()).collect(),
        ..ServerOptions::default()
    }
}

/// Pings the server and waits for the reply, which shows that it has processed the client's earlier stanzas.
async fn wait(client: &mut Client, id: &str) {
    let ping =
        format!("<iq type='get' id='{id}' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>");
    client.send(ping).await.unwrap();
    while client.element().await.unwrap().attribute("id") != Some(id) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_reflect_the_activity_of_two_clients() {
    let server = server(&["alice", "bob", "carol"]).await;
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    let mut bob = server.log_in("bob", "desk").await.unwrap();
    bob.send("<presence/>").await.unwrap();
    wait(&mut bob, "p1").await;
    let body = "<body>Wherefore art thou?</body>";
    for to in ["bob@localhost", "carol@localhost"] {
        let message = format!("<message to='{to}' type='chat'>{body}</message>");
        alice.send(message).await.unwrap();
    }
    // The first recipient is malformed. The second is valid, but its domain is not served.
    alice.send("<message to='@'/>").await.unwrap();
    let abroad = "<message to='romeo@elsewhere.example' type='chat'/>";
    alice.send(abroad).await.unwrap();
    wait(&mut alice, "p2").await;
    while bob.element().await.unwrap().name() != "message" {}

    for (series, value) in EXPECTED_VALUES {
        let series = format!("rookery_{series}");
        server.until_metric(&series, value).await.unwrap();
    }
    let of_stanzas = "rookery_stanza_bytes_sum{direction=\"in\",origin=\"c2s\"}";
    assert!(server.metric(of_stanzas).await.unwrap() > Some(200.0));
    let since = "rookery_config_last_reload_success_timestamp_seconds";
    assert!(server.metric(since).await.unwrap() > Some(1.7e9));
    let in_memory = "rookery_actors{actor=\"account\"}";
    server.until_metric(in_memory, 3.0).await.unwrap();

    drop((alice, bob));
    for gone in [
        "rookery_sessions",
        "rookery_users_online",
        "rookery_sessions_by_security",
    ] {
        server.until_metric(gone, 0.0).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_login_is_counted_as_a_timeout() {
    let options = ServerOptions {
        extra: "\n[stream]\nnegotiation_timeout_seconds = 5\nclose_timeout_seconds = 1\n"
            .to_owned(),
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    let trust = server.trust(&[]).unwrap();
    let mut client = Client::connect(server.c2s).await.unwrap();
    client.open("localhost").await.unwrap();
    client.start_tls(&trust, "localhost").await.unwrap();
    client.open("localhost").await.unwrap();
    let auth = "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='SCRAM-SHA-256'>biwsbj1hLHI9Yg==</auth>";
    client.send(auth).await.unwrap();
    let late = "rookery_logins_total{mechanism=\"SCRAM-SHA-256\",profile=\"legacy\",result=\"timeout\",transport=\"tcp\"}";
    server.until_metric(late, 1.0).await.unwrap();
}

/// A metric family parsed from `/metrics`.
#[derive(Default)]
struct ScrapedMetricFamily {
    kind: String,
    help: String,
    series: BTreeSet<String>,
}

/// Parses the text format, and panics on the problems that `promtool check metrics` reports.
fn checked(text: &str) -> BTreeMap<String, ScrapedMetricFamily> {
    let mut families: BTreeMap<String, ScrapedMetricFamily> = BTreeMap::new();
    for line in text.lines() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, help) = help.split_once(' ').unwrap();
            let family = families.entry(name.to_owned()).or_default();
            assert!(family.help.is_empty(), "{name} has two HELP lines");
            help.clone_into(&mut family.help);
        } else if let Some(kind) = line.strip_prefix("# TYPE ") {
            let (name, kind) = kind.split_once(' ').unwrap();
            let family = families.entry(name.to_owned()).or_default();
            assert!(family.kind.is_empty(), "{name} has two types");
            kind.clone_into(&mut family.kind);
        } else {
            let (series, value) = line.rsplit_once(' ').unwrap();
            assert!(value.parse::<f64>().is_ok(), "{line}");
            let name = series.split_once('{').map_or(series, |(name, _)| name);
            let of_histogram = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| {
                let name = name.strip_suffix(suffix)?;
                families.get(name)?.kind.eq("histogram").then_some(name)
            });
            let family = families.get_mut(of_histogram.unwrap_or(name));
            let family = family.unwrap_or_else(|| panic!("{line} has no HELP and TYPE"));
            assert!(
                family.series.insert(series.to_owned()),
                "{series} comes twice"
            );
        }
    }
    for (name, family) in &families {
        check(name, family);
    }
    families
}

fn check(name: &str, family: &ScrapedMetricFamily) {
    let ScrapedMetricFamily { kind, help, series } = family;
    assert!(!help.is_empty() && !series.is_empty(), "{name} is empty");
    assert_eq!(
        kind == "counter",
        name.ends_with("_total"),
        "{name} is a {kind}"
    );
    let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    assert!(name.bytes().all(is_name), "{name}");
    for bad in ["_bucket", "_sum", "_count"] {
        assert!(
            !name.ends_with(bad),
            "{name} looks like a part of a histogram"
        );
    }
    for (unit, base) in [
        ("milliseconds", "seconds"),
        ("minutes", "seconds"),
        ("kilobytes", "bytes"),
        ("percent", "ratio"),
    ] {
        assert!(!name.contains(unit), "{name}: the unit must be {base}");
    }
    if kind == "histogram" {
        let units = ["_seconds", "_bytes", "_recipients"];
        let is_unit = units.iter().any(|unit| name.ends_with(unit));
        assert!(is_unit, "{name} does not name its unit");
        let endless = series
            .iter()
            .filter(|series| series.contains("le=\"+Inf\""));
        let counts = series.iter().filter(|series| series.contains("_count"));
        assert_eq!(endless.count(), counts.count(), "{name}");
    }
}

/// Scrapes a server's metrics, and checks the number of series against the limit.
async fn exposed(server: &Server) -> BTreeMap<String, ScrapedMetricFamily> {
    let (_, text) = server.get("/metrics").await.unwrap();
    let families = checked(&text);
    let series: usize = families.values().map(|family| family.series.len()).sum();
    let gauge_line = format!("rookery_metrics_series {series}\n");
    assert!(
        text.contains(&gauge_line),
        "the series gauge is not {series}"
    );
    assert!(series < MAX_SERIES, "{series} series are too many");
    families
}

/// Parses a metric's labels and their values from the reference `metrics.md`: `` `kind`: message, iq; `host` ``.
fn listed(labels: &str) -> impl Iterator<Item = String> {
    let labels = labels
        .split("; ")
        .filter_map(|label| label.split_once("`: "));
    labels.flat_map(|(name, values)| {
        let name = name.trim_start_matches('`');
        let series = |value| format!("{name}=\"{value}\"");
        values.split(", ").map(series).collect::<Vec<_>>()
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn every_documented_series_exists_from_startup() {
    let mut families = exposed(&server(&[]).await).await;
    let redis = SharedStore::Redis(Redis::start().unwrap());
    let cluster = Cluster::start_on(redis, None, 2, options(&[]))
        .await
        .unwrap();
    let knows_the_other = "rookery_cluster_peer_state";
    let node = &cluster.nodes[1];
    node.until_metric(knows_the_other, 1.0).await.unwrap();
    let postgres = Postgres::start().unwrap();
    let mut on_postgres = options(&[]);
    on_postgres.extra += &postgres.configuration();
    let on_postgres = exposed(&Server::start(on_postgres).await.unwrap()).await;
    for (name, mut family) in exposed(node).await.into_iter().chain(on_postgres) {
        let known = families.entry(name).or_default();
        known.series.append(&mut family.series);
        known.kind = family.kind;
    }

    let reference = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/operations/metrics.md");
    let reference = std::fs::read_to_string(reference).unwrap();
    let described: BTreeMap<&str, &str> = reference
        .lines()
        .filter_map(|line| {
            let (name, rest) = line.strip_prefix("| `")?.split_once("` | ")?;
            let (kind, rest) = rest.split_once(" | ")?;
            let (labels, _) = rest.split_once(" | ")?;
            let series = &families.get(name)?.series;
            for label in listed(labels) {
                let exists = series.iter().any(|series| series.contains(&label));
                assert!(exists, "{name} has no series with {label}");
            }
            Some((name, kind))
        })
        .collect();
    let exposed: BTreeMap<&str, &str> = families
        .iter()
        .map(|(name, family)| (name.as_str(), family.kind.as_str()))
        .collect();
    for (name, kind) in &exposed {
        assert_eq!(
            described.get(name),
            Some(kind),
            "{name}: run cargo xtask docs"
        );
    }
    let names = reference
        .lines()
        .filter_map(|line| line.strip_prefix("| `"));
    let mut names = names.filter_map(|line| Some(line.split_once('`')?.0));
    let missing = names.find(|name| !exposed.contains_key(name));
    assert_eq!(missing, None, "it does not exist from the start");
}

#[test]
fn metrics_named_in_the_operations_docs_exist() {
    let page = |name: &str| {
        let pages = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/operations");
        std::fs::read_to_string(pages.join(name)).unwrap()
    };
    let is_part = |byte: char| byte.is_ascii_alphanumeric() || byte == '_';
    // Take the valid metric names from `metrics.md`; another test checks that page against `/metrics`.
    let reference = page("metrics.md");
    let known: BTreeSet<&str> = reference.split(|byte| !is_part(byte)).collect();
    for name in [
        "running.md",
        "cluster.md",
        "postgres.md",
        "redis.md",
        "components.md",
    ] {
        let page = page(name);
        let words = page.split(|byte| !is_part(byte));
        let is_metric = |word: &&str| word.starts_with("rookery_") || word.starts_with("process_");
        let mut named = words.filter(is_metric).peekable();
        assert!(named.peek().is_some(), "{name}");
        for metric in named {
            let mut parts = ["_bucket", "_count"].iter();
            let whole = parts.find_map(|part| metric.strip_suffix(part));
            let is_known = known.contains(metric) || whole.is_some_and(|it| known.contains(it));
            assert!(is_known, "{name}: there is no {metric}");
        }
    }
}
