//! XEP-0077 §3.1.1: account creation before authentication.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use rookery_auth::{AccountError, Accounts};
use rookery_extension::{BeforeLogin, Host, IqMethod, IqRequest};
use rookery_lifecycle::{AddressLimiter, Clock, Settings};
use rookery_stanza::{BareJid, Condition, StanzaError};
use rookery_storage::Store;
use rookery_storage::records::AccountRecords;
use rookery_telemetry::CounterFamily2;
use rookery_xml::Element;

use super::form::{self, RegistrationRequest, Submission};
use super::invited::PreauthConnections;
use super::{Action, NAMESPACE, RequestOutcome, stanza_error};
use crate::FeatureContext;

/// The stream feature that advertises in-band registration (§8).
const STREAM_FEATURE: &str = "http://jabber.org/features/iq-register";

/// Usernames that an IP address may try for each account that it may register.
const NAME_ATTEMPTS_PER_ACCOUNT: u32 = 10;

/// Error text when an IP address exceeds its limit of username attempts.
const TOO_MANY_NAMES: &str = "too many names were tried from your address; try again later";
/// Error text when an IP address exceeds its limit of registrations.
const TOO_MANY_ACCOUNTS: &str = "too many accounts were made from your address; try again later";

/// Handles registration requests from unauthenticated connections.
#[derive(Clone, Debug)]
pub(super) struct SignupHandler {
    pub(super) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(super) struct Inner {
    accounts: Accounts,
    records: AccountRecords,
    pub(super) store: Arc<dyn Store>,
    pub(super) clock: Clock,
    pub(super) guests: PreauthConnections,
    settings: Settings<crate::Config>,
    made: Mutex<AddressLimiter>,
    tried: Mutex<AddressLimiter>,
    counted: CounterFamily2<Action, RequestOutcome>,
}

// === impl SignupHandler ===

impl SignupHandler {
    pub(super) fn new(
        settings: &Settings<crate::Config>,
        records: &AccountRecords,
        parts: &FeatureContext,
        counted: CounterFamily2<Action, RequestOutcome>,
    ) -> Self {
        let kept = settings.keep();
        let config = &kept.registration;
        // The limit of 1 is a placeholder: the configured limits are set on each use, so that reloads apply.
        let limiter = || Mutex::new(AddressLimiter::new(1, config.window(), config.addresses));
        Self {
            inner: Arc::new(Inner {
                accounts: parts.accounts.clone(),
                records: records.clone(),
                store: parts.store.clone(),
                guests: PreauthConnections::new(config.addresses),
                clock: parts.clock.clone(),
                settings: settings.clone(),
                made: limiter(),
                tried: limiter(),
                counted,
            }),
        }
    }
}

// === impl SignupHandler ===

impl BeforeLogin for SignupHandler {
    fn namespace(&self) -> &'static str {
        NAMESPACE
    }

    fn announcement(&self) -> Element {
        Element::new("register", STREAM_FEATURE)
    }

    /// Requires TLS, so that passwords are never sent in clear text (§11).
    fn is_open(&self, host: &Host, secure: bool) -> bool {
        (host.registration || host.invitations) && secure
    }

    fn handle(
        &self,
        method: IqMethod,
        payload: Element,
        host: &Arc<Host>,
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
                    (RequestOutcome::Ok, Ok(None))
                }
                Err((done, error)) => (done, Err(error)),
            };
            inner.counted.of(Action::Register, done).increment();
            answer
        };
        registration.boxed()
    }
}

// === impl Inner ===

impl Inner {
    /// Registers an account. If an invitation is required, uninvited clients cannot even probe for existing names.
    async fn register(
        &self,
        submission: Submission,
        host: &Host,
        peer: SocketAddr,
    ) -> Result<BareJid, (RequestOutcome, StanzaError)> {
        let invited = self.guests.take(peer, self.clock.now());
        if invited.is_none() && !host.registration {
            let error = StanzaError::new(Condition::NotAllowed);
            let text = "registration on this host requires an invitation";
            return Err((RequestOutcome::Refused, error.with_text(text)));
        }
        let made = self.make(submission, host, peer, invited.is_some()).await;
        let Some(contact) = invited else { return made };
        match &made {
            Ok(account) => {
                let noted = contact.has_account(account, &self.records, &self.store);
                if let Err(error) = noted.await {
                    tracing::warn!(%account, %error, "account registered by invitation, but cannot add the inviter as a contact; the user must do so");
                }
            }
            // XEP-0445 §4: the invitation stays valid for the next attempt.
            Err(_) => drop(self.guests.add(peer, contact, self.clock.now())),
        }
        made
    }

    async fn make(
        &self,
        submission: Submission,
        host: &Host,
        peer: SocketAddr,
        is_invited: bool,
    ) -> Result<BareJid, (RequestOutcome, StanzaError)> {
        let refused = |error: AccountError| {
            (
                RequestOutcome::of::<()>(&Err(error)),
                StanzaError::new(Condition::NotAcceptable),
            )
        };
        let failed = |error: AccountError| {
            let told = stanza_error(&error);
            (RequestOutcome::of::<()>(&Err(error)), told)
        };
        let Some((username, password)) = submission.complete() else {
            return Err((RequestOutcome::Refused, Condition::NotAcceptable.into()));
        };
        let address = format!("{username}@{}", host.name());
        let account = self.accounts.address(&address).map_err(refused)?;
        let name = account.local().unwrap_or_default();
        if self.settings.get().registration.is_reserved(name) {
            let error = StanzaError::new(Condition::NotAcceptable);
            return Err((
                RequestOutcome::Refused,
                error.with_text("this username is reserved"),
            ));
        }
        self.may_try(peer)?;
        if self
            .accounts
            .exists(account.as_str())
            .await
            .map_err(failed)?
        {
            return Err((RequestOutcome::Refused, Condition::Conflict.into()));
        }
        if !is_invited {
            self.admit(&self.made, 1, peer, TOO_MANY_ACCOUNTS)?;
        }
        self.accounts
            .create(&address, password)
            .await
            .map_err(failed)
    }

    /// Counts a username attempt against the IP address's limit.
    pub(super) fn may_try(&self, peer: SocketAddr) -> Result<(), (RequestOutcome, StanzaError)> {
        self.admit(&self.tried, NAME_ATTEMPTS_PER_ACCOUNT, peer, TOO_MANY_NAMES)
    }

    /// Counts an attempt by the peer's IP address, and fails if it exceeds `times` × `accounts_per_address` attempts.
    fn admit(
        &self,
        limiter: &Mutex<AddressLimiter>,
        times: u32,
        peer: SocketAddr,
        otherwise: &'static str,
    ) -> Result<(), (RequestOutcome, StanzaError)> {
        let settings = self.settings.get();
        let config = &settings.registration;
        let most = config.accounts_per_address.saturating_mul(times);
        let mut limiter = limiter.lock();
        let limiter = limiter.bear(most, config.window());
        if limiter.admit(peer.ip(), self.clock.now()) {
            return Ok(());
        }
        tracing::debug!(peer = %peer.ip(), "registration refused: {otherwise}");
        let error = StanzaError::new(Condition::ResourceConstraint);
        Err((RequestOutcome::Limited, error.with_text(otherwise)))
    }
}
