//! The receiving half of an s2s stream: routes stanzas to the accounts and rooms that they are for, and acknowledges
//! them (XEP-0198) once they are delivered, stored or bounced.

use rookery_delivery::SenderRates;
use rookery_stanza::{Condition, StanzaError};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_delivery::{InFlightCounter, SenderCredit, SenderKind, StanzaAndByteCount};
use rookery_lifecycle::{RefillRate, TokenBucket};
use rookery_session::pacing::{self, JoinPacer, is_join};
use rookery_stanza::{InvalidStanza, Stanza, ns};
use rookery_xml::escape_attribute;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::context::S2sContext;
use crate::duplicates::ArrivalStreamAndTime;
use crate::metrics::S2sDirection;
use crate::pubsub_block_lists;
use crate::received::{RESUME_TIMEOUT, ReceivedStanzaCounts, settled};
use crate::stream::S2sStream;
use crate::webhook_checks::{self, Arrival, StreamLimits};

/// How many bytes a bidirectional stream may still read and buffer after it has reached its limit
/// of in-flight stanzas.
///
/// Reading cannot stop at once: the peer's acks for our own stanzas arrive on the same connection,
/// and may be stuck behind the peer's stanzas.
const MAX_READ_AHEAD_BYTES: usize = 1024 * 1024;

/// Number of received stanzas that are routed as one batch. `federation.in_flight_stanzas` is
/// checked only between batches.
const DISPATCH_BATCH_SIZE: usize = 64;

/// Maximum room joins of one stream in flight. The answers to more could overflow the queue that all of the peer's users share.
pub(crate) const MAX_JOINS: usize = 16;

/// A peer counts as active for this long after its last stanza. If a bidirectional stream that we opened breaks while
/// the peer is active, we resume it, because the peer may have more stanzas for us.
const ACTIVE_PEER_WINDOW: Duration = Duration::from_secs(60);

/// The receiving half of a stream.
pub(crate) struct StreamReceiveHalf {
    context: Arc<S2sContext>,
    limits: Arc<StreamLimits>,
    /// The IP address of the peer.
    pub(crate) peer: Option<IpAddr>,
    /// Whether stream management (XEP-0198) is enabled.
    pub(crate) has_stream_management: bool,
    /// The id by which the peer can resume this stream.
    resumable: Option<String>,
    pub(crate) received: Arc<Mutex<ReceivedStanzaCounts>>,
    /// Identifies this stream to the duplicate filter. A message that arrives again on another stream is a duplicate.
    stream_number: u64,
    /// Stanzas that were read from the socket but not yet passed on for routing.
    buffered: VecDeque<InboundStanza>,
    buffered_bytes: usize,
    /// When to look again at the first buffered stanza, if it waits for joins, checks or its sender's limit.
    join_retry_at: Option<Instant>,
    /// Limits the stanzas read per second.
    stanzas: Option<TokenBucket>,
    /// Limits the bytes read per second.
    bytes: Option<TokenBucket>,
    /// Reading is paused until this time, because the peer has exceeded a rate limit.
    paused_until: Option<Instant>,
    /// When the peer last sent a stanza.
    pub(crate) last_stanza_at: Instant,
}

/// A received stanza, or an invalid stanza together with its error.
pub(crate) type InboundStanza = Result<Stanza, Box<InvalidStanza>>;

// === impl StreamReceiveHalf ===

impl StreamReceiveHalf {
    pub(crate) fn new(context: &Arc<S2sContext>, peer: Option<IpAddr>) -> Self {
        let limits = context.settings.get();
        let in_flight = StanzaAndByteCount {
            stanzas: limits.in_flight_stanzas,
            bytes: limits.in_flight_bytes,
        };
        // All remote servers together get one host's share, however many domains they have.
        let stream_number = context.duplicates.new_stream_number();
        let admission = &context.metrics.admission;
        Self {
            context: Arc::clone(context),
            limits: Arc::new(StreamLimits {
                credit: admission.credit(SenderKind::Server, ("", stream_number), in_flight),
                unchecked: SenderCredit::new(in_flight),
                joins: Mutex::new(JoinPacer::new(context.clock.now())),
            }),
            peer,
            has_stream_management: false,
            resumable: None,
            received: Arc::default(),
            stream_number,
            buffered: VecDeque::new(),
            buffered_bytes: 0,
            join_retry_at: None,
            stanzas: None,
            bytes: None,
            paused_until: None,
            last_stanza_at: context.clock.now(),
        }
    }

