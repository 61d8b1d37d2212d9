//! Registry of each account's clients (XEP-0494) and their FAST tokens (XEP-0484).
//!
//! A client is an installed app with a user agent id (XEP-0388 §"Initiation"). Its record is deleted with the account.
//! Its tokens end with its credential version, and with the password's salt, which is all that release 0.1.0 changes.
//!
//! * `identity` derives ids, resources and tokens from the server secret;
//! * `tokens` implements the token lifecycle, without I/O.

mod identity;
mod listing;
pub(crate) mod tokens;

use std::fmt;
use std::sync::Arc;

use futures_util::future::try_join;
use rookery_lifecycle::{Clock, ReloadableSettings};
use rookery_stanza::{BareJid, ClientId};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{
    AccountAccess, AccountDataStore, AccountRecordUpdate, AccountRecordWrite, RecordUpdateOutcome,
    StoreError, StoredClient, StoredFastToken, WriteFencingToken,
};
use rookery_stream::{GrantedFastToken, Sasl2Options, Sasl2SuccessDetails};
use rookery_telemetry::CounterFamily;
use tokio::sync::{Mutex, MutexGuard};

pub(crate) use self::identity::ClientIdAndTokenSecret;
pub use self::listing::{KnownClient, RevokeClientAccessResult};
use self::tokens::{FastTokenParams, FastTokenRejection, FastTokenSlot, SLOTS};
use crate::config::AuthConfig;
use crate::hashed_token::FastTokenSecret;
use crate::metrics::FastTokenEvent;

/// The value of the `kind` field of the store records that describe an account's client apps.
pub(crate) const CLIENT_RECORD_KIND: &str = "client";
/// Number of locks that serialise writes to client records. Clients that map to the same lock wait for each other.
const WRITE_LOCKS: usize = 64;
/// Minimum interval between updates of a client's `last_seen`, in seconds.
const LAST_SEEN_INTERVAL: u64 = 3600;

/// Registry of the clients of all accounts. Clones are cheap and share state.
#[derive(Clone)]
pub struct ClientRegistry {
    inner: Arc<ClientRegistryState>,
}

struct ClientRegistryState {
    store: Arc<dyn AccountDataStore>,
    client_secret: ClientIdAndTokenSecret,
    clock: Clock,
    settings: ReloadableSettings<AuthConfig>,
    events: CounterFamily<FastTokenEvent>,
    write_locks: [Mutex<()>; WRITE_LOCKS],
}

/// A client's stored record, locked against other writes while a login with a FAST token is verified.
pub(crate) struct ClientRecordWriteGuard<'a> {
    _writing: MutexGuard<'a, ()>,
    account: BareJid,
    id: ClientId,
    client: StoredClient,
    salt: Vec<u8>,
    /// The client's two FAST tokens: the newly issued one and the one in use. A missing token is
    /// replaced by a fake, so that timing does not reveal its absence.
    pub(crate) tokens: [FastTokenCandidate; 2],
}

/// A FAST token to check a login against. If the client has no token, this is a fake, so that
/// timing does not reveal its absence.
pub(crate) struct FastTokenCandidate {
    /// The real or decoy token value.
    pub(crate) secret: FastTokenSecret,
    /// Which of the client's two stored FAST tokens this is, or `None` for a fake token.
    pub(crate) slot: Option<FastTokenSlot>,
}

/// A successful login without a FAST token, to be saved in the client's record.
pub(crate) struct LoginWithoutFastToken<'a> {
    /// The account that the client logged in to.
    pub(crate) account: &'a BareJid,
    /// The account's credential version at the time of the login.
    pub(crate) access: &'a AccountAccess,
    /// The salt of the account's password at the time of the login. A different salt later reveals a password change.
    pub(crate) salt: Option<&'a [u8]>,
    /// Whether the client has shown that it knows the password.
    pub(crate) knows_password: bool,
    /// The client's SASL2 options.
    pub(crate) sasl2_options: &'a Sasl2Options,
    /// The SASL mechanism for which to issue a FAST token, if the client asked for one that the server offers.
    pub(crate) token: Option<&'a str>,
    /// The latest expiry of the client's tokens, in Unix seconds.
    pub(crate) tokens_expire: Option<u64>,
}

