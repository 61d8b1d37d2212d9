//! Asks the service whether stanzas and registrations are allowed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

use reqwest::StatusCode;
use rookery_delivery::HookVerdict;
use rookery_stanza::{BareJid, Condition, Jid, Stanza, StanzaError, StanzaType};
use serde::Deserialize;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::WebhookState;
use crate::config::DefaultVerdict;
use crate::content;
use crate::endpoint::{Endpoint, Request, RequestError, read_body};
use crate::metrics::{CheckResult, RequestKind};
use crate::occupants::OccupantLookup;
use crate::payload::{Fields, random_id};
use crate::queue::batch_len;
use crate::recipients::StrangerLookup;

const MAX_REASON_CHARS: usize = 200;
/// Limits of a stanza's copies for its listed recipients. A stanza that exceeds one is refused.
const MAX_COPIES: usize = 100;
const MAX_COPIED_BYTES: usize = 4 << 20;

/// The subject of a check.
pub(crate) enum Check {
    /// A stanza, and the address of the client or server that sent it.
    Stanza(Stanza, Option<IpAddr>),
    Registration(BareJid, IpAddr),
}

/// An entry of a request. A [`Check`] has one for each recipient.
struct Question {
    /// The index of its check.
    check: usize,
    id: String,
    json: Box<[u8]>,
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
    async fn occupants(&self, lookup: &mut OccupantLookup<'_>) -> Option<BTreeSet<Jid>> {
        match self {
            Self::Stanza(stanza, _) => lookup.recipients(stanza).await,
            Self::Registration(..) => Some(BTreeSet::new()),
        }
    }

    /// Whether the sender is a stranger, for each recipient of which that is known.
    async fn strangers(
        &self,
        occupants: &BTreeSet<Jid>,
        lookup: &mut StrangerLookup,
    ) -> BTreeMap<Jid, bool> {
        let mut found = BTreeMap::new();
        if let Self::Stanza(stanza, _) = self
            && let Some(from) = &stanza.from
        {
            let listed = &content::listed_recipients(stanza) | occupants;
            for to in stanza.to.iter().chain(listed.iter().take(MAX_COPIES)) {
                found.extend(
                    lookup
                        .is_stranger(from, to)
                        .await
                        .map(|it| (to.clone(), it)),
                );
            }
        }
        found
    }

    /// Serialises the check, which has the index `check`. Returns `None` if it is too large.
    fn questions(
        &self,
        check: usize,
        occupants: &BTreeSet<Jid>,
        strangers: &BTreeMap<Jid, bool>,
        has_bodies: bool,
        now: u64,
    ) -> Option<Vec<Question>> {
        let question = |kind, fields: Fields| {
            let id = random_id();
            Question {
                check,
                json: fields.encode(&id, kind, now),
                id,
            }
        };
        let (stanza, address) = match self {
            Self::Stanza(stanza, address) => (content::without_photo(stanza.clone()), address),
            Self::Registration(account, address) => {
                let fields = Fields::default()
                    .with("jid", account)
                    .with("address", address.to_canonical());
                return Some(vec![question("check.registration", fields)]);
            }
        };
        let kind = match stanza.kind {
            StanzaType::Message(_) => "check.message",
            StanzaType::Presence(_) => "check.presence",
            StanzaType::Iq(_) => "check.iq",
        };
        let listed = &content::listed_recipients(&stanza) | occupants;
        if listed.len() > MAX_COPIES || listed.len() * stanza.size() > MAX_COPIED_BYTES {
            return None;
        }
        let fields = |stanza: &Stanza| {
            Fields::default()
                .with_stanza(stanza, has_bodies)
                .with_optional("address", address.map(|it| it.to_canonical()))
                .with_optional(
                    "stranger",
                    stanza.to.as_ref().and_then(|it| strangers.get(it)),
                )
        };
        let direct =
            (listed.is_empty() || !content::is_multicast(&stanza)).then(|| fields(&stanza));
        let copies = listed
            .into_iter()
            .map(|to| fields(&stanza.clone().with_to(to)).with_optional("via", stanza.to.as_ref()));
        Some(
            direct
                .into_iter()
                .chain(copies)
                .map(|it| question(kind, it))
                .collect(),
        )
    }
}

