//! Tests of connections and sessions over real sockets, with fake account actors.

mod fixture;
mod scram;
mod session_transfer;
mod stream_management;

use std::time::Duration;

use fixture::{Event, Fixture};
use rookery_delivery::{
    BatchRejectReason, SessionCloseReason, SessionDelivery, UndeliveredStanzaRecovery,
};
use rookery_stanza::{MessageType, Stanza, StoredMessageId};
use rookery_xml::Element;

fn chat(id: &str, size: usize) -> SessionDelivery {
    let body = Element::new("body", "jabber:client").with_text("x".repeat(size));
    Stanza::message(MessageType::Chat)
        .with_id(id)
        .with_payload(body)
        .into()
}

#[test]
fn stanzas_reach_the_home_in_order_with_from_stamped() {
    let fixture = Fixture::start(|_| {});
    let mut client = fixture.client();
    let jid = client.log_in();
    for id in 0..500 {
        client.send(&format!(
            "<message to='juliet@localhost' id='{id}'><body>hi</body></message>"
        ));
    }
    let mut next = 0;
    while next < 500 {
        let Event::Submitted(stanzas) = fixture.event() else {
            continue;
        };
        for stanza in stanzas {
            assert_eq!(stanza.id.as_deref(), Some(next.to_string().as_str()));
            assert_eq!(stanza.from.as_ref().unwrap().as_str(), jid);
            next += 1;
        }
    }
}

#[test]
fn undelivered_stanzas_are_returned_in_order_after_a_reset() {
    let fixture = Fixture::start(|_| {});
    let mut client = fixture.client();
    client.log_in();
    let port = fixture.port();
    // Send more than the kernel's socket buffers hold, but stay within the session's output limit.
    let sent =
        (0..30_u32).take_while(|id| port.deliver(vec![chat(&id.to_string(), 200_000)]).is_ok());
    let sent: Vec<_> = sent.collect();
    assert!(sent.len() > 10);
    client.reset();
    let undelivered = fixture.undelivered();
    let ids: Vec<u32> = undelivered
        .iter()
        .filter_map(|delivery| delivery.stanza.id.as_deref()?.parse().ok())
        .collect();
    assert_eq!(ids.last(), sent.last());
    assert!(
        ids.is_sorted() && ids.windows(2).all(|pair| pair[1] == pair[0] + 1),
        "{ids:?}"
    );
}

#[test]
fn slow_reader_is_closed_with_policy_violation_at_its_budget() {
    let fixture = Fixture::start(|config| config.session.max_outgoing_bytes = 1_000_000);
    let mut client = fixture.client();
    client.log_in();
    let port = fixture.port();
    let mut taken = 0;
    while port.deliver(vec![chat("m", 100_000)]).is_ok() {
        taken += 1;
        assert!(taken < 1_000, "the budget is not enforced");
    }
    let read = client
        .read_until("policy-violation")
        .matches("id='m'")
        .count();
    drop(client);
    let undelivered = fixture.undelivered().len();
    // No stanza may be lost: each is read by the client or handed back as undelivered. One that was still being written
    // may be both.
    assert!(
        undelivered <= taken && read + undelivered >= taken,
        "{read}, {undelivered} of {taken}"
    );
}

#[test]
fn replaced_session_ends_immediately_with_conflict_s7_7_2_2() {
    let fixture = Fixture::start(|_| {});
    let mut client = fixture.client();
    client.log_in();
    let port = fixture.port();
    port.close(SessionCloseReason::Conflict);
    // The client does not close its side, and the server must not wait for it.
    assert!(fixture.undelivered().is_empty());
    let rest = client.read_until("</stream:stream>");
    assert!(
        rest.contains("<conflict xmlns='urn:ietf:params:xml:ns:xmpp-streams'/>"),
        "{rest}"
    );
}

#[test]
fn pending_stanzas_are_flushed_on_shutdown() {
    let fixture = Fixture::start(|_| {});
    let mut client = fixture.client();
    client.log_in();
    let port = fixture.port();
    port.deliver(vec![chat("last", 10)]).unwrap();
    port.close(SessionCloseReason::SystemShutdown);
    let rest = client.read_until("</stream:stream>");
    assert!(rest.contains("<body>"), "{rest}");
    assert!(rest.contains("<system-shutdown xmlns='urn:ietf:params:xml:ns:xmpp-streams'/>"));
}

#[test]
fn stanzas_are_still_accepted_after_system_shutdown_s4_4() {
    let fixture = Fixture::start(|_| {});
    let mut client = fixture.client();
    client.log_in();
    fixture.port().close(SessionCloseReason::SystemShutdown);
    client.read_until("</stream:stream>");
    client.send("<message id='last'><body>bye</body></message></stream:stream>");
    fixture.wait_for(|event| matches!(event, Event::Submitted(_)).then_some(()));
}

