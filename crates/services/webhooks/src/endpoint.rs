//! The provider's service as configured: its filters, keys and HTTP client.

use std::collections::HashSet;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Certificate, Client, Response, StatusCode, Url};
use rookery_delivery::HookEvent;
use rookery_stanza::{Jid, Stanza, ns};
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

use crate::config::{WebhooksConfig, WebhooksConfigError, parse_url};
use crate::metrics::RequestResult;
use crate::payload::{self, EventType};
use crate::signature::SigningKeys;

const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Shorter than the 5 seconds after which Node.js and uvicorn close an idle connection. A check that is sent at that
/// moment would fail.
const IDLE_CONNECTION_TIMEOUT: Duration = Duration::from_secs(4);

/// One version of the settings, with its files loaded.
pub(crate) struct Endpoint {
    pub(crate) config: WebhooksConfig,
    pub(crate) events_url: Option<Url>,
    pub(crate) check_url: Option<Url>,
    pub(crate) check_slots: Semaphore,
    types: Vec<EventType>,
    hosts: HashSet<String>,
    keys: SigningKeys,
    client: Client,
}

/// One request. Its retries have the same id.
pub(crate) struct Request {
    id: String,
    body: Bytes,
}

/// Why a request failed. The text has no URL and no part of a body, so it may be logged.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("{0}")]
    Connection(String),
    #[error("no answer in time")]
    Timeout,
    #[error("status {status}")]
    Status {
        status: StatusCode,
        retry_after: Duration,
    },
    #[error("invalid answer: {0}")]
    Invalid(&'static str),
}

impl Request {
    pub(crate) fn new(items: &[Box<[u8]>]) -> Self {
        Self {
            id: format!("msg_{}", payload::random_id()),
            body: payload::encode_batch(items),
        }
    }
}

impl Endpoint {
    /// Reads the files that the settings name. Returns `None` if no URL is set. Blocks on I/O.
    pub(crate) fn load(config: &WebhooksConfig) -> Result<Option<Self>, WebhooksConfigError> {
        if !config.is_enabled() {
            return Ok(None);
        }
        let (key, secret) = match &config.secret_file {
            Some(path) => ("secret_file", read("secret_file", path)?),
            None => ("secret", config.secret.clone()),
        };
        let keys = SigningKeys::parse(&Zeroizing::new(secret));
        let events_url = parse_url("url", config.url.as_deref())?;
        let check_url = parse_url("check.url", config.check.url.as_deref())?;
        let uses_tls = events_url
            .iter()
            .chain(&check_url)
            .any(|it| it.scheme() == "https");
        Ok(Some(Self {
            config: config.clone(),
            events_url,
            check_url,
            check_slots: Semaphore::new(config.check.concurrent_requests),
            types: config.event_types()?,
            hosts: config.normalized_hosts()?.into_iter().collect(),
            keys: keys.map_err(|problem| WebhooksConfigError::new(key, problem))?,
            client: client(config.ca.as_deref(), uses_tls)?,
        }))
    }

    pub(crate) fn covers(&self, domain: &str) -> bool {
        self.hosts.is_empty() || self.hosts.contains(domain)
    }

    fn covers_jid(&self, jid: Option<&Jid>) -> bool {
        jid.is_some_and(|it| self.covers(it.domain()))
    }

    /// Whether an event passes the filters.
    pub(crate) fn wants(&self, event: &HookEvent) -> bool {
        let is_covered = || match event {
            HookEvent::Login(session, _) | HookEvent::Logout(session) => {
                self.covers(session.jid.domain())
            }
            HookEvent::AccountCreated(jid) | HookEvent::AccountDeleted(jid) => {
                self.covers(jid.domain())
            }
            HookEvent::Message(it) => {
                self.covers_jid(it.stanza.from.as_ref()) || self.covers_jid(it.stanza.to.as_ref())
            }
            HookEvent::OfflineMessage(it) => self.covers_jid(it.stanza.to.as_ref()),
            HookEvent::Room(room, _) => {
                let parent = room.domain().split_once('.');
                self.covers(room.domain()) || parent.is_some_and(|(_, host)| self.covers(host))
            }
        };
        self.events_url.is_some()
            && self.types.contains(&EventType::of(event))
            && is_covered()
            && payload::message_of(event).is_none_or(|it| is_conversation(&it.stanza))
    }

