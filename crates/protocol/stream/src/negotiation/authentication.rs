//! SASL negotiation (RFC 6120 §6.4). The authenticator implements the mechanisms.

use std::time::Instant;

use rookery_stanza::{BareJid, StreamCondition};
use rookery_xml::Element;

use super::opening::names_account;
use super::{StreamNegotiation, StreamNegotiationState};
use crate::effect::{SaslRequest, StreamEffect};
use crate::failure::StreamFailure;
use crate::input::SaslReply;
use crate::limit::StreamLimitKind;
use crate::sasl::{self, SaslClientElement, SaslCondition, SaslInitialResponse};
use crate::sasl2;

/// Maximum attempts that do not count as retries: two for each SCRAM mechanism.
const MAX_EXCUSED_ATTEMPTS: u8 = 12;

impl StreamNegotiation {
    /// Handles an element in the SASL namespace.
    pub(super) fn sasl(
        &mut self,
        element: &Element,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        let Some(request) = SaslClientElement::read(element) else {
            return self.unsupported(now, effects);
        };
        if self.account.is_some() {
            // The client has already authenticated, and may not do so again (RFC 6120 §6.4.6).
            return self.fail(StreamCondition::NotAuthorized.into(), now, effects);
        }
        match request {
            Ok(SaslClientElement::Auth { mechanism, initial }) => {
                self.authenticate(mechanism, initial, now, effects);
            }
            Ok(SaslClientElement::Response(data))
                if matches!(self.state, StreamNegotiationState::Challenged) =>
            {
                self.state = StreamNegotiationState::Authenticating;
                effects.push(StreamEffect::Sasl(SaslRequest::Response(data)));
            }
            // There is no challenge to respond to.
            Ok(SaslClientElement::Response(_)) => {
                self.reject(SaslCondition::MalformedRequest, effects);
            }
            Ok(SaslClientElement::Abort) => {
                if matches!(self.state, StreamNegotiationState::Challenged) {
                    self.excuse_auth_attempt();
                }
                self.reject(SaslCondition::Aborted, effects);
            }
            Err(condition) => self.reject(condition, effects),
        }
    }

    /// Handles `<auth/>` (§6.4.2), which replaces any exchange in progress.
    fn authenticate(
        &mut self,
        mechanism: String,
        initial: SaslInitialResponse,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        if let Err(failure) = self.count_auth_attempt() {
            return self.fail(failure, now, effects);
        }
        if !self.is_offered(&mechanism) {
            // The client chose a mechanism that was not offered. Without TLS, answer
            // `encryption-required` (RFC 6120 §6.5.4), since TLS may enable it. Otherwise answer
            // `invalid-mechanism` (§6.5.7).
            let condition = match self.tls {
                None if !mechanism.is_empty() => SaslCondition::EncryptionRequired,
                _ => SaslCondition::InvalidMechanism,
            };
            return self.reject(condition, effects);
        }
        match initial {
            Ok(initial) => {
                self.state = StreamNegotiationState::Authenticating;
                effects.push(StreamEffect::Sasl(SaslRequest::Start {
                    mechanism,
                    initial,
                    sasl2_options: None,
                }));
            }
            Err(condition) => self.reject(condition, effects),
        }
    }

    /// Counts a SASL or SASL2 attempt, and fails if the retries are used up (§6.4.5).
    pub(super) fn count_auth_attempt(&mut self) -> Result<(), StreamFailure> {
        self.auth_attempts = self.auth_attempts.saturating_add(1);
        if u32::from(self.auth_attempts) > 1 + self.config.sasl_retries {
            return Err(StreamFailure::exceeded(
                StreamLimitKind::SaslRetries,
                "too many authentications",
            ));
        }
        Ok(())
    }

    /// Stops counting the current attempt, which has ended without guessing a credential.
    ///
    /// COMPAT: slixmpp 1.8 knows only the channel binding `tls-unique`. It tries all six SCRAM mechanisms before PLAIN.
    pub(super) fn excuse_auth_attempt(&mut self) {
        if self.excused_auth_attempts < MAX_EXCUSED_ATTEMPTS {
            self.excused_auth_attempts += 1;
            self.auth_attempts = self.auth_attempts.saturating_sub(1);
        }
    }

