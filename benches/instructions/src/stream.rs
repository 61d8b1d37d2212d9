//! Benchmark of turning received bytes into stanzas, on a client stream that has bound a resource.

use std::hint::black_box;
use std::sync::Arc;

use bytes::Bytes;
use rookery_lifecycle::Clock;
use rookery_stanza::{BareJid, Jid};
use rookery_stream::{
    ClientStreamConfig, OfferedSaslMechanisms, Sasl2InlineFeatures, Sasl2SuccessDetails, SaslReply,
    SerializedSaslOffer, StartTlsPolicy, StreamEffect, StreamFeatureProvider, StreamInput,
    StreamNegotiation, StreamNegotiationStage, StreamTlsDetails, StreamTlsMode,
};

const HELLO: &str = "<stream:stream to='example.com' version='1.0' xml:lang='en' \
    xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'>";

#[derive(Debug)]
struct Server;

impl StreamFeatureProvider for Server {
    fn default_host(&self) -> &'static str {
        "example.com"
    }

    fn serves(&self, _host: &str) -> bool {
        true
    }

    fn offer(&self, _host: &str, _tls: Option<&StreamTlsDetails>) -> Arc<SerializedSaslOffer> {
        let mechanisms = OfferedSaslMechanisms {
            names: vec!["EXTERNAL".into()],
            ..OfferedSaslMechanisms::default()
        };
        Arc::new(SerializedSaslOffer::new(
            mechanisms,
            &Sasl2InlineFeatures::default(),
            false,
        ))
    }

    fn features(
        &self,
        _host: &str,
        _stage: StreamNegotiationStage,
        _tls: Option<&StreamTlsDetails>,
    ) -> Bytes {
        Bytes::new()
    }

    fn answers_before_login(&self, _: &str, _: &str, _: Option<&StreamTlsDetails>) -> bool {
        false
    }

    fn stream_id(&self) -> String {
        "id".to_owned()
    }
}

fn bound(clock: &Clock) -> StreamNegotiation {
    let now = clock.now().into_std();
    let security = StreamTlsMode::StartTls(StartTlsPolicy::Off);
    let config = Arc::new(ClientStreamConfig::default());
    let mut stream = StreamNegotiation::new(config, Arc::new(Server), security, now);
    let mut effects = Vec::new();
    let auth = "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='EXTERNAL'/>";
    stream.receive([HELLO, auth].concat().as_bytes(), now, &mut effects);
    let jid = BareJid::parse("juliet@example.com").unwrap();
    let success = StreamInput::Sasl(SaslReply::Success {
        data: None,
        jid,
        grants: Sasl2SuccessDetails::default(),
    });
    stream.handle(success, now, &mut effects);
    let bind = "<iq id='b' type='set'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/></iq>";
    stream.receive([HELLO, bind].concat().as_bytes(), now, &mut effects);
    let jid = Jid::parse("juliet@example.com/balcony").unwrap();
    stream.handle(
        StreamInput::Bound {
            jid,
            outcomes: Vec::new(),
        },
        now,
        &mut effects,
    );
    assert!(stream.is_bound());
    stream
}

/// Benchmark: parses `count` messages that arrive in a single socket read.
pub(crate) fn receive(count: usize) -> Box<dyn FnMut()> {
    let clock = Clock::system();
    let read = crate::samples::MESSAGE.repeat(count);
    let mut stream = bound(&clock);
    let now = clock.now().into_std();
    let mut effects: Vec<StreamEffect> = Vec::new();
    Box::new(move || {
        effects.clear();
        stream.receive(black_box(read.as_bytes()), now, &mut effects);
        assert_eq!(effects.len(), count);
    })
}
