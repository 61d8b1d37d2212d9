//! Posts an app's own IQ requests to the backend that answers them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rookery_delivery::{AppRequest, RequestTarget};
use rookery_stanza::{Condition, Stanza, StanzaError, ns};
use tokio::sync::oneshot;

use crate::WebhookState;
use crate::answers::parse_reply;
use crate::config::WebhookRequestsConfig;
use crate::endpoint::{Endpoint, Request, read_body};
use crate::metrics::RequestKind;
use crate::payload::{Fields, random_id};

/// A service that answers requests.
pub(crate) struct Backend {
    pub(crate) endpoint: Arc<Endpoint>,
    /// `None` for the provider's.
    host: Option<String>,
}

impl WebhookRequestsConfig {
    fn covers(&self, request: &Stanza) -> bool {
        let [payload] = request.names() else {
            return false;
        };
        if payload.namespace() != ns::COMMANDS {
            return self.namespaces.iter().any(|it| it == payload.namespace());
        }
        let command = request.child("command", ns::COMMANDS).ok().flatten();
        let node = command.as_ref().and_then(|it| it.attribute("node"));
        self.commands.iter().any(|it| Some(it.as_str()) == node)
    }
}

impl WebhookState {
    /// The backends of a target: first its host's own, then the provider's. A room belongs to the parent of its domain.
    pub(crate) fn backends(&self, target: RequestTarget<'_>) -> impl Iterator<Item = Backend> {
        let (domain, host, is_shared) = match target {
            RequestTarget::Host(host) => (host, host, false),
            RequestTarget::Rooms(domain) => (
                domain,
                domain.split_once('.').map_or(domain, |(_, host)| host),
                self.shares_rooms.load(Ordering::Relaxed),
            ),
        };
        let own = self.hosts.get().get(host).filter(|_| !is_shared).cloned();
        let own = own.and_then(|it| Some((it.endpoint()?, it.host.clone())));
        let provider = self
            .provider
            .endpoint()
            .filter(|it| it.covers(domain) || it.covers(host));
        let all = own.into_iter().chain(provider.map(|it| (it, None)));
        all.map(|(endpoint, host)| Backend { endpoint, host })
    }

    pub(crate) fn backend_of(
        &self,
        request: &Stanza,
        target: RequestTarget<'_>,
    ) -> Option<Backend> {
        self.backends(target)
            .find(|it| it.endpoint.config.requests.covers(request))
    }

    /// Returns the backend's reply, or else an error of type `wait`. The request runs on the control runtime, and is never
    /// repeated.
    pub(crate) async fn answer(self: Arc<Self>, request: AppRequest) -> Option<Stanza> {
        let error = StanzaError::new(Condition::ResourceConstraint);
        let failure = (request.stanza).error_reply(
            &error.with_text("the backend has given no valid answer; try again later"),
        );
        let backend = RequestTarget::of(&request.stanza, |_| true)
            .and_then(|it| self.backend_of(&request.stanza, it));
        let (state, (reply, replied)) = (Arc::clone(&self), oneshot::channel());
        let task = async move {
            if let Some(backend) = backend {
                state.metrics.waiting_clients.add(1);
                drop(reply.send(state.post(&backend, request).await));
                state.metrics.waiting_clients.add(-1);
            }
        };
        if let Err(error) = self.request_scope.spawn("request", task) {
            tracing::debug!(%error, "webhook request not started");
        }
        replied.await.ok().flatten().or(failure)
    }

    async fn post(&self, backend: &Backend, request: AppRequest) -> Option<Stanza> {
        let (endpoint, stanza, standing) = (&backend.endpoint, &request.stanza, request.standing);
        let (target, id) = (endpoint.requests.as_ref()?, random_id());
        let payload = stanza.children().ok()?.pop()?;
        let node = payload
            .attribute("node")
            .filter(|_| payload.namespace() == ns::COMMANDS);
        let fields = Fields::default()
            .with_stanza(stanza, false)
            .with("namespace", payload.namespace())
            .with_optional("command", node)
            .with("xml", String::from_utf8_lossy(&payload.to_bytes("")))
            .with_optional("address", request.address)
            .with_optional("affiliation", standing.as_ref().map(|it| &it.affiliation))
            .with_optional("role", standing.as_ref().map(|it| &it.role));
        let body = Request::new(&[fields.encode(&id, "request.iq", self.clock.unix_millis())]);
        let ask = async {
            let _slot = endpoint.request_slots.acquire().await?;
            let response = endpoint.post(target, &body, self.clock.unix_seconds());
            let answer = read_body(response.await?).await?;
            parse_reply(&answer, &id, stanza, &self.xml_limits.get())
        };
        let kind = backend
            .host
            .as_ref()
            .map_or(RequestKind::Request, |_| RequestKind::HostRequest);
        let deadline = self.clock.now() + endpoint.config.request_timeout();
        self.attempt(kind, backend.host.as_deref(), deadline, ask)
            .await
            .ok()?
    }
}