/// Why a FAST login fails although the client presented a matching token.
#[derive(Debug)]
pub(crate) enum FastLoginError {
    /// The token is expired or replayed.
    Rejected(FastTokenRejection),
    /// The store failed to save the client's record after the login with the FAST token.
    Store(StoreError),
}

// === impl ClientRegistry ===

impl ClientRegistry {
    pub(crate) fn new(
        settings: ReloadableSettings<AuthConfig>,
        store: Arc<dyn AccountDataStore>,
        clock: Clock,
        client_secret: ClientIdAndTokenSecret,
        events: CounterFamily<FastTokenEvent>,
    ) -> Self {
        let inner = ClientRegistryState {
            store,
            client_secret,
            clock,
            settings,
            events,
            write_locks: std::array::from_fn(|_| Mutex::new(())),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Derives the client id and resource for a user agent id.
    fn identify(&self, account: &BareJid, agent: &str) -> Sasl2SuccessDetails {
        Sasl2SuccessDetails {
            client: Some(self.inner.client_secret.client(account, agent)),
            resource: Some(self.inner.client_secret.resource(account, agent)),
            token: None,
        }
    }

    /// Locks a client's record and loads its FAST tokens for one SASL mechanism. Does the same work for an unknown
    /// account or client, so that timing does not reveal whether they exist.
    pub(crate) async fn lock_for_token_login(
        &self,
        account: &BareJid,
        agent: &str,
        mechanism: &str,
        access: &AccountAccess,
    ) -> Result<ClientRecordWriteGuard<'_>, StoreError> {
        let inner = &self.inner;
        let id = inner.client_secret.client(account, agent);
        let writing = self.lock_client(id).await;
        let (credentials, client) =
            try_join(inner.store.credentials(account), self.read(account, id)).await?;
        let mut client = client.unwrap_or_default();
        tokens::drop_revoked(&mut client, access.version(Some(id)));
        let tokens = SLOTS.map(|slot| {
            let token = tokens::token_in_slot(&client, slot, mechanism);
            let made_up = StoredFastToken {
                seed: Vec::new(),
                mechanism: String::new(),
                issued: 0,
                expires: 0,
                replay_counter: 0,
            };
            let slot = token.is_some().then_some(slot);
            FastTokenCandidate {
                secret: inner
                    .client_secret
                    .token(account, id, token.unwrap_or(&made_up)),
                slot: slot.filter(|_| credentials.is_some()),
            }
        });
        Ok(ClientRecordWriteGuard {
            _writing: writing,
            account: account.clone(),
            id,
            client,
            salt: credentials
                .map(|credentials| credentials.salt().to_vec())
                .unwrap_or_default(),
            tokens,
        })
    }

    /// Records a login with a FAST token, and issues a new token if one is requested or due. `slot`
    /// says which of the client's two tokens was used. The client's record is stored before the
    /// login reply is sent.
    pub(crate) async fn record_token_login(
        &self,
        held: ClientRecordWriteGuard<'_>,
        slot: FastTokenSlot,
        wishes: &Sasl2Options,
        wanted: Option<&str>,
    ) -> Result<Sasl2SuccessDetails, FastLoginError> {
        let now = self.now();
        let used = wishes.fast.unwrap_or_default();
        let mut client = held.client.clone();
        if let Err(refused) = tokens::validate_and_use(&mut client, slot, used, &held.salt, now) {
            self.count(match refused {
                FastTokenRejection::Expired => FastTokenEvent::Expired,
                FastTokenRejection::Replayed => FastTokenEvent::Replayed,
            });
            return Err(FastLoginError::Rejected(refused));
        }
        let settings = self.inner.settings.snapshot();
        let due =
            || tokens::due_for_rotation(&client, &settings.fast, now).filter(|_| !used.invalidate);
        let mechanism = wanted.map(str::to_owned).or_else(due);
        let mut grants = Sasl2SuccessDetails {
            token: mechanism.and_then(|mechanism| {
                self.issue(&held.account, held.id, &mut client, &mechanism, now)
            }),
            client: Some(held.id),
            resource: wishes
                .agent
                .as_deref()
                .map(|agent| self.inner.client_secret.resource(&held.account, agent)),
        };
        if used.invalidate {
            self.count(FastTokenEvent::Invalidated);
        }
        update(&mut client, wishes, now);
        if client == held.client {
            return Ok(grants);
        }
        let written = self.write(&held.account, vec![put(held.id, &client)]).await;
        match written.map_err(FastLoginError::Store)? {
            RecordUpdateOutcome::Done => Ok(grants),
            // The client's record was not stored, because the account is being removed. A new FAST
            // token would not work, so send none.
            RecordUpdateOutcome::NoSuchAccount | RecordUpdateOutcome::QuotaExceeded => {
                grants.token = None;
                Ok(grants)
            }
        }
    }

    /// Updates a client's record after a login without a FAST token. If the store fails, the login still succeeds, but
    /// the client is issued no token.
    pub(crate) async fn record_login(
        &self,
        arrival: LoginWithoutFastToken<'_>,
    ) -> Sasl2SuccessDetails {
        let Some(agent) = arrival.sasl2_options.agent.as_deref() else {
            return Sasl2SuccessDetails::default();
        };
        let mut grants = self.identify(arrival.account, agent);
        let (Some(id), Some(salt)) = (grants.client, arrival.salt) else {
            return grants;
        };
        if arrival.token.is_none() && !self.inner.settings.get().clients.remember {
            return grants;
        }
        match self.store_client_record(&arrival, id, salt).await {
            Ok(token) => grants.token = token,
            Err(error) => {
                tracing::warn!(account = %arrival.account, %error, "cannot store the record of a client app; its login succeeds, but it gets no FAST token");
            }
        }
        grants
    }

    async fn store_client_record(
        &self,
        arrival: &LoginWithoutFastToken<'_>,
        id: ClientId,
        salt: &[u8],
    ) -> Result<Option<GrantedFastToken>, StoreError> {
        let (account, now) = (arrival.account, self.now());
        let _writing = self.lock_client(id).await;
        let known = self.read(account, id).await?;
        let mut client = known.clone().unwrap_or(StoredClient {
            first_seen: now,
            ..StoredClient::default()
        });
        if client.salt != salt {
            client = StoredClient {
                salt: salt.to_vec(),
                knows_password: false,
                current_token: None,
                unused_token: None,
                ..client
            };
        }
        tokens::drop_revoked(&mut client, arrival.access.version(Some(id)));
        client.knows_password |= arrival.knows_password;
        if arrival.token.is_some() {
            client.tokens_expire = arrival.tokens_expire;
        }
        update(&mut client, arrival.sasl2_options, now);
        let token = arrival
            .token
            .and_then(|mechanism| self.issue(account, id, &mut client, mechanism, now));
        if known.as_ref() == Some(&client) {
            return Ok(None);
        }
        let mut writes = vec![put(id, &client)];
        if known.is_none() {
            writes.extend(self.eviction_writes(account, now).await?);
        }
        match self.write(account, writes).await? {
            RecordUpdateOutcome::Done => Ok(token),
            RecordUpdateOutcome::NoSuchAccount | RecordUpdateOutcome::QuotaExceeded => Ok(None),
        }
    }

    /// Records that a client has changed the account's password, and drops its tokens for the old password.
    pub async fn changed_password(
        &self,
        account: &BareJid,
        id: ClientId,
    ) -> Result<(), StoreError> {
        let _writing = self.lock_client(id).await;
        let credentials = self.inner.store.credentials(account).await?;
        let known = self.read(account, id).await?;
        if let (Some(credentials), Some(client)) = (credentials, known) {
            let client = StoredClient {
                salt: credentials.salt().to_vec(),
                knows_password: true,
                current_token: None,
                unused_token: None,
                ..client
            };
            self.write(account, vec![put(id, &client)]).await?;
        }
        Ok(())
    }

    /// Returns the store writes that delete an account's expired client records. If the account has its maximum number
    /// of clients, the writes also delete the least recently seen ones, to make room for a new client.
    async fn eviction_writes(
        &self,
        account: &BareJid,
        now: u64,
    ) -> Result<Vec<AccountRecordWrite>, StoreError> {
        let records = self
            .inner
            .store
            .read_data(account, CLIENT_RECORD_KIND, None)
            .await?;
        let mut seen: Vec<(u64, String)> = records
            .into_iter()
            .map(|datum| {
                // Treat an unreadable client record as the oldest, so that it is deleted first.
                let client = StoredClient::from_record(&datum.value).unwrap_or_default();
                (client.last_seen, datum.name)
            })
            .collect();
        seen.sort_unstable();
        let settings = self.inner.settings.get();
        let keep = settings.clients.per_account.saturating_sub(1);
        let over = seen.len().saturating_sub(keep);
        let forget = settings.clients.forget_seconds;
        let gone = seen.into_iter().enumerate().filter(|(at, (last_seen, _))| {
            let evicted = *at < over;
            if evicted {
                self.count(FastTokenEvent::Evicted);
            }
            evicted || now.saturating_sub(*last_seen) > forget
        });
        Ok(gone
            .map(|(_, (_, name))| AccountRecordWrite::Remove {
                kind: CLIENT_RECORD_KIND,
                name,
            })
            .collect())
    }

    /// Issues a token to the client. Returns `None` if no random bytes are available.
    fn issue(
        &self,
        account: &BareJid,
        id: ClientId,
        client: &mut StoredClient,
        mechanism: &str,
        now: u64,
    ) -> Option<GrantedFastToken> {
        let mut seed = [0; 16];
        if let Err(error) = getrandom::fill(&mut seed) {
            tracing::error!(%error, "FAST login token not issued: no random bytes available");
            return None;
        }
        let new = FastTokenParams {
            mechanism,
            seed,
            now,
        };
        tokens::issue(client, &new, &self.inner.settings.get().fast);
        self.count(FastTokenEvent::Issued);
        let token = client.unused_token.as_ref()?;
        let secret = self.inner.client_secret.token(account, id, token);
        Some(GrantedFastToken {
            token: secret.0.to_string(),
            expiry: i64::try_from(token.expires.saturating_mul(1000)).unwrap_or(i64::MAX),
        })
    }

    /// Acquires the write lock for this client.
    async fn lock_client(&self, id: ClientId) -> MutexGuard<'_, ()> {
        let [first, others @ ..] = &self.inner.write_locks;
        let [byte, ..] = id.bytes();
        let slot = usize::from(byte) % WRITE_LOCKS;
        let slot = slot.checked_sub(1).and_then(|slot| others.get(slot));
        slot.unwrap_or(first).lock().await
    }

