//! Access control for pubsub nodes (XEP-0060 §4.1, §4.5).

use rookery_stanza::{Condition, Jid, StanzaError};

use crate::affiliation::PubsubAffiliation;
use crate::configuration::AccessModel;
use crate::error::specific;
use crate::node::PubsubNode;

/// The roster of the account that owns a set of PEP nodes.
pub trait PepOwnerRoster: Sync {
    /// Whether the JID is subscribed to the account's presence.
    fn sees_presence(&self, jid: &Jid) -> bool;

    /// Whether the JID is in this roster group.
    fn is_in_group(&self, jid: &Jid, group: &str) -> bool;

    /// Returns the account and its presence subscribers, who are implicitly subscribed to every PEP
    /// node that they may read (XEP-0060 §9.1).
    fn subscribed(&self) -> Vec<Jid>;
}

/// The empty roster of a standalone pubsub service.
#[derive(Clone, Copy, Debug)]
pub struct EmptyPepOwnerRoster;

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct PubsubRequester<'a> {
    /// The requester's JID.
    pub jid: &'a Jid,
    /// Whether the requester owns all nodes: the account for PEP, or a service's own JID, which operators use.
    pub is_account: bool,
    /// Whether the requester may create nodes.
    pub may_create: bool,
}

// === impl EmptyPepOwnerRoster ===

impl PepOwnerRoster for EmptyPepOwnerRoster {
    fn sees_presence(&self, _: &Jid) -> bool {
        false
    }

    fn is_in_group(&self, _: &Jid, _: &str) -> bool {
        false
    }

    fn subscribed(&self) -> Vec<Jid> {
        Vec::new()
    }
}

// === impl PubsubRequester ===

impl PubsubRequester<'_> {
    /// The requester's affiliation with a node.
    pub(crate) fn affiliation(&self, node: &PubsubNode) -> Option<PubsubAffiliation> {
        if self.is_account {
            return Some(PubsubAffiliation::Owner);
        }
        node.affiliation(self.jid)
    }

    /// Checks that the requester is an owner of the node (XEP-0060 §8).
    pub(crate) fn must_own(&self, node: &PubsubNode) -> Result<(), StanzaError> {
        match self.affiliation(node) {
            Some(PubsubAffiliation::Owner) => Ok(()),
            _ => Err(Condition::Forbidden.into()),
        }
    }

    /// Whether the requester may publish (§7.1.3.1).
    pub(crate) fn may_publish(&self, node: &PubsubNode) -> bool {
        match self.affiliation(node) {
            Some(
                PubsubAffiliation::Owner
                | PubsubAffiliation::Publisher
                | PubsubAffiliation::PublishOnly,
            ) => true,
            Some(PubsubAffiliation::Outcast) => false,
            Some(PubsubAffiliation::Member) | None => match node.configuration.publish_model() {
                "open" => true,
                "subscribers" => node.is_subscribed(self.jid),
                _ => false,
            },
        }
    }
}

// === impl PubsubNode ===

impl PubsubNode {
    /// Checks that the requester may read the node's items or, if `subscribing`, request a
    /// subscription. The two differ only for the `authorize` access model, where a subscription may
    /// be requested before access is approved.
    pub(crate) fn check_read_access(
        &self,
        requester: &PubsubRequester<'_>,
        contacts: &dyn PepOwnerRoster,
        subscribing: bool,
    ) -> Result<(), StanzaError> {
        match requester.affiliation(self) {
            Some(
                PubsubAffiliation::Owner | PubsubAffiliation::Publisher | PubsubAffiliation::Member,
            ) => {
                return Ok(());
            }
            // §4.1: publish-only entities may neither subscribe nor read.
            Some(PubsubAffiliation::Outcast | PubsubAffiliation::PublishOnly) => {
                return Err(Condition::Forbidden.into());
            }
            None => {}
        }
        let is_open = self.is_open_to(requester.jid, contacts);
        match self.configuration.access() {
            _ if is_open => Ok(()),
            AccessModel::Authorize if subscribing => Ok(()),
            AccessModel::Presence => Err(specific(
                Condition::NotAuthorized,
                "presence-subscription-required",
            )),
            AccessModel::Roster => Err(specific(Condition::NotAuthorized, "not-in-roster-group")),
            AccessModel::Authorize => Err(specific(Condition::NotAuthorized, "not-subscribed")),
            AccessModel::Open | AccessModel::Whitelist => {
                Err(specific(Condition::NotAllowed, "closed-node"))
            }
        }
    }

    /// Whether the access model admits a JID that has no affiliation.
    fn is_open_to(&self, jid: &Jid, contacts: &dyn PepOwnerRoster) -> bool {
        match self.configuration.access() {
            AccessModel::Open => true,
            AccessModel::Presence => contacts.sees_presence(jid),
            AccessModel::Roster => {
                let mut groups = self.configuration.groups().iter();
                contacts.sees_presence(jid) && groups.any(|group| contacts.is_in_group(jid, group))
            }
            AccessModel::Authorize => self.is_subscribed(jid),
            AccessModel::Whitelist => false,
        }
    }

    /// Whether the JID may receive notifications from this node. Access is checked again for each
    /// notification, because a subscriber may have lost it since subscribing.
    pub(crate) fn may_notify(&self, jid: &Jid, contacts: &dyn PepOwnerRoster) -> bool {
        match self.affiliation(jid) {
            Some(
                PubsubAffiliation::Owner | PubsubAffiliation::Publisher | PubsubAffiliation::Member,
            ) => true,
            Some(PubsubAffiliation::Outcast | PubsubAffiliation::PublishOnly) => false,
            None => self.is_open_to(jid, contacts),
        }
    }
}
