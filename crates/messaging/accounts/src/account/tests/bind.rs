//! Resource binding (RFC 6120 §7).

use rookery_stanza::{Condition, StanzaErrorType};

use super::server::{TestServer, bare, jid, parse};
use crate::config::{BindConflictPolicy, RouterConfig};

fn with(resource_conflict: BindConflictPolicy) -> TestServer {
    TestServer::with(
        &["juliet"],
        RouterConfig {
            resource_conflict,
            ..RouterConfig::default()
        },
    )
}

#[test]
fn server_generates_a_resource_by_s7_6() {
    let mut server = with(BindConflictPolicy::TerminateOld);
    let session = server.bind("juliet@example.com", None);
    assert_eq!(
        server.bound[&session],
        Ok(jid("juliet@example.com/random-1"))
    );
}

#[test]
fn bad_resource_is_a_bad_request_by_s7_7_2_1() {
    let mut server = with(BindConflictPolicy::TerminateOld);
    for bad in ["", "\u{0}", &"x".repeat(1024)] {
        let session = server.bind("juliet@example.com", Some(bad));
        let error = server.bound[&session].clone().unwrap_err();
        assert_eq!(error.condition, Condition::BadRequest, "{bad:?}");
    }
}

#[test]
fn conflict_ends_the_old_session_first_by_s7_7_2_2() {
    let mut server = with(BindConflictPolicy::TerminateOld);
    let old = server.connect("juliet@example.com/balcony");
    let new = server.bind("juliet@example.com", Some("balcony"));
    assert!(server.closed.contains(&old));
    assert_eq!(
        server.bound.get(&new),
        None,
        "pending until the old session ends"
    );
    server.disconnect("juliet@example.com/balcony", vec![]);
    assert_eq!(server.bound[&new], Ok(jid("juliet@example.com/balcony")));
}

#[test]
fn a_new_session_inherits_unread_chats_but_not_room_messages_or_headlines() {
    let balcony = "juliet@example.com/balcony";
    let mut server = with(BindConflictPolicy::TerminateOld);
    server.connect(balcony);
    let new = server.bind("juliet@example.com", Some("balcony"));
    let unread = ["groupchat", "headline", "chat"].map(|kind| {
        let xml = format!("<message from='hall@rooms.example/romeo' to='{balcony}' type='{kind}'><body>b</body></message>");
        parse(&xml).into()
    });
    server.disconnect(balcony, unread.into());
    assert!(server.bound[&new].is_ok());
    let received = server.received(balcony);
    assert!(
        received.len() == 1 && received[0].contains("type='chat'"),
        "{received:?}"
    );
}

#[test]
fn the_later_of_two_pending_binds_gets_the_resource() {
    let mut server = with(BindConflictPolicy::TerminateOld);
    server.connect("juliet@example.com/balcony");
    let second = server.bind("juliet@example.com", Some("balcony"));
    let third = server.bind("juliet@example.com", Some("balcony"));
    assert_eq!(
        server.bound[&second].clone().unwrap_err().condition,
        Condition::Conflict
    );
    server.disconnect("juliet@example.com/balcony", vec![]);
    assert!(server.bound[&third].is_ok());
}

#[test]
fn conflict_may_deny_the_new_session_by_s7_7_2_2() {
    let mut server = with(BindConflictPolicy::DenyNew);
    let old = server.connect("juliet@example.com/balcony");
    let new = server.bind("juliet@example.com", Some("balcony"));
    let error = server.bound[&new].clone().unwrap_err();
    assert_eq!(
        (error.condition, error.error_type),
        (Condition::Conflict, StanzaErrorType::Modify)
    );
    assert!(!server.closed.contains(&old));
}

#[test]
fn conflict_may_give_another_resource_by_s7_7_2_2() {
    let mut server = with(BindConflictPolicy::NewResource);
    server.connect("juliet@example.com/balcony");
    let new = server.bind("juliet@example.com", Some("balcony"));
    assert_eq!(server.bound[&new], Ok(jid("juliet@example.com/random-2")));
}