#[test]
fn unbound_clients_get_system_shutdown_s4_9_3_18() {
    let fixture = Fixture::start(|_| {});
    let (mut stranger, mut unbound) = (fixture.client(), fixture.client());
    stranger.open();
    unbound.open();
    unbound.authenticate();
    unbound.open();
    fixture.stop();
    for mut client in [stranger, unbound] {
        let rest = client.read_until("</stream:stream>");
        assert!(rest.contains("<system-shutdown "), "{rest}");
        client.send("</stream:stream>");
        assert!(client.is_closed());
    }
}

#[test]
fn input_is_processed_after_a_large_output_backlog_drains() {
    let fixture = Fixture::start(|config| config.session.max_outgoing_bytes = 64_000_000);
    let mut client = fixture.client();
    client.log_in();
    let port = fixture.port();
    for round in 0..5_usize {
        // Send far more than the socket buffers hold. The size of the last write differs in each round.
        let much = (0..120)
            .map(|_| chat("much", 100_000 + round * 300))
            .chain([chat("end", 1)]);
        port.deliver(much.collect()).unwrap();
        client.send(&format!("<message id='{round}'><body>hi</body></message>"));
        client.read_until("id='end' type='chat'><body>x</body></message>");
        let received = fixture.wait_for(|event| match event {
            Event::Submitted(stanzas) => stanzas.first().and_then(|stanza| stanza.id.clone()),
            _ => None,
        });
        assert_eq!(*received, *round.to_string());
    }
}

#[test]
fn unread_error_replies_pause_reading_from_the_client() {
    let fixture = Fixture::start(|_| {});
    let mut client = fixture.client();
    client.log_in();
    client.set_write_timeout(Duration::from_secs(1));
    // Use an invalid recipient, so that each short stanza causes a much longer error reply.
    let faults = "<message to='@'/>".repeat(4_000);
    let mut sent = 0;
    while client.try_send(&faults) {
        sent += 1;
        assert!(
            sent < 2_000,
            "the server read 136 MB and buffered the replies"
        );
    }
}

#[test]
fn last_stanza_is_submitted_before_the_session_ends() {
    let fixture = Fixture::start(|_| {});
    let mut client = fixture.client();
    client.log_in();
    client.send("<message id='last'><body>bye</body></message></stream:stream>");
    let last = fixture.wait_for(|event| match event {
        Event::Submitted(stanzas) => stanzas.first().and_then(|stanza| stanza.id.clone()),
        Event::Unbound(_) => panic!("the session ended first"),
        _ => None,
    });
    assert_eq!(&*last, "last");
    assert!(fixture.undelivered().is_empty());
}

#[test]
fn resource_is_kept_until_the_last_stanzas_are_settled_or_overdue() {
    for is_settled in [true, false] {
        let fixture = Fixture::start(|_| {});
        fixture.hold_permits();
        let mut client = fixture.client();
        client.log_in();
        client.send("<message><body>bye</body></message></stream:stream>");
        fixture.wait_for(|event| matches!(event, Event::Submitted(_)).then_some(()));
        assert!(fixture.is_quiet_for(Duration::from_millis(200)));
        if is_settled {
            fixture.release_permits();
        }
        assert!(fixture.undelivered().is_empty());
    }
}

#[test]
fn ended_session_rejects_further_deliveries_s10_1() {
    let fixture = Fixture::start(|_| {});
    let mut client = fixture.client();
    client.log_in();
    let port = fixture.port();
    client.send("</stream:stream>");
    assert!(fixture.undelivered().is_empty());
    // An ended session must reject the stanza. Otherwise it would hand the stanza back late, and newer ones would
    // overtake it.
    let refused = port.deliver(vec![chat("late", 1)]).unwrap_err();
    assert_eq!(refused.why, BatchRejectReason::Gone);
}

#[test]
fn socket_is_closed_after_the_client_closes_its_stream_s4_4() {
    let fixture = Fixture::start(|_| {});
    let mut client = fixture.client();
    client.log_in();
    client.send("</stream:stream>");
    client.read_until("</stream:stream>");
    assert!(client.is_closed());
}

#[test]
fn stream_error_reaches_a_client_despite_unread_input_s4_9() {
    let fixture = Fixture::start(|_| {});
    let mut client = fixture.client();
    client.log_in();
    let padding = " ".repeat(1024 * 1024);
    client.send(&format!("<unknown/></stream:stream>{padding}"));
    let rest = client.read_until("</stream:stream>");
    assert!(rest.contains("<unsupported-stanza-type "), "{rest}");
    let end = client.read_to_end();
    assert!(end.is_ok(), "the connection was reset: {end:?}");
}

