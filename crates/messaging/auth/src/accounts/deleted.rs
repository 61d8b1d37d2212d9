//! Tombstones of deleted accounts, which keep users from taking the name, and older tokens from logging in.
//!
//! A tombstone is a record of the host, and stays until the host is erased.

use prost::Message;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{AccountRecordWrite, StoreError};

use super::AccountManager;
use crate::account_error::AccountError;
use crate::directory::TokenCutoff;
use crate::host_records::{HostRecords, localpart, put};
use crate::signup::lookalikes;
use crate::status::AccountStatus;

/// The record kind of the tombstones. A record is named after the localpart.
pub(crate) const DELETED_NAME: &str = "host.deleted_name";

#[derive(Clone, Copy, PartialEq, Message)]
struct Tombstone {
    #[prost(message, required, tag = "1")]
    cutoff: TokenCutoff,
    /// Whether an operator has let users take the name. Older tokens stay refused.
    #[prost(bool, tag = "2")]
    is_released: bool,
}

rookery_storage::protobuf_record!(Tombstone, "deleted name");

impl AccountManager {
    /// Builds the writes to the host's records that precede an account's deletion.
    pub(super) fn tombstone_writes(
        &self,
        account: &BareJid,
        cutoff: TokenCutoff,
    ) -> Vec<AccountRecordWrite> {
        let tombstone = Tombstone {
            cutoff,
            is_released: false,
        };
        let mut writes = vec![AccountRecordWrite::Put {
            kind: DELETED_NAME,
            name: localpart(account).to_owned(),
            value: tombstone.to_record(),
            terms: Vec::from_iter(lookalikes::search_term(account)),
        }];
        if self.reserves_deleted_names {
            let now = self.clock.unix_millis();
            writes.push(crate::imported::reservation_record(account, now));
        }
        writes
    }

    async fn tombstone(&self, account: &BareJid) -> Result<Option<Tombstone>, StoreError> {
        let records = self.host_records(account.domain());
        let mut found = records.read(DELETED_NAME, Some(localpart(account))).await?;
        Ok(found.pop().map(|(_, it)| it))
    }

    /// Whether an account of this name has ever been deleted.
    pub async fn was_deleted(&self, account: &BareJid) -> Result<bool, StoreError> {
        Ok(self.tombstone(account).await?.is_some())
    }

    /// Whether the host keeps users from taking the names of deleted accounts.
    pub(crate) fn protects_deleted_names(&self, host: &str) -> bool {
        let hosts = self.host_settings.get();
        hosts.get(host).is_none_or(|it| !it.reuse_deleted_names)
    }

    /// Whether users cannot take this name, because its account was deleted.
    pub(crate) async fn is_name_retired(&self, account: &BareJid) -> Result<bool, StoreError> {
        Ok(self.protects_deleted_names(account.domain())
            && (self.tombstone(account).await?).is_some_and(|it| !it.is_released))
    }

    /// Adds the cutoff from the last deletion of the name, or erasure of its host, to a status without an owner.
    /// Returns whether that changes the status.
    pub async fn inherit_token_cutoff(
        &self,
        account: &BareJid,
        status: &mut AccountStatus,
    ) -> Result<bool, StoreError> {
        if status.link.is_some() {
            return Ok(false);
        }
        let deleted = self.tombstone(account).await?.map(|it| it.cutoff);
        let hosts = self.host_settings.get();
        let erased = hosts.get(account.domain()).and_then(|it| it.erased_at);
        let before = status.token_cutoff;
        let inherited = deleted.into_iter().chain(erased.map(TokenCutoff::at));
        status.token_cutoff = inherited.fold(before, TokenCutoff::merge);
        Ok(status.token_cutoff != before)
    }
}

impl HostRecords<'_> {
    /// Lists up to `limit` localparts after `after` that only a tombstone holds, in order, with the time of the deletion.
    pub async fn deleted_names(
        &self,
        after: &str,
        limit: usize,
    ) -> Result<Vec<(String, u64)>, StoreError> {
        let mut all = self.read::<Tombstone>(DELETED_NAME, None).await?;
        all.retain(|(name, it)| !it.is_released && name.as_str() > after);
        let mut found = Vec::new();
        for (name, tombstone) in all {
            if found.len() == limit {
                break;
            }
            // A tombstone stays when an operator or a restore brings the name back.
            let account = BareJid::from_prepared(&format!("{name}@{}", self.host));
            if !self.accounts.store.account_exists(&account).await? {
                found.push((name, tombstone.cutoff.at));
            }
        }
        Ok(found)
    }

    /// Lets users take the name of a deleted account. Returns false if no tombstone kept them from it.
    pub(crate) async fn release_deleted(&self, account: &BareJid) -> Result<bool, AccountError> {
        let found = self.accounts.tombstone(account).await?;
        let Some(mut tombstone) = found.filter(|it| !it.is_released) else {
            return Ok(false);
        };
        tombstone.is_released = true;
        let write = put(DELETED_NAME, localpart(account), &tombstone);
        self.write(vec![write], u64::MAX).await.map(|()| true)
    }
}
