//! Registry of each account's clients (XEP-0494) and their FAST tokens (XEP-0484).
//!
//! A client is an installation with a user agent id (XEP-0388 §"Initiation"). Its record belongs to the account and is
//! deleted with it. The record contains the password's salt, so a password change invalidates the client's tokens.
//!
//! * `identity` derives ids, resources and tokens from the server secret;
//! * `tokens` implements the token lifecycle, without I/O.

mod identity;
mod listing;
pub(crate) mod tokens;

use std::fmt;
use std::sync::Arc;

use rookery_lifecycle::{Clock, Settings};
use rookery_stanza::{BareJid, ClientId};
use rookery_storage::record::Record as _;
use rookery_storage::{
    Client, DataUpdate, DataWrite, DataWritten, Fence, Store, StoreError, Token,
};
use rookery_stream::{GrantedToken, LoginGrants, Sasl2Options};
use rookery_telemetry::CounterFamily;
use tokio::sync::{Mutex, MutexGuard};

use self::identity::ClientSecret;
pub use self::listing::{KnownClient, Revocation};
use self::tokens::{NewToken, SLOTS, TokenRejection, TokenSlot};
use crate::config::Config;
use crate::hashed_token::Secret;
use crate::metrics::TokenEvent;

/// The record kind under which an account's client records are stored.
const KIND: &str = "client";
/// Number of striped write locks. Clients that map to the same lock wait for each other.
const WRITE_LOCKS: usize = 64;
/// Minimum interval between updates of a client's `last_seen`, in seconds.
const LAST_SEEN_INTERVAL: u64 = 3600;

/// Registry of the clients of all accounts. Clones are cheap and share state.
#[derive(Clone)]
pub struct Clients {
    inner: Arc<Inner>,
}

struct Inner {
    store: Arc<dyn Store>,
    client_secret: ClientSecret,
    clock: Clock,
    settings: Settings<Config>,
    events: CounterFamily<TokenEvent>,
    writing: [Mutex<()>; WRITE_LOCKS],
}

/// A client record that is locked for a token login.
pub(crate) struct LockedClient<'a> {
    _writing: MutexGuard<'a, ()>,
    account: BareJid,
    id: ClientId,
    client: Client,
    salt: Vec<u8>,
    /// The client's FAST tokens, with decoys for empty slots.
    pub(crate) tokens: [TokenCandidate; 2],
}

/// A real or decoy token to compare the client's proof with.
pub(crate) struct TokenCandidate {
    /// The real or decoy token value.
    pub(crate) secret: Secret,
    /// The token's slot, or `None` for a decoy.
    pub(crate) slot: Option<TokenSlot>,
}

/// A successful login that did not use a token.
pub(crate) struct ClientLogin<'a> {
    /// The account that the client logged in to.
    pub(crate) account: &'a BareJid,
    /// The salt of the password that the account had when its keys were read.
    pub(crate) salt: Option<&'a [u8]>,
    /// Whether the client has shown that it knows the password.
    pub(crate) knows_password: bool,
    /// The client's SASL2 options.
    pub(crate) wishes: &'a Sasl2Options,
    /// The mechanism to issue a token for, if the client requested an offered one.
    pub(crate) token: Option<&'a str>,
}

/// Why a FAST login fails although the client presented a matching token.
#[derive(Debug)]
pub(crate) enum TokenFailure {
    /// The token is expired or replayed.
    Rejected(TokenRejection),
    /// The use of the token could not be stored.
    Store(StoreError),
}

// === impl Clients ===

