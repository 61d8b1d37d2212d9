//! Runs a client's [`RequestPacer`] in its session actor.
//!
//! Waiting stanzas hold no flow-control permit: they cost the node no work, and the client's acknowledgements come behind
//! them. They get a new permit when they proceed, and count as handled (XEP-0198) only after that.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use actix::{AsyncContext as _, Context};
use rookery_delivery::{FlowControlPermit, SenderCredit, SessionDelivery, StanzaAndByteCount};
use rookery_stanza::Stanza;

use super::POLL_INTERVAL;
use super::queue::{Capacity, RequestPacer, WaitingStanza, is_paced};
use crate::actor::{SessionActor, SessionConnectionState};
use crate::metrics::SessionLimitLabel;

/// The poll interval doubles up to this while nothing proceeds.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(80);

/// The state of a session with open requests or waiting stanzas.
#[derive(Debug)]
pub(crate) struct PacedInput {
    pacer: RequestPacer,
    /// The credit of the latest connection.
    credit: Arc<SenderCredit>,
    has_timer: bool,
    poll_interval: Duration,
}

impl PacedInput {
    fn new(credit: Arc<SenderCredit>) -> Self {
        Self {
            pacer: RequestPacer::default(),
            credit,
            has_timer: false,
            poll_interval: POLL_INTERVAL,
        }
    }
}

impl SessionActor {
    /// Submits those of a client's stanzas that need not wait, and queues the others.
    pub(crate) fn pace(
        &mut self,
        stanzas: Vec<Stanza>,
        permit: FlowControlPermit,
        ctx: &mut Context<Self>,
    ) {
        let numbers = self.number_stanzas(stanzas.len());
        let was_waiting = self.waiting_stanzas().next().is_some();
        if !was_waiting && !stanzas.iter().any(is_paced) {
            let permit = self.settle_with(permit, numbers);
            return self.check_and_submit(stanzas, permit, ctx);
        }
        self.enqueue(stanzas, numbers, permit.credit());
        self.release_with((!was_waiting).then_some(permit), ctx);
        if !was_waiting && self.waiting_stanzas().next().is_some() {
            let limited = &self.shared.metrics.limited;
            limited.of(SessionLimitLabel::OpenRequests).increment();
        }
    }

    /// Queues the queries that were waiting when the session was saved.
    pub(crate) fn restore_queries(&mut self, queries: Vec<Stanza>) {
        if !queries.is_empty() {
            let config = self.shared.config.get();
            let credit = SenderCredit::new(StanzaAndByteCount {
                stanzas: config.max_in_flight_stanzas,
                bytes: config.max_in_flight_bytes,
            });
            self.enqueue(queries, 0..0, &credit);
        }
    }

    fn enqueue(
        &mut self,
        stanzas: Vec<Stanza>,
        mut numbers: Range<u64>,
        credit: &Arc<SenderCredit>,
    ) {
        let (Some(key), config) = (self.session.key(), self.shared.config.get()) else {
            return;
        };
        let paced =
            (self.paced).get_or_insert_with(|| Box::new(PacedInput::new(Arc::clone(credit))));
        paced.credit = Arc::clone(credit);
        for stanza in stanzas {
            let has_rooms = |domain: &str| self.shared.homes.has_rooms(domain);
            let mut waiting = WaitingStanza::new(stanza, &key.jid, &config, has_rooms);
            if self.shared.app_request_target(&waiting.stanza).is_some() {
                waiting.assign_to_backend();
            }
            waiting.number = numbers.next();
            paced.pacer.push(waiting);
        }
    }

    pub(crate) fn waiting_stanzas(&self) -> impl Iterator<Item = &Stanza> {
        let waiting = self.paced.iter().flat_map(|it| it.pacer.waiting());
        waiting.map(|it| &it.stanza)
    }

    pub(crate) fn take_waiting_app_requests(&mut self) -> Vec<Stanza> {
        let paced = self.paced.as_mut();
        paced.map_or_else(Vec::new, |it| it.pacer.take_for_backend())
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.paced.as_ref().map_or(0, |it| it.pacer.bytes())
    }

    /// Closes the requests that these stanzas answer.
    pub(crate) fn close_requests(&mut self, batch: &[SessionDelivery]) {
        if let Some(paced) = &mut self.paced {
            let now = self.shared.clock.now();
            for delivery in batch {
                paced.pacer.open.close(&delivery.stanza, now);
            }
        }
    }

