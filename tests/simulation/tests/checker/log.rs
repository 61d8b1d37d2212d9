//! Tracks writes to each account's message log: which messages are stored, and which may arrive late because a write
//! had an unknown outcome.

use std::time::Duration;

use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::message_log::NewMessageRow;
use tokio::time::Instant;

use super::{Checker, StreamId, TrackedMessage};
use crate::hazard::Hazard;
use crate::inspect;

/// A message that the server is appending to an account's message log.
#[derive(Debug)]
pub(crate) struct PendingLogMessage {
    account: BareJid,
    /// The number that the simulation gave the message; `None` if it is not a client's chat message.
    number: Option<u64>,
    /// The sessions that the message is addressed to, each with whether it had already bound its resource. `None` for
    /// an offline message, which goes to the next available session.
    to: Option<Vec<(StreamId, bool)>>,
}

impl Checker {
    /// Builds the checker's records of the messages that the server is about to append to the message log.
    pub(crate) fn appending(&self, messages: &[NewMessageRow]) -> Vec<PendingLogMessage> {
        let rows = messages.iter().map(|row| PendingLogMessage {
            account: row.account.clone(),
            number: inspect::number_in(&row.message.payload),
            to: self.routed(&row.account, &row.message.purpose),
        });
        rows.collect()
    }

    /// Records that a node has opened the message log of the account or room `key`. From now on, no other node may
    /// append to it.
    pub(crate) fn opens(&mut self, node: usize, key: &BareJid) {
        if let Some(former) = self.owners.insert(key.clone(), node) {
            self.acts(former, key);
        }
    }

    /// Records that a node has the actor of `key`. A partitioned node keeps it after another node has opened the log.
    pub(crate) fn acts(&mut self, node: usize, key: &BareJid) {
        (self.faults.hosted).insert((key.clone(), node), Instant::now());
    }

    /// Checks that `node`, which is appending to the message log of `key`, is the node that opened that log most
    /// recently.
    pub(crate) fn writes(&mut self, node: usize, key: &BareJid) {
        let owner = self.owners.get(key).copied().unwrap_or(node);
        self.require(owner == node, || {
            format!("node {node} appends to {key}, which node {owner} has opened")
        });
    }

    /// Records an append with an unknown outcome. The sender's archive may lack these messages, and
    /// they may reach the recipient late.
    pub(crate) fn not_appended(&mut self, rows: &[PendingLogMessage], is_timeout: bool) {
        self.log_event(|| format!("   it is uncertain whether the log has {rows:?}"));
        for row in rows {
            let Some(number) = row.number else {
                continue;
            };
            self.late.insert((row.account.clone(), number));
            if let Some(message) = self.messages.get_mut(&number) {
                message.is_refused = true;
                message.is_uncopied |= message.from.bare_str() == row.account.as_str();
            }
            if is_timeout {
                self.store_timed_out(&row.account);
            }
        }
    }

    /// Records that a message is in an account's log.
    pub(crate) fn appended(
        &mut self,
        appended: PendingLogMessage,
        row: StoredMessageId,
        is_repeat: bool,
    ) -> Vec<Hazard> {
        let mut hazards = Vec::new();
        let Some(number) = appended.number else {
            return hazards;
        };
        self.log_event(|| format!("   the log has {appended:?} as {row}"));
        let PendingLogMessage { account, to, .. } = appended;
        self.check_stable_id(&account, number, row);
        self.pushes.stored(&account, number);
        let known = to.as_deref().unwrap_or_default();
        let message = self.messages.get(&number);
        if message.is_some_and(|message| message.to == account) {
            if to.is_none() && self.of(&account).next().is_some() {
                hazards.push(Hazard::MessageForNegativePriority);
            }
            if self.is_attended(&account) {
                self.attended.insert((account.clone(), row));
            }
        }
        if to.as_ref().is_some_and(Vec::is_empty) && self.is_clustered {
            // Exception: a message for a session on another node that has just ended may arrive late. It first travels
            // to that node and back.
            self.late.insert((account.clone(), number));
        }
        if known.len() > 1 {
            hazards.push(Hazard::RowHandedToSeveral);
        }
        // Expect no carbon copies just after the account's actor has moved to another node, because its sessions may
        // not have registered there yet.
        let moved = self.moved.get(&account).map(Instant::elapsed);
        // Exception: a crash may lose a carbon copy, and resending the message need not produce the copy again.
        if !is_repeat && moved.is_none_or(|moved| moved > Duration::from_secs(1)) {
            self.expect_copies((&account, number), known);
        }
        hazards
    }

    /// Records which sessions a stored message is addressed to. Called as soon as the message is written, because the
    /// node may crash before the write returns.
    pub(crate) fn written(&mut self, pending: &PendingLogMessage, row: StoredMessageId) {
        if let Some(to) = &pending.to {
            let bound = to.iter().filter(|(_, is_bound)| *is_bound);
            let bound = bound.map(|(id, _)| *id).collect();
            // If the write is a retry, keep the recipients of the first attempt. Sessions that were bound since then do
            // not count.
            let key = (pending.account.clone(), row);
            self.addressees.entry(key).or_insert(bound);
        }
    }

    /// Records that the message log has marked these messages as delivered. Returns whether an earlier attempt to do so
    /// failed.
    pub(crate) fn confirmed(&mut self, account: &BareJid, rows: &[StoredMessageId]) -> bool {
        self.log_event(|| format!("   the log has confirmed {rows:?} of {account}"));
        let rows = rows.iter().map(|row| (account.clone(), *row));
        let rows: Vec<_> = rows.collect();
        let is_again = rows.iter().any(|row| self.unpersisted.remove(row));
        self.confirmed.extend(rows);
        is_again
    }

    /// Records that the message log has failed to mark these messages as delivered.
    pub(crate) fn not_confirmed(&mut self, account: &BareJid, rows: &[StoredMessageId]) {
        self.log_event(|| format!("   the log has failed to confirm {rows:?} of {account}"));
        let rows = rows.iter().map(|row| (account.clone(), *row));
        self.unpersisted.extend(rows.clone());
        self.ever_unpersisted.extend(rows);
    }

    /// Allows an account's undelivered messages to arrive late, because a read of its message log has failed.
    pub(crate) fn is_late(&mut self, account: &BareJid) {
        let rows = self.numbers.iter().filter(|(row, _)| row.0 == *account);
        let left = rows.filter(|(row, _)| !self.confirmed.contains(row));
        let left = left.map(|(_, number)| (account.clone(), *number));
        self.late.extend(left);
    }

    /// Records that a store operation of this account has timed out. The account's undelivered messages may then arrive
    /// late, and carbon copies of its in-flight messages may be missing.
    pub(crate) fn store_timed_out(&mut self, account: &BareJid) {
        self.has_hung = true;
        self.is_late(account);
        let messages = &self.messages;
        let is_settled =
            |number: &u64| messages.get(number).is_some_and(TrackedMessage::is_settled);
        (self.copied).retain(|(of, number), _| of != account || is_settled(number));
    }
}
