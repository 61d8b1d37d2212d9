//! Handles messages that another node did not process, because it is down or no longer owns their account.

use rookery_accounts::{self as account, AccountInput, InputSourceAndPermit};
use rookery_delivery::{
    AccountToSessionMessage, BatchRejectReason, ClientStanza, PeerEnvelope, PeerMessage,
    RoutedPayload, SessionKey, SessionToAccountMessage,
};
use rookery_stanza::{BareJid, Condition, IqType, Jid, Stanza, StanzaType};

use super::AccountToNodeRouter;
use crate::metrics::StaleRouteAction;

impl AccountToNodeRouter<'_> {
    /// Converts a returned peer message back into local inputs.
    pub(super) fn inputs_of(
        &mut self,
        envelope: PeerEnvelope,
    ) -> Vec<(BareJid, AccountInput, InputSourceAndPermit)> {
        let is_counted = matches!(
            &envelope.message,
            PeerMessage::FromSession(_, SessionToAccountMessage::Submit(_))
        );
        let permit = match envelope.permit {
            Some(permit) if is_counted => Some(permit.leave_route()),
            permit => permit,
        };
        let cause = InputSourceAndPermit::from(permit);
        let all = |to: Vec<Jid>, input: &dyn Fn(Jid) -> AccountInput| {
            let input = |to: Jid| (to.bare(), input(to), cause.clone());
            to.into_iter().map(input).collect()
        };
        let (key, from_session) = match envelope.message {
            PeerMessage::Stanzas(RoutedPayload::One(stanza, ingress)) => {
                let to = stanza.to.iter().cloned().collect();
                return all(to, &|_| AccountInput::Received(stanza.clone(), ingress));
            }
            PeerMessage::Stanzas(RoutedPayload::Many(stanza, to)) => {
                return all(to, &|to| {
                    AccountInput::Received(stanza.clone().with_to(to), None)
                });
            }
            PeerMessage::Stanzas(RoutedPayload::Probe(from, to)) => {
                return all(to, &|_| AccountInput::Probed { from: from.clone() });
            }
            PeerMessage::FromSession(key, from_session) => (key, from_session),
            PeerMessage::CloseAccount(account, reason) => {
                if let Some(remote) = &mut self.local.remote {
                    remote.closing.push((account, reason));
                }
                return Vec::new();
            }
            PeerMessage::ToSession(key, AccountToSessionMessage::Deliver(batch)) => {
                let why = BatchRejectReason::Gone;
                let (account, session) = (key.jid.bare(), key.id);
                let input = AccountInput::Refused {
                    session,
                    why,
                    batch,
                };
                return vec![(account, input, cause)];
            }
            // Other messages are not resent. Either they are generated again for the account's next
            // node, or their recipient no longer exists.
            _ => return Vec::new(),
        };
        let account = key.jid.bare();
        if let SessionToAccountMessage::Submit(batch) = from_session {
            let sent = |ClientStanza { stanza, ingress }| AccountInput::Sent {
                session: key.clone(),
                stanza,
                ingress,
            };
            let sent = batch.into_iter().map(sent);
            return sent
                .map(|input| (account.clone(), input, cause.clone()))
                .collect();
        }
        let input = input_of(key, from_session);
        Vec::from_iter(input.map(|input| (account, input, cause)))
    }

    /// Adds delay stamps (XEP-0203) to the unstored messages in a peer message that is being resent
    /// because its target node is down.
    pub(super) fn stamp_resent_messages(&self, envelope: &mut PeerEnvelope) {
        let now = self.local.clock.now().into_std();
        let age = (envelope.permit.as_ref()).map_or(0, |it| (now - it.since()).as_millis());
        let received = (self.local.now).saturating_sub(age.try_into().unwrap_or(u64::MAX));
        match &mut envelope.message {
            PeerMessage::Stanzas(RoutedPayload::One(stanza, _)) => {
                account::stamp_resent_message(stanza, received);
            }
            PeerMessage::FromSession(_, SessionToAccountMessage::Submit(batch)) => {
                for sent in batch {
                    account::stamp_resent_message(&mut sent.stanza, received);
                }
            }
            _ => {}
        }
    }

    /// Bounces the IQ requests in a peer message whose node is down. They are not resent, because they may have been
    /// executed.
    pub(super) fn bounce_requests(&mut self, mut envelope: PeerEnvelope) -> Option<PeerEnvelope> {
        let permit = envelope.permit.clone();
        let error = Condition::RemoteServerTimeout;
        match &mut envelope.message {
            PeerMessage::Stanzas(RoutedPayload::One(stanza, _)) if is_request(stanza) => {
                self.local
                    .metrics
                    .stale
                    .of(StaleRouteAction::Bounced)
                    .increment();
                self.local
                    .dispatcher
                    .bounce(stanza, &error.into(), permit.as_ref());
                None
            }
            PeerMessage::FromSession(session, SessionToAccountMessage::Submit(batch)) => {
                let services = &self.local.env.services;
                let is_request = |sent: &mut ClientStanza| !services.may_resend(&sent.stanza);
                let requests: Vec<ClientStanza> = batch.extract_if(.., is_request).collect();
                let session = session.clone();
                for ClientStanza { stanza, ingress } in requests {
                    self.local
                        .metrics
                        .stale
                        .of(StaleRouteAction::Bounced)
                        .increment();
                    let session = session.clone();
                    let input = AccountInput::Sent {
                        session,
                        stanza,
                        ingress,
                    };
                    self.local.refuse(input, error, permit.as_ref());
                }
                Some(envelope)
            }
            _ => Some(envelope),
        }
    }
}

