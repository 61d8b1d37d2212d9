//! Tests of the XEP-0352 buffer (`InactiveClientFilter`), with realistic stanzas and random event sequences.

use std::collections::BTreeMap;

use proptest::prelude::*;
use rookery_delivery::{SessionDelivery, UndeliveredStanzaRecovery};
use rookery_stanza::payload::carbon::{CarbonDirection, CarbonPayload};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{
    BareJid, Jid, MessageType, PresenceType, Stanza, StanzaType, StoredMessageId,
};

use super::{ClientStateConfig, InactiveClientFilter, InactiveClientFilterOutput};

const AVAILABLE: &str = "<presence from='romeo@montague.lit/orchard' id='available'/>";
const AWAY: &str =
    "<presence from='romeo@montague.lit/orchard' id='away'><show>away</show></presence>";
const GONE: &str = "<presence from='romeo@montague.lit/orchard' id='gone' type='unavailable'/>";
const NURSE: &str = "<presence from='nurse@capulet.lit/hall' id='nurse'/>";
const COMPOSING: &str = "<message from='romeo@montague.lit/orchard' type='chat' id='composing'>\
     <composing xmlns='http://jabber.org/protocol/chatstates'/><no-store xmlns='urn:xmpp:hints'/></message>";
const PAUSED: &str = "<message from='romeo@montague.lit/orchard' type='chat' id='paused'>\
     <paused xmlns='http://jabber.org/protocol/chatstates'/></message>";
const BODY: &str = "<message from='romeo@montague.lit/orchard' type='chat' id='body'><body>Soft!</body>\
     <active xmlns='http://jabber.org/protocol/chatstates'/></message>";

fn delivery(xml: &str) -> SessionDelivery {
    SessionDelivery::from(Stanza::parse_trusted(xml.to_owned().into()).unwrap())
}

fn inactive() -> InactiveClientFilter {
    let mut gate = InactiveClientFilter::default();
    assert!(gate.indicate(ClientState::Inactive).is_empty());
    gate
}

fn ids(deliveries: &[SessionDelivery]) -> Vec<&str> {
    let ids = deliveries.iter().map(|delivery| &delivery.stanza.id);
    ids.map(|id| id.as_deref().unwrap()).collect()
}

fn deliver(gate: &mut InactiveClientFilter, stanzas: &[&str]) -> InactiveClientFilterOutput {
    let batch = stanzas.iter().map(|xml| delivery(xml)).collect();
    gate.deliver(batch, &ClientStateConfig::default())
}

/// Whether a stanza is sent to an inactive client at once.
fn passes(xml: &str) -> bool {
    !deliver(&mut inactive(), &[xml]).send.is_empty()
}

#[test]
fn each_stream_begins_active_s5() {
    let mut gate = InactiveClientFilter::default();
    assert!(gate.is_open());
    let passed = deliver(&mut gate, &[AVAILABLE, COMPOSING, BODY]);
    assert_eq!(ids(&passed.send), ["available", "composing", "body"]);
    assert_eq!(gate.waiting().count(), 0);
}

#[test]
fn only_the_latest_presence_is_buffered_until_the_client_is_active_s3_2() {
    let mut gate = inactive();
    let passed = deliver(&mut gate, &[AVAILABLE, NURSE, AWAY, GONE]);
    assert!(passed.send.is_empty());
    assert_eq!(passed.replaced, 2);
    let replaced = [AVAILABLE, AWAY].map(|xml| delivery(xml).stanza.size());
    assert_eq!(passed.replaced_bytes, replaced.iter().sum::<usize>());
    assert_eq!(ids(&gate.indicate(ClientState::Active)), ["nurse", "gone"]);
    assert!(gate.is_open());
    assert_eq!(ids(&deliver(&mut gate, &[AVAILABLE]).send), ["available"]);
}

#[test]
fn only_the_latest_chat_state_is_buffered_s3_2() {
    let mut gate = inactive();
    assert_eq!(deliver(&mut gate, &[COMPOSING, AWAY, PAUSED]).replaced, 1);
    assert_eq!(ids(&gate.indicate(ClientState::Active)), ["away", "paused"]);
}

