//! Property tests: invariants for any client input, however it is split.

use proptest::prelude::*;

use super::*;

/// Feeds these chunks to a stream whose server grants every request.
fn run_stream(security: StreamTlsMode, pieces: &[&[u8]]) -> String {
    let mut test = TestStream::new(security);
    let mut transcript = Vec::new();
    if security == StreamTlsMode::DirectTls {
        test.stream.handle(
            StreamInput::TlsEstablished(StreamTlsDetails::default()),
            test.now,
            &mut transcript,
        );
    }
    for piece in pieces {
        let mut effects = Vec::new();
        test.stream.receive(piece, test.now, &mut effects);
        grant_requests(&mut test, effects, &mut transcript);
        while test.stream.has_more() {
            let mut effects = Vec::new();
            test.stream.receive(b"", test.now, &mut effects);
            grant_requests(&mut test, effects, &mut transcript);
        }
    }
    written(&transcript)
}

/// Answers the stream's requests until none is pending.
fn grant_requests(
    test: &mut TestStream,
    mut effects: Vec<StreamEffect>,
    transcript: &mut Vec<StreamEffect>,
) {
    while !effects.is_empty() {
        let mut more = Vec::new();
        for effect in effects {
            let (stream, now) = (&mut test.stream, test.now);
            match &effect {
                StreamEffect::Sasl(SaslRequest::Start { initial: None, .. }) => {
                    let challenge = StreamInput::Sasl(SaslReply::Challenge(vec![]));
                    stream.handle(challenge, now, &mut more);
                }
                StreamEffect::Sasl(SaslRequest::Start { .. } | SaslRequest::Response(_)) => {
                    stream.handle(success(), now, &mut more);
                }
                StreamEffect::BeforeLogin(_) => {
                    stream.handle(StreamInput::PreAuthReply(Ok(None)), now, &mut more);
                }
                StreamEffect::Authenticated(_) => stream.receive(b"", now, &mut more),
                StreamEffect::Bind { .. } => stream.handle(bound("x"), now, &mut more),
                _ => {}
            }
            transcript.push(effect);
        }
        effects = more;
    }
}

/// Fragments of valid and invalid client input.
fn client_input() -> impl Strategy<Value = Vec<u8>> {
    let fragment = prop_oneof![
        Just(CLIENT_HEADER),
        Just(AUTH),
        Just(BIND),
        Just("<iq id='r' type='get'><query xmlns='jabber:iq:register'/></iq>"),
        Just("<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'/>"),
        Just("<response xmlns='urn:ietf:params:xml:ns:xmpp-sasl'>AA==</response>"),
        Just("<response xmlns='urn:ietf:params:xml:ns:xmpp-sasl'>AA</response>"),
        Just("<abort xmlns='urn:ietf:params:xml:ns:xmpp-sasl'/>"),
        Just("<message to='romeo@example.net' type='chat'><body>h&amp;i \u{fc}</body></message>"),
        Just("<message to='@'/>"),
        Just("<presence><x xmlns='urn:x' a='>'><![CDATA[</x>]]></x></presence>"),
        Just("<stream:error/>"),
        Just("</stream:stream>"),
        Just("<!-- -->"),
        Just(" \n"),
        Just("<"),
        Just("\u{1}"),
    ];
    let input = proptest::collection::vec(fragment, 0..8).prop_map(|input| input.concat());
    let prefix = prop_oneof![
        Just(String::new()),
        Just([CLIENT_HEADER, AUTH].concat()),
        Just([CLIENT_HEADER, AUTH, CLIENT_HEADER, BIND].concat()),
    ];
    (prefix, input).prop_map(|(prefix, input)| (prefix + &input).into_bytes())
}

fn assert_ends_once(transcript: &str) {
    assert!(
        transcript.matches("<stream:error>").count() <= 1,
        "{transcript}"
    );
    assert!(transcript.matches("[closing").count() <= 1, "{transcript}");
    assert!(
        transcript.matches("[disconnect]").count() <= 1,
        "{transcript}"
    );
    if let Some((_, after)) = transcript.split_once("[disconnect]") {
        assert_eq!(after, "");
    }
    if let Some((_, after)) = transcript.split_once("</stream:stream>") {
        assert!(matches!(after, "" | "[disconnect]"), "{after}");
    }
}

proptest! {
    #[test]
    fn random_bytes_cause_at_most_one_stream_error(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        for security in [
            StreamTlsMode::StartTls(StartTlsPolicy::Required),
            StreamTlsMode::StartTls(StartTlsPolicy::Off),
            StreamTlsMode::DirectTls,
        ] {
            assert_ends_once(&run_stream(security, &[&bytes]));
        }
    }

    #[test]
    fn any_element_sequence_causes_at_most_one_stream_error(input in client_input(), flip in any::<Option<(u16, u8)>>()) {
        let mut input = input;
        if let Some((at, byte)) = flip && !input.is_empty() {
            let at = usize::from(at) % input.len();
            input[at] = byte;
        }
        assert_ends_once(&run_stream(StreamTlsMode::DirectTls, &[&input]));
    }

    #[test]
    fn effects_do_not_depend_on_how_the_input_is_split(input in client_input(), cuts in any::<[u16; 4]>()) {
        let whole = run_stream(StreamTlsMode::DirectTls, &[&input]);
        let mut at: Vec<usize> = cuts.iter().map(|&cut| usize::from(cut) % (input.len() + 1)).collect();
        at.extend([0, input.len()]);
        at.sort_unstable();
        let pieces: Vec<&[u8]> = at.windows(2).map(|pair| &input[pair[0]..pair[1]]).collect();
        prop_assert_eq!(&whole, &run_stream(StreamTlsMode::DirectTls, &pieces));
        let bytes: Vec<&[u8]> = input.chunks(1).collect();
        prop_assert_eq!(&whole, &run_stream(StreamTlsMode::DirectTls, &bytes));
    }
}
