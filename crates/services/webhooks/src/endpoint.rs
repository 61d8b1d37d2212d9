//! The provider's service as configured: its filters, keys and HTTP client.

use std::borrow::Borrow;
use std::collections::HashSet;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Certificate, Client, ClientBuilder, Response, StatusCode, Url};
use rookery_delivery::HookEvent;
use rookery_stanza::payload::mucsub;
use rookery_stanza::{Jid, Stanza, StanzaType, ns};
use tokio::sync::{Semaphore, SemaphorePermit};
use zeroize::Zeroizing;

use crate::config::{WebhooksConfig, WebhooksConfigError, parse_url};
use crate::content::{has_content, is_contact_request, is_shown_to_account, sets_nickname};
use crate::metrics::RequestResult;
use crate::payload::{self, EventType};
use crate::recipients::RecipientKind;
use crate::signature::SigningKeys;

const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Shorter than the 5 seconds after which Node.js and uvicorn close an idle connection. A check that is sent at that
/// moment would fail.
const IDLE_CONNECTION_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout for connecting to a receiver of events.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum requests of apps that are posted to one backend, or wait for that.
const MAX_OPEN_REQUESTS: usize = 4096;

/// One version of the settings, with its files loaded.
pub(crate) struct Endpoint {
    pub(crate) config: WebhooksConfig,
    pub(crate) events: Option<Target>,
    pub(crate) check: Option<Target>,
    pub(crate) check_slots: Semaphore,
    pub(crate) requests: Option<Target>,
    pub(crate) request_slots: RequestSlots,
    types: Vec<EventType>,
    hosts: HashSet<String>,
    keys: SigningKeys,
}

/// Limits an app's requests apart from the checks and from other backends, so that a dead backend starves neither.
pub(crate) struct RequestSlots {
    open: Semaphore,
    posted: Semaphore,
}

/// A URL, with the client that contacts it.
pub(crate) struct Target {
    url: Url,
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

impl RequestSlots {
    /// Waits for a slot. Fails at once if too many requests are open.
    pub(crate) async fn acquire(&self) -> Result<[Option<SemaphorePermit<'_>>; 2], RequestError> {
        let open = self.open.try_acquire().map_err(|_| RequestError::Timeout)?;
        Ok([Some(open), self.posted.acquire().await.ok()])
    }
}

impl Request {
    pub(crate) fn empty() -> Self {
        Self::new(&Vec::<&[u8]>::new())
    }

    pub(crate) fn new(items: &[impl Borrow<[u8]>]) -> Self {
        Self {
            id: format!("msg_{}", payload::random_id()),
            body: payload::encode_batch(items),
        }
    }
}

impl Endpoint {
    /// Reads the files that the settings name. Returns `None` if no URL is set. Blocks on I/O.
    pub(crate) fn load(config: &WebhooksConfig) -> Result<Option<Self>, WebhooksConfigError> {
        Self::load_with(config, |url, connect_timeout| {
            let mut builder = client_builder(connect_timeout);
            // Plain HTTP must also work on a system that has no CAs.
            if config.ca.is_some() || url.scheme() != "https" {
                builder = builder.tls_certs_only(authorities(config)?);
            }
            build(builder)
        })
    }

