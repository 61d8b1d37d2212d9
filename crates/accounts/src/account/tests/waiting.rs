//! Pending messages, as a push notification feature sees them (XEP-0357).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rookery_delivery::Delivery;
use rookery_extension::{
    AccountView, Feature, Order, Registry, Spec, WaitingMessage, WaitingMessageHandler,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{Jid, MessageType, RowId, Stanza, StanzaError};

use super::world::TestServer;
use crate::config::Config;

const ROMEO: &str = "romeo@example.com/orchard";
const JULIET: &str = "juliet@example.com/balcony";

/// Records the reported messages, and whether there is no device to notify.
#[derive(Clone, Debug, Default)]
struct Listener(Arc<Mutex<Vec<String>>>, Arc<AtomicBool>);

impl WaitingMessageHandler for Listener {
    fn waits(&self, messages: &[WaitingMessage<'_>], account: AccountView<'_>) -> Vec<Order> {
        let ids = messages.iter().map(|message| message.stanza.id.as_deref());
        let ids: Vec<_> = ids.map(Option::unwrap).collect();
        let count = messages[0].count;
        self.0.lock().push(format!("{} of {count}", ids.join(" ")));
        if self.1.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let mut call = Stanza::message(MessageType::Headline);
        call.from = Some(account.jid.to_jid());
        call.to = Some(Jid::parse("nobody@example.com").unwrap());
        vec![Order::Send(call)]
    }

    fn answered(
        &self,
        from: &Jid,
        id: &str,
        answer: Result<(), &StanzaError>,
        _: AccountView<'_>,
    ) -> Vec<Order> {
        let answer = answer.map_err(|error| error.condition.as_str());
        self.0.lock().push(format!("{from} {id} {answer:?}"));
        Vec::new()
    }
}

impl Feature for Listener {
    fn spec(&self) -> Spec {
        Spec {
            name: "listener",
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.waiting(*self);
    }
}

impl Listener {
    fn heard(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }

    /// Sets whether there is a device to notify.
    fn calls(&self, calls: bool) {
        self.1.store(!calls, Ordering::Relaxed);
    }
}

fn listening() -> (TestServer, Listener) {
    let listener = Listener::default();
    let world = TestServer::new(&["romeo", "juliet"]);
    let mut world = world.with_feature(listener.clone());
    world.login(ROMEO);
    (world, listener)
}

fn message(id: &str) -> String {
    format!("<message to='juliet@example.com' type='chat' id='{id}'><body>?</body></message>")
}

#[test]
fn a_message_for_nobody_who_is_there_is_told_once_with_how_many_wait() {
    let (mut world, listener) = listening();
    world.send(ROMEO, &message("1"));
    world.send(ROMEO, &message("2"));
    assert_eq!(listener.heard(), ["1 of 1", "2 of 2"]);
}

#[test]
fn what_is_nothing_to_read_is_not_counted() {
    let (mut world, listener) = listening();
    let receipt = |id: &str| {
        format!(
            "<message to='juliet@example.com' id='{id}'><received xmlns='urn:xmpp:receipts' id='0'/></message>"
        )
    };
    world.send(ROMEO, &receipt("1"));
    world.send(ROMEO, &message("2"));
    world.send(ROMEO, &receipt("3"));
    assert_eq!(listener.heard(), ["1 of 1", "2 of 1", "3 of 1"]);
    world.let_go("juliet@example.com");
    world.send(ROMEO, &message("4"));
    assert_eq!(listener.heard(), ["4 of 2"]);
    world.login_and_keep(JULIET);
    let unread = world.deliveries(JULIET);
    world.detach(JULIET, unread);
    assert_eq!(listener.heard(), ["1 2 3 of 2"]);
    handed_in_vain(&mut world, JULIET, "5");
    assert_eq!(listener.heard(), ["5 of 3"]);
}

#[test]
fn what_a_client_gets_or_is_about_to_get_is_not_told() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.indicate(JULIET, ClientState::Active);
    world.send(ROMEO, &message("1"));
    assert_eq!(world.received(JULIET).len(), 1);
    assert!(listener.heard().is_empty());
}

#[test]
fn a_call_is_told_once_although_a_client_has_it() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    let call = "<message to='juliet@example.com' type='chat' id='1'>\
        <propose xmlns='urn:xmpp:jingle-message:0' id='c'/></message>";
    world.send(ROMEO, call);
    assert_eq!(listener.heard(), ["1 of 1"]);
    let handed = world.deliveries(JULIET);
    world.detach(JULIET, handed);
    assert!(listener.heard().is_empty());
    world.resume(JULIET);
    world.send(ROMEO, &call.replace("example.com'", "example.com/balcony'"));
    assert!(listener.heard().is_empty(), "only one client is called");
}

#[test]
fn what_a_client_did_not_get_before_it_went_is_told() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.send(ROMEO, &message("1"));
    let unread = world.deliveries(JULIET);
    world.disconnect(JULIET, unread);
    assert_eq!(listener.heard(), ["1 of 1"]);
}

