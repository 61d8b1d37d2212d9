//! Verifies tokens: JWTs with static or fetched keys, and others by introspection.

mod claims;
mod config;
mod keys;
mod provider;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use rookery_auth::directory::{Credential, Purpose, Refusal, Steps, Verdict};
use rookery_lifecycle::ReloadableSettings;
use serde_json::{Map, Value};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::config::{DirectoryConfig, DirectoryConfigError, require};
use crate::files;
use crate::gate::Gate;
use crate::source::Answer;
use config::Introspection;
pub(crate) use config::JwtConfig;
use keys::KeySet;
pub(crate) use keys::SignedToken;
pub(crate) use provider::Provider;

/// The minimum time between two fetches of the keys, however many tokens name unknown ones.
const FETCH_INTERVAL: Duration = Duration::from_secs(2);

/// The start and the result of a fetch of the keys.
type Fetch = (Instant, Answer<()>);

pub(crate) struct TokenVerifier {
    config: JwtConfig,
    timeout: Duration,
    /// The lifetime of an active token for which the provider tells no end, in seconds.
    default_lifetime: u64,
    keys: ReloadableSettings<KeySet>,
    pub(crate) provider: Option<Arc<Provider>>,
    last_fetch: Arc<Mutex<Option<Fetch>>>,
    /// The JSON object for a refused token (RFC 7628 §3.2.2).
    pub(crate) error: String,
}

impl TokenVerifier {
    pub(crate) fn new(directory: &DirectoryConfig) -> Result<Self, DirectoryConfigError> {
        let (config, mut keys) = (directory.jwt.clone(), KeySet::default());
        if let Some(path) = &config.key_file {
            keys = KeySet::from_file(&files::read_text("jwt.key_file", path)?);
            require(
                !keys.is_empty(),
                "jwt.key_file",
                "must name a file with JWKs, or only public keys or certificates in PEM: RSA, P-256, P-384 or Ed25519",
            )?;
        }
        if let Some(path) = &config.secret_file {
            let secret = files::read("jwt.secret_file", path)?;
            let text = files::trimmed(&secret).unwrap_or_default();
            require(
                KeySet::from_file(text).is_empty(),
                "jwt.secret_file",
                "names a key, which belongs in key_file",
            )?;
            keys.add_secret(text.as_bytes());
            keys.add_secret(&secret);
        }
        let fields = [
            ("status", Some("invalid_token".to_owned())),
            ("scope", config.scope.clone()),
            ("openid-configuration", config.discovery_url()),
        ];
        let error: Map<_, _> = fields
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?.into())))
            .collect();
        Ok(Self {
            provider: config
                .has_provider()
                .then(|| Provider::new(directory).map(Arc::new))
                .transpose()?,
            config,
            timeout: directory.timeout(),
            default_lifetime: directory.recheck_seconds,
            keys: ReloadableSettings::new(keys),
            last_fetch: Arc::default(),
            error: Value::Object(error).to_string(),
        })
    }

    /// Verifies a token at the Unix time `now`.
    pub(crate) async fn verify(
        &self,
        gate: &Arc<Gate>,
        credential: &Credential,
        now: u64,
        steps: &Steps,
    ) -> Answer<Verdict> {
        let token = SignedToken::parse(&credential.secret)
            .filter(|_| self.config.introspection == Introspection::Opaque);
        let claims = match token {
            Some(token) => self
                .is_authentic(gate, &token, steps)
                .await?
                .then_some(token.claims),
            None => self.introspect(gate, credential, now, steps).await?,
        };
        Ok(claims
            .ok_or(Refusal::InvalidToken)
            .and_then(|it| claims::check(&self.config, &it, credential, now, steps)))
    }

    async fn is_authentic(
        &self,
        gate: &Arc<Gate>,
        token: &SignedToken<'_>,
        steps: &Steps,
    ) -> Answer<bool> {
        let is_allowed = |algorithm| {
            self.config
                .algorithm
                .as_ref()
                .is_none_or(|it| it.parse().ok() == Some(algorithm))
        };
        // No extension is understood (RFC 7515 §4.1.11).
        if !token.algorithm().is_some_and(is_allowed) || token.header.get("crit").is_some() {
            steps.add(
                "signature",
                format_args!(
                    "the algorithm or an extension is not accepted: {}",
                    token.header
                ),
            );
            return Ok(false);
        }
        let mut is_valid = self.keys.get().verifies(token);
        if !is_valid
            && !self.keys.get().has_key_of(token)
            && self.fetch_keys(gate, Purpose::Login, steps).await?
        {
            is_valid = self.keys.get().verifies(token);
        }
        steps.add(
            "signature",
            format_args!(
                "{}: {}",
                if is_valid {
                    "valid"
                } else {
                    "no key verifies it"
                },
                token.header
            ),
        );
        Ok(is_valid)
    }

    async fn introspect(
        &self,
        gate: &Arc<Gate>,
        credential: &Credential,
        now: u64,
        steps: &Steps,
    ) -> Answer<Option<Value>> {
        let Some(provider) = self
            .provider
            .clone()
            .filter(|_| self.config.client_id.is_some())
        else {
            steps.add(
                "token",
                "it is not a JWT, and introspection needs jwt.client_id",
            );
            return Ok(None);
        };
        let token = credential.secret.clone();
        let mut claims = gate
            .run(
                Purpose::Login,
                self.timeout,
                Box::pin(async move { provider.introspect(&token).await }),
            )
            .await?;
        steps.add(
            "introspection",
            if claims.is_some() {
                "active"
            } else {
                "not active"
            },
        );
        // Both are optional here (RFC 7662 §2.2).
        if let Some(Value::Object(claims)) = &mut claims {
            claims
                .entry("iss")
                .or_insert(self.config.issuer.clone().into());
            claims
                .entry("exp")
                .or_insert((now + self.default_lifetime).into());
        }
        Ok(claims)
    }

    /// Fetches the provider's keys; false if the keys are static. Callers that wait together share one fetch, and an error
    /// leaves the old keys in use.
    pub(crate) async fn fetch_keys(
        &self,
        gate: &Arc<Gate>,
        purpose: Purpose,
        steps: &Steps,
    ) -> Answer<bool> {
        let Some(provider) = self
            .provider
            .clone()
            .filter(|_| !self.config.has_static_keys())
        else {
            return Ok(false);
        };
        let asked = Instant::now();
        let mut last = Arc::clone(&self.last_fetch).lock_owned().await;
        if let Some((start, result)) = &*last {
            if *start >= asked {
                return result.clone().map(|()| true);
            }
            sleep_until(*start + FETCH_INTERVAL).await;
        }
        let (start, keys) = (Instant::now(), self.keys.clone());
        *last = Some((
            start,
            Err(crate::source::failure("the provider has not sent its keys")),
        ));
        let fetch = async move {
            let result = provider.keys().await.map(|it| keys.set(it));
            *last = Some((start, result.clone()));
            result
        };
        gate.run(purpose, self.timeout, Box::pin(fetch)).await?;
        steps.add("keys", "fetched from the provider");
        Ok(true)
    }
}
