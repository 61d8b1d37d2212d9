//! HTTP client for ACME. The one in instant-acme has no timeout and hides the `Retry-After` header of a refusal.

use std::error::Error as StdError;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http::header::RETRY_AFTER;
use http_body_util::BodyExt;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use parking_lot::Mutex;
use rookery_lifecycle::Clock;

use super::AcmeError;

/// How long one request may take, with its response body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// HTTP client for requests to the ACME CA. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct AcmeHttpClient {
    client: reqwest::Client,
    clock: Clock,
    /// The `Retry-After` delay from the CA's most recent error response that had this header.
    refused_for: Arc<Mutex<Option<Duration>>>,
}

// === impl AcmeHttpClient ===

impl AcmeHttpClient {
    /// Creates a client that trusts the CAs in the file `ca`, or else the system's CAs.
    pub(super) fn new(ca: Option<&Path>, clock: Clock) -> Result<Self, AcmeError> {
        let mut builder = reqwest::Client::builder()
            .user_agent(concat!("rookery/", env!("CARGO_PKG_VERSION")))
            .timeout(REQUEST_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            .https_only(true)
            .no_proxy();
        if let Some(ca) = ca {
            let pem = std::fs::read(ca).map_err(|error| AcmeError::File(ca.to_owned(), error))?;
            let roots = reqwest::Certificate::from_pem_bundle(&pem).map_err(with_causes)?;
            builder = builder.tls_certs_only(roots);
        }
        Ok(Self {
            client: builder.build().map_err(with_causes)?,
            clock,
            refused_for: Arc::default(),
        })
    }

    /// How long the authority asked this client to wait when it refused a request (RFC 8555 §6.6).
    pub(super) fn refused_for(&self) -> Option<Duration> {
        *self.refused_for.lock()
    }

    pub(super) async fn get(&self, url: &str) -> Result<http::Response<Bytes>, Error> {
        self.send(http::Request::get(url).body(Bytes::new())?).await
    }

    async fn send(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, Error> {
        let request = request.try_into().map_err(with_causes)?;
        let mut received = self.client.execute(request).await.map_err(with_causes)?;
        let mut body = BytesMut::new();
        while let Some(chunk) = received.chunk().await.map_err(with_causes)? {
            body.extend_from_slice(&chunk);
            if body.len() > MAX_RESPONSE_BYTES {
                return Err(Error::Other("the ACME CA's response is too large".into()));
            }
        }
        let mut response = http::Response::new(body.freeze());
        *response.status_mut() = received.status();
        *response.headers_mut() = std::mem::take(received.headers_mut());
        if !response.status().is_success()
            && let Some(delay) = self.retry_after(response.headers())
        {
            *self.refused_for.lock() = Some(delay);
        }
        Ok(response)
    }

    /// Reads `Retry-After`: seconds or a date (RFC 9110 §10.2.3).
    fn retry_after(&self, headers: &http::HeaderMap) -> Option<Duration> {
        let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
        if let Ok(seconds) = value.parse() {
            return Some(Duration::from_secs(seconds));
        }
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(self.clock.unix_millis());
        let date = httpdate::parse_http_date(value).ok()?;
        Some(date.duration_since(now).unwrap_or_default())
    }
}

impl HttpClient for AcmeHttpClient {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let transport = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let response = transport.send(http::Request::from_parts(head, body.to_bytes()));
            let (parts, body) = response.await?.into_parts();
            let body = Box::new(body);
            Ok(BytesResponse { parts, body })
        })
    }
}

/// Converts a reqwest error and includes its sources in the text. reqwest's own text names only the URL, and hides
/// causes such as a timeout or an untrusted certificate.
fn with_causes(error: reqwest::Error) -> Error {
    let first: &dyn StdError = &error;
    let causes = std::iter::successors(Some(first), |&error| error.source());
    let causes: Vec<String> = causes.map(ToString::to_string).collect();
    Error::Other(causes.join(": ").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transport() -> AcmeHttpClient {
        // Sun, 09 Sep 2001 01:46:40 GMT
        let clock = Clock::with_source(|| Duration::from_secs(1_000_000_000));
        AcmeHttpClient::new(None, clock).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_acme_server_causes_a_timeout() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}/dir", silent.local_addr().unwrap());
        let error = transport().get(&url).await.unwrap_err().to_string();
        assert!(error.contains("timed out"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn retry_after_is_seconds_or_a_date_rfc9110_s10_2_3() {
        let transport = transport();
        for (value, seconds) in [
            ("120", Some(120)),
            ("Sun, 09 Sep 2001 02:46:40 GMT", Some(3600)),
            ("Sat, 08 Sep 2001 00:00:00 GMT", Some(0)),
            ("soon", None),
        ] {
            let headers = http::HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap())]);
            let delay = transport.retry_after(&headers);
            assert_eq!(delay.map(|it| it.as_secs()), seconds, "{value}");
        }
    }
}
