//! The end of a stream (RFC 6120 §4.4, §4.6, §4.9).

use std::time::Instant;

use bytes::Bytes;
use rookery_stanza::{StreamCondition, StreamError};

use super::{StreamNegotiation, StreamNegotiationState};
use crate::effect::{StreamEffect, StreamEndReason};
use crate::failure::StreamFailure;

/// The end tag of the server's streams.
pub(super) const END: &[u8] = b"</stream:stream>";

impl StreamNegotiation {
    /// Ends the stream with an error (§4.9.1.1), sending the server's header first if necessary (§4.9.1.2). On a
    /// server shutdown, the client's remaining stanzas are still accepted (§4.4).
    pub(super) fn fail(
        &mut self,
        failure: StreamFailure,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        if self.is_ending() {
            return;
        }
        if matches!(self.state, StreamNegotiationState::Handshake) {
            return self.abandon(effects);
        }
        if self.stream.is_none() {
            self.send_default_header(effects);
        }
        let stops = failure.error.condition == StreamCondition::SystemShutdown;
        let mut out = failure.error.to_bytes().to_vec();
        out.extend_from_slice(END);
        effects.push(StreamEffect::Closing(failure.ending()));
        effects.push(StreamEffect::Send(out.into()));
        self.await_end(stops && self.is_bound(), now);
    }

    /// Ends the stream without an error. The client's remaining stanzas are still accepted (§4.4).
    pub(super) fn close(&mut self, now: Instant, effects: &mut Vec<StreamEffect>) {
        if self.is_ending() {
            return;
        }
        if matches!(self.state, StreamNegotiationState::Handshake) {
            return self.abandon(effects);
        }
        if self.stream.is_none() {
            self.send_default_header(effects);
        }
        let takes_stanzas = self.is_bound();
        effects.push(StreamEffect::Closing(StreamEndReason::Requested));
        effects.push(StreamEffect::Send(Bytes::from_static(END)));
        self.await_end(takes_stanzas, now);
    }

    /// Handles the client's `</stream:stream>`: closes the server's stream, and then the connection.
    pub(super) fn peer_closed(&mut self, effects: &mut Vec<StreamEffect>) {
        effects.push(StreamEffect::Closing(StreamEndReason::ByPeer));
        effects.push(StreamEffect::Send(Bytes::from_static(END)));
        self.disconnect(effects);
    }

    /// Handles a client's stream error: closes the server's stream and waits for the client's end tag (§4.9.1.1).
    pub(super) fn peer_failed(
        &mut self,
        error: StreamError,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        if !self.is_ending() {
            effects.push(StreamEffect::Closing(StreamEndReason::PeerError(error)));
            effects.push(StreamEffect::Send(Bytes::from_static(END)));
            self.await_end(false, now);
        }
    }

    /// Disconnects without a stream error, because the TLS handshake is incomplete (§5.4.3.2).
    fn abandon(&mut self, effects: &mut Vec<StreamEffect>) {
        effects.push(StreamEffect::Closing(StreamEndReason::NoTls));
        self.disconnect(effects);
    }

    /// Closes the connection.
    pub(super) fn disconnect(&mut self, effects: &mut Vec<StreamEffect>) {
        effects.push(StreamEffect::Disconnect);
        self.state = StreamNegotiationState::Closed;
    }

    fn await_end(&mut self, takes_stanzas: bool, now: Instant) {
        self.state = StreamNegotiationState::Closing {
            deadline: now.checked_add(self.config.close_timeout()).unwrap_or(now),
            takes_stanzas,
        };
    }

    /// Sends a keepalive or applies a timeout, if the deadline has passed.
    pub(super) fn tick(&mut self, now: Instant, effects: &mut Vec<StreamEffect>) {
        if self.deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        match self.state {
            // §4.6.1: a whitespace keepalive detects dead connections.
            StreamNegotiationState::Bound => {
                effects.push(StreamEffect::Send(Bytes::from_static(b" ")));
                self.since = now;
            }
            // The client did not close its stream in time, so disconnect (RFC 6120 §4.4, rule 3).
            StreamNegotiationState::Closing { .. } => self.disconnect(effects),
            StreamNegotiationState::Handshake => self.abandon(effects),
            _ => self.fail(StreamCondition::ConnectionTimeout.into(), now, effects),
        }
    }
}
