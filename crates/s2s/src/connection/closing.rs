//! Timers and shutdown of an s2s connection.

use std::time::Duration;

use rookery_stanza::StreamCondition;
use tokio::time::Instant;

use super::Connection;
use crate::metrics::Attempt;
use crate::outbound::{End, OutboundHalf, RESPONSE_TIMEOUT};
use crate::received::SETTLE_POLL_INTERVAL;
use crate::stream::Effect;

/// When closing: how long the peer has to acknowledge our stanzas, and then to close its side.
const FINAL_ACK_TIMEOUT: Duration = Duration::from_secs(5);
const PEER_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a closing stream waits for all received stanzas to be delivered, stored or bounced.
const FINAL_SETTLE_WAIT: Duration = Duration::from_millis(500);

// === impl Connection ===

impl Connection {
    /// Schedules the stream to close once the peer has acknowledged everything sent to it.
    pub(super) fn leave_soon(&mut self) {
        self.withdraw();
        self.leaves = Some(self.context.clock.now() + FINAL_ACK_TIMEOUT);
    }

    /// Closes the stream when its closing time has come, or stops sending if its outbound queue no longer needs it.
    /// Returns true if it did either.
    pub(super) fn leave_if_due(&mut self, effects: &mut Vec<Effect>) -> bool {
        if let Some(outbound) = self.outbound.take_if(|it| it.is_dismissed(&self.stream)) {
            self.read = outbound.read();
            outbound.finish(End::Over);
            if self.stream.is_ours() {
                self.leave(effects);
            }
            return true;
        }
        let is_read = self.outbound.as_ref().is_none_or(OutboundHalf::is_read);
        // Acknowledge all received stanzas before closing, if possible. Prosody bounces unacknowledged stanzas when a
        // stream ends, and its rooms then remove the recipients.
        let now = self.context.clock.now();
        let is_acknowledged =
            |by| by + FINAL_SETTLE_WAIT <= now + FINAL_ACK_TIMEOUT || self.inbound.is_settled();
        let is_due = |by: Instant| is_read && is_acknowledged(by) || by <= now;
        let leaves = !self.has_left && self.leaves.is_some_and(is_due);
        if leaves {
            self.leave(effects);
        }
        leaves
    }

    /// Closes the stream gracefully. Without stream management, stanzas that the peer has already sent are still read.
    pub(super) fn leave(&mut self, effects: &mut Vec<Effect>) {
        let now = self.context.clock.now();
        (self.has_left, self.leaves) = (true, Some(now));
        if let Some(outbound) = self.outbound.take() {
            outbound.finish(End::Over);
        }
        let hears_more = self.takes_stanzas() && self.stream.is_open() && !self.inbound.is_managed;
        if hears_more {
            if self.stream.close(effects) {
                self.deadline = Some(now + PEER_CLOSE_TIMEOUT);
            }
        } else if self.stream.is_ours() {
            self.stream.finish(effects);
        } else {
            let shutdown = StreamCondition::SystemShutdown.into();
            self.stream.fail(&shutdown, effects);
        }
    }

    /// When the idle timeout expires.
    pub(super) fn idle_at(&self) -> Instant {
        let idle = Duration::from_secs(self.context.settings.get().idle_seconds);
        let wrote = self.outbound.as_ref().map(|outbound| outbound.wrote);
        let last = wrote.map_or(self.inbound.heard, |wrote| wrote.max(self.inbound.heard));
        // Inbound streams wait twice as long, so that the server that opened a stream is the one to close it.
        last + if self.stream.is_ours() {
            idle
        } else {
            idle * 2
        }
    }

    /// The earliest time at which a timeout, a keepalive or a poll of this connection is due.
    pub(super) fn next_timer(&self) -> Instant {
        let now = self.context.clock.now();
        if self.inbound.is_asked() || self.leaves.is_some() && !self.inbound.is_settled() {
            return now + SETTLE_POLL_INTERVAL;
        }
        let keepalive = Duration::from_secs(self.config.keepalive_seconds.max(1));
        let outbound = self.outbound.as_ref().and_then(OutboundHalf::due);
        let hold = self.outbound.as_ref().filter(|_| self.socket.is_quiet());
        let due = [
            hold.and_then(OutboundHalf::held_until),
            self.deadline,
            self.leaves.filter(|_| !self.has_left),
            outbound,
        ];
        let due = due.into_iter().flatten().min();
        let idle = Some(self.idle_at()).filter(|at| *at > now);
        let next = due.or(idle).unwrap_or(now + keepalive);
        next.min(now + keepalive)
    }

    pub(super) fn handle_timer(&mut self, effects: &mut Vec<Effect>) {
        let now = self.context.clock.now();
        let is_stuck = !self.socket.is_quiet() && self.took + RESPONSE_TIMEOUT <= now;
        let is_read = self.outbound.as_ref().is_none_or(OutboundHalf::is_read);
        if let Some(outbound) = self.outbound.as_mut().filter(|it| it.is_doubted(now)) {
            outbound.give_up(&mut self.stream);
        }
        if is_stuck || self.outbound.as_ref().is_some_and(|it| it.is_late(now)) {
            self.log_failure("the peer stopped reading or acknowledging");
            self.has_ended = true;
        } else if self.deadline.is_some_and(|deadline| deadline <= now) {
            let late = StreamCondition::ConnectionTimeout.into();
            self.stream.fail(&late, effects);
        } else if self.inbound.is_asked()
            || self.deadline.or(self.leaves).is_some()
            || !self.socket.is_quiet()
        {
            // The connection is about to send an ack, to close or to write anyway, so it needs no keepalive.
        } else if self.idle_at() <= now && is_read && self.leaves.is_none() {
            self.leave_soon();
        } else {
            // RFC 6120 §4.6.1: a whitespace keepalive detects a dead peer.
            effects.push(Effect::Send(b" ".to_vec()));
        }
    }

    /// Cleans up after the stream has closed or its connection has broken.
    pub(super) async fn end(mut self) -> Attempt {
        self.withdraw();
        // Close the request channel, so that a route task that has just picked this stream looks for another at once.
        self.orders = None;
        let is_over = self.last.is_some();
        if let Some(mut outbound) = self.outbound.take() {
            outbound.give_up(&mut self.stream);
            let is_missed = self.stream.is_ours() && self.stream.is_bidirectional() && !is_over;
            outbound.broken(is_over, is_missed && self.inbound.expects());
            if let Some(error) = self.stream.peer_error() {
                outbound.rejected(error);
            }
            outbound.finish(End::Nothing);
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
            let acknowledgement = self.inbound.finish().await.unwrap_or_default();
            self.socket.queue_write(acknowledgement.as_bytes());
            self.socket.queue_write(&last);
        } else if !self.inbound.is_managed {
            // Without stream management, the peer will not resend the stanzas already read, so dispatch them now.
            self.inbound.finish().await;
        }
        self.inbound.left(&self.stream, is_over);
        if is_over {
            self.socket.end().await;
        }
        outcome
    }
}
