//! Simulated client connection: a buffer for each direction, and the session behind it.
//!
//! Towards the session it behaves like the connection of `rookery-c2s`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use actix::{Actor, Addr, Context, Handler, Recipient};
use bytes::Bytes;
use rookery_delivery::{
    SenderCredit, SessionCloseReason, SessionDelivery, SessionQueueByteLimit, StanzaAndByteCount,
};
use rookery_session::stream_management::{
    ResumeRequester, ResumedSessionOrigin, ResumptionId, SmFailure, SmResumeRequest,
};
use rookery_session::{
    ClientInputBatch, ConnectionClosed, ConnectionId, IndexedNonzaOrRejectedStanza,
    MessagesWrittenToSocket, NonzaOrRejectedStanza, ResumeRefusal, ResumedSession, SessionActor,
    SessionContext, SessionLocation, SessionTakeoverRequest, SessionToConnectionMessage,
};
use rookery_stanza::{BareJid, Condition, Stanza, ns};
use rookery_xml::Element;
use tokio::time::Instant;

use crate::checker::StreamId;
use crate::context::RunContext;
use crate::hazard::Hazard;
use crate::inspect;
use crate::mutant::Mutant;

/// An item that a client writes.
#[derive(Debug)]
pub(crate) enum ClientToServerItem {
    Bind,
    Resume(ResumptionId, u32),
    Stanza(Stanza),
    /// A top-level element that is not a stanza.
    Nonza(Element),
    /// `</stream:stream>`
    End,
}

/// An item that a client reads.
#[derive(Debug)]
pub(crate) enum ServerToClientItem {
    /// The resource is bound.
    Bound,
    /// A stanza, and whether the session keeps it until the client acknowledges it.
    Stanza(SessionDelivery, bool),
    /// A top-level element that is not a stanza.
    Nonza(Bytes),
    /// The stream is resumed, with the number of the client's stanzas that the server has handled.
    Resumed(u32),
    NotResumed(SmFailure),
    /// The stream is closed and its session has ended.
    End,
    /// The connection is closed, but the stream is not.
    Lost,
}

/// Server side of a client connection.
#[derive(Debug)]
pub(crate) struct Connection {
    context: Arc<RunContext>,
    /// Indexes of the client and of the node that it is connected to.
    pub(crate) client: usize,
    pub(crate) node: usize,
    /// The stream on this connection, if any.
    pub(crate) stream: Option<StreamId>,
    pub(crate) to_server: VecDeque<ClientToServerItem>,
    pub(crate) to_client: VecDeque<ServerToClientItem>,
    /// Output held back until the client has been sent its resource.
    held: Vec<ServerToClientItem>,
    session: Option<ConnectedSession>,
    is_bound: bool,
    /// The flow control counter that shows whether the server is still processing the client's latest batch of stanzas.
    credit: Option<Arc<SenderCredit>>,
    /// Whether the session was notified that the connection is closed.
    is_closed: bool,
    /// Whether the client's end of the connection is open.
    pub(crate) is_client_open: bool,
    /// When the client sent `<resume/>`.
    pub(crate) asked: Option<Instant>,
    /// The account that asks to resume, and the session context of its node.
    pub(crate) resumer: Option<(BareJid, Arc<SessionContext>)>,
    resumed: Option<Instant>,
}

#[derive(Debug)]
struct ConnectedSession {
    address: Addr<SessionActor>,
    link: ConnectionId,
    budget: Arc<SessionQueueByteLimit>,
}

/// Receives a session's messages for its connection.
struct SimulatedSocket(Rc<RefCell<Connection>>);

// === impl Connection ===

impl Connection {
    pub(crate) fn new(context: &Arc<RunContext>, client: usize, node: usize) -> Rc<RefCell<Self>> {
        Rc::new(RefCell::new(Self {
            context: Arc::clone(context),
            client,
            node,
            stream: None,
            to_server: VecDeque::new(),
            to_client: VecDeque::new(),
            held: Vec::new(),
            session: None,
            is_bound: false,
            credit: None,
            is_closed: false,
            is_client_open: true,
            asked: None,
            resumer: None,
            resumed: None,
        }))
    }

    /// Starts the connection's actor and returns its address.
    pub(crate) fn address(connection: &Rc<RefCell<Self>>) -> Recipient<SessionToConnectionMessage> {
        SimulatedSocket(Rc::clone(connection)).start().recipient()
    }

    /// Attaches a session to the connection.
    pub(crate) fn attach(
        &mut self,
        address: Addr<SessionActor>,
        link: ConnectionId,
        budget: Arc<SessionQueueByteLimit>,
    ) {
        self.session = Some(ConnectedSession {
            address,
            link,
            budget,
        });
    }

    pub(crate) fn has_session(&self) -> bool {
        self.session.is_some()
    }

