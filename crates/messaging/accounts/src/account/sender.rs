//! The origin of a stanza that the account sends: one of its sessions, or a privileged component (XEP-0356).

use std::sync::Arc;

use rookery_delivery::{SessionId, SessionKey};
use rookery_extension::{PRIVILEGE, wrap_privileged};
use rookery_stanza::{Jid, Stanza, StanzaDedupId, StanzaError};

use super::AccountInput;
use super::effect::{AccountEffect, AccountEffects};
use crate::labels::RoutingOutcome;

/// The origin of an outgoing stanza.
#[derive(Clone, Debug)]
pub(super) enum StanzaSender {
    Session(SessionId),
    /// A privileged component, with the wrapper in which it sent the stanza.
    Component(Arc<Stanza>),
}

impl StanzaSender {
    pub(super) fn session(&self) -> Option<SessionId> {
        match self {
            Self::Session(id) => Some(*id),
            Self::Component(_) => None,
        }
    }

    /// Sends the error for `stanza` straight to the sender, past the account's queue and inbound filters.
    pub(super) fn refuse(
        &self,
        stanza: Stanza,
        error: impl Into<StanzaError>,
        out: &mut AccountEffects,
    ) {
        match self {
            Self::Session(id) => {
                out.push(AccountEffect::Return(*id, stanza, Box::new(error.into())));
            }
            Self::Component(wrapper) => bounce_wrapper(Stanza::clone(wrapper), error, out),
        }
    }

    /// The input with which the account's next home sends `message` again.
    pub(super) fn redo(
        self,
        message: Stanza,
        ingress: StanzaDedupId,
        out: &mut AccountEffects,
    ) -> AccountInput {
        match (self, message.from.clone()) {
            (Self::Session(id), Some(jid)) => {
                // The next home will count this message as accepted again. Count it as forwarded here, so that the
                // metrics of accepted and finished messages still balance.
                out.settled(message.kind, RoutingOutcome::Node);
                AccountInput::Sent {
                    session: SessionKey { jid, id },
                    stanza: message,
                    ingress: Some(ingress),
                }
            }
            (Self::Session(_), None) => AccountInput::Received(message, Some(ingress)),
            (Self::Component(wrapper), _) => {
                // The message may be only one of the copies of a multicast.
                let mut wrapper = Arc::unwrap_or_clone(wrapper);
                wrapper.retain(|it| it.namespace() != PRIVILEGE);
                wrapper.append(wrap_privileged(&message));
                AccountInput::Received(wrapper, Some(ingress))
            }
        }
    }
}

/// Bounces a component's wrapper. The error for a message comes from the host, to which the component sent it.
pub(super) fn bounce_wrapper(
    mut wrapper: Stanza,
    error: impl Into<StanzaError>,
    out: &mut AccountEffects,
) {
    if !wrapper.is_request() {
        wrapper.to = wrapper.to.and_then(|to| Jid::parse(to.domain()).ok());
        // COMPAT: slixmpp would take an echoed `<privilege/>` for an announcement.
        wrapper.retain(|_| false);
    }
    out.bounce(wrapper, error);
}
