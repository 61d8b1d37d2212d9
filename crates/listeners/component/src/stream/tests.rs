//! Tests of the component stream state machine (XEP-0114 §3; RFC 6120 §4).

use std::time::{Duration, Instant};

use proptest::prelude::*;
use rookery_stanza::{Condition, Jid};

use super::*;

const HEADER: &str = "<stream:stream xmlns='jabber:component:accept' \
    xmlns:stream='http://etherx.jabber.org/streams' to='Plays.shakespeare.lit'>";
const PLAYS: &str = "plays.shakespeare.lit";
const ID: &str = "3BF96D32";

#[derive(Debug)]
struct TestComponent(ComponentSecret);

impl ComponentSecretLookup for TestComponent {
    fn secret(&self, component: &str) -> Option<ComponentSecret> {
        (component == PLAYS).then(|| self.0.clone())
    }
}

struct Peer {
    stream: ComponentStream,
    now: Instant,
}

/// The collected output of a component stream: sent bytes, parsed stanzas and state changes.
#[derive(Debug, Default)]
struct StreamOutput {
    sent: String,
    opened: Option<String>,
    stanzas: Vec<Stanza>,
    faults: Vec<InvalidStanza>,
    ending: Option<ComponentCloseReason>,
    disconnects: bool,
}

impl Peer {
    #[expect(
        clippy::disallowed_methods,
        reason = "any moment will do, and nothing waits"
    )]
    fn new() -> Self {
        let directory = Arc::new(TestComponent(ComponentSecret::new("test")));
        let now = Instant::now();
        let config = Arc::new(ClientStreamConfig::default());
        Self {
            stream: ComponentStream::new(config, directory, ID.to_owned(), now),
            now,
        }
    }

    /// A peer that has completed the component handshake.
    fn open() -> Self {
        let mut peer = Self::new();
        peer.send(HEADER);
        let output = peer.send("<handshake>aaee83c26aeeafcbabeabfcbcd50df997e0a2a1e</handshake>");
        assert_eq!(output.opened.as_deref(), Some(PLAYS));
        assert_eq!(output.sent, "<handshake/>");
        peer
    }

    fn send(&mut self, text: &str) -> StreamOutput {
        let mut effects = Vec::new();
        self.stream.receive(text.as_bytes(), self.now, &mut effects);
        collect_output(effects)
    }

    fn wait(&mut self, seconds: u64) -> StreamOutput {
        self.now += Duration::from_secs(seconds);
        let mut effects = Vec::new();
        self.stream.tick(self.now, &mut effects);
        collect_output(effects)
    }
}

fn collect_output(effects: Vec<ComponentStreamEffect>) -> StreamOutput {
    let mut output = StreamOutput::default();
    for effect in effects {
        match effect {
            ComponentStreamEffect::Send(bytes) => {
                output.sent.push_str(std::str::from_utf8(&bytes).unwrap());
            }
            ComponentStreamEffect::Authenticated(component) => output.opened = Some(component),
            ComponentStreamEffect::Stanza(stanza) => output.stanzas.push(stanza),
            ComponentStreamEffect::Fault(fault) => output.faults.push(*fault),
            ComponentStreamEffect::Closing(ending) => output.ending = Some(ending),
            ComponentStreamEffect::Disconnect => output.disconnects = true,
        }
    }
    output
}

impl StreamOutput {
    fn condition(&self) -> Option<StreamCondition> {
        match &self.ending {
            Some(ComponentCloseReason::Error(error)) => Some(error.condition),
            _ => None,
        }
    }
}

fn written(stanza: &Stanza) -> String {
    let mut out = Vec::new();
    stanza.write(&mut out);
    String::from_utf8(out).unwrap()
}

#[test]
fn header_is_answered_with_the_name_of_the_component_and_an_id_by_s3() {
    let output = Peer::new().send(HEADER);
    assert_eq!(
        output.sent,
        "<?xml version='1.0'?><stream:stream from='plays.shakespeare.lit' id='3BF96D32' \
         xmlns='jabber:component:accept' xmlns:stream='http://etherx.jabber.org/streams'>"
    );
    assert_eq!(output.ending, None);
}

#[test]
fn unknown_component_gets_a_header_and_host_unknown_by_s3() {
    for to in [
        "to='other.lit'",
        "to='a@plays.shakespeare.lit'",
        "",
        "to=''",
    ] {
        let header = HEADER.replace("to='Plays.shakespeare.lit'", to);
        let output = Peer::new().send(&header);
        assert_eq!(output.condition(), Some(StreamCondition::HostUnknown));
        let (head, error) = output.sent.split_once("<stream:error>").unwrap();
        assert!(head.starts_with("<?xml version='1.0'?><stream:stream id='"));
        assert!(
            error.ends_with("</stream:error></stream:stream>"),
            "{error}"
        );
    }
}

