//! Tests that connect an outbound stream to an inbound stream, as two federating servers would.

use std::sync::Arc;

use rookery_stanza::{Condition, StreamCondition};

use crate::config::FederationConfig;
use crate::dialback::DialbackVerdict;
use crate::opening::{self, OutboundNegotiation, OutboundNegotiationError, OutboundStreamPurpose};
use crate::pair::DomainPair;
use crate::policy::FederationPolicy;
use crate::stream::{self, DialbackRequest, S2sStream};

const CAPULET: &str = "capulet.example";
const MONTAGUE: &str = "montague.example";

const STANZAS: OutboundStreamPurpose = OutboundStreamPurpose::Stanzas { wants_bidi: true };

/// One stream from capulet.example to montague.example.
struct StreamPair {
    opening: OutboundNegotiation,
    stream: S2sStream,
    /// The dialback claims that montague.example has to verify.
    claims: Vec<DialbackRequest>,
    /// The outcome of the negotiation, as capulet.example sees it.
    outcome: Vec<opening::OutboundNegotiationEffect>,
    stanzas: usize,
    /// The last output of the receiving server.
    last_output: String,
}

fn policy(local: &str, has_dialback: bool) -> Arc<FederationPolicy> {
    let config = FederationConfig {
        dialback: has_dialback,
        deny: vec!["tybalt.example".to_owned()],
        ..FederationConfig::default()
    };
    Arc::new(FederationPolicy::new(
        &config,
        local.to_owned(),
        [local].into_iter().collect(),
        local.as_bytes(),
    ))
}

impl StreamPair {
    /// Starts the negotiation. `proven` tells whether the initiating and the receiving server have valid certificates.
    /// Without `has_dialback`, the receiving server requires a certificate.
    fn begin(proven: [bool; 2], has_dialback: bool, purpose: OutboundStreamPurpose) -> Self {
        let config = Arc::new(rookery_stream::ClientStreamConfig::default());
        let pair = DomainPair {
            local: CAPULET.to_owned(),
            remote: MONTAGUE.to_owned(),
        };
        let own = policy(CAPULET, true);
        let mut streams = Self {
            opening: OutboundNegotiation::new(config.clone(), own, pair, purpose),
            stream: S2sStream::new(config, policy(MONTAGUE, has_dialback), "secret".to_owned()),
            claims: Vec::new(),
            outcome: Vec::new(),
            stanzas: 0,
            last_output: String::new(),
        };
        let mut effects = Vec::new();
        streams.opening.begin(&mut effects);
        streams.send(effects, proven);
        streams
    }

    /// Passes bytes between the two sides until both are silent.
    fn send(&mut self, effects: Vec<opening::OutboundNegotiationEffect>, proven: [bool; 2]) {
        for effect in effects {
            match effect {
                opening::OutboundNegotiationEffect::Send(bytes) => {
                    let mut answers = Vec::new();
                    self.stream.receive(&bytes, &mut answers);
                    self.answer(answers, proven);
                }
                opening::OutboundNegotiationEffect::StartTls => {
                    let mut next = Vec::new();
                    self.opening.secured(proven[1], &mut next);
                    self.send(next, proven);
                }
                other => self.outcome.push(other),
            }
        }
    }

    fn answer(&mut self, effects: Vec<stream::S2sStreamEffect>, proven: [bool; 2]) {
        let mut output = Vec::new();
        for effect in effects {
            match effect {
                stream::S2sStreamEffect::Send(bytes) | stream::S2sStreamEffect::End(bytes) => {
                    output.extend(bytes);
                }
                stream::S2sStreamEffect::StartTls => {
                    let proof = move |domain: &str| proven[0] && domain == CAPULET;
                    self.stream.secured(Box::new(proof));
                }
                stream::S2sStreamEffect::Verify(claim) => self.claims.push(claim),
                stream::S2sStreamEffect::Stanza(_) => self.stanzas += 1,
                stream::S2sStreamEffect::Fault(_)
                | stream::S2sStreamEffect::Rejected(_)
                | stream::S2sStreamEffect::Failed(_)
                | stream::S2sStreamEffect::StreamManagement(_)
                | stream::S2sStreamEffect::AuthRefused(..)
                | stream::S2sStreamEffect::Authenticated(_) => {}
            }
        }
        self.last_output = String::from_utf8(output.clone()).unwrap();
        let mut next = Vec::new();
        self.opening.receive(&output, &mut next);
        self.send(next, proven);
    }

