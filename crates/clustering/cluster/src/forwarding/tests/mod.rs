//! Tests of message forwarding between two nodes over loopback.

mod faults;
mod nodes;
mod probes;

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{
    BindParams, NodeId, PeerEnvelope, PeerMessage, RoutedPayload, SenderCredit, SessionId,
    SessionKey, SessionToAccountMessage, StanzaAndByteCount, UnprocessedPeerMessageRef,
};
use rookery_stanza::{MessageType, Stanza};
use tokio::time::Instant;

use super::{PeerQueueLimits, RoutingTableView};
use nodes::{ForwardingTestNode, id, message};

const SECOND: NodeId = NodeId(2);

/// Creates a flow-control counter without a limit. Tests read from it how many messages the peer has not acknowledged.
fn credit() -> Arc<SenderCredit> {
    SenderCredit::new(StanzaAndByteCount {
        stanzas: usize::MAX,
        bytes: usize::MAX,
    })
}

/// Builds a test message that the flow-control counter `credit` counts as in flight until the peer acknowledges it.
fn credited(id: u64, credit: &Arc<SenderCredit>) -> PeerEnvelope {
    let one = StanzaAndByteCount {
        stanzas: 1,
        bytes: 1,
    };
    let permit = credit.take(one, Instant::now().into_std());
    let permit = Some(permit);
    PeerEnvelope {
        permit,
        ..message(id)
    }
}

