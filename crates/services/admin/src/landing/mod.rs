//! The public pages behind invitation links (XEP-0401 §5.2) and password-reset links.
//!
//! The token in the URL is the only credential, so there is no cookie and no CSRF value. Only a submitted form uses
//! the token up, because mail scanners and link previews open links too.

mod pages;

use std::fmt;
use std::net::IpAddr;

use maud::Markup;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rookery_abuse::BrokenSignupRule;
use rookery_auth::{
    AccountError, AccountInvitation, RegistrationInvitation, Signup, SignupError, SignupPolicy,
};
use rookery_stanza::{BareJid, Condition, StanzaError};

use crate::console::TextPairs;
use crate::error::AdminResult;
use crate::executor::AdminOperations;
use crate::services::AdminServices;

/// The pages load only their style sheet.
pub const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; style-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
/// The file `/account/style.css`.
pub const STYLE: &str = concat!(
    include_str!("../console/style.css"),
    "main { max-width: 32rem; overflow-wrap: anywhere; }\n"
);

/// All characters that are not unreserved (RFC 3986 §2.3).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The current settings that links depend on.
pub trait LinkSettings: Send + Sync + fmt::Debug {
    /// The public URL of the HTTP listener for a host's users, without a trailing slash.
    fn base_url(&self, host: &str) -> Option<String>;

    /// Whether XMPP clients can register at the host with a token (XEP-0445).
    fn accepts_tokens_in_band(&self, host: &str) -> bool;

    /// Whether the configuration keeps users from choosing this localpart.
    fn is_reserved(&self, name: &str) -> bool;

    /// The rules for a host's new accounts and passwords; `None` if the host is not served.
    fn signup_policy(&self, host: &str) -> Option<SignupPolicy>;
}

/// The purpose of a link.
#[derive(Clone, Copy, Debug)]
pub enum LinkKind {
    /// The link creates an account.
    Invitation,
    /// The link sets a password.
    PasswordReset,
}

/// A request for a landing page.
pub struct LandingRequest {
    /// The purpose of the link.
    pub kind: LinkKind,
    /// The URL's query.
    pub query: TextPairs,
    /// The submitted form, if any.
    pub form: Option<TextPairs>,
    /// The client's IP address.
    pub from: IpAddr,
}

/// A rendered page.
pub struct LandingPage {
    /// The HTTP status code.
    pub status: u16,
    /// The HTML document.
    pub html: String,
}

/// Why a link or its form was not accepted.
enum Refusal {
    /// The user can correct the form.
    Form(String),
    InvalidLink,
    Unavailable,
}

/// An opened link.
struct Visit<'a> {
    services: &'a AdminServices,
    settings: &'a dyn LinkSettings,
    policy: SignupPolicy,
    request: &'a LandingRequest,
    /// The host of an invitation, or the account of a password reset.
    jid: BareJid,
    token: &'a str,
}

impl LinkKind {
    /// The URL path of the landing page.
    pub fn path(self) -> &'static str {
        match self {
            Self::Invitation => RegistrationInvitation::PAGE,
            Self::PasswordReset => "/account/reset",
        }
    }

    pub(crate) fn url(self, base: &str, jid: &BareJid, token: &str) -> String {
        let jid = utf8_percent_encode(jid.as_str(), ESCAPED);
        format!("{base}{}?for={jid}&token={token}", self.path())
    }
}

/// Builds the link that opens an XMPP client (XEP-0401 §5.4).
pub(crate) fn registration_uri(
    invitation: &AccountInvitation,
    host: &BareJid,
    token: &str,
) -> String {
    let name = invitation
        .name
        .as_deref()
        .map(|name| format!("{}@", utf8_percent_encode(name, ESCAPED)));
    format!(
        "xmpp:{}{host}?register;preauth={token}",
        name.unwrap_or_default()
    )
}

