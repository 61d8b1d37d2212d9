//! Benchmarks of turning a bound client's input bytes into chat stanzas.

use std::hint::black_box;
use std::sync::Arc;

use bytes::Bytes;
use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use rookery_lifecycle::Clock;
use rookery_stanza::{BareJid, Jid, Stanza};
use rookery_stream::{
    ClientStreamConfig, OfferedSaslMechanisms, Sasl2InlineFeatures, Sasl2SuccessDetails, SaslReply,
    SerializedSaslOffer, StartTlsPolicy, StreamEffect, StreamFeatureProvider, StreamFrame,
    StreamFramer, StreamInput, StreamNegotiation, StreamNegotiationStage, StreamTlsDetails,
    StreamTlsMode,
};
use rookery_xml::StreamNamespaces;

const CLIENT_HEADER: &str = "<stream:stream to='im.example.com' version='1.0' xml:lang='en' \
    xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'>";

const MESSAGE: &str = "<message type='chat' to='romeo@im.example.com/orchard' \
    id='b1a2c3d4-0000-4000-8000-9f8e7d6c5b4a'><body>Wherefore art thou, Romeo? Deny thy father and \
    refuse thy name.</body><active xmlns='http://jabber.org/protocol/chatstates'/>\
    <request xmlns='urn:xmpp:receipts'/><origin-id xmlns='urn:xmpp:sid:0' \
    id='b1a2c3d4-0000-4000-8000-9f8e7d6c5b4a'/></message>";

#[derive(Debug)]
struct Server;

impl StreamFeatureProvider for Server {
    fn default_host(&self) -> &'static str {
        "im.example.com"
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

    fn answers_before_login(&self, _: &str, _: &str, _: Option<&StreamTlsDetails>) -> bool {
        false
    }

    fn features(
        &self,
        _host: &str,
        _stage: StreamNegotiationStage,
        _tls: Option<&StreamTlsDetails>,
    ) -> Bytes {
        Bytes::new()
    }

    fn stream_id(&self) -> String {
        "id".to_owned()
    }
}

/// A stream whose client has authenticated and bound a resource.
#[expect(clippy::unwrap_used, reason = "addresses that are known to be good")]
fn bound(clock: &Clock) -> StreamNegotiation {
    let now = clock.now().into_std();
    let security = StreamTlsMode::StartTls(StartTlsPolicy::Off);
    let mut stream = StreamNegotiation::new(
        Arc::new(ClientStreamConfig::default()),
        Arc::new(Server),
        security,
        now,
    );
    let mut effects = Vec::new();
    let auth = "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='EXTERNAL'/>";
    stream.receive([CLIENT_HEADER, auth].concat().as_bytes(), now, &mut effects);
    let jid = BareJid::parse("juliet@im.example.com").unwrap();
    stream.handle(
        StreamInput::Sasl(SaslReply::Success {
            data: None,
            jid,
            grants: Sasl2SuccessDetails::default(),
        }),
        now,
        &mut effects,
    );
    let bind = "<iq id='b' type='set'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/></iq>";
    stream.receive([CLIENT_HEADER, bind].concat().as_bytes(), now, &mut effects);
    let jid = Jid::parse("juliet@im.example.com/balcony").unwrap();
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

fn messages(criterion: &mut Criterion) {
    let clock = Clock::system();
    let mut group = criterion.benchmark_group("messages_per_read");
    for count in [1_u8, 10] {
        let read = MESSAGE.repeat(count.into());
        let mut stream = bound(&clock);
        let now = clock.now().into_std();
        let mut effects: Vec<StreamEffect> = Vec::new();
        group.throughput(Throughput::Elements(count.into()));
        group.bench_function(BenchmarkId::from_parameter(count), |bencher| {
            bencher.iter(|| {
                effects.clear();
                stream.receive(black_box(read.as_bytes()), now, &mut effects);
                assert_eq!(effects.len(), usize::from(count));
            });
        });
    }
    group.finish();
}

/// Measures only finding and copying frames.
fn frames(criterion: &mut Criterion) {
    let mut framing = StreamFramer::new(&ClientStreamConfig::default().limits(true));
    framing.push(CLIENT_HEADER.as_bytes());
    assert!(matches!(
        framing.next_frame(),
        Ok(Some(StreamFrame::Header(_)))
    ));
    criterion.bench_function("frame", |bencher| {
        bencher.iter(|| {
            framing.push(black_box(MESSAGE.as_bytes()));
            black_box(framing.next_frame())
        });
    });
}

/// Measures only parsing a stanza.
fn stanzas(criterion: &mut Criterion) {
    let limits = ClientStreamConfig::default().limits(true);
    let namespaces = StreamNamespaces::with_default("jabber:client");
    criterion.bench_function("parse", |bencher| {
        bencher.iter(|| {
            let frame = Bytes::copy_from_slice(black_box(MESSAGE.as_bytes()));
            black_box(Stanza::parse(frame, &namespaces, &limits))
        });
    });
}

criterion_group!(benches, messages, frames, stanzas);
criterion_main!(benches);
