//! Tests of stream management, one for each rule of XEP-0198. The property tests are in `model.rs`.

mod model;
mod record;

use std::time::Duration;

use rookery_delivery::UndeliveredStanzaRecovery;
use rookery_stanza::{IqType, MessageType, Stanza, StoredMessageId, ns};
use tokio::time::Instant;

use super::*;

/// Builds a chat message whose id is `number`. If `position` is set, the message counts as stored at that position of
/// the message log.
fn delivery(number: u64, position: Option<u64>) -> SessionDelivery {
    let mut delivery =
        SessionDelivery::from(Stanza::message(MessageType::Chat).with_id(number.to_string()));
    delivery.recovery = position.map_or(UndeliveredStanzaRecovery::Session, |order| {
        UndeliveredStanzaRecovery::Log(StoredMessageId::from_halves(order, 0))
    });
    delivery
}

fn offer(max: u32) -> SmResumptionOffer {
    SmResumptionOffer {
        id: ResumptionId::new("some-long-sm-id"),
        max,
        location: None,
    }
}

/// Stream management that is enabled and can be resumed for 300 seconds.
fn enabled() -> StreamManagement {
    let mut management = StreamManagement::default();
    let resume = SmEnableRequest {
        resume: true,
        max: None,
    };
    management.enable(resume, true, Some(offer(300)));
    management
}

/// Creates a stream management state that has sent `count` stored messages, numbered from 1. The client has
/// acknowledged none of them.
fn with_queue(count: u64) -> StreamManagement {
    let mut management = enabled();
    for number in 1..=count {
        management.sent(&delivery(number, Some(number)), 1000 + number);
    }
    management
}

/// Renders stream management actions as text, for assertions.
fn shown(effects: &[StreamManagementEffect]) -> Vec<String> {
    let show = |effect: &StreamManagementEffect| match effect {
        StreamManagementEffect::Reply(reply) => {
            String::from_utf8(reply.to_element().to_bytes(ns::STREAM_MANAGEMENT).to_vec()).unwrap()
        }
        StreamManagementEffect::Confirmed(stanzas) => {
            format!("confirmed {}", ids(stanzas).join(" "))
        }
        StreamManagementEffect::Fail(error) => {
            String::from_utf8(error.to_bytes().to_vec()).unwrap()
        }
    };
    effects.iter().map(show).collect()
}

fn ids(stanzas: &[UnacknowledgedStanza]) -> Vec<&str> {
    stanzas
        .iter()
        .map(|stanza| stanza.delivery.stanza.id.as_deref().unwrap())
        .collect()
}

const UNEXPECTED: &str =
    "<failed><unexpected-request xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></failed>";

#[test]
fn client_enables_after_binding_s3() {
    let mut management = StreamManagement::default();
    let early = management.enable(SmEnableRequest::default(), false, Some(offer(300)));
    assert_eq!(shown(&early), [UNEXPECTED]);
    assert!(!management.is_enabled());
    let enabled = management.enable(SmEnableRequest::default(), true, Some(offer(300)));
    assert_eq!(
        shown(&enabled),
        ["<enabled/>"],
        "it did not ask for resumption"
    );
    assert_eq!(management.id(), None);
}

#[test]
fn a_second_enable_ends_the_stream_s3() {
    let mut management = enabled();
    let effects = management.enable(SmEnableRequest::default(), true, None);
    assert_eq!(
        shown(&effects),
        [
            UNEXPECTED,
            "<stream:error><policy-violation xmlns='urn:ietf:params:xml:ns:xmpp-streams'/>\
             <text xmlns='urn:ietf:params:xml:ns:xmpp-streams' xml:lang='en'>\
             stream management is enabled already</text></stream:error>"
        ]
    );
}