    /// Whether this mechanism was offered on this stream (§6.3.3).
    pub(super) fn is_offered(&self, mechanism: &str) -> bool {
        let offered = self.offered.as_ref();
        offered.is_some_and(|offered| offered.has(mechanism))
    }

    /// Handles the authenticator's reply.
    pub(super) fn authenticator_replied(
        &mut self,
        reply: SaslReply,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        if !matches!(self.state, StreamNegotiationState::Authenticating) {
            return;
        }
        // COMPAT: go-sendxmpp (go-xmpp) ends each element with a line feed. Discard that buffered
        // white space, which would otherwise end the stream during a SASL2 exchange (XEP-0388
        // §"During Authentication").
        self.framing.skip_whitespace();
        let extended = self.sasl2_state.is_some();
        match reply {
            SaslReply::Challenge(data) => {
                self.state = StreamNegotiationState::Challenged;
                let challenge = if extended {
                    sasl2::challenge
                } else {
                    sasl::challenge
                };
                effects.push(StreamEffect::Send(challenge(&data)));
            }
            SaslReply::Continue { data, task } => {
                self.state = StreamNegotiationState::Challenged;
                effects.push(StreamEffect::Send(sasl2::proceed(data.as_deref(), task)));
            }
            SaslReply::TaskData(payload) => {
                self.state = StreamNegotiationState::Challenged;
                effects.push(StreamEffect::Send(sasl2::task_data(payload)));
            }
            SaslReply::Success { data, jid, grants } if extended => {
                self.record_sasl2_success(data, jid, grants, effects);
            }
            SaslReply::Success { data, jid, .. } => {
                self.succeed(data.as_deref(), jid, now, effects);
            }
            SaslReply::Failure {
                condition,
                text,
                fatal,
                is_incompatible,
            } => {
                if is_incompatible {
                    self.excuse_auth_attempt();
                }
                if extended {
                    self.send_sasl2_failure(condition, text.as_deref(), effects);
                } else {
                    self.state = StreamNegotiationState::Features;
                    effects.push(StreamEffect::Send(sasl::failure(
                        condition,
                        text.as_deref(),
                    )));
                }
                if fatal {
                    self.fail(StreamCondition::PolicyViolation.into(), now, effects);
                }
            }
        }
    }

    /// Sends `<success/>` and expects a stream restart (§6.4.6).
    fn succeed(
        &mut self,
        data: Option<&[u8]>,
        account: BareJid,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        // The stream header's `from` must match the account. Check that only under TLS, because an attacker may have
        // altered an unencrypted header.
        let claimed = self.stream.as_ref().and_then(|stream| stream.from.as_ref());
        if self.tls.is_some() && claimed.is_some_and(|from| !names_account(from, &account)) {
            return self.fail(StreamCondition::InvalidFrom.into(), now, effects);
        }
        effects.push(StreamEffect::Send(sasl::success(data)));
        effects.push(StreamEffect::Authenticated(account.clone()));
        self.account = Some(account);
        self.forget_stream();
        self.state = StreamNegotiationState::Authenticated;
    }

    /// Aborts the SASL exchange and sends `<failure/>`, after an invalid request (RFC 6120 §6.4.5)
    /// or the client's `<abort/>` (§6.4.4).
    fn reject(&mut self, condition: SaslCondition, effects: &mut Vec<StreamEffect>) {
        self.abort_exchange(effects);
        effects.push(StreamEffect::Send(sasl::failure(condition, None)));
        self.state = StreamNegotiationState::Features;
    }

    /// If a SASL challenge is unanswered, tells the authenticator to abort the exchange.
    pub(super) fn abort_exchange(&mut self, effects: &mut Vec<StreamEffect>) {
        if matches!(self.state, StreamNegotiationState::Challenged) {
            effects.push(StreamEffect::Sasl(SaslRequest::Abort));
        }
    }
}
