//! The `[webhooks]` settings.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::Url;
use rookery_stanza::BareJid;
use rookery_telemetry::MetricLabel as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::payload::EventType;
use crate::served::{is_served_command, is_served_namespace};
use crate::signature::SigningKeys;

/// A stanza waits for at most two checks. Both must fit into the 10 seconds that a closing session has to unbind.
const MAX_CHECK_TIMEOUT_MS: u64 = 3000;

/// `[webhooks]`: sends events, such as logins and messages, to your HTTP service. Set it on all nodes of a cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct WebhooksConfig {
    /// The `http://` or `https://` URL that receives events. Without it, no events are sent.
    pub url: Option<String>,
    /// The key that signs requests: `whsec_` and at least 24 random bytes in base64. To rotate it, give several keys
    /// separated by white space. Never shown.
    pub secret: String,
    /// A file that holds the key, instead of `secret`.
    pub secret_file: Option<PathBuf>,
    /// A PEM file with the CAs to trust for `https://`, instead of the system's.
    pub ca: Option<PathBuf>,
    /// The event types to send, such as `session.login`, or groups of them, such as `room`. Empty means all.
    pub events: Vec<String>,
    /// The hosts to which events and checks are limited. Empty means all.
    pub hosts: Vec<String>,
    /// Whether events include the content of messages.
    pub bodies: bool,
    /// Maximum events or checks in one request.
    pub batch_events: usize,
    /// Maximum bytes of events or checks in one request. A larger event is sent alone. A request that gets the status
    /// 413 is split.
    pub batch_bytes: usize,
    /// Maximum events queued on one node. Further events are dropped and counted.
    pub queue_events: usize,
    /// Maximum bytes of events queued on one node. Further events are dropped and counted.
    pub queue_bytes: usize,
    /// How many seconds one request with events may take.
    pub timeout_seconds: u64,
    /// For how many seconds a failed request is retried. Its events are then dropped and counted.
    pub retry_seconds: u64,
    /// Checks that can refuse or rewrite a message, and refuse a registration.
    pub check: WebhookCheckConfig,
    /// An app's own IQ requests, which your service answers.
    pub requests: WebhookRequestsConfig,
}

/// `[webhooks.requests]`: lets your HTTP service answer IQ requests that local users send to their own account, their
/// host or a room. The key, CAs and hosts are those of `[webhooks]`. `check.concurrent_requests` applies separately.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct WebhookRequestsConfig {
    /// The `http://` or `https://` URL that receives the requests.
    pub url: Option<String>,
    /// The namespaces of the requests. They are advertised in service discovery. None may be one that the server answers.
    pub namespaces: Vec<String>,
    /// The nodes of the ad-hoc commands (XEP-0050) that the service answers.
    pub commands: Vec<String>,
    /// How many milliseconds the service may take, up to 3000. By default, `check.timeout_milliseconds`.
    pub timeout_milliseconds: Option<u64>,
}

/// `[webhooks.check]`: asks your HTTP service before a client's message or registration takes effect. The key, CAs,
/// hosts and batch limits are those of `[webhooks]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct WebhookCheckConfig {
    /// The `http://` or `https://` URL that receives checks. Without it, nothing is checked.
    pub url: Option<String>,
    /// Whether to check the messages that clients send. Without it, `presence`, `iq` and `incoming` have no effect.
    pub messages: bool,
    /// Whether to also check presence with text: a status, or a nickname for a room.
    pub presence: bool,
    /// Whether to also check requests with text: vCards, pubsub items, the administration of rooms, and offers of calls and files.
    pub iq: bool,
    /// Whether to also check what strangers and rooms' occupants send from other servers, and contact requests without
    /// text. Checks then have the field `stranger`, which costs a read of the recipient's roster.
    pub incoming: bool,
    /// Whether to check in-band registrations.
    pub registrations: bool,
    /// Whether checks include the content of messages.
    pub bodies: bool,
    /// How many milliseconds a check may take, up to 3000.
    pub timeout_milliseconds: u64,
    /// The verdict when the service gives no valid answer in time. With `allow`, a user who can overload the service
    /// bypasses it.
    pub on_failure: DefaultVerdict,
    /// Maximum concurrent requests from one node. Further checks wait, within their timeout.
    pub concurrent_requests: usize,
}

/// The verdict of a check that the service did not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DefaultVerdict {
    /// Continue as if there were no check.
    Allow,
    /// Tell the client to try again later.
    Refuse,
}

