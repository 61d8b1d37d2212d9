//! XEP-0401: Ad-hoc Account Invitation Generation.
//!
//! A user gets a link for somebody who shall become a contact. Whoever asks for a subscription with its token is approved at
//! once, and asked in return (XEP-0379). Where the host allows it, he may make his account with it, too (XEP-0445,
//! `registration/invited.rs`).

mod command;
mod records;
#[cfg(test)]
mod tests;

use rookery_extension::{
    AccountView, Feature, Keep, Order, PresenceEvent, Registry, SessionEvents, Spec, Standard,
    Status,
};
use rookery_lifecycle::Settings;
use rookery_stanza::{BareJid, PresenceType, Stanza};
use rookery_storage::records::AccountRecords;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::command::Invite;
pub(crate) use self::records::NewContact;
use self::records::{Invitations, InvitedBy};
use crate::ConfigError;

/// The element that holds a token (XEP-0379 §3.4).
pub(crate) const PREAUTH: &str = "preauth";
/// Its namespace.
pub(crate) const NAMESPACE: &str = "urn:xmpp:pars:0";

/// `[features.invitations]`: how users invite others (XEP-0401). Whether somebody who is invited may make an account is said for
/// each host, by `invitations` in its `[[host]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct Config {
    /// For how many days an invitation can be used.
    pub days: u32,
    /// The most invitations of one account that can be used at the same time.
    pub per_account: usize,
}

/// Makes invitations, and knows them again.
#[derive(Debug)]
pub struct AccountInvitations {
    settings: Settings<crate::Config>,
    records: AccountRecords,
}

/// Approves who has a token, and introduces newcomers to whoever invited them.
struct Introductions(AccountRecords);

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
                    note: "Users invite contacts. Accounts for others are made by operators, not by a command.",
                },
                Standard {
                    document: "XEP-0379",
                    title: "Pre-Authenticated Roster Subscription",
                    version: "0.3.3",
                    status: Status::Complete,
                    note: "The server knows the tokens of invitations that it made; clients may go on with their own.",
                },
            ],
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.account_data::<Invitations>();
        registry.account_data::<InvitedBy>();
        registry.session_events(Introductions(self.records.clone()));
        registry.command(Invite(*self));
    }
}

// === impl Introductions ===

impl Introductions {
    fn forget_inviter(&self, account: AccountView<'_>) -> Vec<Order> {
        vec![
            Order::Keep(Keep::new(None::<InvitedBy>)),
            Order::Store(self.0.update(account.jid, vec![InvitedBy::removal()])),
        ]
    }
}

impl SessionEvents for Introductions {
    /// XEP-0379 §3.5: a token is good for one contact.
    fn requested(&self, request: &Stanza, account: AccountView<'_>) -> Option<Vec<Order>> {
        let preauth = request.child(PREAUTH, NAMESPACE).ok()??;
        let open = account.kept.get::<Invitations>()?;
        let invitation = open.find(preauth.attribute("token")?, account.now)?;
        Some(vec![
            Order::Keep(Keep::new(open.without(invitation))),
            Order::Store(self.0.update(account.jid, vec![invitation.removal()])),
        ])
    }

    /// XEP-0401 §5.3.2: a newcomer becomes a contact of whoever invited him.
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
