//! Directed presence to other servers (RFC 6121 §4.6), such as to their rooms.
//!
//! Only the nodes that hold a session and its account know the recipients, and both may be the same node, which can
//! crash. So the account stores a record for each recipient. The node that takes over the account sends them
//! unavailable presence (§4.6.3). After a crash of all nodes, that happens at the account's next login.

use std::collections::BTreeSet;

use rookery_stanza::{BareJid, Jid};
use rookery_storage::{AccountRecord, AccountRecordWrite};

use super::ContactHandler;
use crate::account::effect::AccountInputOutcome;
use crate::account::{AccountExistence, AccountInputContext, CrashedSessionPresence};

/// The store's record kind for directed presence. Each record has an empty value, and is named by the session's
/// resource and the recipient's JID, separated by a line feed.
pub(crate) const DIRECTED: &str = "directed_presence";

/// The JIDs on other servers to which an account's sessions have sent directed presence, as
/// (session, recipient) pairs. A pair may still be listed after unavailable presence was sent.
#[derive(Debug, Default)]
pub(super) struct DirectedPresence(BTreeSet<(Jid, Jid)>);

// === impl DirectedPresence ===

impl DirectedPresence {
    /// Rebuilds the recipients of directed presence from the account's stored records.
    pub(super) fn read(account: &BareJid, records: &[AccountRecord]) -> Self {
        let records = records.iter().filter(|record| record.kind == DIRECTED);
        let read = |record: &AccountRecord| {
            let (resource, to) = record.name.split_once('\n')?;
            Some((account.with_resource(resource).ok()?, Jid::parse(to).ok()?))
        };
        Self(records.filter_map(read).collect())
    }

    /// The recipients of a session's directed presence.
    pub(super) fn of(&self, session: &Jid) -> impl Iterator<Item = Jid> {
        let its = self.0.iter().filter(move |(from, _)| from == session);
        its.map(|(_, to)| to.clone())
    }
}

fn record_name(session: &Jid, to: &Jid) -> String {
    format!("{}\n{to}", session.resource().unwrap_or_default())
}

impl ContactHandler<'_> {
    /// Records the recipient before a session sends directed presence to another server.
    pub(in crate::account) fn record_directed(
        &mut self,
        session: &Jid,
        to: &Jid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if self.profile.existence != AccountExistence::Stored
            || cx.env.hosts.is_local_domain(to.domain())
        {
            return;
        }
        let directed = (session.clone(), to.clone());
        let name = record_name(session, to);
        if self.state.directed.0.insert(directed) {
            let mut writes = self.take_ended(session);
            writes.push(AccountRecordWrite::Put {
                kind: DIRECTED,
                name,
                value: Vec::new(),
                terms: Vec::new(),
            });
            step.write_records(self.jid, writes);
        }
    }

    /// Deletes the directed-presence records of an ended session, after the recipients were sent unavailable presence.
    pub(super) fn forget_directed(&mut self, session: &Jid, step: &mut AccountInputOutcome) {
        let writes = self.take_ended(session);
        step.write_records(self.jid, writes);
    }

    /// Sends unavailable presence for sessions that ended in a crash: those that have directed-presence records in the
    /// store but are no longer bound.
    pub(in crate::account) fn end_directed(
        &mut self,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let sessions = self.state.directed.0.iter().map(|(session, _)| session);
        let lost: BTreeSet<&Jid> = sessions
            .filter(|it| self.sessions.at(it).is_none())
            .collect();
        let crashed = lost.into_iter().map(|jid| CrashedSessionPresence {
            jid: jid.clone(),
            was_available: false,
            directed_recipients: BTreeSet::new(),
        });
        self.announce_lost_sessions(crashed.collect(), cx, step);
    }

    /// Forgets the recipients whose directed presence from this session has ended. Returns the store writes that
    /// delete their records.
    fn take_ended(&mut self, session: &Jid) -> Vec<AccountRecordWrite> {
        let shared = self
            .sessions
            .at(session)
            .map(|session| &session.directed_recipients);
        let mut writes = Vec::new();
        self.state.directed.0.retain(|directed| {
            let (from, to) = directed;
            let stays = from != session || shared.is_some_and(|it| it.contains(to));
            if !stays {
                let (kind, name) = (DIRECTED, record_name(&directed.0, &directed.1));
                writes.push(AccountRecordWrite::Remove { kind, name });
            }
            stays
        });
        writes
    }
}
