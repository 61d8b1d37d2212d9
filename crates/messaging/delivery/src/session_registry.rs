//! The sessions of this node, for administration and for services that check a client's IP address.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::Bound;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rookery_stanza::{BareJid, Jid};

use crate::hooks::Hooks;
use crate::session::{SessionDeliverySink, SessionId, SessionKey};
use crate::stanza_traces::StanzaTraces;

/// The sessions of this node, by full JID. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SessionRegistry(Arc<RegistryState>);

#[derive(Debug, Default)]
struct RegistryState {
    sessions: Mutex<BTreeMap<Jid, RegistryEntry>>,
    traces: StanzaTraces,
    hooks: Hooks,
}

#[derive(Debug)]
struct RegistryEntry {
    id: SessionId,
    /// Weak, because a session stops only when the last handle to it is dropped.
    port: Weak<dyn SessionDeliverySink>,
    connection: Option<Box<ConnectionDetails>>,
}

/// A session's current or last connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionDetails {
    /// The client's address. Behind a trusted proxy, the address that the proxy reports.
    pub peer: SocketAddr,
    /// The name of the listener, such as `websocket`.
    pub listener: &'static str,
    /// The software that the client named at login (XEP-0388).
    pub software: Option<Box<str>>,
    /// When the client bound or resumed the session, in Unix milliseconds.
    pub since: u64,
}

/// A session that was found in the [`SessionRegistry`].
#[derive(Debug)]
pub struct RegisteredSession {
    /// The session's full JID.
    pub jid: Jid,
    /// `None` if the session has moved here or was restored, and its client has not resumed it yet.
    pub connection: Option<ConnectionDetails>,
    /// The handle that closes the session and reports its queue. Drop it soon.
    pub port: Arc<dyn SessionDeliverySink>,
}

/// Keeps a session in the [`SessionRegistry`] until it is dropped.
#[derive(Debug)]
pub struct SessionRegistryGuard {
    registry: SessionRegistry,
    key: SessionKey,
}

impl SessionRegistry {
    /// Creates an empty registry whose sessions use `hooks`.
    pub fn new(hooks: Hooks) -> Self {
        Self::with_traces(hooks, StanzaTraces::default())
    }

    /// Like [`Self::new`], with traces that others write to as well.
    pub fn with_traces(hooks: Hooks, traces: StanzaTraces) -> Self {
        Self(Arc::new(RegistryState {
            traces,
            hooks,
            ..RegistryState::default()
        }))
    }

    /// The hooks to which sessions report logins and logouts, and which check their messages.
    #[inline]
    pub fn hooks(&self) -> &Hooks {
        &self.0.hooks
    }

    /// Adds a session. It replaces an earlier session with the same JID.
    pub fn insert(
        &self,
        key: SessionKey,
        port: Weak<dyn SessionDeliverySink>,
    ) -> SessionRegistryGuard {
        let entry = RegistryEntry {
            id: key.id,
            port,
            connection: None,
        };
        self.0.sessions.lock().insert(key.jid.clone(), entry);
        SessionRegistryGuard {
            registry: self.clone(),
            key,
        }
    }

    /// Records the connection on which a client has bound or resumed its session.
    pub fn set_connection(&self, jid: &Jid, connection: ConnectionDetails) {
        if let Some(entry) = self.0.sessions.lock().get_mut(jid) {
            entry.connection = Some(Box::new(connection));
        }
    }

    /// The key of the session that has bound `jid` on this node.
    pub fn key(&self, jid: &Jid) -> Option<SessionKey> {
        let (id, jid) = (self.0.sessions.lock().get(jid)?.id, jid.clone());
        Some(SessionKey { jid, id })
    }

    /// The IP address of the client that has bound `jid`, if it is connected to this node.
    pub fn address(&self, jid: &Jid) -> Option<IpAddr> {
        let session = self.0.sessions.lock().get(jid)?.resolve(jid)?;
        let connection = session.connection.filter(|_| !session.port.is_detached())?;
        Some(connection.peer.ip().to_canonical())
    }

    /// Lists up to `limit` sessions in the order of their JIDs: those after `after` that start with `prefix` and pass
    /// `filter`.
    pub fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        filter: impl Fn(&Jid) -> bool,
    ) -> Vec<RegisteredSession> {
        let after = after.filter(|after| *after >= prefix);
        let start = after.map_or(Bound::Included(prefix), Bound::Excluded);
        let sessions = self.0.sessions.lock();
        let range = sessions.range::<str, _>((start, Bound::Unbounded));
        range
            .take_while(|(jid, _)| jid.as_str().starts_with(prefix))
            .filter(|(jid, _)| filter(jid))
            .filter_map(|(jid, entry)| entry.resolve(jid))
            .take(limit)
            .collect()
    }

    /// The keys of `accounts` that have a session. Examines the smaller of the two collections.
    pub fn online_among<'a, T>(&self, accounts: &'a BTreeMap<BareJid, T>) -> Vec<&'a BareJid> {
        let sessions = self.0.sessions.lock();
        if sessions.len() < accounts.len() {
            let mut found: Vec<_> = sessions
                .keys()
                .filter_map(|it| Some(accounts.get_key_value(it.bare_str())?.0))
                .collect();
            found.dedup();
            return found;
        }
        let is_online = |account: &&BareJid| {
            let later =
                sessions.range::<str, _>((Bound::Excluded(account.as_str()), Bound::Unbounded));
            later
                .take_while(|(it, _)| it.as_str().starts_with(account.as_str()))
                .any(|(it, _)| it.bare_str() == account.as_str())
        };
        accounts.keys().filter(is_online).collect()
    }

    /// The accounts of a host that have a session. Examines the sessions of all hosts.
    pub fn online_accounts(&self, host: &str) -> Vec<BareJid> {
        let sessions = self.0.sessions.lock();
        let own = sessions.keys().filter(|it| it.domain() == host);
        let mut accounts: Vec<_> = own.map(Jid::bare).collect();
        accounts.dedup();
        accounts
    }

    /// The number of sessions.
    pub fn count(&self) -> usize {
        self.0.sessions.lock().len()
    }

    /// The traces to which sessions report their stanzas.
    pub fn traces(&self) -> &StanzaTraces {
        &self.0.traces
    }
}

impl RegistryEntry {
    fn resolve(&self, jid: &Jid) -> Option<RegisteredSession> {
        Some(RegisteredSession {
            port: self.port.upgrade()?,
            jid: jid.clone(),
            connection: self.connection.as_deref().cloned(),
        })
    }
}

impl Drop for SessionRegistryGuard {
    fn drop(&mut self) {
        let mut sessions = self.registry.0.sessions.lock();
        if sessions
            .get(&self.key.jid)
            .is_some_and(|it| it.id == self.key.id)
        {
            sessions.remove(&self.key.jid);
        }
    }
}
