//! Tests which undelivered messages an account reports to the push notification feature (XEP-0357).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rookery_delivery::SessionDelivery;
use rookery_extension::{
    AccountView, Feature, FeatureAction, FeatureRegistry, FeatureSpec, UndeliveredMessage,
    UndeliveredMessageHandler, WakeableDevice,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{Jid, MessageType, Stanza, StanzaError, StoredMessageId};

use super::server::TestServer;
use crate::account::offline::PAGE_ROWS;
use crate::config::RouterConfig;

const ROMEO: &str = "romeo@example.com/orchard";
const JULIET: &str = "juliet@example.com/balcony";

/// A fake push notification feature. It records the messages reported to it. While its flag is set, the chamber
/// and the balcony are its devices; otherwise it has one that never connects.
#[derive(Clone, Debug, Default)]
struct PushRecorder(Arc<Mutex<Vec<String>>>, Arc<AtomicBool>);

impl UndeliveredMessageHandler for PushRecorder {
    fn devices<'a>(&self, _: AccountView<'a>) -> Vec<WakeableDevice<'a>> {
        let device = |(key, resource)| WakeableDevice {
            key,
            resource: Some(resource),
            client: None,
        };
        if self.1.load(Ordering::Relaxed) {
            return [(1, "chamber"), (2, "balcony")].map(device).into();
        }
        vec![WakeableDevice::ANY]
    }

    fn wake(
        &self,
        _: u64,
        messages: &[UndeliveredMessage<'_>],
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        if messages.is_empty() {
            return Vec::new();
        }
        let ids = messages.iter().map(|message| message.stanza.id.as_deref());
        let ids: Vec<_> = ids.map(Option::unwrap).collect();
        let count = messages[0].count;
        self.0.lock().push(format!("{} of {count}", ids.join(" ")));
        let mut call = Stanza::message(MessageType::Headline);
        call.from = Some(account.jid.to_jid());
        call.to = Some(Jid::parse("nobody@example.com").unwrap());
        vec![FeatureAction::Send(call)]
    }

    fn on_iq_reply(
        &self,
        from: &Jid,
        id: &str,
        answer: Result<(), &StanzaError>,
        _: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let answer = answer.map_err(|error| error.condition.as_str());
        self.0.lock().push(format!("{from} {id} {answer:?}"));
        Vec::new()
    }
}

impl Feature for PushRecorder {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "listener",
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.waiting_message_handler(*self);
    }
}

impl PushRecorder {
    fn reported(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }

    fn register_sessions(&self) {
        self.1.store(true, Ordering::Relaxed);
    }
}

fn recording_server() -> (TestServer, PushRecorder) {
    let recorder = PushRecorder::default();
    let server = TestServer::new(&["romeo", "juliet"]);
    let mut server = server.with_feature(recorder.clone());
    server.login(ROMEO);
    (server, recorder)
}

fn message(id: &str) -> String {
    format!("<message to='juliet@example.com' type='chat' id='{id}'><body>?</body></message>")
}

#[test]
fn an_offline_message_is_reported_once_with_the_pending_count() {
    let (mut server, recorder) = recording_server();
    server.send(ROMEO, &message("1"));
    server.send(ROMEO, &message("2"));
    assert_eq!(recorder.reported(), ["1 of 1", "2 of 2"]);
}

#[test]
fn receipts_do_not_raise_the_pending_count() {
    let (mut server, recorder) = recording_server();
    let receipt = |id: &str| {
        format!(
            "<message to='juliet@example.com' id='{id}'><received xmlns='urn:xmpp:receipts' id='0'/></message>"
        )
    };
    server.send(ROMEO, &receipt("1"));
    server.send(ROMEO, &message("2"));
    server.send(ROMEO, &receipt("3"));
    assert_eq!(recorder.reported(), ["2 of 1"]);
    server.unload("juliet@example.com");
    server.send(ROMEO, &message("4"));
    assert_eq!(recorder.reported(), ["4 of 2"]);
    server.login_and_keep(JULIET);
    let unread = server.deliveries(JULIET);
    server.detach(JULIET, unread);
    assert!(
        recorder.reported().is_empty(),
        "the fourth stands for the others"
    );
    send_to_detached(&mut server, JULIET, "5");
    assert_eq!(recorder.reported(), ["5 of 3"]);
}

