//! The requests to an OpenID provider: discovery, keys, introspection and the server's own token.

use parking_lot::Mutex;
use reqwest::Client;
use serde_json::Value;
use zeroize::Zeroizing;

use super::JwtConfig;
use super::keys::KeySet;
use crate::config::{DirectoryConfig, DirectoryConfigError, is_protected};
use crate::files;
use crate::http_client::{self, encode, text};
use crate::source::{Answer, clean, failure};

pub(crate) struct Provider {
    pub(crate) client: Client,
    config: JwtConfig,
    client_secret: Zeroizing<String>,
    /// The discovery document; null until it is fetched.
    document: Mutex<Value>,
}

impl Provider {
    pub(super) fn new(
        directory: &DirectoryConfig,
        config: &JwtConfig,
    ) -> Result<Self, DirectoryConfigError> {
        let secret = config
            .client_secret_file
            .as_ref()
            .map(|it| files::read_text("jwt.client_secret_file", it));
        Ok(Self {
            client: http_client::client(directory)?,
            config: config.clone(),
            client_secret: secret.transpose()?.unwrap_or_default(),
            document: Mutex::default(),
        })
    }

    pub(super) async fn keys(&self) -> Answer<KeySet> {
        // The provider may have moved its endpoints.
        self.document.lock().take();
        let url = self
            .endpoint("jwks_uri", self.config.jwks_url.as_ref())
            .await?;
        let keys = KeySet::from_json(
            &http_client::send(self.client.get(url)).await?.json()?,
            false,
        );
        Some(keys)
            .filter(|it| !it.is_empty())
            .ok_or_else(|| failure("the provider publishes no usable signature key"))
    }

    /// Returns the claims of a token, if it is active (RFC 7662 §2).
    pub(super) async fn introspect(&self, token: &str) -> Answer<Option<Value>> {
        let url = self
            .endpoint(
                "introspection_endpoint",
                self.config.introspection_url.as_ref(),
            )
            .await?;
        let claims = self
            .post(
                &url,
                &[("token", token), ("token_type_hint", "access_token")],
            )
            .await?;
        let is_active = claims
            .get("active")
            .and_then(Value::as_bool)
            .ok_or_else(|| failure("the answer to introspection has no field active"))?;
        Ok(is_active.then_some(claims))
    }

    /// Gets an access token for the server's own client (RFC 6749 §4.4).
    pub(crate) async fn client_token(&self) -> Answer<Zeroizing<String>> {
        let answer = self
            .post(
                &self.endpoint("token_endpoint", None).await?,
                &[("grant_type", "client_credentials")],
            )
            .await?;
        let token = text(&answer, "access_token")
            .ok_or_else(|| failure("the provider has issued no access token"))?;
        Ok(Zeroizing::new(token.to_owned()))
    }

    async fn post(&self, url: &str, form: &[(&str, &str)]) -> Answer<Value> {
        // Both are encoded as in a form (RFC 6749 §2.3.1).
        let [id, secret] = [
            self.config.client_id.as_deref().unwrap_or_default(),
            &self.client_secret,
        ]
        .map(|it| encode(&[("", it)]).split_off(1));
        let request = self
            .client
            .post(url)
            .basic_auth(id, Some(secret))
            .header("content-type", "application/x-www-form-urlencoded");
        http_client::send(request.body(encode(form))).await?.json()
    }

    async fn endpoint(&self, name: &str, configured: Option<&String>) -> Answer<String> {
        if let Some(url) = configured {
            return Ok(url.clone());
        }
        let discovery = self.config.discovery_url().unwrap_or_default();
        // Only a provider on loopback may name an endpoint there without TLS.
        let allows_loopback = discovery.starts_with("http://");
        let find = |document: &Value| {
            text(document, name)
                .filter(|it| is_protected(it, allows_loopback))
                .map(str::to_owned)
        };
        if let Some(url) = find(&self.document.lock()) {
            return Ok(url);
        }
        let document = http_client::send(self.client.get(&discovery))
            .await?
            .json()?;
        let issuer = text(&document, "issuer");
        if issuer != self.config.issuer.as_deref() {
            return Err(failure(format!(
                "{discovery} names the issuer {}; jwt.issuer must be exactly that",
                clean(issuer.unwrap_or_default())
            )));
        }
        let url = find(&document)
            .ok_or_else(|| failure(format!("{discovery} has no {name}, or one without TLS")));
        *self.document.lock() = document;
        url
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_provider_on_loopback_cannot_name_plain_http_elsewhere() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let document = serde_json::json!({"issuer": issuer, "jwks_uri": "http://keys.example", "token_endpoint": issuer});
        let config = JwtConfig {
            issuer: Some(issuer.clone()),
            ..JwtConfig::default()
        };
        let provider = Provider::new(&DirectoryConfig::default(), &config).unwrap();
        let serve = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            assert_ne!(socket.read(&mut [0; 4096]).await.unwrap(), 0);
            socket
                .write_all(format!("HTTP/1.0 200 OK\r\n\r\n{document}").as_bytes())
                .await
                .unwrap();
        };
        let (keys, ()) = tokio::join!(provider.endpoint("jwks_uri", None), serve);
        assert!(format!("{keys:?}").contains("without TLS"), "{keys:?}");
        assert_eq!(
            provider.endpoint("token_endpoint", None).await.ok(),
            Some(issuer)
        );
    }
}
