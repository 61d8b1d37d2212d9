//! Removes deleted accounts from a room, so that a new account with the same JID inherits no privileges or messages.

use rookery_stanza::{BareJid, ns as names};
use rookery_storage::{AccountRecord, AccountRecordWrite, removal};

use super::access::AffiliationEntry;
use super::record::{AUTHOR_KIND, NotifiedRecord};
use super::step::{RoomEffect, RoomInputOutcome};
use super::{IncomingRoomStanza, Room, is_sent_by};
use crate::affiliation::Affiliation;

/// A deleted account whose messages are still in the archive.
#[derive(Debug)]
pub struct DeletedAuthor {
    pub(crate) account: BareJid,
    pub(crate) occupant_id: Box<str>,
    /// The time of the deletion, in unix milliseconds. Later messages are from a new account with the same JID.
    pub(crate) until: u64,
}

impl DeletedAuthor {
    /// The name of the removal record that is stored until the messages are erased, so that a crash only delays that.
    pub(crate) fn record_name(&self) -> String {
        format!("{}/{}", self.account, self.until)
    }
}

impl Room {
    /// Handles the internal stanza by which a local XMPP domain reports that one of its accounts was deleted.
    pub(super) fn account_removed(
        &mut self,
        notice: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) {
        let item = notice.stanza.child("item", names::ROSTER).ok().flatten();
        let account = item.and_then(|item| BareJid::parse(item.attribute("jid")?).ok());
        let is_host = |it: &BareJid| it.domain() == notice.from.as_str() && it.local().is_some();
        if let Some(account) = account.filter(is_host) {
            self.remove_account(&account, notice.now, step);
        }
    }

    /// Removes the accounts that were deleted while the room was not loaded, and resumes unfinished erasures. `newest`
    /// is the time of the newest archived message.
    pub(crate) fn remove_deleted_accounts(&mut self, newest: u64) -> RoomInputOutcome {
        let mut step = RoomInputOutcome::default();
        for AccountRecord { name, value, .. } in std::mem::take(&mut self.removal_records) {
            if let Some((account, until)) = name.split_once('/') {
                let until = until.parse().unwrap_or_default();
                self.erase_deleted(&BareJid::from_prepared(account), until, &mut step);
            } else {
                let until = newest.min(removal::erases_until(&value));
                self.remove_account(&BareJid::from_prepared(&name), until, &mut step);
            }
        }
        step
    }

    /// Removes a deleted account's messages from the discussion history.
    pub(crate) fn remove_history_of(&mut self, author: &DeletedAuthor) {
        self.history
            .remove_matching(|it| is_sent_by(it, &author.occupant_id));
    }

    fn remove_account(&mut self, account: &BareJid, now: u64, step: &mut RoomInputOutcome) {
        let followers = self.followers();
        self.remove_follower(account, step);
        let entry = self.access.affiliations.get(account);
        // A ban stays, or registering the name again would lift it.
        if entry != AffiliationEntry::default() && entry.affiliation != Affiliation::Outcast {
            let before = self.access.affiliations.of(account);
            self.access
                .write_affiliation(account, AffiliationEntry::default(), step);
            if self.access.affiliations.of(account) != before {
                self.announce_affiliation(account, step);
            }
        }
        self.unassign_all_hats(account, step);
        if self.followers() < followers {
            self.destroy_if_empty(account.as_jid(), step);
        }
        if self.notified.remove(account).is_some() {
            step.remove(NotifiedRecord::KIND, account.as_str());
        }
        step.remove(AUTHOR_KIND, account.as_str());
        step.remove(removal::REMOVED_CONTACT_KIND, account.as_str());
        if !self
            .shared_config
            .config
            .get()
            .keep_messages_of_deleted_accounts
        {
            self.erase_deleted(account, now, step);
        }
    }

    fn erase_deleted(&self, account: &BareJid, until: u64, step: &mut RoomInputOutcome) {
        let author = DeletedAuthor {
            account: account.clone(),
            occupant_id: self.occupant_id(account),
            until,
        };
        step.records.push(AccountRecordWrite::Put {
            kind: removal::REMOVED_CONTACT_KIND,
            name: author.record_name(),
            value: Vec::new(),
            terms: vec![removal::account_search_term(account)],
        });
        step.effects.push(RoomEffect::EraseDeleted(author));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::tests::open_room;
    use super::*;

    #[test]
    fn a_removal_record_that_is_read_late_spares_newer_messages() {
        let fixture = open_room("");
        let record = AccountRecord {
            kind: removal::REMOVED_CONTACT_KIND.to_owned(),
            name: "gone@users.example".to_owned(),
            value: removal::record_value(500),
        };
        let config = Arc::clone(&fixture.room().shared_config);
        let mut room = Room::load(fixture.room().jid.clone(), config, &[record]).unwrap();
        let step = room.remove_deleted_accounts(9_000_000);
        assert!(
            matches!(step.effects.last(), Some(RoomEffect::EraseDeleted(it)) if it.until == 60_500)
        );
    }

    #[test]
    fn an_interrupted_erasure_resumes_with_its_time_and_removes_nothing_else() {
        let fixture = open_room("");
        let name = "gone@users.example/500";
        let record = AccountRecord {
            kind: removal::REMOVED_CONTACT_KIND.to_owned(),
            name: name.to_owned(),
            value: Vec::new(),
        };
        let config = Arc::clone(&fixture.room().shared_config);
        let mut room = Room::load(fixture.room().jid.clone(), config, &[record]).unwrap();
        let step = room.remove_deleted_accounts(900);
        assert!(
            matches!(&step.effects[..], [RoomEffect::EraseDeleted(it)] if it.record_name() == name)
        );
        assert!(matches!(step.records[..], [AccountRecordWrite::Put { .. }]));
    }
}
