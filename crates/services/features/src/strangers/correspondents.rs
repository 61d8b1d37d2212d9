//! The addresses outside its subscriptions that an account has written to, and whose answers it therefore accepts.

use std::collections::BTreeMap;

use rookery_extension::{
    AccountData, AccountView, FeatureAction, FeatureStateUpdate, VirtualHosts,
};
use rookery_stanza::{BareJid, Jid};
use rookery_storage::{
    AccountRecord, AccountRecordUpdate, AccountRecordWrite, StoreError, removal,
};

pub(super) const MAX_CORRESPONDENTS: usize = 500;

/// An account's latest correspondents, by bare JID.
///
/// Each is a record with that name. Its value is the time as a big-endian `u64`, followed by a byte 1 for
/// [`Relation::Contacted`] or 2 for [`Relation::Joined`].
#[derive(Clone, Debug, Default)]
pub(super) struct Correspondents(BTreeMap<String, (u64, Relation)>);

/// The kind of stanza that an account has sent to a correspondent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Relation {
    /// Only an IQ set, such as a pubsub subscription. Clients send those by themselves, so it admits only a service or
    /// pubsub events.
    Asked,
    /// The presence that joins a room. A message to it would still be a first contact.
    Joined,
    /// A message, a contact request or an invitation.
    Contacted,
}

impl AccountData for Correspondents {
    const KIND: &'static str = super::CORRESPONDENT_KIND;

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        let read = |record: &AccountRecord| {
            let time = record.value.first_chunk().copied().unwrap_or_default();
            let relation = match record.value.get(time.len()) {
                Some(1) => Relation::Contacted,
                Some(2) => Relation::Joined,
                _ => Relation::Asked,
            };
            (record.name.clone(), (u64::from_be_bytes(time), relation))
        };
        Ok((!records.is_empty()).then(|| Self(records.iter().map(read).collect())))
    }
}

impl Correspondents {
    /// The account's relation to the bare JID of `jid`.
    pub(super) fn relation(jid: &Jid, account: AccountView<'_>) -> Option<Relation> {
        let all: &Self = account.feature_state.get()?;
        all.0.get(jid.bare_str()).map(|(_, relation)| *relation)
    }

    /// Adds correspondents, and drops the oldest ones beyond the limit.
    pub(super) fn add(
        added: Vec<(BareJid, Relation)>,
        hosts: &VirtualHosts,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let mut all: Self = account.feature_state.get().cloned().unwrap_or_default();
        let (kind, mut writes) = (Self::KIND, Vec::new());
        for (jid, relation) in added.into_iter().take(MAX_CORRESPONDENTS) {
            if all.0.len() >= MAX_CORRESPONDENTS && !all.0.contains_key(jid.as_str()) {
                let oldest = all.0.iter().min_by_key(|(_, (time, _))| *time);
                let name = oldest.map(|(name, _)| name.clone()).unwrap_or_default();
                all.0.remove(&name);
                writes.push(AccountRecordWrite::Remove { kind, name });
            }
            all.0.insert(jid.to_string(), (account.now, relation));
            let mut value = account.now.to_be_bytes().to_vec();
            value.extend(match relation {
                Relation::Asked => None,
                Relation::Contacted => Some(1),
                Relation::Joined => Some(2),
            });
            // The deletion of a local account finds the record by this term.
            let is_local = super::is_local_account(jid.as_jid(), hosts);
            writes.push(AccountRecordWrite::Put {
                kind,
                name: jid.to_string(),
                value,
                terms: Vec::from_iter(is_local.then(|| removal::account_search_term(&jid))),
            });
        }
        store(all, writes, account)
    }

    /// Makes an address a stranger again: a removed contact, or the name of a deleted account.
    pub(super) fn forget(removed: &BareJid, account: AccountView<'_>) -> Vec<FeatureAction> {
        let mut all: Self = account.feature_state.get().cloned().unwrap_or_default();
        let Some((name, _)) = all.0.remove_entry(removed.as_str()) else {
            return Vec::new();
        };
        let kind = Self::KIND;
        store(
            all,
            vec![AccountRecordWrite::Remove { kind, name }],
            account,
        )
    }
}

/// Replaces an account's state and writes its records. The quota does not apply, or a full one would lift the limits.
pub(super) fn store(
    state: impl AccountData,
    writes: Vec<AccountRecordWrite>,
    account: AccountView<'_>,
) -> Vec<FeatureAction> {
    let update = AccountRecordUpdate {
        account: account.jid.clone(),
        writes,
        limit: u64::MAX,
    };
    vec![
        FeatureAction::UpdateState(FeatureStateUpdate::new(Some(state))),
        FeatureAction::Store(update),
    ]
}