#[test]
fn a_message_to_an_active_client_is_not_reported() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    server.indicate(JULIET, ClientState::Active);
    server.send(ROMEO, &message("1"));
    assert_eq!(server.received(JULIET).len(), 1);
    assert!(recorder.reported().is_empty());
}

#[test]
fn a_jingle_call_is_reported_once_even_if_a_client_is_connected() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    let call = "<message to='juliet@example.com' type='chat' id='1'>\
        <propose xmlns='urn:xmpp:jingle-message:0' id='c'/></message>";
    server.send(ROMEO, call);
    assert_eq!(recorder.reported(), ["1 of 1"]);
    let handed = server.deliveries(JULIET);
    server.detach(JULIET, handed);
    assert!(recorder.reported().is_empty());
    server.resume(JULIET);
    server.send(ROMEO, &call.replace("example.com'", "example.com/balcony'"));
    assert!(recorder.reported().is_empty(), "the call is to a full JID");
}

#[test]
fn a_message_returned_at_disconnect_is_reported() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    server.send(ROMEO, &message("1"));
    let unread = server.deliveries(JULIET);
    server.disconnect(JULIET, unread);
    assert_eq!(recorder.reported(), ["1 of 1"]);
}

const CHAMBER: &str = "juliet@example.com/chamber";

#[test]
fn a_message_returned_by_two_sessions_is_reported_once() {
    const GARDEN: &str = "juliet@example.com/garden";
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    server.indicate(JULIET, ClientState::Active);
    server.send(ROMEO, &message("1"));
    for client in [CHAMBER, GARDEN] {
        server.login(client);
        server.indicate(client, ClientState::Active);
    }
    let unread = server.deliveries(JULIET);
    server.disconnect(JULIET, unread);
    let unread = server.deliveries(CHAMBER);
    assert_eq!(rows(&unread).len(), 1);
    // The last remaining session should get the message, but reading the message log fails.
    server.fail_store(true);
    server.disconnect(CHAMBER, unread);
    assert_eq!(recorder.reported(), [""; 0]);
    server.disconnect(GARDEN, Vec::new());
    assert_eq!(recorder.reported(), ["1 of 1"]);
}

#[test]
fn a_message_for_a_detached_session_is_reported_when_an_active_one_ends_in_its_backlog() {
    let (mut server, recorder) = recording_server();
    for number in 0..=PAGE_ROWS {
        server.send(ROMEO, &message(&number.to_string()));
    }
    // The active client does not confirm its first page of offline messages, so new ones wait in its backlog.
    server.login_and_keep(CHAMBER);
    server.indicate(CHAMBER, ClientState::Active);
    let first_page = server.deliveries(CHAMBER);
    server.login(JULIET);
    server.detach(JULIET, vec![]);
    recorder.reported();
    send_to_detached(&mut server, JULIET, "new");
    assert_eq!(rows(&server.deliveries(CHAMBER)), []);
    assert_eq!(recorder.reported(), [""; 0]);
    server.disconnect(CHAMBER, first_page);
    assert!(recorder.reported().iter().any(|it| it.contains("new")));
}

#[test]
fn each_message_is_reported_if_an_active_client_is_far_behind_and_then_ends() {
    let (mut server, recorder) = recording_server();
    for number in 0..=PAGE_ROWS {
        server.send(ROMEO, &message(&number.to_string()));
    }
    server.login_and_keep(CHAMBER);
    server.indicate(CHAMBER, ClientState::Active);
    let first_page = server.deliveries(CHAMBER);
    recorder.reported();
    for number in 0..20 {
        server.send(ROMEO, &message(&format!("new{number}")));
    }
    let early = recorder.reported();
    assert!(
        early.len() == 4 && early[0].starts_with("new0 "),
        "{early:?}"
    );
    server.disconnect(CHAMBER, first_page);
    assert_eq!(recorder.reported().concat().matches("new").count(), 16);
}