    pub(crate) fn resumable(&self) -> Option<&str> {
        self.resumable.as_deref()
    }

    /// Waits until the socket may be read again under the rate limits. Never completes if too many received stanzas are
    /// waiting to be routed.
    pub(crate) fn may_read(&self, is_bidirectional: bool) -> impl Future<Output = ()> + use<> {
        let paused = self.paused_until;
        let has_room = self.buffered.is_empty()
            || (is_bidirectional && self.buffered_bytes < MAX_READ_AHEAD_BYTES);
        async move {
            if !has_room {
                return std::future::pending().await;
            }
            if let Some(until) = paused {
                sleep_until(until).await;
            }
        }
    }

    /// Waits until buffered stanzas may be routed, which is when the stream is below its limit of
    /// in-flight stanzas. Never completes if the buffer is empty.
    pub(crate) fn may_dispatch(&self) -> impl Future<Output = ()> + use<> {
        let held = (!self.buffered.is_empty()).then(|| Arc::clone(&self.limits.credit));
        let retry_at = self.join_retry_at;
        async move {
            if let Some(at) = retry_at {
                sleep_until(at).await;
            }
            match held {
                Some(credit) => wait_for_credit(&credit).await,
                None => std::future::pending().await,
            }
        }
    }

    /// Charges the rate limiters, and pauses reading if the peer exceeds them.
    pub(crate) fn charge_rate_limits(&mut self, bytes: usize, stanzas: usize) {
        let (limits, now) = (self.context.settings.get(), self.context.clock.now());
        let spend = |bucket: &mut Option<TokenBucket>, most: u32, tokens| {
            let rate = RefillRate::new(most, most.saturating_mul(2))?;
            let bucket = bucket.get_or_insert_with(|| TokenBucket::new(rate, now));
            bucket.spend(rate, tokens, now)
        };
        let for_stanzas = spend(&mut self.stanzas, limits.stanzas_per_second, stanzas);
        let pause = for_stanzas.max(spend(&mut self.bytes, limits.bytes_per_second, bytes));
        self.paused_until = pause.map(|pause| now + pause);
        if pause.is_some() {
            self.context.metrics.paused.increment();
        }
    }

    /// Buffers a received stanza until it can be routed.
    pub(crate) fn enqueue(&mut self, said: InboundStanza) {
        self.last_stanza_at = self.context.clock.now();
        self.buffered_bytes += size(&said);
        self.buffered.push_back(said);
    }

    /// Routes buffered stanzas until the limit of stanzas in processing is reached. Returns false
    /// if the peer has resumed the stream on another connection.
    pub(crate) fn dispatch(&mut self) -> bool {
        let was_waiting = self.join_retry_at.take().is_some();
        while !self.buffered.is_empty()
            && self.limits.credit.is_within_limit()
            && self.limits.credit.is_admitted()
        {
            let now = self.context.clock.now();
            let free = MAX_JOINS.saturating_sub(self.limits.joins.lock().in_flight(now));
            let batch = self.buffered.iter().take(DISPATCH_BATCH_SIZE).enumerate();
            let mut joins = batch.filter(|(_, it)| it.as_ref().is_ok_and(is_join));
            let count = joins.nth(free).map_or(DISPATCH_BATCH_SIZE, |(at, _)| at);
            if count == 0 || !self.context.checks.has_room(&self.limits) {
                self.join_retry_at = Some(now + pacing::POLL_INTERVAL);
                if !was_waiting {
                    self.context.metrics.paused.increment();
                }
                break;
            }
            let rates = self
                .buffered
                .front()
                .and_then(|it| self.sender_limit(it.as_ref().ok()?));
            let rates = rates.filter(|it| !it.is_blocked());
            if let Some(until) = self.paused_until.filter(|it| rates.is_some() && *it > now) {
                self.join_retry_at = Some(until);
                break;
            }
            if !self.dispatch_first(rates.map_or(count, |it| count.min(it.turn_size()))) {
                return false;
            }
        }
        true
    }

