//! Ends a session, and returns its undelivered stanzas to the home.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use actix::{AsyncContext, Context, Handler, Message};
use rookery_delivery::{Close, Credit, Delivery};
use rookery_stanza::Kind;
use tokio::time::Instant;

use crate::actor::{Attachment, RETRY_INTERVAL, SessionActor, sizes};
use crate::link::ToConnection;
use crate::metrics::Limiter;
use crate::stream_management::DetachedEnd;

type Ctx = Context<SessionActor>;

/// How long an ended session keeps its resource while its client's stanzas are in flight.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Stanzas in flight from a closed connection. The session keeps its resource until they are delivered or stored.
/// Otherwise the client could log in on another node and overtake them.
#[derive(Debug)]
pub(crate) struct UnsettledStanzas {
    credit: Arc<Credit>,
    deadline: Instant,
}

/// Message that an ended session sends to itself, to learn when its mailbox is drained.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct MailboxEmpty;

// === impl SessionActor ===

impl SessionActor {
    /// Asks the connection to close its stream, which then ends the session. A detached session ends at once.
    pub(crate) fn end(&mut self, last: ToConnection, ctx: &mut Ctx) {
        match self.attachment {
            Attachment::Connected(_) => {
                if let ToConnection::Close(_) = last {
                    self.send_final_ack();
                }
                self.tell(last);
                self.attachment = Attachment::Ending;
            }
            Attachment::Detached => match DetachedEnd::of(&last) {
                DetachedEnd::Stopped if self.is_saved() => {}
                why => self.detached_ends(why, ctx),
            },
            Attachment::Ending | Attachment::Over | Attachment::Gone => {}
        }
    }

    /// Whether the stopping node will save this session. Needed for a session that has just arrived from another node,
    /// which has not been asked to move yet.
    fn is_saved(&self) -> bool {
        let asked = self
            .shared
            .session_transfer
            .as_ref()
            .zip(self.session.key());
        asked.is_some_and(|(session_transfer, key)| session_transfer.saves(&key.jid.bare()))
    }

    /// Sends a final `<a/>`, so that the client does not resend handled stanzas (XEP-0198 §4).
    pub(crate) fn send_final_ack(&mut self) {
        let managed = self.managed.as_mut();
        if let Some(reply) = managed.and_then(|managed| managed.core.tell()) {
            self.reply(&reply);
        }
    }

    /// Ends the session, and returns all undelivered stanzas to the home, including those still in the mailbox. The
    /// home queues later ones behind them (RFC 6120 §10.1).
    pub(crate) fn finish(&mut self, mut undelivered: Vec<Delivery>, ctx: &mut Ctx) {
        self.attachment = Attachment::Over;
        self.budget.close();
        undelivered.extend(self.end_stream_management(ctx));
        undelivered.extend(self.gate.open());
        undelivered.append(&mut self.late);
        self.late = undelivered;
        // actix delivers this message once the mailbox is empty, and keeps the actor alive until then.
        ctx.notify(MailboxEmpty);
    }

    /// Starts tracking the stanzas of a closed connection that are still in flight, if there are any.
    pub(crate) fn note_unsettled(&mut self, credit: Option<&Arc<Credit>>) {
        if let Some(credit) = credit.filter(|it| it.in_flight().stanzas > 0) {
            self.unsettled = Some(Box::new(UnsettledStanzas {
                credit: Arc::clone(credit),
                deadline: self.shared.clock.now() + SETTLE_TIMEOUT,
            }));
        }
    }

    fn has_unsettled(&self) -> bool {
        self.unsettled.as_ref().is_some_and(|it| {
            it.credit.in_flight().stanzas > 0 && self.shared.clock.now() < it.deadline
        })
    }

    /// Releases the resource, and retries if the home is busy.
    fn unbind(&mut self, undelivered: Vec<Delivery>, ctx: &mut Ctx) {
        let Some(key) = self.session.key() else {
            return;
        };
        if let Err(busy) = self.shared.homes.unbind(&key, undelivered) {
            let limited = self.shared.metrics.limited.of(Limiter::HomeQueue);
            limited.increment();
            ctx.run_later(RETRY_INTERVAL, move |act, ctx| act.unbind(busy.0, ctx));
        }
    }
}

impl Handler<MailboxEmpty> for SessionActor {
    type Result = ();

    fn handle(&mut self, _: MailboxEmpty, ctx: &mut Ctx) {
        // A session whose bind is pending calls `finish` again when it completes.
        if self.session.key().is_none() {
            return;
        }
        if self.has_unsettled() {
            ctx.notify_later(MailboxEmpty, RETRY_INTERVAL);
            return;
        }
        let mut undelivered = mem::take(&mut self.late);
        self.budget.give_back(sizes(&undelivered));
        undelivered.retain(needs_rerouting);
        self.unbind(undelivered, ctx);
    }
}

/// Whether an undelivered stanza goes back to the home: messages are rerouted, and requests need a reply. Presence and
/// results were for this client only.
fn needs_rerouting(delivery: &Delivery) -> bool {
    let is_wanted = match delivery.stanza.kind {
        Kind::Message(_) => true,
        Kind::Iq(kind) => kind.is_request(),
        Kind::Presence(_) => false,
    };
    is_wanted && !delivery.custody.is_copy()
}

// === impl DetachedEnd ===

impl DetachedEnd {
    /// The end reason of a detached session, given the message that its connection would have received.
    fn of(last: &ToConnection) -> Self {
        match last {
            ToConnection::Close(Close::SystemShutdown) => Self::Stopped,
            _ => Self::Closed,
        }
    }
}