#[test]
fn no_message_is_reported_twice_when_active_clients_end_in_turn() {
    let (mut server, recorder) = recording_server();
    let clients = [CHAMBER, JULIET, "juliet@example.com/desk"];
    let log_in = |server: &mut TestServer, client| {
        server.login_and_keep(client);
        server.indicate(client, ClientState::Active);
    };
    log_in(&mut server, CHAMBER);
    for (round, pair) in clients.windows(2).enumerate() {
        for number in 0..24 {
            server.send(ROMEO, &message(&format!("m{round}-{number}")));
        }
        log_in(&mut server, pair[1]);
        let unread = server.deliveries(pair[0]);
        server.disconnect(pair[0], unread);
    }
    let reported = recorder.reported().join(" ");
    let mut ids: Vec<_> = reported.split(' ').filter(|it| it.contains('-')).collect();
    ids.sort_unstable();
    assert!(
        !ids.is_empty() && ids.windows(2).all(|it| it[0] != it[1]),
        "{reported}"
    );
}

#[test]
fn a_session_that_is_about_to_end_does_not_get_the_backlog() {
    let (mut server, _) = recording_server();
    server.send(ROMEO, &message("1"));
    let ending = server.connect(JULIET);
    let home = server
        .accounts
        .get_mut(&super::server::bare("juliet@example.com"));
    home.unwrap()
        .account
        .expect_end(rookery_delivery::SessionId(ending));
    server.send(JULIET, "<presence/>");
    server.login_and_keep(CHAMBER);
    assert_eq!(rows(&server.deliveries(JULIET)), []);
    assert_eq!(rows(&server.deliveries(CHAMBER)).len(), 1);
}

fn rows(deliveries: &[SessionDelivery]) -> Vec<StoredMessageId> {
    let rows = deliveries.iter().filter_map(|one| one.recovery.row());
    rows.collect()
}

/// Sends a message to a detached session, which then reports it as pending.
fn send_to_detached(server: &mut TestServer, client: &str, id: &str) {
    server.send(ROMEO, &message(id));
    let handed = server.deliveries(client);
    assert!(!rows(&handed).is_empty(), "{id} is handed to {client}");
    server.detach(client, handed);
}

#[test]
fn a_message_to_a_detached_session_is_reported_at_once() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    server.detach(JULIET, vec![]);
    assert!(recorder.reported().is_empty(), "nothing is pending");
    send_to_detached(&mut server, JULIET, "1");
    send_to_detached(&mut server, JULIET, "2");
    assert_eq!(recorder.reported(), ["1 of 1", "2 of 2"]);
    server.resume(JULIET);
    server.send(ROMEO, &message("3"));
    assert!(recorder.reported().is_empty(), "client is connected");
}

#[test]
fn a_long_queue_is_not_reported_again_when_its_session_ends() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    for id in 0..500 {
        server.send(ROMEO, &message(&id.to_string()));
    }
    let handed = server.deliveries(JULIET);
    server.detach(JULIET, handed.clone());
    assert!(!recorder.reported().is_empty());
    server.disconnect(JULIET, handed);
    assert!(recorder.reported().is_empty());
}