    fn dispatch_first(&mut self, most: usize) -> bool {
        let mut stanzas = Vec::new();
        for _ in 0..most {
            let Some(said) = self.buffered.pop_front() else {
                break;
            };
            self.buffered_bytes -= size(&said);
            match said {
                Ok(stanza) => stanzas.push(stanza),
                Err(fault) => {
                    // Route the valid stanzas collected so far before counting this invalid one,
                    // because stream management acks must count stanzas in order of arrival.
                    if !self.submit(std::mem::take(&mut stanzas))
                        || !self.received.lock().record_batch(1, Vec::new())
                    {
                        return false;
                    }
                    self.context.metrics.shared.traces.record_refusal(
                        &fault.stanza,
                        &fault.error,
                        &self.context.clock,
                    );
                    self.context.send(fault.reply());
                }
            }
        }
        if self.buffered.is_empty() {
            // Free the buffer's memory, because the stream may stay idle for long.
            self.buffered = VecDeque::new();
        }
        self.submit(stanzas)
    }

    fn submit(&mut self, mut stanzas: Vec<Stanza>) -> bool {
        if stanzas.is_empty() {
            return true;
        }
        for stanza in &stanzas {
            let metrics = &self.context.metrics.stanzas;
            metrics.of(S2sDirection::In, stanza.kind.into()).increment();
        }
        let all = stanzas.len();
        self.context.metrics.shared.traffic.record_remote(&stanzas);
        self.apply_sender_limits(&mut stanzas);
        pubsub_block_lists::extract_block_list_stanzas(&self.context, &mut stanzas);
        let (tracker, new) = (InFlightCounter::default(), stanzas.len());
        let mut received = self.received.lock();
        if received.is_resumed_elsewhere() {
            // The peer has resumed the stream on another connection and resends these stanzas there.
            return false;
        }
        let arrival = ArrivalStreamAndTime {
            stream_number: self.stream_number,
            at: self.last_stanza_at,
        };
        let (mut brought, mut settling) =
            (self.context.duplicates).filter_batch(stanzas, &tracker, arrival);
        settling.push(tracker.downgrade());
        received.record_batch(all, settling);
        let unchecked = received.unchecked.clone();
        drop(received);
        (brought.len()..new).for_each(|_| self.context.metrics.duplicates.increment());
        if self.context.nodes.is_none() {
            // Without a cluster, drop the deduplication ids. They serve only to detect a duplicate
            // whose original arrived at another node.
            for (_, id) in &mut brought {
                *id = None;
            }
        }
        let arrival = Arrival {
            limits: &self.limits,
            peer: self.peer,
            counters: [&tracker, &unchecked],
        };
        let held_senders = webhook_checks::hold(&self.context, &mut brought, &arrival);
        let load = StanzaAndByteCount {
            stanzas: brought.len(),
            bytes: brought.iter().map(|(stanza, _)| stanza.size()).sum(),
        };
        // Use the current time as the stanzas' arrival time. Accounts and rooms refuse stanzas that
        // are too old, and the time spent in this buffer should not count.
        let now = self.context.clock.now();
        let mut permit = self
            .limits
            .credit
            .take(load, now.into_std())
            .counted_on(&tracker);
        let joins = brought.iter().filter(|(stanza, _)| is_join(stanza));
        // A closing stream submits its whole buffer.
        for _ in joins.take(MAX_JOINS) {
            permit = self.limits.joins.lock().count(permit, now);
        }
        drop(tracker);
        self.context.inlet.submit(brought, permit);
        // Only now, so that no checked stanza overtakes an earlier one of this batch.
        webhook_checks::start(&self.context, held_senders);
        true
    }

