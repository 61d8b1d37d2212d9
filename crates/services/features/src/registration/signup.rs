//! XEP-0077 §3.1.1: account creation before authentication.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use rookery_auth::{AccountError, AccountManager};
use rookery_extension::{IqMethod, IqRequest, PreLoginIqHandler, VirtualHost};
use rookery_lifecycle::{Clock, IpRateLimiter, ReloadableSettings};
use rookery_stanza::{BareJid, Condition, StanzaError};
use rookery_storage::AccountDataStore;
use rookery_storage::records::QuotaLimitedRecordStore;
use rookery_telemetry::CounterFamily2;
use rookery_xml::Element;

use super::form::{self, RegistrationFields, RegistrationRequest};
use super::invited::ConnectionsWithInviteToken;
use super::{NAMESPACE, RegistrationAction, RegistrationOutcome, stanza_error};
use crate::FeatureDependencies;
use crate::invitations::RegistrationInvitation;

/// The stream feature that advertises in-band registration (§8).
const STREAM_FEATURE: &str = "http://jabber.org/features/iq-register";

/// How many usernames an IP address may try for each account that it is allowed to register.
const NAME_ATTEMPTS_PER_ACCOUNT: u32 = 10;

/// Error text when an IP address exceeds its limit of username attempts.
const TOO_MANY_NAMES: &str = "too many names were tried from your address; try again later";
/// Error text when an IP address exceeds its limit of registrations.
const TOO_MANY_ACCOUNTS: &str = "too many accounts were made from your address; try again later";

/// Handles registration requests from unauthenticated connections.
#[derive(Clone, Debug)]
pub(super) struct SignupHandler {
    pub(super) inner: Arc<SignupState>,
}

#[derive(Debug)]
pub(super) struct SignupState {
    pub(super) accounts: AccountManager,
    records: QuotaLimitedRecordStore,
    pub(super) store: Arc<dyn AccountDataStore>,
    pub(super) clock: Clock,
    pub(super) invited_connections: ConnectionsWithInviteToken,
    settings: ReloadableSettings<crate::FeaturesConfig>,
    account_limiter: Mutex<IpRateLimiter>,
    name_limiter: Mutex<IpRateLimiter>,
    requests: CounterFamily2<RegistrationAction, RegistrationOutcome>,
}

// === impl SignupHandler ===

impl SignupHandler {
    pub(super) fn new(
        settings: &ReloadableSettings<crate::FeaturesConfig>,
        records: &QuotaLimitedRecordStore,
        parts: &FeatureDependencies,
        counted: CounterFamily2<RegistrationAction, RegistrationOutcome>,
    ) -> Self {
        let kept = settings.snapshot();
        let config = &kept.registration;
        // The rate limit of 1 is a placeholder. Each check first sets the configured limit, so that
        // configuration reloads apply.
        let limiter = || Mutex::new(IpRateLimiter::new(1, config.window(), config.addresses));
        Self {
            inner: Arc::new(SignupState {
                accounts: parts.accounts.clone(),
                records: records.clone(),
                store: parts.store.clone(),
                invited_connections: ConnectionsWithInviteToken::new(config.addresses),
                clock: parts.clock.clone(),
                settings: settings.clone(),
                account_limiter: limiter(),
                name_limiter: limiter(),
                requests: counted,
            }),
        }
    }
}

// === impl SignupHandler ===

impl PreLoginIqHandler for SignupHandler {
    fn namespace(&self) -> &'static str {
        NAMESPACE
    }

    fn stream_feature(&self) -> Element {
        Element::new("register", STREAM_FEATURE)
    }

    /// Requires TLS, so that passwords are never sent in clear text (§11).
    fn is_enabled(&self, host: &VirtualHost, secure: bool) -> bool {
        (host.registration || host.invitations) && secure
    }

    fn handle(
        &self,
        method: IqMethod,
        payload: Element,
        host: &Arc<VirtualHost>,
        peer: SocketAddr,
    ) -> BoxFuture<'static, Result<Option<Element>, StanzaError>> {
        let submission = match (payload.name(), RegistrationRequest::parse(method, &payload)) {
            ("query", Ok(RegistrationRequest::Fields)) => {
                return ready(Ok(Some(form::empty()))).boxed();
            }
            ("query", Ok(RegistrationRequest::Submit(submission))) => submission,
            // An unauthenticated client has no account to remove (§3.2).
            ("query", Ok(RegistrationRequest::Remove)) => {
                return ready(Err(Condition::UnexpectedRequest.into())).boxed();
            }
            ("query", Err(error)) => return ready(Err(error)).boxed(),
            _ => return ready(Err(Condition::ServiceUnavailable.into())).boxed(),
        };
        let (inner, host) = (self.inner.clone(), host.clone());
        let registration = async move {
            let result = inner.register(submission, &host, peer).await;
            let (done, answer) = match result {
                Ok(account) => {
                    tracing::info!(%account, peer = %peer.ip(), "account registered");
                    (RegistrationOutcome::Ok, Ok(None))
                }
                Err((done, error)) => (done, Err(error)),
            };
            inner
                .requests
                .of(RegistrationAction::Register, done)
                .increment();
            answer
        };
        registration.boxed()
    }
}

// === impl SignupState ===