#[test]
fn unconfirmed_messages_are_reported_once_as_a_batch_on_detach() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    server.indicate(JULIET, ClientState::Active);
    for id in ["1", "2", "3"] {
        server.send(ROMEO, &message(id));
    }
    let mut handed = server.deliveries(JULIET);
    let read = handed.remove(0);
    server.confirm(JULIET, rows(&[read]));
    server.detach(JULIET, handed.clone());
    assert_eq!(recorder.reported(), ["2 3 of 2"]);
    server.resume(JULIET);
    server.detach(JULIET, handed.clone());
    assert!(recorder.reported().is_empty(), "already reported");
    server.disconnect(JULIET, handed);
    assert!(recorder.reported().is_empty(), "nor at disconnect");
    server.send(ROMEO, &message("4"));
    assert_eq!(recorder.reported(), ["4 of 3"]);
}

#[test]
fn a_message_that_an_active_client_has_is_reported_only_when_it_detaches() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    server.login(CHAMBER);
    server.indicate(JULIET, ClientState::Active);
    server.detach(CHAMBER, vec![]);
    send_to_detached(&mut server, CHAMBER, "1");
    assert!(recorder.reported().is_empty(), "the balcony has it");
    let read = rows(&server.deliveries(JULIET));
    server.send(ROMEO, &message("2"));
    server.confirm(JULIET, read);
    let unread = server.deliveries(JULIET);
    server.detach(JULIET, unread);
    assert_eq!(recorder.reported(), ["2 of 1"], "the first is confirmed");
}

#[test]
fn a_detached_session_does_not_suppress_the_report_for_another() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    server.login(CHAMBER);
    server.detach(JULIET, vec![]);
    server.detach(CHAMBER, vec![]);
    send_to_detached(&mut server, CHAMBER, "1");
    assert_eq!(recorder.reported(), ["1 of 1"]);
    let waiting = server.deliveries(JULIET);
    server.detach(JULIET, waiting);
    assert!(recorder.reported().is_empty(), "already reported");
}

#[test]
fn a_message_that_only_inactive_clients_have_is_reported_xep_0352() {
    let (mut server, recorder) = recording_server();
    recorder.register_sessions();
    server.login(JULIET);
    server.login(CHAMBER);
    server.indicate(JULIET, ClientState::Active);
    server.indicate(CHAMBER, ClientState::Inactive);
    server.send(ROMEO, &message("1"));
    assert!(recorder.reported().is_empty(), "the balcony is active");
    server.indicate(JULIET, ClientState::Inactive);
    server.send(ROMEO, &message("2"));
    assert!(recorder.reported().is_empty(), "both are connected");
    let read = rows(&server.deliveries(JULIET));
    server.confirm(JULIET, read[..1].to_vec());
    let unread = server.deliveries(CHAMBER);
    server.detach(CHAMBER, unread);
    assert_eq!(recorder.reported(), ["2 of 1"], "first chamber push");
    server.indicate(JULIET, ClientState::Active);
    server.send(ROMEO, &message("3"));
    assert!(recorder.reported().is_empty());
}

#[test]
fn a_message_for_a_detached_and_an_inactive_session_is_reported_once_xep_0352() {
    let (mut server, recorder) = recording_server();
    recorder.register_sessions();
    server.login(JULIET);
    server.login(CHAMBER);
    server.detach(CHAMBER, vec![]);
    server.indicate(JULIET, ClientState::Inactive);
    send_to_detached(&mut server, CHAMBER, "1");
    assert_eq!(recorder.reported(), ["1 of 1"]);
    let unread = server.deliveries(JULIET);
    server.disconnect(JULIET, unread);
    assert_eq!(recorder.reported(), ["1 of 1"], "first balcony push");
}

#[test]
fn a_message_confirmed_before_the_detach_is_not_reported() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    server.indicate(JULIET, ClientState::Active);
    server.send(ROMEO, &message("1"));
    let handed = server.deliveries(JULIET);
    server.confirm(JULIET, rows(&handed));
    server.detach(JULIET, handed);
    assert!(recorder.reported().is_empty());
}