/// Shows the form of a link, or carries out its submitted form.
pub async fn respond(
    operations: AdminOperations,
    request: LandingRequest,
) -> AdminResult<LandingPage> {
    let services = &*operations.services;
    let jid = BareJid::parse(value(&request.query, "for")).ok();
    let Some(jid) = jid.filter(|it| services.is_host(it.domain())) else {
        return Ok(pages::invalid_link());
    };
    if services.host_control()?.policy(jid.domain()).state() != crate::hosts::HostState::Active {
        return Ok(unavailable());
    }
    let settings = &*services.node()?.links;
    let Some(policy) = settings.signup_policy(jid.domain()) else {
        return Ok(pages::invalid_link());
    };
    let visit = Visit {
        services,
        settings,
        policy,
        request: &request,
        jid,
        token: value(&request.query, "token"),
    };
    let page = match request.kind {
        LinkKind::Invitation => visit.invitation().await,
        LinkKind::PasswordReset => visit.password_reset().await,
    };
    Ok(page.unwrap_or_else(|refusal| match refusal {
        Refusal::InvalidLink | Refusal::Form(_) => pages::invalid_link(),
        Refusal::Unavailable => unavailable(),
    }))
}

/// The page for a failure that a retry may overcome.
pub fn unavailable() -> LandingPage {
    pages::notice(
        503,
        "Try again later",
        "The server cannot handle your request at the moment.",
    )
}

impl Visit<'_> {
    async fn invitation(&self) -> Result<LandingPage, Refusal> {
        let (accounts, host) = (&self.services.accounts, self.jid.domain());
        let found = accounts
            .host_records(host)
            .find_invitation(self.token)
            .await;
        let invitation = found.map_err(AccountError::from)?;
        let invitation = &invitation.ok_or(Refusal::InvalidLink)?;
        let is_in_band = self.settings.accepts_tokens_in_band(host);
        let (title, uri, assigned, id) = match invitation {
            RegistrationInvitation::Host(it) => {
                let jid = BareJid::from_prepared(host);
                let uri = is_in_band.then(|| registration_uri(it, &jid, self.token));
                let title = format!("You are invited to {host}");
                (title, uri, it.name.as_deref(), Some(&it.id))
            }
            RegistrationInvitation::User(_) if !self.policy.rules.invitation_page => {
                return Err(Refusal::InvalidLink);
            }
            RegistrationInvitation::User(it) => {
                let title = format!("{} invites you to chat", it.inviter);
                if !is_in_band {
                    let status = if self.request.form.is_some() {
                        403
                    } else {
                        200
                    };
                    let content = pages::contact_invitation(&it.uri(false));
                    return Ok(pages::frame(status, &title, None, &content));
                }
                (title, Some(it.uri(true)), None, None)
            }
        };
        let form = pages::InvitationForm {
            host,
            uri: uri.as_deref(),
            inviter: invitation.inviter(),
            assigned_name: assigned,
            typed_name: self.field("username"),
        };
        let submit = async {
            let signup = Signup {
                account: self.new_account(assigned)?,
                address: self.request.from,
                invitation: Some(invitation),
            };
            let account = accounts.sign_up(&self.policy, signup, self.password()?, || true);
            let account = account.await?;
            tracing::info!(%account, invitation = id, peer = %self.request.from, "account registered");
            Ok(pages::done("Your account is ready", &account))
        };
        self.form(&title, &pages::invitation(&form), submit).await
    }

    fn new_account(&self, assigned: Option<&str>) -> Result<BareJid, AccountError> {
        let name = assigned.unwrap_or_else(|| self.field("username").trim());
        let account = self
            .services
            .accounts
            .parse_account_jid(&format!("{name}@{}", self.jid.domain()))?;
        let is_reserved = self
            .settings
            .is_reserved(account.local().unwrap_or_default())
            || self.services.is_admin_account(&account);
        if is_reserved && assigned.is_none() {
            return Err(AccountError::Reserved);
        }
        Ok(account)
    }

    async fn password_reset(&self) -> Result<LandingPage, Refusal> {
        let (accounts, account) = (&self.services.accounts, &self.jid);
        let reset = accounts.password_reset(account, self.token).await?;
        // The account may have become an administrator since the link was created.
        if self.services.is_admin_account(account) && !reset.is_privileged {
            return Err(Refusal::InvalidLink);
        }
        let submit = async {
            let (name, password) = (account.local().unwrap_or_default(), self.password()?);
            self.policy.rules.check_password(name, &password)?;
            let result = accounts.finish_password_reset(reset, password).await;
            // After a store error the password may be new, and the link used up.
            if matches!(result, Ok(()) | Err(AccountError::Store(_))) {
                // The link cannot be used again, so a late confirmation is no error. The notice stays queued.
                drop(self.services.end_sessions(account).await);
            }
            result?;
            tracing::info!(%account, peer = %self.request.from, "password reset through a link");
            Ok(pages::done("Your password is changed", account))
        };
        self.form(
            "Choose a new password",
            &pages::password_reset(account),
            submit,
        )
        .await
    }

    /// Runs `submit` if the form was submitted. Shows the form if it was not, or has a mistake.
    async fn form(
        &self,
        title: &str,
        content: &Markup,
        submit: impl Future<Output = Result<LandingPage, Refusal>>,
    ) -> Result<LandingPage, Refusal> {
        if self.request.form.is_none() {
            return Ok(pages::frame(200, title, None, content));
        }
        match Box::pin(submit).await {
            Err(Refusal::Form(problem)) => Ok(pages::frame(400, title, Some(&problem), content)),
            other => other,
        }
    }

    fn password(&self) -> Result<String, Refusal> {
        let password = self.field("password");
        if password != self.field("again") {
            return Err(Refusal::Form("The two passwords differ.".to_owned()));
        }
        Ok(password.to_owned())
    }

    fn field(&self, name: &str) -> &str {
        self.request
            .form
            .as_ref()
            .map_or("", |form| value(form, name))
    }
}

