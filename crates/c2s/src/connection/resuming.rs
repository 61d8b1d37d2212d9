//! Stream resumption (XEP-0198 §5): takes over the session of an earlier connection.

use actix::fut::wrap_future;
use actix::{ActorFutureExt, Addr, AsyncContext};
use rookery_session::stream_management::{Command, Failed, Origin, Reply, Requester, Resume};
use rookery_session::{NotResumed, Resumed, SessionActor, SessionLocation, Takeover};
use rookery_stanza::Condition;
use rookery_stream::Input;
use rookery_xml::Element;

use super::actor::ConnectionActor;
use super::binding::AttachedSession;
use super::{Connection, Ctx, Phase};
use crate::metrics::CloseReason;

impl Connection {
    /// Handles `<resume/>`. Reading pauses until the session replies.
    pub(super) fn resume(&mut self, request: &Element, ctx: &mut Ctx) {
        match Command::parse(request) {
            Ok(Some(Command::Resume(request))) => self.look_for(request, ctx),
            _ => self.not_resumed(Failed::new(Condition::BadRequest), ctx),
        }
    }

    /// Locates the session, on this node or another, and requests the takeover.
    fn look_for(&mut self, request: Resume, ctx: &mut Ctx) {
        let asker = Requester {
            account: self.negotiation.account(),
            bound: false,
        };
        let found = self.context.sessions.find(asker, &request.previous);
        let (connection, since) = (ctx.address().recipient(), self.context.clock.now());
        let takeover = |origin| Takeover {
            connection,
            request,
            origin,
            since,
        };
        match found {
            Ok(SessionLocation::Here(session)) => {
                self.ask(&session, takeover(Origin::SameNode), ctx);
            }
            Ok(SessionLocation::Elsewhere(coming)) => {
                let takeover = takeover(Origin::OtherNode);
                let come = |found: Result<Addr<_>, _>, act: &mut ConnectionActor, ctx: &mut _| {
                    let Some(connection) = &mut act.connection else {
                        return;
                    };
                    match found {
                        Ok(session) => connection.ask(&session, takeover, ctx),
                        Err(refused) => connection.resumed(Err(refused), ctx),
                    }
                };
                ctx.spawn(wrap_future(coming).map(come));
            }
            Err(failed) => self.not_resumed(failed, ctx),
        }
    }

    fn ask(&mut self, session: &Addr<SessionActor>, takeover: Takeover, ctx: &mut Ctx) {
        // actix reserves a mailbox slot for each sender, so a fresh clone of the address can always send. This fails
        // only if the session has just ended.
        if session.try_send(takeover).is_err() {
            self.not_resumed(Failed::new(Condition::ItemNotFound), ctx);
        }
    }

    fn not_resumed(&mut self, failed: Failed, ctx: &mut Ctx) {
        let reply = Reply::Failed(failed).to_element();
        self.handle_input(Input::ResumeRefused(reply), ctx);
    }

    /// Handles the session's reply to the takeover.
    pub(super) fn resumed(&mut self, answer: Result<Box<Resumed>, NotResumed>, ctx: &mut Ctx) {
        match answer {
            Ok(resumed) => {
                if self.phase != Phase::Open || self.negotiation.is_ending() {
                    // This connection is closing. Dropping `resumed` makes the session wait for another resumption.
                    return;
                }
                let Resumed {
                    claim,
                    budget,
                    jid,
                    reply,
                } = *resumed;
                let stream = self.negotiation.stream_id();
                tracing::debug!(stream, %jid, peer = %self.info.peer, "session resumed");
                self.attached = AttachedSession::resumed(claim, budget, &self.context);
                self.handle_input(Input::Resumed { jid, reply }, ctx);
                self.release();
            }
            Err(NotResumed::Failed(failed)) => self.not_resumed(failed, ctx),
            // The session has just left this node. Locate it again.
            Err(NotResumed::Gone(request)) => self.look_for(*request, ctx),
            Err(NotResumed::Error(error)) => {
                self.closing(CloseReason::StreamError);
                self.handle_input(Input::Shutdown(*error), ctx);
            }
        }
    }
}
