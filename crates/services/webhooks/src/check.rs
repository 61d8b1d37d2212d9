//! Asks the service whether stanzas and registrations are allowed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

use reqwest::StatusCode;
use rookery_delivery::{HookVerdict, StanzaVerdict};
use rookery_stanza::{BareJid, Condition, Jid, Stanza, StanzaError, StanzaType};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::WebhookState;
use crate::answers::{self, Decision};
use crate::config::DefaultVerdict;
use crate::content;
use crate::endpoint::{Endpoint, Request, RequestError, read_body};
use crate::metrics::{CheckResult, RequestKind, RequestResult};
use crate::occupants::OccupantLookup;
use crate::payload::{Fields, random_id};
use crate::queue::batch_len;
use crate::recipients::StrangerLookup;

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

/// The service's verdict on a [`Check`] so far.
#[derive(Clone)]
struct Outcome {
    /// `None` if a request has failed.
    verdict: Option<HookVerdict>,
    rewritten: Option<Box<Stanza>>,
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
    ) -> Vec<StanzaVerdict> {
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
        let verdicts = replied
            .await
            .unwrap_or_else(|_| vec![Outcome::new(None); count]);
        let decide = |Outcome { verdict, rewritten }| {
            let result = match verdict {
                Some(Ok(())) if rewritten.is_some() => CheckResult::Rewritten,
                Some(Ok(())) => CheckResult::Allowed,
                Some(Err(_)) => CheckResult::Refused,
                None => CheckResult::Failed,
            };
            self.metrics.checks.of(result).increment();
            verdict
                .unwrap_or_else(|| default_verdict(on_failure))
                .map(|()| rewritten)
        };
        verdicts.into_iter().map(decide).collect()
    }

    /// Starts a lookup that leaves half of the time to check the text, even with a slow store.
    fn occupant_lookup(&self, deadline: Instant) -> OccupantLookup<'_> {
        let half = (deadline - self.clock.now()) / 2;
        OccupantLookup::new(self.occupants.get().map(Box::as_ref), deadline - half)
    }

    /// Applies the decision on one of a check's questions. Of several rewrites, the first counts.
    fn apply(
        &self,
        outcomes: &mut [Outcome],
        checks: &[Check],
        index: usize,
        decision: Option<Decision>,
    ) {
        let Some((outcome, check)) = outcomes.get_mut(index).zip(checks.get(index)) else {
            return;
        };
        let xml = match decision {
            Some(Decision::Rewrite(xml)) if outcome.rewritten.is_none() => xml,
            Some(Decision::Allow | Decision::Rewrite(_)) => return,
            Some(Decision::Refuse(error)) => return outcome.combine(Some(Err(error))),
            None => return outcome.combine(None),
        };
        let rewritten = match check {
            Check::Stanza(stanza, _) => answers::rewrite(stanza, &xml, &self.xml_limits.get()),
            Check::Registration(..) => Err("a registration cannot be rewritten"),
        };
        match rewritten {
            Ok(stanza) => outcome.rewritten = Some(Box::new(stanza)),
            // Whatever `on_failure` says: a user must not be able to bypass a filter with text that breaks it.
            Err(problem) => {
                tracing::warn!(problem, "webhook rewrite is invalid; the stanza is refused");
                (self
                    .metrics
                    .requests
                    .of(RequestKind::Check, RequestResult::Invalid))
                .increment();
                let error = StanzaError::new(Condition::InternalServerError);
                outcome.combine(Some(Err(Box::new(
                    error.with_text("the server cannot rewrite this"),
                ))));
            }
        }
    }

    /// Returns the outcome of each check.
    async fn ask_in_batches(
        &self,
        endpoint: &Endpoint,
        checks: &[Check],
        mut contacts: StrangerLookup,
        deadline: Instant,
    ) -> Vec<Outcome> {
        let (config, now) = (&endpoint.config, self.clock.unix_millis());
        let mut verdicts = vec![Outcome::new(Some(Ok(()))); checks.len()];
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
                    combine(&mut verdicts, index, Some(Err(too_large().into())));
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
                answers::parse_decisions(&read_body(response.await?).await?, &ids)
            };
            let answers = match self.attempt(RequestKind::Check, None, deadline, ask).await {
                Ok(answers) => answers.into_iter().map(Some).collect(),
                Err(RequestError::Timeout) => break,
                Err(error) if error.status() != Some(StatusCode::PAYLOAD_TOO_LARGE) => {
                    vec![None; count]
                }
                Err(_) if count == 1 => vec![Some(Decision::Refuse(too_large().into()))],
                Err(_) => {
                    max_bytes = size(questions.range(..count)) / 2;
                    continue;
                }
            };
            for (question, answer) in questions.drain(..count).zip(answers) {
                self.apply(&mut verdicts, checks, question.check, answer);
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
fn too_large() -> StanzaError {
    StanzaError::new(Condition::PolicyViolation).with_text("this is too large to be checked")
}

fn combine(outcomes: &mut [Outcome], check: usize, verdict: Option<HookVerdict>) {
    if let Some(outcome) = outcomes.get_mut(check) {
        outcome.combine(verdict);
    }
}

impl Outcome {
    fn new(verdict: Option<HookVerdict>) -> Self {
        Self {
            verdict,
            rewritten: None,
        }
    }

    /// Adds a refusal or a failure (`None`). A refusal outranks a failure, which outranks consent.
    fn combine(&mut self, verdict: Option<HookVerdict>) {
        if !matches!(self.verdict, Some(Err(_))) {
            self.verdict = verdict;
        }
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
