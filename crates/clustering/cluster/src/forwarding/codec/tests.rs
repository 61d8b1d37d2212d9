//! Round-trip and golden tests of the peer message encoding.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use prost::Message;
use rookery_delivery::{
    AccountToSessionMessage, BatchRejectReason, BindParams, BoundResource, ClientStanza,
    FederationBlockUpdate, FlowControlPermit, HandledStanzaNotifier, PeerEnvelope, PeerMessage,
    ReturnedPeerMessages, RoutedPayload, SenderCredit, SessionCloseReason, SessionDelivery,
    SessionId, SessionKey, SessionRegistration, SessionToAccountMessage, StanzaAndByteCount,
    UndeliveredStanzaRecovery, UnprocessedPeerMessageRef,
};
use rookery_stanza::payload::archive::{
    ArchiveMetadata, ArchivedMessageIdAndTime, FirstAndLastMessage,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{
    BareJid, ClientId, Condition, Jid, Stanza, StanzaDedupId, StanzaError, StoredMessageId,
};
use rookery_wire::forwarding as wire;
use rookery_xml::Element;

use super::{DecodedPeerMessage, PeerMessageEncoder, decode};

/// The tests' current time. It lies in the future, so that subtracting a message's age cannot underflow `Instant`.
fn now() -> Instant {
    tokio::time::Instant::now().into_std() + Duration::from_secs(1000)
}

fn before(now: Instant, age: u64) -> Instant {
    now.checked_sub(Duration::from_micros(age)).unwrap()
}

fn jid(text: &str) -> Jid {
    text.parse().unwrap()
}

fn stanza(xml: &str) -> Stanza {
    Stanza::parse_trusted(Bytes::copy_from_slice(xml.as_bytes())).unwrap()
}

fn jids() -> BoxedStrategy<Jid> {
    prop_oneof![
        Just("juliet@capulet.example"),
        Just("romeo@montague.example/orchard"),
        Just("capulet.example"),
        Just("nurse@capulet.example/κήπος"),
    ]
    .prop_map(jid)
    .boxed()
}

fn sessions() -> BoxedStrategy<SessionKey> {
    (jids(), any::<u64>())
        .prop_map(|(jid, id)| SessionKey {
            jid,
            id: SessionId(id),
        })
        .boxed()
}

fn stanzas() -> BoxedStrategy<Stanza> {
    let kinds = prop_oneof![
        Just(
            "<message type='chat'><body>wherefore &amp; art</body><x xmlns='urn:x' a='&quot;'/></message>"
        ),
        Just("<message xml:lang='it' id='1'><body>Romeo</body></message>"),
        Just("<message xmlns:p='urn:p' p:q='r'><p:x/></message>"),
        Just("<presence/>"),
        Just("<presence type='unavailable'><status>adieu</status></presence>"),
        Just("<iq type='get' id='a&apos;b'><query xmlns='urn:q'/></iq>"),
        Just("<iq type='result' id='c'/>"),
    ];
    (kinds, option::of(jids()), option::of(jids()))
        .prop_map(|(xml, from, to)| {
            let mut stanza = stanza(xml);
            (stanza.from, stanza.to) = (from, to);
            stanza
        })
        .boxed()
}

fn rows() -> BoxedStrategy<StoredMessageId> {
    any::<(u64, u64)>()
        .prop_map(|(order, salt)| StoredMessageId::from_halves(order, salt))
        .boxed()
}

/// Generates random stanza deliveries to a session, with timestamps up to one second before `now`.
fn deliveries(now: Instant) -> BoxedStrategy<Vec<SessionDelivery>> {
    let modes = prop_oneof![
        Just(UndeliveredStanzaRecovery::Session),
        Just(UndeliveredStanzaRecovery::Copy(None)),
        Just(UndeliveredStanzaRecovery::Copy(Some(
            StoredMessageId::from_halves(1, 2)
        ))),
        Just(UndeliveredStanzaRecovery::RepeatedCopy(
            StoredMessageId::from_halves(3, 4)
        )),
        rows().prop_map(UndeliveredStanzaRecovery::Log),
        any::<u64>().prop_map(UndeliveredStanzaRecovery::Unstored),
    ];
    let delivery = (stanzas(), modes, option::of(0..1_000_000_u64));
    let delivery = delivery.prop_map(move |(stanza, recovery, age)| SessionDelivery {
        stanza,
        recovery,
        since: age.map(|age| before(now, age)),
    });
    vec(delivery, 0..4).boxed()
}

fn closes() -> BoxedStrategy<SessionCloseReason> {
    prop_oneof![
        Just(SessionCloseReason::Conflict),
        Just(SessionCloseReason::NotAuthorized),
        Just(SessionCloseReason::SystemShutdown),
        Just(SessionCloseReason::SlowConsumer),
        Just(SessionCloseReason::Internal),
        Just(SessionCloseReason::Moved),
    ]
    .boxed()
}

fn errors() -> BoxedStrategy<StanzaError> {
    let condition = prop::sample::select(Condition::ALL);
    let texts = option::of(Just("not <now>"));
    (condition, texts, any::<bool>())
        .prop_map(|(condition, text, application)| {
            let mut error = StanzaError::new(condition);
            error.text = text.map(Into::into);
            if application {
                error = error.with_application(Element::new("too-many", "urn:x"));
            }
            error
        })
        .boxed()
}

fn archives() -> BoxedStrategy<ArchiveMetadata> {
    let mark = any::<i64>().prop_map(|timestamp| ArchivedMessageIdAndTime {
        id: timestamp.to_string().into(),
        timestamp,
    });
    let extent = (mark.clone(), mark).prop_map(|(start, end)| FirstAndLastMessage { start, end });
    option::of(extent)
        .prop_map(|extent| ArchiveMetadata { extent })
        .boxed()
}

fn states() -> BoxedStrategy<ClientState> {
    prop_oneof![Just(ClientState::Active), Just(ClientState::Inactive)].boxed()
}

fn submitted() -> impl Strategy<Value = ClientStanza> {
    let ingress = (any::<u64>(), 1..u64::MAX);
    let ingress = ingress.prop_map(|(session, count)| StanzaDedupId { session, count });
    (stanzas(), option::of(ingress)).prop_map(|(stanza, ingress)| ClientStanza { stanza, ingress })
}

fn from_session(now: Instant) -> BoxedStrategy<SessionToAccountMessage> {
    let client = option::of(any::<[u8; 16]>().prop_map(ClientId::new));
    let connected = option::of(any::<u64>());
    let terms = (connected, client, any::<bool>(), any::<bool>());
    let refusals = prop_oneof![Just(BatchRejectReason::Busy), Just(BatchRejectReason::Gone)];
    prop_oneof![
        terms.prop_map(
            |(connected, client, carbons, archive)| SessionToAccountMessage::Bind(BindParams {
                connected_at: connected,
                credential_version: connected.map(u64::reverse_bits),
                client,
                carbons,
                archive,
            })
        ),
        vec(submitted(), 0..4).prop_map(SessionToAccountMessage::Submit),
        deliveries(now).prop_map(SessionToAccountMessage::Unbind),
        vec(rows(), 0..4).prop_map(SessionToAccountMessage::Confirmed),
        deliveries(now).prop_map(SessionToAccountMessage::Detached),
        states().prop_map(SessionToAccountMessage::Connected),
        (refusals, deliveries(now))
            .prop_map(|(why, batch)| SessionToAccountMessage::Refused(why, batch)),
        any::<usize>().prop_map(SessionToAccountMessage::Queued),
        Just(()).prop_map(|()| SessionToAccountMessage::Suspend),
    ]
    .boxed()
}

fn to_session(now: Instant) -> BoxedStrategy<AccountToSessionMessage> {
    let bound = (jids(), option::of(archives()));
    prop_oneof![
        bound.prop_map(
            |(jid, archive)| AccountToSessionMessage::Bound(Ok(BoundResource { jid, archive }))
        ),
        errors().prop_map(|error| AccountToSessionMessage::Bound(Err(error))),
        deliveries(now).prop_map(AccountToSessionMessage::Deliver),
        closes().prop_map(AccountToSessionMessage::Close),
        Just(()).prop_map(|()| AccountToSessionMessage::Released),
        vec(any::<u8>(), 0..100).prop_map(|state| AccountToSessionMessage::State(state.into())),
        Just(()).prop_map(|()| AccountToSessionMessage::Suspended),
    ]
    .boxed()
}

fn registrations() -> impl Strategy<Value = SessionRegistration> {
    let state = vec(any::<u8>(), 0..100).prop_map(Bytes::from);
    let lists = (vec(rows(), 0..4), vec(rows(), 0..4));
    (sessions(), state, lists, any::<bool>()).prop_map(
        |(key, state, (unconfirmed, confirmed), is_suspended)| SessionRegistration {
            key,
            state,
            unconfirmed,
            confirmed,
            is_suspended,
        },
    )
}

fn returned_messages() -> impl Strategy<Value = ReturnedPeerMessages> {
    let unbegun = (any::<u64>(), vec(any::<u32>(), 0..4));
    let unbegun = unbegun.prop_map(|(number, items)| UnprocessedPeerMessageRef { number, items });
    (jids(), vec(unbegun, 0..4), any::<u64>()).prop_map(|(jid, unbegun, upto)| {
        ReturnedPeerMessages {
            key: jid.bare(),
            unprocessed: unbegun,
            last_examined: upto,
        }
    })
}

fn peer_messages(now: Instant) -> BoxedStrategy<PeerMessage> {
    let ingress = any::<(u64, u64)>().prop_map(|(session, count)| StanzaDedupId { session, count });
    let accounts = || jids().prop_map(|jid| jid.bare());
    let to = || vec(jids(), 0..4);
    let contents = prop_oneof![
        (stanzas(), option::of(ingress)).prop_map(|(stanza, id)| RoutedPayload::One(stanza, id)),
        (stanzas(), to()).prop_map(|(stanza, to)| RoutedPayload::Many(stanza, to)),
        (jids(), to()).prop_map(|(from, to)| RoutedPayload::Probe(from, to)),
    ];
    prop_oneof![
        contents.prop_map(PeerMessage::Stanzas),
        (sessions(), from_session(now))
            .prop_map(|(session, from_session)| PeerMessage::FromSession(session, from_session)),
        (sessions(), to_session(now))
            .prop_map(|(session, to_session)| PeerMessage::ToSession(session, to_session)),
        (accounts(), vec(registrations(), 0..4))
            .prop_map(|(account, all)| PeerMessage::Register(account, all)),
        accounts().prop_map(PeerMessage::AskToRegister),
        prop_oneof![
            accounts().prop_map(PeerMessage::Recall),
            Just(PeerMessage::Flush)
        ],
        returned_messages().prop_map(PeerMessage::Returned),
        jids().prop_map(|it| PeerMessage::Notice(FederationBlockUpdate::Suspended(it))),
        stanzas().prop_map(|stanza| PeerMessage::ForService(stanza, None)),
        (accounts(), closes()).prop_map(|(account, why)| PeerMessage::CloseAccount(account, why)),
    ]
    .boxed()
}

/// Builds the flow-control guard of a stanza that was read `age` microseconds before `now`. With `is_awaited`, the
/// guard reports when the stanza has been handled.
fn permit(now: Instant, age: u64, is_awaited: bool) -> FlowControlPermit {
    let nothing = StanzaAndByteCount {
        stanzas: 0,
        bytes: 0,
    };
    let permit = SenderCredit::new(nothing).take(nothing, before(now, age));
    if is_awaited {
        permit.report_when_settled(&HandledStanzaNotifier::new(), 1..2)
    } else {
        permit
    }
}

fn sent(envelope: &PeerEnvelope, now: Instant) -> Result<DecodedPeerMessage, String> {
    let written = PeerMessageEncoder::new(now).write(envelope).encode_to_vec();
    let read = wire::PeerMessage::decode(&*written).map_err(|error| error.to_string())?;
    decode(read, now).map_err(|error| error.to_string())
}

proptest! {
    #[test]
    fn peer_messages_round_trip(
        (now, peer_message) in Just(now()).prop_flat_map(|now| (Just(now), peer_messages(now))),
        credit in option::of((0..1_000_000_u64, any::<bool>())),
    ) {
        let permit = credit.map(|(age, is_awaited)| permit(now, age, is_awaited));
        let envelope = PeerEnvelope { permit, ..peer_message.into() };
        let opened = sent(&envelope, now).unwrap();
        prop_assert_eq!(format!("{:?}", opened.message), format!("{:?}", envelope.message));
        prop_assert_eq!(opened.is_awaited, credit.is_none_or(|(_, is_awaited)| is_awaited));
        let age = credit.map_or(0, |(age, _)| age);
        prop_assert_eq!(now - opened.since, Duration::from_micros(age));
    }

    #[test]
    fn arbitrary_bytes_never_cause_a_panic(bytes: Vec<u8>) {
        if let Ok(peer_message) = wire::PeerMessage::decode(&*bytes) {
            let _read = decode(peer_message, now());
        }
    }
}

/// Pins the encoded bytes, because nodes of other server versions must be able to decode them.
#[test]
fn golden_bytes_are_written_and_read() {
    let now = now();
    let message = || stanza("<message from='a@b/c' to='d@e'><body>hi</body></message>");
    let key = || SessionKey {
        jid: jid("a@b/c"),
        id: SessionId(5),
    };
    let account: BareJid = jid("a@b").bare();
    let ingress = StanzaDedupId {
        session: 1,
        count: 2,
    };
    let sent = |ingress| ClientStanza {
        stanza: message(),
        ingress,
    };
    let delivery = SessionDelivery {
        stanza: stanza("<presence/>"),
        recovery: UndeliveredStanzaRecovery::Log(StoredMessageId::from_halves(3, 4)),
        since: Some(before(now, 9)),
    };
    let peer_messages: [(PeerMessage, &[u8]); 5] = [
        (PeerMessage::Stanzas(RoutedPayload::One(message(), Some(ingress))), b"\x08\x01\x10\x07\x1aE\n6\x12\x05a@b/c\x1a\x03d@e:\x0f<body>hi</body>B\x17\n\rjabber:client\x12\x04body \x0f\x12\x0b\t\x01\0\0\0\0\0\0\0\x10\x02"),
        (
            PeerMessage::FromSession(key(), SessionToAccountMessage::Submit(vec![sent(None)])),
            b"\x08\x01\x10\x072L\n\x10\n\x05a@b/c\x11\x05\0\0\0\0\0\0\0\x1a8\n6\x12\x05a@b/c\x1a\x03d@e:\x0f<body>hi</body>B\x17\n\rjabber:client\x12\x04body \x0f",
        ),
        (
            PeerMessage::ToSession(key(), AccountToSessionMessage::Deliver(vec![delivery])),
            b"\x08\x01\x10\x07:0\n\x10\n\x05a@b/c\x11\x05\0\0\0\0\0\0\0\"\x1c\n\x1a\n\x02\x08\x05\x12\x12\t\x03\0\0\0\0\0\0\0\x11\x04\0\0\0\0\0\0\0 \t",
        ),
        (
            PeerMessage::Recall(account.clone()),
            b"\x08\x01\x10\x07R\x03a@b",
        ),
        (PeerMessage::CloseAccount(account, SessionCloseReason::Conflict), b"\x08\x01\x10\x07b\x07\n\x03a@b\x10\x01"),
    ];
    for (peer_message, golden) in peer_messages {
        let envelope = PeerEnvelope {
            permit: Some(permit(now, 7, false)),
            ..peer_message.into()
        };
        let written = PeerMessageEncoder::new(now)
            .write(&envelope)
            .encode_to_vec();
        assert_eq!(written, golden, "{}", written.escape_ascii());
        let read = decode(wire::PeerMessage::decode(golden).unwrap(), now).unwrap();
        assert_eq!(
            format!("{:?}", read.message),
            format!("{:?}", envelope.message)
        );
        assert!(!read.is_awaited);
    }
}

#[test]
fn strings_of_a_batch_share_one_buffer() {
    let now = now();
    let mut writer = PeerMessageEncoder::new(now);
    let mut envelope = |id: &str| {
        let stanza = stanza("<presence/>").with_id(Arc::from(id));
        let envelope = PeerEnvelope::from(PeerMessage::Stanzas(RoutedPayload::One(stanza, None)));
        let Some(wire::peer_message::Content::Stanza(single)) = writer.write(&envelope).content
        else {
            panic!("a stanza");
        };
        single.stanza.unwrap().id.unwrap()
    };
    let (first, second) = (envelope("1"), envelope("2"));
    assert_eq!(first.as_ptr().wrapping_add(first.len()), second.as_ptr());
}