/// Converts a remote session's message into an event for its account. `None` for a batch of
/// stanzas, which the caller splits, and for a report of the session's queue size.
pub(super) fn input_of(
    key: SessionKey,
    from_session: SessionToAccountMessage,
) -> Option<AccountInput> {
    let session = key.id;
    Some(match from_session {
        SessionToAccountMessage::Bind(terms) => {
            let resource = key.jid.resource().unwrap_or_default().to_owned();
            AccountInput::Bind(account::ResourceBindRequest {
                is_rechecked: false,
                session,
                random: resource.clone(),
                resource: Some(resource),
                params: terms,
            })
        }
        SessionToAccountMessage::Unbind(undelivered) => AccountInput::Unbound {
            session: key,
            undelivered,
        },
        SessionToAccountMessage::Confirmed(rows) => AccountInput::Confirmed { session, rows },
        SessionToAccountMessage::Detached(waiting) => AccountInput::Detached { session, waiting },
        SessionToAccountMessage::Connected(state) => AccountInput::Connected(session, state),
        SessionToAccountMessage::Suspend => AccountInput::Suspend(session),
        SessionToAccountMessage::Refused(why, batch) => AccountInput::Refused {
            session,
            why,
            batch,
        },
        SessionToAccountMessage::Submit(_) | SessionToAccountMessage::Queued(_) => return None,
    })
}

/// Counts the matching stanzas in a peer message, once for each recipient.
pub(super) fn count(message: &PeerMessage, is_such: impl Fn(&Stanza) -> bool) -> u64 {
    let count = match message {
        PeerMessage::Stanzas(RoutedPayload::One(stanza, _)) => usize::from(is_such(stanza)),
        PeerMessage::Stanzas(RoutedPayload::Many(stanza, to)) if is_such(stanza) => to.len(),
        PeerMessage::FromSession(_, SessionToAccountMessage::Submit(batch)) => {
            batch.iter().filter(|sent| is_such(&sent.stanza)).count()
        }
        PeerMessage::ToSession(_, AccountToSessionMessage::Deliver(batch)) => {
            let stanzas = batch.iter().map(|delivery| &delivery.stanza);
            stanzas.filter(|stanza| is_such(stanza)).count()
        }
        _ => 0,
    };
    u64::try_from(count).unwrap_or(u64::MAX)
}

fn is_request(stanza: &Stanza) -> bool {
    matches!(stanza.kind, StanzaType::Iq(IqType::Get | IqType::Set))
}