const CHAMBER: &str = "juliet@example.com/chamber";

#[test]
fn a_message_that_two_sessions_return_in_turn_is_told_once() {
    const GARDEN: &str = "juliet@example.com/garden";
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.send(ROMEO, &message("1"));
    for client in [CHAMBER, GARDEN] {
        world.login(client);
        world.indicate(client, ClientState::Active);
    }
    let unread = world.deliveries(JULIET);
    world.disconnect(JULIET, unread);
    let unread = world.deliveries(CHAMBER);
    assert_eq!(rows(&unread).len(), 1);
    // The last session is about to get it, but the log cannot be read.
    world.fail_store(true);
    world.disconnect(CHAMBER, unread);
    assert_eq!(listener.heard(), [""; 0]);
    world.disconnect(GARDEN, Vec::new());
    assert_eq!(listener.heard(), ["1 of 1"]);
}

#[test]
fn a_session_whose_end_is_queued_is_not_chosen_for_what_is_left() {
    let (mut world, _) = listening();
    world.send(ROMEO, &message("1"));
    let ending = world.connect(JULIET);
    let home = world
        .accounts
        .get_mut(&super::world::bare("juliet@example.com"));
    home.unwrap()
        .account
        .expect_end(rookery_delivery::SessionId(ending));
    world.send(JULIET, "<presence/>");
    world.login_and_keep(CHAMBER);
    assert_eq!(rows(&world.deliveries(JULIET)), []);
    assert_eq!(rows(&world.deliveries(CHAMBER)).len(), 1);
}

fn rows(deliveries: &[Delivery]) -> Vec<RowId> {
    let rows = deliveries.iter().filter_map(|one| one.custody.row());
    rows.collect()
}

/// Sends a message to a detached session, which then reports it as pending.
fn handed_in_vain(world: &mut TestServer, client: &str, id: &str) {
    world.send(ROMEO, &message(id));
    let handed = world.deliveries(client);
    assert!(!rows(&handed).is_empty(), "{id} is handed to {client}");
    world.detach(client, handed);
}

#[test]
fn what_is_handed_to_a_client_that_is_away_is_told_at_once() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.detach(JULIET, vec![]);
    assert!(listener.heard().is_empty(), "nothing waits");
    handed_in_vain(&mut world, JULIET, "1");
    handed_in_vain(&mut world, JULIET, "2");
    assert_eq!(listener.heard(), ["1 of 1", "2 of 2"]);
    world.resume(JULIET);
    world.send(ROMEO, &message("3"));
    assert!(listener.heard().is_empty(), "the client is there");
}

