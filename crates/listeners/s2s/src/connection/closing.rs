//! Timers and shutdown of an s2s connection.

use std::time::Duration;

use rookery_stanza::StreamCondition;
use tokio::time::Instant;

use super::S2sConnection;
use crate::metrics::S2sConnectOutcome;
use crate::outbound::{OutboundStreamOutcome, RESPONSE_TIMEOUT, StreamSendHalf};
use crate::received::SETTLE_POLL_INTERVAL;
use crate::stream::S2sStreamEffect;

/// How long a closing stream waits for the remote server to acknowledge our stanzas.
const FINAL_ACK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the remote server has to close its side of the stream, after we have closed ours.
const PEER_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a closing stream waits for all received stanzas to be delivered, stored or bounced.
const FINAL_PROCESSING_WAIT: Duration = Duration::from_millis(500);

// === impl S2sConnection ===

impl S2sConnection {
    /// Schedules the stream to close once the peer has acknowledged everything sent to it.
    pub(super) fn schedule_close(&mut self) {
        self.withdraw_offer();
        self.close_by = Some(self.context.clock.now() + FINAL_ACK_TIMEOUT);
    }

    /// Closes the stream if a scheduled close is due, or detaches the stream from an outbound queue
    /// that no longer needs it. Returns true if either happened.
    pub(super) fn close_if_due(&mut self, effects: &mut Vec<S2sStreamEffect>) -> bool {
        if let Some(outbound) = self
            .outbound
            .take_if(|it| it.should_release_route(&self.stream))
        {
            self.peer_acked_count = outbound.acknowledged_count();
            outbound.finish(OutboundStreamOutcome::Closed);
            if self.stream.is_outbound() {
                self.close_gracefully(effects);
            }
            return true;
        }
        let is_read = self
            .outbound
            .as_ref()
            .is_none_or(StreamSendHalf::is_all_acknowledged);
        // Try to acknowledge all received stanzas before closing. Otherwise Prosody bounces the
        // unacknowledged ones, and its MUC rooms then kick our users.
        let now = self.context.clock.now();
        let is_acknowledged =
            |by| by + FINAL_PROCESSING_WAIT <= now + FINAL_ACK_TIMEOUT || self.inbound.is_settled();
        let is_due = |by: Instant| is_read && is_acknowledged(by) || by <= now;
        let leaves = !self.is_closing && self.close_by.is_some_and(is_due);
        if leaves {
            self.close_gracefully(effects);
        }
        leaves
    }

    /// Closes the stream gracefully. Without stream management, stanzas that the peer has already sent are still read.
    pub(super) fn close_gracefully(&mut self, effects: &mut Vec<S2sStreamEffect>) {
        let now = self.context.clock.now();
        (self.is_closing, self.close_by) = (true, Some(now));
        if let Some(outbound) = self.outbound.take() {
            outbound.finish(OutboundStreamOutcome::Closed);
        }
        let hears_more =
            self.receives_stanzas() && self.stream.is_open() && !self.inbound.has_stream_management;
        if hears_more {
            if self.stream.close(effects) {
                self.deadline = Some(now + PEER_CLOSE_TIMEOUT);
            }
        } else if self.stream.is_outbound() {
            self.stream.finish(effects);
        } else {
            let shutdown = StreamCondition::SystemShutdown.into();
            self.stream.fail(&shutdown, effects);
        }
    }

    /// The time at which the connection will have been idle long enough to be closed.
    pub(super) fn idle_at(&self) -> Instant {
        let idle = Duration::from_secs(self.context.settings.get().idle_seconds);
        let wrote = self
            .outbound
            .as_ref()
            .map(|outbound| outbound.last_write_at);
        let last = wrote.map_or(self.inbound.last_stanza_at, |wrote| {
            wrote.max(self.inbound.last_stanza_at)
        });
        // Inbound streams wait twice as long, so that the server that opened a stream is the one to close it.
        last + if self.stream.is_outbound() {
            idle
        } else {
            idle * 2
        }
    }

