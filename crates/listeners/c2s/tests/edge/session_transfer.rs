//! Tests of session transfer between two nodes, with real sockets and a fake cluster.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]
#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::ArbiterHandle;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_delivery::{
    LocalSessions, NodeId, SessionCloseReason, SessionDelivery, SessionDeliverySink, SessionKey,
    SessionMoveError, SessionMoveReason, SessionTransfer,
};
use rookery_stanza::BareJid;

use crate::fixture::{Event, Fixture};
use crate::stream_management::{ids, managed_client, message, owed, resume};

/// Sample data that the account's actor keeps about the session. It must survive the move to another node.
const HOME_STATE: &[u8] = b"known";

/// A fake two-node cluster: the routing table, the link between the nodes, and the actor of an account with one
/// session.
#[derive(Debug, Default)]
struct FakeCluster {
    nodes: OnceLock<[(Arc<dyn LocalSessions>, ArbiterHandle); 2]>,
    home: Mutex<Home>,
    /// Whether routing table updates fail, so that the session cannot move.
    is_stuck: AtomicBool,
    /// Whether the nodes save their sessions on shutdown.
    is_saving: AtomicBool,
}

/// Fake account actor: delivers stanzas to the session, and buffers them while the session moves between nodes.
#[derive(Debug, Default)]
struct Home {
    port: Option<Arc<dyn SessionDeliverySink>>,
    /// The delivery handle of the session on its old node, kept while the session moves.
    former: Option<Arc<dyn SessionDeliverySink>>,
    waiting: Vec<SessionDelivery>,
}

/// The fake cluster as seen by the node with this index.
#[derive(Debug)]
struct FakeSessionTransfer(Arc<FakeCluster>, usize);

struct TwoNodes {
    nodes: [Fixture; 2],
    cluster: Arc<FakeCluster>,
}

impl Home {
    fn deliver(&mut self, delivery: SessionDelivery) {
        match &self.port {
            Some(port) => port.deliver(vec![delivery]).unwrap(),
            None => self.waiting.push(delivery),
        }
    }
}

impl FakeCluster {
    fn deliver(&self, delivery: SessionDelivery) {
        self.home.lock().deliver(delivery);
    }

    /// Pauses deliveries to the session, so that it can move to another node.
    fn suspend(&self) {
        let mut home = self.home.lock();
        let port = home.port.take().unwrap();
        port.suspended(Bytes::from_static(HOME_STATE));
        home.former = Some(port);
    }

    /// Resumes deliveries through `port`, the session's handle on its new node, starting with the buffered stanzas.
    fn arrive(&self, port: Arc<dyn SessionDeliverySink>) {
        let mut home = self.home.lock();
        home.port = Some(port);
        for delivery in std::mem::take(&mut home.waiting) {
            home.deliver(delivery);
        }
    }
}

impl SessionTransfer for FakeSessionTransfer {
    fn fetch(
        &self,
        account: &BareJid,
        stream: &str,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        let (local_sessions, _) = &self.0.nodes.get().unwrap()[1 - self.1];
        let here = NodeId(self.1 as u64);
        local_sessions.hand_over(account, stream, here, SessionMoveReason::Resumed)
    }

    fn saves(&self, _: &BareJid) -> bool {
        self.0.is_saving.load(Ordering::SeqCst)
    }

    fn ready(&self, _: &BareJid, _: NodeId) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        async { Ok(()) }.boxed()
    }

    fn transfer(
        &self,
        session: &SessionKey,
        to: NodeId,
        written: Bytes,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        if self.0.is_stuck.load(Ordering::SeqCst) {
            let former = self.0.home.lock().former.take();
            self.0.arrive(former.unwrap());
            return async { Err(SessionMoveError::NotMoved) }.boxed();
        }
        let (cluster, session) = (Arc::clone(&self.0), session.clone());
        let (_, arbiter) = &self.0.nodes.get().unwrap()[usize::try_from(to.0).unwrap()];
        arbiter.spawn_fn(move || {
            let (local_sessions, _) = &cluster.nodes.get().unwrap()[usize::try_from(to.0).unwrap()];
            let arrived = local_sessions.restore(&session, &written).unwrap();
            assert_eq!(arrived.state, HOME_STATE);
            cluster.home.lock().former = None;
            cluster.arrive(arrived.port);
        });
        async { Ok(()) }.boxed()
    }
}