#[test]
fn other_namespaces_are_invalid_by_s3() {
    for other in ["jabber:client", "jabber:component:connect", ""] {
        let header = HEADER.replace("jabber:component:accept", other);
        let output = Peer::new().send(&header);
        assert_eq!(output.condition(), Some(StreamCondition::InvalidNamespace));
    }
    let output = Peer::new().send(&HEADER.replace("http://etherx.jabber.org/streams", "x"));
    assert_eq!(output.condition(), Some(StreamCondition::InvalidNamespace));
}

#[test]
fn wrong_handshake_is_not_authorized_by_s3() {
    for wrong in [
        "<handshake>AAEE83C26AEEAFCBABEABFCBCD50DF997E0A2A1E</handshake>",
        "<handshake>aaee83c26aeeafcbabeabfcbcd50df997e0a2a1f</handshake>",
        "<handshake/>",
        "<handshake xmlns='x'>aaee83c26aeeafcbabeabfcbcd50df997e0a2a1e</handshake>",
        "<message from='plays.shakespeare.lit' to='a@b'/>",
    ] {
        let mut peer = Peer::new();
        peer.send(HEADER);
        let output = peer.send(wrong);
        assert_eq!(output.condition(), Some(StreamCondition::NotAuthorized));
        assert_eq!(output.opened, None);
        let after = peer.send("<handshake>aaee83c26aeeafcbabeabfcbcd50df997e0a2a1e</handshake>");
        assert_eq!(after.opened, None, "the stream is over");
    }
}

#[test]
fn stanzas_move_to_the_client_namespace_with_the_payload_unchanged() {
    let mut peer = Peer::open();
    let output = peer.send(
        "<message from='romeo@plays.shakespeare.lit/orchard' to='juliet@capulet.lit' type='chat'>\
         <body>I dreamt</body><x xmlns='y'/></message>",
    );
    let [stanza] = &output.stanzas[..] else {
        panic!("one stanza")
    };
    assert!(stanza.has("body", ns::CLIENT) && stanza.has("x", "y"));
    assert_eq!(stanza.payload(), "<body>I dreamt</body><x xmlns='y'/>");
}

#[test]
fn explicit_component_and_client_namespaces_are_equivalent() {
    let mut peer = Peer::open();
    for stanza in [
        "<message xmlns='jabber:component:accept' from='plays.shakespeare.lit' to='a@b'><body>1</body></message>",
        "<message from='plays.shakespeare.lit' to='a@b'><body xmlns='jabber:component:accept'>1</body></message>",
        "<message xmlns='jabber:client' from='plays.shakespeare.lit' to='a@b'><body>1</body></message>",
    ] {
        let output = peer.send(stanza);
        assert_eq!(
            written(&output.stanzas[0]),
            "<message from='plays.shakespeare.lit' to='a@b'><body>1</body></message>"
        );
    }
}

#[test]
fn prefixes_of_the_header_are_declared_where_they_are_used() {
    let mut peer = Peer::new();
    peer.send(&HEADER.replace("to=", "xmlns:c='jabber:component:accept' xmlns:q='y' to="));
    peer.send("<handshake>aaee83c26aeeafcbabeabfcbcd50df997e0a2a1e</handshake>");
    let message =
        "<message from='plays.shakespeare.lit' to='a@b'><c:body>1</c:body><q:x/></message>";
    let output = peer.send(message);
    assert!(output.stanzas[0].has("body", ns::CLIENT), "{output:?}");
    assert!(output.stanzas[0].has("x", "y"));
}

#[test]
fn from_must_be_in_the_component_domain_by_s3() {
    for (from, condition) in [
        ("from='romeo@montague.lit'", StreamCondition::InvalidFrom),
        (
            "from='x.plays.shakespeare.lit'",
            StreamCondition::InvalidFrom,
        ),
        ("from='shakespeare.lit'", StreamCondition::InvalidFrom),
        (
            "from='a@montague.lit/plays.shakespeare.lit'",
            StreamCondition::InvalidFrom,
        ),
        ("", StreamCondition::ImproperAddressing),
    ] {
        let output = Peer::open().send(&format!("<message {from} to='a@b'/>"));
        assert_eq!(output.condition(), Some(condition), "{from}");
        assert!(output.stanzas.is_empty());
    }
}

