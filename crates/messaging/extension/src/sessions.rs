//! The sessions of an account, as features see them.

use std::fmt;

use rookery_stanza::{ClientId, Jid, Stanza};

use crate::account::FeatureStateMap;

/// A session, as features see it.
#[derive(Clone, Copy, Debug)]
pub struct SessionView<'a> {
    /// The session's full JID.
    pub jid: &'a Jid,
    /// The id of the client that uses the session, if the client identified itself.
    pub client: Option<ClientId>,
    /// Whether the session has a connection. A client that lost its connection may resume the session (XEP-0198 §5).
    pub is_connected: bool,
    /// The session's last broadcast presence; `None` while it is unavailable.
    pub presence: Option<&'a Stanza>,
    /// The features' state for the session.
    pub feature_state: &'a FeatureStateMap,
}

/// All bound sessions of an account.
pub trait AccountSessionsView: Send + Sync + fmt::Debug {
    /// Calls `look` for each session.
    fn each<'a>(&'a self, look: &mut dyn FnMut(SessionView<'a>));

    /// Whether any session has sent directed presence (RFC 6121 §4.6) to the bare address of `jid` or one of its
    /// resources, such as a room that it has joined.
    fn sent_directed_presence_to(&self, _jid: &Jid) -> bool {
        false
    }

    /// The account's nickname in `room`: the resource of the room's JID to which a session has sent directed
    /// presence.
    fn nickname_in(&self, _room: &Jid) -> Option<&str> {
        None
    }
}

/// The view of an account that has no sessions.
#[derive(Clone, Copy, Debug)]
pub struct EmptySessionsView;

// === impl EmptySessionsView ===

impl AccountSessionsView for EmptySessionsView {
    fn each<'a>(&'a self, _: &mut dyn FnMut(SessionView<'a>)) {}
}
