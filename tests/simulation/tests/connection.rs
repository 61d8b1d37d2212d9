//! A connection, as the server has it: what a client has written and the server not read, what the server has written and the
//! client not read, and the session behind it. It does for the session what that of `rookery-c2s` does.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use actix::{Actor, Addr, Context, Handler, Recipient};
use bytes::Bytes;
use rookery_delivery::{Budget, Close, Credit, Delivery, Load};
use rookery_session::stream_management::{Failed, Origin, Requester, Resume, SmId};
use rookery_session::{
    ClientInput, ConnectionClosed, ConnectionId, FromClient, NotResumed, PositionedInput, Resumed,
    RowsWritten, SessionActor, SessionContext, SessionLocation, Takeover, ToConnection,
};
use rookery_stanza::{BareJid, Condition, Stanza, ns};
use rookery_xml::Element;
use tokio::time::Instant;

use crate::hazard::Hazard;
use crate::history::History;
use crate::mistake::Mistake;
use crate::promises::StreamId;
use crate::reading;

/// What a client writes.
#[derive(Debug)]
pub(crate) enum Up {
    Bind,
    Resume(SmId, u32),
    Stanza(Stanza),
    /// An element that is no stanza.
    Nonza(Element),
    /// `</stream:stream>`
    End,
}

/// What a client reads.
#[derive(Debug)]
pub(crate) enum Down {
    /// It has its resource.
    Bound,
    /// What the session keeps until the client acknowledges it, or what it does not.
    Stanza(Delivery, bool),
    /// An element that is no stanza.
    Nonza(Bytes),
    /// Its stream goes on. So many of its stanzas were handled.
    Resumed(u32),
    NotResumed(Failed),
    /// The stream is closed: there is no session behind it any more.
    End,
    /// The connection is closed, and the stream is not.
    Lost,
}

/// A connection.
#[derive(Debug)]
pub(crate) struct Connection {
    history: Arc<History>,
    /// Whose it is, and which node he has reached.
    pub(crate) client: usize,
    pub(crate) node: usize,
    /// The stream on it, when there is one.
    pub(crate) stream: Option<StreamId>,
    pub(crate) up: VecDeque<Up>,
    pub(crate) down: VecDeque<Down>,
    /// What came before the client knew its resource.
    held: Vec<Down>,
    session: Option<Session>,
    is_bound: bool,
    /// The session was told that nothing more is sent to the client.
    is_over: bool,
    /// The client is there.
    pub(crate) is_up: bool,
    /// When the client asked to resume its stream, and when it did.
    pub(crate) asked: Option<Instant>,
    /// Whose stream it is, and the sessions of its node.
    pub(crate) asker: Option<(BareJid, Arc<SessionContext>)>,
    resumed: Option<Instant>,
}

#[derive(Debug)]
struct Session {
    address: Addr<SessionActor>,
    link: ConnectionId,
    budget: Arc<Budget>,
}

/// The actor that a session talks to.
struct Socket(Rc<RefCell<Connection>>);

// === impl Connection ===

impl Connection {
    pub(crate) fn new(history: &Arc<History>, client: usize, node: usize) -> Rc<RefCell<Self>> {
        Rc::new(RefCell::new(Self {
            history: Arc::clone(history),
            client,
            node,
            stream: None,
            up: VecDeque::new(),
            down: VecDeque::new(),
            held: Vec::new(),
            session: None,
            is_bound: false,
            is_over: false,
            is_up: true,
            asked: None,
            asker: None,
            resumed: None,
        }))
    }

    /// Where a session sends what is for the client.
    pub(crate) fn address(connection: &Rc<RefCell<Self>>) -> Recipient<ToConnection> {
        Socket(Rc::clone(connection)).start().recipient()
    }

    /// There is a session behind it from now on.
    pub(crate) fn attach(
        &mut self,
        address: Addr<SessionActor>,
        link: ConnectionId,
        budget: Arc<Budget>,
    ) {
        self.session = Some(Session {
            address,
            link,
            budget,
        });
    }

    pub(crate) fn has_session(&self) -> bool {
        self.session.is_some()
    }

