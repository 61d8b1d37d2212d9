//! SASL2 authentication (XEP-0388) with inline resumption and binding. No stream restart follows it.

use std::time::Instant;

use rookery_stanza::{BareJid, Jid, StreamCondition, ns};
use rookery_xml::Element;

use super::{StreamNegotiation, StreamNegotiationState};
use crate::effect::{BindOptions, SaslRequest, StreamEffect};
use crate::input::Sasl2SuccessDetails;
use crate::sasl::SaslCondition;
use crate::sasl2::{self, Bind2Request, Sasl2Authenticate, Sasl2ClientElement};

/// State of a SASL2 authentication, from `<authenticate/>` until a resource is bound.
#[derive(Debug, Default)]
pub(super) struct Sasl2State {
    /// The inline `<resume/>` request.
    resume: Option<Element>,
    /// The inline bind request.
    bind: Option<Bind2Request>,
    /// Whether the session starts as inactive (XEP-0352).
    inactive: bool,
    /// Results of the inline requests so far.
    outcomes: Vec<Element>,
    /// The SASL mechanism's final data, to be sent to the client in `<success/>`.
    data: Option<Vec<u8>>,
    /// Client id, resource and token from the authenticator.
    pub(super) grants: Sasl2SuccessDetails,
}

impl StreamNegotiation {
    /// Handles an element in the SASL2 namespace.
    pub(super) fn sasl2(
        &mut self,
        element: &Element,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        let from = self.stream.as_ref().and_then(|stream| stream.from.as_ref());
        let Some(request) = Sasl2ClientElement::read(element, from) else {
            return self.unsupported(now, effects);
        };
        // Refuse a second authentication (XEP-0388 §"Multiple Authentication"), and SASL2 without TLS (§"Security
        // Considerations").
        if self.account.is_some() || self.tls.is_none() {
            return self.fail(StreamCondition::NotAuthorized.into(), now, effects);
        }
        let request = match (request, self.awaits_sasl2_response()) {
            (Ok(Sasl2ClientElement::Authenticate(request)), false)
                if matches!(self.state, StreamNegotiationState::Features) =>
            {
                return self.authenticate_sasl2(*request, now, effects);
            }
            (Ok(Sasl2ClientElement::Response(data)), true) => SaslRequest::Response(data),
            (Ok(Sasl2ClientElement::Next(task)), true) => SaslRequest::Next(task),
            (Ok(Sasl2ClientElement::TaskData(payload)), true) => SaslRequest::TaskData(payload),
            (Ok(Sasl2ClientElement::Abort), true) => {
                self.excuse_auth_attempt();
                return self.abort_and_fail_sasl2(SaslCondition::Aborted, effects);
            }
            (Err(condition), true) => return self.abort_and_fail_sasl2(condition, effects),
            // A SASL2 element that is out of sequence ends the stream (XEP-0388
            // §"During Authentication").
            _ => return self.fail(StreamCondition::NotAuthorized.into(), now, effects),
        };
        self.state = StreamNegotiationState::Authenticating;
        effects.push(StreamEffect::Sasl(request));
    }

    /// Whether a SASL2 exchange is waiting for the client, who may then send only SASL2 elements.
    pub(super) fn awaits_sasl2_response(&self) -> bool {
        self.sasl2_state.is_some() && matches!(self.state, StreamNegotiationState::Challenged)
    }

    /// Handles `<authenticate/>`, which starts a SASL2 exchange.
    fn authenticate_sasl2(
        &mut self,
        request: Sasl2Authenticate,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        if let Err(failure) = self.count_auth_attempt() {
            return self.fail(failure, now, effects);
        }
        let Sasl2Authenticate {
            mechanism,
            initial,
            sasl2_options: wishes,
            resume,
            bind,
        } = request;
        if !self.is_offered(&mechanism) {
            return self.abort_and_fail_sasl2(SaslCondition::InvalidMechanism, effects);
        }
        match initial {
            Ok(initial) => {
                self.sasl2_state = Some(Box::new(Sasl2State {
                    resume,
                    bind,
                    ..Sasl2State::default()
                }));
                self.state = StreamNegotiationState::Authenticating;
                effects.push(StreamEffect::Sasl(SaslRequest::Start {
                    mechanism,
                    initial,
                    sasl2_options: Some(Box::new(wishes)),
                }));
            }
            Err(condition) => self.abort_and_fail_sasl2(condition, effects),
        }
    }

    /// Aborts the SASL2 exchange and sends `<failure/>`, after an invalid request or the client's
    /// `<abort/>` (XEP-0388 §"Aborting").
    fn abort_and_fail_sasl2(&mut self, condition: SaslCondition, effects: &mut Vec<StreamEffect>) {
        self.abort_exchange(effects);
        self.send_sasl2_failure(condition, None, effects);
    }

    /// Sends `<failure/>` and returns to the state before authentication (§"Failure").
    pub(super) fn send_sasl2_failure(
        &mut self,
        condition: SaslCondition,
        text: Option<&str>,
        effects: &mut Vec<StreamEffect>,
    ) {
        self.sasl2_state = None;
        self.state = StreamNegotiationState::Features;
        effects.push(StreamEffect::Send(sasl2::failure(condition, text)));
    }

