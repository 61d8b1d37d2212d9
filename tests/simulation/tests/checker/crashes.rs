//! Updates the checker's state when the process of a node ends.

use rookery_stanza::BareJid;

use std::collections::BTreeSet;
use tokio::time::Instant;

use super::Checker;
use crate::disk::Disk;
use crate::hazard::Hazard;

impl Checker {
    /// Records a node crash. The node loses its in-flight stanzas, and the delivery confirmations that it had not
    /// stored yet.
    pub(crate) fn crashed(&mut self, (node, is_alone): (usize, bool), disk: &Disk) -> Vec<Hazard> {
        self.copied.clear();
        self.faults.crashes.insert(node, None);
        let homes = self
            .owners
            .iter()
            .filter(|it| *it.1 == node)
            .map(|it| it.0.clone());
        let sessions = self
            .sessions
            .values()
            .filter(|it| it.node.is_none_or(|it| it == node));
        let all = self.begun.iter().filter(|_| is_alone).cloned();
        let accounts = homes.chain(all).chain(sessions.map(|it| it.jid.bare()));
        self.faults
            .hosted
            .extend(accounts.map(|it| ((it, node), Instant::now())));
        self.followers.positions.node_crashed();
        self.exited((node, is_alone), disk)
    }

    /// Records the end of a node's process, whether graceful or not.
    pub(crate) fn exited(&mut self, (node, is_alone): (usize, bool), disk: &Disk) -> Vec<Hazard> {
        self.has_exited = true;
        self.remove_sessions_of(node);
        self.forget_lost_sessions();
        self.unpersisted.clear();
        self.forget_priorities();
        if is_alone {
            self.begun.clear();
        }
        let mut in_logs = BTreeSet::new();
        for (account, _, info) in disk.rows() {
            in_logs.insert((account, info.number));
        }
        let mut hazards = Vec::new();
        for (number, message) in &mut self.messages {
            if !self.sessions.contains_key(&message.stream) {
                message.credit = None;
            }
            let has = |account: BareJid| in_logs.contains(&(account, *number));
            if has(message.from.bare()) && !has(message.to.clone()) {
                hazards.push(Hazard::CrashBetweenTheRowsOfBothSides);
            }
        }
        hazards
    }
}