    /// Passes on what the client has written. After the end of the stream nothing is taken.
    pub(crate) fn pass_on(&mut self, written: Vec<Up>) {
        if self.is_over {
            return;
        }
        let (mut stanzas, mut asides) = (Vec::new(), Vec::new());
        for one in written {
            match one {
                Up::Stanza(stanza) => stanzas.push(stanza),
                Up::Nonza(element) => asides.push(PositionedInput {
                    behind: stanzas.len(),
                    what: ClientInput::Nonza(element),
                }),
                _ => {}
            }
        }
        let Some(session) = &self.session else {
            return;
        };
        let load = Load {
            stanzas: stanzas.len() + asides.len(),
            bytes: stanzas.iter().map(Stanza::size).sum(),
        };
        let credit = Credit::new(load);
        for number in stanzas.iter().filter_map(reading::number) {
            let mut promises = self.history.promises();
            if let Some(message) = promises.messages.get_mut(&number) {
                message.credit = Some(Arc::clone(&credit));
            }
        }
        let from_client = FromClient {
            link: session.link,
            stanzas,
            asides,
            permit: credit.take(load, Instant::now().into_std()),
        };
        tell(&session.address, from_client);
    }

    /// The client has read what the session does not keep.
    pub(crate) fn has_written(&self, delivery: &Delivery) {
        let Some(session) = &self.session else {
            return;
        };
        session.budget.give_back(delivery.stanza.size());
        if let Some(row) = delivery.custody.row() {
            tell(&session.address, RowsWritten(vec![row]));
        }
    }

    /// Parts with the session, and gives back what the client did not get. `is_finished`: its stream is over, and not only
    /// its connection.
    pub(crate) fn let_session_go(&mut self, is_finished: bool) {
        if self.is_over {
            return;
        }
        self.is_over = true;
        let (stanzas, rest) = std::mem::take(&mut self.down)
            .into_iter()
            .chain(self.held.drain(..))
            .partition::<Vec<_>, _>(|one| matches!(one, Down::Stanza(..)));
        // What the session has said before, such as how much has arrived, is of use.
        self.down = rest.into();
        let undelivered = stanzas.into_iter().filter_map(|one| match one {
            Down::Stanza(delivery, false) => Some(delivery),
            _ => None,
        });
        let is_finished = is_finished || !self.is_bound;
        self.give_back(undelivered.collect(), is_finished);
    }

    fn give_back(&self, undelivered: Vec<Delivery>, finished: bool) {
        if let Some(session) = &self.session {
            let link = session.link;
            let closed = ConnectionClosed {
                link,
                undelivered,
                finished,
            };
            tell(&session.address, closed);
        }
    }

    fn send(&mut self, what: impl Iterator<Item = Down>) {
        if self.is_bound {
            self.down.extend(what);
        } else {
            self.held.extend(what);
        }
    }

    /// The client knows its resource: what was held for it follows.
    fn release(&mut self, first: Down) {
        self.is_bound = true;
        self.down.push_back(first);
        self.down.extend(self.held.drain(..));
    }

    /// Asks a session for itself.
    fn ask(&mut self, session: &Addr<SessionActor>, takeover: Takeover) {
        if session.try_send(takeover).is_err() {
            let failed = Failed::new(Condition::ItemNotFound);
            self.down.push_back(Down::NotResumed(failed));
        }
    }

    /// The session has answered the wish to resume it.
    fn resumed(&mut self, answer: Result<Box<Resumed>, NotResumed>) {
        let has_waited = self.asked != Some(Instant::now());
        match answer {
            // Nobody takes it, and so it waits again.
            Ok(_) if self.is_over => {}
            Ok(resumed) => {
                self.history.met(Hazard::Resumed);
                if has_waited {
                    self.history.met(Hazard::ResumeDuringAppend);
                }
                let (address, link) = resumed.claim.take().unwrap();
                self.attach(address, link, resumed.budget);
                let handled = resumed.reply.attribute("h").unwrap().parse::<u32>();
                let too_few = u32::from(self.history.has(Mistake::CountTooFew));
                let handled = handled.unwrap().saturating_sub(too_few);
                self.resumed = Some(Instant::now());
                self.release(Down::Resumed(handled));
            }
            Err(NotResumed::Failed(failed)) => {
                if has_waited && failed.handled.is_some() {
                    self.history.met(Hazard::ExpiredDuringResume);
                }
                self.down.push_back(Down::NotResumed(failed));
            }
            Err(_) => self.down.push_back(Down::End),
        }
    }
}