    /// Forwards the client's input to the session. Input after the end of the stream is dropped.
    pub(crate) fn forward(&mut self, written: Vec<ClientToServerItem>) {
        if self.is_closed {
            return;
        }
        let (mut stanzas, mut asides) = (Vec::new(), Vec::new());
        for one in written {
            match one {
                ClientToServerItem::Stanza(stanza) => stanzas.push(stanza),
                ClientToServerItem::Nonza(element) => asides.push(IndexedNonzaOrRejectedStanza {
                    stanzas_before: stanzas.len(),
                    input: NonzaOrRejectedStanza::Nonza(element),
                }),
                _ => {}
            }
        }
        let Some(session) = &self.session else {
            return;
        };
        let load = StanzaAndByteCount {
            stanzas: stanzas.len() + asides.len(),
            bytes: stanzas.iter().map(Stanza::size).sum(),
        };
        let credit = SenderCredit::new(load);
        for number in stanzas.iter().filter_map(inspect::number) {
            let mut checker = self.context.checker();
            if let Some(message) = checker.messages.get_mut(&number) {
                message.credit = Some(Arc::clone(&credit));
            }
        }
        let from_client = ClientInputBatch {
            connection_id: session.link,
            stanzas,
            other_inputs: asides,
            permit: credit.take(load, Instant::now().into_std()),
        };
        send_to_session(&session.address, from_client);
        self.credit = Some(credit);
    }

    /// Tells the session that the client has read a stanza. Used for stanzas that stream management (XEP-0198) does not
    /// track.
    pub(crate) fn has_written(&self, delivery: &SessionDelivery) {
        let Some(session) = &self.session else {
            return;
        };
        session.budget.release(delivery.stanza.size());
        if let Some(row) = delivery.recovery.receipt() {
            send_to_session(&session.address, MessagesWrittenToSocket(vec![row]));
        }
    }

    /// Detaches the session and returns the undelivered stanzas to it.
    ///
    /// `is_finished` means that the stream has ended, not only the connection.
    pub(crate) fn detach_session(&mut self, is_finished: bool) {
        if self.is_closed {
            return;
        }
        self.is_closed = true;
        let (stanzas, rest) = std::mem::take(&mut self.to_client)
            .into_iter()
            .chain(self.held.drain(..))
            .partition::<Vec<_>, _>(|one| matches!(one, ServerToClientItem::Stanza(..)));
        // Keep the session's other output, such as acknowledgements, for the client to read.
        self.to_client = rest.into();
        let undelivered = stanzas.into_iter().filter_map(|one| match one {
            ServerToClientItem::Stanza(delivery, false) => Some(delivery),
            _ => None,
        });
        let is_finished = is_finished || !self.is_bound;
        self.give_back(undelivered.collect(), is_finished);
    }

    fn give_back(&self, undelivered: Vec<SessionDelivery>, finished: bool) {
        if let Some(session) = &self.session {
            let link = session.link;
            let closed = ConnectionClosed {
                connection_id: link,
                undelivered,
                finished,
                credit: self.credit.clone(),
            };
            send_to_session(&session.address, closed);
        }
    }

    fn send(&mut self, what: impl Iterator<Item = ServerToClientItem>) {
        if self.is_bound {
            self.to_client.extend(what);
        } else {
            self.held.extend(what);
        }
    }

    /// Sends the bind or resume result, followed by the output that was held back.
    fn release(&mut self, first: ServerToClientItem) {
        self.is_bound = true;
        self.to_client.push_back(first);
        self.to_client.extend(self.held.drain(..));
    }

    /// Asks a session to resume on this connection (XEP-0198).
    fn ask(&mut self, session: &Addr<SessionActor>, takeover: SessionTakeoverRequest) {
        if session.try_send(takeover).is_err() {
            let failed = SmFailure::new(Condition::ItemNotFound);
            self.to_client
                .push_back(ServerToClientItem::NotResumed(failed));
        }
    }

    /// Handles the session's answer to a resumption request.
    fn resumed(&mut self, answer: Result<Box<ResumedSession>, ResumeRefusal>) {
        let has_waited = self.asked != Some(Instant::now());
        match answer {
            // This connection has closed meanwhile. Dropping the successful resume result tells the session that it has
            // no connection again.
            Ok(_) if self.is_closed => {}
            Ok(resumed) => {
                self.context.record(Hazard::Resumed);
                if has_waited {
                    self.context.record(Hazard::ResumeDuringAppend);
                }
                let (address, link) = resumed.claim.take().unwrap();
                self.attach(address, link, resumed.budget);
                let handled = resumed.reply.attribute("h").unwrap().parse::<u32>();
                let too_few = u32::from(self.context.has(Mutant::CountTooFew));
                let handled = handled.unwrap().saturating_sub(too_few);
                self.resumed = Some(Instant::now());
                self.release(ServerToClientItem::Resumed(handled));
            }
            Err(ResumeRefusal::Failed(failed)) => {
                if has_waited && failed.handled.is_some() {
                    self.context.record(Hazard::ExpiredDuringResume);
                }
                self.to_client
                    .push_back(ServerToClientItem::NotResumed(failed));
            }
            Err(_) => self.to_client.push_back(ServerToClientItem::End),
        }
    }
}

