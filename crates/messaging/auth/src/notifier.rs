//! Tells the running server about stored changes that no administrative operation has made.

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};

use async_trait::async_trait;
use rookery_stanza::BareJid;

use crate::signup::SignupNotices;

/// Applies stored changes on all nodes.
#[async_trait]
pub trait ChangeListener: Send + Sync + fmt::Debug {
    /// Makes the account's home load it again, which ends revoked sessions. Returns whether the home confirmed that.
    async fn reload_account(&self, account: &BareJid) -> bool;

    /// Makes all nodes read a host's shared groups. Returns the nodes that did not confirm it.
    async fn reload_groups(&self, host: &str) -> Vec<u64>;
}

/// Calls the [`ChangeListener`], if a server is running. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct ChangeNotifier {
    listener: Arc<OnceLock<Weak<dyn ChangeListener>>>,
    signups: Arc<SignupNotices>,
}

impl ChangeNotifier {
    /// Sets the listener once.
    pub fn connect(&self, listener: Weak<dyn ChangeListener>) {
        drop(self.listener.set(listener));
    }

    /// The queue of new accounts, which the running server empties.
    pub fn signups(&self) -> &SignupNotices {
        &self.signups
    }

    /// See [`ChangeListener::reload_account`].
    pub async fn reload_account(&self, account: &BareJid) -> bool {
        match self.listener.get().and_then(Weak::upgrade) {
            Some(listener) => listener.reload_account(account).await,
            None => true,
        }
    }

    /// See [`ChangeListener::reload_groups`].
    pub async fn reload_groups(&self, host: &str) -> Vec<u64> {
        match self.listener.get().and_then(Weak::upgrade) {
            Some(listener) => listener.reload_groups(host).await,
            None => Vec::new(),
        }
    }
}
