//! Login tokens that the provider's backend issues, and the login with them by ejabberd's mechanism X-OAUTH2.
//!
//! Only a token's hash is stored, with the credential version under which it was issued.

use prost::Message;
use rookery_stanza::BareJid;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{AccountRecordWrite, SearchTerm, StoreError};
use rookery_stream::SaslCondition;

use crate::authenticator::LoginFailure;
use crate::directory::Credential;
use crate::host_records::removal;
use crate::links::{hash, new_token};
use crate::login::{ClaimedAccount, StoredScramKeyInfo};
use crate::metrics::LoginResult;
use crate::status::write_records;
use crate::{AccountError, AccountManager, Authenticator, SaslLogin, SaslStepOutcome};

/// The record kind. A record is named after the hash of its token.
pub(crate) const KIND: &str = "login_token";
/// Maximum tokens of an account. A further one replaces the one that expires first.
const MAX_TOKENS: usize = 100;

#[derive(Clone, Copy, PartialEq, Message)]
struct LoginTokenRecord {
    /// In Unix milliseconds.
    #[prost(uint64, tag = "1")]
    expires: u64,
    #[prost(fixed64, tag = "2")]
    credential_version: u64,
}

rookery_storage::protobuf_record!(LoginTokenRecord, "login token");

fn term(hash: String) -> Vec<SearchTerm> {
    vec![SearchTerm {
        field: "token",
        text: hash,
    }]
}

impl AccountManager {
    /// Returns a token with which the account can log in until `expires`, in Unix milliseconds.
    pub async fn create_login_token(
        &self,
        account: &BareJid,
        expires: u64,
    ) -> Result<String, AccountError> {
        let (status, token) = (self.status(account).await?, new_token()?);
        let mut earlier = Vec::new();
        for record in self.store.read_data(account, KIND, None).await? {
            earlier.push((
                LoginTokenRecord::from_record(&record.value)?.expires,
                record.name,
            ));
        }
        earlier.sort_unstable();
        let expired = earlier.partition_point(|(at, _)| *at <= self.clock.unix_millis());
        earlier.truncate(expired.max((earlier.len() + 1).saturating_sub(MAX_TOKENS)));
        let mut writes: Vec<_> = earlier
            .iter()
            .map(|(_, name)| removal(KIND, name))
            .collect();
        let record = LoginTokenRecord {
            expires,
            credential_version: status.access.version(None),
        };
        writes.push(AccountRecordWrite::Put {
            kind: KIND,
            name: hash(&token, &[]),
            value: record.to_record(),
            terms: term(hash(&token, &[])),
        });
        let exists = write_records(&*self.store, account.clone(), writes).await?;
        exists.then_some(token).ok_or(AccountError::NoSuchAccount)
    }

    /// Deletes a token of an account at one of `hosts`, and returns that account. Its sessions stay.
    pub async fn revoke_login_token(
        &self,
        hosts: &[String],
        token: &str,
    ) -> Result<Option<BareJid>, StoreError> {
        let found = self
            .store
            .find_in_domains(hosts, KIND, term(hash(token, &[])));
        let Some((account, record)) = found.await?.pop() else {
            return Ok(None);
        };
        write_records(
            &*self.store,
            account.clone(),
            vec![removal(KIND, &record.name)],
        )
        .await?;
        Ok(Some(account))
    }
}

impl Authenticator {
    /// Decides a login by X-OAUTH2. An unknown account and a wrong, expired or revoked token get the same error.
    pub(crate) async fn check_login_token(
        &self,
        login: &mut SaslLogin,
        token: Credential,
    ) -> Result<SaslStepOutcome, LoginFailure> {
        let refused = || LoginFailure {
            cause: Some("invalid_token"),
            ..SaslCondition::NotAuthorized.into()
        };
        login.set_claimed(ClaimedAccount::named(token.account.as_ref()));
        let account = token.account.as_ref().ok_or_else(refused)?;
        let read = async {
            let (status, keys) = self.read_status_and_keys(Some(account)).await?;
            let name = hash(&token.secret, &[]);
            let stored = self
                .inner
                .store
                .read_data(account, KIND, Some(&name))
                .await?;
            let stored = stored
                .first()
                .map(|it| LoginTokenRecord::from_record(&it.value));
            Ok((status, keys.zip(stored.transpose()?)))
        };
        let read = self.inner.lookups.run(read).await.flatten();
        let (status, found) = read.map_err(|_| LoginFailure::temporary(LoginResult::StoreError))?;
        let found = found.filter(|(_, it)| {
            self.inner.clock.unix_millis() < it.expires
                && status.access.is_current(Some(it.credential_version), None)
        });
        let (keys, _) = found.ok_or_else(refused)?;
        login.set_claimed(ClaimedAccount {
            status,
            ..ClaimedAccount::named(Some(account))
        });
        login.set_stored_key_info(StoredScramKeyInfo {
            salt: Some(keys.salt().to_vec()),
            outdated: Vec::new(),
        });
        if login.offer().is_external(account) {
            Box::pin(self.confirm_token(login, account)).await?;
        }
        Ok(login.with_exchange(|it, _| it.on_directory_accepted(account.clone())))
    }
}