fn value<'a>(pairs: &'a TextPairs, name: &str) -> &'a str {
    pairs
        .iter()
        .find(|(key, _)| key == name)
        .map_or("", |(_, value)| value)
}

impl From<BrokenSignupRule> for Refusal {
    fn from(rule: BrokenSignupRule) -> Self {
        Self::Form(rule.to_string())
    }
}

impl From<SignupError> for Refusal {
    fn from(error: SignupError) -> Self {
        match error {
            SignupError::Rule(rule) => rule.into(),
            SignupError::Limited => Self::Form(
                "Too many accounts were made from your network. Try again later.".to_owned(),
            ),
            SignupError::Check(error) => (*error).into(),
            SignupError::Account(error) => error.into(),
        }
    }
}

impl From<StanzaError> for Refusal {
    /// Converts the verdict of the provider's registration check.
    fn from(error: StanzaError) -> Self {
        if error.condition != Condition::PolicyViolation {
            return Self::Unavailable;
        }
        Self::Form(
            error
                .text
                .as_deref()
                .unwrap_or("This account cannot be created.")
                .to_owned(),
        )
    }
}

impl From<AccountError> for Refusal {
    fn from(error: AccountError) -> Self {
        match error {
            AccountError::Exists | AccountError::Reserved => {
                Self::Form("This username is not available.".to_owned())
            }
            AccountError::Address(_) | AccountError::NoLocalpart | AccountError::UnknownHost(_) => {
                Self::Form(
                    "This username is not valid. Use letters, digits, dots and hyphens.".to_owned(),
                )
            }
            AccountError::Password(_) | AccountError::Keys(_) => {
                Self::Form(format!("Choose another password: {error}."))
            }
            AccountError::InvalidLink
            | AccountError::NoSuchAccount
            | AccountError::External
            | AccountError::NotExternal
            | AccountError::Replaced
            | AccountError::Refused(_) => Self::InvalidLink,
            AccountError::HostFull(_) => {
                tracing::warn!(%error, "an invitation was refused");
                Self::Form("This server accepts no new accounts at the moment.".to_owned())
            }
            AccountError::Store(_)
            | AccountError::Directory(_)
            | AccountError::Hashing(_)
            | AccountError::Randomness(_) => {
                tracing::warn!(%error, "an invitation or password-reset link failed");
                Self::Unavailable
            }
        }
    }
}
