//! Lets a slow or sleeping client fall behind on rooms and presence, and catch up at its own pace.
//!
//! A session has a *window* of unread stanzas. While that is full, it defers room messages and presence in
//! [`DeferredStanzas`], before stream management numbers them. Of the messages that a room of this server has stored, it
//! keeps only their position, and reads them from the room's log when the client is ready.
//!
//! One-to-one messages have a window of their own, in the account's home. For what that does not cover, see
//! `account_queue`.

mod account_queue;
mod deferred;
mod push;
mod record;
mod sender_queue;
#[cfg(test)]
mod tests;
mod window;

use std::sync::Arc;
use std::time::Duration;

use actix::fut::wrap_future;
use actix::{ActorFutureExt as _, AsyncContext as _, Context};
use rookery_delivery::SessionDelivery;
use rookery_stanza::StanzaType;
use rookery_storage::StoreError;
use rookery_telemetry::Gauge;
use tokio::time::timeout;

use self::account_queue::AccountLogPage;
pub use self::deferred::DeferredStanzas;
use self::deferred::{CatchUpStep, Deferral, LogPage};
pub(crate) use self::record::{AccountEntryProto, SenderQueueProto};
use self::sender_queue::RoomLogPage;
use self::window::Volume;
use crate::actor::{SessionActor, SessionConnectionState, total_bytes};

/// How often a session without stream management looks whether its client has read.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The pause before a failed read or a request for an acknowledgement is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a session that is behind.
#[derive(Debug)]
pub(crate) struct CatchUp {
    pub(crate) deferred: DeferredStanzas,
    /// Whether a read of a log, or the pause after a failed one, is under way.
    is_reading: bool,
    has_timer: bool,
    sessions_behind: Gauge,
}

impl CatchUp {
    pub(crate) fn new(deferred: DeferredStanzas, sessions_behind: &Gauge) -> Self {
        sessions_behind.add(1);
        Self {
            deferred,
            is_reading: false,
            has_timer: false,
            sessions_behind: sessions_behind.clone(),
        }
    }
}

impl Drop for CatchUp {
    fn drop(&mut self) {
        self.sessions_behind.add(-1);
    }
}

impl SessionActor {
    /// The bytes that the deferred stanzas and positions take of `session.max_outgoing_bytes`.
    pub(crate) fn deferred_bytes(&self) -> usize {
        self.catch_up.as_ref().map_or(0, |it| it.deferred.bytes())
    }

    /// Reads the latest messages of which only the ids are kept. The home needs them for push notifications
    /// when the client is gone. `None` if there are none.
    pub(crate) fn read_for_push(
        &self,
        time_limit: Duration,
    ) -> Option<impl Future<Output = Vec<SessionDelivery>> + use<>> {
        let (deferred, session) = (&self.catch_up.as_ref()?.deferred, self.session.key()?.jid);
        let (wanted, rooms) = (deferred.account.latest_originals(), deferred.room_ends());
        let (log, account) = (Arc::clone(&self.shared.log), session.bare());
        let bytes = self.shared.config.get().max_outgoing_bytes;
        (!wanted.is_empty() || !rooms.is_empty()).then_some(async move {
            let mut messages = Vec::new();
            let read = async {
                push::read(&*log, &account, &wanted, bytes, &mut messages).await?;
                push::read_rooms(&*log, &session, rooms, &mut messages).await
            };
            let result = timeout(time_limit, read).await;
            let result = result.unwrap_or_else(|it| Err(StoreError::Unavailable(it.to_string())));
            if let Err(error) = result {
                tracing::warn!(%account, %error, "push notifications may be missing: cannot read the messages of a client that is behind");
            }
            messages.reverse();
            messages
        })
    }

    /// The stanzas that the client has yet to read or acknowledge, without a `batch` that has just arrived.
    fn unread(&self, batch: &[SessionDelivery]) -> Volume {
        let (stanzas, bytes) = if let Some(managed) = &self.managed {
            managed.core.unacknowledged_size()
        } else {
            let unsent = self.gate.bytes() + self.deferred_bytes() + total_bytes(batch);
            (0, self.budget.queued().saturating_sub(unsent))
        };
        Volume { stanzas, bytes }
    }

    /// The session's window; `None` if the session is ending.
    fn window(&self) -> Option<Volume> {
        match self.attachment {
            SessionConnectionState::Connected(_) => Some(self.shared.config.get().window()),
            SessionConnectionState::Detached => Some(self.shared.config.get().detached_window()),
            _ => None,
        }
    }

    /// Defers those stanzas of a batch for which the client is not ready. Returns the stanzas to send now.
    pub(crate) fn defer(
        &mut self,
        batch: Vec<SessionDelivery>,
        ctx: &mut Context<Self>,
    ) -> Vec<SessionDelivery> {
        let is_full = self.window().map(|it| self.unread(&batch).fills(it));
        let Some(is_full) = is_full.filter(|is_full| *is_full || self.catch_up.is_some()) else {
            return batch;
        };
        // A later report to the account's home needs the messages, for push notifications.
        let needs_copies = self.is_detach_report_due();
        let (shared, before) = (Arc::clone(&self.shared), self.deferred_bytes());
        let has_log = |domain: &str| !needs_copies && shared.homes.has_rooms(domain);
        let key = self.session.key().filter(|_| !needs_copies);
        let deferral = Deferral {
            is_full,
            is_far_behind: self
                .unread(&batch)
                .fills(shared.config.get().account_window()),
            has_archive: key.is_some_and(|it| shared.homes.has_archive(it.jid.domain())),
            now: shared.clock.unix_millis(),
            has_log: &has_log,
        };
        let start = || {
            Box::new(CatchUp::new(
                DeferredStanzas::default(),
                &shared.metrics.behind,
            ))
        };
        let deferred = &mut self.catch_up.get_or_insert_with(start).deferred;
        let reserved = before + total_bytes(&batch);
        let (mut passed, mut messages) = (Vec::new(), Vec::new());
        for delivery in batch {
            if deferred.offer(&delivery, &deferral, &mut passed)
                && matches!(delivery.stanza.kind, StanzaType::Message(_))
            {
                messages.push(delivery);
            }
        }
        messages.extend(deferred.offer_to_account(&mut passed, &deferral));
        let needed = deferred.bytes() + total_bytes(&passed);
        self.budget.resize(reserved, needed);
        self.release_detached_bytes(reserved.saturating_sub(needed));
        if matches!(self.attachment, SessionConnectionState::Detached) {
            self.report_queued_messages(messages, ctx);
        }
        self.catch_up_after(POLL_INTERVAL, ctx);
        passed
    }

