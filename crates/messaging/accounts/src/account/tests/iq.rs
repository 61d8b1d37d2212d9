//! Routing of IQ requests and replies (RFC 6120 §8.2.3, §10.3.3; RFC 6121 §8.5).

use super::server::TestServer;
use crate::config::{RouterConfig, StrangerIqPolicy};

const ROMEO: &str = "romeo@example.com/orchard";
const JULIET: &str = "juliet@example.com/balcony";

fn server() -> TestServer {
    let mut server = TestServer::new(&["romeo", "juliet"]);
    server.login(ROMEO);
    server.login(JULIET);
    server
}

fn ask(to: Option<&str>) -> String {
    let to = to.map(|to| format!(" to='{to}'")).unwrap_or_default();
    format!("<iq type='get' id='q'{to}><ask xmlns='test'/></iq>")
}

/// Sends a stanza from Romeo and returns his only reply.
fn answer(server: &mut TestServer, xml: &str) -> String {
    server.clear_received();
    server.send(ROMEO, xml);
    let received = server.received(ROMEO);
    assert_eq!(received.len(), 1, "{xml} gets one answer: {received:?}");
    received.into_iter().next().unwrap()
}

#[test]
fn request_without_to_is_answered_for_the_account_by_rfc6120_s10_3_3() {
    let mut server = server();
    let own = answer(&mut server, &ask(None));
    assert_eq!(
        own,
        format!("<iq to='{ROMEO}' id='q' type='result'><own xmlns='test'/></iq>")
    );
    let unknown = answer(
        &mut server,
        "<iq type='get' id='q'><x xmlns='unknown'/></iq>",
    );
    assert!(unknown.contains("<service-unavailable "), "{unknown}");
}

#[test]
fn request_to_a_bare_jid_is_answered_by_the_server_by_s8_5_2_1_3() {
    let mut server = server();
    let stranger = answer(&mut server, &ask(Some("juliet@example.com")));
    let nobody = answer(&mut server, &ask(Some("nobody@example.com")));
    assert!(stranger.contains("<service-unavailable "), "{stranger}");
    assert_eq!(
        stranger.replace("juliet", "nobody"),
        nobody,
        "the reply does not reveal whether the account exists"
    );
    server.befriend(ROMEO, JULIET);
    let friend = answer(&mut server, &ask(Some("juliet@example.com")));
    assert!(friend.contains("<subscriber "), "{friend}");
    let unknown = "<iq type='set' id='q' to='juliet@example.com'><x xmlns='unknown'/></iq>";
    assert!(answer(&mut server, unknown).contains("<service-unavailable "));
    assert!(
        server.received(JULIET).is_empty(),
        "no resource sees any of this"
    );
}

#[test]
fn request_to_the_host_is_answered_by_rfc6120_s10_5_1() {
    let mut server = server();
    let host = answer(&mut server, &ask(Some("example.com")));
    assert_eq!(
        host,
        format!(
            "<iq from='example.com' to='{ROMEO}' id='q' type='result'><host xmlns='test'/></iq>"
        )
    );
    let resource = answer(&mut server, &ask(Some("example.com/x")));
    assert!(resource.contains("<service-unavailable "), "{resource}");
}

#[test]
fn request_of_a_stranger_reaches_the_resource_unless_refused_by_s8_5_3_1() {
    let mut server = server();
    server.send(ROMEO, &ask(Some(JULIET)));
    assert_eq!(
        server.received(JULIET),
        [format!(
            "<iq from='{ROMEO}' to='{JULIET}' id='q' type='get'><ask xmlns='test'/></iq>"
        )]
    );
    assert!(server.received(ROMEO).is_empty());
    let absent = answer(&mut server, &ask(Some("juliet@example.com/garden")));
    assert!(absent.contains("<service-unavailable "), "{absent}");
}

#[test]
fn request_needs_shared_presence_if_strangers_are_refused_by_s8_5_3_1() {
    let mut server = server();
    server.rules.config.set(RouterConfig {
        iq_from_strangers: StrangerIqPolicy::Refuse,
        ..RouterConfig::default()
    });
    let stranger = answer(&mut server, &ask(Some(JULIET)));
    assert!(stranger.contains("<service-unavailable "), "{stranger}");
    assert!(server.received(JULIET).is_empty());
    server.send(JULIET, &format!("<presence to='{ROMEO}'/>"));
    server.clear_received();
    server.send(ROMEO, &ask(Some(JULIET)));
    assert_eq!(
        server.received(JULIET).len(),
        1,
        "directed presence is enough"
    );
    server.send(
        JULIET,
        &format!("<presence to='{ROMEO}' type='unavailable'/>"),
    );
    assert!(answer(&mut server, &ask(Some(JULIET))).contains("<service-unavailable "));
    server.befriend(ROMEO, JULIET);
    server.send(ROMEO, &ask(Some(JULIET)));
    assert_eq!(
        server.received(JULIET),
        [format!(
            "<iq from='{ROMEO}' to='{JULIET}' id='q' type='get'><ask xmlns='test'/></iq>"
        )]
    );
    let absent = answer(&mut server, &ask(Some("juliet@example.com/garden")));
    assert!(absent.contains("<service-unavailable "), "{absent}");
}

#[test]
fn results_and_errors_reach_the_resource_and_are_never_answered() {
    let mut server = server();
    for kind in ["result", "error"] {
        server.send(ROMEO, &format!("<iq to='{JULIET}' id='q' type='{kind}'/>"));
        assert_eq!(server.received(JULIET).len(), 1, "{kind}");
        for to in [
            "juliet@example.com/garden",
            "juliet@example.com",
            "example.com",
            "example.org",
        ] {
            server.send(ROMEO, &format!("<iq to='{to}' id='q' type='{kind}'/>"));
            assert!(server.received(ROMEO).is_empty(), "{kind} to {to}");
        }
        server.send(ROMEO, &format!("<iq id='q' type='{kind}'/>"));
        assert!(server.received(ROMEO).is_empty(), "{kind} without to");
    }
    assert!(server.received(JULIET).is_empty());
}

#[test]
fn roster_set_for_another_account_is_forbidden_by_s2_3_3() {
    let mut server = server();
    let query = "<query xmlns='jabber:iq:roster'><item jid='nurse@example.com'/></query>";
    for to in ["juliet@example.com", "nobody@example.com"] {
        let answer = answer(
            &mut server,
            &format!("<iq to='{to}' type='set' id='q'>{query}</iq>"),
        );
        assert!(answer.contains("<forbidden "), "{answer}");
    }
}

#[test]
fn a_request_for_a_session_that_is_ending_is_answered_at_once() {
    let (romeo, juliet) = ("romeo@example.com/orchard", "juliet@example.com/balcony");
    let mut server = TestServer::new(&["romeo", "juliet"]);
    server.login(romeo);
    server.login(juliet);
    server.befriend(romeo, juliet);
    server.clear_received();
    server.refuse(juliet, rookery_delivery::BatchRejectReason::Gone);
    // Juliet's session rejects the first request, and is never offered the second.
    for id in ["1", "2"] {
        server.send(
            romeo,
            &format!("<iq type='get' id='{id}' to='{juliet}'><a xmlns='b'/></iq>"),
        );
        let answers = server.received(romeo);
        assert!(
            matches!(&answers[..], [it] if it.contains("service-unavailable")),
            "{answers:?}"
        );
    }
}
