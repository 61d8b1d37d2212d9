//! First contacts: limits how many strangers an account contacts, and filters what it gets from strangers.

mod allowance;
mod correspondents;
mod incoming;
mod outgoing;
mod stanzas;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_auth::AccountManager;
use rookery_extension::{
    AccountView, Feature, FeatureAction, FeatureRegistry, FeatureSpec, SessionEventHandler,
    StrangerPolicy, StrangerRefusal, VirtualHosts,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::{
    BareJid, Condition, IqType, Jid, MessageType, Stanza, StanzaError, StanzaErrorType, StanzaType,
};
use rookery_storage::Subscription;
use rookery_telemetry::Counter;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::allowance::{FirstContacts, SenderTable};
use self::correspondents::Correspondents;
use crate::{FeatureDependencies, FeaturesConfig};

/// The kind of the records that name the addresses outside its subscriptions that an account has written to.
pub const CORRESPONDENT_KIND: &str = "correspondent";

/// `[features.strangers]`: messages from users of other servers who are not in the account's roster, share no presence
/// or room with it, and have not been written to by it. `abuse.contacts.strangers` also covers local users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct StrangersConfig {
    /// Whether to accept or refuse messages from strangers. Subscription requests are always allowed.
    pub messages: StrangerMessagePolicy,
}

/// Policy for messages from strangers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StrangerMessagePolicy {
    /// Deliver the messages.
    #[default]
    Accept,
    /// Bounce the messages with `policy-violation`.
    Refuse,
}

/// Applies `[abuse.contacts]`, `[features.strangers]`, the block lists and the forbidden phrases.
#[derive(Clone, Debug)]
pub(crate) struct StrangerFilter {
    settings: ReloadableSettings<FeaturesConfig>,
    accounts: AccountManager,
    senders: Arc<Mutex<SenderTable>>,
    refused: Counter,
    limited: Counter,
}

impl StrangerFilter {
    pub(crate) fn new(
        settings: &ReloadableSettings<FeaturesConfig>,
        parts: &FeatureDependencies,
    ) -> Self {
        Self {
            settings: settings.clone(),
            accounts: parts.accounts.clone(),
            senders: Arc::default(),
            refused: parts.metrics.counter(
                "strangers_messages_refused_total",
                "Messages, invitations, contact requests and presence from strangers that were not delivered.",
            ),
            limited: parts.metrics.counter(
                "first_contacts_refused_total",
                "Stanzas of local accounts that were refused by `abuse.contacts.first_contacts` or a block list.",
            ),
        }
    }

    /// Whether an address must receive local users' messages: its host publishes it, or it gets their reports.
    fn is_open_address(&self, jid: &Jid, hosts: &VirtualHosts) -> bool {
        let settings = self.settings.get();
        is_published(jid, hosts) || settings.reports.forward_to.iter().any(|it| names(it, jid))
    }

    /// Whether `sender` speaks for the host of `user`, as an administrator or from an open address.
    fn is_staff_of(&self, sender: &Jid, user: &Jid, hosts: &VirtualHosts) -> bool {
        sender.domain() == user.domain()
            && (self.accounts.is_administrator(&sender.bare())
                || self.is_open_address(sender, hosts))
    }

    fn refuses_remote_strangers(&self) -> bool {
        self.settings.get().strangers.messages == StrangerMessagePolicy::Refuse
    }
}

impl Feature for StrangerFilter {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "strangers",
            source: file!(),
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.account_data::<Correspondents>();
        registry.account_data::<FirstContacts>();
        registry.session_events((*self).clone());
        registry.stranger_policy(*self);
    }
}

impl SessionEventHandler for StrangerFilter {
    fn on_account_removed(
        &self,
        removed: &BareJid,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        Correspondents::forget(removed, account)
    }

    fn on_contact_removed(
        &self,
        contact: &BareJid,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        Correspondents::forget(contact, account)
    }
}

impl StrangerPolicy for StrangerFilter {
    fn sent(
        &self,
        stanza: &Stanza,
        hosts: &VirtualHosts,
        account: AccountView<'_>,
    ) -> Result<Vec<FeatureAction>, Box<StanzaError>> {
        let is_checked = match stanza.kind {
            StanzaType::Message(MessageType::Groupchat) => {
                stanza.to.as_ref().is_some_and(Jid::is_full)
            }
            StanzaType::Iq(kind) => kind == IqType::Set,
            kind => !kind.is_error(),
        };
        match &stanza.to {
            Some(to) if is_checked => self
                .check_sent(stanza, to, hosts, account)
                .inspect_err(|_| self.limited.increment()),
            _ => Ok(Vec::new()),
        }
    }

    fn received(
        &self,
        stanza: &mut Stanza,
        hosts: &VirtualHosts,
        account: AccountView<'_>,
    ) -> Result<Vec<FeatureAction>, StrangerRefusal> {
        if stanza.is_error() || matches!(stanza.kind, StanzaType::Iq(_)) {
            return Ok(Vec::new());
        }
        self.check_received(stanza, hosts, account)
            .inspect_err(|_| self.refused.increment())
    }
}

/// Whether an address is the account itself, or has a subscription with it. Unlike a roster entry, that needs consent.
fn is_contact(jid: &Jid, account: AccountView<'_>) -> bool {
    account.roster.subscription(jid) != Subscription::None || jid.bare_str() == account.jid.as_str()
}

/// Whether an address is one of its host's contact addresses (XEP-0157).
fn is_published(jid: &Jid, hosts: &VirtualHosts) -> bool {
    let contacts = hosts.get(jid.domain()).map(|it| &it.contacts.addresses);
    let uris = contacts.into_iter().flat_map(|it| it.values()).flatten();
    let mut published = uris.filter_map(|it| it.strip_prefix("xmpp:")?.split('?').next());
    published.any(|it| names(it, jid))
}

fn names(text: &str, jid: &Jid) -> bool {
    Jid::parse(text).is_ok_and(|it| it.bare_str() == jid.bare_str())
}

/// Whether an address is that of an account of this server.
fn is_local_account(jid: &Jid, hosts: &VirtualHosts) -> bool {
    jid.local().is_some() && hosts.get(jid.domain()).is_some()
}

/// Whether an address belongs to what the operator runs: a host itself, a room, another service or a component.
fn is_local_service(jid: &Jid, hosts: &VirtualHosts) -> bool {
    hosts.is_local_domain(jid.domain()) && !is_local_account(jid, hosts)
}

fn violation(text: &'static str) -> StanzaError {
    StanzaError::new(Condition::PolicyViolation).with_text(text)
}

fn too_many_first_contacts() -> StanzaError {
    violation("you have contacted too many new addresses; try again later")
        .with_type(StanzaErrorType::Wait)
}