    /// The limit that an operator has set for the sender's domain.
    fn sender_limit(&self, stanza: &Stanza) -> Option<SenderRates> {
        let limits = self.context.metrics.shared.traffic.limits();
        limits.of(&[stanza.from.as_ref()?.domain()], None)
    }

    /// Refuses the stanzas of blocked domains, and pauses reading for limited ones.
    fn apply_sender_limits(&mut self, stanzas: &mut Vec<Stanza>) {
        stanzas.retain(|stanza| {
            let Some(rates) = self.sender_limit(stanza) else {
                return true;
            };
            let (clock, traces) = (&self.context.clock, &self.context.metrics.shared.traces);
            if rates.is_blocked() {
                let error = StanzaError::new(Condition::PolicyViolation)
                    .with_text("the sender's server is blocked");
                traces.record_refusal(stanza, &error, clock);
                self.context.send(stanza.error_reply(&error));
            } else if let Some(pause) = rates.spend(1, clock.now().into_std()) {
                self.paused_until = self.paused_until.max(Some(clock.now() + pause));
            }
            !rates.is_blocked()
        });
    }

    /// Records an ack request from the peer (XEP-0198 §4).
    pub(crate) fn record_ack_request(&self) {
        self.received.lock().record_ack_request(self.buffered.len());
    }

    /// Whether all received stanzas are delivered, stored or bounced, and so can be acknowledged. Always true without
    /// stream management.
    pub(crate) fn is_settled(&self) -> bool {
        !self.has_stream_management || self.buffered.is_empty() && self.received.lock().is_settled()
    }

    pub(crate) fn has_ack_request(&self) -> bool {
        self.received.lock().has_ack_request()
    }

    /// Returns the `<a/>` that answers the peer's ack request. `None` until all stanzas received
    /// before that request are delivered, stored or bounced.
    pub(crate) fn acknowledgement(&self) -> Option<String> {
        self.received
            .lock()
            .count_to_acknowledge()
            .map(acknowledgement)
    }

    /// Stops receiving and returns the final ack for the peer.
    ///
    /// Routes all buffered stanzas regardless of flow control, so that stanzas on the peer's next
    /// stream cannot overtake them. Then waits briefly for them to be processed, so that the ack
    /// covers them and the peer does not resend them.
    pub(crate) async fn finish(&mut self) -> Option<String> {
        // A stopping node may have no time to process the buffered stanzas. With stream management it leaves them
        // unacknowledged, so that the peer resends them.
        let is_left = self.has_stream_management && self.context.drain.is_draining();
        if !(is_left || self.dispatch_first(usize::MAX)) || !self.has_stream_management {
            return None;
        }
        settled(&self.received).await;
        let mut received = self.received.lock();
        (!received.is_resumed_elsewhere()).then(|| acknowledgement(received.settled()))
    }

    /// Handles the peer's `<enable/>` (XEP-0198 §3) and returns the response.
    pub(crate) fn enable(&mut self, stream: &S2sStream, can_resume: bool) -> Vec<u8> {
        let (namespace, id) = (ns::STREAM_MANAGEMENT, stream.id());
        if let Some(earlier) = self.resumable.take() {
            self.context
                .streams
                .record_stream_end(&earlier, &self.received, true);
        }
        self.restart_counting();
        let received = Arc::clone(&self.received);
        let peer = stream.authenticated_peer().filter(|_| can_resume);
        let keep =
            |peer: &str| (self.context.streams).register(id.clone(), peer.to_owned(), received);
        if !peer.is_some_and(keep) {
            return format!("<enabled xmlns='{namespace}'/>").into();
        }
        let max = RESUME_TIMEOUT.as_secs();
        let enabled = format!("<enabled xmlns='{namespace}' id='{id}' resume='true' max='{max}'/>");
        self.resumable = Some(id);
        enabled.into()
    }