    /// Submits the waiting stanzas that may proceed now.
    ///
    /// Without a connection only queries wait on, and count as handled so that the client can resume. Nothing waits
    /// in a session that ends.
    pub(crate) fn release_waiting(&mut self, ctx: &mut Context<Self>) {
        if self.waiting_stanzas().next().is_some() {
            self.release_with(None, ctx);
        }
        self.paced.take_if(|it| {
            it.pacer.waiting().is_empty() && it.pacer.open.is_empty() && !it.has_timer
        });
    }

    /// `permit` is given if it covers all waiting stanzas.
    fn release_with(&mut self, permit: Option<FlowControlPermit>, ctx: &mut Context<Self>) {
        let (config, now) = (self.shared.config.get(), self.shared.clock.now());
        let capacity = self.capacity(permit.is_some());
        let is_connected = matches!(self.attachment, SessionConnectionState::Connected(_));
        let is_detached = matches!(self.attachment, SessionConnectionState::Detached);
        let Some(paced) = &mut self.paced else {
            return;
        };
        let (released, mut numbers);

        if is_connected {
            (released, numbers) = (paced.pacer.release(capacity, &config, now), Vec::new());
        } else if is_detached {
            (released, numbers) = paced.pacer.release_without_connection();
        } else {
            (released, numbers) = (paced.pacer.take_all().into(), Vec::new());
        }
        paced.credit.set_blocked(paced.pacer.is_full(&config));
        if !released.is_empty() {
            paced.poll_interval = POLL_INTERVAL;
        }
        if is_connected && !paced.has_timer && !paced.pacer.waiting().is_empty() {
            paced.has_timer = true;
            ctx.run_later(paced.poll_interval, Self::poll_waiting);
        }
        numbers.extend(released.iter().filter_map(|it| it.number));
        if released.is_empty() && numbers.is_empty() {
            return;
        }
        let stanzas: Vec<_> = released.into_iter().map(|it| it.stanza).collect();
        let credit = Arc::clone(&paced.credit);
        let mut permit = permit.unwrap_or_else(|| {
            let (stanzas, bytes) = (stanzas.len(), stanzas.iter().map(Stanza::size).sum());
            credit.take(StanzaAndByteCount { stanzas, bytes }, now.into_std())
        });
        permit = self.settle_all_with(permit, numbers);
        if !is_connected {
            self.track_in_flight(Some(&credit));
        }
        if !stanzas.is_empty() {
            self.check_and_submit(stanzas, permit, ctx);
        }
    }

    fn settle_all_with(
        &self,
        permit: FlowControlPermit,
        mut numbers: Vec<u64>,
    ) -> FlowControlPermit {
        numbers.sort_unstable();
        let runs = numbers.chunk_by(|one, next| one + 1 == *next);
        let runs = runs.filter_map(|run| Some(*run.first()?..run.last()? + 1));
        let permits = runs.map(|run| self.settle_with(permit.clone(), run));
        FlowControlPermit::merge(permits.collect()).unwrap_or(permit)
    }

    fn capacity(&self, has_permit: bool) -> Capacity {
        let credit = self.paced.as_ref().map(|it| &it.credit);
        let limit = self.shared.config.get().max_in_flight_stanzas;
        Capacity {
            unread: StanzaAndByteCount {
                stanzas: (self.managed.as_ref()).map_or(0, |it| it.core.unacknowledged_size().0),
                // An inactive client cannot read what is held back from it.
                bytes: self.budget.queued().saturating_sub(self.gate.bytes()),
            },
            needs_acks: self.managed.is_some(),
            stanzas: match credit {
                Some(credit) if !has_permit => limit.saturating_sub(credit.in_flight().stanzas),
                _ => usize::MAX,
            },
        }
    }

    /// Nothing reports that a socket has taken data, or that a request is overdue.
    fn poll_waiting(&mut self, ctx: &mut Context<Self>) {
        if let Some(paced) = &mut self.paced {
            paced.has_timer = false;
            paced.poll_interval = MAX_POLL_INTERVAL.min(paced.poll_interval * 2);
        }
        self.release_waiting(ctx);
    }
}