#[test]
fn the_resumption_timeout_is_the_lower_of_requested_and_offered_s3() {
    let granted = |asked, offered| {
        let mut management = StreamManagement::default();
        let enable = SmEnableRequest {
            resume: true,
            max: asked,
        };
        shown(&management.enable(enable, true, offered)).concat()
    };
    let of = |max| format!("<enabled id='some-long-sm-id' resume='true' max='{max}'/>");
    assert_eq!(granted(None, Some(offer(300))), of(300));
    assert_eq!(granted(Some(60), Some(offer(300))), of(60));
    assert_eq!(granted(Some(900), Some(offer(300))), of(300));
    assert_eq!(granted(None, None), "<enabled/>");
}

#[test]
fn an_extension_only_lengthens_the_resumption_timeout() {
    let mut management = enabled();
    for (asked, max) in [(0, 300), (86_400, 86_400), (600, 86_400)] {
        management.extend(asked);
        assert_eq!(management.max(), Some(max));
    }
    let mut not_resumable = StreamManagement::default();
    not_resumable.enable(SmEnableRequest::default(), true, Some(offer(300)));
    not_resumable.extend(86_400);
    assert_eq!(not_resumable.max(), None);
}

#[test]
fn nothing_is_acknowledged_before_enable_s4() {
    let mut management = StreamManagement::default();
    assert_eq!(management.received(), None);
    let unexpected = SmServerElement::Failed(SmFailure::OUT_OF_ORDER);
    assert_eq!(management.on_ack_request(), Some(unexpected));
    assert_eq!(shown(&management.on_ack(0, Instant::now())), [UNEXPECTED]);
    management.sent(&delivery(1, Some(1)), 0);
    assert_eq!(management.flushed(Instant::now()), None);
    assert_eq!(management.unacknowledged_size(), (0, 0));
    assert!(!management.detach(0));
}

#[test]
fn counts_start_at_enable_s4() {
    let mut management = StreamManagement::default();
    management.sent(&delivery(1, Some(1)), 0);
    management.received();
    management.enable(SmEnableRequest::default(), true, None);
    assert_eq!(management.received(), Some(1));
    management.settled(1);
    assert_eq!(management.on_ack_request(), Some(SmServerElement::Ack(1)));
    management.sent(&delivery(2, Some(2)), 0);
    assert_eq!(
        shown(&management.on_ack(1, Instant::now())),
        ["confirmed 2"]
    );
}

#[test]
fn an_ack_is_sent_when_the_requested_stanzas_are_settled_s4() {
    let mut management = enabled();
    let first = management.received().unwrap();
    let second = management.received().unwrap();
    assert_eq!(management.on_ack_request(), None);
    assert_eq!(management.settled(second), None);
    assert_eq!(management.settled(first), Some(SmServerElement::Ack(2)));
}

#[test]
fn client_confirms_in_order_s4() {
    let mut management = with_queue(4);
    let now = Instant::now();
    assert_eq!(shown(&management.on_ack(2, now)), ["confirmed 1 2"]);
    assert_eq!(shown(&management.on_ack(2, now)), [""; 0], "same count");
    assert_eq!(shown(&management.on_ack(1, now)), [""; 0], "lower count");
    assert_eq!(shown(&management.on_ack(4, now)), ["confirmed 3 4"]);
    assert_eq!(management.unacknowledged_size(), (0, 0));
}

#[test]
fn a_count_that_is_too_high_ends_the_stream_s6() {
    for (handled, sent) in [(10, 8), (9, 8), (u32::MAX, 8), (1 << 31, 8), (1, 0)] {
        let mut management = with_queue(sent);
        let effects = shown(&management.on_ack(handled, Instant::now()));
        assert_eq!(
            effects,
            [format!(
                "<stream:error><undefined-condition xmlns='urn:ietf:params:xml:ns:xmpp-streams'/>\
                 <text xmlns='urn:ietf:params:xml:ns:xmpp-streams' xml:lang='en'>\
                 you acknowledged {handled} stanzas, but only {sent} were sent</text>\
                 <handled-count-too-high xmlns='urn:xmpp:sm:3' h='{handled}' send-count='{sent}'/></stream:error>"
            )]
        );
        assert_eq!(
            management.into_unacknowledged().len() as u64,
            sent,
            "nothing counts as delivered"
        );
    }
}

