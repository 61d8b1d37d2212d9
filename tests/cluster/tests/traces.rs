//! Distributed traces across nodes, as an OTLP collector receives them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use rookery_testkit::{Client, Cluster, ServerOptions};
use rookery_xml::Element;
use tokio::net::TcpSocket;
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use crate::support::{account, body, online};

/// Time limit for a span to reach the collector. It takes a second on an idle machine.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(60);

const SECRET: &str = "a rose by any other name";
const ROOM: &str = "balcony@conference.localhost";

/// An OTLP collector on loopback that stores all export requests.
#[derive(Clone, Default)]
struct Collector(Arc<CollectorState>);

#[derive(Default)]
struct CollectorState {
    requests: Mutex<Vec<ExportTraceServiceRequest>>,
    exported: Notify,
}

/// A span, and the node that it comes from.
#[derive(Clone, Debug)]
struct NodeSpan {
    node: String,
    span: Span,
}

// === impl Collector ===

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        self.0.requests.lock().push(request.into_inner());
        self.0.exported.notify_one();
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    #[expect(
        clippy::disallowed_methods,
        reason = "the collector ends with the runtime of its test"
    )]
    /// Starts a collector. Also returns the settings that make a node export all traces to it.
    fn start() -> (Self, String) {
        let collector = Self::default();
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = incoming.local_addr().unwrap();
        let service = TraceServiceServer::new(collector.clone());
        let serving = Server::builder().add_service(service);
        tokio::spawn(serving.serve_with_incoming(incoming));
        let settings =
            format!("\n[tracing]\nenabled = true\nendpoint = \"http://{address}\"\none_in = 1\n");
        (collector, settings)
    }

    fn spans(&self) -> Vec<NodeSpan> {
        let requests = self.0.requests.lock();
        let resources = requests.iter().flat_map(|request| &request.resource_spans);
        let spans = resources.flat_map(|spans| {
            let attributes = spans.resource.iter().flat_map(|it| &it.attributes);
            let node = attributes
                .clone()
                .find(|it| it.key == "service.instance.id");
            let node = format!("{:?}", node.unwrap().value);
            let spans = spans
                .scope_spans
                .iter()
                .flat_map(|scope| scope.spans.clone());
            spans.map(move |span| NodeSpan {
                node: node.clone(),
                span,
            })
        });
        spans.collect()
    }

    /// Waits for a trace that has all of these spans, on two nodes.
    async fn until(&self, names: &[&str]) -> Vec<NodeSpan> {
        let search = async {
            loop {
                let spans = self.spans();
                let ids: BTreeSet<_> = spans.iter().map(|it| it.span.trace_id.clone()).collect();
                let traces = ids.into_iter().map(|id| {
                    let of_it = spans.iter().filter(|it| it.span.trace_id == id);
                    of_it.cloned().collect::<Vec<_>>()
                });
                let is_it = |trace: &Vec<NodeSpan>| {
                    let nodes: BTreeSet<_> = trace.iter().map(|it| &it.node).collect();
                    let has = |name: &&str| trace.iter().any(|it| it.span.name == *name);
                    nodes.len() == 2 && names.iter().all(has)
                };
                if let Some(trace) = traces.into_iter().find(is_it) {
                    return trace;
                }
                self.0.exported.notified().await;
            }
        };
        let found = timeout(EXPORT_TIMEOUT, search).await;
        found.unwrap_or_else(|_| panic!("no trace has {names:?} on two nodes: {:#?}", self.spans()))
    }
}

async fn join(client: &mut Client, nick: &str) {
    let join = format!(
        "<presence to='{ROOM}/{nick}'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
    );
    client.send(join).await.unwrap();
    let is_over = |it: &Element| it.child("subject", "jabber:client").is_some();
    client.until(is_over).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn traces_span_two_nodes_and_contain_no_personal_data() {
    let (collector, extra) = Collector::start();
    let options = ServerOptions {
        extra: format!("\n[auth]\niterations = 4096\n{extra}"),
        accounts: vec!["user0".to_owned(), "user1".to_owned()],
        ..ServerOptions::default()
    };
    let cluster = Cluster::start(2, options).await.unwrap();
    let mut romeo = online(&cluster, 0, 0, "orchard").await;
    let mut juliet = online(&cluster, 1, 1, "balcony").await;
    // At most one of the two clients is on the Raft leader, so the trace of the other's login spans two nodes.
    let login = [
        "xmpp.login",
        "auth.step",
        "xmpp.bind",
        "raft.propose",
        "raft.commit",
    ];
    collector.until(&login).await;

    romeo.tell(&account(1), SECRET).await.unwrap();
    assert_eq!(body(&juliet.hear().await.unwrap()), SECRET);
    let message = collector.until(&["xmpp.route", "store.write"]).await;
    let roots = message
        .iter()
        .filter(|it| it.span.parent_span_id.is_empty());
    assert_eq!(roots.count(), 1, "{message:#?}");
    let has = |id: &Vec<u8>| message.iter().any(|it| it.span.span_id == *id);
    let known = |it: &NodeSpan| it.span.parent_span_id.is_empty() || has(&it.span.parent_span_id);
    assert!(message.iter().all(known), "{message:#?}");

    join(&mut romeo, "romeo").await;
    let open = format!(
        "<iq type='set' id='open' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#owner'>\
         <x xmlns='jabber:x:data' type='submit'/></query></iq>"
    );
    romeo.ask("open", open).await.unwrap();
    join(&mut juliet, "juliet").await;
    let groupchat =
        format!("<message type='groupchat' to='{ROOM}'><body>{SECRET}</body></message>");
    romeo.send(groupchat).await.unwrap();
    juliet.until(|it| body(it) == SECRET).await.unwrap();
    collector.until(&["muc.fan_out", "store.write"]).await;

    let all = format!("{:?}", collector.0.requests.lock());
    for word in [
        SECRET, "user0", "user1", "orchard", "balcony", "romeo", "juliet",
    ] {
        assert!(!all.contains(word), "{word} is in a trace");
    }
    assert!(all.contains("enduser.pseudo.id"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn an_unreachable_collector_does_not_affect_clients() {
    // Bind without listening, which reserves the port and refuses connections.
    let held = TcpSocket::new_v4().unwrap();
    held.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = held.local_addr().unwrap();
    let settings = format!("enabled = true\nendpoint = \"http://{address}\"\none_in = 1");
    let options = ServerOptions {
        extra: format!("\n[auth]\niterations = 4096\n\n[tracing]\n{settings}\n"),
        accounts: vec!["user0".to_owned()],
        ..ServerOptions::default()
    };
    let server = rookery_testkit::Server::start(options).await.unwrap();
    let mut client = server.log_in("user0", "here").await.unwrap();
    client.become_available(0).await.unwrap();
    let failed = "rookery_trace_spans_total{result=\"failed\"}";
    let waiting = async {
        while server
            .metric(failed)
            .await
            .unwrap()
            .is_none_or(|it| it < 1.0)
        {
            client.tell(&account(0), SECRET).await.unwrap();
            assert_eq!(body(&client.hear().await.unwrap()), SECRET);
        }
    };
    timeout(EXPORT_TIMEOUT, waiting).await.unwrap();
    let log = server.log();
    assert_eq!(log.matches("trace export failed").count(), 1, "{log}");
}
