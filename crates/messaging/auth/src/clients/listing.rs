//! Lists an account's clients and revokes their access (XEP-0494).

use rookery_stanza::{BareJid, ClientId};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{StoreError, StoredClient};

use super::{CLIENT_RECORD_KIND, ClientRegistry, tokens};
use crate::metrics::FastTokenEvent;

/// A client that has logged in to an account. Times are seconds since 1970-01-01T00:00:00Z.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownClient {
    /// The client's id within the account.
    pub id: ClientId,
    /// When the client first logged in.
    pub first_seen: u64,
    /// When the client last logged in, accurate to an hour.
    pub last_seen: u64,
    /// The software name that the client reported.
    pub software: Option<String>,
    /// The device name that the client reported.
    pub device: Option<String>,
    /// Whether the client has logged in with the account's current password.
    pub knows_password: bool,
    /// Whether the client has a valid FAST token.
    pub has_token: bool,
}

/// Result of revoking a client's access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevokeClientAccessResult {
    /// Access was revoked.
    Done,
    /// The account has no client with this id.
    Unknown,
    /// Access was not revoked, because the client could log in again with the password. The user must change the
    /// password first (XEP-0494 §"Revoking access").
    KnowsPassword,
}

// === impl ClientRegistry ===

impl ClientRegistry {
    /// Lists, in no particular order, the account's clients that have a valid token or were seen recently.
    pub async fn list(&self, account: &BareJid) -> Result<Vec<KnownClient>, StoreError> {
        let salt = self.salt(account).await?;
        let records = self
            .inner
            .store
            .read_data(account, CLIENT_RECORD_KIND, None)
            .await?;
        let now = self.now();
        let forget = self.inner.settings.get().clients.forget_seconds;
        let mut known = Vec::with_capacity(records.len());
        for datum in records {
            let (Ok(id), Ok(client)) =
                (datum.name.parse(), StoredClient::from_record(&datum.value))
            else {
                tracing::warn!(%account, client = datum.name, "the stored record of a client app is unreadable; it is left out of the account's list of clients");
                continue;
            };
            let has_token = tokens::has_valid_token(&client, &salt, now);
            let seen = now.saturating_sub(client.last_seen) <= forget;
            if has_token || seen {
                known.push(KnownClient {
                    id,
                    first_seen: client.first_seen,
                    last_seen: client.last_seen,
                    knows_password: client.knows_password && client.salt == salt,
                    has_token,
                    software: client.software,
                    device: client.device,
                });
            }
        }
        Ok(known)
    }

    /// Like [`Self::remove`], but refuses a client that could log in again with the password.
    pub async fn revoke(
        &self,
        account: &BareJid,
        id: ClientId,
    ) -> Result<RevokeClientAccessResult, StoreError> {
        let salt = self.salt(account).await?;
        let Some(client) = self.read(account, id).await? else {
            return Ok(RevokeClientAccessResult::Unknown);
        };
        if client.knows_password && client.salt == salt {
            return Ok(RevokeClientAccessResult::KnowsPassword);
        }
        self.remove(account, id).await?;
        Ok(RevokeClientAccessResult::Done)
    }

    /// Revokes a client's logins, tokens and push registrations. Its sessions end when the account's home reloads.
    pub async fn remove(&self, account: &BareJid, id: ClientId) -> Result<(), StoreError> {
        let _writing = self.lock_client(id).await;
        let now = self.inner.clock.unix_millis();
        crate::revocation::revoke_client(&*self.inner.store, account, id, now).await?;
        self.count(FastTokenEvent::Revoked);
        Ok(())
    }

    /// The salt of the account's password.
    async fn salt(&self, account: &BareJid) -> Result<Vec<u8>, StoreError> {
        let credentials = self.inner.store.credentials(account).await?;
        let salt = credentials.map(|credentials| credentials.salt().to_vec());
        Ok(salt.unwrap_or_default())
    }
}
