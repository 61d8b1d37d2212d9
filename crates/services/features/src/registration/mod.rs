//! XEP-0077: In-Band Registration.
//!
//! This module handles password changes and account removal. `signup.rs` creates accounts on hosts that allow
//! it. When a user changes the password, the requesting session continues and all others end. When an operator
//! changes it, all sessions end.

mod command;
mod form;
mod invited;
mod signup;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use rookery_auth::{AccountError, AccountManager, PasswordChanger, SignupPolicy};
use rookery_delivery::SessionCloseReason;
use rookery_extension::{
    Feature, FeatureAction, FeatureRegistry, FeatureSpec, IqAnswer, IqAnswerWithActions, IqContext,
    IqHandler, IqHandlerScope, SenderRelationToAccount, SupportStatus, SupportedStandard,
    VirtualHost,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::jid::enforce_localpart;
use rookery_stanza::{BareJid, Condition, StanzaError};
use rookery_storage::{AccountDataStore, removal};
use rookery_telemetry::{CounterFamily2, label};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::form::{RegistrationFields, RegistrationRequest};
use self::invited::InvitationTokenHandler;
use self::signup::SignupHandler;
use crate::{FeatureDependencies, FeaturesConfigError};
use rookery_storage::records::to_stanza_error;

/// The XEP-0077 namespace, which is also the disco feature.
pub(crate) const NAMESPACE: &str = "jabber:iq:register";

/// The default reserved usernames: the role names of RFC 2142, and names that users could mistake for the operator's.
const RESERVED: [&str; 16] = [
    "abuse",
    "admin",
    "administrator",
    "hostmaster",
    "info",
    "marketing",
    "noc",
    "operator",
    "postmaster",
    "root",
    "sales",
    "security",
    "support",
    "webmaster",
    "www",
    "xmpp",
];

/// `[features.registration]`: in-band registration, password change and account removal (XEP-0077). Registration is
/// enabled per host, by `registration` in `[[host]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct RegistrationConfig {
    /// Whether users may change their password.
    pub change_password: bool,
    /// Whether users may remove their account and all its data.
    pub remove_account: bool,
    /// Maximum number of accounts that one IP address (for IPv6, one /64 network) may register per
    /// `window_seconds`. It may make ten times as many attempts, for example with names that are
    /// taken. Further requests are told to wait. Raise this for a tool that registers many accounts
    /// in-band, or run `rookery user import` on the server instead.
    pub accounts_per_address: u32,
    /// Seconds until an IP address that reached its limit has its full allowance again.
    pub window_seconds: u64,
    /// Maximum number of IP addresses whose registrations are tracked. Beyond that, the server
    /// forgets half of them: those whose entries would expire soonest.
    #[schemars(extend("x-reload" = false))]
    pub addresses: usize,
    /// Usernames (the part before the `@`) that cannot be registered.
    pub reserved_names: Vec<String>,
}

/// Creates, changes and removes accounts.
#[derive(Debug)]
pub struct RegistrationFeature {
    changes: AccountManagementIqHandler,
    signup: SignupHandler,
}

/// Handles password changes and account removal for authenticated users.
#[derive(Clone, Debug)]
struct AccountManagementIqHandler {
    settings: ReloadableSettings<crate::FeaturesConfig>,
    accounts: AccountManager,
    store: Arc<dyn AccountDataStore>,
    requests: CounterFamily2<RegistrationAction, RegistrationOutcome>,
}

label! {
    /// Metric label: the kind of in-band registration request.
    enum RegistrationAction("action") {
        /// Account creation.
        Register = "register",
        /// Password change.
        ChangePassword = "change_password",
        /// Account removal.
        Remove = "remove",
    }
}

label! {
    /// Metric label: how a request to register, change a password or remove an account ended.
    enum RegistrationOutcome("result") {
        /// The request succeeded.
        Ok = "ok",
        /// The request was refused, for example for a taken or reserved name or an invalid password.
        Refused = "refused",
        /// The IP address exceeded its rate limit.
        Limited = "limited",
        /// The store or the password hashing failed.
        Failed = "failed",
    }
}