#[test]
fn what_a_client_has_not_confirmed_when_it_loses_its_connection_is_told_together_and_once() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.indicate(JULIET, ClientState::Active);
    for id in ["1", "2", "3"] {
        world.send(ROMEO, &message(id));
    }
    let mut handed = world.deliveries(JULIET);
    let read = handed.remove(0);
    world.confirm(JULIET, rows(&[read]));
    world.detach(JULIET, handed.clone());
    assert_eq!(listener.heard(), ["2 3 of 2"]);
    world.resume(JULIET);
    world.detach(JULIET, handed.clone());
    assert!(listener.heard().is_empty(), "told before");
    world.disconnect(JULIET, handed);
    assert!(listener.heard().is_empty(), "also when nobody comes back");
    world.send(ROMEO, &message("4"));
    assert_eq!(listener.heard(), ["4 of 3"]);
}

#[test]
fn what_a_client_that_is_there_has_is_told_only_when_that_loses_its_connection_too() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.login(CHAMBER);
    world.indicate(JULIET, ClientState::Active);
    world.detach(CHAMBER, vec![]);
    handed_in_vain(&mut world, CHAMBER, "1");
    assert!(listener.heard().is_empty(), "the balcony has it");
    let read = rows(&world.deliveries(JULIET));
    world.send(ROMEO, &message("2"));
    world.confirm(JULIET, read);
    let unread = world.deliveries(JULIET);
    world.detach(JULIET, unread);
    assert_eq!(listener.heard(), ["2 of 1"], "the first is confirmed");
}

#[test]
fn a_client_that_is_away_keeps_no_other_from_being_called() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.login(CHAMBER);
    world.detach(JULIET, vec![]);
    world.detach(CHAMBER, vec![]);
    handed_in_vain(&mut world, CHAMBER, "1");
    assert_eq!(listener.heard(), ["1 of 1"]);
    let waiting = world.deliveries(JULIET);
    world.detach(JULIET, waiting);
    assert!(listener.heard().is_empty(), "each device was called");
}

#[test]
fn what_only_a_client_has_that_nobody_looks_at_is_told_xep_0352() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.login(CHAMBER);
    world.indicate(JULIET, ClientState::Active);
    world.indicate(CHAMBER, ClientState::Inactive);
    world.send(ROMEO, &message("1"));
    assert!(listener.heard().is_empty(), "somebody looks at the balcony");
    world.indicate(JULIET, ClientState::Inactive);
    world.send(ROMEO, &message("2"));
    assert_eq!(listener.heard(), ["2 of 1"]);
    let read = rows(&world.deliveries(JULIET));
    world.confirm(JULIET, read[..1].to_vec());
    let unread = world.deliveries(CHAMBER);
    world.detach(CHAMBER, unread);
    assert_eq!(listener.heard(), ["2 of 1"], "the chamber was there before");
    world.indicate(JULIET, ClientState::Active);
    world.send(ROMEO, &message("3"));
    assert!(listener.heard().is_empty());
}

#[test]
fn a_client_that_is_away_is_called_once_for_what_nobody_sees_on_the_other_xep_0352() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.login(CHAMBER);
    world.detach(CHAMBER, vec![]);
    world.indicate(JULIET, ClientState::Inactive);
    handed_in_vain(&mut world, CHAMBER, "1");
    assert_eq!(listener.heard(), ["1 of 1"]);
    let unread = world.deliveries(JULIET);
    world.disconnect(JULIET, unread);
    assert_eq!(listener.heard(), ["1 of 1"], "the balcony was not called");
}

#[test]
fn what_was_confirmed_before_the_home_heard_of_the_loss_is_not_told() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.indicate(JULIET, ClientState::Active);
    world.send(ROMEO, &message("1"));
    let handed = world.deliveries(JULIET);
    world.confirm(JULIET, rows(&handed));
    world.detach(JULIET, handed);
    assert!(listener.heard().is_empty());
}