    /// Applies the verdict of capulet.example's server on the dialback key.
    fn verify(&mut self, verdict: DialbackVerdict) {
        let claim = self.claims.remove(0);
        let mut answers = Vec::new();
        self.stream.apply_verdict(&claim, verdict, &mut answers);
        self.answer(answers, [false; 2]);
    }

    fn send_text(&mut self, stanza: &str) {
        self.send(
            vec![opening::OutboundNegotiationEffect::Send(stanza.into())],
            [false; 2],
        );
    }

    fn is_ready(&self) -> bool {
        matches!(
            self.outcome[..],
            [opening::OutboundNegotiationEffect::Ready]
        )
    }
}

fn message(from: &str, to: &str) -> String {
    format!("<message from='romeo@{from}' to='juliet@{to}'><body>x</body></message>")
}

#[test]
fn certificate_authenticates_a_domain_xep0178_s3() {
    let mut streams = StreamPair::begin([true, true], false, STANZAS);
    assert!(streams.is_ready(), "{:?}", streams.outcome);
    streams.send_text(&message(CAPULET, MONTAGUE));
    assert_eq!((streams.stanzas, streams.claims.len()), (1, 0));
}

#[test]
fn server_without_a_certificate_authenticates_by_dialback_xep0220_s2() {
    let mut streams = StreamPair::begin([false, false], true, STANZAS);
    assert!(streams.outcome.is_empty());
    let DialbackRequest {
        local, remote, key, ..
    } = streams.claims[0].clone();
    assert_eq!([&*remote, &*local], [CAPULET, MONTAGUE]);
    let keys = &policy(CAPULET, true).keys;
    assert_eq!(
        keys.verify(&key, MONTAGUE, CAPULET, "secret-1"),
        DialbackVerdict::Valid
    );
    streams.verify(DialbackVerdict::Valid);
    assert!(streams.is_ready(), "{:?}", streams.outcome);
    streams.send_text(&message(CAPULET, MONTAGUE));
    assert_eq!(streams.stanzas, 1);
}

#[test]
fn invalid_dialback_key_closes_the_stream_xep0220_s2_2_1() {
    let mut streams = StreamPair::begin([false, false], true, STANZAS);
    streams.verify(DialbackVerdict::Invalid);
    let refused = &streams.outcome[0];
    let expected = OutboundNegotiationError::AuthRefused(DialbackVerdict::Invalid).to_string();
    assert!(
        matches!(refused, opening::OutboundNegotiationEffect::Failed(why) if why.to_string() == expected)
    );
    assert!(streams.last_output.ends_with("</stream:stream>"));
}

#[test]
fn certificate_is_required_when_dialback_is_disabled() {
    let streams = StreamPair::begin([false, true], false, STANZAS);
    assert!(
        matches!(
            &streams.outcome[..],
            [opening::OutboundNegotiationEffect::Failed(_)]
        ),
        "{:?}",
        streams.outcome
    );
}

#[test]
fn stanza_for_an_unauthenticated_domain_pair_is_a_stream_error_rfc6120_s8_1_2_2() {
    for (from, to, condition) in [
        ("tybalt.example", MONTAGUE, StreamCondition::InvalidFrom),
        (CAPULET, "verona.example", StreamCondition::HostUnknown),
    ] {
        let mut streams = StreamPair::begin([true, true], true, STANZAS);
        streams.send_text(&message(from, to));
        assert_eq!(streams.stanzas, 0);
        assert!(
            streams.last_output.contains(condition.as_str()),
            "{}",
            streams.last_output
        );
    }
}