impl TwoNodes {
    fn start() -> Self {
        let cluster = Arc::new(FakeCluster::default());
        let nodes = [0, 1].map(|own| {
            let view = FakeSessionTransfer(Arc::clone(&cluster), own);
            Fixture::start_in_cluster(Some(Arc::new(view)), |_| {})
        });
        cluster
            .nodes
            .set([nodes[0].local_sessions(), nodes[1].local_sessions()])
            .unwrap();
        for node in &nodes {
            let cluster = Arc::clone(&cluster);
            node.on_suspend(Box::new(move || cluster.suspend()));
        }
        Self { nodes, cluster }
    }

    fn deliver(&self, delivery: SessionDelivery) {
        self.cluster.deliver(delivery);
    }

    fn set_port(&self, port: Arc<dyn SessionDeliverySink>) {
        self.cluster.home.lock().port = Some(port);
    }
}

#[test]
fn stream_resumes_on_another_node_without_loss_or_duplicates() {
    let pair = TwoNodes::start();
    let [first, second] = &pair.nodes;
    let (mut client, port, id) = managed_client(first);
    pair.set_port(port);
    pair.deliver(owed("1", 1));
    pair.deliver(message("2"));
    client.read_until("id='2'");
    client.send("<message id='sent'><body>hi</body></message>");
    first.wait_for(|event| matches!(event, Event::Submitted(_)).then_some(()));
    client.reset();
    first.wait_for_metric("sm_detached_sessions", 1);
    pair.deliver(message("3"));

    let (mut client, answer) = resume(second, &id, 1);
    assert!(
        answer.contains(&format!(
            "<resumed xmlns='urn:xmpp:sm:3' h='1' previd='{id}'/>"
        )),
        "{answer}"
    );
    pair.deliver(message("4"));
    let again = client.read_until("id='4'");
    assert!(!again.contains("id='1'"), "{again}");
    let (two, three) = (again.find("id='2'"), again.find("id='3'"));
    assert!(two.is_some() && two < three, "{again}");
    client.send("<a xmlns='urn:xmpp:sm:3' h='4'/><message id='on'><body>hi</body></message><r xmlns='urn:xmpp:sm:3'/>");
    client.read_until("<a xmlns='urn:xmpp:sm:3' h='2'/>");
    for gauge in [
        "sm_detached_sessions",
        "sm_unacked_stanzas",
        "sm_unacked_stanzas_max",
    ] {
        // The client can resume before the old node has dropped its copy of the session.
        first.wait_for_metric(gauge, 0);
        assert_eq!(second.metric(gauge), 0, "{gauge}");
    }
    let resumed = "sm_resumptions_total{origin=\"other_node\",result=\"ok\"}";
    assert_eq!(second.metric(resumed), 1);
    client.send("</stream:stream>");
    assert!(second.undelivered().is_empty());
}

#[test]
fn resuming_on_another_node_closes_the_old_connection_with_conflict() {
    let pair = TwoNodes::start();
    let [first, second] = &pair.nodes;
    let (mut old, port, id) = managed_client(first);
    pair.set_port(port);
    let (mut new, answer) = resume(second, &id, 0);
    assert!(answer.contains("<resumed "), "{answer}");
    let rest = old.read_until("</stream:stream>");
    assert!(rest.contains("<conflict "), "{rest}");
    pair.deliver(message("1"));
    assert!(new.read_until("</message>").contains("id='1'"));
}

