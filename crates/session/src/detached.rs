//! XEP-0198 §5, §7: detached sessions and their resumption.

use std::sync::Arc;
use std::time::Duration;

use actix::{Addr, AsyncContext, Context, Handler, SpawnHandle};
use rookery_delivery::{Close, Delivery};
use rookery_stanza::{Condition, Kind};

use crate::actor::{Attachment, RETRY_INTERVAL, SessionActor};
use crate::link::{ConnectionClosed, NotResumed, Resumed, SessionClaim, Takeover, ToConnection};
use crate::metrics::Limiter;
use crate::resumable_streams::DetachedPermit;
use crate::stream_management::{DetachedEnd, Failed, Reply, ResumeError, ResumeResult};

type Ctx = Context<SessionActor>;

/// State of a session that has lost its connection and waits for the client to resume.
pub(crate) struct Detached {
    place: DetachedPermit,
    pub(crate) expiry: SpawnHandle,
    /// Whether the home has been notified that the session is detached.
    pub(crate) is_told: bool,
}

/// Ends the oldest detached session of an account that has too many.
#[derive(Debug, actix::Message)]
#[rtype(result = "()")]
struct Displaced;

// === impl Detached ===

impl Detached {
    pub(crate) fn new(place: DetachedPermit, expiry: SpawnHandle, is_told: bool) -> Self {
        Self {
            place,
            expiry,
            is_told,
        }
    }
}

// === impl SessionActor ===

impl SessionActor {
    /// Reserves room for a batch if the session is detached, and returns whether it may be queued.
    pub(crate) fn has_place(&mut self, batch: &[Delivery]) -> bool {
        let bytes = batch.iter().map(|delivery| delivery.stanza.size()).sum();
        let has_place = self.place().is_none_or(|place| place.take(bytes).is_ok());
        has_place || self.defer_end(DetachedEnd::Full)
    }

    /// Frees `bytes` in the node's limit on bytes queued for detached sessions.
    pub(crate) fn release_detached_bytes(&mut self, bytes: usize) {
        if let Some(place) = self.place() {
            place.give_back(bytes);
        }
    }

    fn place(&mut self) -> Option<&mut DetachedPermit> {
        let detached = self.managed.as_mut()?.detached.as_mut()?;
        Some(&mut detached.place)
    }

    /// Handles a lost connection, and returns whether the session stays resumable (§7). Stanzas held for an inactive
    /// client stay held, and newer ones still replace them (XEP-0352).
    pub(crate) fn detach(&mut self, ctx: &mut Ctx) -> bool {
        let shared = &self.shared;
        let (Some(managed), Some(key)) = (&mut self.managed, self.session.key()) else {
            return false;
        };
        if !managed.core.detach(shared.clock.unix_millis()) {
            return false;
        }
        let (Some(id), Some(max)) = (managed.core.id().cloned(), managed.core.max()) else {
            return false;
        };
        let waiting = managed.core.waiting().1 + self.gate.bytes();
        let place = shared.resumable.detach(key.jid.bare(), id, waiting);
        let Ok((place, displaced)) = place else {
            shared.stream_management.no_place.increment();
            return false;
        };
        Self::displace(displaced);
        shared.stream_management.lost.increment();
        tracing::debug!(session = key.id.0, jid = %key.jid, max, "session detached; waiting for the client to resume");
        let max = Duration::from_secs(max.into());
        let expiry = ctx.run_later(max, Self::expired);
        managed.detached = Some(Detached::new(place, expiry, false));
        self.attachment = Attachment::Detached;
        self.budget.set_away(true);
        self.set_timer(ctx);
        true
    }

    /// Requeues unsent stanzas that the connection got before stream management was enabled. They stay ahead of the
    /// rest (RFC 6120 §10.1), unless the client has resumed and may have counted later ones.
    pub(crate) fn send_late(&mut self, closed: ConnectionClosed, ctx: &mut Ctx) {
        let (batch, has_resumed) = (closed.undelivered, closed.link != self.link);
        if !self.has_place(&batch) {
            self.late.extend(batch);
            return self.detached_ends(DetachedEnd::Full, ctx);
        }
        let count = batch.len();
        self.send(batch, ctx);
        if let Some(managed) = self.managed.as_mut().filter(|_| !has_resumed) {
            managed.core.put_first(count);
        }
    }

