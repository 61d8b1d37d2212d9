//! XEP-0163: Personal Eventing Protocol.
//!
//! Each account has its own nodes, run by the `rookery_pubsub` engine. A published item goes once to the home of
//! each presence subscriber, which delivers it to the interested sessions (`notifications.rs`). A session that
//! comes online asks the homes of its contacts for their last published items.

mod bookmark_requests;
mod changes;
mod discovery;
mod keys;
mod notifications;
mod standards;
#[cfg(test)]
mod tests;

use std::future::ready;

use futures_util::FutureExt;
use rookery_extension::{
    AccountData, AccountView, Answer, Feature, IqContext, IqHandler, IqMethod, IqRequest, Order,
    Outcome, Registry, Relation, Scope, Spec,
};
use rookery_lifecycle::Settings;
use rookery_pubsub::{
    Change, Contacts, NodeLimits, Nodes, Notice, OWNER, OwnerRequest, PUBSUB, Profile, Request,
    Requester, Service, Work,
};
use rookery_stanza::{Jid, StanzaError};
use rookery_storage::records::AccountRecords;
use rookery_storage::{Datum, StoreError, Subscription};
use rookery_xml::Element;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) use self::changes::SideEffects;
use self::changes::{PepState, make};
use self::notifications::Notifications;
use self::standards::{FEATURES, PEP, STANDARDS};
use crate::chat_notifications::ChatSettings;
use crate::{ConfigError, bookmarks, vcard4};

/// Maximum number of affiliated or subscribed addresses per node.
const MAX_ADDRESSES_PER_NODE: usize = 10_000;

/// `[features.personal_eventing]`: data that accounts publish with PEP (XEP-0163), such as avatars, bookmarks and
/// encryption keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct Config {
    /// Maximum number of nodes per account.
    pub max_nodes: usize,
    /// Maximum number of items per node, and the value that `max` stands for. A further item replaces the oldest.
    pub max_items: u32,
    /// Maximum size of an item, in bytes. An encoded avatar is a third larger than its file.
    pub max_item_bytes: u32,
}

/// The PEP service of all accounts.
#[derive(Clone, Debug)]
pub struct PersonalEventing {
    records: AccountRecords,
    settings: Settings<crate::Config>,
    /// Number of PEP nodes that may be created beyond `max_nodes`. Nonzero only for nodes with encryption keys.
    reserved_nodes: usize,
}

/// The PEP nodes of an account.
#[derive(Debug, Default)]
pub(crate) struct OwnNodes(Nodes);

/// An account's roster, as the pubsub engine sees it.
struct RosterContacts<'a>(AccountView<'a>);

/// A request in the `pubsub` namespace.
struct PubsubRequest(Request);

/// A request in the `pubsub#owner` namespace.
struct PubsubOwnerRequest(OwnerRequest);

/// Handles `pubsub` requests.
struct PubsubHandler(PersonalEventing);

/// Handles `pubsub#owner` requests.
struct PubsubOwnerHandler(PersonalEventing);

// === impl Config ===

impl Default for Config {
    fn default() -> Self {
        Self {
            max_nodes: 500,
            max_items: 1000,
            max_item_bytes: 256 * 1024,
        }
    }
}

impl Config {
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        ConfigError::at_least_one("personal_eventing.max_nodes", self.max_nodes)?;
        ConfigError::at_least_one("personal_eventing.max_items", self.max_items as usize)?;
        ConfigError::at_least_one(
            "personal_eventing.max_item_bytes",
            self.max_item_bytes as usize,
        )
    }
}

// === impl OwnNodes ===

impl AccountData for OwnNodes {
    const KIND: &'static str = rookery_pubsub::NODES;

    fn read(records: &[Datum]) -> Result<Option<Self>, StoreError> {
        let mut nodes = Nodes::read(records)?;
        bookmarks::keep_private(&mut nodes);
        Ok((!nodes.is_empty()).then_some(Self(nodes)))
    }
}

/// Returns a copy of an account's PEP nodes.
fn nodes(account: AccountView<'_>) -> Nodes {
    let nodes = account.kept.get::<OwnNodes>();
    nodes
        .map(|OwnNodes(nodes)| nodes.clone())
        .unwrap_or_default()
}

