//! Tests of the outbound stanza queue for one remote server.

use std::time::Duration;

use super::*;

fn link(ids: &[&str]) -> RemoteServerQueue {
    let now = Moment::now();
    let mut link = RemoteServerQueue::new(now);
    for id in ids {
        let stanza = Stanza::message(MessageType::Chat).with_id(*id);
        link.push(ServiceStanza::new(stanza, None, None), now);
    }
    link
}

fn ids(through: &[ServiceStanza]) -> Vec<String> {
    let ids = through
        .iter()
        .filter_map(|outward| outward.stanza.id.as_deref());
    ids.map(str::to_owned).collect()
}

#[test]
fn unacknowledged_stanzas_are_resent_in_order_xep0198_s5() {
    let mut link = link(&["1", "2", "3"]);
    let first = link.write(|_| true, |_| true, Moment::now()).bytes;
    assert_eq!(ids(&link.acknowledge(1).unwrap()), ["1"]);
    assert!(
        link.acknowledge(7).is_none(),
        "the count exceeds the stanzas sent"
    );
    link.send_again();
    let again = link.write(|_| true, |_| true, Moment::now()).bytes;
    assert!(first.ends_with(&again) && again.len() < first.len());
    assert_eq!(ids(&link.acknowledge(3).unwrap()), ["2", "3"]);
    assert_eq!((link.stanzas(), link.bytes()), (0, 0));
}

#[test]
fn new_stream_resets_the_ack_count_and_keeps_unacknowledged_stanzas() {
    let mut link = link(&["1", "2"]);
    link.write(|_| true, |_| true, Moment::now());
    link.acknowledge(1);
    link.attach_stream(None, 0);
    link.write(|_| true, |_| true, Moment::now());
    assert_eq!(ids(&link.acknowledge(1).unwrap()), ["2"]);
    let mut link = self::link(&["1", "2"]);
    link.write(|_| true, |_| true, Moment::now());
    assert_eq!(ids(&link.take_all()), ["1", "2"]);
}

#[test]
fn ack_count_continues_when_a_link_reuses_a_stream_xep0198_s4() {
    let mut link = link(&["1", "2"]);
    link.attach_stream(None, 5);
    link.write(|_| true, |_| true, Moment::now());
    assert_eq!(ids(&link.acknowledge(6).unwrap()), ["1"]);
    assert_eq!((link.acknowledged(), link.written()), (6, 7));
    assert!(link.acknowledge(8).is_none());
}

#[test]
fn stanza_that_repeatedly_causes_stream_errors_bounces_alone() {
    let mut link = link(&["1", "2", "3"]);
    link.write(|_| true, |_| true, Moment::now());
    link.acknowledge(1);
    assert!(
        link.record_stream_error().is_none(),
        "one error does not blame the stanza"
    );
    link.attach_stream(None, 0);
    link.write(|_| true, |_| true, Moment::now());
    assert_eq!(ids(link.record_stream_error().as_slice()), ["2"]);
    link.attach_stream(None, 0);
    link.write(|_| true, |_| true, Moment::now());
    assert_eq!(ids(&link.acknowledge(1).unwrap()), ["3"]);
    assert_eq!((link.stanzas(), link.bytes()), (0, 0));
}

/// Creates a queue of messages whose bodies have these sizes. Each message's id is its index in `sizes`.
fn link_with_sizes(sizes: &[usize], is_managed: bool) -> RemoteServerQueue {
    let mut link = link(&[]);
    link.has_stream_management = is_managed;
    for (id, size) in sizes.iter().enumerate() {
        let body = rookery_xml::Element::new("body", "jabber:client").with_text("x".repeat(*size));
        let stanza = Stanza::message(MessageType::Chat).with_id(id.to_string());
        let outward = ServiceStanza::new(stanza.with_payload(body), None, None);
        link.push(outward, Moment::now());
    }
    link
}

