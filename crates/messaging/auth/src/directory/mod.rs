//! The port to a *directory*: the provider's own system, which knows a host's users and checks their credentials.
//!
//! An *external* account is an ordinary stored account with a [`DirectoryLink`] instead of a usable password.

mod claim;
mod cutoff;
mod link;
mod login;
mod owner;
mod sweep;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::BareJid;
use zeroize::Zeroizing;

pub use cutoff::TokenCutoff;
pub use owner::{DirectoryLink, RevocationCause};
pub use sweep::SweepPosition;

/// How far the clocks of two sources may differ, in seconds.
const CLOCK_SKEW: u64 = 60;

/// The configured directories, by name.
pub type Directories = ReloadableSettings<BTreeMap<String, Arc<dyn Directory>>>;

/// A directory's answer about one user.
pub type Verdict = Result<DirectoryUser, Refusal>;

/// A source of users. An error never says anything about a user.
#[async_trait]
pub trait Directory: Send + Sync + fmt::Debug {
    /// The name in the configuration.
    fn name(&self) -> &str;

    /// The JSON object for a refused token (RFC 7628 §3.2.2); `None` if the directory takes no tokens.
    fn token_error(&self) -> Option<&str>;

    /// Whether the directory defines shared groups.
    fn has_groups(&self) -> bool;

    /// Whether the directory can be asked about users.
    fn has_lookups(&self) -> bool {
        true
    }

    /// Checks a password or a token.
    async fn authenticate(
        &self,
        credential: Credential,
        steps: &Steps,
    ) -> Result<Verdict, DirectoryError>;

    /// Asks about a user; `None` if the directory cannot be asked.
    async fn look_up(
        &self,
        account: &BareJid,
        purpose: Purpose,
        steps: &Steps,
    ) -> Result<Option<Verdict>, DirectoryError>;

    /// Notes that a fresh answer has shown the account's owner to be active.
    fn mark_confirmed(&self, account: &BareJid);

    /// Whether that was so recent that a FAST login needs no new answer.
    fn is_confirmed(&self, account: &BareJid) -> bool;
}

/// Why a directory is asked. Each purpose has its own share of the connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A login, or an operator's request.
    Login,
    /// A stanza for a name that has no account. A recent refusal is reused.
    Recipient,
    /// The periodic check of users.
    Recheck,
    /// The periodic copy of groups.
    Groups,
}

/// The secret that a client has presented.
pub struct Credential {
    /// The stream's host.
    pub host: String,
    /// The claimed account. Without it, the token names the account.
    pub account: Option<BareJid>,
    /// The password or token, exactly as it was sent.
    pub secret: Zeroizing<String>,
    /// Whether the mechanism takes only tokens. PLAIN takes both.
    pub is_token: bool,
    /// The client's address, to which a slow request is charged.
    pub address: Option<IpAddr>,
}

/// A source that gives each user a permanent id, which a new person with the same name does not get.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum IdSource {
    /// The claims of a token.
    Token,
    /// Keycloak's list of users.
    Keycloak,
    /// An LDAP entry.
    Ldap,
}

/// An active user. A text is empty if the directory does not have it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DirectoryUser {
    /// The user's account.
    pub account: BareJid,
    /// The one of `ids` that operators see: a lookup's, or else the token's.
    pub id: String,
    /// The id from each source that has vouched for the user. It is empty if the source should have shown one, but has not.
    pub ids: BTreeMap<IdSource, String>,
    /// The token's `sub`, if another claim is the id. An account that knows this id takes the other one instead.
    pub earlier_id: Option<String>,
    /// Whether another user may have the same name. Such a user gets no new account.
    pub is_name_doubtful: bool,
    /// A number that rises with each new password.
    pub password_stamp: u64,
    /// The same for Kerberos keys. The first one that an account learns revokes nothing.
    pub key_stamp: u64,
    /// The display name.
    pub name: String,
    /// The e-mail address.
    pub email: String,
    /// When the presented token was issued, in Unix seconds.
    pub token_issued: Option<u64>,
    /// When the presented token expires, in Unix seconds, if it does not say when it was issued.
    pub undated_expiry: Option<u64>,
    /// When the source created the user, in Unix seconds.
    pub created: Option<u64>,
    /// The latest expiry of FAST tokens that come from this login, in Unix seconds.
    pub grants_until: Option<u64>,
}