#[test]
fn returned_messages_go_to_a_connected_session_rather_than_a_detached_one() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    server.detach(JULIET, vec![]);
    server.login("juliet@example.com/garden");
    server.login(CHAMBER);
    server.indicate(CHAMBER, ClientState::Active);
    server.indicate("juliet@example.com/garden", ClientState::Active);
    server.send(
        ROMEO,
        &message("1").replace("example.com'", "example.com/chamber'"),
    );
    let unread = server.deliveries(CHAMBER);
    server.disconnect(CHAMBER, unread);
    assert!(rows(&server.deliveries(JULIET)).is_empty());
    assert_eq!(
        rows(&server.deliveries("juliet@example.com/garden")).len(),
        1
    );
    assert!(recorder.reported().is_empty());
}

#[test]
fn the_rest_of_the_backlog_moves_to_a_connected_session_on_detach() {
    let (mut server, _) = recording_server();
    for id in 0..100 {
        server.send(ROMEO, &message(&id.to_string()));
    }
    server.login_and_keep(JULIET);
    let page = rows(&server.deliveries(JULIET));
    server.login_and_keep(CHAMBER);
    assert!(page.len() < 100 && rows(&server.deliveries(CHAMBER)).is_empty());
    server.detach(JULIET, vec![]);
    let mut rest = Vec::new();
    loop {
        let more = rows(&server.deliveries(CHAMBER));
        if more.is_empty() {
            break;
        }
        server.confirm(CHAMBER, more.clone());
        rest.extend(more);
    }
    assert_eq!(page.len() + rest.len(), 100, "each delivered once");
}

#[test]
fn without_an_archive_a_message_to_a_detached_session_is_logged_and_reported() {
    let (server, recorder) = recording_server();
    let mut server = server.without_archives();
    server.promised = false;
    server.login(JULIET);
    server.indicate(JULIET, ClientState::Active);
    let message = "<message to='juliet@example.com' type='chat' id='1'><body>?</body></message>";
    server.send(ROMEO, message);
    assert!(rows(&server.deliveries(JULIET)).is_empty(), "not logged");
    server.detach(JULIET, vec![]);
    server.send(ROMEO, message);
    let handed = server.deliveries(JULIET);
    assert_eq!(rows(&handed).len(), 1);
    server.detach(JULIET, handed);
    assert_eq!(recorder.reported(), ["1 of 1"]);
}

#[test]
fn an_unlogged_message_is_reported_when_its_only_recipient_detaches() {
    let (server, recorder) = recording_server();
    let mut server = server.without_archives();
    server.promised = false;
    server.login(CHAMBER);
    server.login(JULIET);
    server.indicate(CHAMBER, ClientState::Active);
    server.indicate(JULIET, ClientState::Active);
    let send = |server: &mut TestServer, to: &str| {
        let not_stored = format!(
            "<message to='{to}' type='chat' id='1'><body>?</body></message>\
             <message to='{to}' type='chat' id='2'>\
             <composing xmlns='http://jabber.org/protocol/chatstates'/></message>"
        );
        for message in not_stored.split_inclusive("</message>") {
            server.send(ROMEO, message);
        }
    };
    send(&mut server, "juliet@example.com");
    let handed = server.deliveries(JULIET);
    assert!(handed.len() == 2 && rows(&handed).is_empty());
    server.detach(JULIET, handed);
    assert!(recorder.reported().is_empty(), "the chamber has it too");
    server.resume(JULIET);
    send(&mut server, JULIET);
    let handed = server.deliveries(JULIET);
    server.detach(JULIET, handed);
    assert_eq!(recorder.reported(), ["1 of 1"], "only the balcony has it");
    server.resume(JULIET);
    server.disconnect(CHAMBER, vec![]);
    send(&mut server, "juliet@example.com");
    let handed = server.deliveries(JULIET);
    server.detach(JULIET, handed);
    assert_eq!(recorder.reported(), ["1 of 1"]);
}

