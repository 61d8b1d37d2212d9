//! The cross-node check: two accounts on two nodes exchange messages.

use std::net::SocketAddr;
use std::time::Duration;

use memchr::memmem;
use tokio::time::{Instant, sleep_until};

use super::{CheckTlsOptions, LoginCheckCredentials};
use crate::error::BenchError;
use crate::harness::BenchHarness;
use crate::latency::{LatencyHistogram, LatencyPercentiles};
use crate::ledger::{DeliveryCounts, SequenceTracker};
use crate::payload::BenchStanzaPayload;
use crate::session::{BenchSession, quote};

/// Messages that each client sends per round. A round ends when both clients have received all of the other's messages.
const MESSAGES_PER_ROUND: u64 = 10;

/// Number of rounds in which the two clients exchange messages.
const ROUNDS: u64 = 10;

/// Messages not received within this time count as lost.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The delivery counts and latency of the messages from one node to another.
#[derive(Clone, Copy, Debug)]
pub struct CrossNodeDeliveryResult {
    /// The node that the messages came from.
    pub from: SocketAddr,
    /// The node that the messages went to.
    pub to: SocketAddr,
    /// The delivery counts.
    pub counts: DeliveryCounts,
    /// Delivery latency in milliseconds.
    pub delay_ms: LatencyPercentiles,
}

/// One of the two clients that exchange messages across nodes.
struct CrossNodeCheckClient {
    harness: BenchHarness,
    session: BenchSession,
    node: SocketAddr,
    /// The XML that begins every message to the other client.
    head: String,
    /// How many messages this client has sent.
    sent: u64,
    received: SequenceTracker,
    delay: LatencyHistogram,
}

/// Logs each account in at its node, and sends 100 messages in each direction.
///
/// # Errors
/// When a login or a connection fails. Lost, duplicate and reordered messages are reported in the result.
pub async fn exchange(
    accounts: [&LoginCheckCredentials; 2],
    security: &CheckTlsOptions,
    nodes: [SocketAddr; 2],
) -> Result<[CrossNodeDeliveryResult; 2], BenchError> {
    let ([one, other], [here, there]) = (accounts, nodes);
    let mut ends = [
        CrossNodeCheckClient::log_in(one, other, security, here).await?,
        CrossNodeCheckClient::log_in(other, one, security, there).await?,
    ];
    // Both clients use the first client's clock and benchmark run id in their messages, so that the
    // receiver can recognise a message and compute its latency.
    let clock = ends[0].harness.clone();
    for _ in 0..ROUNDS {
        for end in &mut ends {
            end.write(&clock).await?;
        }
        if !all_received(&mut ends, &clock).await? {
            break;
        }
    }
    let [one, other] = &ends;
    let flows = [one.flow(other), other.flow(one)];
    for end in ends {
        end.session.close(end.harness.options()).await?;
    }
    Ok(flows)
}

/// Waits until each client has received all of the other's messages. Returns false on timeout.
async fn all_received(
    ends: &mut [CrossNodeCheckClient; 2],
    clock: &BenchHarness,
) -> Result<bool, BenchError> {
    let deadline = Instant::now() + DELIVERY_TIMEOUT;
    // Both clients have sent equally many messages, so each expects as many as it has sent.
    while ends.iter().any(|end| end.received.received() < end.sent) {
        let [one, other] = ends;
        tokio::select! {
            filled = one.session.fill() => filled?,
            filled = other.session.fill() => filled?,
            () = sleep_until(deadline) => return Ok(false),
        }
        for end in ends.iter_mut() {
            end.read(clock)?;
        }
    }
    Ok(true)
}

// === impl CrossNodeCheckClient ===

impl CrossNodeCheckClient {
    /// Logs in and waits until the session is available.
    async fn log_in(
        own: &LoginCheckCredentials,
        other: &LoginCheckCredentials,
        security: &CheckTlsOptions,
        node: SocketAddr,
    ) -> Result<Self, BenchError> {
        let harness = own.harness(security)?;
        let mut session = harness.login.log_in_at(node, 0).await?;
        session.send("<presence/>").await?;
        let domain = &own.domain;
        let ping =
            format!("<iq type='get' id='here' to='{domain}'><ping xmlns='urn:xmpp:ping'/></iq>");
        session.send_iq("here", &ping).await?;
        Ok(Self {
            harness,
            session,
            node,
            head: format!(
                "<message to='{}@{}' type='chat'><body>",
                other.user, other.domain
            ),
            sent: 0,
            received: SequenceTracker::default(),
            delay: LatencyHistogram::new(),
        })
    }

    /// Sends one round of messages.
    async fn write(&mut self, clock: &BenchHarness) -> Result<(), BenchError> {
        for number in self.sent..self.sent + MESSAGES_PER_ROUND {
            let out = &mut self.session.output;
            out.extend_from_slice(self.head.as_bytes());
            let stamp = BenchStanzaPayload {
                run_id: clock.run_id,
                sender: 0,
                number,
                nanoseconds: clock.nanoseconds(Instant::now()),
            };
            stamp.write(out);
            out.extend_from_slice(b"</body></message>");
        }
        self.sent += MESSAGES_PER_ROUND;
        self.session.flush().await
    }

    /// Records the received messages.
    fn read(&mut self, clock: &BenchHarness) -> Result<(), BenchError> {
        let now = Instant::now();
        self.session.stanzas(|stanza| {
            let is_error = [&b"type='error'"[..], b"type=\"error\""]
                .iter()
                .any(|text| memmem::find(stanza, text).is_some());
            if stanza.starts_with(b"<message") && is_error {
                let error = String::from_utf8_lossy(stanza);
                return Err(BenchError::Unexpected("a message", quote(&error)));
            }
            if let Some(stamp) = BenchStanzaPayload::find(stanza, b"<body>", clock.run_id) {
                self.received.receive(stamp.number);
                self.delay.record(clock.since(stamp.nanoseconds, now));
            }
            Ok(())
        })
    }

    /// The delivery counts and latency of the messages that this client sent to `other`.
    fn flow(&self, other: &Self) -> CrossNodeDeliveryResult {
        CrossNodeDeliveryResult {
            from: self.node,
            to: other.node,
            counts: other.received.final_counts(self.sent),
            delay_ms: other.delay.percentiles().unwrap_or_default(),
        }
    }
}
