//! Asks the service whether messages and registrations are allowed.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::HookVerdict;
use rookery_stanza::{BareJid, Condition, Stanza, StanzaError};
use serde::Deserialize;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::WebhookState;
use crate::config::DefaultVerdict;
use crate::endpoint::{Endpoint, Request, RequestError, read_body};
use crate::metrics::{CheckResult, RequestKind};
use crate::payload::{Fields, random_id};
use crate::queue::batch_len;

const MAX_REASON_CHARS: usize = 200;

/// The subject of a check.
pub(crate) enum Check {
    Message(Stanza),
    Registration(BareJid, IpAddr),
}

#[derive(Deserialize)]
struct CheckAnswer {
    refuse: Vec<Refusal>,
}

#[derive(Deserialize)]
struct Refusal {
    id: String,
    reason: Option<String>,
}

impl Check {
    fn encode(&self, id: &str, has_bodies: bool, now: u64) -> Box<[u8]> {
        let fields = Fields::default();
        match self {
            Self::Message(stanza) => {
                fields
                    .with_message(stanza, has_bodies)
                    .encode(id, "check.message", now)
            }
            Self::Registration(account, address) => fields
                .with("jid", account)
                .with("address", address.to_canonical())
                .encode(id, "check.registration", now),
        }
    }
}

impl WebhookState {
    /// Returns one verdict for each of a client's checks. The requests run on the control runtime, so that they take
    /// no time from the caller's thread.
    pub(crate) async fn check(
        self: Arc<Self>,
        endpoint: Arc<Endpoint>,
        checks: Vec<Check>,
    ) -> Vec<HookVerdict> {
        let config = &endpoint.config.check;
        let (count, on_failure) = (checks.len(), config.on_failure);
        let deadline = self.clock.now() + Duration::from_millis(config.timeout_milliseconds);
        let (reply, replied) = oneshot::channel();
        let state = Arc::clone(&self);
        let task = async move {
            state.metrics.waiting_clients.add(1);
            let verdicts = state.ask_in_batches(&endpoint, &checks, deadline).await;
            state.metrics.waiting_clients.add(-1);
            drop(reply.send(verdicts));
        };
        if let Err(error) = self.scope.spawn("check", task) {
            tracing::debug!(%error, "webhook check not started");
        }
        let verdicts = replied.await.unwrap_or_else(|_| vec![None; count]);
        let decide = |verdict: Option<HookVerdict>| {
            let result = match verdict {
                Some(Ok(())) => CheckResult::Allowed,
                Some(Err(_)) => CheckResult::Refused,
                None => CheckResult::Failed,
            };
            self.metrics.checks.of(result).increment();
            verdict.unwrap_or_else(|| default_verdict(on_failure))
        };
        verdicts.into_iter().map(decide).collect()
    }

    /// Returns the service's verdicts, with `None` for the checks of a failed request.
    async fn ask_in_batches(
        &self,
        endpoint: &Endpoint,
        checks: &[Check],
        deadline: Instant,
    ) -> Vec<Option<HookVerdict>> {
        let (has_bodies, now) = (endpoint.config.check.bodies, self.clock.unix_millis());
        let mut ids: Vec<_> = checks.iter().map(|_| random_id()).collect();
        let items = checks.iter().zip(&ids);
        let mut items: Vec<_> = items
            .map(|(check, id)| check.encode(id, has_bodies, now))
            .collect();
        let mut verdicts = Vec::with_capacity(checks.len());
        while let Some(url) = endpoint.check_url.as_ref().filter(|_| !items.is_empty()) {
            let count = batch_len(&items, &endpoint.config);
            let request = Request::new(items.drain(..count).as_slice());
            let ids: Vec<_> = ids.drain(..count).collect();
            let ask = async {
                let _slot = endpoint.check_slots.acquire().await;
                let response = endpoint
                    .post(url, &request, self.clock.unix_seconds())
                    .await?;
                parse_answer(&read_body(response).await?, &ids)
            };
            match self.attempt(RequestKind::Check, deadline, ask).await {
                Ok(answer) => verdicts.extend(answer.into_iter().map(Some)),
                Err(RequestError::Timeout) => break,
                Err(_) => verdicts.extend(vec![None; count]),
            }
        }
        verdicts.resize(checks.len(), None);
        verdicts
    }
}

fn default_verdict(on_failure: DefaultVerdict) -> HookVerdict {
    match on_failure {
        DefaultVerdict::Allow => Ok(()),
        DefaultVerdict::Refuse => {
            let error = StanzaError::new(Condition::ResourceConstraint);
            Err(Box::new(error.with_text(
                "the server cannot check this now; try again later",
            )))
        }
    }
}

/// Parses the service's answer into one verdict for each id.
fn parse_answer(body: &[u8], ids: &[String]) -> Result<Vec<HookVerdict>, RequestError> {
    let answer: CheckAnswer = serde_json::from_slice(body)
        .map_err(|_| RequestError::Invalid("expected a JSON object with the list \"refuse\""))?;
    let mut verdicts = vec![Ok(()); ids.len()];
    for Refusal { id, reason } in answer.refuse {
        let found = ids.iter().zip(&mut verdicts).find(|(it, _)| **it == id);
        let (_, verdict) = found.ok_or(RequestError::Invalid("it refuses an unknown id"))?;
        let mut error = StanzaError::new(Condition::PolicyViolation);
        if let Some(reason) = reason {
            // JSON allows characters that would end the client's XML stream.
            let is_allowed = |it: &char| !it.is_control() && !matches!(it, '\u{FFFE}' | '\u{FFFF}');
            let text = reason.chars().filter(is_allowed).take(MAX_REASON_CHARS);
            error = error.with_text(text.collect::<String>());
        }
        *verdict = Err(Box::new(error));
    }
    Ok(verdicts)
}
