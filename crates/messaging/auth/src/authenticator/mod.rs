//! Drives SASL exchanges: store lookups, password hashing and limits on failed attempts.

mod address_limit;
mod failure;
mod keys;
mod old_names;
mod shared_addresses;
mod status;

use std::collections::HashMap;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rookery_lifecycle::{Clock, IpRateLimiter, ReloadableSettings, TaskScope};
use rookery_storage::{AccountDataStore, StoreBurstKind, StoreBurstLimit};
use rookery_stream::SaslCondition;
use rookery_telemetry::{MetricLabel as _, MetricRegistry};
use zeroize::Zeroizing;

pub(crate) use self::failure::LoginFailure;
use self::failure::require_offered_mechanism;
pub(crate) use self::keys::PLAIN_HASHES;
pub(crate) use self::status::refuse_if_banned;
use crate::clients::ClientRegistry;
use crate::config::{AuthConfig, HostAuthConfig};
use crate::decoy::FakeScramKeyGenerator;
use crate::exchange::{SaslContext, SaslEntropy, SaslExchange, SaslStepOutcome};
use crate::failed_logins::FailedLogins;
use crate::hashing::PasswordHashingPool;
use crate::login::{
    ClaimedAccount, LoginOrigin, LoginReply, LoginRequest, SaslLogin, StoredScramKeyInfo,
};
use crate::mechanism::SaslMechanism;
use crate::metrics::{AuthMetrics, LoginMetricGuard, LoginResult, MechanismLabel};
use crate::offer::{SaslOffer, TlsAuthCapabilities, TlsAuthDetails};
use crate::sasl2::{begin_task, finish_task};
use crate::withheld_scram::ScramHashes;

/// How long a login waits for the store. It does not ride out a failover, because clients give up and retry anyway.
pub(crate) const MAX_WAIT: std::time::Duration = std::time::Duration::from_secs(15);

/// Authenticates clients with SASL. Clones are cheap and share state.
#[derive(Clone)]
pub struct Authenticator {
    pub(crate) inner: Arc<AuthenticatorState>,
}

pub(crate) struct AuthenticatorState {
    hosts: ReloadableSettings<HashMap<String, HostAuthConfig>>,
    pub(crate) store: Arc<dyn AccountDataStore>,
    pub(crate) clients: ClientRegistry,
    hashing: PasswordHashingPool,
    pub(crate) lookups: StoreBurstLimit,
    pub(crate) accounts: OnceLock<crate::AccountManager>,
    pub(crate) clock: Clock,
    decoys: FakeScramKeyGenerator,
    pub(crate) iterations: u32,
    failures: Mutex<IpRateLimiter>,
    failed_logins: FailedLogins,
    shared_addresses: shared_addresses::SharedAddresses,
    scope: TaskScope,
    settings: ReloadableSettings<AuthConfig>,
    metrics: AuthMetrics,
}

/// Dependencies of an [`Authenticator`].
pub struct AuthenticatorDependencies {
    /// The store of accounts and client records.
    pub store: Arc<dyn AccountDataStore>,
    /// The group of background tasks that store the times of logins. Passwords are hashed on its runtime's blocking
    /// threads.
    pub scope: TaskScope,
    /// Time source for token expiry and the failed-login limit.
    pub clock: Clock,
    /// The metrics registry.
    pub registry: MetricRegistry,
    /// Server secret, stable across restarts and equal on all nodes. The fake SCRAM salts that hide whether an account
    /// exists are derived from it.
    pub secret: [u8; 32],
}

/// The result of processing one SASL request: the reply, or a future that yields it.
#[must_use]
pub enum LoginStepResult {
    /// The step completed synchronously.
    Done(SaslLogin, LoginReply),
    /// The step waits for the store or for password hashing. The future owns the login state, so no other step can run
    /// meanwhile. Dropping the future abandons the login.
    Pending(Pin<Box<dyn Future<Output = (SaslLogin, LoginReply)> + Send>>),
}

// === impl Authenticator ===

