//! Removes deleted accounts from a room, so that a new account with the same JID inherits no privileges.

use rookery_stanza::{BareJid, Jid, Stanza, ns as names};
use rookery_storage::removal;

use super::Room;
use super::affiliations::AffiliationEntry;
use super::step::RoomInputOutcome;

impl Room {
    /// Handles the internal stanza by which a local XMPP domain reports that one of its accounts was deleted.
    pub(super) fn account_removed(
        &mut self,
        from: &Jid,
        notice: &Stanza,
        step: &mut RoomInputOutcome,
    ) {
        let item = notice.child("item", names::ROSTER).ok().flatten();
        let account = item.and_then(|item| BareJid::parse(item.attribute("jid")?).ok());
        let is_host = |it: &BareJid| it.domain() == from.as_str() && it.local().is_some();
        if let Some(account) = account.filter(is_host) {
            self.remove_account(&account, step);
        }
    }

    /// Removes the accounts that were deleted while the room was not loaded.
    pub(crate) fn remove_deleted_accounts(&mut self) -> RoomInputOutcome {
        let mut step = RoomInputOutcome::default();
        for account in std::mem::take(&mut self.deleted_accounts) {
            self.remove_account(&account, &mut step);
        }
        step
    }

    fn remove_account(&mut self, account: &BareJid, step: &mut RoomInputOutcome) {
        if self.affiliations.get(account) != AffiliationEntry::default() {
            let before = self.affiliations.of(account);
            self.write_affiliation(account, AffiliationEntry::default(), step);
            if self.affiliations.of(account) != before {
                self.announce_affiliation(account, step);
            }
        }
        self.unassign_all_hats(account, step);
        step.remove(removal::REMOVED_CONTACT_KIND, account.as_str());
    }
}