impl WebhookState {
    /// Returns one verdict for each of a sender's checks. The requests run on the control runtime, so that they take
    /// no time from the caller's thread.
    pub(crate) async fn check(
        self: Arc<Self>,
        endpoint: Arc<Endpoint>,
        checks: Vec<Check>,
        strangers: StrangerLookup,
        deadline: Instant,
    ) -> Vec<HookVerdict> {
        if checks.is_empty() {
            return Vec::new();
        }
        let config = &endpoint.config.check;
        let (count, on_failure) = (checks.len(), config.on_failure);
        let (reply, replied) = oneshot::channel();
        let state = Arc::clone(&self);
        let task = async move {
            state.metrics.waiting_clients.add(1);
            let verdicts = state
                .ask_in_batches(&endpoint, &checks, strangers, deadline)
                .await;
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

    /// Starts a lookup that leaves half of the time to check the text, even with a slow store.
    fn occupant_lookup(&self, deadline: Instant) -> OccupantLookup<'_> {
        let half = (deadline - self.clock.now()) / 2;
        OccupantLookup::new(self.occupants.get().map(Box::as_ref), deadline - half)
    }

    /// Returns the service's verdicts, with `None` for the checks of a failed request.
    async fn ask_in_batches(
        &self,
        endpoint: &Endpoint,
        checks: &[Check],
        mut contacts: StrangerLookup,
        deadline: Instant,
    ) -> Vec<Option<HookVerdict>> {
        let (config, now) = (&endpoint.config, self.clock.unix_millis());
        let mut verdicts = vec![Some(Ok(())); checks.len()];
        let (mut unasked, mut questions) = (checks.iter().enumerate(), VecDeque::<Question>::new());
        let mut max_bytes = config.batch_bytes;
        let mut lookup = self.occupant_lookup(deadline);
        while let Some(target) = &endpoint.check {
            // Serialise only the next request, because copies multiply the size of a stanza.
            let mut bytes = size(&questions);
            while bytes < max_bytes
                && let Some((index, check)) = unasked.next()
            {
                let occupants = check.occupants(&mut lookup).await.unwrap_or_else(|| {
                    combine(&mut verdicts, index, None);
                    BTreeSet::new()
                });
                let strangers = check.strangers(&occupants, &mut contacts).await;
                let bodies = config.check.bodies;
                if let Some(more) = check.questions(index, &occupants, &strangers, bodies, now) {
                    bytes += size(&more);
                    questions.extend(more);
                } else {
                    combine(&mut verdicts, index, Some(too_large()));
                }
            }
            let encoded = questions.iter().map(|it| &it.json);
            let count = batch_len(encoded, config.batch_events, max_bytes);
            if count == 0 {
                break;
            }
            let batch = questions.range(..count);
            let (ids, items): (Vec<_>, Vec<_>) = batch.map(|it| (&*it.id, &*it.json)).unzip();
            let request = Request::new(&items);
            let ask = async {
                let _slot = endpoint.check_slots.acquire().await;
                let response = endpoint.post(target, &request, self.clock.unix_seconds());
                parse_answer(&read_body(response.await?).await?, &ids)
            };
            let answers = match self.attempt(RequestKind::Check, None, deadline, ask).await {
                Ok(answers) => answers.into_iter().map(Some).collect(),
                Err(RequestError::Timeout) => break,
                Err(error) if error.status() != Some(StatusCode::PAYLOAD_TOO_LARGE) => {
                    vec![None; count]
                }
                Err(_) if count == 1 => vec![Some(too_large())],
                Err(_) => {
                    max_bytes = size(questions.range(..count)) / 2;
                    continue;
                }
            };
            for (question, answer) in questions.drain(..count).zip(answers) {
                combine(&mut verdicts, question.check, answer);
            }
        }
        let unanswered = questions.iter().map(|it| it.check);
        for check in unanswered.chain(unasked.map(|(index, _)| index)) {
            combine(&mut verdicts, check, None);
        }
        verdicts
    }
}

fn size(questions: impl IntoIterator<Item: Deref<Target = Question>>) -> usize {
    questions.into_iter().map(|it| it.json.len()).sum()
}

/// The verdict on a stanza that is too large to check. It must not count as an outage, or padding would bypass the check.
fn too_large() -> HookVerdict {
    let error = StanzaError::new(Condition::PolicyViolation);
    Err(Box::new(error.with_text("this is too large to be checked")))
}

/// Combines a verdict with the earlier ones of its check. A refusal outranks a failure (`None`), which outranks consent.
fn combine(verdicts: &mut [Option<HookVerdict>], check: usize, verdict: Option<HookVerdict>) {
    if let Some(earlier @ (None | Some(Ok(())))) = verdicts.get_mut(check)
        && !matches!(verdict, Some(Ok(())))
    {
        *earlier = verdict;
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
fn parse_answer(body: &[u8], ids: &[&str]) -> Result<Vec<HookVerdict>, RequestError> {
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
