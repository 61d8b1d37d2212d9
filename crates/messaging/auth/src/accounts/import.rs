//! Creates many accounts at once.

use std::fmt;

use futures_util::stream::{self, StreamExt as _};
use rookery_delivery::HookEvent;
use rookery_stanza::BareJid;
use rookery_storage::ScramCredentials;
use zeroize::Zeroizing;

use super::{AccountManager, Claimant, creation_result, credentials};
use crate::account_error::AccountError;
use crate::stored_keys;

/// Number of accounts per store write during an import.
const IMPORT_BATCH: usize = 512;
/// Number of passwords that an import hashes in one job. A job takes tens of milliseconds, and a login that needs a
/// hashing thread may wait that long.
const HASH_BATCH: usize = 8;
/// Number of names that are checked in the store at a time.
const CONCURRENT_CHECKS: usize = 16;
/// Number of credential versions that are stored at a time.
const CONCURRENT_WRITES: usize = 64;

/// An account to create.
pub struct NewAccount {
    /// The JID of the new account, not yet normalised.
    pub jid: String,
    /// The account's password, or SCRAM keys exported from another server (RFC 5803 §2). Keys for several hashes are
    /// separated by spaces.
    pub password: String,
}

impl AccountManager {
    /// Creates accounts in batches. Returns the results in input order.
    pub async fn import(&self, accounts: Vec<NewAccount>) -> Vec<Result<BareJid, AccountError>> {
        let mut answers = Vec::with_capacity(accounts.len());
        let mut rest = accounts.into_iter();
        loop {
            let part: Vec<_> = rest.by_ref().take(IMPORT_BATCH).collect();
            if part.is_empty() {
                return answers;
            }
            answers.extend(self.import_batch(part).await);
        }
    }

    async fn import_batch(&self, part: Vec<NewAccount>) -> Vec<Result<BareJid, AccountError>> {
        let addressed: Vec<_> = part
            .into_iter()
            .map(|new| {
                (
                    self.parse_account_jid(&new.jid),
                    Zeroizing::new(new.password),
                )
            })
            .collect();
        let mut ready = Vec::with_capacity(addressed.len());
        let mut answers = Vec::with_capacity(addressed.len());
        let checks =
            stream::iter(self.hash_all(addressed).await).map(|(address, credentials)| async move {
                let (account, credentials) = (address?, credentials?);
                self.prepare_name(&account, Claimant::Operator)
                    .await
                    .map(|()| (account, credentials))
            });
        let checked: Vec<_> = checks.buffered(CONCURRENT_CHECKS).collect().await;
        let hosts = checked.iter().flatten().map(|it| it.0.domain()).collect();
        let mut places = self.free_places(hosts).await;
        for new in checked {
            answers.push(new.and_then(|(account, credentials)| {
                places.take(&account)?;
                ready.push((account.clone(), credentials));
                Ok(account)
            }));
        }
        let created = match self.store.create_accounts(ready).await {
            Ok(created) => created,
            Err(error) => {
                let failed = |answer: Result<_, _>| answer.and(Err(error.clone().into()));
                return answers.into_iter().map(failed).collect();
            }
        };
        let mut created = created.iter();
        let mut settled = Vec::with_capacity(answers.len());
        for answer in answers {
            settled.push(answer.and_then(|account| creation_result(account, created.next())));
        }
        let new: Vec<_> = settled.iter().flatten().cloned().collect();
        let store = |account| async move { self.store_first_version(&account, None).await };
        stream::iter(new)
            .for_each_concurrent(CONCURRENT_WRITES, store)
            .await;
        for account in settled.iter().flatten() {
            self.hooks
                .report(HookEvent::AccountCreated(account.clone()));
        }
        settled
    }

    /// Hashes passwords in parallel. Returns the results in input order.
    async fn hash_all<A: Send + 'static>(
        &self,
        passwords: Vec<(A, Zeroizing<String>)>,
    ) -> Vec<(A, Result<ScramCredentials, AccountError>)> {
        let mut passwords = passwords.into_iter();
        let batches = std::iter::from_fn(|| {
            let batch: Vec<_> = passwords.by_ref().take(HASH_BATCH).collect();
            (!batch.is_empty()).then_some(batch)
        });
        let batches: Vec<_> = batches.collect();
        let iterations = self.iterations;
        let hash_batch = async |batch: Vec<(A, Zeroizing<String>)>| {
            let (subjects, passwords): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
            let count = passwords.len();
            let work = move || -> Vec<_> {
                let made = |password: &Zeroizing<String>| match stored_keys::read(password) {
                    Some(keys) => Ok(keys?),
                    None => credentials(password, iterations),
                };
                passwords.iter().map(made).collect()
            };
            let hashed = self.hashing.run(work).await.unwrap_or_else(|error| {
                std::iter::repeat_with(|| Err(error.into()))
                    .take(count)
                    .collect()
            });
            subjects.into_iter().zip(hashed)
        };
        let hashed: Vec<_> = stream::iter(batches)
            .map(hash_batch)
            .buffered(self.parallel_hash_jobs)
            .collect()
            .await;
        hashed.into_iter().flatten().collect()
    }
}

impl fmt::Debug for NewAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewAccount")
            .field("jid", &self.jid)
            .finish_non_exhaustive()
    }
}