    /// As [`load`](Self::load), with a source of clients for a URL and a connect timeout.
    pub(crate) fn load_with(
        config: &WebhooksConfig,
        client: impl Fn(&Url, Duration) -> Result<Client, WebhooksConfigError>,
    ) -> Result<Option<Self>, WebhooksConfigError> {
        if !config.is_enabled() {
            return Ok(None);
        }
        let (key, secret) = match &config.secret_file {
            Some(path) => ("secret_file", read("secret_file", path)?),
            None => ("secret", config.secret.clone()),
        };
        let keys = SigningKeys::parse(&Zeroizing::new(secret));
        let target = |key, url: Option<&str>, timeout: Duration| {
            let target = |url| {
                client(&url, timeout.min(CONNECT_TIMEOUT)).map(|client| Target { url, client })
            };
            parse_url(key, url)?.map(target).transpose()
        };
        Ok(Some(Self {
            config: config.clone(),
            events: target(
                "url",
                config.url.as_deref(),
                Duration::from_secs(config.timeout_seconds),
            )?,
            check: target(
                "check.url",
                config.check.url.as_deref(),
                Duration::from_millis(config.check.timeout_milliseconds),
            )?,
            check_slots: Semaphore::new(config.check.concurrent_requests),
            requests: target(
                "requests.url",
                config.requests.url.as_deref(),
                config.request_timeout(),
            )?,
            request_slots: RequestSlots {
                open: Semaphore::new(MAX_OPEN_REQUESTS),
                posted: Semaphore::new(config.check.concurrent_requests),
            },
            types: config.event_types()?,
            hosts: config.normalized_hosts()?.into_iter().collect(),
            keys: keys.map_err(|problem| WebhooksConfigError::new(key, problem))?,
        }))
    }

    pub(crate) fn covers(&self, domain: &str) -> bool {
        self.hosts.is_empty() || self.hosts.contains(domain)
    }

    /// Whether an event passes the filters.
    pub(crate) fn wants(&self, event: &HookEvent) -> bool {
        self.events.is_some()
            && self.types.contains(&EventType::of(event))
            && domains(event).any(|it| self.covers(it))
            && (matches!(event, HookEvent::PendingMessage(..))
                || payload::message_of(event).is_none_or(|it| is_conversation(&it.stanza)))
    }

    /// Whether a client's stanza needs a check.
    pub(crate) fn checks(&self, stanza: &Stanza) -> bool {
        let from = stanza.from.as_ref();
        self.selects(stanza)
            && from.is_some_and(|it| self.covers(it.domain()))
            && (has_content(stanza) || self.config.check.incoming && is_contact_request(stanza))
    }

    /// Whether a stanza from another server needs a check, unless it is for an account that knows the sender.
    pub(crate) fn checks_incoming(&self, stanza: &Stanza, recipient: RecipientKind) -> bool {
        let domain = stanza.to.as_ref().map_or("", Jid::domain);
        self.config.check.incoming
            && self.selects(stanza)
            && !stanza.is_error()
            && match recipient {
                RecipientKind::Account => self.covers(domain) && is_shown_to_account(stanza),
                RecipientKind::Room => {
                    let host = domain.split_once('.').map_or(domain, |(_, host)| host);
                    (self.covers(domain) || self.covers(host)) && has_content(stanza)
                }
            }
    }

    /// Whether the settings turn on checks for this kind of stanza.
    fn selects(&self, stanza: &Stanza) -> bool {
        let config = &self.config.check;
        config.messages
            && match stanza.kind {
                StanzaType::Message(_) => true,
                StanzaType::Presence(_) => config.presence,
                StanzaType::Iq(_) => config.iq || config.presence && sets_nickname(stanza),
            }
    }

