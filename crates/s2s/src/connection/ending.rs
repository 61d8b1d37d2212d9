//! When a stream with another server ends, and how.

use std::time::Duration;

use rookery_stanza::StreamCondition;
use tokio::time::Instant;

use super::Connection;
use crate::metrics::Attempt;
use crate::received::SETTLING;
use crate::sending::{End, PATIENCE, Sending};
use crate::stream::Effect;

/// How long the other server may take until it has read what was sent to it, when the stream is to end, and to end its side then.
const LAST_READING: Duration = Duration::from_secs(5);
const LAST_WORDS: Duration = Duration::from_secs(5);

/// How long a stream that is to end waits for a moment when everything that it has brought is settled.
const LAST_TAKING: Duration = Duration::from_millis(500);

// === impl Connection ===

impl Connection {
    /// Has the stream end when the other server has read what was sent to it.
    pub(super) fn leave_soon(&mut self) {
        self.withdraw();
        self.leaves = Some(self.world.clock.now() + LAST_READING);
    }

    /// Does so if that is the case, and gives back a way that the stream is not to carry any more. Whether something was done.
    pub(super) fn leave_if_due(&mut self, effects: &mut Vec<Effect>) -> bool {
        if let Some(sending) = self.sending.take_if(|it| it.is_dismissed(&self.stream)) {
            self.read = sending.read();
            sending.finish(End::Over);
            if self.stream.is_ours() {
                self.leave(effects);
            }
            return true;
        }
        let is_read = self.sending.as_ref().is_none_or(Sending::is_read);
        // Prosody bounces what is unacknowledged when a stream ends, and its rooms remove the recipients.
        let now = self.world.clock.now();
        let is_acknowledged =
            |by| by + LAST_TAKING <= now + LAST_READING || self.taking.is_settled();
        let is_due = |by: Instant| is_read && is_acknowledged(by) || by <= now;
        let leaves = !self.has_left && self.leaves.is_some_and(is_due);
        if leaves {
            self.leave(effects);
        }
        leaves
    }

    /// Ends the stream in order. Who cannot hear what was taken may say to the end what it has sent already.
    pub(super) fn leave(&mut self, effects: &mut Vec<Effect>) {
        let now = self.world.clock.now();
        (self.has_left, self.leaves) = (true, Some(now));
        if let Some(sending) = self.sending.take() {
            sending.finish(End::Over);
        }
        let hears_more = self.takes_stanzas() && self.stream.is_open() && !self.taking.is_managed;
        if hears_more {
            if self.stream.close(effects) {
                self.deadline = Some(now + LAST_WORDS);
            }
        } else if self.stream.is_ours() {
            self.stream.finish(effects);
        } else {
            let shutdown = StreamCondition::SystemShutdown.into();
            self.stream.fail(&shutdown, effects);
        }
    }

    /// When nothing will have been sent for too long.
    pub(super) fn idle_at(&self) -> Instant {
        let idle = Duration::from_secs(self.world.settings.get().idle_seconds);
        let wrote = self.sending.as_ref().map(|sending| sending.wrote);
        let last = wrote.map_or(self.taking.heard, |wrote| wrote.max(self.taking.heard));
        // Whoever has opened the stream ends it.
        last + if self.stream.is_ours() {
            idle
        } else {
            idle * 2
        }
    }

    /// When something is due though nothing happens.
    pub(super) fn next_look(&self) -> Instant {
        let now = self.world.clock.now();
        if self.taking.is_asked() || self.leaves.is_some() && !self.taking.is_settled() {
            return now + SETTLING;
        }
        let keepalive = Duration::from_secs(self.config.keepalive_seconds.max(1));
        let sending = self.sending.as_ref().and_then(Sending::due);
        let hold = self.sending.as_ref().filter(|_| self.line.is_quiet());
        let due = [
            hold.and_then(Sending::held_until),
            self.deadline,
            self.leaves.filter(|_| !self.has_left),
            sending,
        ];
        let due = due.into_iter().flatten().min();
        let idle = Some(self.idle_at()).filter(|at| *at > now);
        let next = due.or(idle).unwrap_or(now + keepalive);
        next.min(now + keepalive)
    }

    pub(super) fn look(&mut self, effects: &mut Vec<Effect>) {
        let now = self.world.clock.now();
        let is_stuck = !self.line.is_quiet() && self.took + PATIENCE <= now;
        let is_read = self.sending.as_ref().is_none_or(Sending::is_read);
        if let Some(sending) = self.sending.as_mut().filter(|it| it.is_doubted(now)) {
            sending.give_up(&mut self.stream);
        }
        if is_stuck || self.sending.as_ref().is_some_and(|it| it.is_late(now)) {
            self.log_failure("the peer stopped reading or acknowledging");
            self.has_ended = true;
        } else if self.deadline.is_some_and(|deadline| deadline <= now) {
            let late = StreamCondition::ConnectionTimeout.into();
            self.stream.fail(&late, effects);
        } else if self.taking.is_asked()
            || self.deadline.or(self.leaves).is_some()
            || !self.line.is_quiet()
        {
            // What is settled is told in any case.
        } else if self.idle_at() <= now && is_read && self.leaves.is_none() {
            self.leave_soon();
        } else {
            // §4.6.1: whoever is there no more is found out.
            effects.push(Effect::Send(b" ".to_vec()));
        }
    }

    /// The stream has ended, or its connection has broken.
    pub(super) async fn end(mut self) -> Attempt {
        self.withdraw();
        // Whoever has just asked this stream to carry stanzas looks for another one at once.
        self.orders = None;
        let is_over = self.last.is_some();
        if let Some(mut sending) = self.sending.take() {
            sending.give_up(&mut self.stream);
            let is_missed = self.stream.is_ours() && self.stream.is_two_way() && !is_over;
            sending.broken(is_over, is_missed && self.taking.expects());
            if let Some(error) = self.stream.peer_error() {
                sending.rejected(error);
            }
            sending.finish(End::Nothing);
        }
        if self.stream.is_abandoned() && !self.has_left {
            self.log_failure("the peer disconnected without authenticating");
        }
        let outcome = if self.stream.is_open() {
            Attempt::Open
        } else {
            Attempt::Refused
        };
        if let Some(last) = self.last.take() {
            let acknowledgement = self.taking.finish().await.unwrap_or_default();
            self.line.say(acknowledgement.as_bytes());
            self.line.say(&last);
        } else if !self.taking.is_managed {
            // The other server does not send again what was read.
            self.taking.finish().await;
        }
        self.taking.left(&self.stream, is_over);
        if is_over {
            self.line.end().await;
        }
        outcome
    }
}