#[test]
fn malformed_elements_get_errors_s6() {
    let bad_request = "<failed><bad-request xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></failed>";
    for error in [SmElementError::Enable, SmElementError::Resume] {
        assert_eq!(shown(&[StreamManagement::malformed(error)]), [bad_request]);
    }
    let fatal = shown(&[StreamManagement::malformed(SmElementError::Ack)]).concat();
    assert!(fatal.starts_with("<stream:error><invalid-xml "));
}

#[test]
fn server_sends_one_ack_request_at_a_time_after_logged_messages_s8_2() {
    let now = Instant::now();
    let mut management = enabled();
    management.sent(&delivery(1, None), 0);
    assert_eq!(management.flushed(now), None, "not a logged message");
    management.sent(&delivery(2, Some(1)), 0);
    assert_eq!(management.flushed(now), Some(SmServerElement::AckRequest));
    management.sent(&delivery(3, Some(2)), 0);
    assert_eq!(management.flushed(now), None, "one request is open");
    assert_eq!(
        shown(&management.on_ack(2, now)),
        ["confirmed 1 2", "<r/>"],
        "the last stanza was sent after the request"
    );
    assert_eq!(shown(&management.on_ack(3, now)), ["confirmed 3"]);
    assert_eq!(management.deadline(), None);
}

#[test]
fn server_requests_an_ack_after_32_unlogged_stanzas() {
    let mut management = enabled();
    let now = Instant::now();
    for number in 1..32 {
        management.sent(&delivery(number, None), 0);
        assert_eq!(management.flushed(now), None);
    }
    management.sent(&delivery(32, None), 0);
    assert_eq!(management.flushed(now), Some(SmServerElement::AckRequest));
}

#[test]
fn a_partial_ack_is_followed_by_a_delayed_ack_request() {
    let now = Instant::now();
    let mut management = with_queue(3);
    management.flushed(now);
    assert_eq!(shown(&management.on_ack(1, now)), ["confirmed 1"]);
    let again = now + Duration::from_secs(10);
    assert_eq!(management.deadline(), Some(again));
    assert_eq!(management.due(now), AckTimerAction::Nothing);
    assert_eq!(management.due(again), AckTimerAction::RequestAck);
}

#[test]
fn an_unanswered_ack_request_times_out_the_connection() {
    let now = Instant::now();
    let mut management = with_queue(1);
    management.flushed(now);
    let late = now + Duration::from_secs(60);
    assert_eq!(management.deadline(), Some(late));
    assert_eq!(
        management.due(now + Duration::from_millis(59_999)),
        AckTimerAction::Nothing
    );
    assert_eq!(management.due(late), AckTimerAction::TimedOut);
    assert!(management.detach(5_000));
    assert_eq!(management.deadline(), None);
    assert_eq!(management.expires(), Some(305_000));
}

#[test]
fn queue_has_bounds_of_stanzas_and_bytes() {
    let limits = StreamManagementLimits {
        stanzas: 3,
        bytes: 1000,
        ..StreamManagementLimits::default()
    };
    let mut management = enabled().with_limits(limits);
    let large =
        || SessionDelivery::from(Stanza::message(MessageType::Chat).with_id("x".repeat(2000)));
    let batch = |count: u64| {
        (0..count)
            .map(|number| delivery(number, None))
            .collect::<Vec<_>>()
    };
    assert!(
        management.has_room(&[large()]),
        "an empty queue takes everything"
    );
    management.sent(&delivery(1, None), 0);
    assert!(management.has_room(&batch(2)));
    assert!(!management.has_room(&batch(3)));
    assert!(!management.has_room(&[large()]));
    assert_eq!(management.unacknowledged_size().0, 1);
}

#[test]
fn stanzas_queued_before_enable_are_resent_first_rfc6120_s10_1() {
    let mut management = enabled();
    for number in [3, 4, 1, 2] {
        management.sent(&delivery(number, None), 0);
    }
    management.detach(0);
    management.put_first(2);
    assert_eq!(management.resume(0).unwrap().to_resend.len(), 4);
    let confirmed = management.on_ack(4, Instant::now());
    assert_eq!(shown(&confirmed), ["confirmed 1 2 3 4"]);
}