#[test]
fn what_is_left_goes_to_a_client_that_is_there_rather_than_to_one_that_is_away() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.detach(JULIET, vec![]);
    world.login("juliet@example.com/garden");
    world.login(CHAMBER);
    world.indicate(CHAMBER, ClientState::Active);
    world.indicate("juliet@example.com/garden", ClientState::Active);
    world.send(
        ROMEO,
        &message("1").replace("example.com'", "example.com/chamber'"),
    );
    let unread = world.deliveries(CHAMBER);
    world.disconnect(CHAMBER, unread);
    assert!(rows(&world.deliveries(JULIET)).is_empty());
    assert_eq!(
        rows(&world.deliveries("juliet@example.com/garden")).len(),
        1
    );
    assert!(listener.heard().is_empty());
}

#[test]
fn the_rest_of_what_was_left_goes_on_to_a_client_that_is_there() {
    let (mut world, _) = listening();
    for id in 0..100 {
        world.send(ROMEO, &message(&id.to_string()));
    }
    world.login_and_keep(JULIET);
    let page = rows(&world.deliveries(JULIET));
    world.login_and_keep(CHAMBER);
    assert!(page.len() < 100 && rows(&world.deliveries(CHAMBER)).is_empty());
    world.detach(JULIET, vec![]);
    let mut rest = Vec::new();
    loop {
        let more = rows(&world.deliveries(CHAMBER));
        if more.is_empty() {
            break;
        }
        world.confirm(CHAMBER, more.clone());
        rest.extend(more);
    }
    assert_eq!(page.len() + rest.len(), 100, "each is with one of them");
}

#[test]
fn without_an_archive_what_is_for_a_client_that_is_away_is_kept_and_told() {
    let (world, listener) = listening();
    let mut world = world.without_archives();
    world.promised = false;
    world.login(JULIET);
    world.indicate(JULIET, ClientState::Active);
    let message = "<message to='juliet@example.com' type='chat' id='1'><body>?</body></message>";
    world.send(ROMEO, message);
    assert!(rows(&world.deliveries(JULIET)).is_empty(), "she is there");
    world.detach(JULIET, vec![]);
    world.send(ROMEO, message);
    let handed = world.deliveries(JULIET);
    assert_eq!(rows(&handed).len(), 1);
    world.detach(JULIET, handed);
    assert_eq!(listener.heard(), ["1 of 1"]);
}

#[test]
fn what_is_not_kept_and_only_a_client_has_that_goes_away_is_told() {
    let (world, listener) = listening();
    let mut world = world.without_archives();
    world.promised = false;
    world.login(CHAMBER);
    world.login(JULIET);
    world.indicate(CHAMBER, ClientState::Active);
    world.indicate(JULIET, ClientState::Active);
    let send = |world: &mut TestServer, to: &str| {
        let not_stored = format!(
            "<message to='{to}' type='chat' id='1'><body>?</body></message>\
             <message to='{to}' type='chat' id='2'>\
             <composing xmlns='http://jabber.org/protocol/chatstates'/></message>"
        );
        for message in not_stored.split_inclusive("</message>") {
            world.send(ROMEO, message);
        }
    };
    send(&mut world, "juliet@example.com");
    let handed = world.deliveries(JULIET);
    assert!(handed.len() == 2 && rows(&handed).is_empty());
    world.detach(JULIET, handed);
    assert!(listener.heard().is_empty(), "the chamber has it too");
    world.resume(JULIET);
    send(&mut world, JULIET);
    let handed = world.deliveries(JULIET);
    world.detach(JULIET, handed);
    assert_eq!(listener.heard(), ["1 of 1"], "the chamber has it not");
    world.resume(JULIET);
    world.disconnect(CHAMBER, vec![]);
    send(&mut world, "juliet@example.com");
    let handed = world.deliveries(JULIET);
    world.detach(JULIET, handed);
    assert_eq!(listener.heard(), ["1 of 1"]);
}