#[test]
fn authoritative_server_verifies_its_own_dialback_keys_xep0220_s2_2_2() {
    let keys = &policy(MONTAGUE, true).keys;
    let right = keys.key(CAPULET, MONTAGUE, "7");
    for (key, verdict) in [
        (right, DialbackVerdict::Valid),
        ("x".to_owned(), DialbackVerdict::Invalid),
    ] {
        let purpose = OutboundStreamPurpose::Verify {
            id: "7".to_owned(),
            key,
        };
        let streams = StreamPair::begin([false, false], true, purpose);
        let outcome = &streams.outcome[..];
        assert!(
            matches!(outcome, [opening::OutboundNegotiationEffect::Verdict(it)] if *it == verdict),
            "{outcome:?}"
        );
    }
}

#[test]
fn dialback_error_for_one_domain_pair_does_not_affect_others_xep0220_s2_5() {
    let mut streams = StreamPair::begin([true, true], true, STANZAS);
    for (from, to, condition) in [
        (CAPULET, "verona.example", Condition::ItemNotFound),
        ("tybalt.example", MONTAGUE, Condition::PolicyViolation),
    ] {
        streams.send_text(&format!("<db:result from='{from}' to='{to}'>x</db:result>"));
        let output = &streams.last_output;
        assert!(
            output.contains("type='error'") && output.contains(condition.as_str()),
            "{output}"
        );
    }
    streams.send_text(&message(CAPULET, MONTAGUE));
    assert_eq!(streams.stanzas, 1);
}

/// Feeds bytes to an established stream, and returns its output and the stanzas that it accepts.
fn feed(stream: &mut S2sStream, input: &[u8]) -> (Vec<u8>, usize) {
    let mut effects = Vec::new();
    stream.receive(input, &mut effects);
    let is_stanza =
        |effect: &&stream::S2sStreamEffect| matches!(effect, stream::S2sStreamEffect::Stanza(_));
    let stanzas = effects.iter().filter(is_stanza).count();
    let output = effects.into_iter().flat_map(|effect| match effect {
        stream::S2sStreamEffect::Send(bytes) | stream::S2sStreamEffect::End(bytes) => bytes,
        _ => Vec::new(),
    });
    (output.collect(), stanzas)
}

#[test]
fn stream_is_bidirectional_if_both_servers_agree_xep0288_s2() {
    for wants_bidi in [true, false] {
        let streams = StreamPair::begin(
            [true, true],
            true,
            OutboundStreamPurpose::Stanzas { wants_bidi },
        );
        let theirs = streams.stream;
        assert_eq!(theirs.may_send_as(MONTAGUE, CAPULET), wants_bidi);
        assert!(!theirs.may_send_as("verona.example", CAPULET));
        let mut ours = streams.opening.finish(Box::new(|_| true)).unwrap();
        let (answer, stanzas) = feed(&mut ours, message(MONTAGUE, CAPULET).as_bytes());
        assert_eq!((answer.len(), stanzas), (0, usize::from(wants_bidi)));
    }
}

#[test]
fn several_domains_share_a_stream_xep0220_s2_6() {
    let streams = StreamPair::begin([true, true], true, STANZAS);
    let (mut theirs, mut ours) = (streams.stream, streams.opening);
    // Bytes that arrive with the end of the negotiation are processed by the established stream.
    let mut nothing = Vec::new();
    ours.receive(message(MONTAGUE, CAPULET).as_bytes(), &mut nothing);
    let mut ours = ours.finish(Box::new(|_| true)).unwrap();
    assert!(nothing.is_empty() && feed(&mut ours, b"").1 == 1);
    let (rooms, mut effects) = ("rooms.capulet.example", Vec::new());
    assert!(ours.request_piggyback(&DomainPair::new(rooms, MONTAGUE), &mut effects));
    let [stream::S2sStreamEffect::Send(key)] = &effects[..] else {
        panic!("{effects:?}")
    };
    let mut asked = Vec::new();
    theirs.receive(key, &mut asked);
    let [stream::S2sStreamEffect::Verify(claim)] = &asked[..] else {
        panic!("{asked:?}")
    };
    let (claim, mut answers) = (claim.clone(), Vec::new());
    theirs.apply_verdict(&claim, DialbackVerdict::Valid, &mut answers);
    assert!(!ours.may_send_as(rooms, MONTAGUE));
    for answer in answers {
        if let stream::S2sStreamEffect::Send(answer) = answer {
            assert!(feed(&mut ours, &answer).0.is_empty());
        }
    }
    assert!(ours.may_send_as(rooms, MONTAGUE));
    assert_eq!(feed(&mut theirs, message(rooms, MONTAGUE).as_bytes()).1, 1);
}

