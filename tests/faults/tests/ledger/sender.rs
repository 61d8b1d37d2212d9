//! The sending clients of the ledger tests. Most use stream management to learn which messages are acknowledged.

use std::cell::RefCell;

use rookery_testkit::{Client, ClientError};

use super::pair::{PairLedger, SenderWindow};
use super::progress::SeededRng;
use super::{Round, recipient_jid, sender_name};
use crate::managed::{ResumeOutcome, SM, SmClient, count};
use crate::support::text;

/// Maximum number of unacknowledged messages for each sender.
const WINDOW: usize = 20;
const CLIENT: &str = "jabber:client";

/// A sender with stream management, and its stream.
struct Sender<'a> {
    round: &'a Round<'a>,
    index: usize,
    pair: &'a RefCell<PairLedger>,
    managed: SmClient,
    window: SenderWindow,
}

/// Sends messages until the server goes down.
pub(super) async fn send(
    round: &Round<'_>,
    index: usize,
    pair: &RefCell<PairLedger>,
    mut rng: SeededRng,
) -> Result<(), ClientError> {
    if (round.is_plain_sender)(index) {
        return send_without_acknowledgements(round, index, pair, &mut rng).await;
    }
    let mut sender = Sender::begin(round, index, pair).await?;
    loop {
        while sender.window.waiting.len() < WINDOW {
            let number = pair.borrow().sent + 1;
            pair.borrow_mut().sent = number;
            let bytes = usize::try_from(rng.below(600)).unwrap_or_default();
            sender.window.waiting.push_back((number, bytes));
            sender.send_message(number, bytes).await?;
            if rng.once_in(4) {
                break;
            }
        }
        sender.request_ack().await?;
        if rng.once_in(round.cut_every) {
            // Break the connection while the server is still processing its stanzas.
            drop(sender);
            sender = Sender::begin(round, index, pair).await?;
        }
        sender.until_acknowledged().await?;
        round.progress.increment();
    }
}

/// Sends short bursts of messages, with a ping round trip after each.
async fn send_without_acknowledgements(
    round: &Round<'_>,
    index: usize,
    pair: &RefCell<PairLedger>,
    rng: &mut SeededRng,
) -> Result<(), ClientError> {
    let name = sender_name(index);
    let server = round.server();
    let password = rookery_testkit::Server::PASSWORD;
    let mut client = Client::log_in(
        server.c2s,
        &round.trust,
        name.as_str(),
        "localhost",
        password,
        "here",
    )
    .await?;
    loop {
        for _ in 0..=rng.below(4) {
            let number = pair.borrow().sent + 1;
            pair.borrow_mut().sent = number;
            client.send(message(index, number, 100)).await?;
        }
        client.ping("localhost").await?;
        round.progress.increment();
    }
}

fn message(index: usize, number: u64, bytes: usize) -> String {
    let (to, text) = (recipient_jid(index), text(number, bytes));
    format!("<message to='{to}' type='chat' id='{number}'><body>{text}</body></message>")
}

// === impl Sender ===

impl<'a> Sender<'a> {
    /// Resumes the previous stream and resends its unacknowledged messages, or else starts a new session. A new session
    /// neither resends those messages nor reuses their numbers, so they may or may not arrive.
    async fn begin(
        round: &'a Round<'a>,
        index: usize,
        pair: &'a RefCell<PairLedger>,
    ) -> Result<Self, ClientError> {
        let (server, trust, name) = (round.server(), &round.trust, sender_name(index));
        // Only `<failed/>` ends the stream. After an error, such as that of a busy session, the next attempt resumes it.
        let former = pair.borrow().sender.clone();
        let mut window = SenderWindow::default();
        let managed = match former {
            None => SmClient::log_in(server, trust, &name).await?,
            Some((former, before)) => match SmClient::resume(server, trust, &name, former).await? {
                ResumeOutcome::NewSession(managed) => {
                    pair.borrow_mut().failed += 1;
                    managed
                }
                ResumeOutcome::Resumed(managed, count) => {
                    window = before;
                    round.record_resumption(pair);
                    window.settle(count);
                    managed
                }
            },
        };
        let mut sender = Self {
            round,
            index,
            pair,
            managed,
            window,
        };
        sender.save_state();
        for (number, bytes) in sender.window.waiting.clone() {
            sender.send_message(number, bytes).await?;
        }
        sender.request_ack().await?;
        Ok(sender)
    }

    /// Saves the resumption state in the ledger.
    fn save_state(&self) {
        let stream = (self.managed.resume_state(), self.window.clone());
        self.pair.borrow_mut().sender = Some(stream);
    }

    async fn send_message(&mut self, number: u64, bytes: usize) -> Result<(), ClientError> {
        self.save_state();
        let message = message(self.index, number, bytes);
        self.managed.client.send(message).await
    }

    async fn request_ack(&mut self) -> Result<(), ClientError> {
        self.managed.client.send(format!("<r xmlns='{SM}'/>")).await
    }

    /// Waits until at least one more message is acknowledged. If the reply to `<r/>` covers nothing new, the
    /// server sends another `<a/>` unrequested.
    async fn until_acknowledged(&mut self) -> Result<(), ClientError> {
        let before = self.window.acknowledged;
        while self.window.acknowledged == before && !self.window.waiting.is_empty() {
            let element = self.managed.next().await?;
            if element.is("a", SM) {
                let mut pair = self.pair.borrow_mut();
                pair.acknowledge(&mut self.window, count(&element));
            } else if element.is("message", CLIENT) {
                assert_eq!(element.attribute("type"), Some("error"), "{element:?}");
                self.pair.borrow_mut().refuse(&element);
                self.round.refused.increment();
            } else if element.is("r", SM) {
                self.managed.acknowledge().await?;
            }
            self.save_state();
        }
        Ok(())
    }
}