/// An unusable `[webhooks]` setting. The text quotes no key and no URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("webhooks.{key} {problem}")]
pub struct WebhooksConfigError {
    key: &'static str,
    problem: String,
}

impl WebhooksConfigError {
    pub(crate) fn new(key: &'static str, problem: impl Into<String>) -> Self {
        let problem = problem.into();
        Self { key, problem }
    }

    /// The name of the setting.
    pub fn key(&self) -> &'static str {
        self.key
    }

    /// The reason why the setting is invalid.
    pub fn problem(&self) -> &str {
        &self.problem
    }
}

impl WebhooksConfig {
    /// Checks the settings without reading files.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), WebhooksConfigError> {
        parse_url("url", self.url.as_deref())?;
        parse_url("check.url", self.check.url.as_deref())?;
        self.requests.validate()?;
        self.event_types()?;
        self.normalized_hosts()?;
        let problem = match (self.secret.as_str(), &self.secret_file) {
            ("", None) if self.is_enabled() => {
                Some("is missing; set it, or secret_file to a file that holds it")
            }
            ("", _) => None,
            (_, Some(_)) => Some("conflicts with secret_file; set one"),
            (secret, None) => SigningKeys::parse(secret).err(),
        };
        if let Some(problem) = problem {
            return Err(WebhooksConfigError::new("secret", problem));
        }
        let check = &self.check;
        for (key, value, max) in [
            ("batch_events", self.batch_events as u64, 10_000),
            ("batch_bytes", self.batch_bytes as u64, 1 << 26),
            ("queue_events", self.queue_events as u64, 100_000_000),
            ("queue_bytes", self.queue_bytes as u64, 1 << 36),
            ("timeout_seconds", self.timeout_seconds, 300),
            ("retry_seconds", self.retry_seconds, 604_800),
            (
                "check.timeout_milliseconds",
                check.timeout_milliseconds,
                MAX_CHECK_TIMEOUT_MS,
            ),
            (
                "requests.timeout_milliseconds",
                self.requests.timeout_milliseconds.unwrap_or(1),
                MAX_CHECK_TIMEOUT_MS,
            ),
            (
                "check.concurrent_requests",
                check.concurrent_requests as u64,
                10_000,
            ),
        ] {
            if !(1..=max).contains(&value) {
                return Err(WebhooksConfigError::new(
                    key,
                    format!("must be from 1 to {max}"),
                ));
            }
        }
        Ok(())
    }

    /// The files that the settings name.
    pub fn files(&self) -> impl Iterator<Item = PathBuf> {
        self.secret_file.iter().chain(&self.ca).cloned()
    }

    /// Whether any URL is set.
    pub fn is_enabled(&self) -> bool {
        self.url.is_some() || self.check.url.is_some() || self.requests.url.is_some()
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        let own = self.requests.timeout_milliseconds;
        Duration::from_millis(own.unwrap_or(self.check.timeout_milliseconds))
    }

    /// The event types that `events` selects.
    pub(crate) fn event_types(&self) -> Result<Vec<EventType>, WebhooksConfigError> {
        let mut types = EventType::VALUES.to_vec();
        let is_unknown = |name: &&String| !types.iter().any(|it| it.is_selected_by(name));
        if let Some(name) = self.events.iter().find(is_unknown) {
            let known: Vec<_> = types.iter().map(|it| it.value()).collect();
            let problem = format!("contains \"{name}\"; the types are {}", known.join(", "));
            return Err(WebhooksConfigError::new("events", problem));
        }
        if !self.events.is_empty() {
            types.retain(|it| self.events.iter().any(|name| it.is_selected_by(name)));
        }
        Ok(types)
    }

    /// The domains in `hosts`. They need not be served yet.
    pub(crate) fn normalized_hosts(&self) -> Result<Vec<String>, WebhooksConfigError> {
        let normalize = |name: &String| match BareJid::parse(name) {
            Ok(jid) if jid.local().is_none() => Ok(jid.domain().to_owned()),
            _ => Err(WebhooksConfigError::new(
                "hosts",
                format!("contains \"{name}\", which is not a domain"),
            )),
        };
        self.hosts.iter().map(normalize).collect()
    }
}