    /// Sends deferred stanzas while the client is connected and its window has room.
    pub(crate) fn catch_up(&mut self, ctx: &mut Context<Self>) {
        while let Some(window) = self.window_to_feed() {
            if self.unread(&[]).fills(window) {
                let has_acks = self.managed.is_some();
                let pause = if has_acks {
                    RETRY_INTERVAL
                } else {
                    POLL_INTERVAL
                };
                return self.catch_up_after(pause, ctx);
            }
            let Some(account) = self.session.key().map(|it| it.jid.bare()) else {
                return;
            };
            let (before, limit) = (self.deferred_bytes(), window.half());
            let log = Arc::clone(&self.shared.log);
            let deferred = self.catch_up.as_mut().map(|it| &mut it.deferred);
            match deferred.and_then(|it| it.next_step(limit)) {
                Some(CatchUpStep::Send(batch)) => self.send_deferred(batch, before, ctx),
                Some(CatchUpStep::Read(room, orders)) => {
                    let read = async move {
                        let page = RoomLogPage::read(&*log, &room, orders, limit).await?;
                        Ok(LogPage::Room(room, page))
                    };
                    self.read_log(read, limit, ctx);
                }
                Some(CatchUpStep::ReadAccount(wanted)) => {
                    let read = async move {
                        let page = AccountLogPage::read(&*log, &account, wanted, limit.bytes);
                        page.await.map(LogPage::Account)
                    };
                    self.read_log(read, limit, ctx);
                }
                None => self.catch_up = None,
            }
        }
    }

    /// The window, if the client is connected and behind, and no read is under way.
    fn window_to_feed(&self) -> Option<Volume> {
        let is_connected = matches!(self.attachment, SessionConnectionState::Connected(_));
        let is_due = is_connected && self.catch_up.as_ref().is_some_and(|it| !it.is_reading);
        is_due.then(|| self.shared.config.get().window())
    }

    fn catch_up_after(&mut self, pause: Duration, ctx: &mut Context<Self>) {
        self.catch_up
            .take_if(|it| it.deferred.is_empty() && !it.is_reading);
        let is_connected = matches!(self.attachment, SessionConnectionState::Connected(_));
        let Some(state) = (self.catch_up.as_mut()).filter(|it| is_connected && !it.has_timer)
        else {
            return;
        };
        state.has_timer = true;
        ctx.run_later(pause, |act, ctx| {
            if let Some(state) = &mut act.catch_up {
                state.has_timer = false;
            }
            act.catch_up(ctx);
            if act.window_to_feed().is_some() {
                // Asks for an acknowledgement again if the last one was partial.
                act.send_retained(Vec::new(), ctx);
            }
        });
    }

    fn read_log(
        &mut self,
        read: impl Future<Output = Result<LogPage, StoreError>> + 'static,
        limit: Volume,
        ctx: &mut Context<Self>,
    ) {
        self.set_reading(true);
        ctx.spawn(
            wrap_future(read).map(move |page, act: &mut Self, ctx| match page {
                Ok(page) => act.send_page(page, limit, ctx),
                Err(error) => {
                    tracing::debug!(%error, "cannot read stored messages for a client that is behind; retrying");
                    ctx.run_later(RETRY_INTERVAL, |act, ctx| {
                        act.set_reading(false);
                        act.catch_up(ctx);
                    });
                }
            }),
        );
    }

    fn set_reading(&mut self, is_reading: bool) {
        if let Some(state) = &mut self.catch_up {
            state.is_reading = is_reading;
        }
    }

    /// Drops the page if the client has left meanwhile. It is then read again.
    fn send_page(&mut self, page: LogPage, limit: Volume, ctx: &mut Context<Self>) {
        self.set_reading(false);
        let (before, is_due) = (self.deferred_bytes(), self.window_to_feed().is_some());
        let Some(state) = self.catch_up.as_mut().filter(|_| is_due) else {
            return;
        };
        let read = &self.shared.metrics.catch_up_messages;
        read.add(page.messages() as u64);
        let batch = state.deferred.take_page(page, limit);
        self.send_deferred(batch, before, ctx);
        self.catch_up(ctx);
    }

    /// `before` is what the deferred stanzas took until `batch` was removed from them.
    fn send_deferred(
        &mut self,
        mut batch: Vec<SessionDelivery>,
        before: usize,
        ctx: &mut Context<Self>,
    ) {
        if let Some(key) = self.session.key() {
            for delivery in batch.iter_mut().filter(|it| it.stanza.to.is_none()) {
                delivery.stanza.to = Some(key.jid.clone());
            }
        }
        let needed = self.deferred_bytes() + total_bytes(&batch);
        self.budget.resize(before, needed);
        self.deliver(batch, ctx);
    }
}
