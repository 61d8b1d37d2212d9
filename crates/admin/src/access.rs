//! Roles and bearer tokens for the administration API.

use std::fmt;
use std::net::IpAddr;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::metrics::AdminOperationKind;

/// Minimum token length; a shorter one could be guessed.
const MIN_TOKEN_LENGTH: usize = 32;

/// A caller's permissions. Each role includes the ones before it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum AdminRole {
    /// View server and cluster status.
    #[default]
    Read,
    /// Move work between nodes.
    Operate,
    /// Everything, including accounts and cluster membership.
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
    /// running settings with the file. `admin`: also manage accounts and remove nodes.
    pub role: AdminRole,
    /// The SHA-256 hash of the token, in hexadecimal. The server never stores the token itself.
    pub sha256: String,
}

/// An authenticated caller of the administration API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminCaller {
    /// The caller's name in the log.
    pub name: String,
    /// The caller's role.
    pub role: AdminRole,
    /// The caller's IP address; `None` on the local socket.
    pub from: Option<IpAddr>,
}

/// The bearer tokens that are configured for the administration API.
#[derive(Clone, Debug, Default)]
pub struct AdminTokens {
    known: Vec<([u8; 32], AdminTokenConfig)>,
}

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
}

// === impl AdminOperationKind ===

impl AdminOperationKind {
    /// The minimum role for this operation.
    pub(crate) fn role(self) -> AdminRole {
        match self {
            Self::ClusterStatus | Self::ListHosts => AdminRole::Read,
            Self::CompareSettings
            | Self::ListStreams
            | Self::CloseStreams
            | Self::DrainNode
            | Self::UndrainNode
            | Self::Rebalance
            | Self::TransferLeader => AdminRole::Operate,
            Self::AddUser
            | Self::DeleteUser
            | Self::SetPassword
            | Self::UserExists
            | Self::ListUsers
            | Self::ImportUsers
            | Self::ListRooms
            | Self::ShowRoom
            | Self::CreateRoom
            | Self::DestroyRoom
            | Self::SetAffiliation
            | Self::EraseMessages
            | Self::RemoveNode => AdminRole::Admin,
        }
    }

    /// Whether the operation changes the server's state.
    pub(crate) fn is_mutating(self) -> bool {
        !matches!(
            self,
            Self::ClusterStatus
                | Self::CompareSettings
                | Self::ListStreams
                | Self::ListHosts
                | Self::ListUsers
                | Self::UserExists
                | Self::ListRooms
                | Self::ShowRoom
        )
    }
}

// === impl AdminCaller ===

impl AdminCaller {
    /// The caller on the local socket: the server's own Unix user. It gets the `admin` role, since it can access all
    /// of the server's files anyway.
    pub fn local() -> Self {
        Self {
            name: "local".to_owned(),
            role: AdminRole::Admin,
            from: None,
        }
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
            Ok((hash, token.clone()))
        };
        let known = tokens.iter().enumerate().map(read);
        let known = known.collect::<Result<_, _>>()?;
        Ok(Self { known })
    }

    /// Whether no token is configured.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Authenticates a token presented from address `from`. Compares in constant time.
    pub fn authenticate(&self, token: &str, from: Option<IpAddr>) -> Option<AdminCaller> {
        let hash = hash(token);
        let mut found = None;
        for (known, owner) in &self.known {
            if known.ct_eq(&hash).into() {
                found = Some(owner);
            }
        }
        let owner = found.filter(|_| token.len() >= MIN_TOKEN_LENGTH)?;
        Some(AdminCaller {
            name: owner.name.clone(),
            role: owner.role,
            from,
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
    let token = format!("rookery-{}", HEXLOWER.encode(&random));
    let hash = HEXLOWER.encode(&hash(&token));
    Ok((token, hash))
}

fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

#[cfg(test)]
mod tests {
    use rookery_telemetry::MetricLabel;

    use super::*;

    fn token(name: &str, role: AdminRole, sha256: String) -> AdminTokenConfig {
        let name = name.to_owned();
        AdminTokenConfig { name, role, sha256 }
    }

    #[test]
    fn a_token_is_looked_up_by_its_hash() {
        let (secret, hash) = new_token().unwrap();
        let tokens = AdminTokens::new(&[token("monitoring", AdminRole::Read, hash)]).unwrap();
        let found = tokens.authenticate(&secret, None).unwrap();
        assert_eq!(
            (found.name.as_str(), found.role),
            ("monitoring", AdminRole::Read)
        );
        assert_eq!(tokens.authenticate(&format!("{secret}0"), None), None);
        assert_eq!(tokens.authenticate("", None), None);
    }

    #[test]
    fn a_guessable_token_is_rejected() {
        let tokens = AdminTokens::new(&[token(
            "careless",
            AdminRole::Admin,
            HEXLOWER.encode(&hash("secret")),
        )])
        .unwrap();
        assert_eq!(tokens.authenticate("secret", None), None);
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
    fn the_read_role_has_no_write_or_account_operations() {
        for method in AdminOperationKind::VALUES
            .iter()
            .filter(|method| method.role() == AdminRole::Read)
        {
            assert!(!method.is_mutating(), "{method:?}");
            assert!(!method.value().contains("user"), "{method:?}");
        }
    }
}
