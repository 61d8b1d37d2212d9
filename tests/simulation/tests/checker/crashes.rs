//! Updates the checker's state when the process of a node ends.

use rookery_stanza::BareJid;

use std::collections::BTreeSet;

use super::Checker;
use crate::disk::Disk;
use crate::hazard::Hazard;

impl Checker {
    /// Records a node crash. The node loses its in-flight stanzas, and the delivery confirmations that it had not
    /// stored yet.
    pub(crate) fn crashed(&mut self, (node, is_alone): (usize, bool), disk: &Disk) -> Vec<Hazard> {
        self.copied.clear();
        self.faults.crashes.insert(node, None);
        self.followers.positions.node_crashed();
        self.exited((node, is_alone), disk)
    }

    /// Records the end of a node's process, whether graceful or not.
    pub(crate) fn exited(&mut self, (node, is_alone): (usize, bool), disk: &Disk) -> Vec<Hazard> {
        self.has_exited = true;
        self.forget_pushes(|_| true);
        self.remove_sessions_of(node);
        self.forget_lost_sessions();
        self.unpersisted.clear();
        self.forget_priorities();
        if is_alone {
            self.begun.clear();
        }
        let mut in_logs = BTreeSet::new();
        for (account, _, info) in disk.rows() {
            if info.is_owed {
                self.perhaps_pushed.insert((account.clone(), info.number));
            }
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