#[test]
fn logged_messages_are_confirmed_once_written_to_the_socket() {
    let fixture = Fixture::start(|_| {});
    let mut client = fixture.client();
    client.log_in();
    let port = fixture.port();
    let rows = [3, 4].map(|order| StoredMessageId::from_halves(order, 0));
    let deliveries = rows.map(|row| SessionDelivery {
        recovery: UndeliveredStanzaRecovery::Log(row),
        ..chat("m", 5)
    });
    port.deliver(deliveries.into()).unwrap();
    let confirmed = fixture.wait_for(|event| match event {
        Event::Confirmed(rows) => Some(rows),
        _ => None,
    });
    assert_eq!(confirmed, rows);
    client.read_until("</message><message");
}

#[test]
fn in_flight_stanza_limit_pauses_reading_from_the_client() {
    let fixture = Fixture::start(|config| config.session.max_in_flight_stanzas = 10);
    fixture.hold_permits();
    let mut client = fixture.client();
    client.log_in();
    client.set_write_timeout(Duration::from_millis(200));
    let stanza = format!("<message><body>{}</body></message>", "x".repeat(9_000));
    let mut written = 0;
    while client.try_send(&stanza) {
        written += 1;
        assert!(written < 10_000, "TCP never pushes back");
    }
    let before = fixture.submitted();
    assert!(before < written, "{before} of {written} were read");
    fixture.release_permits();
    fixture.wait_for(|event| matches!(event, Event::Submitted(_)).then_some(()));
}

#[test]
fn resource_bound_after_a_disconnect_is_released() {
    let fixture = Fixture::start(|config| config.stream.negotiation_timeout_seconds = 3);
    fixture.hold_binds();
    let mut client = fixture.client();
    client.request_bind();
    fixture.port();
    client.reset();
    fixture.wait_for_no_connections();
    fixture.release_binds();
    assert!(fixture.undelivered().is_empty());
}

#[test]
fn orderly_tcp_close_is_not_counted_as_a_reset() {
    let fixture = Fixture::start(|_| {});
    let mut client = fixture.client();
    client.log_in();
    let secured = "sessions_by_security{channel_binding=\"none\",mechanism=\"ANONYMOUS\",tls_version=\"none\"}";
    assert_eq!(fixture.metric(secured), 1);
    drop(client);
    assert!(fixture.undelivered().is_empty());
    fixture.wait_for_no_connections();
    fixture.wait_for_metric(secured, 0);
    let closed = |reason: &str| {
        fixture.metric(&format!(
            "connections_closed_total{{listener=\"c2s\",reason=\"{reason}\"}}"
        ))
    };
    assert_eq!((closed("client"), closed("tcp_reset")), (1, 0));
    assert_eq!(fixture.metric("connections{listener=\"c2s\"}"), 0);
}

#[test]
fn in_flight_byte_limit_pauses_reading_from_the_client() {
    let fixture = Fixture::start(|config| config.session.max_in_flight_bytes = 100_000);
    fixture.hold_permits();
    let mut client = fixture.client();
    client.log_in();
    client.set_write_timeout(Duration::from_millis(200));
    let stanza = format!("<message><body>{}</body></message>", "x".repeat(200_000));
    let mut written = 0;
    while client.try_send(&stanza) {
        written += 1;
        assert!(written < 500, "TCP never pushes back");
    }
    let before = fixture.submitted();
    assert!(before < written, "{before} of {written} were read");
    fixture.release_permits();
    fixture.wait_for(|event| matches!(event, Event::Submitted(_)).then_some(()));
}

#[test]
fn more_connections_than_allowed_are_closed() {
    let fixture = Fixture::start(|config| config.limits.unauthenticated_per_address = 2);
    let mut clients = [fixture.client(), fixture.client()];
    for client in &mut clients {
        client.open();
    }
    let mut third = fixture.client();
    let reply = third.read_until("</stream:stream>");
    assert!(reply.contains("<resource-constraint "), "{reply}");
    assert!(third.is_closed());
    clients[0].authenticate();
    let mut fourth = fixture.client();
    fourth.open();
}

#[test]
fn node_that_is_short_of_memory_rejects_connections_and_logins_s4_9_3_17() {
    let fixture = Fixture::start(|_| {});
    let (mut inside, mut halfway) = (fixture.client(), fixture.client());
    inside.log_in();
    halfway.open();
    fixture.set_short_of_memory(true);
    let mut outside = fixture.client();
    halfway.send("<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='ANONYMOUS'/>");
    for client in [&mut outside, &mut halfway] {
        let reply = client.read_until("</stream:stream>");
        assert!(reply.contains("<resource-constraint "), "{reply}");
    }
    let rejected = "connections_rejected_total{listener=\"c2s\",reason=\"memory\"}";
    assert_eq!(fixture.metric(rejected), 1);
    inside.send("<message id='on'><body>hi</body></message>");
    fixture.wait_for(|event| matches!(event, Event::Submitted(_)).then_some(()));
    fixture.set_short_of_memory(false);
    fixture.client().log_in();
}

