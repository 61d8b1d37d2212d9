//! What the log of an account has, what is uncertain, and what may therefore come late.

use std::time::Duration;

use rookery_stanza::{BareJid, RowId};
use rookery_storage::message_log::NewRow;
use tokio::time::Instant;

use super::{Promises, Sent, StreamId};
use crate::hazard::Hazard;
use crate::reading;

/// A message that the log is asked to append for an account.
#[derive(Debug)]
pub(crate) struct Appending {
    account: BareJid,
    /// `None`: it is not of a client.
    number: Option<u64>,
    is_owed: bool,
    /// The sessions that have an address that it is for, and whether they had it already. `None`: it is for the next one that
    /// takes messages.
    to: Option<Vec<(StreamId, bool)>>,
}

impl Promises {
    /// The log is asked to append these messages.
    pub(crate) fn appending(&self, messages: &[NewRow]) -> Vec<Appending> {
        let rows = messages.iter().map(|row| Appending {
            account: row.account.clone(),
            number: reading::number_in(&row.message.payload),
            is_owed: row.message.purpose.is_owed(),
            to: self.routed(&row.account, &row.message.purpose),
        });
        rows.collect()
    }

    /// A node has opened a log, and fenced its former homes.
    pub(crate) fn opens(&mut self, node: usize, key: &BareJid) {
        self.owners.insert(key.clone(), node);
    }

    /// A node has added a row to a log.
    pub(crate) fn writes(&mut self, node: usize, key: &BareJid) {
        let owner = self.owners.get(key).copied().unwrap_or(node);
        self.hold(owner == node, || {
            format!("node {node} appends to {key}, which node {owner} has opened")
        });
    }

    /// The log may have these messages, and has not said so: their senders may have no copies, and what is for somebody may
    /// come late.
    pub(crate) fn not_appended(&mut self, rows: &[Appending], is_in_vain: bool) {
        self.note(|| format!("   it is uncertain whether the log has {rows:?}"));
        for row in rows {
            let Some(number) = row.number else {
                continue;
            };
            self.late.insert((row.account.clone(), number));
            if let Some(message) = self.messages.get_mut(&number) {
                message.is_refused = true;
                message.is_uncopied |= message.from.bare_str() == row.account.as_str();
            }
            if is_in_vain {
                self.waits_in_vain(&row.account);
            }
        }
    }

    /// A message is in the log of an account.
    pub(crate) fn appended(
        &mut self,
        appended: Appending,
        row: RowId,
        is_repeat: bool,
    ) -> Vec<Hazard> {
        let mut hazards = Vec::new();
        let Some(number) = appended.number else {
            return hazards;
        };
        self.note(|| format!("   the log has {appended:?} as {row}"));
        let Appending {
            account,
            is_owed,
            to,
            ..
        } = appended;
        self.one_id(&account, number, row);
        let known = to.as_deref().unwrap_or_default();
        let message = self.messages.get(&number);
        if message.is_some_and(|message| message.to == account) {
            if message.is_some_and(|message| message.is_owed) && !is_owed {
                hazards.push(Hazard::OfflineQueueFull);
            }
            if to.is_none() && self.of(&account).next().is_some() {
                hazards.push(Hazard::MessageForNegativePriority);
            }
            if self.is_anybody_near(&account) {
                self.near.insert((account.clone(), row));
            }
        }
        if known.is_empty() && self.is_shared {
            // Exception: an offline message may be on its way to a session on another node that ends before it arrives.
            self.late.insert((account.clone(), number));
        }
        if known.len() > 1 {
            hazards.push(Hazard::RowHandedToSeveral);
        }
        // Sessions that have yet to register with a new home get none from a former one.
        let moved = self.moved.get(&account).map(Instant::elapsed);
        // Exception: a crash may lose a copy, and the message that is resent then need not bring it.
        if !is_repeat && moved.is_none_or(|moved| moved > Duration::from_secs(1)) {
            self.expect_copies((&account, number), known);
        }
        if let Some(to) = to {
            let bound = to.into_iter().filter(|(_, is_bound)| *is_bound);
            let bound = bound.map(|(id, _)| id).collect();
            // Whoever came before it was repeated was not meant.
            self.meant.entry((account, row)).or_insert(bound);
        }
        hazards
    }

    /// The log has noted that nobody is owed these rows any more. Whether it could not before.
    pub(crate) fn confirmed(&mut self, account: &BareJid, rows: &[RowId]) -> bool {
        self.note(|| format!("   the log has noted that {account} has {rows:?}"));
        let rows = rows.iter().map(|row| (account.clone(), *row));
        let rows: Vec<_> = rows.collect();
        let is_again = rows.iter().any(|row| self.unnoted.remove(row));
        self.confirmed.extend(rows);
        is_again
    }

    /// The log could not note it.
    pub(crate) fn not_confirmed(&mut self, account: &BareJid, rows: &[RowId]) {
        self.note(|| format!("   the log has not noted that {account} has {rows:?}"));
        let rows = rows.iter().map(|row| (account.clone(), *row));
        self.unnoted.extend(rows.clone());
        self.were_unnoted.extend(rows);
    }

    /// What is left of an account may come late, since it could not be read.
    pub(crate) fn is_late(&mut self, account: &BareJid) {
        let rows = self.numbers.iter().filter(|(row, _)| row.0 == *account);
        let left = rows.filter(|(row, _)| !self.confirmed.contains(row));
        let left = left.map(|(_, number)| (account.clone(), *number));
        self.late.extend(left);
    }

    /// The home of an account waits in vain for what it has asked for: of that it knows nothing, and late of what has happened
    /// meanwhile.
    pub(crate) fn waits_in_vain(&mut self, account: &BareJid) {
        self.has_hung = true;
        self.is_late(account);
        let messages = &self.messages;
        let is_settled = |number: &u64| messages.get(number).is_some_and(Sent::is_settled);
        (self.copied).retain(|(of, number), _| of != account || is_settled(number));
    }
}
