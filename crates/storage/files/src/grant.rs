//! Ties an upload slot to its account's [credential version](rookery_storage::access).
//!
//! The PUT URL carries the account and the version, masked with the server's secret. They need no signature: the
//! account must own the file's location, and a later version cannot be guessed.

use std::sync::Arc;

use data_encoding::BASE64URL_NOPAD;
use rookery_lifecycle::DomainSet;
use rookery_stanza::BareJid;
use rookery_storage::{AccountAccess, AccountDataStore};

use crate::address::{FileLocation, UploadUrlSecret};
use crate::file_store::FileTransferError;
use crate::files::UploadManager;

/// The accounts that may upload.
#[derive(Clone, Debug)]
pub(crate) struct UploadAccounts {
    pub(crate) store: Arc<dyn AccountDataStore>,
    pub(crate) hosts: DomainSet,
    suspended: DomainSet,
}

impl UploadManager {
    /// Makes slots end with a revocation or ban of their account, and with the removal or suspension of its host.
    /// `suspended` includes the components of suspended hosts.
    pub fn with_accounts(
        mut self,
        store: Arc<dyn AccountDataStore>,
        hosts: DomainSet,
        suspended: DomainSet,
    ) -> Self {
        self.accounts = Some(UploadAccounts {
            store,
            hosts,
            suspended,
        });
        self
    }

    /// Lets these components upload in their own names, each up to a total size in bytes.
    pub fn with_components(mut self, quotas: impl IntoIterator<Item = (BareJid, u64)>) -> Self {
        let quotas = quotas
            .into_iter()
            .map(|(jid, max)| (self.secret.owner(&jid), max));
        self.component_quotas = Arc::new(quotas.collect());
        self
    }

    /// Whether `owner` is a component that may upload.
    pub fn is_component(&self, owner: &BareJid) -> bool {
        self.component_quotas
            .contains_key(&self.secret.owner(owner))
    }

    /// Fails if a slot is no longer valid for its account. Returns whether a deletion of the account would be noticed,
    /// which needs a stored version.
    pub(crate) async fn check_grant(
        &self,
        place: &FileLocation,
        grant: &str,
    ) -> Result<bool, FileTransferError> {
        let Some(accounts) = self.accounts.as_ref().filter(|_| place.needs_grant()) else {
            return Ok(false);
        };
        let is_component = self.component_quotas.contains_key(&place.owner);
        let decoded = decode(grant, place, &self.secret).filter(|(it, _)| {
            (is_component || accounts.hosts.contains(it.domain()))
                && !accounts.suspended.contains(it.domain())
        });
        let (account, version) = decoded.ok_or(FileTransferError::NotAllowed)?;
        if is_component {
            return Ok(false);
        }
        let access = AccountAccess::read(&*accounts.store, &account).await;
        let access = access.map_err(|_| FileTransferError::Unavailable)?;
        let is_allowed = access.allows(Some(version), None, self.now() * 1000);
        is_allowed
            .then_some(version != AccountAccess::INITIAL.version(None))
            .ok_or(FileTransferError::NotAllowed)
    }
}

pub(crate) fn encode(
    account: &BareJid,
    version: u64,
    place: &FileLocation,
    secret: &UploadUrlSecret,
) -> String {
    let plain = [&version.to_be_bytes(), account.as_str().as_bytes()].concat();
    BASE64URL_NOPAD.encode(&mask(&plain, place, secret))
}

fn decode(grant: &str, place: &FileLocation, secret: &UploadUrlSecret) -> Option<(BareJid, u64)> {
    let plain = mask(
        &BASE64URL_NOPAD.decode(grant.as_bytes()).ok()?,
        place,
        secret,
    );
    let (version, account) = plain.split_first_chunk()?;
    let account = BareJid::parse(str::from_utf8(account).ok()?).ok()?;
    (secret.owner(&account) == place.owner).then_some((account, u64::from_be_bytes(*version)))
}

/// Masks or unmasks bytes with a key stream that differs for each file.
fn mask(bytes: &[u8], place: &FileLocation, secret: &UploadUrlSecret) -> Vec<u8> {
    let file = place.file();
    let block =
        |index: u64| secret.truncated_hash(&[b"grant", file.as_bytes(), &index.to_be_bytes()]);
    bytes
        .iter()
        .zip((0..).flat_map(block))
        .map(|(byte, key)| byte ^ key)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_is_valid_only_for_its_own_slot_and_account() {
        let secret = UploadUrlSecret::new(b"secret");
        let [romeo, juliet] =
            ["romeo@a.example", "juliet@a.example"].map(|it| BareJid::parse(it).unwrap());
        let [place, other] =
            [0, 0].map(|it| FileLocation::new(secret.owner(&romeo), it, None).unwrap());
        let grant = encode(&romeo, 7, &place, &secret);
        assert!(place.needs_grant());
        assert_eq!(decode(&grant, &place, &secret), Some((romeo, 7)));
        assert_eq!(decode(&grant, &other, &secret), None);
        for wrong in ["", "!", &encode(&juliet, 7, &place, &secret)] {
            assert_eq!(decode(wrong, &place, &secret), None);
        }
    }
}