impl WebhookRequestsConfig {
    fn validate(&self) -> Result<(), WebhooksConfigError> {
        let has_url = parse_url("requests.url", self.url.as_deref())?.is_some();
        if has_url == (self.namespaces.is_empty() && self.commands.is_empty()) {
            let problem = if has_url {
                "needs namespaces or commands"
            } else {
                "is missing"
            };
            return Err(WebhooksConfigError::new("requests.url", problem));
        }
        check_names("requests.namespaces", &self.namespaces, is_served_namespace)?;
        check_names("requests.commands", &self.commands, is_served_command)
    }
}

fn check_names(
    key: &'static str,
    names: &[String],
    is_served: fn(&str) -> bool,
) -> Result<(), WebhooksConfigError> {
    for name in names {
        let problem = if name.is_empty() || name.trim() != name || !rookery_xml::is_xml_text(name) {
            "which is no usable name"
        } else if is_served(name) {
            "which the server answers itself"
        } else {
            continue;
        };
        return Err(WebhooksConfigError::new(
            key,
            format!("contains {name:?}, {problem}"),
        ));
    }
    Ok(())
}

pub(crate) fn parse_url(
    key: &'static str,
    text: Option<&str>,
) -> Result<Option<Url>, WebhooksConfigError> {
    let is_usable = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().is_none()
    };
    let problem = "must be a URL like https://backend.example.org/xmpp, without a user or password";
    let parse = |text| Url::parse(text).ok().filter(is_usable);
    text.map(|text| parse(text).ok_or_else(|| WebhooksConfigError::new(key, problem)))
        .transpose()
}

impl Default for WebhooksConfig {
    fn default() -> Self {
        Self {
            url: None,
            secret: String::new(),
            secret_file: None,
            ca: None,
            events: Vec::new(),
            hosts: Vec::new(),
            bodies: false,
            batch_events: 500,
            batch_bytes: 512 * 1024,
            queue_events: 100_000,
            queue_bytes: 32 * 1024 * 1024,
            timeout_seconds: 15,
            retry_seconds: 3600,
            check: WebhookCheckConfig::default(),
            requests: WebhookRequestsConfig::default(),
        }
    }
}

impl Default for WebhookCheckConfig {
    fn default() -> Self {
        Self {
            url: None,
            messages: true,
            presence: true,
            iq: true,
            incoming: false,
            registrations: true,
            bodies: false,
            timeout_milliseconds: 1000,
            on_failure: DefaultVerdict::Refuse,
            concurrent_requests: 256,
        }
    }
}

impl fmt::Debug for WebhooksConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebhooksConfig")
            .field("events", &self.events)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for WebhookRequestsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebhookRequestsConfig")
            .field("namespaces", &self.namespaces)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_invalid_setting_is_named_without_quoting_secrets() {
        assert_eq!(WebhooksConfig::default().validate(), Ok(()));
        for (key, settings) in [
            ("url", json!({"url": "ftp://example.org"})),
            (
                "check.url",
                json!({"check": {"url": "https://a:hunter2@example.org"}}),
            ),
            ("secret", json!({"url": "https://example.org"})),
            ("secret", json!({"secret": "hunter2"})),
            ("secret", json!({"secret": "hunter2", "secret_file": "key"})),
            ("events", json!({"events": ["room", "roo"]})),
            ("hosts", json!({"hosts": ["a@example.org"]})),
            ("batch_events", json!({"batch_events": 0})),
            ("requests.url", json!({"requests": {"namespaces": ["app"]}})),
            (
                "requests.url",
                json!({"requests": {"url": "http://a/hunter2"}}),
            ),
            (
                "requests.namespaces",
                json!({"requests": {"url": "http://a", "namespaces": ["jabber:iq:roster"]}}),
            ),
            (
                "requests.namespaces",
                json!({"requests": {"url": "http://a", "namespaces": [""]}}),
            ),
            (
                "requests.commands",
                json!({"requests": {"url": "http://a", "commands": ["ping"]}}),
            ),
            (
                "secret",
                json!({"requests": {"url": "http://a", "commands": ["app"]}}),
            ),
            (
                "check.timeout_milliseconds",
                json!({"check": {"timeout_milliseconds": 3001}}),
            ),
        ] {
            let config: WebhooksConfig = serde_json::from_value(settings).unwrap();
            let error = config.validate().unwrap_err();
            assert_eq!(error.key, key);
            assert!(!format!("{error} {config:?}").contains("hunter2"));
        }
    }
}
