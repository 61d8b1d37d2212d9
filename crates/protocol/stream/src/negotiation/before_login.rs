//! IQ requests before authentication, for in-band registration (XEP-0077).
//!
//! One stream may register many accounts. The registration feature limits accounts and attempts per address.

use std::time::{Duration, Instant};

use rookery_stanza::{InvalidStanza, IqType, Stanza, StanzaError, StanzaType, StreamCondition};
use rookery_xml::Element;

use super::binding::is_for_host;
use super::{StreamNegotiation, StreamNegotiationState};
use crate::effect::{StreamEffect, UnauthenticatedIq};

/// How much a registration request extends the login timeout, so that the user has time to fill in
/// the form (XEP-0077 §3.1).
const FORM_TIME_EXTENSION: Duration = Duration::from_secs(180);

/// How many times registration requests may extend the login timeout without creating an account. The cap keeps an
/// unauthenticated client from holding a connection forever.
const MAX_FORM_EXTENSIONS: u8 = 10;

impl StreamNegotiation {
    /// Handles a stanza from an unauthenticated client. Only IQ requests such as in-band registration are allowed; any
    /// other stanza violates RFC 6120 §4.3.5.
    pub(super) fn before_login(
        &mut self,
        mut request: Stanza,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        // Ignore the client's `from` (RFC 6120 §8.1.2.1). The Conversations app sets it to the account being
        // registered.
        request.from = None;
        let Some((is_set, payload)) = self.parse_pre_auth_request(&request) else {
            return self.fail(StreamCondition::NotAuthorized.into(), now, effects);
        };
        effects.push(StreamEffect::BeforeLogin(UnauthenticatedIq {
            is_set,
            payload,
        }));
        self.state = StreamNegotiationState::AwaitingReply(Box::new(request));
    }

    /// Handles an invalid stanza from an unauthenticated client. If it is a request that is allowed before login, such
    /// as registration, it gets a stanza error (RFC 6120 §8.3) and may be retried.
    pub(super) fn pre_auth_fault(
        &mut self,
        fault: InvalidStanza,
        element: &Element,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        let InvalidStanza { mut stanza, error } = fault;
        let mut payloads = element.children();
        let is_told = self.account.is_none()
            && stanza.is_request()
            && self.accepts_pre_auth_request(&stanza)
            && payloads.any(|payload| self.answers_before_login(payload.namespace()));
        if !is_told {
            return self.fail(StreamCondition::NotAuthorized.into(), now, effects);
        }
        stanza.from = None;
        Self::refuse(&stanza, &error, effects);
    }

    /// Sends the reply to the pending IQ request of an unauthenticated client.
    pub(super) fn on_pre_auth_reply(
        &mut self,
        answer: Result<Option<Element>, StanzaError>,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        let StreamNegotiationState::AwaitingReply(request) = &self.state else {
            return;
        };
        let has_made = request.kind == StanzaType::Iq(IqType::Set) && answer.is_ok();
        match answer {
            Ok(payload) => Self::send(&request.result_reply(payload), effects),
            Err(error) => Self::refuse(request, &error, effects),
        }
        self.state = StreamNegotiationState::Features;
        self.framing.reset_byte_count();
        if has_made {
            self.pre_auth_requests = 0;
        }
        if self.pre_auth_requests < MAX_FORM_EXTENSIONS {
            self.pre_auth_requests += 1;
            self.since = now.checked_add(FORM_TIME_EXTENSION).unwrap_or(now);
        }
    }

    /// Parses an IQ request from an unauthenticated client into `(is_set, payload)`. `None` if the
    /// request is not allowed at this point.
    fn parse_pre_auth_request(&self, request: &Stanza) -> Option<(bool, Element)> {
        let is_set = match request.kind {
            StanzaType::Iq(IqType::Set) => true,
            StanzaType::Iq(IqType::Get) => false,
            _ => return None,
        };
        let [payload] = request.names() else {
            return None;
        };
        if !self.accepts_pre_auth_request(request)
            || !self.answers_before_login(payload.namespace())
        {
            return None;
        }
        let payload = request.children().ok()?.into_iter().next()?;
        Some((is_set, payload))
    }

    /// Whether a request is addressed to the host and arrives outside a SASL exchange.
    fn accepts_pre_auth_request(&self, request: &Stanza) -> bool {
        let host = self.host().unwrap_or_default();
        matches!(self.state, StreamNegotiationState::Features) && is_for_host(request, host)
    }

    /// Whether the stream's host answers IQ requests of this namespace before authentication.
    fn answers_before_login(&self, namespace: &str) -> bool {
        let (host, tls) = (self.host().unwrap_or_default(), self.tls());
        self.service.answers_before_login(host, namespace, tls)
    }
}
