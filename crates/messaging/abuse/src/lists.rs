//! The settings of a block list, and the port through which filters and rooms ask about lists and forbidden phrases.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use rookery_stanza::{Jid, Stanza};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::InvalidSetting;

/// `[[abuse.block_list]]`: local and remote addresses to refuse. An entry is a domain with its subdomains, a bare JID,
/// or the hexadecimal SHA-256 of either.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BlockListConfig {
    /// A file with one entry per line. Reloaded when it changes.
    pub file: Option<PathBuf>,
    /// Instead of `file`, a pubsub node on this or another server whose item ids are the entries. Write it as `SERVICE/NODE`.
    pub node: Option<String>,
    /// Where the list applies: to `strangers`, to guests in `rooms`, or to `everything`, including contacts and members.
    pub scope: Vec<ListScope>,
    /// Bare JIDs, and domains with their subdomains, that this list does not block.
    pub except: Vec<String>,
}

impl BlockListConfig {
    /// Checks the keys without reading the file.
    ///
    /// # Errors
    /// Returns the first invalid key.
    pub fn validate(&self) -> Result<(), InvalidSetting> {
        let (key, text) = match (&self.file, &self.node) {
            (None, None) => ("file", "is missing; set it, or node to a pubsub node"),
            (Some(_), Some(_)) => ("file", "conflicts with node; set one"),
            (None, Some(_)) if self.service_and_node().is_none() => (
                "node",
                "must have the form SERVICE/NODE, such as example.org/muc_bans_sha256",
            ),
            _ if self.scope.is_empty() => ("scope", "must not be empty"),
            _ => return InvalidSetting::unless_addresses("except", Some(&self.except)),
        };
        Err(InvalidSetting::new(key, text))
    }

    /// The two parts of `node`; `None` if it is unset or malformed.
    pub fn service_and_node(&self) -> Option<(Jid, &str)> {
        let (service, node) = self.node.as_ref()?.split_once('/')?;
        Some((Jid::parse(service).ok()?, node)).filter(|_| !node.is_empty())
    }
}

impl Default for BlockListConfig {
    fn default() -> Self {
        Self {
            file: None,
            node: None,
            scope: vec![ListScope::Strangers, ListScope::Rooms],
            except: Vec::new(),
        }
    }
}

/// Where an address is about to act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ListScope {
    /// It sends something to an account that does not know it.
    Strangers,
    /// It joins a room, or is in one, without an affiliation.
    Rooms,
    /// It does anything else, such as writing to a contact or as a room's member.
    Everything,
}

/// The node's current block lists and forbidden phrases. No method blocks.
pub trait SpamListSource: Send + Sync + fmt::Debug {
    /// Whether a list that applies here has the local or remote address, and makes no exception for it.
    fn blocks(&self, jid: &Jid, scope: ListScope) -> bool;

    /// Whether any text in the stanza, or the nickname in its `to`, has a forbidden phrase or URL.
    fn forbids(&self, stanza: &Stanza) -> bool;

    /// A number that changes with the lists and phrases. It is 0 until there are any.
    fn version(&self) -> u64;
}

/// A node's [`SpamListSource`]. Cheap to clone. It allows everything until its source is set.
#[derive(Clone, Debug, Default)]
pub struct SpamLists(Arc<OnceLock<Arc<dyn SpamListSource>>>);

impl SpamLists {
    /// Sets the source of all clones. Only the first call has an effect.
    pub fn set(&self, source: Arc<dyn SpamListSource>) {
        self.0.get_or_init(|| source);
    }

    /// See [`SpamListSource::blocks`].
    pub fn blocks(&self, jid: &Jid, scope: ListScope) -> bool {
        self.0.get().is_some_and(|it| it.blocks(jid, scope))
    }

    /// See [`SpamListSource::forbids`].
    pub fn forbids(&self, stanza: &Stanza) -> bool {
        self.0.get().is_some_and(|it| it.forbids(stanza))
    }

    /// See [`SpamListSource::version`].
    pub fn version(&self) -> u64 {
        self.0.get().map_or(0, |it| it.version())
    }
}