/// Why a directory does not admit a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Refusal {
    /// The user does not exist, or is outside the configured filter or group.
    #[error("the directory has no such user")]
    Unknown,
    /// Several users have the name.
    #[error("the directory has several users with this name")]
    Ambiguous,
    /// The user is disabled or has expired.
    #[error("the user is disabled in the directory")]
    Disabled,
    /// The password is not accepted.
    #[error("the password is refused")]
    WrongPassword,
    /// The token is authentic, but too old.
    #[error("the token has expired")]
    ExpiredToken,
    /// The token is not accepted for this account.
    #[error("the token is invalid")]
    InvalidToken,
    /// The credential cannot show that its user is the account's owner.
    #[error("the account's owner has an id, and this login must show it; see jwt.id_claim")]
    MissingId,
    /// The name may be another user's.
    #[error(
        "the name may be, or may have been, another user's, and the account does not know this user's id"
    )]
    DoubtfulName,
}

/// A directory has given no answer. The text has no secrets, but may name the provider's servers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DirectoryError(pub String);

/// The steps of a request, for `rookery auth check`. The default records nothing. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct Steps(Option<Arc<Mutex<Vec<Step>>>>);

/// The name and the result of a step.
pub type Step = (&'static str, String);

impl Steps {
    /// Creates an empty list that records.
    pub fn recording() -> Self {
        Self(Some(Arc::default()))
    }

    /// Adds a step. The result must not contain a secret.
    pub fn add(&self, step: &'static str, result: impl fmt::Display) {
        if let Some(steps) = &self.0 {
            steps.lock().push((step, result.to_string()));
        }
    }

    /// Whether an operator has asked for the steps.
    pub fn is_recording(&self) -> bool {
        self.0.is_some()
    }

    /// The steps so far.
    pub fn to_vec(&self) -> Vec<Step> {
        self.0
            .as_ref()
            .map(|it| it.lock().clone())
            .unwrap_or_default()
    }
}

impl DirectoryUser {
    /// The password stamp between a reset and the choice of a new password.
    pub const MUST_CHANGE_PASSWORD: u64 = u64::MAX;

    /// A user of whom only the name is known.
    pub fn new(account: BareJid) -> Self {
        Self {
            account,
            id: String::new(),
            ids: BTreeMap::new(),
            earlier_id: None,
            is_name_doubtful: false,
            password_stamp: 0,
            key_stamp: 0,
            name: String::new(),
            email: String::new(),
            token_issued: None,
            undated_expiry: None,
            created: None,
            grants_until: None,
        }
    }

    /// Adds a source's id.
    #[must_use]
    pub fn with_id(mut self, source: IdSource, id: String) -> Self {
        self.ids.insert(source, id);
        let last = self.ids.values().rfind(|it| !it.is_empty());
        self.id = last.cloned().unwrap_or_default();
        self
    }

    /// Adds a lookup's answer to the user of a token. Every check of either source remains.
    #[must_use]
    pub fn with_lookup(mut self, found: Self) -> Self {
        // HTTP services and programs tell only that the user exists.
        if !found.ids.is_empty() {
            (self.name, self.email) = (found.name, found.email);
        }
        (self.password_stamp, self.key_stamp) = (found.password_stamp, found.key_stamp);
        // A token that is older than the user is that of an earlier person with the name.
        let is_older = (self.token_issued.zip(found.created))
            .is_some_and(|(issued, created)| issued + CLOCK_SKEW < created);
        self.is_name_doubtful |= found.is_name_doubtful || is_older;
        let ids = found.ids.into_iter();
        ids.fold(self, |user, (source, id)| user.with_id(source, id))
    }
}

impl IdSource {
    /// The name in stored records and in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Keycloak => "keycloak",
            Self::Ldap => "ldap",
        }
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential")
            .field("account", &self.account)
            .finish_non_exhaustive()
    }
}