    /// Whether a client's stanza needs a check.
    pub(crate) fn checks(&self, stanza: &Stanza) -> bool {
        self.config.check.messages
            && payload::has_content(stanza)
            && self.covers_jid(stanza.from.as_ref())
    }

    /// Signs and sends a request, and requires a 2xx status. The caller sets the timeout.
    pub(crate) async fn post(
        &self,
        url: &Url,
        request: &Request,
        unix_seconds: i64,
    ) -> Result<Response, RequestError> {
        let Request { id, body } = request;
        let request = (self.client.post(url.clone()))
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-id", id)
            .header("webhook-timestamp", unix_seconds)
            .header("webhook-signature", self.keys.sign(id, unix_seconds, body));
        let response = request.body(body.clone()).send().await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let header = response.headers().get(RETRY_AFTER);
        let seconds = header.and_then(|it| it.to_str().ok()?.parse().ok());
        let retry_after = Duration::from_secs(seconds.unwrap_or_default());
        Err(RequestError::Status {
            status,
            retry_after,
        })
    }
}

/// Whether a message has content, and is neither a bounce nor a pubsub notification.
fn is_conversation(stanza: &Stanza) -> bool {
    // Pubsub services send from bare JIDs, which clients cannot do.
    let is_notification =
        stanza.has("event", ns::PUBSUB_EVENT) && stanza.from.as_ref().is_some_and(Jid::is_bare);
    !stanza.is_error() && !is_notification && payload::has_content(stanza)
}

pub(crate) async fn read_body(mut response: Response) -> Result<Vec<u8>, RequestError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err(RequestError::Invalid("larger than 1 MiB"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Builds a client that contacts only the configured URLs. By default, reqwest follows redirects and uses the proxy
/// variables of the environment.
fn client(ca: Option<&Path>, uses_tls: bool) -> Result<Client, WebhooksConfigError> {
    let mut builder = Client::builder()
        .user_agent(concat!("rookery/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .pool_idle_timeout(IDLE_CONNECTION_TIMEOUT);
    if let Some(path) = ca {
        let roots = Certificate::from_pem_bundle(read("ca", path)?.as_bytes()).unwrap_or_default();
        if roots.is_empty() {
            return Err(WebhooksConfigError::new(
                "ca",
                "must hold certificates in PEM format",
            ));
        }
        builder = builder.tls_certs_only(roots);
    } else if !uses_tls {
        // Plain HTTP must also work on a system that has no CAs.
        builder = builder.tls_certs_only([]);
    }
    let unusable = |error| format!("must name usable CAs: {}", RequestError::from(error));
    builder
        .build()
        .map_err(|error| WebhooksConfigError::new("ca", unusable(error)))
}

fn read(key: &'static str, path: &Path) -> Result<String, WebhooksConfigError> {
    std::fs::read_to_string(path).map_err(|error| {
        WebhooksConfigError::new(key, format!("{} cannot be read: {error}", path.display()))
    })
}

impl RequestError {
    pub(crate) fn label(&self) -> RequestResult {
        match self {
            Self::Connection(_) => RequestResult::Connection,
            Self::Timeout => RequestResult::Timeout,
            Self::Status { .. } => RequestResult::Status,
            Self::Invalid(_) => RequestResult::Invalid,
        }
    }
}

impl From<reqwest::Error> for RequestError {
    fn from(error: reqwest::Error) -> Self {
        let error: &dyn Error = &error.without_url();
        let causes = std::iter::successors(Some(error), |&it| it.source());
        let causes: Vec<_> = causes.map(ToString::to_string).collect();
        Self::Connection(causes.join(": "))
    }
}