// === impl RegistrationConfig ===

impl Default for RegistrationConfig {
    fn default() -> Self {
        Self {
            change_password: true,
            remove_account: true,
            accounts_per_address: 3,
            window_seconds: 3600,
            addresses: 16_384,
            reserved_names: RESERVED.map(str::to_owned).to_vec(),
        }
    }
}

impl RegistrationConfig {
    pub(crate) fn validate(&self) -> Result<(), FeaturesConfigError> {
        let accounts = usize::try_from(self.accounts_per_address).unwrap_or(usize::MAX);
        FeaturesConfigError::at_least_one("registration.accounts_per_address", accounts)?;
        FeaturesConfigError::at_least_one("registration.addresses", self.addresses)?;
        if !(1..=86_400 * 365).contains(&self.window_seconds) {
            let key = "registration.window_seconds";
            return Err(FeaturesConfigError::new(key, "must be from 1 to 31536000"));
        }
        let mut names = self.reserved_names.iter();
        match names.find(|name| enforce_localpart(name).is_err()) {
            Some(name) => Err(FeaturesConfigError::new(
                "registration.reserved_names",
                format!(
                    "contains \"{name}\", which is not a valid username (the part before the @)"
                ),
            )),
            None => Ok(()),
        }
    }

    /// Whether this normalised username is reserved.
    pub fn is_reserved(&self, wanted: &str) -> bool {
        let mut names = self.reserved_names.iter();
        names.any(|name| enforce_localpart(name).is_ok_and(|name| name == wanted))
    }

    /// The settings that apply to a host's sign-ups.
    pub fn policy(&self, host: &VirtualHost) -> SignupPolicy {
        let names = self.reserved_names.iter();
        let names = names.filter_map(|name| enforce_localpart(name).ok());
        SignupPolicy {
            rules: host.abuse.signup.clone(),
            reserved_names: names.collect(),
            accounts_per_address: self.accounts_per_address,
            window: self.window(),
        }
    }

    fn window(&self) -> Duration {
        Duration::from_secs(self.window_seconds)
    }
}

// === impl RegistrationFeature ===

impl RegistrationFeature {
    pub(crate) fn new(
        settings: &ReloadableSettings<crate::FeaturesConfig>,
        parts: &FeatureDependencies,
    ) -> Self {
        let counted = parts.metrics.counters2(
            "registration_requests_total",
            "In-band registration, password change and account removal requests, by action and result.",
        );
        Self {
            signup: SignupHandler::new(settings, parts, counted.clone()),
            changes: AccountManagementIqHandler {
                settings: settings.clone(),
                accounts: parts.accounts.clone(),
                store: parts.store.clone(),
                requests: counted,
            },
        }
    }
}

fn requesting_session(context: &IqContext<'_>) -> PasswordChanger {
    let client = context
        .account
        .session(context.from)
        .and_then(|it| it.client);
    PasswordChanger {
        resource: context.from.resource().unwrap_or_default().to_owned(),
        client,
        credential_version: context.account.access.version(client),
    }
}

// === impl AccountManagementIqHandler ===