// === impl RosterContacts ===

impl Contacts for RosterContacts<'_> {
    fn sees_presence(&self, jid: &Jid) -> bool {
        let Self(account) = self;
        let subscription = account.roster.subscription(jid);
        jid.bare_str() == account.jid.as_str()
            || matches!(subscription, Subscription::From | Subscription::Both)
    }

    fn is_in_group(&self, jid: &Jid, group: &str) -> bool {
        self.0.roster.is_in_group(Some(jid), group)
    }

    fn subscribed(&self) -> Vec<Jid> {
        let mut all = self.0.roster.subscribers();
        all.push(self.0.jid.to_jid());
        all
    }
}

// === impl PersonalEventing ===

impl PersonalEventing {
    pub(crate) fn new(settings: &Settings<crate::Config>, records: &AccountRecords) -> Self {
        Self {
            records: records.clone(),
            settings: settings.clone(),
            reserved_nodes: 0,
        }
    }

    fn most(&self) -> NodeLimits {
        let settings = self.settings.get();
        let config = &settings.personal_eventing;
        NodeLimits {
            items: config.max_items,
            item_bytes: config.max_item_bytes,
            nodes: config.max_nodes.saturating_add(self.reserved_nodes),
            people: MAX_ADDRESSES_PER_NODE,
        }
    }

    /// Calls the closure with a view of the account's PEP service.
    pub(crate) fn look<T>(
        &self,
        account: AccountView<'_>,
        look: impl FnOnce(Service<'_>) -> T,
    ) -> T {
        let fresh = fresh();
        look(Service {
            address: account.jid,
            profile: Profile::Personal,
            nodes: &nodes(account),
            contacts: &RosterContacts(account),
            most: &self.most(),
            now: account.now,
            fresh: &fresh,
        })
    }

    fn answer(
        &self,
        context: IqContext<'_>,
        decide: impl FnOnce(Service<'_>, &Requester<'_>) -> Result<Work, StanzaError>,
    ) -> Answer {
        let asker = asker(&context);
        match self.look(context.account, |service| decide(service, &asker)) {
            Err(error) => Answer::Now(Err(error)),
            Ok(Work::Answer(payload)) => Answer::Now(Ok(payload)),
            Ok(Work::Read(reading)) => {
                let records = self.records.clone();
                let read = async move { reading.perform(&records).await };
                // Block the account during the read, so that the reply does not include the same client's later
                // changes (RFC 6120 §10.1).
                if context.is_own() {
                    Answer::Ordered(read.map(Outcome::from).boxed())
                } else {
                    Answer::Later(read.boxed())
                }
            }
            Ok(Work::Change(change)) => {
                self.make(context.account, vec![*change], SideEffects::default())
            }
        }
    }

    /// Whether an account has the PEP node with this name.
    pub(crate) fn has(account: AccountView<'_>, node: &str) -> bool {
        nodes(account).get(node).is_some()
    }

    /// Whether a node exists and the sender may read it.
    pub(crate) fn admits(&self, node: &str, context: &IqContext<'_>) -> bool {
        let asker = asker(context);
        self.look(context.account, |service| service.admits(node, &asker))
    }

    /// Whether the sender may read the legacy copy of a node's item, such as the vcard-temp copy of a vCard4. If the
    /// node's items expire, only the owner may, because the copy would outlive them.
    pub(crate) fn admits_to_copy(&self, node: &str, context: &IqContext<'_>) -> bool {
        nodes(context.account).get(node).is_none_or(|it| {
            context.is_own() || (it.configuration.is_permanent() && self.admits(node, context))
        })
    }

    /// Applies these node changes atomically, and replies with the answer of the last.
    pub(crate) fn make(
        &self,
        account: AccountView<'_>,
        changes: Vec<Change>,
        besides: SideEffects,
    ) -> Answer {
        self.make_soon(account, ready(Ok(changes)), besides)
    }

    /// Applies PEP node changes that a future computes, for changes that depend on a store read.
    pub(crate) fn make_soon(
        &self,
        account: AccountView<'_>,
        changes: impl Future<Output = Result<Vec<Change>, StanzaError>> + Send + 'static,
        besides: SideEffects,
    ) -> Answer {
        let (records, mut kept) = (self.records.clone(), PepState::of(account));
        let account = account.jid.clone();
        let change =
            async move { make(&account, changes.await?, &records, &mut kept, besides).await };
        Answer::Ordered(
            change
                .map(|done| done.unwrap_or_else(|it| Err(it).into()))
                .boxed(),
        )
    }
}

fn send(Notice { stanza, to }: Notice) -> Order {
    Order::SendToMany(stanza, to)
}

fn asker<'a>(context: &IqContext<'a>) -> Requester<'a> {
    Requester {
        jid: context.from,
        is_account: context.is_own(),
        creates: context.is_own(),
    }
}