    /// Records a successful SASL2 authentication without sending `<success/>` yet.
    ///
    /// `<success/>` carries the results of inline binding or resumption. Those run only after the connection has moved
    /// to the worker thread of the account's actor.
    pub(super) fn record_sasl2_success(
        &mut self,
        data: Option<Vec<u8>>,
        account: BareJid,
        grants: Sasl2SuccessDetails,
        effects: &mut Vec<StreamEffect>,
    ) {
        if let Some(extended) = &mut self.sasl2_state {
            extended.data = data;
            extended.grants = grants;
        }
        effects.push(StreamEffect::Authenticated(account.clone()));
        self.account = Some(account);
        self.offered = None;
        self.framing.set_limits(&self.config.limits(true));
        self.state = StreamNegotiationState::Authenticated;
    }

    /// Runs the inline requests: resumes a stream, or else binds a resource (XEP-0386 §"Performing the bind").
    pub(super) fn run_inline_requests(&mut self, now: Instant, effects: &mut Vec<StreamEffect>) {
        let Some(extended) = &mut self.sasl2_state else {
            self.state = StreamNegotiationState::Header;
            return;
        };
        match extended.resume.take() {
            Some(resume) => {
                effects.push(StreamEffect::Resume(resume));
                self.state = StreamNegotiationState::AwaitingInlineResult;
            }
            None => self.bind_inline(now, effects),
        }
    }

    /// Records a failed inline resumption and binds a resource instead (XEP-0198 §"Failed Resumption").
    pub(super) fn bind_after_failed_resume(
        &mut self,
        failed: &Element,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        if let Some(extended) = &mut self.sasl2_state {
            extended.outcomes.push(failed.clone());
        }
        self.bind_inline(now, effects);
    }

    fn bind_inline(&mut self, now: Instant, effects: &mut Vec<StreamEffect>) {
        let (Some(extended), Some(account)) = (&mut self.sasl2_state, &self.account) else {
            return;
        };
        let Some(bind) = extended.bind.take() else {
            return self.complete_sasl2(None, now, effects);
        };
        extended.inactive = bind.inactive;
        let grants = &mut extended.grants;
        let made = grants
            .resource
            .take()
            .unwrap_or_else(|| self.service.stream_id());
        effects.push(StreamEffect::Bind(BindOptions {
            resource: Some(bind.resource(account, made)),
            client: grants.client,
            bind2: Some(bind.bind2),
        }));
        self.state = StreamNegotiationState::AwaitingInlineResult;
    }

    /// Sends `<success/>` and the stream features (§"Success"). If no resource was bound, the client receives a bare
    /// JID and can still bind as in RFC 6120.
    pub(super) fn complete_sasl2(
        &mut self,
        bound: Option<(&Jid, Vec<Element>)>,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        let enabled = |outcome: &Element| outcome.is("enabled", ns::STREAM_MANAGEMENT);
        let managed = bound
            .as_ref()
            .is_some_and(|(_, outcomes)| outcomes.iter().any(enabled));
        let (jid, outcome) = bound
            .map(|(jid, outcomes)| (jid, sasl2::bound(outcomes)))
            .unzip();
        let inactive = self.sasl2_state.as_ref().is_some_and(|one| one.inactive);
        self.send_success(jid, outcome, effects);
        self.state = match jid {
            Some(_) => StreamNegotiationState::Bound,
            None => StreamNegotiationState::Features,
        };
        self.since = now;
        self.send_features(managed, effects);
        if jid.is_some() && inactive {
            // XEP-0386: start the session as if the client had sent `<inactive/>` first.
            effects.push(StreamEffect::Nonza(Element::new(
                "inactive",
                ns::CLIENT_STATE,
            )));
        }
    }

    /// Completes an inline resumption. No features follow (XEP-0198 §"Inline Stream Resumption").
    pub(super) fn complete_sasl2_resumption(
        &mut self,
        jid: &Jid,
        resumed: &Element,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        self.send_success(Some(jid), Some(resumed.clone()), effects);
        self.state = StreamNegotiationState::Bound;
        self.since = now;
    }

    /// Sends `<success/>` and drops the SASL2 state. If no resource is bound yet, the client id is
    /// kept for the later bind.
    fn send_success(
        &mut self,
        jid: Option<&Jid>,
        outcome: Option<Element>,
        effects: &mut Vec<StreamEffect>,
    ) {
        let (Some(extended), Some(account)) = (self.sasl2_state.take(), &self.account) else {
            return;
        };
        let Sasl2State {
            data,
            mut outcomes,
            mut grants,
            ..
        } = *extended;
        outcomes.extend(outcome);
        let identity = jid.unwrap_or(account.as_jid());
        let success = sasl2::success(data.as_deref(), identity, grants.token.take(), outcomes);
        effects.push(StreamEffect::Send(success));
        if jid.is_none() && grants.client.is_some() {
            self.sasl2_state = Some(Box::new(Sasl2State {
                grants,
                ..Sasl2State::default()
            }));
        }
    }
}