#[test]
fn transfer_waits_for_in_flight_stanzas_to_settle() {
    let pair = TwoNodes::start();
    let [first, second] = &pair.nodes;
    let (mut client, port, id) = managed_client(first);
    pair.set_port(port);
    first.hold_permits();
    client.send("<message id='1'><body>hi</body></message>");
    first.wait_for(|event| matches!(event, Event::Submitted(_)).then_some(()));
    let mut other = second.client();
    other.authenticate_as_juliet();
    other.send(&format!(
        "<resume xmlns='urn:xmpp:sm:3' previd='{id}' h='0'/>"
    ));
    client.read_until("</stream:stream>");
    assert!(
        pair.cluster.home.lock().port.is_some(),
        "not transferred yet"
    );
    first.release_permits();
    let answer = other.read_until("/>");
    assert!(
        answer.contains("<resumed xmlns='urn:xmpp:sm:3' h='1'"),
        "{answer}"
    );
}

#[test]
fn session_stays_resumable_after_a_failed_transfer() {
    let pair = TwoNodes::start();
    let [first, second] = &pair.nodes;
    let (mut client, port, id) = managed_client(first);
    pair.set_port(port);
    pair.deliver(owed("1", 1));
    client.read_until("id='1'");
    pair.cluster.is_stuck.store(true, Ordering::SeqCst);
    let (mut refused, _) = resume(second, &id, 0);
    refused.read_until("<resource-constraint ");
    assert_eq!(
        ids(&first.detached()),
        ["1"],
        "the home is notified of the detachment"
    );
    let failed = "sm_resumptions_total{origin=\"other_node\",result=\"handover_failed\"}";
    assert_eq!(second.metric(failed), 1);
    let (mut client, answer) = resume(first, &id, 0);
    assert!(answer.contains("<resumed "), "{answer}");
    assert!(client.read_until("</message>").contains("id='1'"));
}

#[test]
fn stream_that_no_node_knows_is_not_resumed() {
    let pair = TwoNodes::start();
    let (mut client, answer) = resume(&pair.nodes[0], "unknown", 0);
    assert!(answer.contains("<failed "), "{answer}");
    client.read_until("</failed>");
    client.bind();
}

#[test]
fn stopping_node_transfers_its_sessions_without_closing_their_streams() {
    let pair = TwoNodes::start();
    let [first, second] = &pair.nodes;
    let (mut client, port, id) = managed_client(first);
    pair.set_port(port);
    pair.deliver(owed("1", 1));
    client.read_until("id='1'");
    let (local_sessions, _) = first.local_sessions();
    for (account, stream) in local_sessions.streams(Duration::ZERO) {
        // The transfer continues even if the requester stops waiting.
        drop(local_sessions.hand_over(&account, &stream, NodeId(1), SessionMoveReason::HandedOver));
    }
    second.wait_for_metric("sm_detached_sessions", 1);
    client.read_until("<a xmlns='urn:xmpp:sm:3' h='0'/>");
    assert!(client.is_closed(), "closed without a closing tag");
    pair.deliver(owed("2", 2));
    assert_eq!(
        ids(&second.detached()),
        ["1", "2"],
        "the session stays detached"
    );
    let (mut client, answer) = resume(second, &id, 1);
    assert!(answer.contains("<resumed "), "{answer}");
    assert!(client.read_until("</message>").contains("id='2'"));
}

#[test]
fn detached_session_survives_shutdown_when_the_node_saves_sessions() {
    let pair = TwoNodes::start();
    let [first, second] = &pair.nodes;
    let (client, port, id) = managed_client(first);
    pair.set_port(Arc::clone(&port));
    client.reset();
    first.wait_for_metric("sm_detached_sessions", 1);
    pair.cluster.is_saving.store(true, Ordering::SeqCst);
    port.close(SessionCloseReason::SystemShutdown);
    let (_, answer) = resume(second, &id, 0);
    assert!(answer.contains("<resumed "), "{answer}");
}