/// Generates a random id.
fn fresh() -> String {
    let mut bytes = [0; 12];
    // If no random bytes are available, ids repeat. That affects only publishers that supply no item id.
    getrandom::fill(&mut bytes).unwrap_or_default();
    data_encoding::HEXLOWER.encode(&bytes)
}

impl Feature for PersonalEventing {
    fn spec(&self) -> Spec {
        Spec {
            name: "personal_eventing",
            source: "crates/features/src/personal_eventing",
            standards: STANDARDS,
            // COMPAT: some clients look for PEP support in the host's disco#info, not the account's (XEP-0223 §6).
            host_identities: PEP,
            host_features: &["http://jabber.org/protocol/pubsub#publish-options"],
            account_identities: PEP,
            account_features: FEATURES,
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.account_data::<OwnNodes>();
        registry.account_data::<ChatSettings>();
        registry.account_nodes(self.as_ref().clone());
        registry.session_events(Notifications(self.as_ref().clone()));
        registry.filter(notifications::NotifyFilter);
        registry.iq(PubsubOwnerHandler(self.as_ref().clone()));
        registry.iq(PubsubHandler(*self));
    }
}

/// Accepts any sender, because each node has its own access model. A missing account looks like one without nodes.
const SCOPE: Scope = Scope {
    host: false,
    account: Some(Relation::Stranger),
};

impl IqHandler for PubsubHandler {
    type Request = PubsubRequest;
    const SCOPE: Scope = SCOPE;

    fn handle(&self, PubsubRequest(request): PubsubRequest, context: IqContext<'_>) -> Answer {
        let needs_conversion = match request.node() {
            Some(bookmarks::LEGACY) => true,
            Some(bookmarks::NODE) => {
                !PersonalEventing::has(context.account, bookmarks::NODE)
                    || PersonalEventing::has(context.account, bookmarks::LEGACY)
            }
            _ => false,
        };
        if needs_conversion && context.is_own() {
            return self.0.answer_bookmarks(request, &context);
        }
        if let Request::Items { node, .. } = &request
            && **node == *vcard4::NODE
            && !PersonalEventing::has(context.account, node)
        {
            let (records, account) = (self.0.records.clone(), context.account.jid.clone());
            return Answer::Later(async move { vcard4::items(&records, &account).await }.boxed());
        }
        let eventing = self.0.for_node(request.node());
        let decide = |service: Service<'_>, asker: &Requester<'_>| service.handle(request, asker);
        eventing.answer(context, decide)
    }
}

impl IqHandler for PubsubOwnerHandler {
    type Request = PubsubOwnerRequest;
    const SCOPE: Scope = SCOPE;

    fn handle(
        &self,
        PubsubOwnerRequest(request): PubsubOwnerRequest,
        context: IqContext<'_>,
    ) -> Answer {
        let eventing = self.0.for_node(request.node());
        let decide =
            |service: Service<'_>, asker: &Requester<'_>| service.handle_owner(request, asker);
        eventing.answer(context, decide)
    }
}

impl IqRequest for PubsubRequest {
    const NAME: &'static str = "pubsub";
    const NAMESPACE: &'static str = PUBSUB;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        Request::parse(method == IqMethod::Get, payload).map(Self)
    }
}

impl IqRequest for PubsubOwnerRequest {
    const NAME: &'static str = "pubsub";
    const NAMESPACE: &'static str = OWNER;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        OwnerRequest::parse(method == IqMethod::Get, payload).map(Self)
    }
}