/// User names from other networks, which gateways may put into JIDs unescaped.
#[test]
fn malformed_gateway_jid_does_not_close_the_stream_s3() {
    let mut peer = Peer::open();
    for from in [
        "room@plays.shakespeare.lit/nick\u{2028}name",
        "room@plays.shakespeare.lit/",
        "@plays.shakespeare.lit",
        "two words@plays.shakespeare.lit",
        "&lt;3@plays.shakespeare.lit",
        "a:b@plays.shakespeare.lit",
        "a@b@plays.shakespeare.lit",
        "either/or@plays.shakespeare.lit",
        "either/or@Plays.Shakespeare.lit/stage",
        "montague.lit/@plays.shakespeare.lit",
        "romeo@montague.lit/x@plays.shakespeare.lit",
        "@",
        "",
    ] {
        for stanza in [
            format!("<message from='{from}' to='a@b' id='1'><body>x</body></message>"),
            format!("<presence from='{from}' to='a@b' xmlns='jabber:component:accept' id='1'/>"),
            format!("<iq from='{from}' to='a@b' type='get' id='1'><x xmlns='y'/></iq>"),
        ] {
            let output = peer.send(&stanza);
            assert_eq!(output.ending, None, "{stanza}");
            assert!(output.stanzas.is_empty(), "{stanza}");
            let [fault] = &output.faults[..] else {
                panic!("{stanza}")
            };
            assert_eq!(fault.error.condition, Condition::JidMalformed);
            let reply = fault.reply().unwrap();
            assert_eq!(reply.id.as_deref(), Some("1"));
            assert_eq!(reply.from, Jid::parse("a@b").ok());
            assert_eq!(reply.to, None, "the component itself");
        }
    }
    let good = "<message from='plays.shakespeare.lit' to='a@b'/>";
    assert_eq!(peer.send(good).stanzas.len(), 1);
}

#[test]
fn to_attribute_is_required_by_s3() {
    let output = Peer::open().send("<message from='plays.shakespeare.lit'/>");
    assert_eq!(
        output.condition(),
        Some(StreamCondition::ImproperAddressing)
    );
}

#[test]
fn invalid_stanza_gets_an_error_and_the_stream_stays_open() {
    let mut peer = Peer::open();
    let output = peer.send("<iq from='plays.shakespeare.lit' to='a@b' type='what' id='1'/>");
    assert_eq!(output.faults.len(), 1);
    let output = peer.send("<message from='plays.shakespeare.lit' to='@'/>");
    assert_eq!(output.faults.len(), 1);
    assert_eq!(
        peer.send("<presence from='plays.shakespeare.lit' to='a@b'/>")
            .stanzas
            .len(),
        1
    );
    let output = peer.send("<iq from='montague.lit' to='@' type='get' id='1'/>");
    assert_eq!(output.condition(), Some(StreamCondition::InvalidFrom));
}

#[test]
fn other_elements_are_unsupported_by_rfc6120_s4_9_3_24() {
    for other in ["<handshake/>", "<route/>", "<x xmlns='y'/>"] {
        let output = Peer::open().send(other);
        assert_eq!(
            output.condition(),
            Some(StreamCondition::UnsupportedStanzaType)
        );
    }
}

#[test]
fn closing_handshake_completes_before_disconnecting_by_rfc6120_s4_4() {
    let output = Peer::open().send("</stream:stream>");
    assert_eq!(output.ending, Some(ComponentCloseReason::ByPeer));
    assert_eq!(output.sent, "</stream:stream>");
    assert!(output.disconnects);

    let error =
        "<stream:error><conflict xmlns='urn:ietf:params:xml:ns:xmpp-streams'/></stream:error>";
    let mut peer = Peer::open();
    let output = peer.send(error);
    assert_eq!(output.ending, Some(ComponentCloseReason::ByPeer));
    assert!(!output.disconnects);
    assert!(peer.send("</stream:stream>").disconnects);
}

#[test]
fn unauthenticated_peer_has_time_and_size_limits_by_rfc6120_s13_12() {
    let mut peer = Peer::new();
    peer.send(HEADER);
    assert_eq!(peer.wait(29).condition(), None);
    assert_eq!(
        peer.wait(1).condition(),
        Some(StreamCondition::ConnectionTimeout)
    );
    assert!(peer.wait(5).disconnects);

    let mut peer = Peer::new();
    peer.send(HEADER);
    let output = peer.send(&" ".repeat(70_000));
    assert_eq!(output.condition(), Some(StreamCondition::PolicyViolation));
    let mut peer = Peer::new();
    let large = format!("{HEADER}<handshake>{}", "a".repeat(20_000));
    assert_eq!(
        peer.send(&large).condition(),
        Some(StreamCondition::PolicyViolation)
    );
}

