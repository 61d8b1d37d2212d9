//! Wrapper around the calls from sessions to account actors. It reports each call to the checker, then injects any
//! deliberate bug (mutant).

use std::collections::BTreeMap;
use std::fmt;
use std::future::pending;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_delivery::{
    AccountMailboxFull, BindRefused, BindRequest, BoundResource, FlowControlPermit, SenderCredit,
    SessionDelivery, SessionId, SessionKey, StanzaAndByteCount,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{BareJid, Jid, Stanza, StanzaType, StoredMessageId};
use tokio::time::Instant;

use super::NodeProcess;
use super::port::InstrumentedDeliverySink;
use crate::checker::StreamId;
use crate::context::RunContext;
use crate::disk::Disk;
use crate::hazard::Hazard;
use crate::mutant::Mutant;

/// Wraps a node's `AccountActors`, to report the calls of sessions to the checker and to inject faults.
#[derive(Clone)]
pub(super) struct InstrumentedAccountActors {
    pub(super) context: Arc<RunContext>,
    pub(super) process: Arc<NodeProcess>,
    pub(super) disk: Arc<Disk>,
    pub(super) node: usize,
    inner: Arc<dyn rookery_delivery::AccountActors>,
    mutant_state: Arc<MutantState>,
}

/// State that the deliberate bugs (mutants) keep between calls.
#[derive(Default)]
struct MutantState {
    /// Each session's last batch of stanzas, which `Mutant::Overtake` holds back until after the next one.
    overtaken: Mutex<BTreeMap<SessionId, (Vec<Stanza>, FlowControlPermit)>>,
    /// Flow control guards that `Mutant::ForgetToSettle` keeps forever, so that their stanzas are never acknowledged.
    forgotten: Mutex<Vec<FlowControlPermit>>,
    /// The last IQ request delivered to each session, for `Mutant::ForgetAnswer`.
    requests: Mutex<BTreeMap<SessionId, SessionDelivery>>,
}

// === impl InstrumentedAccountActors ===

impl InstrumentedAccountActors {
    pub(super) fn new(
        (context, node): (&Arc<RunContext>, usize),
        process: &Arc<NodeProcess>,
        disk: &Arc<Disk>,
        inner: Arc<dyn rookery_delivery::AccountActors>,
    ) -> Self {
        Self {
            context: Arc::clone(context),
            process: Arc::clone(process),
            disk: Arc::clone(disk),
            node,
            inner,
            mutant_state: Arc::default(),
        }
    }

    /// Decides at random whether to simulate a full mailbox of the account's actor. Always false while fault injection
    /// is off.
    fn is_busy(&self, session: &SessionKey) -> bool {
        let account = session.jid.bare();
        let is_busy = self.context.is_failing()
            && (self.context).with_rng("busy", &account, |rng| rng.happens(60));
        if is_busy {
            self.context.record(Hazard::HomeQueueFull);
            self.context.checker().store_fails(&account, false);
        }
        is_busy
    }

    /// Remembers an IQ request that was delivered to a session, if `Mutant::ForgetAnswer` is active.
    pub(super) fn asked(&self, session: SessionId, request: &SessionDelivery) {
        if self.context.has(Mutant::ForgetAnswer) {
            let mut requests = self.mutant_state.requests.lock();
            requests.insert(session, request.clone());
        }
    }

    /// Applies the mutants that affect a client's outgoing stanzas.
    fn mutate(
        &self,
        session: &SessionKey,
        batch: &mut Vec<Stanza>,
        permit: &mut FlowControlPermit,
    ) {
        let context = &self.context;
        let is_message = |stanza: &Stanza| matches!(stanza.kind, StanzaType::Message(_));
        let account = session.jid.bare();
        let is_now = || context.with_rng("mistake", &account, |rng| rng.happens(100));
        if context.has(Mutant::CountTooEarly) {
            *permit = unowned_permit();
        }
        if context.has(Mutant::ForgetToSettle) && is_now() {
            self.mutant_state.forgotten.lock().push(permit.clone());
        }
        if context.has(Mutant::DropMessage) && is_now() {
            batch.retain(|stanza| !is_message(stanza));
        }
        if context.has(Mutant::FullAddressFirst) {
            let is_full = |stanza: &Stanza| stanza.to.as_ref().is_some_and(Jid::is_full);
            batch.sort_by_key(|stanza| !is_full(stanza));
        }
    }

    /// Applies `Mutant::Overtake`: holds back every other batch and sends it after the next one.
    fn overtake(&self, session: &SessionKey, batch: &mut Vec<Stanza>, permit: &FlowControlPermit) {
        if !self.context.has(Mutant::Overtake) {
            return;
        }
        let mut overtaken = self.mutant_state.overtaken.lock();
        match overtaken.remove(&session.id) {
            Some((earlier, _)) => batch.extend(earlier),
            None => {
                overtaken.insert(session.id, (std::mem::take(batch), permit.clone()));
            }
        }
    }
}

/// Creates a dummy flow control guard that counts against no client's limit on stanzas in flight.
fn unowned_permit() -> FlowControlPermit {
    let load = StanzaAndByteCount {
        stanzas: 1,
        bytes: 1,
    };
    SenderCredit::new(load).take(load, Instant::now().into_std())
}

impl rookery_delivery::AccountActors for InstrumentedAccountActors {
    fn has_archive(&self, host: &str) -> bool {
        self.inner.has_archive(host)
    }

    fn has_rooms(&self, domain: &str) -> bool {
        self.inner.has_rooms(domain)
    }

    fn arbiter(&self, account: &BareJid) -> usize {
        self.inner.arbiter(account)
    }

    fn bind(
        &self,
        mut request: BindRequest,
    ) -> BoxFuture<'static, Result<BoundResource, BindRefused>> {
        if self.process.is_dead() {
            return pending().boxed();
        }
        let resource = request.resource.as_deref().unwrap_or_default();
        let jid = request.account.with_resource(resource).unwrap();
        let (stream, carbons) = (StreamId(request.session.0), request.params.carbons);
        (self.context.checker()).binds(stream, (&jid, self.node), carbons);
        let session = SessionKey {
            jid,
            id: request.session,
        };
        request.port = Arc::new(InstrumentedDeliverySink::new(
            (session, carbons),
            request.port,
            self.clone(),
        ));
        let bound = self.inner.bind(request);
        let context = Arc::clone(&self.context);
        let binding = Arc::clone(&self.process.binding);
        async move {
            let answer = bound.await;
            drop(binding);
            context.checker().bound(stream, answer.is_ok());
            answer
        }
        .boxed()
    }

    fn unbind(
        &self,
        session: &SessionKey,
        mut undelivered: Vec<SessionDelivery>,
    ) -> Result<(), AccountMailboxFull<Vec<SessionDelivery>>> {
        if self.process.is_dead() {
            return Ok(());
        }
        if self.is_busy(session) {
            return Err(AccountMailboxFull(undelivered));
        }
        let rows = undelivered.iter().filter_map(|one| one.recovery.row());
        let rows: Vec<StoredMessageId> = rows.collect();
        let hazards = self.context.checker().ends(StreamId(session.id.0), &rows);
        self.context.record_all(hazards);
        if self.context.has(Mutant::ForgetUndelivered) {
            undelivered.clear();
        }
        let asked = self.mutant_state.requests.lock().remove(&session.id);
        undelivered.extend(asked);
        self.inner.unbind(session, undelivered)
    }

    fn submit(
        &self,
        session: &SessionKey,
        mut batch: Vec<Stanza>,
        mut permit: FlowControlPermit,
    ) -> Result<(), AccountMailboxFull<Vec<Stanza>>> {
        if self.process.is_dead() {
            return Ok(());
        }
        let is_busy = self.is_busy(session);
        (self.context.checker()).submitted(&batch, permit.credit(), is_busy);
        if is_busy {
            return Err(AccountMailboxFull(batch));
        }
        self.mutate(session, &mut batch, &mut permit);
        self.overtake(session, &mut batch, &permit);
        self.inner.submit(session, batch, permit)
    }

    fn confirmed(
        &self,
        session: &SessionKey,
        rows: Vec<StoredMessageId>,
    ) -> Result<(), AccountMailboxFull<Vec<StoredMessageId>>> {
        if self.process.is_dead() {
            return Ok(());
        }
        let is_busy = self.is_busy(session);
        (self.context.checker()).confirmation_sent(StreamId(session.id.0), &rows, !is_busy);
        if is_busy {
            return Err(AccountMailboxFull(rows));
        }
        self.context.checker().client_confirms(&session.jid, &rows);
        self.inner.confirmed(session, rows)
    }

    fn suspend(&self, session: &SessionKey) -> Result<(), AccountMailboxFull<()>> {
        if self.process.is_dead() {
            return Ok(());
        }
        (self.context.checker()).is_suspended(StreamId(session.id.0));
        self.inner.suspend(session)
    }

    fn detached(
        &self,
        session: &SessionKey,
        mut waiting: Vec<SessionDelivery>,
    ) -> Result<(), AccountMailboxFull<Vec<SessionDelivery>>> {
        if self.process.is_dead() {
            return Ok(());
        }
        if self.is_busy(session) {
            return Err(AccountMailboxFull(waiting));
        }
        if !waiting.is_empty() {
            self.context.record(Hazard::QueuedForDetachedClient);
        }
        let stream = StreamId(session.id.0);
        self.context.checker().is_away((stream, self.node), true);
        if self.context.has(Mutant::ForgetQueuedMessages) {
            waiting.clear();
        }
        if self.context.has(Mutant::ForgetDisconnect) {
            return Ok(());
        }
        self.inner.detached(session, waiting)
    }

    fn connected(
        &self,
        session: &SessionKey,
        state: ClientState,
    ) -> Result<(), AccountMailboxFull<()>> {
        if self.process.is_dead() {
            return Ok(());
        }
        if self.is_busy(session) {
            return Err(AccountMailboxFull(()));
        }
        let stream = StreamId(session.id.0);
        self.context.checker().is_away((stream, self.node), false);
        if self.context.has(Mutant::ForgetReconnect) {
            return Ok(());
        }
        self.inner.connected(session, state)
    }
}

impl fmt::Debug for InstrumentedAccountActors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InstrumentedAccountActors")
            .finish_non_exhaustive()
    }
}