#[test]
fn an_important_stanza_flushes_the_buffer_before_it() {
    let mut gate = inactive();
    assert!(deliver(&mut gate, &[AVAILABLE, COMPOSING]).send.is_empty());
    let passed = deliver(&mut gate, &[NURSE, BODY, GONE]);
    assert_eq!(
        ids(&passed.send),
        ["available", "composing", "nurse", "body"]
    );
    assert_eq!(ids(&gate.indicate(ClientState::Active)), ["gone"]);
}

#[test]
fn a_repeated_inactive_indication_flushes_nothing_s4_2() {
    let mut gate = inactive();
    deliver(&mut gate, &[AVAILABLE]);
    assert!(gate.indicate(ClientState::Inactive).is_empty());
    assert_eq!(gate.waiting().count(), 1);
}

#[test]
fn stanzas_are_important_unless_known_to_be_deferrable() {
    for important in [
        BODY,
        "<presence from='romeo@montague.lit' type='subscribe'/>",
        "<presence from='romeo@montague.lit' type='subscribed'/>",
        "<presence from='romeo@montague.lit' type='unsubscribe'/>",
        "<presence from='romeo@montague.lit' type='unsubscribed'/>",
        "<presence from='coven@chat.lit/witch' type='error'/>",
        "<iq from='capulet.lit' type='result' id='ping'/>",
        "<iq from='capulet.lit' type='set' id='push'><query xmlns='jabber:iq:roster'/></iq>",
        "<message from='romeo@montague.lit' type='error'>\
         <composing xmlns='http://jabber.org/protocol/chatstates'/></message>",
        "<message from='romeo@montague.lit'><subject>Balcony</subject></message>",
        "<message from='romeo@montague.lit'><received xmlns='urn:xmpp:receipts' id='1'/></message>",
        "<message from='romeo@montague.lit'><displayed xmlns='urn:xmpp:chat-markers:0' id='1'/></message>",
        "<message from='romeo@montague.lit'><propose xmlns='urn:xmpp:jingle-message:0' id='1'/></message>",
        "<message from='romeo@montague.lit'><x xmlns='urn:example:x'/></message>",
        "<message from='romeo@montague.lit'/>",
        "<presence/>",
    ] {
        assert!(passes(important), "{important}");
    }
}

#[test]
fn owed_messages_are_never_buffered() {
    let mut chat_state = delivery(COMPOSING);
    chat_state.recovery = UndeliveredStanzaRecovery::Log(StoredMessageId::from_halves(7, 7));
    let passed = inactive().deliver(vec![chat_state], &ClientStateConfig::default());
    assert_eq!(passed.send.len(), 1);
}

#[test]
fn room_presence_is_buffered_without_being_replaced_xep0045_s7_2() {
    let occupant = |id: &str, payload: &str| {
        format!(
            "<presence from='coven@chat.lit/witch' id='{id}'>\
             <x xmlns='http://jabber.org/protocol/muc#user'>{payload}</x></presence>"
        )
    };
    let item = "<item affiliation='member' role='participant'/>";
    let mut gate = inactive();
    let both = [occupant("1", item), occupant("2", item)];
    assert!(deliver(&mut gate, &[&both[0], &both[1]]).send.is_empty());
    let oneself = occupant("3", &format!("{item}<status code='110'/>"));
    assert_eq!(
        ids(&deliver(&mut gate, &[&oneself]).send),
        ["1", "2", "3"],
        "self-presence completes a join"
    );
}

#[test]
fn real_time_text_is_buffered_without_being_replaced_xep0301_s4_2() {
    let text = |id: u8| {
        format!(
            "<message from='romeo@montague.lit/orchard' type='chat' id='{id}'>\
             <rtt xmlns='urn:xmpp:rtt:0' seq='{id}'><t>x</t></rtt></message>"
        )
    };
    let mut gate = inactive();
    let texts = [text(1), text(2)];
    assert!(deliver(&mut gate, &[&texts[0], &texts[1]]).send.is_empty());
    assert_eq!(ids(&gate.indicate(ClientState::Active)), ["1", "2"]);
}