    /// When the connection's timer must next fire: for a timeout, for a keepalive, or to check
    /// whether received stanzas can be acknowledged.
    pub(super) fn next_timer(&self) -> Instant {
        let now = self.context.clock.now();
        if self.inbound.has_ack_request() || self.close_by.is_some() && !self.inbound.is_settled() {
            return now + SETTLE_POLL_INTERVAL;
        }
        let keepalive = Duration::from_secs(self.config.keepalive_seconds.max(1));
        let outbound = self
            .outbound
            .as_ref()
            .and_then(StreamSendHalf::response_deadline);
        let hold = self
            .outbound
            .as_ref()
            .filter(|_| self.socket.is_fully_flushed());
        let due = [
            hold.and_then(StreamSendHalf::held_until),
            self.deadline,
            self.close_by.filter(|_| !self.is_closing),
            outbound,
        ];
        let due = due.into_iter().flatten().min();
        let idle = Some(self.idle_at()).filter(|at| *at > now);
        let next = due.or(idle).unwrap_or(now + keepalive);
        next.min(now + keepalive)
    }

    pub(super) fn handle_timer(&mut self, effects: &mut Vec<S2sStreamEffect>) {
        let now = self.context.clock.now();
        let is_stuck =
            !self.socket.is_fully_flushed() && self.last_write_progress + RESPONSE_TIMEOUT <= now;
        let is_read = self
            .outbound
            .as_ref()
            .is_none_or(StreamSendHalf::is_all_acknowledged);
        if let Some(outbound) = self
            .outbound
            .as_mut()
            .filter(|it| it.is_dialback_overdue(now))
        {
            outbound.abandon_dialback(&mut self.stream);
        }
        if is_stuck
            || self
                .outbound
                .as_ref()
                .is_some_and(|it| it.is_response_overdue(now))
        {
            self.log_failure("the peer stopped reading or acknowledging");
            self.has_ended = true;
        } else if self.deadline.is_some_and(|deadline| deadline <= now) {
            let late = StreamCondition::ConnectionTimeout.into();
            self.stream.fail(&late, effects);
        } else if self.inbound.has_ack_request()
            || self.deadline.or(self.close_by).is_some()
            || !self.socket.is_fully_flushed()
        {
            // Send no keepalive: the connection is about to write an ack or other data, or to
            // close.
        } else if self.idle_at() <= now && is_read && self.close_by.is_none() {
            self.schedule_close();
        } else {
            // RFC 6120 §4.6.1: a whitespace keepalive detects a dead peer.
            effects.push(S2sStreamEffect::Send(b" ".to_vec()));
        }
    }

    /// Cleans up after the stream has closed or its connection has broken.
    pub(super) async fn end(mut self) -> S2sConnectOutcome {
        self.withdraw_offer();
        // Drop the channel for send requests. If an outbound queue has just chosen this stream, its
        // request then fails at once, and it looks for another stream.
        self.send_requests = None;
        let is_over = self.final_bytes.is_some();
        if !is_over && self.inbound.has_stream_management {
            crate::received::checked(&self.inbound.received).await;
        }
        if let Some(mut outbound) = self.outbound.take() {
            outbound.abandon_dialback(&mut self.stream);
            let is_missed = self.stream.is_outbound() && self.stream.is_bidirectional() && !is_over;
            outbound.record_stream_end(is_over, is_missed && self.inbound.expects_more_stanzas());
            if let Some(error) = self.stream.peer_error() {
                outbound.handle_stream_error(error);
            }
            outbound.finish(OutboundStreamOutcome::NoProgress);
        }
        if self.stream.is_abandoned() && !self.is_closing {
            self.log_failure("the peer disconnected without authenticating");
        }
        let outcome = if self.stream.is_open() {
            S2sConnectOutcome::Open
        } else {
            S2sConnectOutcome::Refused
        };
        if let Some(last) = self.final_bytes.take() {
            let acknowledgement = self.inbound.finish().await.unwrap_or_default();
            self.socket.queue_write(acknowledgement.as_bytes());
            self.socket.queue_write(&last);
        } else if !self.inbound.has_stream_management {
            // Route the buffered stanzas now. Without stream management the peer will not resend
            // them, so they would be lost.
            self.inbound.finish().await;
        }
        self.inbound.record_stream_end(&self.stream, is_over);
        if is_over {
            self.socket.end().await;
        }
        outcome
    }
}