    /// Signs and sends a request, and requires a 2xx status. The caller sets the timeout.
    pub(crate) async fn post(
        &self,
        target: &Target,
        request: &Request,
        unix_seconds: i64,
    ) -> Result<Response, RequestError> {
        let Request { id, body } = request;
        let request = (target.client.post(target.url.clone()))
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

/// The domains that an event concerns. A room belongs to the parent of its domain.
pub(crate) fn domains(event: &HookEvent) -> impl Iterator<Item = &str> {
    let (first, second) = match event {
        HookEvent::Login(it, _) | HookEvent::Logout(it) | HookEvent::SessionExpired(it) => {
            (Some(it.jid.domain()), None)
        }
        HookEvent::AccountCreated(jid)
        | HookEvent::AccountDeleted(jid)
        | HookEvent::AccountBanned(jid, _)
        | HookEvent::AccountUnbanned(jid)
        | HookEvent::PasswordChanged(jid) => (Some(jid.domain()), None),
        HookEvent::HostAdded(host)
        | HookEvent::HostRemoved(host)
        | HookEvent::AbuseReported { host, .. } => (Some(host.as_str()), None),
        HookEvent::Message(it) => (
            it.stanza.from.as_ref().map(Jid::domain),
            it.stanza.to.as_ref().map(Jid::domain),
        ),
        HookEvent::OfflineMessage(it) | HookEvent::PendingMessage(it, _) => {
            (it.stanza.to.as_ref().map(Jid::domain), None)
        }
        HookEvent::Room(room, _) => (
            Some(room.domain()),
            room.domain().split_once('.').map(|(_, host)| host),
        ),
    };
    first.into_iter().chain(second.filter(|_| second != first))
}

/// Whether a message has content, and is neither a bounce nor a pubsub notification.
fn is_conversation(stanza: &Stanza) -> bool {
    if let Some((mucsub::EventNode::Messages, inner)) = mucsub::unwrap(stanza) {
        return has_content(&inner);
    }
    // Pubsub services send from bare JIDs, which clients cannot do.
    let is_notification =
        stanza.has("event", ns::PUBSUB_EVENT) && stanza.from.as_ref().is_some_and(Jid::is_bare);
    !stanza.is_error() && !is_notification && has_content(stanza)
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

/// Builds the client that all hosts' webhooks share. It trusts the system's CAs, if there are any, and `webhooks.ca`.
pub(crate) fn host_client(config: &WebhooksConfig) -> Result<Client, WebhooksConfigError> {
    let timeout = Duration::from_secs(config.timeout_seconds).min(CONNECT_TIMEOUT);
    let roots = authorities(config)?;
    build(client_builder(timeout).tls_certs_merge(roots.clone()))
        .or_else(|_| build(client_builder(timeout).tls_certs_only(roots)))
}

/// Configures a client that contacts only the given URLs. By default, reqwest follows redirects and uses the proxy
/// variables of the environment.
fn client_builder(connect_timeout: Duration) -> ClientBuilder {
    Client::builder()
        .user_agent(concat!("rookery/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        // A request that times out closes its connection. With HTTP/2, later requests would share the dead one.
        .http1_only()
        // The addresses of a name divide this time, so one that drops packets does not use it up.
        .connect_timeout(connect_timeout)
        .pool_idle_timeout(IDLE_CONNECTION_TIMEOUT)
}

/// Reads the certificates in `webhooks.ca`.
fn authorities(config: &WebhooksConfig) -> Result<Vec<Certificate>, WebhooksConfigError> {
    let Some(path) = &config.ca else {
        return Ok(Vec::new());
    };
    let roots = Certificate::from_pem_bundle(read("ca", path)?.as_bytes()).ok();
    roots
        .filter(|it| !it.is_empty())
        .ok_or_else(|| WebhooksConfigError::new("ca", "must hold certificates in PEM format"))
}

fn build(builder: ClientBuilder) -> Result<Client, WebhooksConfigError> {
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
    pub(crate) fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Status { status, .. } => Some(*status),
            _ => None,
        }
    }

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

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    use super::*;

    #[tokio::test]
    async fn an_address_that_drops_packets_does_not_hide_the_next_one() {
        // A listener with a full backlog ignores further connections.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let (dead, live) = (
            socket.listen(0).unwrap(),
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
        );
        let addresses = [&dead, &live].map(|it| it.local_addr().unwrap());
        let _backlog = TcpStream::connect(addresses[0]).await.unwrap();
        let builder = client_builder(Duration::from_secs(4)).tls_certs_only([]);
        let client = build(builder.resolve_to_addrs("localhost", &addresses)).unwrap();
        let request = client
            .post("http://localhost/")
            .timeout(Duration::from_secs(20));
        tokio::select! {
            accepted = live.accept() => drop(accepted.unwrap()),
            result = request.send() => panic!("the second address was not tried: {result:?}"),
        }
    }
}