#[test]
fn idle_stream_gets_a_white_space_keepalive_by_rfc6120_s4_6_1() {
    let mut peer = Peer::open();
    assert_eq!(peer.wait(299).sent, "");
    assert_eq!(peer.wait(1).sent, " ");
    assert_eq!(peer.wait(299).sent, "");
}

#[test]
fn burst_of_stanzas_is_processed_in_batches() {
    let mut peer = Peer::open();
    let presence = "<presence from='plays.shakespeare.lit' to='a@b'/>";
    let mut taken = peer.send(&presence.repeat(200)).stanzas.len();
    assert!(taken < 100 && peer.stream.has_more());
    while peer.stream.has_more() {
        taken += peer.send("").stanzas.len();
    }
    assert_eq!(taken, 200);
}

#[test]
fn rejected_xml_gets_the_matching_stream_error_by_rfc6120_s11() {
    let output = Peer::open().send("<!-- -->");
    assert_eq!(output.condition(), Some(StreamCondition::RestrictedXml));
    let output = Peer::new().send("<a><b></a>");
    assert_eq!(output.condition(), Some(StreamCondition::InvalidNamespace));
}

/// Generates input from valid and invalid fragments of a component stream.
fn pieces() -> impl Strategy<Value = Vec<u8>> {
    let texts = [
        "<message from='a@plays.shakespeare.lit' to='b@example.com'><body>x</body></message>",
        "<message from='plays.shakespeare.lit' to='@' id='1'><body/></message>",
        "<iq xmlns='jabber:component:accept' from='plays.shakespeare.lit' to='x.y' type='get'/>",
        "<c:presence xmlns:c='jabber:component:accept' from='plays.shakespeare.lit' to='x.y'/>",
        "<message from='localhost' to='b@example.com'/>",
        "<message from='a b@plays.shakespeare.lit' to='b@example.com'/>",
        "<message from='a/b@plays.shakespeare.lit' to='b@example.com'/>",
        "<handshake/>",
        "<x><y/></x>",
        "<stream:error/>",
        "</stream:stream>",
        "<!-- -->",
        "<message from='plays.shakespeare.lit' to='b@example.com'>",
        "</message>",
        " ",
        HEADER,
    ];
    let piece = prop_oneof![
        8 => proptest::sample::select(texts.to_vec()).prop_map(|text| text.as_bytes().to_vec()),
        1 => proptest::collection::vec(any::<u8>(), 0..8),
    ];
    proptest::collection::vec(piece, 0..12).prop_map(|pieces| pieces.concat())
}

/// Feeds `bytes` to the stream in chunks of up to `part` bytes. Returns the parsed stanzas, the text sent to the
/// component, whether it authenticated, and whether the stream disconnects.
fn feed_in_chunks(mut peer: Peer, bytes: &[u8], part: usize) -> (Vec<String>, String, bool, bool) {
    let mut effects = Vec::new();
    for part in bytes.chunks(part.max(1)) {
        peer.stream.receive(part, peer.now, &mut effects);
        while peer.stream.has_more() {
            peer.stream.receive(&[], peer.now, &mut effects);
        }
    }
    let all = collect_output(effects);
    let stanzas = all.stanzas.iter().map(written).collect();
    (stanzas, all.sent, all.opened.is_some(), all.disconnects)
}

proptest! {
    #[test]
    fn effects_do_not_depend_on_how_the_input_is_split(bytes in pieces(), part in 1_usize..40) {
        let whole = feed_in_chunks(Peer::open(), &bytes, bytes.len());
        prop_assert_eq!(&whole, &feed_in_chunks(Peer::open(), &bytes, part));
        for stanza in &whole.0 {
            let read = Stanza::parse_trusted(stanza.clone().into()).unwrap();
            let from = read.from.unwrap();
            prop_assert_eq!(from.domain(), PLAYS);
            prop_assert!(read.to.is_some());
        }
    }

    #[test]
    fn no_input_authenticates_without_a_valid_handshake(bytes in pieces(), part in 1_usize..40) {
        let mut peer = Peer::new();
        peer.send(HEADER);
        for peer in [Peer::new(), peer] {
            let (stanzas, _, opened, _) = feed_in_chunks(peer, &bytes, part);
            prop_assert!(stanzas.is_empty() && !opened);
        }
    }
}
