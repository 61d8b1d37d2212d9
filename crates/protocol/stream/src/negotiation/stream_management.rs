//! Stream Management (XEP-0198) before a resource is bound.
//!
//! A bound client's elements go to its session, in order with the stanzas.

use std::time::Instant;

use rookery_stanza::{Condition, Jid, ns};
use rookery_xml::Element;

use super::{StreamNegotiation, StreamNegotiationState};
use crate::effect::StreamEffect;
use crate::failure::StreamFailure;
use crate::limit::StreamLimitKind;

/// Recognises `<r/>` as clients write it. Most send one after each message, so it should not need the parser.
pub(super) fn is_usual_ack_request(element: &[u8]) -> bool {
    element == b"<r xmlns='urn:xmpp:sm:3'/>" || element == br#"<r xmlns="urn:xmpp:sm:3"/>"#
}

impl StreamNegotiation {
    /// Handles a stream management element. Before binding, only `<resume/>` is allowed (§3, §5).
    pub(super) fn stream_management(
        &mut self,
        element: Element,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        match element.name() {
            "enable" | "resume" | "r" | "a" if self.is_bound() => {
                effects.push(StreamEffect::Nonza(element));
            }
            "resume"
                if self.account.is_some()
                    && matches!(self.state, StreamNegotiationState::Features) =>
            {
                self.resume(element, now, effects);
            }
            "enable" | "resume" | "r" | "a" => effects.push(StreamEffect::Send(out_of_order())),
            _ => self.unsupported(now, effects),
        }
    }

    /// Handles `<resume/>`. It counts as a bind attempt (RFC 6120 §7.7.3), because it also yields a bound resource.
    fn resume(&mut self, request: Element, now: Instant, effects: &mut Vec<StreamEffect>) {
        self.bind_attempts = self.bind_attempts.saturating_add(1);
        if u32::from(self.bind_attempts) > 1 + self.config.bind_retries {
            return self.fail(
                StreamFailure::exceeded(StreamLimitKind::BindRetries, "too many requests to bind"),
                now,
                effects,
            );
        }
        effects.push(StreamEffect::Resume(request));
        self.state = StreamNegotiationState::Resuming;
    }

    /// Completes a successful resumption (§5).
    pub(super) fn resumed(
        &mut self,
        jid: &Jid,
        reply: &Element,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        if matches!(self.state, StreamNegotiationState::AwaitingInlineResult) {
            return self.complete_sasl2_resumption(jid, reply, now, effects);
        }
        if matches!(self.state, StreamNegotiationState::Resuming) {
            effects.push(StreamEffect::Send(reply.to_bytes(ns::CLIENT)));
            self.state = StreamNegotiationState::Bound;
            self.since = now;
        }
    }

    /// Reports a failed resumption. The client may bind a resource instead (§5).
    pub(super) fn resume_refused(
        &mut self,
        reply: &Element,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        if matches!(self.state, StreamNegotiationState::AwaitingInlineResult) {
            return self.bind_after_failed_resume(reply, now, effects);
        }
        if matches!(self.state, StreamNegotiationState::Resuming) {
            effects.push(StreamEffect::Send(reply.to_bytes(ns::CLIENT)));
            self.state = StreamNegotiationState::Features;
        }
    }
}

/// Serialises `<failed/>` with `unexpected-request` (§3, §6).
fn out_of_order() -> bytes::Bytes {
    let condition = Element::new(Condition::UnexpectedRequest.as_str(), ns::STANZA_ERRORS);
    let failed = Element::new("failed", ns::STREAM_MANAGEMENT).with_child(condition);
    failed.to_bytes(ns::CLIENT)
}
