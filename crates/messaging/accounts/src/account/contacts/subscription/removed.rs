//! Ends all subscriptions, requests and pre-approvals with a contact whose account was removed (XEP-0077 §3.2), so
//! that the next owner of the name is a stranger.
//!
//! The account keeps a record of the removal ([`removal::REMOVED_CONTACT_KIND`]) until its roster is updated. It finds
//! the record when it is loaded, or is notified by a stanza from the host, which cannot be forged.

use rookery_auth::AccountManager;
use rookery_stanza::{BareJid, Jid, PresenceType, Stanza, StanzaType, ns};
use rookery_storage::{AccountRecord, AccountRecordWrite, RosterItem, Subscription, removal};

use super::is_visible;
use super::state::RosterSubscriptionState;
use crate::account::contacts::ContactHandler;
use crate::account::contacts::roster::{has_from, has_to, removal};
use crate::account::effect::{
    AccountEffect, AccountEffects, AccountInputOutcome, AccountStoreOperation,
    StoreOperationWithEffects,
};
use crate::account::profile::still_passes_filters;
use crate::account::{AccountInput, AccountInputContext};

/// Builds the removal notices for the contacts that an account's records list as removed.
pub(in crate::account) fn removed_contacts(
    account: &BareJid,
    records: &[AccountRecord],
) -> Vec<AccountInput> {
    let notes = records
        .iter()
        .filter(|it| it.kind == removal::REMOVED_CONTACT_KIND && it.name != account.as_str());
    let notices =
        notes.filter_map(|note| removal_notice(&BareJid::parse(&note.name).ok()?, account));
    notices
        .map(|notice| AccountInput::Received(notice, None))
        .collect()
}

/// Builds the stanza that notifies `to` that the account `contact` was removed. `to` may be that account itself.
pub fn removal_notice(contact: &BareJid, to: &BareJid) -> Option<Stanza> {
    let host = Jid::from_parts(None, contact.domain(), None).ok()?;
    let notice = Stanza::presence(PresenceType::Unsubscribed);
    let notice = notice.with_payload(removal(contact));
    Some(notice.with_from(host).with_to(to.to_jid()))
}

/// The contact whose account was removed, if this stanza is a removal notice from a host.
pub(in crate::account) fn removed_contact(
    stanza: &Stanza,
    cx: &AccountInputContext<'_>,
) -> Option<BareJid> {
    if stanza.kind != StanzaType::Presence(PresenceType::Unsubscribed) {
        return None;
    }
    let is_of_host = |from: &&Jid| {
        let hosts = &cx.env.hosts;
        from.local().is_none() && from.resource().is_none() && hosts.get(from.domain()).is_some()
    };
    let host = stanza.from.as_ref().filter(is_of_host)?;
    let item = stanza.child("item", ns::ROSTER).ok()??;
    let contact = BareJid::parse(item.attribute("jid")?).ok()?;
    // A tenant's token can send as its host, which must not speak for the accounts of another.
    (contact.domain() == host.domain()).then_some(contact)
}

impl ContactHandler<'_> {
    /// Handles the notice that a contact's account was removed. Returns whether only [`Self::forget_removed`] is left to do.
    pub(in crate::account) fn contact_removed(
        &mut self,
        contact: &BareJid,
        notice: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) -> bool {
        if *contact == *self.jid {
            // A notice about the account itself means that it was removed or changed in the store.
            step.next_effects().push(AccountEffect::Reload);
            return false;
        }
        if let Some(item) = self.state.roster.get(contact).filter(has_relationship) {
            self.end_relationship(&item, notice, cx, step);
            return false;
        }
        let forgotten = cx.env.features.on_account_removed(contact, self.view(cx));
        self.orders.push((forgotten, None));
        true
    }

    /// Ends all subscriptions with a contact whose account was removed. Once that is stored, the removal notice is
    /// handled a second time, to delete the remaining data about the contact.
    fn end_relationship(
        &mut self,
        before: &RosterItem,
        notice: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let after = RosterItem {
            subscription: Subscription::None,
            pending_out: false,
            approved: false,
            pending_in: None,
            ..before.clone()
        };
        let mut then = AccountEffects::default();
        for kind in cancellation_types(before) {
            let told = Stanza::presence(kind).with_from(before.jid.to_jid());
            let told = told.with_to(self.jid.to_jid());
            if still_passes_filters(&told, self.view(cx), cx) {
                self.sessions.deliver_to_interested(&told, &mut then);
            }
        }
        let is_visible = is_visible(Some(before), &after);
        let update = if after.listed {
            let version = is_visible.then(|| self.next_version(cx));
            self.state.roster.put(self.jid, after.clone(), version)
        } else {
            self.state.roster.forget(self.jid, &after.jid)
        };
        if is_visible {
            self.push_item(&after, &update, &mut then);
        }
        then.push(AccountEffect::Redo(Box::new(AccountInput::Received(
            notice, None,
        ))));
        let mut write =
            StoreOperationWithEffects::new(AccountStoreOperation::Roster(Box::new(update)));
        write.on_success = then;
        step.write(write);
    }

    /// Deletes the removal and pre-approval records of a contact.
    pub(in crate::account) fn forget_removed(
        &self,
        contact: &BareJid,
        step: &mut AccountInputOutcome,
    ) {
        let name = contact.to_string();
        let remove = |kind| AccountRecordWrite::Remove {
            kind,
            name: name.clone(),
        };
        step.write_records(
            self.jid,
            [
                removal::REMOVED_CONTACT_KIND,
                AccountManager::PRE_APPROVAL_KIND,
            ]
            .map(remove)
            .to_vec(),
        );
    }

    /// Stores or deletes the record of a pre-approval. The record lets the server find the pre-approval if the
    /// contact's account is removed.
    pub(in crate::account::contacts) fn record_pre_approval(
        &self,
        before: Option<&RosterItem>,
        after: &RosterItem,
        step: &mut AccountInputOutcome,
    ) {
        if before.is_some_and(|item| item.approved) == after.approved {
            return;
        }
        let write = if after.approved {
            AccountManager::pre_approval_record(&after.jid)
        } else {
            AccountRecordWrite::Remove {
                kind: AccountManager::PRE_APPROVAL_KIND,
                name: after.jid.to_string(),
            }
        };
        step.write_records(self.jid, vec![write]);
    }
}

/// Whether there is any subscription, request or pre-approval with the contact.
fn has_relationship(item: &RosterItem) -> bool {
    item.approved || RosterSubscriptionState::of(Some(item)) != RosterSubscriptionState::None
}

/// The presence types that the contact would send to end the subscriptions.
fn cancellation_types(item: &RosterItem) -> impl Iterator<Item = PresenceType> {
    let gets = has_to(item.subscription) || item.pending_out;
    let gives = has_from(item.subscription) || item.pending_in.is_some();
    let ends = [
        (gets, PresenceType::Unsubscribed),
        (gives, PresenceType::Unsubscribe),
    ];
    ends.into_iter()
        .filter_map(|(ends, kind)| ends.then_some(kind))
}
