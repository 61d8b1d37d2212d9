//! Roles and bearer tokens for the administration API.

use std::fmt;
use std::net::IpAddr;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use rookery_stanza::{BareJid, date};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::operation::OperationSpec;

/// The start of every generated token.
pub const TOKEN_PREFIX: &str = "rookery-";

/// Minimum token length; a shorter one could be guessed.
const MIN_TOKEN_LENGTH: usize = 32;

/// A caller's permissions. Every role may view the status of the server and the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AdminRole {
    /// View server and cluster status.
    #[default]
    Read,
    /// Also move work between nodes.
    Operate,
    /// Also view accounts, sessions and rooms.
    Viewer,
    /// As `viewer`, and help users: passwords, bans, sessions, rosters and moderation.
    Support,
    /// Everything.
    Admin,
}

/// `[[admin.token]]`: a bearer token for the administration API on `[listener.ops]`. `rookery admin token` creates one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct AdminTokenConfig {
    /// The token's owner, as logged with each operation.
    pub name: String,
    /// `read`: view server and cluster status. `operate`: also drain nodes, transfer leadership, and compare the
    /// running settings with the file. `viewer`: view status, accounts, sessions and rooms. `support`: also set
    /// passwords, ban, disconnect, change users' data and moderate rooms. `admin`: everything.
    pub role: AdminRole,
    /// Limits the token to the accounts of this host, and to the rooms of its subdomains.
    pub host: Option<String>,
    /// When the token stops working, such as `"2030-01-31T00:00:00Z"`.
    pub expires: Option<String>,
    /// The SHA-256 hash of the token, in hexadecimal. The server never stores the token itself.
    pub sha256: String,
}

/// A token of the configuration file or of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenEntry {
    /// The token's settings, with a normalised host and hash.
    pub config: AdminTokenConfig,
    /// `None` for a token of the file.
    pub creation: Option<TokenCreation>,
}

/// The origin of a stored token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenCreation {
    /// In Unix milliseconds.
    pub at: u64,
    /// The name of the caller that created the token.
    pub by: String,
}

/// An authenticated caller of the administration API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminCaller {
    /// The caller's name in the log.
    pub name: String,
    /// The caller's role.
    pub role: AdminRole,
    /// The only host that the caller may administer; `None` for the whole server.
    pub host: Option<String>,
    /// The caller's IP address; `None` on the local socket.
    pub from: Option<IpAddr>,
}

/// The bearer tokens that the administration API accepts.
#[derive(Clone, Debug, Default)]
pub struct AdminTokens {
    known: Vec<KnownToken>,
}

#[derive(Clone, Debug)]
struct KnownToken {
    hash: TokenHash,
    caller: AdminCaller,
    /// In Unix milliseconds.
    expires: Option<u64>,
}

/// The SHA-256 hash of a token.
pub(crate) type TokenHash = [u8; 32];

/// An invalid `[[admin.token]]` entry in the configuration. Holds the entry's zero-based index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminTokenError {
    /// The token entry has no name.
    #[error("admin.token.{0}.name is missing; it identifies the caller in the log")]
    Name(usize),
    /// The hash is malformed.
    #[error(
        "admin.token.{0}.sha256 must be 64 hexadecimal digits; `rookery admin token` creates a token and its hash"
    )]
    Hash(usize),
    /// The host is not a domain.
    #[error("admin.token.{0}.host must be a domain, such as \"example.org\"")]
    Host(usize),
    /// The expiry is not a time.
    #[error("admin.token.{0}.expires must be a time in quotes, such as \"2030-01-31T00:00:00Z\"")]
    Expiry(usize),
}

// === impl AdminCaller ===

impl AdminCaller {
    /// The caller on the local socket: the server's own Unix user. It gets the `admin` role, since it can access all
    /// of the server's files anyway.
    pub fn local() -> Self {
        Self {
            name: "local".to_owned(),
            role: AdminRole::Admin,
            host: None,
            from: None,
        }
    }

    /// Whether the caller may use the operation, at least for its own host.
    pub fn may_use(&self, spec: &OperationSpec) -> bool {
        let has_role = self.role == AdminRole::Admin || spec.roles.contains(&self.role);
        has_role && (self.host.is_none() || spec.host_field.is_some())
    }
}

impl fmt::Display for AdminCaller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.from {
            Some(address) => write!(f, "{}@{address}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

impl fmt::Display for AdminRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Viewer => "viewer",
            Self::Support => "support",
            Self::Admin => "admin",
        })
    }
}

// === impl AdminTokens ===

