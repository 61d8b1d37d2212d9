//! Erases a deleted account from the nodes of a pubsub service.

use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::records::QuotaLimitedRecordStore;
use rookery_xml::Element;

use super::PubsubRequestProcessor;
use super::change::{PubsubItemsChange, PubsubNodeChange};
use crate::affiliation::PubsubAffiliation::{Owner, PublishOnly, Publisher};
use crate::node::PubsubNode;
use crate::{EVENT, store};

impl PubsubRequestProcessor<'_> {
    /// Builds the change that removes an account's items, affiliation and subscriptions from a node; `None` if there is
    /// no such node. Nodes and items from after `until` belong to a later account of that name.
    ///
    /// The account's own node is deleted (XEP-0060 §8.4), unless it has another owner or publisher, or their items.
    ///
    /// # Errors
    /// The store fails.
    pub async fn erase_account(
        &self,
        name: &str,
        account: &BareJid,
        until: u64,
        records: &QuotaLimitedRecordStore,
    ) -> Result<Option<PubsubNodeChange>, StoreError> {
        let Some(before) = self.nodes.get(name).filter(|it| it.created <= until) else {
            return Ok(None);
        };
        let entries = store::index(records, self.address, name).await?.entries;
        let (own, others): (Vec<_>, Vec<_>) = entries
            .into_iter()
            .partition(|it| it.publisher == *account && it.published <= until);
        let mut node = PubsubNode::clone(before);
        node.remove_account(account);
        node.last
            .take_if(|it| it.publisher == *account && it.published <= until);
        if node.creator == *account {
            node.creator = self.address.clone();
        }
        let mut affiliations = node.affiliations.iter();
        let is_abandoned = before.affiliation(account.as_jid()) == Some(Owner)
            && others.is_empty()
            && !affiliations.any(|(_, it)| matches!(it, Owner | Publisher | PublishOnly));
        let mut change = self.change(name, node);
        change.is_reconfigured = true;
        if !own.is_empty() {
            change.items =
                PubsubItemsChange::Replace(Vec::new(), own.into_iter().map(|it| it.id).collect());
        }
        if let Some(node) = change.node.take_if(|_| is_abandoned)
            && node.configuration.is_enabled("notify_delete")
        {
            let deleted = Element::new("delete", EVENT).with_attribute("node", name.to_owned());
            change.notices = self.broadcast(deleted, &node);
        }
        Ok(Some(change))
    }
}
