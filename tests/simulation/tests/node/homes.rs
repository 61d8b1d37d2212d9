//! The way from sessions to the homes of their accounts. The promises hear what sessions say; then come the mistakes.

use std::collections::BTreeMap;
use std::fmt;
use std::future::pending;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_delivery::{
    BindRefused, BindRequest, BoundResource, Credit, Delivery, Load, Overloaded, Permit, SessionId,
    SessionKey,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{BareJid, Jid, Kind, RowId, Stanza};
use tokio::time::Instant;

use super::Life;
use super::port::Port;
use crate::disk::Disk;
use crate::hazard::Hazard;
use crate::history::History;
use crate::mistake::Mistake;
use crate::promises::StreamId;

/// The homes of a node, as its sessions see them.
#[derive(Clone)]
pub(super) struct Homes {
    pub(super) history: Arc<History>,
    pub(super) life: Arc<Life>,
    pub(super) disk: Arc<Disk>,
    pub(super) node: usize,
    inner: Arc<dyn rookery_delivery::Homes>,
    planted: Arc<Planted>,
}

/// What mistakes need to remember.
#[derive(Default)]
struct Planted {
    /// What each session sent last, which others overtake.
    overtaken: Mutex<BTreeMap<SessionId, (Vec<Stanza>, Permit)>>,
    /// Credit that is never given back.
    forgotten: Mutex<Vec<Permit>>,
    /// The last request that each session was handed.
    requests: Mutex<BTreeMap<SessionId, Delivery>>,
}

// === impl Homes ===

impl Homes {
    pub(super) fn new(
        (history, node): (&Arc<History>, usize),
        life: &Arc<Life>,
        disk: &Arc<Disk>,
        inner: Arc<dyn rookery_delivery::Homes>,
    ) -> Self {
        Self {
            history: Arc::clone(history),
            life: Arc::clone(life),
            disk: Arc::clone(disk),
            node,
            inner,
            planted: Arc::default(),
        }
    }

    /// Whether the home has no room for what a session says now and then.
    fn is_busy(&self, session: &SessionKey) -> bool {
        let account = session.jid.bare();
        let is_busy = self.history.is_failing()
            && (self.history).chance("busy", &account, |chance| chance.happens(60));
        if is_busy {
            self.history.met(Hazard::QueueOfHomeFull);
        }
        is_busy
    }

    /// A session was handed a request.
    pub(super) fn asked(&self, session: SessionId, request: &Delivery) {
        if self.history.has(Mistake::ForgetAnswer) {
            let mut requests = self.planted.requests.lock();
            requests.insert(session, request.clone());
        }
    }

    /// Makes the mistakes that there are about what a client sends.
    fn plant(&self, session: &SessionKey, batch: &mut Vec<Stanza>, permit: &mut Permit) {
        let history = &self.history;
        let is_message = |stanza: &Stanza| matches!(stanza.kind, Kind::Message(_));
        let account = session.jid.bare();
        let is_now = || history.chance("mistake", &account, |chance| chance.happens(100));
        if history.has(Mistake::CountTooEarly) {
            *permit = nobodys();
        }
        if history.has(Mistake::ForgetToSettle) && is_now() {
            self.planted.forgotten.lock().push(permit.clone());
        }
        if history.has(Mistake::DropMessage) && is_now() {
            batch.retain(|stanza| !is_message(stanza));
        }
        if history.has(Mistake::FullAddressFirst) {
            let is_full = |stanza: &Stanza| stanza.to.as_ref().is_some_and(Jid::is_full);
            batch.sort_by_key(|stanza| !is_full(stanza));
        }
    }

    /// What a session sent before follows now, and this may wait for what it sends next.
    fn overtake(&self, session: &SessionKey, batch: &mut Vec<Stanza>, permit: &Permit) {
        if !self.history.has(Mistake::Overtake) {
            return;
        }
        let mut overtaken = self.planted.overtaken.lock();
        match overtaken.remove(&session.id) {
            Some((earlier, _)) => batch.extend(earlier),
            None => {
                overtaken.insert(session.id, (std::mem::take(batch), permit.clone()));
            }
        }
    }
}

/// A permit that means nothing to anybody.
fn nobodys() -> Permit {
    let load = Load {
        stanzas: 1,
        bytes: 1,
    };
    Credit::new(load).take(load, Instant::now().into_std())
}

impl rookery_delivery::Homes for Homes {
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
        if self.life.is_over() {
            return pending().boxed();
        }
        let resource = request.resource.as_deref().unwrap_or_default();
        let jid = request.account.with_resource(resource).unwrap();
        let (stream, carbons) = (StreamId(request.session.0), request.terms.carbons);
        (self.history.promises()).binds(stream, (&jid, self.node), carbons);
        let session = SessionKey {
            jid,
            id: request.session,
        };
        request.port = Arc::new(Port::new((session, carbons), request.port, self.clone()));
        let bound = self.inner.bind(request);
        let history = Arc::clone(&self.history);
        let binding = Arc::clone(&self.life.binding);
        async move {
            let answer = bound.await;
            drop(binding);
            history.promises().bound(stream, answer.is_ok());
            answer
        }
        .boxed()
    }

    fn unbind(
        &self,
        session: &SessionKey,
        mut undelivered: Vec<Delivery>,
    ) -> Result<(), Overloaded<Vec<Delivery>>> {
        if self.life.is_over() {
            return Ok(());
        }
        if self.is_busy(session) {
            return Err(Overloaded(undelivered));
        }
        let rows = undelivered.iter().filter_map(|one| one.custody.row());
        let rows: Vec<RowId> = rows.collect();
        let hazards = self.history.promises().ends(StreamId(session.id.0), &rows);
        self.history.met_all(hazards);
        if self.history.has(Mistake::ForgetUndelivered) {
            undelivered.clear();
        }
        let asked = self.planted.requests.lock().remove(&session.id);
        undelivered.extend(asked);
        self.inner.unbind(session, undelivered)
    }

    fn submit(
        &self,
        session: &SessionKey,
        mut batch: Vec<Stanza>,
        mut permit: Permit,
    ) -> Result<(), Overloaded<Vec<Stanza>>> {
        if self.life.is_over() {
            return Ok(());
        }
        let is_busy = self.is_busy(session);
        self.history.promises().submitted(&batch, is_busy);
        if is_busy {
            return Err(Overloaded(batch));
        }
        self.plant(session, &mut batch, &mut permit);
        self.overtake(session, &mut batch, &permit);
        self.inner.submit(session, batch, permit)
    }

    fn confirmed(
        &self,
        session: &SessionKey,
        rows: Vec<RowId>,
    ) -> Result<(), Overloaded<Vec<RowId>>> {
        if self.life.is_over() {
            return Ok(());
        }
        if self.is_busy(session) {
            return Err(Overloaded(rows));
        }
        self.history.promises().has(&session.jid, &rows);
        self.inner.confirmed(session, rows)
    }

    fn suspend(&self, session: &SessionKey) -> Result<(), Overloaded<()>> {
        if self.life.is_over() {
            return Ok(());
        }
        (self.history.promises()).is_suspended(StreamId(session.id.0));
        self.inner.suspend(session)
    }

    fn detached(
        &self,
        session: &SessionKey,
        mut waiting: Vec<Delivery>,
    ) -> Result<(), Overloaded<Vec<Delivery>>> {
        if self.life.is_over() {
            return Ok(());
        }
        if self.is_busy(session) {
            return Err(Overloaded(waiting));
        }
        if !waiting.is_empty() {
            self.history.met(Hazard::MessageWaitsForClientAway);
        }
        let stream = StreamId(session.id.0);
        self.history.promises().is_away((stream, self.node), true);
        if self.history.has(Mistake::ForgetWhatWaits) {
            waiting.clear();
        }
        if self.history.has(Mistake::ForgetLoss) {
            return Ok(());
        }
        self.inner.detached(session, waiting)
    }

    fn connected(&self, session: &SessionKey, state: ClientState) -> Result<(), Overloaded<()>> {
        if self.life.is_over() {
            return Ok(());
        }
        if self.is_busy(session) {
            return Err(Overloaded(()));
        }
        let stream = StreamId(session.id.0);
        self.history.promises().is_away((stream, self.node), false);
        if self.history.has(Mistake::ForgetReturn) {
            return Ok(());
        }
        self.inner.connected(session, state)
    }
}

impl fmt::Debug for Homes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Homes").finish_non_exhaustive()
    }
}
