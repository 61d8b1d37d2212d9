//! IQ answers that are preceded by result messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_accounts::RouterConfig;
use rookery_delivery::{RejectedBatch, SessionCloseReason, SessionDelivery, SessionDeliverySink};
use rookery_extension::{
    Feature, FeatureRegistry, FeatureSpec, IqAnswer, IqContext, IqHandler, IqHandlerScope,
    IqMethod, IqRequest, ResultMessageSink, ResultMessageStream, SenderRelationToAccount,
};
use rookery_stanza::{Condition, MessageType, Stanza, StanzaError};
use rookery_xml::Element;
use tokio::time::{Instant, timeout};

use super::super::results::QueryResultSender;
use super::fixture::{TestShards, run};

/// Answers `<results xmlns='test'/>` with two messages before the answer.
pub(super) struct TwoResultsFeature;

pub(super) struct ResultsRequest;

impl IqRequest for ResultsRequest {
    const NAME: &'static str = "results";
    const NAMESPACE: &'static str = "test";

    fn parse(_: IqMethod, _: &Element) -> Result<Self, StanzaError> {
        Ok(Self)
    }
}

impl IqHandler for TwoResultsFeature {
    type Request = ResultsRequest;
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: false,
        account: Some(SenderRelationToAccount::Own),
    };

    fn handle(&self, _: ResultsRequest, context: IqContext<'_>) -> IqAnswer {
        let to = context.from.clone();
        IqAnswer::Results(ResultMessageStream::new(|mut asker| async move {
            let mut results = (1..=2).map(|id: u8| numbered(id).with_to(to.clone()));
            asker.send(&mut results).await?;
            Ok(None)
        }))
    }
}

impl Feature for TwoResultsFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "telling",
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.iq(*self);
    }
}

fn numbered(id: u8) -> Stanza {
    Stanza::message(MessageType::Normal).with_id(id.to_string())
}

#[test]
fn results_come_before_the_answer_and_only_to_the_session_that_asked_by_xep0313_s4() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let account = shards.account(0, 0);
        let mut romeo = shards.connect(&account, "orchard").await;
        let mut other = shards.connect(&account, "garden").await;
        shards.submit(
            &romeo,
            &["<iq type='get' id='a'><results xmlns='test'/></iq>"],
        );
        for expected in ["<message", "<message", "<iq"] {
            let next = romeo.next().await;
            assert!(next.starts_with(expected), "{next}");
        }
        assert_eq!(other.drain(), 0);
    });
}

#[test]
fn other_accounts_cannot_query_results() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let mut juliet = shards.connect(&shards.account(1, 0), "balcony").await;
        let asked = format!(
            "<iq type='get' id='a' to='{}'><results xmlns='test'/></iq>",
            shards.account(0, 0)
        );
        shards.submit(&juliet, &[&asked]);
        let answer = juliet.next().await;
        assert!(answer.contains("<service-unavailable"), "{answer}");
    });
}

/// A session whose client reads only on demand.
#[derive(Debug, Default)]
struct SlowReaderSession {
    queued: AtomicUsize,
    is_away: AtomicBool,
    taken: Mutex<Vec<SessionDelivery>>,
}

impl SlowReaderSession {
    fn reads(&self) -> usize {
        self.queued.store(0, Ordering::Relaxed);
        std::mem::take(&mut *self.taken.lock()).len()
    }
}

impl SessionDeliverySink for SlowReaderSession {
    fn deliver(&self, batch: Vec<SessionDelivery>) -> Result<(), RejectedBatch> {
        let bytes = batch.iter().map(|delivery| delivery.stanza.size()).sum();
        assert!(batch.iter().all(|it| it.recovery.is_copy()));
        self.queued.fetch_add(bytes, Ordering::Relaxed);
        self.taken.lock().extend(batch);
        Ok(())
    }

    fn close(&self, _: SessionCloseReason) {}

    fn suspended(&self, _: bytes::Bytes) {}

    fn queued(&self) -> usize {
        self.queued.load(Ordering::Relaxed)
    }

    fn is_detached(&self) -> bool {
        self.is_away.load(Ordering::Relaxed)
    }
}

/// Generates messages with a body of 1 KiB each.
fn kilobytes(count: usize) -> impl Iterator<Item = Stanza> + Send {
    let body = || Element::new("body", "jabber:client").with_text("x".repeat(1024));
    (0..count).map(move |_| Stanza::message(MessageType::Chat).with_payload(body()))
}

#[tokio::test(start_paused = true)]
async fn results_pause_while_the_clients_queue_is_full() {
    let slow = Arc::new(SlowReaderSession::default());
    let port: Arc<dyn SessionDeliverySink> = slow.clone();
    let mut reader = QueryResultSender::new(&port);
    let (mut messages, mut taken) = (kilobytes(400), 0);
    let mut sent = reader.send(&mut messages);
    let sent = loop {
        if let Ok(sent) = timeout(Duration::from_secs(1), &mut sent).await {
            break sent;
        }
        assert!(slow.queued() <= 128 * 1024);
        taken += slow.reads();
    };
    assert_eq!((taken + slow.reads(), sent), (400, Ok(())));
}

#[tokio::test(start_paused = true)]
async fn a_result_above_the_high_water_mark_waits_for_the_queue_to_drain() {
    let slow = Arc::new(SlowReaderSession::default());
    let port: Arc<dyn SessionDeliverySink> = slow.clone();
    slow.queued.store(40 * 1024, Ordering::Relaxed);
    let body = Element::new("body", "jabber:client").with_text("x".repeat(200 * 1024));
    let large = Stanza::message(MessageType::Chat).with_payload(body);
    let mut reader = QueryResultSender::new(&port);
    let mut large = [large].into_iter();
    let mut sent = reader.send(&mut large);
    assert!(timeout(Duration::from_secs(1), &mut sent).await.is_err());
    assert_eq!(slow.taken.lock().len(), 0);
    slow.reads();
    assert_eq!(sent.await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_page_does_not_wait_for_a_detached_session_xep0198_s5() {
    let slow = Arc::new(SlowReaderSession::default());
    slow.is_away.store(true, Ordering::Relaxed);
    let port: Arc<dyn SessionDeliverySink> = slow.clone();
    let mut reader = QueryResultSender::new(&port);
    let began = Instant::now();
    assert_eq!(reader.send(&mut kilobytes(250)).await, Ok(()));
    assert_eq!(slow.reads(), 250);
    let refused = reader.send(&mut kilobytes(2500)).await.unwrap_err();
    assert_eq!(refused.condition, Condition::RecipientUnavailable);
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_query_is_aborted_if_its_client_stalls_or_disconnects() {
    let slow: Arc<dyn SessionDeliverySink> = Arc::new(SlowReaderSession::default());
    let began = Instant::now();
    let mut reader = QueryResultSender::new(&slow);
    let refused = reader.send(&mut kilobytes(400)).await.unwrap_err();
    assert_eq!(refused.condition, Condition::ResourceConstraint);
    assert!(began.elapsed() >= Duration::from_secs(30));
    drop(slow);
    let late = timeout(Duration::from_secs(1), reader.send(&mut kilobytes(1))).await;
    assert_eq!(
        late.unwrap().unwrap_err().condition,
        Condition::RecipientUnavailable
    );
}
