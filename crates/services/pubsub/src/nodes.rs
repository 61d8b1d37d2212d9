//! The set of pubsub nodes that one account or pubsub domain has.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord;
use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};

use crate::configuration::AccessModel;
use crate::node::PubsubNode;
use crate::store;

/// All pubsub nodes of an account or of a pubsub domain, by name. Cloning copies the map, which is
/// cheap for an account but not for a domain with many nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PubsubNodeMap {
    by_name: BTreeMap<Arc<str>, Arc<PubsubNode>>,
}

// === impl PubsubNodeMap ===

impl PubsubNodeMap {
    /// Decodes the nodes from their records.
    ///
    /// # Errors
    /// A record cannot be read.
    pub fn read(records: &[AccountRecord]) -> Result<Self, StoreError> {
        let node = |datum: &AccountRecord| {
            let node = PubsubNode::from_record(&datum.value)?;
            Ok((Arc::from(datum.name.as_str()), Arc::new(node)))
        };
        let by_name = records
            .iter()
            .map(node)
            .collect::<Result<_, StoreError>>()?;
        Ok(Self { by_name })
    }

    /// The node of this name.
    pub fn get(&self, name: &str) -> Option<&Arc<PubsubNode>> {
        self.by_name.get(name)
    }

    /// Inserts or replaces a node; `None` removes it.
    pub fn put(&mut self, name: &str, node: Option<Arc<PubsubNode>>) {
        match node {
            Some(node) => self.by_name.insert(name.into(), node),
            None => self.by_name.remove(name),
        };
    }

    /// Sets a node's access model to `whitelist` in memory, regardless of its stored configuration.
    pub fn force_whitelist(&mut self, name: &str) {
        if let Some(node) = self.by_name.get_mut(name)
            && node.configuration.access() != AccessModel::Whitelist
        {
            let configuration = &mut Arc::make_mut(node).configuration;
            configuration.set_stored("access_model", vec!["whitelist".into()]);
        }
    }

    /// Removes an account's affiliations and subscriptions from all nodes, and returns the writes.
    pub fn remove_account(&mut self, account: &BareJid) -> Vec<AccountRecordWrite> {
        let mut writes = Vec::new();
        for (name, node) in &mut self.by_name {
            if node.references_account(account) {
                let node = Arc::make_mut(node);
                node.remove_account(account);
                writes.push(store::put_node(name, node));
            }
        }
        writes
    }

    /// Iterates over the nodes in name order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Arc<PubsubNode>)> {
        self.by_name.iter().map(|(name, node)| (&**name, node))
    }

    /// The number of nodes.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Whether there are no nodes.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }
}