impl AccountManagementIqHandler {
    /// Changes the password (§3.3) and ends all other sessions. An account's requests run one at a time, so one
    /// user cannot fill the password hashing queue.
    fn change_password(&self, context: &IqContext<'_>, submission: RegistrationFields) -> IqAnswer {
        let password = match self.new_password(context, submission) {
            Ok(password) => password,
            Err(error) => return self.refuse(RegistrationAction::ChangePassword, error),
        };
        let (accounts, counted) = (self.accounts.clone(), self.requests.clone());
        let (account, session) = (context.account.jid.clone(), requesting_session(context));
        let change = async move {
            let changed = accounts.change_password(&account, &session, password).await;
            let Some(changed) = changed.transpose() else {
                counted
                    .of(
                        RegistrationAction::ChangePassword,
                        RegistrationOutcome::Refused,
                    )
                    .increment();
                return IqAnswerWithActions::from(Err(Condition::NotAuthorized.into()));
            };
            if let (Ok(_), Some(client), Some(clients)) =
                (&changed, session.client, accounts.clients())
                && let Err(error) = clients.changed_password(&account, client).await
            {
                tracing::warn!(%account, %error, "password changed, but cannot record that the requesting client has the new password");
            }
            counted
                .of(
                    RegistrationAction::ChangePassword,
                    RegistrationOutcome::of(&changed),
                )
                .increment();
            match changed {
                Ok(version) => IqAnswerWithActions {
                    answer: Ok(None),
                    before: vec![FeatureAction::RenewSession(version)],
                    after: vec![FeatureAction::EndOtherSessions(
                        SessionCloseReason::NotAuthorized,
                    )],
                },
                Err(error) => IqAnswerWithActions::from(Err(stanza_error(&error))),
            }
        };
        IqAnswer::Ordered(change.boxed())
    }

    /// Returns the submitted password, if the requester may change to it.
    fn new_password(
        &self,
        context: &IqContext<'_>,
        submission: RegistrationFields,
    ) -> Result<String, StanzaError> {
        let account = context.account.jid;
        if !self.settings.get().registration.change_password {
            return Err(Condition::NotAllowed.into());
        }
        // A bare sender is a privileged component (XEP-0356), which could then log in as the administrator.
        if context.from.is_bare() && self.accounts.is_administrator(account) {
            return Err(Condition::Forbidden.into());
        }
        // Refuse a missing or empty username or password, so that the old password stays.
        let (username, password) = submission.complete().ok_or(Condition::BadRequest)?;
        // §3.1.1: an authenticated user cannot register a second account.
        let named = BareJid::from_parts(Some(&username), account.domain());
        if !named.is_ok_and(|it| it == *account || it.nodeprep_form().as_ref() == Some(account)) {
            return Err(Condition::NotAcceptable.into());
        }
        let rules = &context.host.abuse.signup;
        match rules.check_password(account.local().unwrap_or_default(), &password) {
            Ok(()) => Ok(password),
            Err(rule) => {
                Err(StanzaError::new(Condition::NotAcceptable).with_text(rule.to_string()))
            }
        }
    }

    /// Removes the account (§3.2). Sends the result, then notifies the contacts and ends all sessions.
    fn remove(&self, account: &BareJid) -> IqAnswer {
        if !self.settings.get().registration.remove_account
            || self.accounts.directory_name(account).is_some()
        {
            return self.refuse(RegistrationAction::Remove, Condition::NotAllowed);
        }
        let (accounts, counted) = (self.accounts.clone(), self.requests.clone());
        let (store, account) = (self.store.clone(), account.clone());
        let removal = async move {
            let state = match store.load_account(&account, &[]).await {
                Ok(state) => state.unwrap_or_default(),
                Err(error) => {
                    counted
                        .of(RegistrationAction::Remove, RegistrationOutcome::Failed)
                        .increment();
                    return IqAnswerWithActions::from(Err(to_stanza_error(&error)));
                }
            };
            let removed = accounts.delete(account.as_str()).await;
            counted
                .of(
                    RegistrationAction::Remove,
                    RegistrationOutcome::of(&removed),
                )
                .increment();
            if let Err(error) = removed {
                return IqAnswerWithActions::from(Err(stanza_error(&error)));
            }
            tracing::info!(%account, "account removed by its user");
            let items = state.roster.items.iter();
            let farewells =
                items.flat_map(|item| removal::subscription_cancellations(&account, item));
            let mut after: Vec<FeatureAction> = farewells.map(FeatureAction::Send).collect();
            after.push(FeatureAction::EndAllSessions(
                SessionCloseReason::NotAuthorized,
            ));
            IqAnswerWithActions {
                answer: Ok(None),
                before: Vec::new(),
                after,
            }
        };
        IqAnswer::Ordered(removal.boxed())
    }