    /// Starts counting stanzas for stream management.
    pub(crate) fn restart_counting(&mut self) -> Arc<Mutex<ReceivedStanzaCounts>> {
        // Dispatch the buffered stanzas first: they arrived before stream management began and must not be counted.
        self.dispatch_first(usize::MAX);
        self.received = Arc::new(Mutex::new(ReceivedStanzaCounts::of(self.stream_number)));
        self.has_stream_management = true;
        Arc::clone(&self.received)
    }

    /// Continues the stanza counts of an earlier stream that this connection resumes (XEP-0198 §5).
    /// Returns the number of stanzas received on the earlier stream.
    pub(crate) fn take_over(&mut self, earlier: &Mutex<ReceivedStanzaCounts>) -> u32 {
        let mut received = earlier.lock().take_over();
        let count = received.settled();
        self.stream_number = received.stream_number;
        self.received = Arc::new(Mutex::new(received));
        self.has_stream_management = true;
        count
    }

    /// Gives this stream a new number after a failed resumption. The duplicate filter then sees the
    /// peer's resent messages as arriving on a different stream, and drops those it already has.
    pub(crate) fn reset_after_failed_resume(&mut self) {
        (self.has_stream_management, self.stream_number) =
            (false, self.context.duplicates.new_stream_number());
    }

    /// Answers the peer's `<resume/>`, after waiting for the earlier stream's stanzas to be processed. `None` if the
    /// stream id is unknown.
    pub(crate) async fn resume(&mut self, stream: &S2sStream, id: &str) -> Option<Vec<u8>> {
        let (namespace, context) = (ns::STREAM_MANAGEMENT, Arc::clone(&self.context));
        let streams = &context.streams;
        let peer = stream.authenticated_peer().unwrap_or_default().to_owned();
        let earlier = streams.resume(id, &peer)?;
        // Stop the connection that carried the stream until now.
        earlier.lock().release();
        settled(&earlier).await;
        let count = self.take_over(&earlier);
        if streams.register(id.to_owned(), peer, Arc::clone(&self.received)) {
            self.resumable = Some(id.to_owned());
        }
        let mut out = format!("<resumed xmlns='{namespace}' h='{count}' previd='").into_bytes();
        escape_attribute(id, &mut out);
        out.extend_from_slice(b"'/>");
        Some(out)
    }

    /// The signal that another connection has resumed the stream.
    pub(crate) fn resumed_elsewhere_signal(&self) -> Arc<Notify> {
        self.received.lock().resumed_elsewhere_signal()
    }

    /// Whether the peer has enabled stream management or sent a stanza on this stream.
    pub(crate) fn has_begun(&self) -> bool {
        self.has_stream_management || self.received.lock().has_any()
    }

    /// Whether the peer may have more stanzas to send.
    pub(crate) fn expects_more_stanzas(&self) -> bool {
        let silence = self
            .context
            .clock
            .now()
            .saturating_duration_since(self.last_stanza_at);
        self.has_stream_management && self.received.lock().has_any() && silence < ACTIVE_PEER_WINDOW
    }

    /// Records the end of the stream. `is_over` is true for a graceful close, and false for a
    /// broken connection.
    pub(crate) fn record_stream_end(&self, stream: &S2sStream, is_over: bool) {
        let is_known = || {
            let mut received = self.received.lock();
            !received.is_resumed_elsewhere() && received.is_settled()
        };
        if is_over && !stream.was_refused() && is_known() {
            self.context
                .duplicates
                .end(self.stream_number, stream.pairs());
        }
        if let Some(id) = &self.resumable {
            self.context
                .streams
                .record_stream_end(id, &self.received, is_over);
        }
    }
}

fn acknowledgement(count: u32) -> String {
    let namespace = ns::STREAM_MANAGEMENT;
    format!("<a xmlns='{namespace}' h='{count}'/>")
}

fn size(said: &InboundStanza) -> usize {
    said.as_ref().unwrap_or_else(|fault| &fault.stanza).size()
}

/// Waits until the stream is below its limit of in-flight stanzas and bytes.
async fn wait_for_credit(credit: &SenderCredit) {
    let has_credit = |cx: &mut Context<'_>| {
        if credit.available(cx.waker()) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    };
    poll_fn(has_credit).await;
}
