//! A pubsub node and its stored form.

use std::collections::BTreeSet;

use prost::Message;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

use crate::affiliation::PubsubAffiliation;
use crate::configuration::{PubsubNodeConfig, PubsubServiceKind};
use crate::item::PubsubItem;
use crate::store::PubsubItemProto;
use crate::subscription::PubsubSubscription;

/// A pubsub node's configuration, affiliations and subscriptions. Its items are stored separately.
#[derive(Clone, Debug, PartialEq)]
pub struct PubsubNode {
    /// The node's configuration.
    pub configuration: PubsubNodeConfig,
    /// The affiliations, by JID.
    pub(crate) affiliations: Vec<(BareJid, PubsubAffiliation)>,
    /// The explicit subscriptions.
    pub(crate) subscriptions: Vec<PubsubSubscription>,
    /// The last published item, cached if the node is configured to send it to subscribers again.
    pub last: Option<PubsubItem>,
    /// The account that created the node; for PEP, the owning account.
    pub(crate) creator: BareJid,
    /// The time of creation, in unix milliseconds.
    pub(crate) created: u64,
}

#[derive(Clone, PartialEq, Message)]
struct PubsubNodeProto {
    #[prost(message, repeated, tag = "1")]
    settings: Vec<NodeSettingProto>,
    #[prost(message, repeated, tag = "2")]
    affiliations: Vec<SubscriberOrAffiliateProto>,
    #[prost(message, repeated, tag = "3")]
    subscriptions: Vec<SubscriberOrAffiliateProto>,
    #[prost(message, optional, tag = "4")]
    last: Option<PubsubItemProto>,
    #[prost(string, tag = "5")]
    creator: String,
    #[prost(uint64, tag = "6")]
    created: u64,
    #[prost(bool, tag = "7")]
    shared: bool,
}

#[derive(Clone, PartialEq, Message)]
struct NodeSettingProto {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, repeated, tag = "2")]
    values: Vec<String>,
}

/// A JID with its affiliation or subscription state.
#[derive(Clone, PartialEq, Message)]
struct SubscriberOrAffiliateProto {
    #[prost(string, tag = "1")]
    jid: String,
    #[prost(string, tag = "2")]
    state: String,
}

// === impl PubsubNode ===

impl PubsubNode {
    /// The number of explicit subscriptions.
    pub fn subscription_count(&self) -> usize {
        self.subscriptions.len()
    }

    /// Creates a node with the default configuration.
    pub(crate) fn new(profile: PubsubServiceKind, creator: BareJid, now: u64) -> Self {
        let affiliations = match profile {
            // A PEP node needs no stored affiliation: its account is implicitly the owner.
            PubsubServiceKind::Personal => Vec::new(),
            PubsubServiceKind::Shared => vec![(creator.clone(), PubsubAffiliation::Owner)],
        };
        Self {
            configuration: PubsubNodeConfig::new(profile),
            affiliations,
            subscriptions: Vec::new(),
            last: None,
            creator,
            created: now,
        }
    }

    /// The last item, unless it has expired.
    pub(crate) fn current_last(&self, now: u64) -> Option<&PubsubItem> {
        let expired = self.configuration.expiry_cutoff(now);
        self.last.as_ref().filter(|item| item.published >= expired)
    }

    /// The affiliation of a JID.
    pub fn affiliation(&self, jid: &Jid) -> Option<PubsubAffiliation> {
        let mut all = self.affiliations.iter();
        let found = all.find(|(other, _)| other.as_str() == jid.bare_str());
        found.map(|(_, affiliation)| *affiliation)
    }

    /// The subscription of an address.
    pub(crate) fn subscription(&self, jid: &Jid) -> Option<&PubsubSubscription> {
        self.subscriptions.iter().find(|it| it.jid == *jid)
    }

    /// The addresses of an account that have a subscription, approved or not.
    pub fn subscribers_of(&self, account: &BareJid) -> Vec<&Jid> {
        let all = self.subscriptions.iter().map(|it| &it.jid);
        all.filter(|it| it.bare_str() == account.as_str()).collect()
    }

    /// Whether any JID of the same account has an approved subscription.
    pub(crate) fn is_subscribed(&self, jid: &Jid) -> bool {
        let mut all = self.subscriptions.iter();
        all.any(|it| !it.pending && it.jid.bare_str() == jid.bare_str())
    }

