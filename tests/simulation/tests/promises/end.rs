//! What holds when everybody has read everything, and nothing is under way any more.

use std::collections::{BTreeMap, BTreeSet};

use super::{Promises, Sent, StreamId};
use crate::disk::Disk;
use crate::hazard::Hazard;

impl Promises {
    /// These streams are still there.
    pub(crate) fn at_the_end(&mut self, disk: &Disk, living: &BTreeSet<StreamId>) -> Vec<Hazard> {
        self.check_copies();
        self.check_copies_read(living);
        let mut broken = Vec::new();
        let mut last = BTreeMap::new();
        let (mut in_logs, mut only_archived) = (BTreeSet::new(), BTreeSet::new());
        for (account, row, kept) in disk.rows() {
            let number = kept.number;
            if kept.is_owed {
                broken.push(format!("{account} is still owed message {number} ({row})"));
            }
            if !in_logs.insert((account.clone(), number)) {
                broken.push(format!("message {number} is twice in the log of {account}"));
            }
            if kept.is_only_archived {
                only_archived.insert((account.clone(), number));
            }
            // Whose sender was told that it failed has no place.
            let sent = self.messages.get(&number);
            // Exception: a message whose refusal was lost in a crash is resent, and may then follow later ones.
            let is_resent = |sent: &Sent| sent.is_refused && self.has_fallen;
            let Some(sent) = sent.filter(|sent| !sent.is_told && !is_resent(sent)) else {
                continue;
            };
            let before = last.insert((account.clone(), sent.stream, sent.to.clone()), number);
            if before > Some(number) {
                broken.push(format!(
                    "message {number} is behind {before:?} in the log of {account}"
                ));
            }
        }
        let mut hazards = Vec::new();
        for (number, sent) in &self.messages {
            if !sent.is_settled() {
                broken.push(format!("message {number} is never settled"));
            }
            let is_copied = in_logs.contains(&(sent.from.bare(), *number));
            if sent.has_arrived && sent.is_owed && !is_copied {
                hazards.push(Hazard::CopyLost);
            }
            if !sent.is_counted || !sent.is_owed || sent.is_told {
                continue;
            }
            if !sent.has_arrived && !only_archived.contains(&(sent.to.clone(), *number)) {
                broken.push(format!("message {number} was acknowledged and is lost"));
            }
            if !sent.is_uncopied && !is_copied {
                broken.push(format!(
                    "message {number} is not in the log of {}",
                    sent.from
                ));
            }
        }
        broken.extend(self.unanswered(living));
        if let Some(first) = broken.into_iter().next() {
            self.break_with(|| first);
        }
        hazards
    }

    fn unanswered(&self, living: &BTreeSet<StreamId>) -> Option<String> {
        let (number, asked) = self.requests.iter().find(|(_, asked)| {
            let may_stay = asked.is_left_to_client || asked.met_full_stop || !asked.is_read;
            !may_stay && living.contains(&asked.stream) && !asked.is_answered
        })?;
        Some(format!(
            "request {number} of {:?} was not answered",
            asked.stream
        ))
    }
}
