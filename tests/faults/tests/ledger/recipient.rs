//! The receiving clients of the ledger tests.

use std::cell::RefCell;

use rookery_testkit::{Client, ClientError, Server, ServerEvent};
use rookery_xml::Element;

use super::pair::PairLedger;
use super::progress::SeededRng;
use super::{Round, recipient_name};
use crate::managed::{ResumeOutcome, SM, SmClient};

/// How a recipient acknowledges and reconnects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecipientKind {
    /// Acknowledges occasionally, and resumes immediately after losing its connection.
    Resuming,
    /// Resumes only after a delay, during which its session is detached.
    Late,
    /// Never acknowledges anything.
    NeverAcks,
    /// Uses no stream management and stays connected.
    Plain,
    /// Uses no stream management, logs out cleanly, and logs in again after a delay.
    Intermittent,
}

// === impl RecipientKind ===

impl RecipientKind {
    /// Assigns a behaviour to each pair index, cycling through all of them.
    pub(super) fn of(index: usize) -> Self {
        match index % 8 {
            0 | 3 | 6 => Self::Resuming,
            1 | 5 => Self::Late,
            2 => Self::NeverAcks,
            4 => Self::Plain,
            _ => Self::Intermittent,
        }
    }
}

/// Receives messages until the server goes down.
pub(super) async fn receive_messages(
    round: &Round<'_>,
    index: usize,
    pair: &RefCell<PairLedger>,
    rng: SeededRng,
) -> Result<(), ClientError> {
    match (round.kind)(index) {
        RecipientKind::Plain | RecipientKind::Intermittent => {
            receive_plain(round, index, pair, rng).await
        }
        kind => receive_managed(round, index, pair, rng, kind).await,
    }
}

async fn receive_managed(
    round: &Round<'_>,
    index: usize,
    pair: &RefCell<PairLedger>,
    mut rng: SeededRng,
    kind: RecipientKind,
) -> Result<(), ClientError> {
    let mut managed = begin(round, index, pair).await?;
    loop {
        let element = managed.next().await?;
        record_if_message(pair, &element);
        pair.borrow_mut().recipient = Some(managed.resume_state());
        let asked = element.is("r", SM) || rng.once_in(20);
        if asked && kind != RecipientKind::NeverAcks {
            managed.acknowledge().await?;
        }
        if rng.once_in(round.cut_every) {
            // Simulate a broken connection.
            drop(managed);
            round.progress.increment();
            if kind == RecipientKind::Late {
                round.progress.wait_for_more(round.absence).await;
            }
            managed = begin(round, index, pair).await?;
        }
    }
}

/// Resumes the recipient's previous stream, or starts a new session and sends initial presence.
async fn begin(
    round: &Round<'_>,
    index: usize,
    pair: &RefCell<PairLedger>,
) -> Result<SmClient, ClientError> {
    let (server, trust, name) = (round.server(), &round.trust, recipient_name(index));
    let former = pair.borrow_mut().recipient.take();
    let managed = match former {
        None => SmClient::log_in(server, trust, &name).await?,
        Some(former) => match SmClient::resume(server, trust, &name, former).await? {
            ResumeOutcome::Resumed(managed, _) => {
                round.record_resumption(pair);
                pair.borrow_mut().recipient = Some(managed.resume_state());
                return Ok(managed);
            }
            ResumeOutcome::NewSession(managed) => {
                pair.borrow_mut().failed += 1;
                managed
            }
        },
    };
    pair.borrow_mut().recipient = Some(managed.resume_state());
    managed.available().await
}

async fn receive_plain(
    round: &Round<'_>,
    index: usize,
    pair: &RefCell<PairLedger>,
    mut rng: SeededRng,
) -> Result<(), ClientError> {
    loop {
        let mut client = log_in(round, index).await?;
        client.send("<presence/>").await?;
        loop {
            let element = client.element().await?;
            record_if_message(pair, &element);
            if (round.kind)(index) == RecipientKind::Intermittent && rng.once_in(round.cut_every) {
                break;
            }
        }
        // Stanzas that arrive before the closing tag count as delivered.
        client.send("</stream:stream>").await?;
        while let ServerEvent::Element(element) = client.receive().await? {
            record_if_message(pair, &element);
        }
        round.progress.increment();
        round.progress.wait_for_more(round.absence).await;
    }
}

async fn log_in(round: &Round<'_>, index: usize) -> Result<Client, ClientError> {
    let (server, name) = (round.server(), recipient_name(index));
    Client::log_in(
        server.c2s,
        &round.trust,
        name.as_str(),
        "localhost",
        Server::PASSWORD,
        "here",
    )
    .await
}

/// Receives the recipient's remaining messages. It sends itself a marker message and reads up to that, because an
/// account's queued messages arrive in order.
pub(super) async fn receive_rest(round: &Round<'_>, index: usize, pair: &RefCell<PairLedger>) {
    let mut client = log_in(round, index).await.unwrap();
    client.send("<presence/>").await.unwrap();
    let to = format!("{}@localhost", recipient_name(index));
    let end = format!("<message to='{to}' type='chat' id='end'><body>0</body></message>");
    client.send(end).await.unwrap();
    loop {
        let element = client.element().await.unwrap();
        if element.attribute("id") == Some("end") {
            return;
        }
        record_if_message(pair, &element);
    }
}

fn record_if_message(pair: &RefCell<PairLedger>, element: &Element) {
    if element.is("message", "jabber:client") {
        pair.borrow_mut().record(element);
    }
}