    /// Ends the detached session, if any, that was picked for eviction because its account has too many.
    pub(crate) fn displace(displaced: Option<Addr<Self>>) {
        if displaced.is_some_and(|displaced| displaced.try_send(Displaced).is_err()) {
            tracing::debug!("the detached session to evict has already ended");
        }
    }

    /// Notifies the home that the session is detached and which messages are queued, unless the client is about to
    /// resume.
    pub(crate) fn report_detached(&mut self, ctx: &mut Ctx) {
        let Some(managed) = &mut self.managed else {
            return;
        };
        let is_expected = managed.takeover.is_some() || managed.leaving.is_some();
        let Some(detached) = managed.detached.as_mut().filter(|_| !is_expected) else {
            return;
        };
        detached.is_told = true;
        let waiting = managed.core.unacknowledged().map(|one| &one.delivery);
        let waiting = waiting.filter(|one| is_message(one)).cloned().collect();
        self.report_messages(waiting, ctx);
    }

    /// Reports messages that were newly queued for a detached session to the home, for push notifications.
    pub(crate) fn report(&mut self, batch: Vec<Delivery>, ctx: &mut Ctx) {
        let detached = (self.managed.as_ref()).and_then(|managed| managed.detached.as_ref());
        // Skip the report if the session is moving or not yet reported as detached. A later report covers the batch.
        if self.is_leaving() || detached.is_some_and(|detached| !detached.is_told) {
            return;
        }
        let messages: Vec<_> = batch.into_iter().filter(is_message).collect();
        if !messages.is_empty() {
            self.report_messages(messages, ctx);
        }
    }

    fn report_messages(&mut self, messages: Vec<Delivery>, ctx: &mut Ctx) {
        // Do not report while the session is moving: the home would conclude that it stays on this node.
        let returns = self.is_leaving()
            || self
                .managed
                .as_ref()
                .is_some_and(|managed| managed.takeover.is_some());
        let is_detached = matches!(self.attachment, Attachment::Detached);
        let (Some(key), true, false) = (self.session.key(), is_detached, returns) else {
            // This may be the retry of a report that the home was too busy for. Mark the session as unreported, so that
            // the report is repeated on whichever node the session ends up.
            if let Some(detached) = self.managed.as_mut().and_then(|it| it.detached.as_mut()) {
                detached.is_told = false;
            }
            return;
        };
        if let Err(busy) = self.shared.homes.detached(&key, messages) {
            self.shared
                .metrics
                .limited
                .of(Limiter::HomeQueue)
                .increment();
            let link = self.link;
            ctx.run_later(RETRY_INTERVAL, move |act, ctx| {
                // If the client resumed in the meantime, the next detach reports everything again.
                if act.link == link {
                    act.report_messages(busy.0, ctx);
                }
            });
        }
    }

    /// Notifies the home that the client is connected, and whether it is active.
    pub(crate) fn report_client_state(&self, ctx: &mut Ctx) {
        let is_connected = matches!(self.attachment, Attachment::Connected(_));
        let (Some(key), true) = (self.session.key(), is_connected) else {
            return;
        };
        if self
            .shared
            .homes
            .connected(&key, self.gate.state())
            .is_err()
        {
            self.shared
                .metrics
                .limited
                .of(Limiter::HomeQueue)
                .increment();
            ctx.run_later(RETRY_INTERVAL, |act, ctx| act.report_client_state(ctx));
        }
    }

    pub(crate) fn expired(&mut self, ctx: &mut Ctx) {
        self.detached_ends(DetachedEnd::Expired, ctx);
    }

    pub(crate) fn detached_ends(&mut self, why: DetachedEnd, ctx: &mut Ctx) {
        if matches!(self.attachment, Attachment::Detached) && !self.defer_end(why) {
            self.shared.stream_management.ended.of(why).increment();
            let session = self.session.id().0;
            tracing::debug!(session, ?why, "detached session ended");
            self.finish(Vec::new(), ctx);
        }
    }