/// An authenticated stream from capulet.example to montague.example, at the receiving server.
fn authenticated() -> S2sStream {
    StreamPair::begin([true, true], true, STANZAS).stream
}

/// Feeds `input` to the stream in chunks, and returns a label for each outcome: `delivered`, `dropped`, `local error`,
/// `closed`, or the condition of the error reply.
fn outcomes(stream: &mut S2sStream, input: &str) -> Vec<String> {
    let mut effects = Vec::new();
    for piece in input.as_bytes().chunks(1000) {
        stream.receive(piece, &mut effects);
    }
    let describe = |effect| match effect {
        stream::S2sStreamEffect::Stanza(stanza) if stanza.is_error() => {
            Some("local error".to_owned())
        }
        stream::S2sStreamEffect::Stanza(_) => Some("delivered".to_owned()),
        stream::S2sStreamEffect::Fault(fault) => Some(match fault.reply() {
            Some(_) => fault.error.condition.as_str().to_owned(),
            None => "dropped".to_owned(),
        }),
        stream::S2sStreamEffect::End(_) => Some("closed".to_owned()),
        _ => None,
    };
    effects.into_iter().filter_map(describe).collect()
}

#[test]
fn rejected_payload_does_not_close_the_stream_rfc6120_s13_12() {
    let attributes = |name: &str| -> String {
        let all: Vec<_> = (0..70).map(|n| format!(" {name}{n}='urn:{n}'")).collect();
        all.concat()
    };
    let nested = |depth| "<a>".repeat(depth) + &"</a>".repeat(depth);
    let (limit, name) = ("policy-violation", "not-acceptable");
    let mut stream = authenticated();
    for (attributes, payload, condition) in [
        (String::new(), "&quot;".repeat(300_000), limit),
        (String::new(), nested(70), limit),
        (String::new(), nested(5000), limit),
        (String::new(), format!("<a{}/>", attributes("b")), limit),
        (
            String::new(),
            format!("<a{}/>", attributes("xmlns:b")),
            limit,
        ),
        (String::new(), format!("<{}/>", "a".repeat(300)), limit),
        (attributes("b"), String::new(), limit),
        (String::new(), "<b:a/>".to_owned(), name),
        (String::new(), "<a xmlns:b=''/>".to_owned(), name),
        (String::new(), "<a\u{1F600}/>".to_owned(), name),
    ] {
        for (tag, kind, outcome) in [
            ("message", "chat", condition),
            ("iq", "get", condition),
            ("iq", "result", "local error"),
            ("message", "error", "dropped"),
            ("presence", "unavailable", "dropped"),
        ] {
            let input = format!(
                "<{tag}{attributes} type='{kind}' id='1' from='a@{CAPULET}' to='b@{MONTAGUE}'>{payload}</{tag}>{}",
                message(CAPULET, MONTAGUE)
            );
            let outcomes = outcomes(&mut stream, &input);
            assert_eq!(outcomes, [outcome, "delivered"], "{input:.200}");
        }
    }
}

#[test]
fn rejected_address_does_not_close_the_stream() {
    let (long, huge) = ("x".repeat(1100), "x".repeat(300_000));
    for (attributes, outcome) in [
        (
            format!("from='a@{CAPULET}/\u{E000}' to='b@{MONTAGUE}'"),
            "dropped",
        ),
        (
            format!("from='{long}@{CAPULET}' to='b@{MONTAGUE}'"),
            "dropped",
        ),
        (
            format!("from='a@{CAPULET}' to='b c@{MONTAGUE}'"),
            "jid-malformed",
        ),
        (
            format!("id='{huge}' from='a@{CAPULET}' to='b@{MONTAGUE}'"),
            "dropped",
        ),
    ] {
        let input = format!("<message {attributes}/>{}", message(CAPULET, MONTAGUE));
        let outcomes = outcomes(&mut authenticated(), &input);
        assert_eq!(outcomes, [outcome, "delivered"], "{input:.200}");
    }
}

