//! The port through which filters and rooms ask about block lists and forbidden phrases.

use std::fmt;
use std::sync::{Arc, OnceLock};

use rookery_stanza::{Jid, Stanza};

/// Where an address is about to act.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