/// Sends a message to juliet's only client, and returns whether her other devices are notified.
fn is_called(world: &mut TestServer, listener: &Listener) -> bool {
    world.send(ROMEO, &message("1"));
    let handed = rows(&world.deliveries(JULIET));
    assert_eq!(handed.len(), 1);
    world.confirm(JULIET, handed);
    !listener.heard().is_empty()
}

#[test]
fn a_client_that_says_nothing_is_looked_at_for_a_while_after_somebody_wrote_on_it() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    assert!(is_called(&mut world, &listener), "nobody may be there");
    let receipt = "<received xmlns='urn:xmpp:receipts' id='1'/>";
    world.send(
        JULIET,
        &format!("<message to='nurse@example.com'>{receipt}</message>"),
    );
    assert!(is_called(&mut world, &listener), "clients send receipts");
    world.send(
        JULIET,
        "<message to='nurse@example.com'><body>!</body></message>",
    );
    assert!(!is_called(&mut world, &listener));
    for (show, is_away) in [("away", true), ("dnd", false), ("xa", true)] {
        world.send(JULIET, &format!("<presence><show>{show}</show></presence>"));
        world.forget();
        assert_eq!(is_called(&mut world, &listener), is_away, "{show}");
    }
    world.send(JULIET, "<presence/>");
    world.forget();
    world.now += 119_000;
    assert!(!is_called(&mut world, &listener));
    world.now += 1_000;
    assert!(is_called(&mut world, &listener));
}

#[test]
fn a_client_that_says_when_nobody_looks_at_it_is_believed_xep_0352() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.indicate(JULIET, ClientState::Inactive);
    world.indicate(JULIET, ClientState::Active);
    world.now += 3_600_000;
    assert!(!is_called(&mut world, &listener));
    world.rules.config.set(Config {
        attention_seconds: 0,
        ..Config::default()
    });
    assert!(is_called(&mut world, &listener), "always");
}

#[test]
fn a_client_that_was_lost_unnoticed_is_called_for_what_nobody_saw_on_another() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    world.login(CHAMBER);
    for is_seen in [false, true] {
        if is_seen {
            world.indicate(JULIET, ClientState::Active);
        }
        // The only device that could be called seems to be there.
        listener.calls(false);
        world.send(ROMEO, &message("1"));
        listener.calls(true);
        let read = rows(&world.deliveries(JULIET));
        world.confirm(JULIET, read);
        let unread = world.deliveries(CHAMBER);
        listener.heard();
        world.detach(CHAMBER, unread);
        assert_eq!(listener.heard().is_empty(), is_seen);
        world.resume(CHAMBER);
    }
}

#[test]
fn what_is_not_kept_and_comes_to_a_client_that_nobody_looks_at_is_told() {
    let (world, listener) = listening();
    let mut world = world.without_archives();
    world.promised = false;
    world.login(JULIET);
    world.send(ROMEO, &message("1"));
    assert!(rows(&world.deliveries(JULIET)).is_empty());
    assert_eq!(listener.heard(), ["1 of 1"]);
    world.indicate(JULIET, ClientState::Active);
    world.send(ROMEO, &message("2"));
    assert!(listener.heard().is_empty());
}

#[test]
fn answers_of_others_are_told_and_those_of_clients_are_not() {
    let (mut world, listener) = listening();
    world.login(JULIET);
    let iq =
        |kind: &str, rest: &str| format!("<iq to='juliet@example.com' type='{kind}' id='1'{rest}");
    let error = "><error type='cancel'><item-not-found \
                 xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></iq>";
    world.send(ROMEO, &iq("result", "/>"));
    world.send(ROMEO, &iq("error", error));
    world.send(JULIET, &iq("result", "/>"));
    assert_eq!(
        listener.heard(),
        [
            "romeo@example.com/orchard 1 Ok(())",
            "romeo@example.com/orchard 1 Err(\"item-not-found\")"
        ]
    );
}
