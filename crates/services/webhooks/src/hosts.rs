//! The webhooks of single hosts.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;

use reqwest::Client;

use crate::WebhookState;
use crate::config::{
    WebhookCheckConfig, WebhookRequestsConfig, WebhooksConfig, WebhooksConfigError,
};
use crate::endpoint::{Endpoint, host_client};
use crate::receiver::Receiver;
use crate::sender::Sender;

/// A receiver of one host's events. Its limits and timeouts are those of `[webhooks]`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct HostWebhook {
    /// The URL. The server contacts any address, so only the provider may choose it.
    pub url: String,
    /// The keys that sign requests, as in `webhooks.secret`.
    pub secret: String,
    /// The event types or groups to send. Empty means all.
    pub events: Vec<String>,
    /// Whether events include the content of messages.
    pub bodies: bool,
    /// The requests that the host's own backend answers. Without a URL, they go to `url`.
    pub requests: WebhookRequestsConfig,
}

/// The settings from which the hosts' receivers are built.
#[derive(Default)]
pub(crate) struct HostSettings {
    pub(crate) config: WebhooksConfig,
    pub(crate) webhooks: BTreeMap<String, HostWebhook>,
    /// Built for the first webhook after each change of `config`.
    pub(crate) client: Option<Client>,
}

impl HostWebhook {
    /// Checks the fields.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), WebhooksConfigError> {
        if self.secret.is_empty() {
            return Err(WebhooksConfigError::new("secret", "must not be empty"));
        }
        self.to_config(&WebhooksConfig::default()).validate()
    }

    fn to_config(&self, shared: &WebhooksConfig) -> WebhooksConfig {
        let has_requests = self.requests != WebhookRequestsConfig::default();
        WebhooksConfig {
            url: Some(self.url.clone()),
            secret: self.secret.clone(),
            secret_file: None,
            ca: None,
            events: self.events.clone(),
            hosts: Vec::new(),
            bodies: self.bodies,
            check: WebhookCheckConfig {
                url: None,
                ..shared.check
            },
            requests: WebhookRequestsConfig {
                url: (self.requests.url.clone()).or_else(|| has_requests.then(|| self.url.clone())),
                timeout_milliseconds: shared.requests.timeout_milliseconds,
                ..self.requests.clone()
            },
            ..*shared
        }
    }
}

impl HostSettings {
    /// Starts, changes and ends the hosts' receivers.
    pub(crate) fn apply(&mut self, state: &Arc<WebhookState>) {
        let (mut old, mut new) = (HashMap::clone(&state.hosts.get()), HashMap::new());
        if self.client.is_none() && !self.webhooks.is_empty() {
            self.client = host_client(&self.config)
                .inspect_err(|error| tracing::error!(%error, "the hosts' webhooks get no events"))
                .ok();
        }
        for (host, webhook) in &self.webhooks {
            match self.receiver(state, host, webhook, &mut old) {
                Ok(receiver) => drop(new.insert(host.clone(), receiver)),
                Err(error) => tracing::error!(host, %error, "a host's webhook gets no events"),
            }
        }
        state.hosts.set(new);
        for receiver in old.values() {
            receiver.set_endpoint(None);
        }
    }

    /// Takes a host's receiver from `old` and updates it, or starts a new one.
    fn receiver(
        &self,
        state: &Arc<WebhookState>,
        host: &str,
        webhook: &HostWebhook,
        old: &mut HashMap<String, Arc<Receiver>>,
    ) -> Result<Arc<Receiver>, Box<dyn std::error::Error>> {
        let (config, client) = (
            webhook.to_config(&self.config),
            self.client.as_ref().ok_or("no HTTP client")?,
        );
        let endpoint = Endpoint::load_with(&config, |_, _| Ok(client.clone()))?;
        // With another URL and another key, the domain may have a new owner, who must not get the queued events.
        let previous = old.get(host).and_then(|it| it.endpoint());
        if let Some(previous) =
            previous.filter(|it| it.config.url == config.url || it.config.secret == config.secret)
            && let Some(receiver) = old.remove(host)
        {
            receiver.endpoint.set(endpoint.map(Arc::new));
            if previous.config != config {
                receiver.wake();
            }
            return Ok(receiver);
        }
        let receiver = Arc::new(Receiver {
            host: Some(host.to_owned()),
            ..Receiver::default()
        });
        receiver.set_endpoint(endpoint);
        Sender::spawn(state, &receiver)?;
        Ok(receiver)
    }
}

impl fmt::Debug for HostWebhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostWebhook")
            .field("events", &self.events)
            .finish_non_exhaustive()
    }
}