impl AdminTokens {
    /// Parses the configured tokens.
    ///
    /// # Errors
    /// The first invalid entry.
    pub fn new(tokens: &[AdminTokenConfig]) -> Result<Self, AdminTokenError> {
        let read = |(index, token): (usize, &AdminTokenConfig)| {
            if token.name.is_empty() {
                return Err(AdminTokenError::Name(index));
            }
            let hash = HEXLOWER_PERMISSIVE.decode(token.sha256.as_bytes()).ok();
            let hash = hash.and_then(|hash| hash.try_into().ok());
            let hash = hash.ok_or(AdminTokenError::Hash(index))?;
            let host = token.host.as_deref().map(|host| {
                let host = BareJid::parse(host).ok().filter(|it| it.local().is_none());
                host.map(|it| it.to_string())
                    .ok_or(AdminTokenError::Host(index))
            });
            let expires = token.expires.as_deref().map(|time| {
                let time = date::parse(time).and_then(|it| u64::try_from(it).ok());
                time.ok_or(AdminTokenError::Expiry(index))
            });
            let caller = AdminCaller {
                name: token.name.clone(),
                role: token.role,
                host: host.transpose()?,
                from: None,
            };
            Ok(KnownToken {
                hash,
                caller,
                expires: expires.transpose()?,
            })
        };
        let known = tokens.iter().enumerate().map(read);
        let known = known.collect::<Result<_, _>>()?;
        Ok(Self { known })
    }

    /// Whether no token is configured.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Authenticates a token presented from address `from`, at the Unix time `now` in milliseconds. Compares in
    /// constant time.
    pub fn authenticate(&self, token: &str, from: Option<IpAddr>, now: u64) -> Option<AdminCaller> {
        let hash = hash(token);
        let found = self.find(|known| known.ct_eq(&hash).into(), from, now);
        found.filter(|_| token.len() >= MIN_TOKEN_LENGTH)
    }

    /// Finds the owner of an unexpired token. Tests every token, so that the time taken reveals nothing.
    pub(crate) fn find(
        &self,
        is_it: impl Fn(&TokenHash) -> bool,
        from: Option<IpAddr>,
        now: u64,
    ) -> Option<AdminCaller> {
        let matching: Vec<_> = self.known.iter().filter(|it| is_it(&it.hash)).collect();
        let found = matching
            .last()
            .filter(|it| it.expires.is_none_or(|expires| now < expires))?;
        Some(AdminCaller {
            from,
            ..found.caller.clone()
        })
    }
}

/// Generates a token and the hash to put in the configuration.
///
/// # Errors
/// When no random bytes are available.
pub fn new_token() -> Result<(String, String), getrandom::Error> {
    let mut random = [0; 32];
    getrandom::fill(&mut random)?;
    let token = format!("{TOKEN_PREFIX}{}", HEXLOWER.encode(&random));
    let hash = HEXLOWER.encode(&hash(&token));
    Ok((token, hash))
}

pub(crate) fn hash(token: &str) -> TokenHash {
    Sha256::digest(token).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(name: &str, role: AdminRole, sha256: String) -> AdminTokenConfig {
        let name = name.to_owned();
        AdminTokenConfig {
            name,
            role,
            sha256,
            ..AdminTokenConfig::default()
        }
    }

    #[test]
    fn a_token_is_looked_up_by_its_hash() {
        let (secret, hash) = new_token().unwrap();
        let tokens = AdminTokens::new(&[token("monitoring", AdminRole::Read, hash)]).unwrap();
        let found = tokens.authenticate(&secret, None, 0).unwrap();
        assert_eq!(
            (found.name.as_str(), found.role),
            ("monitoring", AdminRole::Read)
        );
        assert_eq!(tokens.authenticate(&format!("{secret}0"), None, 0), None);
        assert_eq!(tokens.authenticate("", None, 0), None);
    }

    #[test]
    fn a_guessable_token_is_rejected() {
        let tokens = AdminTokens::new(&[token(
            "careless",
            AdminRole::Admin,
            HEXLOWER.encode(&hash("secret")),
        )])
        .unwrap();
        assert_eq!(tokens.authenticate("secret", None, 0), None);
    }

    #[test]
    fn a_token_without_name_or_hash_is_refused() {
        let error = |token| AdminTokens::new(&[token]).unwrap_err();
        let hash = "0".repeat(64);
        assert_eq!(
            error(token("", AdminRole::Read, hash.clone())),
            AdminTokenError::Name(0)
        );
        for wrong in ["", "0", &hash.replace('0', "g"), &format!("{hash}00")] {
            assert_eq!(
                error(token("a", AdminRole::Read, wrong.to_owned())),
                AdminTokenError::Hash(0)
            );
        }
    }

    #[test]
    fn a_token_and_its_console_session_end_at_the_expiry() {
        let (secret, hash) = new_token().unwrap();
        let expires = Some("1970-01-01T00:00:01Z".to_owned());
        let config = AdminTokenConfig {
            expires,
            ..token("a", AdminRole::Admin, hash)
        };
        let tokens = AdminTokens::new(&[config]).unwrap();
        assert!(tokens.authenticate(&secret, None, 999).is_some());
        assert_eq!(tokens.authenticate(&secret, None, 1000), None);
        assert_eq!(tokens.find(|_| true, None, 1000), None);
    }
}
