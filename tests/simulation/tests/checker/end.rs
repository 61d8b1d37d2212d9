//! Final checks, made when all clients have read everything and nothing is in flight.

use std::collections::{BTreeMap, BTreeSet};

use super::Breach;
use super::{Checker, StreamId, TrackedMessage};
use crate::disk::Disk;
use crate::hazard::Hazard;

impl Checker {
    /// Checks at the end of a simulation that no message was lost, or stored twice or out of order, and that the IQ
    /// requests were answered. `living` holds the client streams that are still connected.
    pub(crate) fn final_check(&mut self, disk: &Disk, living: &BTreeSet<StreamId>) -> Vec<Hazard> {
        self.check_copies();
        self.check_copies_read(living);
        let mut violations = Vec::new();
        let mut last = BTreeMap::new();
        let mut in_logs = BTreeSet::new();
        for (account, row, info) in disk.rows() {
            let number = info.number;
            if info.is_owed {
                violations.push(format!("{account} is still owed message {number} ({row})"));
            }
            if !in_logs.insert((account.clone(), number)) {
                violations.push(format!("message {number} is twice in the log of {account}"));
            }
            // A bounced message is exempt from the order check.
            let sent = self.messages.get(&number);
            // Exception: if a crash lost a message's error reply, the message is resent, and may
            // then arrive after later ones.
            let is_resent = |sent: &TrackedMessage| {
                sent.is_refused && self.member_crash_excuses(Breach::ResentAfterError, number)
            };
            let Some(sent) = sent.filter(|sent| !sent.is_bounced && !is_resent(sent)) else {
                continue;
            };
            let before = last.insert((account.clone(), sent.stream, sent.to.clone()), number);
            if before > Some(number) {
                violations.push(format!(
                    "message {number} is behind {before:?} in the log of {account}"
                ));
            }
        }
        let mut hazards = Vec::new();
        for (number, sent) in &self.messages {
            if !sent.is_settled() {
                violations.push(format!("message {number} is never settled"));
            }
            let is_copied = in_logs.contains(&(sent.from.bare(), *number));
            if sent.has_arrived && sent.is_owed && !is_copied {
                hazards.push(Hazard::CopyLost);
            }
            if !sent.is_counted || !sent.is_owed || sent.is_bounced {
                continue;
            }
            if !sent.has_arrived {
                violations.push(format!("message {number} was acknowledged and is lost"));
            }
            if !sent.is_uncopied && !is_copied {
                violations.push(format!(
                    "message {number} is not in the log of {}",
                    sent.from
                ));
            }
        }
        violations.extend(self.unanswered(living));
        if let Some(first) = violations.into_iter().next() {
            self.violate(|| first);
        }
        hazards
    }

    fn unanswered(&self, living: &BTreeSet<StreamId>) -> Option<String> {
        let (number, asked) = self.requests.iter().find(|(_, asked)| {
            let may_stay = asked.is_left_to_client || asked.hit_full_stop || !asked.is_read;
            !may_stay && living.contains(&asked.stream) && !asked.is_answered
        })?;
        Some(format!(
            "request {number} of {:?} was not answered",
            asked.stream
        ))
    }
}