#[test]
fn carbons_are_buffered_if_their_originals_would_be_xep0280() {
    let copied = |xml: &str, direction: CarbonDirection| {
        let account = BareJid::parse("juliet@capulet.lit").unwrap();
        let copy = CarbonPayload::new(direction, &delivery(xml).stanza);
        let copy = copy.into_message(&account, MessageType::Chat);
        let mut gate = inactive();
        let passed = gate.deliver(vec![copy.into()], &ClientStateConfig::default());
        passed.send.len()
    };
    for direction in [CarbonDirection::Sent, CarbonDirection::Received] {
        assert_eq!(copied(COMPOSING, direction), 0);
        assert_eq!(copied(BODY, direction), 1);
    }
}

#[test]
fn an_overflow_flushes_the_whole_buffer() {
    let small = ClientStateConfig {
        max_stanzas: 2,
        ..ClientStateConfig::default()
    };
    let mut gate = inactive();
    let batch = || [AVAILABLE, NURSE].map(delivery).to_vec();
    let passed = gate.deliver(batch(), &small);
    assert!(passed.send.is_empty() && !passed.overflowed);
    let passed = gate.deliver(vec![delivery(AWAY)], &small);
    assert!(passed.send.is_empty(), "one was replaced");
    let passed = gate.deliver(vec![delivery(COMPOSING), delivery(PAUSED)], &small);
    assert_eq!(ids(&passed.send), ["nurse", "away", "composing"]);
    assert!(passed.overflowed);
    assert_eq!(ids(&gate.open()), ["paused"]);

    let no_bytes = ClientStateConfig {
        max_bytes: 0,
        ..ClientStateConfig::default()
    };
    assert_eq!(inactive().deliver(batch(), &no_bytes).send.len(), 2);
}

#[test]
fn buffering_can_be_disabled_by_configuration_s3_2() {
    let config = ClientStateConfig {
        hold_presence: false,
        hold_chat_states: false,
        ..ClientStateConfig::default()
    };
    for xml in [AVAILABLE, COMPOSING] {
        assert_eq!(
            inactive().deliver(vec![delivery(xml)], &config).send.len(),
            1
        );
    }
}

#[test]
fn the_buffer_survives_a_disconnect_and_a_resumed_client_is_active_s5_2() {
    let mut gate = inactive();
    deliver(&mut gate, &[AVAILABLE, COMPOSING]);
    let waiting: Vec<SessionDelivery> = gate.waiting().cloned().collect();
    assert_eq!(ids(&waiting), ["available", "composing"]);
    assert_eq!(ids(&gate.open()), ["available", "composing"]);
    assert!(gate.is_open() && gate.open().is_empty());
}

