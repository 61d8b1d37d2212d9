//! Forwarding with failing links, stalled receivers and large messages.

use std::time::Duration;

use bytes::Bytes;
use rookery_delivery::{
    AccountToSessionMessage, NodeId, PeerEnvelope, PeerMessage, RoutedPayload, SessionId,
    SessionKey,
};
use rookery_stanza::ns;
use rookery_xml::Element;

use super::super::PeerQueueLimits;
use super::nodes::{ForwardingTestNode, id, message};
use super::{SECOND, credit, credited, until};

/// Size of a large text that a client could still send.
const LARGE_BODY_BYTES: usize = 100 << 10;

/// A peer message that carries a large chat message with this id.
fn large_message(number: u64) -> PeerEnvelope {
    let PeerMessage::Stanzas(RoutedPayload::One(stanza, None)) = message(number).message else {
        panic!("a peer message of another kind");
    };
    let body = Element::new("body", ns::CLIENT).with_text("o".repeat(LARGE_BODY_BYTES));
    PeerEnvelope {
        message: PeerMessage::Stanzas(RoutedPayload::One(stanza.with_payload(body), None)),
        ..message(number)
    }
}

#[tokio::test]
async fn a_peer_message_may_exceed_the_default_grpc_limit_of_4_mb() {
    let (first, mut second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    let known = Bytes::from(vec![7; 5 << 20]);
    let session = SessionKey {
        jid: "juliet@capulet.example/balcony".parse().unwrap(),
        id: SessionId(1),
    };
    let state = PeerMessage::ToSession(session, AccountToSessionMessage::State(known.clone()));
    first.forwarder.post(SECOND, state.into()).unwrap();
    let PeerMessage::ToSession(_, AccountToSessionMessage::State(arrived)) =
        second.next().await.message
    else {
        panic!("a peer message of another kind");
    };
    assert!(arrived == known);
}

#[tokio::test]
async fn messages_use_a_new_connection_when_the_old_one_stalls() {
    let (first, mut second) = ForwardingTestNode::two(PeerQueueLimits::default()).await;
    let wire = first.wire_to(SECOND).await;
    let credit = credit();
    first.forwarder.post(SECOND, credited(1, &credit)).unwrap();
    let envelope = second.next().await;
    assert_eq!(id(&envelope), 1);
    wire.fall_silent();
    // The second node acknowledges the message, but the silent link loses the acknowledgement.
    drop(envelope);
    for number in 2..=100 {
        first
            .forwarder
            .post(SECOND, credited(number, &credit))
            .unwrap();
    }
    // Detecting the dead link takes ten seconds. Pause the clock to skip that wait.
    tokio::time::pause();
    until("all arrive", || second.received.len() >= 99).await;
    for number in 2..=100 {
        assert_eq!(id(&second.next().await), number);
    }
    until("all are settled", || credit.in_flight().stanzas == 0).await;
    assert!(second.received.is_empty());
}

#[tokio::test]
async fn a_stalled_peer_gets_a_bounded_window_and_blocks_no_other_peer() {
    const THIRD: NodeId = NodeId(3);
    let settings = PeerQueueLimits {
        messages: usize::MAX,
        bytes: 16 << 20,
    };
    let (first, mut second) = ForwardingTestNode::two(settings).await;
    let view = first.view.of_another_node();
    let mut third = ForwardingTestNode::start(3, settings, view).await;
    // Stall the second node by leaving its routing table behind: it dispatches no message from the first node until it
    // has applied Raft index 7 too.
    first.view.apply(7);
    third.view.apply(7);
    let posted =
        (1..).take_while(|number| first.forwarder.post(SECOND, large_message(*number)).is_ok());
    let posted = posted.count() as u64;
    assert!(posted <= 1 + (16 << 20) / LARGE_BODY_BYTES as u64);
    first.forwarder.post(THIRD, message(1)).unwrap();
    assert_eq!(id(&third.next().await), 1);
    // Let the sender run until backpressure stops it. Most messages for the stalled node must remain unsent.
    tokio::time::sleep(Duration::from_millis(300)).await;
    let sent = first.sent_to(SECOND);
    assert!(
        sent < posted / 2,
        "{sent} of {posted} peer messages have left"
    );
    second.view.apply(7);
    for number in 1..=posted {
        assert_eq!(id(&second.next().await), number);
    }
}