/// Polls until a condition holds.
async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !holds() {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn peer_messages_arrive_in_order_with_a_number_and_a_permit() {
    let (first, mut second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    for number in 1..=1000 {
        let posted = first.forwarder.post(SECOND, message(number)).unwrap();
        assert_eq!(posted, number);
    }
    for number in 1..=1000 {
        let envelope = second.next().await;
        assert_eq!(id(&envelope), number);
        assert_eq!(envelope.number, number);
        assert!(envelope.permit.is_some_and(|permit| permit.is_awaited()));
    }
    until("all are settled", || {
        first.forwarder.settled(SECOND) == 1000
    })
    .await;
    let counted = |end: &ForwardingTestNode, line: &str| {
        let text = end.registry.render();
        assert!(text.contains(line), "{line} is not in {text}");
    };
    let forwarded = |address, direction| {
        format!(
            "rookery_cluster_forwarded_stanzas_total{{direction=\"{direction}\",peer=\"{address}\"}} 1000\n"
        )
    };
    let address = |node| first.view.address(node).unwrap();
    counted(&first, &forwarded(address(SECOND), "out"));
    counted(&second, &forwarded(address(first.node), "in"));
}

#[tokio::test]
async fn dropping_a_permit_settles_its_message_out_of_order() {
    let (first, mut second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    let credit = credit();
    for number in 1..=2 {
        first
            .forwarder
            .post(SECOND, credited(number, &credit))
            .unwrap();
    }
    let (one, two) = (second.next().await, second.next().await);
    assert!(!one.permit.as_ref().unwrap().is_awaited());
    assert_eq!(credit.in_flight().stanzas, 2);
    drop(two);
    until("the second is settled", || credit.in_flight().stanzas == 1).await;
    assert_eq!(first.forwarder.settled(SECOND), 0);
    drop(one);
    until("both are settled", || credit.in_flight().stanzas == 0).await;
    assert_eq!(first.forwarder.settled(SECOND), 2);
}

#[tokio::test]
async fn unprocessed_messages_are_taken_back_unsettled() {
    let (first, mut second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    let credit = credit();
    for number in 1..=3 {
        first
            .forwarder
            .post(SECOND, credited(number, &credit))
            .unwrap();
    }
    let mut held = Vec::new();
    for _ in 1..=3 {
        held.push(second.next().await);
    }
    let unbegun = |number| UnprocessedPeerMessageRef {
        number,
        items: vec![0],
    };
    let back = first.forwarder.take_back(SECOND, &[unbegun(2), unbegun(3)]);
    assert_eq!(back.iter().map(id).collect::<Vec<_>>(), [2, 3]);
    drop(held);
    until("the first is settled", || credit.in_flight().stanzas == 2).await;
    assert_eq!(first.forwarder.settled(SECOND), 3);
    assert!(first.forwarder.take_back(SECOND, &[unbegun(2)]).is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_messages_arrive_exactly_once_across_reconnects() {
    const MESSAGES: u64 = 30_000;
    let (first, mut second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    let wire = first.wire_to(SECOND).await;
    let credit = credit();
    let mut held = Vec::new();
    let mut posted = 0;
    for number in 1..=MESSAGES {
        // Keep sending up to 700 messages ahead of the receiver.
        while posted < MESSAGES && posted < number + 700 {
            posted += 1;
            let posted = first.forwarder.post(SECOND, credited(posted, &credit));
            posted.unwrap();
        }
        let envelope = second.next().await;
        assert_eq!(id(&envelope), number);
        held.push(envelope);
        if number % 997 == 0 {
            wire.cut();
        }
        if number % 1499 == 0 {
            // Acknowledge every second message by dropping it, so that the acknowledged ranges have
            // gaps at the reconnect.
            held = held.into_iter().step_by(2).collect();
        }
    }
    wire.cut();
    drop(held);
    until("all are settled", || credit.in_flight().stanzas == 0).await;
    assert_eq!(first.forwarder.settled(SECOND), MESSAGES);
    assert!(second.received.try_recv().is_err());
}

#[tokio::test]
async fn an_error_that_holds_its_senders_credit_is_never_refused() {
    let settings = PeerQueueLimits {
        messages: 1,
        bytes: 1 << 20,
    };
    let (first, _second) = ForwardingTestNode::two(settings).await;
    let error = |permit| {
        let error = RoutedPayload::One(Stanza::message(MessageType::Error), None);
        let envelope = PeerEnvelope::from(PeerMessage::Stanzas(error));
        first
            .forwarder
            .post(SECOND, PeerEnvelope { permit, ..envelope })
    };
    let (load, now) = (StanzaAndByteCount::default(), Instant::now().into_std());
    let credit = SenderCredit::new(load);
    assert!((0..10).all(|_| error(Some(credit.take(load, now))).is_ok()));
    assert!(error(None).is_err());
}

#[tokio::test]
async fn a_full_queue_rejects_stanzas_but_accepts_a_bind() {
    let settings = PeerQueueLimits {
        messages: 10,
        bytes: 1 << 20,
    };
    let (first, mut second) = ForwardingTestNode::two(settings).await;
    for number in 1..=10 {
        first.forwarder.post(SECOND, message(number)).unwrap();
    }
    let refused = first.forwarder.post(SECOND, message(11)).unwrap_err();
    assert_eq!(id(&refused), 11);
    let session = SessionKey {
        jid: "juliet@capulet.example/balcony".parse().unwrap(),
        id: SessionId(1),
    };
    let bind = SessionToAccountMessage::Bind(BindParams::default());
    let bind = PeerEnvelope {
        message: PeerMessage::FromSession(session, bind),
        ..message(0)
    };
    assert_eq!(first.forwarder.post(SECOND, bind).unwrap(), 11);
    for _ in 1..=11 {
        drop(second.next().await);
    }
    until("the queue has capacity again", || {
        first.forwarder.post(SECOND, message(12)).is_ok()
    })
    .await;
}

#[tokio::test]
async fn unsettled_messages_are_returned_when_the_peers_run_ends() {
    let (first, mut second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    let credit = credit();
    for number in 1..=5 {
        first
            .forwarder
            .post(SECOND, credited(number, &credit))
            .unwrap();
    }
    let mut held = Vec::new();
    for _ in 1..=5 {
        held.push(second.next().await);
    }
    drop(held.remove(2));
    until("the third is settled", || credit.in_flight().stanzas == 4).await;
    let tasks = first.scope.running();
    first.view.set(SECOND, None);
    let back = first.forwarder.close(SECOND);
    assert_eq!(back.iter().map(id).collect::<Vec<_>>(), [1, 2, 4, 5]);
    let refused = first.forwarder.post(SECOND, message(6)).unwrap_err();
    assert_eq!(id(&refused), 6);
    assert_eq!(
        first.forwarder.settled(SECOND),
        0,
        "the messages are being returned"
    );
    until("its task has ended", || first.scope.running() < tasks).await;

    let mut third =
        ForwardingTestNode::start(3, PeerQueueLimits::default(), second.view.clone()).await;
    first.forwarder.post(third.node, message(7)).unwrap();
    let next = third.next().await;
    assert_eq!((id(&next), next.number), (7, 1));
    assert!(second.received.try_recv().is_err());
}

#[tokio::test]
async fn messages_wait_until_the_receivers_table_has_caught_up() {
    let (first, mut second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    first.view.apply(7);
    first.forwarder.post(SECOND, message(1)).unwrap();
    let early = tokio::time::timeout(Duration::from_millis(100), second.received.recv());
    assert!(early.await.is_err());
    second.view.apply(7);
    assert_eq!(id(&second.next().await), 1);
}

#[tokio::test]
async fn messages_from_an_ended_run_are_ignored() {
    let (first, mut second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    first.forwarder.post(SECOND, message(1)).unwrap();
    drop(second.next().await);
    second.view.set(first.node, None);
    let credit = credit();
    first.forwarder.post(SECOND, credited(2, &credit)).unwrap();
    let heard = tokio::time::timeout(Duration::from_millis(200), second.received.recv());
    assert!(heard.await.is_err());
    assert_eq!(credit.in_flight().stanzas, 1);
}

#[tokio::test]
async fn messages_dropped_by_a_stopping_node_are_not_settled() {
    let (first, mut second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    let credit = credit();
    first.forwarder.post(SECOND, credited(1, &credit)).unwrap();
    let envelope = second.next().await;
    second.forwarder.stop_acknowledging();
    drop(envelope);
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(credit.in_flight().stanzas, 1);
}

#[tokio::test]
async fn an_exiting_node_waits_until_its_settlements_reach_the_peer() {
    let (first, mut second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    let credit = credit();
    first.forwarder.post(SECOND, credited(1, &credit)).unwrap();
    let envelope = second.next().await;
    let mut flush = std::pin::pin!(second.forwarder.flush(vec![first.node], || false));
    let early = tokio::time::timeout(Duration::from_millis(200), &mut flush).await;
    assert!(early.is_err(), "a peer message is not settled yet");
    drop(envelope);
    flush.await;
    assert_eq!(credit.in_flight().stanzas, 0);
}

#[tokio::test]
async fn the_last_node_to_exit_waits_for_its_flush_to_arrive() {
    let (first, second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    first.forwarder.flush(vec![SECOND], || false).await;
    let flush = std::pin::pin!(second.forwarder.flush(vec![first.node], || true));
    assert!(futures_util::FutureExt::now_or_never(flush).is_none());
}

#[tokio::test]
async fn two_exiting_nodes_do_not_wait_for_each_other() {
    let (first, second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    let flushes = [(&first, SECOND), (&second, first.node)];
    let flushes = flushes.map(|(end, peer)| end.forwarder.flush(vec![peer], || true));
    futures_util::future::join_all(flushes).await;
    let are_settled =
        || first.forwarder.settled(SECOND) + second.forwarder.settled(first.node) == 2;
    until("both flushes are settled", are_settled).await;
}