/// Sends a message to juliet's only client, and returns whether her other devices are notified.
fn is_pushed(server: &mut TestServer, recorder: &PushRecorder) -> bool {
    server.send(ROMEO, &message("1"));
    let handed = rows(&server.deliveries(JULIET));
    assert_eq!(handed.len(), 1);
    server.confirm(JULIET, handed);
    !recorder.reported().is_empty()
}

#[test]
fn a_client_without_csi_counts_as_active_for_a_while_after_its_user_writes() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    assert!(is_pushed(&mut server, &recorder), "no user activity yet");
    let receipt = "<received xmlns='urn:xmpp:receipts' id='1'/>";
    server.send(
        JULIET,
        &format!("<message to='nurse@example.com'>{receipt}</message>"),
    );
    assert!(is_pushed(&mut server, &recorder), "receipts are automatic");
    server.send(
        JULIET,
        "<message to='nurse@example.com'><body>!</body></message>",
    );
    assert!(!is_pushed(&mut server, &recorder));
    for (show, is_away) in [("away", true), ("dnd", false), ("xa", true)] {
        server.send(JULIET, &format!("<presence><show>{show}</show></presence>"));
        server.clear_received();
        assert_eq!(is_pushed(&mut server, &recorder), is_away, "{show}");
    }
    server.send(JULIET, "<presence/>");
    server.clear_received();
    server.now += 119_000;
    assert!(!is_pushed(&mut server, &recorder));
    server.now += 1_000;
    assert!(is_pushed(&mut server, &recorder));
}

#[test]
fn a_client_with_csi_counts_as_active_until_it_indicates_otherwise_xep_0352() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    server.indicate(JULIET, ClientState::Inactive);
    server.indicate(JULIET, ClientState::Active);
    server.now += 3_600_000;
    assert!(!is_pushed(&mut server, &recorder));
    server.rules.config.set(RouterConfig {
        active_client_seconds: 0,
        ..RouterConfig::default()
    });
    assert!(is_pushed(&mut server, &recorder), "always");
}

#[test]
fn a_late_detach_reports_a_message_unless_an_active_client_got_it() {
    let (mut server, recorder) = recording_server();
    recorder.register_sessions();
    server.login(JULIET);
    server.login(CHAMBER);
    for is_seen in [false, true] {
        if is_seen {
            server.indicate(JULIET, ClientState::Active);
        }
        // No push is sent, because the devices still appear to be connected.
        server.send(ROMEO, &message("1"));
        let read = rows(&server.deliveries(JULIET));
        server.confirm(JULIET, read);
        let unread = server.deliveries(CHAMBER);
        recorder.reported();
        server.detach(CHAMBER, unread);
        assert_eq!(recorder.reported().is_empty(), is_seen);
        server.resume(CHAMBER);
    }
}

#[test]
fn an_unlogged_message_to_an_inactive_client_is_reported() {
    let (server, recorder) = recording_server();
    let mut server = server.without_archives();
    server.promised = false;
    server.login(JULIET);
    server.send(ROMEO, &message("1"));
    assert!(rows(&server.deliveries(JULIET)).is_empty());
    assert_eq!(recorder.reported(), ["1 of 1"]);
    server.indicate(JULIET, ClientState::Active);
    server.send(ROMEO, &message("2"));
    assert!(recorder.reported().is_empty());
}

#[test]
fn iq_replies_are_reported_unless_they_come_from_the_accounts_own_clients() {
    let (mut server, recorder) = recording_server();
    server.login(JULIET);
    let iq =
        |kind: &str, rest: &str| format!("<iq to='juliet@example.com' type='{kind}' id='1'{rest}");
    let error = "><error type='cancel'><item-not-found \
                 xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>";
    server.send(ROMEO, &iq("result", "/>"));
    server.send(ROMEO, &iq("error", error));
    server.send(JULIET, &iq("result", "/>"));
    assert_eq!(
        recorder.reported(),
        [
            "romeo@example.com/orchard 1 Ok(())",
            "romeo@example.com/orchard 1 Err(\"item-not-found\")"
        ]
    );
}
