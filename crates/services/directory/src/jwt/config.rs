//! `[directory.jwt]`: the settings for tokens.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::{DirectoryConfigError, check_url, require};

/// `[directory.jwt]`: tokens that clients send as their PLAIN password or by OAUTHBEARER.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct JwtConfig {
    /// A file with a JWK, a JWK set, or public keys or certificates in PEM.
    pub key_file: Option<PathBuf>,
    /// A file with an HMAC secret. It is tried with and without its final line break.
    pub secret_file: Option<PathBuf>,
    /// The only algorithm to accept, such as `RS256`. Without it, each key takes its own `alg`, or else those of its type.
    pub algorithm: Option<String>,
    /// The value that `iss` must have. Without a key or secret file, this is the URL of an OpenID provider, whose keys
    /// are fetched.
    pub issuer: Option<String>,
    /// The URL of the provider's key set, instead of the one in its discovery document.
    pub jwks_url: Option<String>,
    /// `aud` must have one of these values. `{host}` stands for the host. A provider needs this or `clients`.
    pub audience: Vec<String>,
    /// The token must have been issued to one of these clients (`azp` or `client_id`).
    pub clients: Vec<String>,
    /// A scope that the token must have.
    pub scope: Option<String>,
    /// The claim with the user's JID. Any claim but `jid` and `email` may also have only the part before the `@`. Users must not
    /// be able to edit it. `email` is refused if `email_verified` is false.
    pub claim: String,
    /// The claim with the user's permanent id, which tells a new person from an earlier one with the same name. Empty for
    /// none.
    pub id_claim: String,
    /// Which tokens the provider is asked about (RFC 7662), if there is a `client_id`.
    pub introspection: Introspection,
    /// The URL for introspection, instead of the one in the discovery document.
    pub introspection_url: Option<String>,
    /// The server's own client at the provider.
    pub client_id: Option<String>,
    /// A file with that client's secret.
    pub client_secret_file: Option<PathBuf>,
    /// Whether a FAST token may outlive the token that it was issued for.
    pub fast_outlives_token: bool,
}

/// Which tokens the provider is asked about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Introspection {
    /// Opaque tokens only.
    Opaque,
    /// All, so that a revoked JWT is refused.
    Always,
}

impl Default for JwtConfig {
    fn default() -> Self {
        Self {
            key_file: None,
            secret_file: None,
            algorithm: None,
            issuer: None,
            jwks_url: None,
            audience: Vec::new(),
            clients: Vec::new(),
            scope: None,
            claim: "jid".to_owned(),
            id_claim: "sub".to_owned(),
            introspection: Introspection::Opaque,
            introspection_url: None,
            client_id: None,
            client_secret_file: None,
            fast_outlives_token: false,
        }
    }
}

impl JwtConfig {
    pub(crate) fn validate(&self) -> Result<(), DirectoryConfigError> {
        let is_known = |name: &String| name.parse::<jsonwebtoken::Algorithm>().is_ok();
        require(
            self.algorithm.as_ref().is_none_or(is_known),
            "jwt.algorithm",
            "must be HS, RS or PS with 256, 384 or 512, or ES256, ES384 or EdDSA",
        )?;
        require(!self.claim.is_empty(), "jwt.claim", "must name a claim")?;
        require(
            self.client_id.is_some() == self.client_secret_file.is_some(),
            "jwt.client_id",
            "and client_secret_file go together",
        )?;
        let introspects =
            self.introspection == Introspection::Always || self.introspection_url.is_some();
        require(
            !introspects || self.client_id.is_some(),
            "jwt.client_id",
            "is missing; introspection needs it",
        )?;
        require(
            !self.has_static_keys() || self.jwks_url.is_none(),
            "jwt.jwks_url",
            "conflicts with key_file and secret_file",
        )?;
        check_url("jwt.jwks_url", self.jwks_url.as_deref())?;
        check_url("jwt.introspection_url", self.introspection_url.as_deref())?;
        if self.has_provider() {
            require(
                self.issuer.is_some(),
                "jwt.issuer",
                "is missing; set it to the provider's URL, or use only key_file or secret_file",
            )?;
            check_url("jwt.issuer", self.issuer.as_deref())?;
            require(
                !self.audience.is_empty() || !self.clients.is_empty(),
                "jwt.audience",
                "or clients must be set, or a token for any other application would log in",
            )?;
        }
        Ok(())
    }

    pub(super) fn has_static_keys(&self) -> bool {
        self.key_file.is_some() || self.secret_file.is_some()
    }

    pub(super) fn has_provider(&self) -> bool {
        !self.has_static_keys() || self.client_id.is_some()
    }

    /// The URL of the provider's discovery document (OpenID Connect Discovery §4).
    pub(super) fn discovery_url(&self) -> Option<String> {
        let issuer = self.issuer.as_ref().filter(|_| self.has_provider())?;
        Some(format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        ))
    }
}