/// Finds the session that a client wants to resume, on this node or another.
pub(crate) fn find_session(connection: &Rc<RefCell<Connection>>, request: SmResumeRequest) {
    let address = Connection::address(connection);
    let mut guard = connection.borrow_mut();
    let Some((account, sessions)) = guard.resumer.clone() else {
        return;
    };
    let resumer = ResumeRequester {
        account: Some(&account),
        bound: false,
    };
    let found = sessions.find(resumer, &request.previous);
    let takeover = |origin| SessionTakeoverRequest {
        connection: address,
        request,
        origin,
        since: Instant::now(),
    };
    match found {
        Ok(SessionLocation::Here(session)) => {
            guard.ask(&session, takeover(ResumedSessionOrigin::SameNode));
        }
        Ok(SessionLocation::Elsewhere(coming)) => {
            let (connection, takeover) = (
                Rc::clone(connection),
                takeover(ResumedSessionOrigin::OtherNode),
            );
            #[expect(clippy::disallowed_methods, reason = "it ends with the run")]
            actix_rt::spawn(async move {
                let found = coming.await;
                let mut connection = connection.borrow_mut();
                match found {
                    Ok(session) => {
                        connection.context.record(Hazard::ResumedOnAnotherNode);
                        connection.ask(&session, takeover);
                    }
                    Err(refused) => connection.resumed(Err(refused)),
                }
            });
        }
        Err(failed) => {
            if failed.handled.is_some() {
                guard.context.record(Hazard::ResumeAfterExpiry);
            }
            guard
                .to_client
                .push_back(ServerToClientItem::NotResumed(failed));
        }
    }
}

fn send_to_session<M>(session: &Addr<SessionActor>, message: M)
where
    M: actix::Message<Result = ()> + Send + 'static,
    SessionActor: Handler<M>,
{
    // A new clone of an actix address can always queue one message, even if the mailbox is full.
    if session.clone().try_send(message).is_err() {
        // The session has ended, so it no longer needs the message.
    }
}

// === impl SimulatedSocket ===

impl Actor for SimulatedSocket {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        context.set_mailbox_capacity(4096);
    }
}

impl Handler<SessionToConnectionMessage> for SimulatedSocket {
    type Result = ();

    fn handle(&mut self, message: SessionToConnectionMessage, _: &mut Self::Context) {
        let mut guard = self.0.borrow_mut();
        let connection = &mut *guard;
        match message {
            SessionToConnectionMessage::Bound(Ok(_)) => {
                connection.release(ServerToClientItem::Bound);
            }
            SessionToConnectionMessage::Bound(Err(_)) => {
                connection.session = None;
                connection.to_client.push_back(ServerToClientItem::End);
            }
            SessionToConnectionMessage::Resumed(Err(ResumeRefusal::Moved(request))) => {
                drop(guard);
                find_session(&self.0, *request);
            }
            SessionToConnectionMessage::Resumed(answer) => connection.resumed(answer),
            SessionToConnectionMessage::Deliver(batch) if connection.is_closed => {
                connection.give_back(batch, true);
            }
            SessionToConnectionMessage::Deliver(batch) => {
                let item = |stanza| ServerToClientItem::Stanza(stanza, false);
                connection.send(batch.into_iter().map(item));
            }
            SessionToConnectionMessage::DeliverRetained(_)
            | SessionToConnectionMessage::Reply(_)
                if connection.is_closed => {}
            SessionToConnectionMessage::DeliverRetained(mut batch) => {
                let is_again = connection.resumed.take() == Some(Instant::now());
                if is_again {
                    connection
                        .context
                        .record(Hazard::ResumedWithStanzasSentAgain);
                    if connection.context.has(Mutant::ResendBackwards) {
                        batch.reverse();
                    }
                }
                let item = |stanza| ServerToClientItem::Stanza(stanza, true);
                connection.send(batch.into_iter().map(item));
            }
            SessionToConnectionMessage::Reply(bytes) => {
                connection.send([ServerToClientItem::Nonza(bytes)].into_iter());
            }
            SessionToConnectionMessage::Close(SessionCloseReason::Moved) => {
                connection.detach_session(false);
                connection.to_client.push_back(ServerToClientItem::Lost);
            }
            SessionToConnectionMessage::Close(_) | SessionToConnectionMessage::Fail(_) => {
                connection.detach_session(false);
                connection.to_client.push_back(ServerToClientItem::End);
            }
            SessionToConnectionMessage::Abandon => {
                connection.context.record(Hazard::SilentClient);
                connection.detach_session(false);
                connection.to_client = [ServerToClientItem::Lost].into();
            }
        }
    }
}

/// Builds a stream management element (XEP-0198).
pub(crate) fn management(name: &'static str) -> Element {
    Element::new(name, ns::STREAM_MANAGEMENT)
}