    /// Resumes the session on the client's new connection, or refuses or defers the request (XEP-0198 §5).
    pub(crate) fn take_over(&mut self, takeover: Takeover, ctx: &mut Ctx) {
        let metrics = &self.shared.stream_management;
        let origin = takeover.origin;
        let Some(managed) = &mut self.managed else {
            metrics.resumed(origin, ResumeResult::NotFound);
            let failed = Failed::new(Condition::ItemNotFound);
            return takeover.refuse(NotResumed::Failed(failed));
        };
        match managed.core.resume(takeover.request.handled) {
            Ok(resumed) => {
                metrics.resumed(origin, ResumeResult::Ok);
                let took = self
                    .shared
                    .clock
                    .now()
                    .saturating_duration_since(takeover.since);
                metrics.resume_seconds.of(origin).observe(took);
                metrics.replayed.add(resumed.again.len() as u64);
                let is_news = managed.detached.is_some() || !self.gate.is_open();
                self.attach(takeover, &resumed.reply, ctx);
                self.acknowledged(&resumed.confirmed, ctx);
                self.send_again(resumed.again, ctx);
                self.open_gate(ctx);
                if is_news {
                    self.report_client_state(ctx);
                }
            }
            Err(ResumeError::Unsettled(_)) => {
                // Close the old connection, and retry once the stanzas received on it are delivered, stored or bounced.
                self.queue_takeover(takeover);
                self.cut_off(Close::Conflict, ctx);
            }
            Err(ResumeError::NotResumable) => {
                metrics.resumed(origin, ResumeResult::NotFound);
                let failed = Failed::new(Condition::ItemNotFound);
                takeover.refuse(NotResumed::Failed(failed));
            }
            Err(ResumeError::TooHigh(too_high)) => {
                metrics.resumed(origin, ResumeResult::TooHigh);
                takeover.refuse(NotResumed::Error(Box::new(too_high.into())));
                self.report_detached(ctx);
            }
        }
    }

    /// Queues a resume request until it can be decided. It replaces any earlier request.
    fn queue_takeover(&mut self, takeover: Takeover) {
        let Some(managed) = &mut self.managed else {
            return;
        };
        match managed.takeover.replace(takeover) {
            Some(earlier) => {
                earlier.refuse(NotResumed::Failed(Failed::new(Condition::ItemNotFound)));
            }
            None => self.shared.stream_management.waiting.add(1),
        }
    }

    /// Attaches the client's new connection. If that has closed in the meantime, a `ConnectionClosed` message follows.
    fn attach(&mut self, takeover: Takeover, reply: &Reply, ctx: &mut Ctx) {
        let (Some(managed), Some(key)) = (&mut self.managed, self.session.key()) else {
            return;
        };
        if let Some(detached) = managed.detached.take() {
            ctx.cancel_future(detached.expiry);
        }
        // The old connection may still be open (§5).
        self.tell(ToConnection::Close(Close::Conflict));
        self.link = self.link.next();
        self.is_connection_closed = false;
        self.attachment = Attachment::Connected(takeover.connection);
        self.budget.set_away(false);
        tracing::debug!(session = key.id.0, jid = %key.jid, "session resumed on a new connection");
        self.tell(ToConnection::Resumed(Ok(Box::new(Resumed {
            claim: SessionClaim::new(ctx.address(), self.link),
            budget: Arc::clone(&self.budget),
            jid: key.jid,
            reply: reply.to_element(),
        }))));
    }

    /// Resends the unacknowledged stanzas (§5), which are already in the queue.
    fn send_again(&mut self, mut again: Vec<Delivery>, ctx: &mut Ctx) {
        for delivery in &mut again {
            // Exclude resent stanzas from the latency metric.
            delivery.since = None;
        }
        self.pass_on(again, ctx);
    }
}

/// Whether the stanza can trigger a push notification: it is a message, and not a copy such as a carbon.
fn is_message(delivery: &Delivery) -> bool {
    matches!(delivery.stanza.kind, Kind::Message(_)) && !delivery.custody.is_copy()
}

impl Handler<Takeover> for SessionActor {
    type Result = ();

    fn handle(&mut self, takeover: Takeover, ctx: &mut Ctx) {
        match self.attachment {
            Attachment::Gone => takeover.send_on(),
            Attachment::Ending | Attachment::Over => {
                let metrics = &self.shared.stream_management;
                metrics.resumed(takeover.origin, ResumeResult::NotFound);
                let failed = Failed::new(Condition::ItemNotFound);
                takeover.refuse(NotResumed::Failed(failed));
            }
            Attachment::Connected(_) | Attachment::Detached if self.is_leaving() => {
                self.queue_takeover(takeover);
                self.try_cancel_transfer(ctx);
            }
            Attachment::Connected(_) | Attachment::Detached => self.take_over(takeover, ctx),
        }
    }
}

impl Handler<Displaced> for SessionActor {
    type Result = ();

    fn handle(&mut self, _: Displaced, ctx: &mut Ctx) {
        self.detached_ends(DetachedEnd::Displaced, ctx);
    }
}
