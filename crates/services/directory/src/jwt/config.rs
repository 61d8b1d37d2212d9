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
    /// The value that `iss` must have. Without a key or secret file, this is the `https://` URL of an OpenID provider,
    /// whose keys are fetched.
    pub issuer: Option<String>,
    /// Other values that `iss` may have in tokens with the same keys and ids, such as `accounts.google.com`.
    pub issuer_aliases: Vec<String>,
    /// The URLs of further OpenID providers, each with its own keys. An account belongs to the one whose token came first.
    pub other_issuers: Vec<String>,
    /// The URL of the provider's key set, instead of the one in its discovery document. A query must have no secret.
    pub jwks_url: Option<String>,
    /// `aud` must have one of these values. `{host}` stands for the host. A provider needs this or `clients`.
    pub audience: Vec<String>,
    /// The token must have been issued to one of these clients (`azp`, `client_id`, `cid` or `appid`).
    pub clients: Vec<String>,
    /// A scope that the token must have.
    pub scope: Option<String>,
    /// Claims that the token must have, such as `hd=example.org`, or only `uid` for any value. Several entries for one
    /// claim are alternatives. `{host}` stands for the host. Here and below, `a.b` also names a nested claim.
    pub required_claims: Vec<String>,
    /// The claim with the user's JID. Any claim but `jid` and `email` may also have only the part before the `@`. Users must not
    /// be able to edit it. `email` is refused if `email_verified` or `xms_edov` is false.
    pub claim: String,
    /// The suffix that names in that claim must have, and lose, such as `@corp.example`. `{host}` stands for the host.
    pub user_suffix: String,
    /// Whether an address without that suffix becomes a localpart as a whole, such as `bob\40mail.example`.
    pub any_domain: bool,
    /// Whether an `email` from `issuer` gets a new account although the token does not say that the address is verified.
    pub trust_email: bool,
    /// The user's data from a token or from Keycloak that the host's other users see in the vCard.
    pub publish: Vec<ProfileField>,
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

/// A part of a user's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProfileField {
    /// The real name.
    Name,
    /// The e-mail address.
    Email,
}

impl ProfileField {
    pub(crate) fn vcard_field(self) -> &'static str {
        match self {
            Self::Name => "FN",
            Self::Email => "EMAIL",
        }
    }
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
            issuer_aliases: Vec::new(),
            other_issuers: Vec::new(),
            jwks_url: None,
            audience: Vec::new(),
            clients: Vec::new(),
            scope: None,
            required_claims: Vec::new(),
            claim: "jid".to_owned(),
            user_suffix: String::new(),
            any_domain: false,
            trust_email: false,
            publish: Vec::new(),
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
        self.validate_claims()?;
        check_url(
            "jwt.jwks_url",
            self.jwks_url.as_deref().and_then(|it| it.split('?').next()),
        )?;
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

    fn validate_claims(&self) -> Result<(), DirectoryConfigError> {
        require(
            self.claim != "jid" || self.user_suffix.is_empty() && !self.any_domain,
            "jwt.claim",
            "must not be jid with user_suffix or any_domain; name the claim with the address",
        )?;
        require(
            self.requirements()
                .all(|(name, value)| !name.is_empty() && value != Some("")),
            "jwt.required_claims",
            "must list entries such as \"hd=example.org\"",
        )?;
        require(
            self.issuer.is_some() || self.issuer_aliases.is_empty(),
            "jwt.issuer_aliases",
            "needs issuer",
        )?;
        let has_own_keys = !self.has_static_keys()
            && self.jwks_url.is_none()
            && self.introspection == Introspection::Opaque;
        for other in &self.other_issuers {
            const KEY: &str = "jwt.other_issuers";
            check_url(KEY, Some(other))?;
            require(
                has_own_keys,
                KEY,
                "conflicts with key_file, secret_file, jwks_url and introspection = \"always\"",
            )?;
            require(
                !self.id_claim.is_empty(),
                KEY,
                "needs id_claim, which tells the issuers' users apart",
            )?;
            require(
                !self.is_main_issuer(other),
                KEY,
                "must not repeat issuer or an alias",
            )?;
        }
        Ok(())
    }

    /// The URLs of the providers, each with its setting.
    pub(crate) fn provider_urls(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let single = [
            (
                "jwt.issuer",
                self.issuer.as_ref().filter(|_| self.has_provider()),
            ),
            ("jwt.jwks_url", self.jwks_url.as_ref()),
            ("jwt.introspection_url", self.introspection_url.as_ref()),
        ];
        let others = self
            .other_issuers
            .iter()
            .map(|it| ("jwt.other_issuers", it));
        single
            .into_iter()
            .filter_map(|(key, url)| Some((key, url?)))
            .chain(others)
    }

    /// The entries of `required_claims`, each as a name and a value.
    pub(super) fn requirements(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.required_claims
            .iter()
            .map(|it| match it.split_once('=') {
                Some((name, value)) => (name.trim(), Some(value.trim())),
                None => (it.trim(), None),
            })
    }

    pub(super) fn is_main_issuer(&self, name: &str) -> bool {
        self.issuer
            .iter()
            .chain(&self.issuer_aliases)
            .any(|it| it == name)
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