/// Looks for the session whose stream a client wants to resume, on this node and on others.
pub(crate) fn look_for(connection: &Rc<RefCell<Connection>>, request: Resume) {
    let address = Connection::address(connection);
    let mut guard = connection.borrow_mut();
    let Some((account, sessions)) = guard.asker.clone() else {
        return;
    };
    let asker = Requester {
        account: Some(&account),
        bound: false,
    };
    let found = sessions.find(asker, &request.previous);
    let takeover = |origin| Takeover {
        connection: address,
        request,
        origin,
        since: Instant::now(),
    };
    match found {
        Ok(SessionLocation::Here(session)) => guard.ask(&session, takeover(Origin::SameNode)),
        Ok(SessionLocation::Elsewhere(coming)) => {
            let (connection, takeover) = (Rc::clone(connection), takeover(Origin::OtherNode));
            #[expect(clippy::disallowed_methods, reason = "it ends with the history")]
            actix_rt::spawn(async move {
                let found = coming.await;
                let mut connection = connection.borrow_mut();
                match found {
                    Ok(session) => {
                        connection.history.met(Hazard::ResumedOnAnotherNode);
                        connection.ask(&session, takeover);
                    }
                    Err(refused) => connection.resumed(Err(refused)),
                }
            });
        }
        Err(failed) => {
            if failed.handled.is_some() {
                guard.history.met(Hazard::ResumeAfterExpiry);
            }
            guard.down.push_back(Down::NotResumed(failed));
        }
    }
}

fn tell<M>(session: &Addr<SessionActor>, message: M)
where
    M: actix::Message<Result = ()> + Send + 'static,
    SessionActor: Handler<M>,
{
    // A fresh clone of an address always has a place in the mailbox.
    if session.clone().try_send(message).is_err() {
        // The session has ended, and has nothing left to give back.
    }
}

// === impl Socket ===

impl Actor for Socket {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        context.set_mailbox_capacity(4096);
    }
}

impl Handler<ToConnection> for Socket {
    type Result = ();

    fn handle(&mut self, message: ToConnection, _: &mut Self::Context) {
        let mut guard = self.0.borrow_mut();
        let connection = &mut *guard;
        match message {
            ToConnection::Bound(Ok(_)) => connection.release(Down::Bound),
            ToConnection::Bound(Err(_)) => {
                connection.session = None;
                connection.down.push_back(Down::End);
            }
            ToConnection::Resumed(Err(NotResumed::Gone(request))) => {
                drop(guard);
                look_for(&self.0, *request);
            }
            ToConnection::Resumed(answer) => connection.resumed(answer),
            ToConnection::Deliver(batch) if connection.is_over => connection.give_back(batch, true),
            ToConnection::Deliver(batch) => {
                connection.send(batch.into_iter().map(|one| Down::Stanza(one, false)));
            }
            ToConnection::Kept(_) | ToConnection::Reply(_) if connection.is_over => {}
            ToConnection::Kept(mut batch) => {
                let is_again = connection.resumed.take() == Some(Instant::now());
                if is_again {
                    connection.history.met(Hazard::ResumedWithStanzasSentAgain);
                    if connection.history.has(Mistake::SendAgainBackwards) {
                        batch.reverse();
                    }
                }
                connection.send(batch.into_iter().map(|one| Down::Stanza(one, true)));
            }
            ToConnection::Reply(bytes) => connection.send([Down::Nonza(bytes)].into_iter()),
            ToConnection::Close(Close::Moved) => {
                connection.let_session_go(false);
                connection.down.push_back(Down::Lost);
            }
            ToConnection::Close(_) | ToConnection::Fail(_) => {
                connection.let_session_go(false);
                connection.down.push_back(Down::End);
            }
            ToConnection::Abandon => {
                connection.history.met(Hazard::SilentClient);
                connection.let_session_go(false);
                connection.down = [Down::Lost].into();
            }
        }
    }
}

/// An element of XEP-0198.
pub(crate) fn management(name: &'static str) -> Element {
    Element::new(name, ns::STREAM_MANAGEMENT)
}