/// Serialises all stanzas that the queue is ready to send. Returns the number of ack requests in the output, and the
/// ids of the stanzas rejected as too large.
fn write_all(link: &mut RemoteServerQueue) -> (usize, Vec<String>) {
    let pieces: Vec<_> = (0..8)
        .map(|_| link.write(|_| true, |_| true, Moment::now()))
        .collect();
    let bytes = pieces.iter().flat_map(|piece| piece.bytes.clone());
    let text = String::from_utf8(bytes.collect()).unwrap();
    let refused = pieces.iter().flat_map(|piece| ids(&piece.too_large));
    (text.matches("<r ").count(), refused.collect())
}

#[test]
fn an_ack_before_a_large_stanza_identifies_it_and_its_size_is_remembered() {
    let mut link = link_with_sizes(&[1, 1, 200_000, 1, 200_000, 1], true);
    assert_eq!(write_all(&mut link), (2, vec![]));
    assert!(link.take_too_large(Moment::now()).is_none());
    link.acknowledge(2);
    let (refused, through) = link.take_too_large(Moment::now()).unwrap();
    assert_eq!((ids(&[refused]), through.len()), (vec!["2".to_owned()], 0));
    link.attach_stream(None, 0);
    assert_eq!(write_all(&mut link).1, ["4"]);
    assert_eq!(ids(&link.acknowledge(2).unwrap()), ["3", "5"]);
    assert_eq!((link.stanzas(), link.bytes()), (0, 0));
}

#[test]
fn without_acks_a_large_stanza_is_held_for_a_stream_error() {
    let mut link = link_with_sizes(&[1, 20_000, 150_000, 1, 200_000, 1], false);
    write_all(&mut link);
    assert!(link.flush(Moment::now()).is_empty());
    let (refused, through) = link.take_too_large(Moment::now()).unwrap();
    assert_eq!(
        [ids(&[refused]), ids(&through)],
        [vec!["2"], vec!["0", "1"]]
    );
    assert_eq!(write_all(&mut link), (0, vec!["4".to_owned()]));
    assert_eq!(ids(&link.flush(Moment::now())), ["3", "5"]);
    assert_eq!((link.stanzas(), link.bytes()), (0, 0));
}

#[test]
fn a_slow_peer_may_reject_a_stanza_after_a_minute() {
    let mut link = link_with_sizes(&[1, 261_900, 1], false);
    let later = Moment::now() + Duration::from_secs(80);
    write_all(&mut link);
    link.flush(Moment::now());
    assert!(link.flush(later).is_empty());
    let (refused, through) = link.take_too_large(later).unwrap();
    assert_eq!([ids(&[refused]), ids(&through)], [["1"], ["0"]]);
    assert_eq!(ids(&link.take_all()), ["2"]);
}

#[test]
fn only_a_late_error_resends_an_earlier_large_stanza() {
    for (seconds, is_flushed, resent) in [
        (0, true, &["4"][..]),
        (10, true, &["1", "2", "4"]),
        (10, false, &["1", "2", "4"]),
    ] {
        let mut link = link_with_sizes(&[1, 150_000, 1, 200_000, 1], false);
        write_all(&mut link);
        link.flush(Moment::now());
        let now = link.held_until().unwrap();
        link.flush(now);
        link.write(|_| true, |_| true, now);
        write_all(&mut link);
        if is_flushed {
            link.flush(now);
        }
        let (refused, _) = link
            .take_too_large(now + Duration::from_secs(seconds))
            .unwrap();
        assert_eq!(ids(&[refused]), ["3"]);
        assert_eq!(ids(&link.take_all()), resent);
    }
}

#[test]
fn held_stanzas_are_released_on_timeout_or_at_the_limit() {
    let mut link = link_with_sizes(&[150_000, 1, 200_000], false);
    write_all(&mut link);
    assert!(link.flush(Moment::now()).is_empty());
    assert!(link.flush(link.held_until().unwrap()).is_empty());
    assert_eq!(link.probably_delivered(), 2);
    assert_eq!(ids(&link.flush(link.held_until().unwrap())), ["0", "1"]);
    let mut sizes = vec![1; MAX_HELD_STANZAS + 1];
    sizes[0] = 20_000;
    let mut link = link_with_sizes(&sizes, false);
    write_all(&mut link);
    assert_eq!(link.flush(Moment::now()).len(), sizes.len());
}