    /// Whether the account has an affiliation with this node or a subscription to it.
    pub(crate) fn references_account(&self, account: &BareJid) -> bool {
        self.affiliations.iter().any(|(jid, _)| jid == account)
            || self
                .subscriptions
                .iter()
                .any(|it| it.jid.bare_str() == account.as_str())
    }

    /// Removes an account's affiliation and subscriptions. A ban stays, or registering the name again would lift it.
    pub(crate) fn remove_account(&mut self, account: &BareJid) {
        self.affiliations
            .retain(|(jid, it)| jid != account || *it == PubsubAffiliation::Outcast);
        self.subscriptions
            .retain(|it| it.jid.bare_str() != account.as_str());
    }

    /// All accounts with an affiliation or a subscription, and a shared node's creator and last publisher.
    pub(crate) fn referenced_accounts(&self) -> BTreeSet<BareJid> {
        let subscribers = self.subscriptions.iter().map(|it| it.jid.bare());
        let others = self.affiliations.iter().map(|(jid, _)| jid.clone());
        let mut accounts: BTreeSet<_> = subscribers.chain(others).collect();
        if self.configuration.profile() == PubsubServiceKind::Shared {
            accounts.insert(self.creator.clone());
            accounts.extend(self.last.as_ref().map(|it| it.publisher.clone()));
        }
        accounts
    }

    /// The accounts with the `owner` affiliation.
    pub fn owners(&self) -> impl Iterator<Item = &BareJid> {
        let owners = self.affiliations.iter();
        owners.filter_map(|(jid, it)| (*it == PubsubAffiliation::Owner).then_some(jid))
    }
}

impl VersionedRecord for PubsubNode {
    const NAME: &'static str = "node of publish-subscribe";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let settings = self.configuration.changed();
        let settings = settings.map(|(name, values)| NodeSettingProto {
            name: name.to_owned(),
            values: values.iter().map(ToString::to_string).collect(),
        });
        let affiliations = self
            .affiliations
            .iter()
            .map(|(jid, it)| SubscriberOrAffiliateProto {
                jid: jid.to_string(),
                state: it.as_str().to_owned(),
            });
        let subscriptions = self
            .subscriptions
            .iter()
            .map(|it| SubscriberOrAffiliateProto {
                jid: it.jid.to_string(),
                state: it.state().to_owned(),
            });
        let message = PubsubNodeProto {
            settings: settings.collect(),
            affiliations: affiliations.collect(),
            subscriptions: subscriptions.collect(),
            last: self.last.as_ref().map(PubsubItemProto::of),
            creator: self.creator.to_string(),
            created: self.created,
            shared: self.configuration.profile() == PubsubServiceKind::Shared,
        };
        message.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let message = PubsubNodeProto::decode(body)?;
        let mut configuration = PubsubNodeConfig::new(if message.shared {
            PubsubServiceKind::Shared
        } else {
            PubsubServiceKind::Personal
        });
        for NodeSettingProto { name, values } in message.settings {
            configuration.set_stored(&name, values.into_iter().map(Into::into).collect());
        }
        let bare = |jid: &str| {
            BareJid::parse(jid).map_err(|_| RecordDecodeError::Field("a JID is malformed"))
        };
        let affiliation = |it: SubscriberOrAffiliateProto| {
            let affiliation = PubsubAffiliation::from_name(&it.state);
            let unknown = RecordDecodeError::Field("an affiliation is unknown");
            Ok((bare(&it.jid)?, affiliation.ok_or(unknown)?))
        };
        let subscription = |it: SubscriberOrAffiliateProto| {
            Ok(PubsubSubscription {
                jid: Jid::parse(&it.jid)
                    .map_err(|_| RecordDecodeError::Field("a JID is malformed"))?,
                pending: it.state == "pending",
            })
        };
        let affiliations = message.affiliations.into_iter().map(affiliation);
        let subscriptions = message.subscriptions.into_iter().map(subscription);
        Ok(Self {
            configuration,
            affiliations: affiliations.collect::<Result<_, RecordDecodeError>>()?,
            subscriptions: subscriptions.collect::<Result<_, RecordDecodeError>>()?,
            last: message.last.map(PubsubItemProto::read).transpose()?,
            creator: bare(&message.creator)?,
            created: message.created,
        })
    }
}