    async fn read(
        &self,
        account: &BareJid,
        id: ClientId,
    ) -> Result<Option<StoredClient>, StoreError> {
        let name = id.to_string();
        let records = self
            .inner
            .store
            .read_data(account, CLIENT_RECORD_KIND, Some(&name))
            .await?;
        let record = records
            .first()
            .map(|datum| StoredClient::from_record(&datum.value));
        record.transpose()
    }

    async fn write(
        &self,
        account: &BareJid,
        writes: Vec<AccountRecordWrite>,
    ) -> Result<RecordUpdateOutcome, StoreError> {
        let update = AccountRecordUpdate {
            account: account.clone(),
            writes,
            // Client records need no storage quota: each is small, and their number per account is
            // limited.
            limit: i64::MAX.unsigned_abs(),
        };
        self.inner
            .store
            .update_data(update, WriteFencingToken::NONE)
            .await
    }

    /// The current Unix time, in seconds.
    fn now(&self) -> u64 {
        self.inner.clock.unix_millis() / 1000
    }

    fn count(&self, event: FastTokenEvent) {
        self.inner.events.of(event).increment();
    }
}

impl fmt::Debug for ClientRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientRegistry")
            .field("settings", &self.inner.settings)
            .finish_non_exhaustive()
    }
}

fn put(id: ClientId, client: &StoredClient) -> AccountRecordWrite {
    AccountRecordWrite::Put {
        kind: CLIENT_RECORD_KIND,
        name: id.to_string(),
        value: client.to_record(),
        terms: Vec::new(),
    }
}

/// Updates the client's software and device names, and `last_seen` if it is stale.
fn update(client: &mut StoredClient, wishes: &Sasl2Options, now: u64) {
    if now.saturating_sub(client.last_seen) >= LAST_SEEN_INTERVAL {
        client.last_seen = now;
    }
    if wishes.software.is_some() {
        client.software.clone_from(&wishes.software);
    }
    if wishes.device.is_some() {
        client.device.clone_from(&wishes.device);
    }
}
