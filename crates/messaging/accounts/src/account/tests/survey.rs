//! Bind 2 clients, which fetch missed messages from the archive (XEP-0386 §"Performing the bind").

use rookery_delivery::BindParams;
use rookery_stanza::ClientId;
use rookery_stanza::payload::archive::{ArchiveMetadata, FirstAndLastMessage};

use super::server::{TestServer, jid, write};

const ROMEO: &str = "romeo@example.com/orchard";
const JULIET: &str = "juliet@example.com";
const BALCONY: &str = "juliet@example.com/balcony";
const CHAMBER: &str = "juliet@example.com/chamber";

const BIND2: BindParams = BindParams {
    connected_at: None,
    credential_version: None,
    client: None,
    carbons: false,
    archive: true,
};

fn server() -> TestServer {
    let mut server = TestServer::new(&["romeo", "juliet"]);
    server.login(ROMEO);
    server
}

fn send(server: &mut TestServer, body: &str, hint: &str) {
    server.send(
        ROMEO,
        &format!(
            "<message to='{JULIET}' type='chat' id='{body}'><body>{body}</body>{hint}</message>"
        ),
    );
}

/// Sends a message that is stored for delivery but not archived (XEP-0334 §4.1).
fn send_unarchived(server: &mut TestServer, body: &str) {
    send(server, body, "<no-permanent-store xmlns='urn:xmpp:hints'/>");
}

/// Binds a resource with XEP-0386, and returns the archive metadata that the client gets.
fn bind(server: &mut TestServer, resource: &str) -> Option<ArchiveMetadata> {
    let session = server.bind_with(JULIET, Some(resource), BIND2);
    assert!(server.bound[&session].is_ok());
    server.archives.remove(&session)
}

/// The ids of the messages that the client of a resource got.
fn got(server: &mut TestServer, client: &str) -> Vec<String> {
    let received = server.deliveries(client).into_iter();
    let messages = received.filter(|one| write(&one.stanza).starts_with("<message"));
    messages
        .filter_map(|one| one.stanza.id.as_deref().map(str::to_owned))
        .collect()
}

#[test]
fn bind2_skips_archived_offline_messages_and_delivers_the_rest_by_xep0386() {
    let mut server = server();
    send(&mut server, "1", "");
    send_unarchived(&mut server, "2");
    send(&mut server, "3", "");
    assert_eq!(server.owed(JULIET).len(), 3);
    let known = bind(&mut server, "balcony");
    assert_eq!(server.owed(JULIET).len(), 1);
    server.send(BALCONY, "<presence/>");
    assert_eq!(got(&mut server, BALCONY), ["2"]);
    let Some(ArchiveMetadata {
        extent: Some(FirstAndLastMessage { start, end }),
    }) = known
    else {
        panic!("an archive with two messages: {known:?}")
    };
    assert!(start.id < end.id, "the ends of the archive");
}

#[test]
fn messages_that_arrive_after_bind2_are_delivered_by_xep0386() {
    let mut server = server();
    send(&mut server, "1", "");
    bind(&mut server, "balcony");
    send(&mut server, "2", "");
    server.send(BALCONY, "<presence/>");
    assert_eq!(got(&mut server, BALCONY), ["2"]);
}

#[test]
fn a_client_that_binds_by_rfc6120_gets_all_offline_messages() {
    let mut server = server();
    send(&mut server, "1", "");
    server.login_and_keep(BALCONY);
    assert_eq!(got(&mut server, BALCONY), ["1"]);
}

#[test]
fn bind2_leaves_the_unconfirmed_messages_of_another_session_owed() {
    let mut server = server();
    send(&mut server, "1", "");
    server.login_and_keep(CHAMBER);
    bind(&mut server, "balcony");
    server.send(BALCONY, "<presence/>");
    assert_eq!(got(&mut server, CHAMBER), ["1"]);
    assert_eq!(server.owed(JULIET).len(), 1, "until its client confirms it");
    assert!(got(&mut server, BALCONY).is_empty());
}

#[test]
fn bind2_skips_archived_messages_returned_by_the_same_clients_old_session() {
    let mut server = server();
    let terms = BindParams {
        client: Some(ClientId::new([1; 16])),
        ..BIND2
    };
    server.bind_with(JULIET, Some("chamber"), terms);
    server.send(CHAMBER, "<presence/>");
    send(&mut server, "1", "");
    send_unarchived(&mut server, "2");
    let unread = server.deliveries(CHAMBER);
    server.bind_with(JULIET, Some("balcony"), terms);
    server.disconnect(CHAMBER, unread);
    server.send(BALCONY, "<presence/>");
    assert_eq!(got(&mut server, BALCONY), ["2"]);
    assert_eq!(server.owed(JULIET).len(), 1);
}

#[test]
fn an_empty_archive_has_empty_metadata_by_xep0313_s5() {
    let mut server = server();
    assert_eq!(
        bind(&mut server, "balcony"),
        Some(ArchiveMetadata::default())
    );
}

#[test]
fn a_log_failure_neither_fails_bind2_nor_loses_messages() {
    let mut server = server();
    send(&mut server, "1", "");
    server.fail_store(true);
    assert_eq!(bind(&mut server, "balcony"), None);
    server.fail_store(false);
    server.send(BALCONY, "<presence/>");
    assert_eq!(got(&mut server, BALCONY), ["1"]);
}

#[test]
fn a_guest_has_no_archive() {
    let mut server = server();
    let session = server.bind_with("guest@guests.example.com", Some("here"), BIND2);
    let bound = Ok(jid("guest@guests.example.com/here"));
    assert_eq!(
        (server.bound.get(&session), server.archives.get(&session)),
        (Some(&bound), None)
    );
}
