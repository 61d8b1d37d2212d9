//! XEP-0401: Ad-hoc Account Invitation Generation.
//!
//! A user creates a link for a future contact. A subscription request with the link's token is approved
//! automatically and answered with a request in return (XEP-0379). If the host allows it, the invitee can also
//! register an account with the token (XEP-0445, `registration/invited.rs`).

mod command;
mod records;
#[cfg(test)]
mod tests;

use rookery_extension::{
    AccountView, Feature, Order, PresenceEvent, Registry, SessionEvents, Spec, Standard,
    StateUpdate, Status,
};
use rookery_lifecycle::Settings;
use rookery_stanza::{BareJid, PresenceType, Stanza};
use rookery_storage::records::AccountRecords;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::command::InviteCommand;
pub(crate) use self::records::Invitee;
use self::records::{Invitations, InvitedBy};
use crate::ConfigError;

/// The element that holds a token (XEP-0379 §3.4).
pub(crate) const PREAUTH: &str = "preauth";
/// The namespace of `<preauth/>`.
pub(crate) const NAMESPACE: &str = "urn:xmpp:pars:0";

/// `[features.invitations]`: invitation links that users create (XEP-0401). Whether invitees may register an
/// account is set per host, by `invitations` in `[[host]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct Config {
    /// Days until an invitation expires.
    pub days: u32,
    /// Maximum number of open invitations per account.
    pub per_account: usize,
}

/// Creates and redeems invitations.
#[derive(Debug)]
pub struct AccountInvitations {
    settings: Settings<crate::Config>,
    records: AccountRecords,
}

/// Approves subscription requests that have a token, and subscribes new accounts to their inviters.
struct InvitationEvents(AccountRecords);

// === impl Config ===

impl Default for Config {
    fn default() -> Self {
        Self {
            days: 7,
            per_account: 50,
        }
    }
}

impl Config {
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        if !(1..=3650).contains(&self.days) {
            let text = "must be from 1 to 3650";
            return Err(ConfigError::new("invitations.days", text));
        }
        ConfigError::at_least_one("invitations.per_account", self.per_account)
    }
}

// === impl AccountInvitations ===

impl AccountInvitations {
    pub(crate) fn new(settings: &Settings<crate::Config>, records: &AccountRecords) -> Self {
        Self {
            settings: settings.clone(),
            records: records.clone(),
        }
    }
}

impl Feature for AccountInvitations {
    fn spec(&self) -> Spec {
        Spec {
            name: "invitations",
            source: "crates/features/src/invitations",
            standards: &[
                Standard {
                    document: "XEP-0401",
                    title: "Ad-hoc Account Invitation Generation",
                    version: "0.6.0",
                    status: Status::Partial,
                    note: "Users can invite contacts. There is no command to create accounts for others; operators do that.",
                },
                Standard {
                    document: "XEP-0379",
                    title: "Pre-Authenticated Roster Subscription",
                    version: "0.3.3",
                    status: Status::Complete,
                    note: "The server redeems the tokens that it issued. Clients can still use their own.",
                },
            ],
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.account_data::<Invitations>();
        registry.account_data::<InvitedBy>();
        registry.session_events(InvitationEvents(self.records.clone()));
        registry.command(InviteCommand(*self));
    }
}

// === impl InvitationEvents ===

impl InvitationEvents {
    fn forget_inviter(&self, account: AccountView<'_>) -> Vec<Order> {
        vec![
            Order::Keep(StateUpdate::new(None::<InvitedBy>)),
            Order::Store(self.0.update(account.jid, vec![InvitedBy::removal()])),
        ]
    }
}

impl SessionEvents for InvitationEvents {
    /// Redeems a token, which is valid for one contact (XEP-0379 §3.5).
    fn requested(&self, request: &Stanza, account: AccountView<'_>) -> Option<Vec<Order>> {
        let preauth = request.child(PREAUTH, NAMESPACE).ok()??;
        let open = account.kept.get::<Invitations>()?;
        let invitation = open.find(preauth.attribute("token")?, account.now)?;
        Some(vec![
            Order::Keep(StateUpdate::new(open.without(invitation))),
            Order::Store(self.0.update(account.jid, vec![invitation.removal()])),
        ])
    }

    /// Sends a new account's subscription request to its inviter at initial presence (XEP-0401 §5.3.2).
    fn presence(&self, event: PresenceEvent<'_>, account: AccountView<'_>) -> Vec<Order> {
        let Some(InvitedBy { inviter, token }) = account.kept.get().filter(|_| event.initial)
        else {
            return Vec::new();
        };
        let mut request = Stanza::presence(PresenceType::Subscribe)
            .with_from(account.jid.to_jid())
            .with_to(inviter.to_jid());
        request.append(token.clone());
        let mut orders = self.forget_inviter(account);
        orders.push(Order::Send(request));
        orders
    }

    fn removed(&self, somebody: &BareJid, account: AccountView<'_>) -> Vec<Order> {
        match account.kept.get() {
            Some(InvitedBy { inviter, .. }) if inviter == somebody => self.forget_inviter(account),
            _ => Vec::new(),
        }
    }
}