    fn refuse(&self, action: RegistrationAction, error: impl Into<StanzaError>) -> IqAnswer {
        self.requests
            .of(action, RegistrationOutcome::Refused)
            .increment();
        IqAnswer::Now(Err(error.into()))
    }
}

/// Maps an account error to the stanza error for the client.
fn stanza_error(error: &AccountError) -> StanzaError {
    let condition = match error {
        AccountError::Exists | AccountError::Reserved => Condition::Conflict,
        AccountError::InvalidLink
        | AccountError::External
        | AccountError::NotExternal
        | AccountError::Replaced
        | AccountError::Refused(_) => Condition::NotAllowed,
        AccountError::NoSuchAccount => Condition::RegistrationRequired,
        AccountError::Address(_)
        | AccountError::NoLocalpart
        | AccountError::UnknownHost(_)
        | AccountError::Password(_)
        | AccountError::Keys(_) => Condition::NotAcceptable,
        AccountError::HostFull(_) | AccountError::Hashing(_) | AccountError::Directory(_) => {
            Condition::ResourceConstraint
        }
        AccountError::Store(error) => return to_stanza_error(error),
        AccountError::Randomness(_) => Condition::InternalServerError,
    };
    let told = StanzaError::new(condition);
    match error {
        AccountError::Address(_) | AccountError::Password(_) => told.with_text(error.to_string()),
        AccountError::External => {
            told.with_text("your provider manages this account and its password elsewhere")
        }
        AccountError::HostFull(_) => {
            told.with_text("this server accepts no new accounts at the moment")
        }
        _ => told,
    }
}

// === impl RegistrationOutcome ===

impl RegistrationOutcome {
    fn of<T>(result: &Result<T, AccountError>) -> Self {
        match result {
            Ok(_) => Self::Ok,
            Err(
                AccountError::Store(_) | AccountError::Hashing(_) | AccountError::Randomness(_),
            ) => Self::Failed,
            Err(_) => Self::Refused,
        }
    }
}

// === impl RegistrationFeature ===

impl Feature for RegistrationFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "registration",
            source: "crates/services/features/src/registration",
            standards: &[
                SupportedStandard {
                    document: "XEP-0077",
                    title: "In-Band Registration",
                    version: "2.4",
                    status: SupportStatus::Complete,
                    note: "Registration is off by default, is enabled per host, and requires TLS.",
                },
                SupportedStandard {
                    document: "XEP-0445",
                    title: "Pre-Authenticated In-Band Registration",
                    version: "0.2.0",
                    status: SupportStatus::Complete,
                    note: "Off by default; enabled per host.",
                },
            ],
            host_features: &[NAMESPACE],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.command(command::ChangePasswordCommand(self.changes.clone()));
        registry.iq(self.changes);
        registry.before_login(InvitationTokenHandler(self.signup.clone()));
        registry.before_login(self.signup);
    }
}

// === impl AccountManagementIqHandler ===

impl IqHandler for AccountManagementIqHandler {
    type Request = RegistrationRequest;
    // XEP-0077 §3.2: a client sends the request either to the host, or without `to` and so to its
    // own account.
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: true,
        account: Some(SenderRelationToAccount::Own),
    };

    fn handle(&self, request: RegistrationRequest, context: IqContext<'_>) -> IqAnswer {
        let account = context.account.jid;
        let is_here = account.domain() == context.host.name() && account.local().is_some();
        if !is_here {
            // The sender is a user of another host, or a component, and so has no account here.
            return IqAnswer::Now(Err(Condition::NotAllowed.into()));
        }
        match request {
            RegistrationRequest::Fields => IqAnswer::Now(Ok(Some(form::registered(account)))),
            RegistrationRequest::Submit(submission) => self.change_password(&context, submission),
            RegistrationRequest::Remove => self.remove(account),
        }
    }
}