#[test]
fn spoofed_or_ill_formed_stanza_still_closes_the_stream() {
    let deep = "<a>".repeat(70) + &"</a>".repeat(70);
    for input in [
        format!("<iq type='result' id='1' from='verona.example' to='{MONTAGUE}'>{deep}</iq>"),
        format!("<message from='a b@verona.example' to='{MONTAGUE}'/>"),
        format!("<message from='{CAPULET}' to='{MONTAGUE}'><a></b></message>"),
        format!("<other>{deep}</other>"),
    ] {
        assert_eq!(
            outcomes(&mut authenticated(), &input),
            ["closed"],
            "{input}"
        );
    }
}

/// Creates an inbound stream that has completed TLS, on a server that hosts the domains `local`. The peer's certificate
/// is valid for every domain if `is_proven`, and otherwise for none.
fn secured(local: &[&str], is_proven: bool) -> S2sStream {
    let (name, local) = (local[0].to_owned(), local.iter().copied().collect());
    let policy = FederationPolicy::new(&FederationConfig::default(), name, local, b"");
    let mut stream = S2sStream::new(Arc::default(), Arc::new(policy), "secret".to_owned());
    stream.secured(Box::new(move |_| is_proven));
    stream
}

/// A stream header followed by a dialback key.
fn header_and_key(from: &str, to: &str) -> Vec<u8> {
    let mut input = crate::header::write(Some(from), Some(to), None, true);
    input.extend(format!("<db:result from='{from}' to='{to}'>x</db:result>").bytes());
    input
}

#[test]
fn an_authenticated_peer_may_address_every_local_domain() {
    let mut stream = secured(&[MONTAGUE, "rooms.example"], true);
    feed(&mut stream, &header_and_key(CAPULET, "rooms.example"));
    assert_eq!(
        outcomes(&mut stream, &message(CAPULET, MONTAGUE)),
        ["delivered"]
    );
}

#[test]
fn only_a_bidirectional_stream_is_shared_by_our_domains() {
    let streams = StreamPair::begin(
        [true, true],
        true,
        OutboundStreamPurpose::Stanzas { wants_bidi: false },
    );
    let mut ours = streams.opening.finish(Box::new(|_| true)).unwrap();
    assert!(!ours.request_piggyback(&DomainPair::new("rooms.example", MONTAGUE), &mut Vec::new()));
}

#[test]
fn domains_are_sent_back_as_the_peer_spells_them() {
    for (remote, local) in [
        ("xn--mller-kva.example", "xn--bcher-kva.example"),
        ("müller.example", "bücher.example"),
    ] {
        let mut stream = secured(&["bücher.example"], true);
        let input = String::from_utf8(header_and_key(remote, local)).unwrap();
        let input = input.replace("<db:", "<bidi xmlns='urn:xmpp:bidi'/><db:");
        let (answer, _) = feed(&mut stream, input.as_bytes());
        assert_eq!(stream.is_bidirectional(), !local.is_ascii());
        let answer = String::from_utf8(answer).unwrap();
        let addresses = format!("from='{local}' to='{remote}'");
        assert_eq!(answer.matches(&addresses).count(), 2, "{answer}");
        let stanza = "<message to='a@müller.example/it&apos;s'/>";
        let stanza = rookery_stanza::Stanza::parse_trusted(stanza.into()).unwrap();
        let mut written = b" ".to_vec();
        crate::header::write_stanza(&stanza, stream.ascii_peer(), &mut written);
        let expected = format!(" <message to='a@{remote}/it&apos;s'/>");
        assert_eq!(String::from_utf8(written).unwrap(), expected);
    }
}
