//! Resource binding (RFC 6120 §7).

use std::time::Instant;

use bytes::Bytes;
use rookery_stanza::{
    BareJid, Condition, IqType, Jid, Stanza, StanzaError, StanzaParseError, StanzaType,
    StreamCondition, ns,
};
use rookery_xml::Element;

use super::{StreamNegotiation, StreamNegotiationState};
use crate::effect::{BindOptions, StreamEffect};
use crate::failure::StreamFailure;
use crate::limit::StreamLimitKind;

impl StreamNegotiation {
    /// Handles a stanza from a client that has not bound a resource. Only bind requests and
    /// pre-login requests such as registration are allowed (RFC 6120 §4.3.5, §7.1). `element` is
    /// the parsed form of `bytes`.
    pub(super) fn stanza_before_binding(
        &mut self,
        bytes: Bytes,
        element: &Element,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        let Some(stream) = &self.stream else {
            return self.fail(StreamCondition::NotAuthorized.into(), now, effects);
        };
        let stanza = match Stanza::parse(bytes, &stream.namespaces, self.framing.limits()) {
            Ok(stanza) => stanza,
            Err(StanzaParseError::Stanza(fault)) => {
                return self.pre_auth_fault(*fault, element, now, effects);
            }
            Err(refused) => return self.fail(refused.into(), now, effects),
        };
        let Some(account) = &self.account else {
            return self.before_login(stanza, now, effects);
        };
        let to_server = is_for_server(&stanza, account, &stream.host);
        match (stanza.kind, element.child("bind", ns::BIND)) {
            (StanzaType::Iq(IqType::Set | IqType::Get), Some(bind)) if to_server => {
                self.bind(stanza, bind, now, effects);
            }
            _ => self.fail(StreamCondition::NotAuthorized.into(), now, effects),
        }
    }

    /// Whether a bound client requests another resource. That is not allowed (§7.6.2.2), because a stream has only
    /// one (§7.1).
    pub(super) fn is_second_bind_request(&self, stanza: &Stanza) -> bool {
        let (Some(stream), Some(account)) = (&self.stream, &self.account) else {
            return false;
        };
        stanza.kind == StanzaType::Iq(IqType::Set)
            && self.is_bound()
            && stanza.has("bind", ns::BIND)
            && is_for_server(stanza, account, &stream.host)
    }

    fn bind(
        &mut self,
        mut request: Stanza,
        bind: &Element,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        // Drop the `from` that the client claimed, so that the reply goes back to the client (RFC 6120 §8.1.1.1).
        request.from = None;
        self.bind_attempts = self.bind_attempts.saturating_add(1);
        if u32::from(self.bind_attempts) > 1 + self.config.bind_retries {
            // The client has used up its bind retries (RFC 6120 §7.7.3).
            return self.fail(
                StreamFailure::exceeded(StreamLimitKind::BindRetries, "too many requests to bind"),
                now,
                effects,
            );
        }
        if request.kind != StanzaType::Iq(IqType::Set) {
            return Self::refuse(&request, &Condition::BadRequest.into(), effects);
        }
        let client = self.sasl2_state.as_ref().and_then(|one| one.grants.client);
        effects.push(StreamEffect::Bind(BindOptions {
            resource: requested_resource(bind),
            client,
            bind2: None,
        }));
        self.state = StreamNegotiationState::Binding(Box::new(request));
    }

    /// Sends the bound JID to the client (§7.6.1, §7.7.1).
    pub(super) fn bound(
        &mut self,
        jid: &Jid,
        outcomes: Vec<Element>,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        if matches!(self.state, StreamNegotiationState::AwaitingInlineResult) {
            return self.complete_sasl2(Some((jid, outcomes)), now, effects);
        }
        let StreamNegotiationState::Binding(request) = &self.state else {
            return;
        };
        let jid = Element::new("jid", ns::BIND).with_text(jid.as_str());
        let bind = Element::new("bind", ns::BIND).with_child(jid);
        Self::send(&request.result_reply(Some(bind)), effects);
        self.state = StreamNegotiationState::Bound;
        self.since = now;
        self.sasl2_state = None;
    }

    /// Reports a failed bind to the client (§7.6.2, §7.7.2).
    pub(super) fn bind_refused(
        &mut self,
        error: &StanzaError,
        now: Instant,
        effects: &mut Vec<StreamEffect>,
    ) {
        if matches!(self.state, StreamNegotiationState::AwaitingInlineResult) {
            return self.complete_sasl2(None, now, effects);
        }
        let StreamNegotiationState::Binding(request) = &self.state else {
            return;
        };
        Self::refuse(request, error, effects);
        self.state = StreamNegotiationState::Features;
    }

    /// Answers a request with an error.
    pub(super) fn refuse(request: &Stanza, error: &StanzaError, effects: &mut Vec<StreamEffect>) {
        if let Some(reply) = request.error_reply(error) {
            Self::send(&reply, effects);
        }
    }
}

/// Whether the stanza is addressed to the server or to the client's account.
fn is_for_server(stanza: &Stanza, account: &BareJid, host: &str) -> bool {
    is_for_host(stanza, host) || stanza.to.as_ref() == Some(account.as_jid())
}

/// Whether the stanza is addressed to the server.
pub(super) fn is_for_host(stanza: &Stanza, host: &str) -> bool {
    let to = stanza.to.as_ref();
    to.is_none_or(|to| to.is_bare() && to.as_str() == host)
}

/// The requested resource. An empty `<resource/>` leaves the choice to the server (§7.7.2.1).
fn requested_resource(bind: &Element) -> Option<String> {
    let resource = bind.child("resource", ns::BIND)?;
    Some(resource.text().into_owned()).filter(|text| !text.is_empty())
}