#[test]
fn resumption_keeps_counts_and_resends_unacknowledged_stanzas_s5() {
    let mut management = with_queue(4);
    let number = management.received().unwrap();
    management.settled(number);
    management.detach(0);
    let resumed = management.resume(2).unwrap();
    assert_eq!(
        shown(&[StreamManagementEffect::Reply(resumed.reply)]),
        ["<resumed h='1' previd='some-long-sm-id'/>"]
    );
    assert_eq!(ids(&resumed.confirmed), ["1", "2"]);
    let again = resumed
        .to_resend
        .iter()
        .map(|delivery| delivery.stanza.id.as_deref());
    assert_eq!(again.collect::<Vec<_>>(), [Some("3"), Some("4")]);
    let mut late = resumed.to_resend.iter().map(|delivery| &delivery.stanza);
    assert!(
        late.all(|stanza| stanza.has("delay", ns::DELAY)),
        "{:?}",
        resumed.to_resend
    );
    assert_eq!(management.expires(), None, "it has a connection");
    assert_eq!(
        management.unacknowledged_size().0,
        2,
        "they are not acknowledged yet"
    );
    assert_eq!(
        shown(&management.on_ack(4, Instant::now())),
        ["confirmed 3 4"]
    );
}

#[test]
fn resumption_waits_for_stanzas_of_the_former_connection() {
    let mut management = enabled();
    let number = management.received().unwrap();
    management.detach(0);
    assert_eq!(
        management.resume(0).unwrap_err(),
        SmResumeError::Unsettled(1)
    );
    management.settled(number);
    assert!(management.resume(0).is_ok());
}

#[test]
fn resumption_with_too_high_a_count_leaves_the_session_resumable_s6() {
    let mut management = with_queue(2);
    management.detach(0);
    let error = management.resume(3).unwrap_err();
    assert_eq!(
        error,
        SmResumeError::TooHigh(HandledCountTooHigh {
            handled: 3,
            sent: 2
        })
    );
    assert_eq!(management.expires(), Some(300_000));
    assert!(management.resume(2).is_ok());
}

#[test]
fn a_stream_enabled_without_resumption_cannot_be_resumed_s5() {
    let mut management = StreamManagement::default();
    assert_eq!(
        management.resume(0).unwrap_err(),
        SmResumeError::NotResumable
    );
    management.enable(SmEnableRequest::default(), true, None);
    assert!(!management.detach(0));
    assert_eq!(
        management.resume(0).unwrap_err(),
        SmResumeError::NotResumable
    );
}

#[test]
fn unacknowledged_stanzas_are_returned_with_their_first_send_time_s4() {
    let mut management = with_queue(3);
    management.on_ack(1, Instant::now());
    let left = management.into_unacknowledged();
    assert_eq!(ids(&left), ["2", "3"]);
    assert_eq!(
        left.iter().map(|stanza| stanza.sent).collect::<Vec<_>>(),
        [1002, 1003]
    );
}

#[test]
fn an_answered_iq_request_is_not_bounced_when_the_session_ends_rfc6120_s8_2_3() {
    let ask = |id: &str| {
        let mut request = Stanza::iq(IqType::Get, id);
        request.from = Some("romeo@example.net/orchard".parse().unwrap());
        request
    };
    let mut management = enabled();
    for id in ["one", "two", "one"] {
        management.sent(&ask(id).into(), 1);
    }
    management.on_iq_response(&ask("one").result_reply(None));
    // An IQ response with the same id but to another requester must not count: ids are unique only per requester.
    let mut another = ask("two").result_reply(None);
    another.to = Some("nurse@example.net/orchard".parse().unwrap());
    management.on_iq_response(&another);
    let left = management.into_unacknowledged();
    let missed = left
        .iter()
        .map(|one| !one.delivery.recovery.is_copy())
        .collect::<Vec<_>>();
    assert_eq!(missed, [false, true, true]);
}