#[test]
fn a_client_that_sends_faster_than_its_rate_is_slowed_and_loses_nothing_s13_12() {
    let fixture = Fixture::start(|config| config.limits.stanzas_per_second = 200);
    let mut client = fixture.client();
    client.log_in();
    let began = tokio::time::Instant::now();
    client.send(&"<message><body>hi</body></message>".repeat(600));
    let mut received = 0;
    while received < 600 {
        if let Event::Submitted(stanzas) = fixture.event() {
            received += stanzas.len();
        }
    }
    // The burst allows two seconds' worth of stanzas, and the last batch of 64 is read before the pause.
    let least = Duration::from_millis(1_000 * (600 - 400 - 64) / 200);
    assert!(began.elapsed() >= least, "{:?}", began.elapsed());
    let limited = fixture.metric("rate_limited_total{limiter=\"read_stanzas\"}");
    assert!(limited > 0);
    assert_eq!(
        fixture.metric("rate_limited_total{limiter=\"read_bytes\"}"),
        0
    );
}

#[test]
fn stalled_tls_handshake_times_out() {
    let fixture = Fixture::start(|config| {
        config.direct.address.clone_from(&config.starttls.address);
        config.stream.negotiation_timeout_seconds = 1;
    });
    let mut client = fixture.client_without_tls();
    // The start of a TLS record with a ClientHello.
    client.send_bytes(&[22, 3, 1, 1, 0, 1]);
    client.read_to_end().unwrap();
    fixture.wait_for_metric(
        "tls_handshakes_total{listener=\"c2s_tls\",result=\"timeout\"}",
        1,
    );
}

fn behind_a_proxy(config: &mut rookery_c2s::C2sConfig) {
    let loopback = "127.0.0.1".parse();
    config.starttls.proxy_protocol.trusted = loopback.into_iter().collect();
    config.limits.unauthenticated_per_address = 1;
}

#[test]
fn limits_apply_to_client_addresses_behind_a_trusted_proxy() {
    let fixture = Fixture::start(behind_a_proxy);
    let v2 = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x02\x7f\0\0\x01\x10\0\x14\x66";
    let (mut one, mut two) = (fixture.client(), fixture.client());
    // Send the PROXY header in two pieces, followed at once by the XMPP stream header.
    one.send("PROXY TCP4 192.0.2.1 127.");
    one.send("0.0.1 4000 5222\r\n");
    one.open();
    two.send_bytes(v2);
    two.open();
    let mut three = fixture.client();
    three.send_bytes(v2);
    let reply = three.read_until("</stream:stream>");
    assert!(reply.contains("<resource-constraint "), "{reply}");
    let mut local = fixture.client();
    local.send_bytes(b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0");
    local.open();
}

#[test]
fn trusted_proxy_without_a_valid_proxy_header_is_rejected() {
    let fixture = Fixture::start(behind_a_proxy);
    for garbage in ["<?xml version='1.0'?>", "PROXY TCP4 nobody\r\n"] {
        let mut client = fixture.client();
        client.send(garbage);
        assert!(client.is_closed());
    }
    let rejected = "connections_rejected_total{listener=\"c2s\",reason=\"proxy_header\"}";
    fixture.wait_for_metric(rejected, 2);
}

#[test]
fn idle_proxy_connections_do_not_block_logins() {
    let fixture = Fixture::start(|config| {
        behind_a_proxy(config);
        config.limits.logins_in_progress = 2;
    });
    let _silent = [fixture.client(), fixture.client()];
    let mut client = fixture.client();
    client.send("PROXY TCP4 192.0.2.1 127.0.0.1 4000 5222\r\n");
    client.open();
}

#[test]
fn proxy_header_can_be_configured_as_optional() {
    let fixture = Fixture::start(|config| {
        behind_a_proxy(config);
        config.starttls.proxy_protocol.header = rookery_c2s::ProxyHeaderPolicy::Optional;
    });
    let (mut with, mut without) = (fixture.client(), fixture.client());
    with.send("PROXY TCP6 2001:db8::1 ::1 1 2\r\n");
    with.open();
    without.open();
}

#[test]
fn proxy_header_from_an_untrusted_peer_is_a_stream_error() {
    let fixture = Fixture::start(|config| {
        config.starttls.proxy_protocol.trusted = vec!["192.0.2.0/24".parse().unwrap()];
    });
    let mut client = fixture.client();
    client.send("PROXY TCP4 192.0.2.1 127.0.0.1 4000 5222\r\n");
    let reply = client.read_until("</stream:stream>");
    assert!(reply.contains("<stream:error>"), "{reply}");
}