#[test]
fn after_a_stream_error_each_unacknowledged_stanza_gets_an_ack_request() {
    let mut link = link_with_sizes(&[1, 1, 1, 1], true);
    assert_eq!(write_all(&mut link).0, 0);
    assert!(link.record_stream_error().is_none());
    link.attach_stream(None, 0);
    assert_eq!(write_all(&mut link).0, 3);
}

#[test]
fn unauthenticated_domain_does_not_block_other_domains_xep0220_s2_6() {
    let mut link = RemoteServerQueue::new(Moment::now());
    for (id, from) in [("1", "a.example"), ("2", "b.example"), ("3", "a.example")] {
        let stanza = Stanza::message(MessageType::Chat).with_id(id);
        let stanza = stanza.with_from(Jid::parse(from).unwrap());
        let outward = ServiceStanza::new(stanza, None, None);
        link.push(outward, Moment::now());
    }
    let piece = link.write(|domain| domain == "a.example", |_| true, Moment::now());
    assert!(piece.unauthenticated.into_iter().eq(["b.example"]));
    assert_eq!(ids(&link.acknowledge(2).unwrap()), ["1", "3"]);
    assert_eq!(ids(&link.take_from_domain("b.example")), ["2"]);
    assert_eq!((link.stanzas(), link.bytes()), (0, 0));
}

#[test]
fn a_queued_room_message_is_returned_to_the_node_that_resent_it() {
    use rookery_delivery::{NodeId, SenderCredit, StanzaAndByteCount, StanzaSourceNode};
    use rookery_stanza::payload::stanza_id::StanzaId;
    use rookery_stanza::{BareJid, StoredMessageId};

    let room = BareJid::parse("hall@rooms.example").unwrap();
    let message = |node, order, to| {
        let mut stanza = Stanza::message(MessageType::Groupchat).with_to(Jid::parse(to).unwrap());
        StanzaId::add(&mut stanza, StoredMessageId::from_halves(order, 1), &room);
        let load = StanzaAndByteCount::default();
        let permit = SenderCredit::new(load).take(load, Moment::now().into_std());
        let source = StanzaSourceNode::Node {
            node: NodeId(node),
            number: order,
            item: 0,
        };
        ServiceStanza {
            source,
            ..ServiceStanza::new(stanza, None, Some(permit))
        }
    };
    let mut link = link(&[]);
    for (order, to) in [
        (1, "a@far.example"),
        (2, "b@far.example"),
        (2, "a@far.example"),
    ] {
        link.push(message(1, order, to), Moment::now());
    }
    link.adopt_original(&mut message(2, 2, "a@far.example"));
    let nodes = link.take_unstarted().into_iter().map(|it| it.source.node());
    assert!(nodes.eq([1, 1, 2].map(|it| Some(NodeId(it)))));
}

#[test]
fn only_a_link_that_has_written_nothing_gives_its_stanzas_to_the_next_owner() {
    let with_permit = || {
        let (mut link, load) = (link(&[]), rookery_delivery::StanzaAndByteCount::default());
        let permit = rookery_delivery::SenderCredit::new(load).take(load, Moment::now().into_std());
        let stanza = Stanza::message(MessageType::Chat).with_id("1");
        link.push(
            ServiceStanza::new(stanza, None, Some(permit)),
            Moment::now(),
        );
        link
    };
    let mut connecting = with_permit();
    assert_eq!(ids(&connecting.take_unstarted()), ["1"]);
    assert_eq!((connecting.stanzas(), connecting.bytes()), (0, 0));
    let mut writing = with_permit();
    writing.write(|_| true, |_| true, Moment::now());
    assert!(writing.take_unstarted().is_empty());
    assert!(link(&["settled"]).take_unstarted().is_empty());
}