impl Clients {
    pub(crate) fn new(
        settings: Settings<Config>,
        store: Arc<dyn Store>,
        clock: Clock,
        secret: [u8; 32],
        events: CounterFamily<TokenEvent>,
    ) -> Self {
        let inner = Inner {
            store,
            client_secret: ClientSecret::new(secret),
            clock,
            settings,
            events,
            writing: std::array::from_fn(|_| Mutex::new(())),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Derives the client id and resource for a user agent id.
    fn identify(&self, account: &BareJid, agent: &str) -> LoginGrants {
        LoginGrants {
            client: Some(self.inner.client_secret.client(account, agent)),
            resource: Some(self.inner.client_secret.resource(account, agent)),
            token: None,
        }
    }

    /// Locks a client's record and loads its tokens for a mechanism. Does the same work for an unknown account or
    /// client, so that timing reveals nothing.
    pub(crate) async fn hold(
        &self,
        account: &BareJid,
        agent: &str,
        mechanism: &str,
    ) -> Result<LockedClient<'_>, StoreError> {
        let inner = &self.inner;
        let id = inner.client_secret.client(account, agent);
        let writing = self.lock_client(id).await;
        let credentials = inner.store.credentials(account).await?;
        let client = self.read(account, id).await?.unwrap_or_default();
        let tokens = SLOTS.map(|slot| {
            let token = tokens::at(&client, slot, mechanism);
            let made_up = Token {
                seed: Vec::new(),
                mechanism: String::new(),
                issued: 0,
                expires: 0,
                count: 0,
            };
            let slot = token.is_some().then_some(slot);
            TokenCandidate {
                secret: inner
                    .client_secret
                    .token(account, id, token.unwrap_or(&made_up)),
                slot: slot.filter(|_| credentials.is_some()),
            }
        });
        Ok(LockedClient {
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

    /// Records a login with the token in this slot. The record is stored before the client gets the reply.
    pub(crate) async fn used(
        &self,
        held: LockedClient<'_>,
        slot: TokenSlot,
        wishes: &Sasl2Options,
        wanted: Option<&str>,
    ) -> Result<LoginGrants, TokenFailure> {
        let now = self.now();
        let used = wishes.fast.unwrap_or_default();
        let mut client = held.client.clone();
        if let Err(refused) = tokens::take(&mut client, slot, used, &held.salt, now) {
            self.count(match refused {
                TokenRejection::Expired => TokenEvent::Expired,
                TokenRejection::Replayed => TokenEvent::Replayed,
            });
            return Err(TokenFailure::Rejected(refused));
        }
        let settings = self.inner.settings.keep();
        let due = || tokens::due(&client, &settings.fast, now).filter(|_| !used.invalidate);
        let mechanism = wanted.map(str::to_owned).or_else(due);
        let mut grants = LoginGrants {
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
            self.count(TokenEvent::Invalidated);
        }
        update(&mut client, wishes, now);
        if client == held.client {
            return Ok(grants);
        }
        let written = self.write(&held.account, vec![put(held.id, &client)]).await;
        match written.map_err(TokenFailure::Store)? {
            DataWritten::Done => Ok(grants),
            // The account is being removed, so a new token would be useless.
            DataWritten::NoSuchAccount | DataWritten::Full => {
                grants.token = None;
                Ok(grants)
            }
        }
    }

    /// Records a login without a token. If the record cannot be stored, the login succeeds but no token is issued.
    pub(crate) async fn arrived(&self, arrival: ClientLogin<'_>) -> LoginGrants {
        let Some(agent) = arrival.wishes.agent.as_deref() else {
            return LoginGrants::default();
        };
        let mut grants = self.identify(arrival.account, agent);
        let (Some(id), Some(salt)) = (grants.client, arrival.salt) else {
            return grants;
        };
        if arrival.token.is_none() && !self.inner.settings.get().clients.remember {
            return grants;
        }
        match self.remember(&arrival, id, salt).await {
            Ok(token) => grants.token = token,
            Err(error) => {
                tracing::warn!(account = %arrival.account, %error, "cannot store the client record; no token issued");
            }
        }
        grants
    }

    async fn remember(
        &self,
        arrival: &ClientLogin<'_>,
        id: ClientId,
        salt: &[u8],
    ) -> Result<Option<GrantedToken>, StoreError> {
        let (account, now) = (arrival.account, self.now());
        let _writing = self.lock_client(id).await;
        let known = self.read(account, id).await?;
        let mut client = known.clone().unwrap_or(Client {
            first_seen: now,
            ..Client::default()
        });
        if client.salt != salt {
            client = Client {
                salt: salt.to_vec(),
                knows_password: false,
                current: None,
                fresh: None,
                ..client
            };
        }
        client.knows_password |= arrival.knows_password;
        update(&mut client, arrival.wishes, now);
        let token = arrival
            .token
            .and_then(|mechanism| self.issue(account, id, &mut client, mechanism, now));
        if known.as_ref() == Some(&client) {
            return Ok(None);
        }
        let mut writes = vec![put(id, &client)];
        if known.is_none() {
            writes.extend(self.make_room(account, now).await?);
        }
        match self.write(account, writes).await? {
            DataWritten::Done => Ok(token),
            DataWritten::NoSuchAccount | DataWritten::Full => Ok(None),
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
            let client = Client {
                salt: credentials.salt().to_vec(),
                knows_password: true,
                current: None,
                fresh: None,
                ..client
            };
            self.write(account, vec![put(id, &client)]).await?;
        }
        Ok(())
    }

    /// Returns the writes that remove expired clients and evict enough others to make room for a new one.
    async fn make_room(&self, account: &BareJid, now: u64) -> Result<Vec<DataWrite>, StoreError> {
        let records = self.inner.store.read_data(account, KIND, None).await?;
        let mut seen: Vec<(u64, String)> = records
            .into_iter()
            .map(|datum| {
                // Treat an unreadable record as the oldest.
                let client = Client::from_record(&datum.value).unwrap_or_default();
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
                self.count(TokenEvent::Evicted);
            }
            evicted || now.saturating_sub(*last_seen) > forget
        });
        Ok(gone
            .map(|(_, (_, name))| DataWrite::Remove { kind: KIND, name })
            .collect())
    }

    /// Issues a token to the client. Returns `None` if no random bytes are available.
    fn issue(
        &self,
        account: &BareJid,
        id: ClientId,
        client: &mut Client,
        mechanism: &str,
        now: u64,
    ) -> Option<GrantedToken> {
        let mut seed = [0; 16];
        if let Err(error) = getrandom::fill(&mut seed) {
            tracing::error!(%error, "login token not issued: no random bytes available");
            return None;
        }
        let new = NewToken {
            mechanism,
            seed,
            now,
        };
        tokens::issue(client, &new, &self.inner.settings.get().fast);
        self.count(TokenEvent::Issued);
        let token = client.fresh.as_ref()?;
        let secret = self.inner.client_secret.token(account, id, token);
        Some(GrantedToken {
            token: secret.0.to_string(),
            expiry: i64::try_from(token.expires.saturating_mul(1000)).unwrap_or(i64::MAX),
        })
    }

    /// Acquires the write lock for this client.
    async fn lock_client(&self, id: ClientId) -> MutexGuard<'_, ()> {
        let [first, others @ ..] = &self.inner.writing;
        let [byte, ..] = id.bytes();
        let slot = usize::from(byte) % WRITE_LOCKS;
        let slot = slot.checked_sub(1).and_then(|slot| others.get(slot));
        slot.unwrap_or(first).lock().await
    }

    async fn read(&self, account: &BareJid, id: ClientId) -> Result<Option<Client>, StoreError> {
        let name = id.to_string();
        let records = self
            .inner
            .store
            .read_data(account, KIND, Some(&name))
            .await?;
        let record = records
            .first()
            .map(|datum| Client::from_record(&datum.value));
        record.transpose()
    }

    async fn write(
        &self,
        account: &BareJid,
        writes: Vec<DataWrite>,
    ) -> Result<DataWritten, StoreError> {
        let update = DataUpdate {
            account: account.clone(),
            writes,
            // No quota is needed: an account has a bounded number of client records, and each is small.
            limit: i64::MAX.unsigned_abs(),
        };
        self.inner.store.update_data(update, Fence::NONE).await
    }

    /// The current Unix time, in seconds.
    fn now(&self) -> u64 {
        self.inner.clock.unix_millis() / 1000
    }

    fn count(&self, event: TokenEvent) {
        self.inner.events.of(event).increment();
    }
}

impl fmt::Debug for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients")
            .field("settings", &self.inner.settings)
            .finish_non_exhaustive()
    }
}

fn put(id: ClientId, client: &Client) -> DataWrite {
    DataWrite::Put {
        kind: KIND,
        name: id.to_string(),
        value: client.to_record(),
        terms: Vec::new(),
    }
}

/// Updates the client's software and device names, and `last_seen` if it is stale.
fn update(client: &mut Client, wishes: &Sasl2Options, now: u64) {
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