impl SignupState {
    /// Registers an account. If the host requires an invitation, a client without one is refused
    /// first, so that it cannot find out which usernames exist.
    async fn register(
        &self,
        submission: RegistrationFields,
        host: &VirtualHost,
        peer: SocketAddr,
    ) -> Result<BareJid, (RegistrationOutcome, StanzaError)> {
        let invited = self.invited_connections.take(peer, self.clock.now());
        if invited.is_none() && !host.registration {
            let error = StanzaError::new(Condition::NotAllowed);
            let text = "registration on this host requires an invitation";
            return Err((RegistrationOutcome::Refused, error.with_text(text)));
        }
        let made = self
            .create_account(submission, host, peer, invited.as_ref())
            .await;
        let Some(contact) = invited else { return made };
        match &made {
            Ok(account) => {
                let noted = contact.record_registration(account, &self.records, &self.store);
                if let Err(error) = noted.await {
                    tracing::warn!(%account, %error, "account registered by invitation, but cannot add the inviter as a contact; the user must add them manually");
                }
            }
            // Registration failed, so keep the invitation for this connection's next attempt
            // (XEP-0445 §4).
            Err(_) => drop(
                self.invited_connections
                    .add(peer, contact, self.clock.now()),
            ),
        }
        made
    }

    async fn create_account(
        &self,
        submission: RegistrationFields,
        host: &VirtualHost,
        peer: SocketAddr,
        invited: Option<&RegistrationInvitation>,
    ) -> Result<BareJid, (RegistrationOutcome, StanzaError)> {
        let refused = |error: AccountError| {
            (
                RegistrationOutcome::of::<()>(&Err(error)),
                StanzaError::new(Condition::NotAcceptable),
            )
        };
        let failed = |error: AccountError| {
            let told = stanza_error(&error);
            (RegistrationOutcome::of::<()>(&Err(error)), told)
        };
        let Some((username, password)) = submission.complete() else {
            return Err((
                RegistrationOutcome::Refused,
                Condition::NotAcceptable.into(),
            ));
        };
        let address = format!("{username}@{}", host.name());
        let account = self.accounts.parse_account_jid(&address).map_err(refused)?;
        let name = account.local().unwrap_or_default();
        let is_assigned = invited.is_some_and(|it| it.assigns(name));
        let is_reserved = self.settings.get().registration.is_reserved(name);
        if !is_assigned && (is_reserved || self.accounts.is_administrator(&account)) {
            let error = StanzaError::new(Condition::NotAcceptable);
            return Err((
                RegistrationOutcome::Refused,
                error.with_text("this username is reserved"),
            ));
        }
        self.check_name_limit(peer)?;
        if self
            .accounts
            .exists(account.as_str())
            .await
            .map_err(failed)?
        {
            return Err((RegistrationOutcome::Refused, Condition::Conflict.into()));
        }

        let check = self
            .accounts
            .hooks()
            .check_registration(account.clone(), peer.ip());
        check
            .await
            .map_err(|error| (RegistrationOutcome::Refused, *error))?;
        if invited.is_none() {
            self.check_rate_limit(&self.account_limiter, 1, peer, TOO_MANY_ACCOUNTS)?;
        }
        self.insert(account, password, invited)
            .await
            .map_err(failed)
    }

    async fn insert(
        &self,
        account: BareJid,
        password: String,
        invited: Option<&RegistrationInvitation>,
    ) -> Result<BareJid, AccountError> {
        match invited {
            Some(RegistrationInvitation::Host(invitation)) => {
                let records = self.accounts.host_records(account.domain());
                records.redeem(invitation, account, password).await
            }
            Some(RegistrationInvitation::User(invitation))
                if !invitation
                    .is_open(&*self.store, self.clock.unix_millis())
                    .await? =>
            {
                Err(AccountError::InvalidLink)
            }
            _ => self.accounts.create(account.as_str(), password).await,
        }
    }

    /// Counts a username attempt against the IP address's limit.
    pub(super) fn check_name_limit(
        &self,
        peer: SocketAddr,
    ) -> Result<(), (RegistrationOutcome, StanzaError)> {
        self.check_rate_limit(
            &self.name_limiter,
            NAME_ATTEMPTS_PER_ACCOUNT,
            peer,
            TOO_MANY_NAMES,
        )
    }

    /// Counts an attempt against the rate limit of the peer's IP address. The limit is
    /// `accounts_per_address` multiplied by `times`. `otherwise` is the error text for a peer that
    /// exceeds it.
    fn check_rate_limit(
        &self,
        limiter: &Mutex<IpRateLimiter>,
        times: u32,
        peer: SocketAddr,
        otherwise: &'static str,
    ) -> Result<(), (RegistrationOutcome, StanzaError)> {
        let settings = self.settings.get();
        let config = &settings.registration;
        let most = config.accounts_per_address.saturating_mul(times);
        let mut limiter = limiter.lock();
        let limiter = limiter.set_limit(most, config.window());
        if limiter.admit(peer.ip(), self.clock.now()) {
            return Ok(());
        }
        tracing::debug!(peer = %peer.ip(), "registration refused: {otherwise}");
        let error = StanzaError::new(Condition::ResourceConstraint);
        Err((RegistrationOutcome::Limited, error.with_text(otherwise)))
    }
}