#[test]
fn a_detached_session_is_replaced_under_every_conflict_policy_s7_7_2_2() {
    for policy in [
        BindConflictPolicy::DenyNew,
        BindConflictPolicy::NewResource,
        BindConflictPolicy::TerminateOld,
    ] {
        let mut server = with(policy);
        let old = server.connect("juliet@example.com/balcony");
        server.detach("juliet@example.com/balcony", vec![]);
        let new = server.bind("juliet@example.com", Some("balcony"));
        assert!(server.closed.contains(&old), "{policy:?}");
        assert_eq!(server.bound.get(&new), None, "the old one ends first");
        server.disconnect("juliet@example.com/balcony", vec![]);
        assert_eq!(server.bound[&new], Ok(jid("juliet@example.com/balcony")));
    }
}

#[test]
fn a_resumed_session_keeps_its_resource_s7_7_2_2() {
    let mut server = with(BindConflictPolicy::DenyNew);
    let old = server.connect("juliet@example.com/balcony");
    server.detach("juliet@example.com/balcony", vec![]);
    server.resume("juliet@example.com/balcony");
    let new = server.bind("juliet@example.com", Some("balcony"));
    assert!(server.bound[&new].is_err() && !server.closed.contains(&old));
}

#[test]
fn too_many_resources_are_refused_by_s7_6_2_1() {
    let mut server = TestServer::with(
        &["juliet"],
        RouterConfig {
            sessions_per_account: 2,
            ..RouterConfig::default()
        },
    );
    server.connect("juliet@example.com/1");
    server.connect("juliet@example.com/2");
    let third = server.bind("juliet@example.com", Some("3"));
    let error = server.bound[&third].clone().unwrap_err();
    assert_eq!(
        (error.condition, error.error_type),
        (Condition::ResourceConstraint, StanzaErrorType::Wait)
    );
    let again = server.bind("juliet@example.com", Some("1"));
    assert_eq!(
        server.bound.get(&again),
        None,
        "a replacing session does not count towards the limit"
    );
}

#[test]
fn a_pending_bind_fails_if_the_account_is_removed() {
    let mut server = with(BindConflictPolicy::TerminateOld);
    server.connect("juliet@example.com/balcony");
    let new = server.bind("juliet@example.com", Some("balcony"));
    let account = server.accounts.get_mut(&bare("juliet@example.com"));
    account.unwrap().account.load(None);
    server.disconnect("juliet@example.com/balcony", vec![]);
    let error = server.bound[&new].clone().unwrap_err();
    assert_eq!(error.condition, Condition::NotAllowed);
}

#[test]
fn binding_to_an_unknown_account_is_not_allowed() {
    let mut server = with(BindConflictPolicy::TerminateOld);
    let session = server.bind("nobody@example.com", Some("here"));
    assert_eq!(
        server.bound[&session].clone().unwrap_err().condition,
        Condition::NotAllowed
    );
}

#[test]
fn a_guest_needs_no_account_and_stores_nothing() {
    let mut server = TestServer::new(&["juliet"]);
    server.login("juliet@example.com/balcony");
    server.login("guest@guests.example.com/here");
    server.send(
        "guest@guests.example.com/here",
        "<message to='juliet@example.com'><body>hi</body></message>",
    );
    assert_eq!(server.received("juliet@example.com/balcony").len(), 1);
    server.send(
        "guest@guests.example.com/here",
        "<iq type='set' id='s'><query xmlns='jabber:iq:roster'><item jid='juliet@example.com'/></query></iq>",
    );
    let received = server.received("guest@guests.example.com/here");
    assert!(received[0].contains("<not-allowed "), "{received:?}");
    server.disconnect("guest@guests.example.com/here", vec![]);
    server.send(
        "juliet@example.com/balcony",
        "<message to='guest@guests.example.com' id='1'><body>?</body></message>",
    );
    let received = server.received("juliet@example.com/balcony");
    assert!(
        received[0].contains("<service-unavailable "),
        "{received:?}"
    );
}