/// Moves a session between two nodes many times while messages arrive for it.
#[test]
fn repeated_transfers_deliver_each_message_once_and_in_order() {
    const MOVES: usize = 60;
    let pair = TwoNodes::start();
    let (mut client, port, id) = managed_client(&pair.nodes[0]);
    pair.set_port(port);
    let wanted = Arc::new(AtomicUsize::new(0));
    let (cluster, limit) = (Arc::clone(&pair.cluster), Arc::clone(&wanted));
    let sending = std::thread::spawn(move || {
        for number in 1..=MOVES * 20 {
            while number > limit.load(Ordering::SeqCst) + 200 {
                std::thread::yield_now();
            }
            cluster.deliver(message(&number.to_string()));
        }
    });
    let mut handled = 0;
    let mut read = |client: &mut crate::fixture::Client, until: usize| {
        while handled < until {
            let text = client.read_until("</message>");
            let id = text
                .rsplit("id='")
                .next()
                .unwrap()
                .split('\'')
                .next()
                .unwrap();
            handled += 1;
            wanted.store(handled, Ordering::SeqCst);
            assert_eq!(id.parse::<usize>().unwrap(), handled, "{text}");
        }
        handled
    };
    for round in 1..=MOVES {
        let handled = read(&mut client, round * 20);
        if round % 3 == 0 {
            client.reset();
        }
        let node = &pair.nodes[round % 2];
        let (next, answer) = resume(node, &id, u32::try_from(handled).unwrap());
        assert!(answer.contains("<resumed "), "{round}: {answer}");
        client = next;
    }
    sending.join().unwrap();
    assert_eq!(pair.cluster.home.lock().waiting.len(), 0);
}

/// Offers the node's sessions to their clients for `seconds`, after which they go to the node `to`.
fn offer(node: &Fixture, to: u64, seconds: f64) {
    let (local_sessions, _) = node.local_sessions();
    let why = SessionMoveReason::Offered(Duration::from_secs_f64(seconds));
    for (account, stream) in local_sessions.streams(Duration::ZERO) {
        drop(local_sessions.hand_over(&account, &stream, NodeId(to), why));
    }
}

#[test]
fn offered_session_goes_only_to_the_node_on_which_its_client_resumes() {
    for chosen in [0, 1] {
        let pair = TwoNodes::start();
        let (mut client, port, id) = managed_client(&pair.nodes[0]);
        pair.set_port(port);
        // These nodes do not exist, so a move to them would panic. The second offer is a stop during a drain.
        offer(&pair.nodes[0], 2, 3600.0);
        offer(&pair.nodes[0], 3, 3600.0);
        client.read_until("<a xmlns='urn:xmpp:sm:3' h='0'/>");
        assert!(client.is_closed(), "closed without a closing tag");
        pair.deliver(owed("1", 1));
        let (mut client, answer) = resume(&pair.nodes[chosen], &id, 0);
        assert!(answer.contains("<resumed "), "{answer}");
        assert!(client.read_until("</message>").contains("id='1'"));
    }
}

#[test]
fn offered_session_moves_without_a_client_that_stays_away() {
    let pair = TwoNodes::start();
    let [first, second] = &pair.nodes;
    let (_client, port, _) = managed_client(first);
    pair.set_port(port);
    offer(first, 1, 0.01);
    second.wait_for_metric("sm_detached_sessions", 1);
    first.wait_for_metric("sm_detached_sessions", 0);
    // A session that has no connection does not wait.
    offer(second, 0, 3600.0);
    first.wait_for_metric("sm_detached_sessions", 1);
}

#[test]
fn offered_sessions_of_one_account_do_not_displace_each_other() {
    let pair = TwoNodes::start();
    let node = &pair.nodes[0];
    let clients: Vec<_> = (0..12).map(|_| managed_client(node)).collect();
    offer(node, 1, 3600.0);
    node.wait_for_metric("sm_detached_sessions", 12);
    for (_, _, id) in &clients {
        let (mut client, answer) = resume(node, id, 0);
        assert!(answer.contains("<resumed "), "{answer}");
        client.send("</stream:stream>");
        client.read_until("</stream:stream>");
    }
}
