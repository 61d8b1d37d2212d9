//! XEP-0077 §3.1.1: account creation before authentication.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use rookery_abuse::BrokenSignupRule;
use rookery_auth::{AccountError, AccountManager, RegistrationInvitation, Signup, SignupError};
use rookery_extension::{IqMethod, IqRequest, PreLoginIqHandler, VirtualHost};
use rookery_lifecycle::{Clock, IpRateLimiter, ReloadableSettings};
use rookery_stanza::{BareJid, Condition, StanzaError};
use rookery_telemetry::CounterFamily2;
use rookery_xml::Element;

use super::form::{self, RegistrationFields, RegistrationRequest};
use super::invited::ConnectionsWithInviteToken;
use super::{NAMESPACE, RegistrationAction, RegistrationOutcome, stanza_error};
use crate::FeatureDependencies;

/// The stream feature that advertises in-band registration (§8).
const STREAM_FEATURE: &str = "http://jabber.org/features/iq-register";

/// How many usernames an IP address may try for each account that it is allowed to register.
const NAME_ATTEMPTS_PER_ACCOUNT: u32 = 10;

/// Error text when an IP address exceeds its limit of username attempts.
const TOO_MANY_NAMES: &str = "too many names were tried from your address; try again later";
/// Conversations shows no error texts, but recognises this one. The form's instructions have the minimum.
const SHORT_PASSWORD: &str = "Please use a longer password.";

/// Handles registration requests from unauthenticated connections.
#[derive(Clone, Debug)]
pub(super) struct SignupHandler {
    pub(super) inner: Arc<SignupState>,
}

#[derive(Debug)]
pub(super) struct SignupState {
    pub(super) accounts: AccountManager,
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
        (host.registration || host.invitations || !host.abuse.signup.url.is_empty()) && secure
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
                return ready(Ok(Some(self.inner.form(host, peer)))).boxed();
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
                Err((done, error)) => {
                    tracing::debug!(peer = %peer.ip(), reason = error.text.as_deref(), "registration refused");
                    (done, Err(error))
                }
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
    /// The registration form, or the host's sign-up page for a client without an invitation.
    fn form(&self, host: &VirtualHost, peer: SocketAddr) -> Element {
        let rules = &host.abuse.signup;
        if rules.url.is_empty() || self.invited_connections.contains(peer, self.clock.now()) {
            form::empty(rules)
        } else {
            form::redirection(&rules.url)
        }
    }

    /// Registers an account. If the host requires an invitation, a client without one is refused
    /// first, so that it cannot find out which usernames exist.
    async fn register(
        &self,
        submission: RegistrationFields,
        host: &VirtualHost,
        peer: SocketAddr,
    ) -> Result<BareJid, (RegistrationOutcome, StanzaError)> {
        let invited = self.invited_connections.take(peer, self.clock.now());
        let url = &host.abuse.signup.url;
        if invited.is_none() && !(host.registration && url.is_empty()) {
            let text = match &**url {
                "" => "registration on this host requires an invitation".to_owned(),
                url => form::redirection_text(url),
            };
            let error = StanzaError::new(Condition::NotAllowed).with_text(text);
            return Err((RegistrationOutcome::Refused, error));
        }
        let made = self
            .create_account(submission, host, peer, invited.as_ref())
            .await;
        // Keep the invitation for this connection's next attempt (XEP-0445 §4).
        if let (Err(_), Some(invitation)) = (&made, invited) {
            self.invited_connections
                .add(peer, invitation, self.clock.now());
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
        let exists = self.accounts.exists(account.as_str()).await;
        if exists.map_err(|error| refusal(error.into()))? {
            return Err((RegistrationOutcome::Refused, Condition::Conflict.into()));
        }
        let policy = self.settings.get().registration.policy(host);
        let signup = Signup {
            account,
            address: peer.ip(),
            invitation: invited,
        };
        let admit = || invited.is_some() || self.admit(&self.account_limiter, 1, peer);
        let made = self.accounts.sign_up(&policy, signup, password, admit);
        made.await.map_err(refusal)
    }

    /// Counts a username attempt against the IP address's limit.
    pub(super) fn check_name_limit(
        &self,
        peer: SocketAddr,
    ) -> Result<(), (RegistrationOutcome, StanzaError)> {
        if self.admit(&self.name_limiter, NAME_ATTEMPTS_PER_ACCOUNT, peer) {
            return Ok(());
        }
        let error = StanzaError::new(Condition::ResourceConstraint);
        Err((
            RegistrationOutcome::Limited,
            error.with_text(TOO_MANY_NAMES),
        ))
    }

    /// Counts an attempt against this node's rate limit of the peer's IP address, which is `accounts_per_address`
    /// multiplied by `times`.
    fn admit(&self, limiter: &Mutex<IpRateLimiter>, times: u32, peer: SocketAddr) -> bool {
        let settings = self.settings.get();
        let config = &settings.registration;
        let most = config.accounts_per_address.saturating_mul(times);
        let mut limiter = limiter.lock();
        let limiter = limiter.set_limit(most, config.window());
        limiter.admit(peer.ip(), self.clock.now())
    }
}

/// Maps a failed sign-up to its metric label, and the stanza error for the client.
fn refusal(error: SignupError) -> (RegistrationOutcome, StanzaError) {
    use RegistrationOutcome::{Limited, Refused};
    let text = error.to_string();
    let (outcome, condition, text) = match error {
        SignupError::Account(error) => {
            let told = stanza_error(&error);
            return (RegistrationOutcome::of::<()>(&Err(error)), told);
        }
        SignupError::Check(error) => return (Refused, *error),
        SignupError::Limited => (Limited, Condition::ResourceConstraint, text),
        // Clients then ask for another name, even if they show no text.
        SignupError::Rule(BrokenSignupRule::Lookalike) => (Refused, Condition::Conflict, text),
        SignupError::Rule(BrokenSignupRule::ShortPassword(_)) => {
            (Refused, Condition::NotAcceptable, SHORT_PASSWORD.to_owned())
        }
        SignupError::Rule(_) => (Refused, Condition::NotAcceptable, text),
    };
    (outcome, StanzaError::new(condition).with_text(text))
}
