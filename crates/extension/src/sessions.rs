//! The sessions of an account, as features see them.

use std::fmt;

use rookery_stanza::{ClientId, Jid, Stanza};

use crate::account::FeatureState;

/// A session, as features see it.
#[derive(Clone, Copy, Debug)]
pub struct SessionView<'a> {
    /// Its full JID.
    pub jid: &'a Jid,
    /// Which client of the account has it, if that is known.
    pub client: Option<ClientId>,
    /// Whether its client has a connection; one that lost it may resume the session (XEP-0198 §5).
    pub is_connected: bool,
    /// Its last broadcast presence, while it is available.
    pub presence: Option<&'a Stanza>,
    /// The features' state for the session.
    pub kept: &'a FeatureState,
}

/// All bound sessions of an account.
pub trait Sessions: Send + Sync + fmt::Debug {
    /// Calls `look` for each session.
    fn each<'a>(&'a self, look: &mut dyn FnMut(SessionView<'a>));

    /// Whether any session has sent directed presence (RFC 6121 §4.6) to the bare address of `jid` or one of its
    /// resources, such as a room that it has joined.
    fn show_themselves_to(&self, _jid: &Jid) -> bool {
        false
    }

    /// The resource at the bare address of `room` to which any of them has sent presence: the account's nickname
    /// there.
    fn nickname_in(&self, _room: &Jid) -> Option<&str> {
        None
    }
}

/// No sessions.
#[derive(Clone, Copy, Debug)]
pub struct NoSessions;

// === impl NoSessions ===

impl Sessions for NoSessions {
    fn each<'a>(&'a self, _: &mut dyn FnMut(SessionView<'a>)) {}
}