/// An input to the `InactiveClientFilter`.
#[derive(Clone, Debug)]
enum Event {
    /// A batch of stanzas arrives for the client. Each is given as a sender number and a kind of stanza.
    Deliver(Vec<(u8, StanzaShape)>),
    Indicate(ClientState),
    /// The connection is lost.
    Detach,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StanzaShape {
    Presence(PresenceType),
    Room,
    ChatState,
    Body,
    /// A chat state that is stored in the message log until the client confirms it.
    Owed,
    Iq,
}

fn written(sender: u8, shape: StanzaShape, id: usize) -> SessionDelivery {
    let (name, kind, payload) = match shape {
        StanzaShape::Presence(kind) => ("presence", kind.as_str(), ""),
        StanzaShape::Room => (
            "presence",
            None,
            "<x xmlns='http://jabber.org/protocol/muc#user'/>",
        ),
        StanzaShape::ChatState | StanzaShape::Owed => (
            "message",
            Some("chat"),
            "<active xmlns='http://jabber.org/protocol/chatstates'/>",
        ),
        StanzaShape::Body => ("message", Some("chat"), "<body>x</body>"),
        StanzaShape::Iq => ("iq", Some("get"), "<ping xmlns='urn:xmpp:ping'/>"),
    };
    let kind = kind
        .map(|kind| format!(" type='{kind}'"))
        .unwrap_or_default();
    let xml = format!("<{name} from='{sender}@capulet.lit/x' id='{id}'{kind}>{payload}</{name}>");
    let mut delivery = delivery(&xml);
    if shape == StanzaShape::Owed {
        delivery.recovery =
            UndeliveredStanzaRecovery::Log(StoredMessageId::from_halves(id as u64, 0));
    }
    delivery
}

fn number(delivery: &SessionDelivery) -> usize {
    delivery.stanza.id.as_deref().unwrap().parse().unwrap()
}

fn event() -> impl Strategy<Value = Event> {
    let shape = prop_oneof![
        4 => Just(StanzaShape::Presence(PresenceType::Available)),
        2 => Just(StanzaShape::Presence(PresenceType::Unavailable)),
        1 => Just(StanzaShape::Presence(PresenceType::Subscribe)),
        2 => Just(StanzaShape::Room),
        4 => Just(StanzaShape::ChatState),
        1 => Just(StanzaShape::Body),
        1 => Just(StanzaShape::Owed),
        1 => Just(StanzaShape::Iq),
    ];
    let batch = prop::collection::vec((0..3_u8, shape), 0..6);
    prop_oneof![
        8 => batch.prop_map(Event::Deliver),
        1 => Just(Event::Indicate(ClientState::Active)),
        3 => Just(Event::Indicate(ClientState::Inactive)),
        1 => Just(Event::Detach),
    ]
}

/// The last presence of each sender.
fn presence(deliveries: &[SessionDelivery]) -> BTreeMap<Jid, usize> {
    let presence = deliveries
        .iter()
        .filter(|delivery| matches!(delivery.stanza.kind, StanzaType::Presence(_)));
    presence
        .map(|delivery| (delivery.stanza.from.clone().unwrap(), number(delivery)))
        .collect()
}

proptest! {
    /// Every stanza arrives in order unless a later one replaced it, so the client ends with the same presence and chat
    /// states as without the filter.
    #[test]
    fn no_stanza_is_lost_reordered_or_stale(
        events in prop::collection::vec(event(), 1..30),
        max_stanzas in 0..8_usize,
    ) {
        let config = ClientStateConfig { max_stanzas, ..ClientStateConfig::default() };
        let mut gate = InactiveClientFilter::default();
        let (mut delivered, mut arrived) = (Vec::new(), Vec::new());
        let mut replaced = 0;
        for event in events {
            match event {
                Event::Deliver(stanzas) => {
                    let numbered = stanzas.into_iter().enumerate();
                    let batch: Vec<SessionDelivery> = numbered
                        .map(|(at, (sender, shape))| written(sender, shape, delivered.len() + at))
                        .collect();
                    delivered.extend(batch.iter().cloned());
                    let passed = gate.deliver(batch, &config);
                    replaced += passed.replaced;
                    arrived.extend(passed.send);
                    prop_assert!(gate.waiting().count() <= max_stanzas);
                }
                Event::Indicate(state) => arrived.extend(gate.indicate(state)),
                Event::Detach => arrived.extend(gate.open()),
            }
            prop_assert_eq!(arrived.len() + gate.waiting().count() + replaced, delivered.len());
        }
        arrived.extend(gate.open());

        let numbers: Vec<usize> = arrived.iter().map(number).collect();
        prop_assert!(numbers.is_sorted(), "{numbers:?}");
        prop_assert_eq!(presence(&arrived), presence(&delivered));
        for missing in delivered.iter().filter(|it| numbers.binary_search(&number(it)).is_err()) {
            let same = |later: &&SessionDelivery| {
                later.stanza.from == missing.stanza.from
                    && std::mem::discriminant(&later.stanza.kind) == std::mem::discriminant(&missing.stanza.kind)
                    && number(later) > number(missing)
            };
            prop_assert!(arrived.iter().any(|later| same(&later)), "{missing:?}");
            let momentary = missing.stanza.names().iter().all(|name| name.name() == "active");
            prop_assert!(momentary && missing.recovery.row().is_none(), "{missing:?}");
        }
    }
}
