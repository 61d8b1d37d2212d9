//! How a session ends, and what becomes of what its client did not get.

use std::mem;

use actix::{AsyncContext, Context, Handler, Message};
use rookery_delivery::{Close, Delivery};
use rookery_stanza::Kind;

use crate::actor::{Attachment, RETRY, SessionActor, sizes};
use crate::link::ToConnection;
use crate::metrics::Limiter;
use crate::stream_management::DetachedEnd;

type Ctx = Context<SessionActor>;

/// The session is over, and whatever it was handed before has come.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct MailboxEmpty;

// === impl SessionActor ===

impl SessionActor {
    /// Has the connection end its stream, and then the session; without a connection it ends at once.
    pub(crate) fn end(&mut self, last: ToConnection, ctx: &mut Ctx) {
        match self.attachment {
            Attachment::Connected(_) => {
                if let ToConnection::Close(_) = last {
                    self.say_what_arrived();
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

    /// Whether its node, which stops, is going to write it down. The node has not asked a session yet that has just come from another one.
    fn is_saved(&self) -> bool {
        let asked = self
            .shared
            .session_transfer
            .as_ref()
            .zip(self.session.key());
        asked.is_some_and(|(session_transfer, key)| session_transfer.saves(&key.jid.bare()))
    }

    /// The last word on a connection: what has arrived need not be sent again (XEP-0198 §4).
    pub(crate) fn say_what_arrived(&mut self) {
        let managed = self.managed.as_mut();
        if let Some(reply) = managed.and_then(|managed| managed.core.tell()) {
            self.reply(&reply);
        }
    }

    /// The session is over: everything goes back that the client did not get. What it was handed before is in its mailbox,
    /// and goes back with it; what comes from now on the home keeps behind that (RFC 6120 §10.1).
    pub(crate) fn finish(&mut self, mut undelivered: Vec<Delivery>, ctx: &mut Ctx) {
        self.attachment = Attachment::Over;
        self.budget.close();
        undelivered.extend(self.let_management_go(ctx));
        undelivered.extend(self.gate.open());
        undelivered.append(&mut self.late);
        self.late = undelivered;
        // It comes when the mailbox is empty, and keeps the session alive until then.
        ctx.notify(MailboxEmpty);
    }

    /// Gives the resource back; a home that is busy is asked again.
    fn unbind(&mut self, undelivered: Vec<Delivery>, ctx: &mut Ctx) {
        let Some(key) = self.session.key() else {
            return;
        };
        if let Err(busy) = self.shared.homes.unbind(&key, undelivered) {
            let limited = self.shared.metrics.limited.of(Limiter::HomeQueue);
            limited.increment();
            ctx.run_later(RETRY, move |act, ctx| act.unbind(busy.0, ctx));
        }
    }
}

impl Handler<MailboxEmpty> for SessionActor {
    type Result = ();

    fn handle(&mut self, _: MailboxEmpty, ctx: &mut Ctx) {
        // One that waits for its resource finishes once more when it has it.
        if self.session.key().is_none() {
            return;
        }
        let mut undelivered = mem::take(&mut self.late);
        self.budget.give_back(sizes(&undelivered));
        undelivered.retain(is_missed);
        self.unbind(undelivered, ctx);
    }
}

/// Whether anybody would miss it: messages find another way, and requests want an answer. Presence and
/// results are for this client only.
fn is_missed(delivery: &Delivery) -> bool {
    let is_wanted = match delivery.stanza.kind {
        Kind::Message(_) => true,
        Kind::Iq(kind) => kind.is_request(),
        Kind::Presence(_) => false,
    };
    is_wanted && !delivery.custody.is_copy()
}

// === impl DetachedEnd ===

impl DetachedEnd {
    /// Why a session ends whose client would be told this if it had a connection.
    fn of(last: &ToConnection) -> Self {
        match last {
            ToConnection::Close(Close::SystemShutdown) => Self::Stopped,
            _ => Self::Closed,
        }
    }
}