impl Authenticator {
    /// Creates an authenticator for `hosts`, which are normalised domains with their settings.
    pub fn new(
        config: &AuthConfig,
        hosts: ReloadableSettings<HashMap<String, HostAuthConfig>>,
        services: AuthenticatorDependencies,
    ) -> Self {
        let token_key = ReloadableSettings::new(services.secret);
        Self::with_token_key(config, hosts, services, token_key)
    }

    /// Like [`Self::new`], but derives FAST tokens from a key that can be rotated.
    pub fn with_token_key(
        config: &AuthConfig,
        hosts: ReloadableSettings<HashMap<String, HostAuthConfig>>,
        services: AuthenticatorDependencies,
        token_key: ReloadableSettings<[u8; 32]>,
    ) -> Self {
        let metrics = AuthMetrics::new(&services.registry);
        let settings = ReloadableSettings::new(config.clone());
        let failures = IpRateLimiter::new(
            config.failures_per_address,
            config.window(),
            config.addresses,
        );
        let queue = metrics.queue.clone();
        let clients = ClientRegistry::new(
            settings.clone(),
            services.store.clone(),
            services.clock.clone(),
            crate::clients::ClientIdAndTokenSecret::new(services.secret, token_key),
            metrics.tokens.clone(),
        );
        let lookups = StoreBurstLimit::new(StoreBurstKind::Login, MAX_WAIT, &services.registry);
        let inner = AuthenticatorState {
            hosts,
            store: services.store,
            clients,
            hashing: PasswordHashingPool::new(
                &services.scope,
                config.hashers(),
                config.hasher_queue,
                queue,
            ),
            lookups,
            accounts: OnceLock::new(),
            clock: services.clock,
            decoys: FakeScramKeyGenerator::new(services.secret, config.iterations),
            iterations: config.iterations,
            failures: Mutex::new(failures),
            failed_logins: FailedLogins::default(),
            shared_addresses: shared_addresses::SharedAddresses::default(),
            scope: services.scope,
            settings,
            metrics,
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Applies reloaded `[auth]` settings. Changes to `iterations`, `addresses`, `hashers` and
    /// `hasher_queue` are ignored.
    pub fn configure(&self, config: AuthConfig) {
        self.inner.settings.set(config);
    }

    /// The password hashing pool, to share with [`AccountManager`](crate::AccountManager).
    pub fn hashing(&self) -> &PasswordHashingPool {
        &self.inner.hashing
    }

    /// The recent failed logins of this node.
    pub fn failed_logins(&self) -> &FailedLogins {
        &self.inner.failed_logins
    }

    /// The registry of each account's clients.
    pub fn clients(&self) -> &ClientRegistry {
        &self.inner.clients
    }

    /// Returns the SASL mechanisms and channel bindings that `host`, a normalised domain, offers on a stream with
    /// these TLS capabilities.
    ///
    /// Pass the same TLS details to [`begin`](Self::begin), so that the login uses exactly the announced mechanisms.
    /// Clients verify a hash of that list (XEP-0474).
    pub fn offer(&self, host: &str, protection: Option<&TlsAuthCapabilities>) -> SaslOffer {
        self.offer_without(self.withheld_scram(host), host, protection)
    }

    fn offer_without(
        &self,
        withheld: ScramHashes,
        host: &str,
        protection: Option<&TlsAuthCapabilities>,
    ) -> SaslOffer {
        let unknown = HostAuthConfig::default();
        let mut offer = SaslOffer::new(
            host,
            self.inner.hosts.get().get(host).unwrap_or(&unknown),
            protection,
        );
        offer.withhold(withheld);
        if self
            .directory_of(host)
            .is_some_and(|(_, it)| it.token_error().is_some())
        {
            offer.add_oauth();
        }
        offer
    }

    /// The SCRAM hashes that `host` does not offer, because imported accounts lack their keys.
    pub fn withheld_scram(&self, host: &str) -> ScramHashes {
        let accounts = self.inner.accounts.get();
        accounts
            .map(|it| it.withheld_scram.of(host))
            .unwrap_or_default()
    }

    /// Begins a login to `host`, a normalised domain. If `tls` is `None`, no SASL mechanism that
    /// needs TLS is offered.
    pub fn begin(&self, host: &str, tls: Option<TlsAuthDetails>, origin: LoginOrigin) -> SaslLogin {
        let protection = tls.as_ref().map(TlsAuthDetails::protection);
        let offer = self.offer(host, protection.as_ref());
        let host = host.to_owned();
        SaslLogin::new(origin, SaslContext { host, offer, tls })
    }

    /// Processes one request of the client and produces the reply.
    pub fn step(&self, mut login: SaslLogin, request: LoginRequest) -> LoginStepResult {
        if let LoginRequest::TaskData(payload) = &request {
            return match finish_task(&mut login, payload.as_ref()) {
                Ok((tasks, keys)) => {
                    let this = self.clone();
                    LoginStepResult::Pending(Box::pin(async move {
                        let outcome = this.store_upgraded_keys(&mut login, tasks, keys).await;
                        this.outcome_to_reply(login, outcome)
                    }))
                }
                Err(refusal) => {
                    let (login, reply) = self.outcome_to_reply(login, Err(refusal));
                    LoginStepResult::Done(login, reply)
                }
            };
        }
        let outcome = self.receive(&mut login, request);
        let is_pending = match &outcome {
            Ok(SaslStepOutcome::Success(_)) => login.sasl2_options().is_some(),
            Ok(
                SaslStepOutcome::FindKeys(_)
                | SaslStepOutcome::FindTokens(_)
                | SaslStepOutcome::AskDirectory(_),
            ) => true,
            _ => false,
        };
        if !is_pending {
            let (login, reply) = self.outcome_to_reply(login, outcome);
            return LoginStepResult::Done(login, reply);
        }
        let this = self.clone();
        LoginStepResult::Pending(Box::pin(async move {
            let outcome = match outcome {
                Ok(SaslStepOutcome::FindTokens(claim)) => {
                    let outcome = this.log_in_with_token(&mut login, claim).await;
                    return this.outcome_to_reply(login, outcome);
                }
                Ok(SaslStepOutcome::FindKeys(wanted)) => {
                    this.find_keys_and_verify(&mut login, wanted).await
                }
                Ok(SaslStepOutcome::AskDirectory(token))
                    if login.mechanism() == Some(SaslMechanism::XOAuth2) =>
                {
                    this.check_login_token(&mut login, token).await
                }
                Ok(SaslStepOutcome::AskDirectory(credential)) => {
                    Box::pin(this.ask_directory(&mut login, credential)).await
                }
                outcome => outcome,
            };
            let outcome = this.complete_sasl2_login(&mut login, outcome).await;
            this.outcome_to_reply(login, outcome)
        }))
    }

    /// Counts a login timeout in the metrics, if a SASL exchange was in progress.
    pub fn timed_out(&self, login: &SaslLogin) {
        if let Some(mechanism) = login.mechanism() {
            self.count(login, Some(mechanism), LoginResult::Timeout);
        }
    }

    /// Returns a guard that counts this login in the metrics when dropped. The login counts as a success only if the
    /// client got a session.
    pub fn authenticated(&self, login: &SaslLogin, mechanism: SaslMechanism) -> LoginMetricGuard {
        self.inner.metrics.authenticated(login, mechanism)
    }

    fn receive(
        &self,
        login: &mut SaslLogin,
        request: LoginRequest,
    ) -> Result<SaslStepOutcome, LoginFailure> {
        match request {
            LoginRequest::Start {
                mechanism,
                initial,
                wishes,
            } => {
                let initial = initial.map(Zeroizing::new);
                // A new `<auth/>` discards any SASL exchange in progress (RFC 6120 §6.4.2).
                login.set_exchange(None);
                login.set_stored_key_info(StoredScramKeyInfo::default());
                login.set_claimed(ClaimedAccount::default());
                drop(login.take_tasks());
                login.set_sasl2_options(wishes);
                let mechanism = require_offered_mechanism(login, &mechanism)?;
                let message = initial.as_ref().map_or(&[][..], |it| it);
                self.check_address_not_blocked(login, mechanism, message)?;
                self.refuse_if_suspended(login, mechanism)?;
                let entropy = SaslEntropy::random().map_err(|_| LoginFailure::internal())?;
                login.set_exchange(Some(SaslExchange::new(mechanism, entropy)));
                Ok(login.with_exchange(|exchange, context| match &initial {
                    Some(initial) => exchange.receive(context, initial),
                    None => exchange.start_without_response(context),
                }))
            }
            LoginRequest::Response(message) => {
                let message = Zeroizing::new(message);
                if let Some(mechanism) = login.mechanism() {
                    self.check_address_not_blocked(login, mechanism, &message)?;
                }
                Ok(login.with_exchange(|exchange, context| exchange.receive(context, &message)))
            }
            LoginRequest::Abort => Ok(SaslStepOutcome::Failure(SaslCondition::Aborted.into())),
            LoginRequest::Next(task) => begin_task(login, &task),
            // `step` handles `TaskData` itself, so reaching this arm is a bug.
            LoginRequest::TaskData(_) => Err(LoginFailure::internal()),
        }
    }

    /// Converts the outcome of a SASL step into the reply for the client. Failures are counted in the metrics.
    fn outcome_to_reply(
        &self,
        mut login: SaslLogin,
        outcome: Result<SaslStepOutcome, LoginFailure>,
    ) -> (SaslLogin, LoginReply) {
        let refusal = match outcome {
            Ok(SaslStepOutcome::Challenge(challenge)) => {
                return (login, LoginReply::Challenge(challenge));
            }
            Ok(SaslStepOutcome::Task { data, task }) => {
                return (login, LoginReply::Continue { data, task });
            }
            Ok(SaslStepOutcome::TaskData(payload)) => {
                return (login, LoginReply::TaskData(payload));
            }
            Ok(SaslStepOutcome::Success(success)) => {
                let Err(refusal) = refuse_if_banned(&login) else {
                    self.record_success(&login, &success.account);
                    login.set_exchange(None);
                    return (login, LoginReply::Success(success));
                };
                refusal
            }
            Ok(SaslStepOutcome::Failure(failure)) => failure.into(),
            // Unreachable unless there is a bug: the caller handles key lookups, token lookups and
            // password checks before it calls this function.
            Ok(
                SaslStepOutcome::FindKeys(_)
                | SaslStepOutcome::FindTokens(_)
                | SaslStepOutcome::AskDirectory(_)
                | SaslStepOutcome::Verify(_),
            ) => LoginFailure::internal(),
            Err(refusal) => refusal,
        };
        let reply = self.refuse(&mut login, &refusal);
        (login, reply)
    }

    fn refuse(&self, login: &mut SaslLogin, refusal: &LoginFailure) -> LoginReply {
        let mechanism = login.mechanism().or(refusal.mechanism);
        if !std::mem::take(&mut login.claimed_mut().is_failure_noted) {
            self.note_failure(login, refusal);
        }
        login.set_exchange(None);
        drop(login.take_tasks());
        let failure = refusal.failure;
        let text = refusal.text.clone().or(failure.text.map(str::to_owned));
        // After a failed SASL EXTERNAL, close the stream: a retry would present the same certificate (XEP-0178).
        let certified = mechanism == Some(SaslMechanism::External);
        let close = refusal.close || (certified && refusal.result == LoginResult::AuthFailed);
        tracing::debug!(
            host = login.host(),
            address = %login.origin().address,
            mechanism = MechanismLabel(mechanism).value(),
            condition = failure.condition.as_str(),
            close,
            "login refused"
        );
        LoginReply::Failure {
            condition: failure.condition,
            text,
            close,
            is_incompatible: failure.is_incompatible,
        }
    }

    fn count(&self, login: &SaslLogin, mechanism: Option<SaslMechanism>, result: LoginResult) {
        let metrics = &self.inner.metrics;
        metrics.login(login, mechanism, result).increment();
    }
}

impl fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authenticator")
            .field("hosts", &self.inner.hosts)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for LoginStepResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done(_, reply) => write!(f, "Done({reply:?})"),
            Self::Pending(_) => f.write_str("Pending"),
        }
    }
}
