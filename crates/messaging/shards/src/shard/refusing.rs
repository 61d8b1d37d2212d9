//! Refuses or drops the inputs that an account cannot handle.

use rookery_accounts::{AccountEffect, AccountInput};
use rookery_delivery::FlowControlPermit;
use rookery_stanza::{BareJid, Condition, PresenceType, StanzaType};

use super::WorkerLocalAccounts;
use crate::metrics::RoutingOutcome;

impl WorkerLocalAccounts {
    /// Refuses an input with an error to its sender.
    pub(super) fn refuse(
        &mut self,
        input: AccountInput,
        condition: Condition,
        permit: Option<&FlowControlPermit>,
    ) {
        let error = || condition.into();
        match input {
            AccountInput::Sent {
                session, stanza, ..
            } => {
                if let StanzaType::Message(_) = stanza.kind {
                    self.metrics.count_accepted();
                }
                let (account, stanza) = (session.jid.bare(), stanza.with_from(session.jid));
                if self
                    .slots
                    .of(&account)
                    .is_some_and(|it| it.awaits_registrations())
                {
                    // The session may have no port yet, and a failed delivery would count as its end.
                    return self.dispatcher.bounce(&stanza, &error(), permit);
                }
                // Send the error straight to the session, bypassing the account's queue, which is full.
                let returned = AccountEffect::Return(session.id, stanza, Box::new(error()));
                self.perform(&account, returned, permit);
            }
            AccountInput::Received(stanza, _) => {
                // A host's notice of a revocation or deletion must take effect even so. The store has the change.
                let is_notice = stanza.kind == StanzaType::Presence(PresenceType::Unsubscribed)
                    && (stanza.from.as_ref())
                        .is_some_and(|it| self.env.hosts.get(it.as_str()).is_some());
                if let Some(to) = stanza.to.as_ref().filter(|_| is_notice) {
                    self.mark_stale(&to.bare());
                }
                self.dispatcher.bounce(&stanza, &error(), permit);
            }
            AccountInput::Bind(bind) => {
                self.bound(None, bind.session, Err(Box::new(error())), permit);
            }
            _ => {}
        }
    }

    /// Drops an input that has no effect on an account without sessions (RFC 6121 §8.5.2.2).
    pub(super) fn drop_for_absent(
        &mut self,
        account: &BareJid,
        input: AccountInput,
        permit: Option<&FlowControlPermit>,
    ) {
        match input {
            AccountInput::Received(stanza, _) => {
                self.dispatcher.send(
                    AccountEffect::Settled(stanza.kind, RoutingOutcome::Dropped),
                    None,
                );
            }
            AccountInput::Probed { from } => {
                self.store.queue_existence_check(account, from, &self.env);
            }
            // The account is not loaded and does not know this session; the node that bound it may
            // have crashed. Free the session's resource anyway.
            AccountInput::Unbound { session, .. } => {
                self.perform(account, AccountEffect::Forget(session.id), permit);
            }
            _ => {}
        }
    }
}
