//! Has the provider's backend answer an app's own requests (`docs/adr/0052-app-requests.md`).
//!
//! A *probe* takes the request's place on the way to its addressee. So the request keeps its order behind earlier stanzas,
//! passes the same filters, and learns the sender's standing in a room. The wait for the backend follows in the session,
//! without a permit, so it delays no home and uses none of the node's budget.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use actix::fut::wrap_future;
use actix::{ActorFutureExt as _, AsyncContext as _, Context};
use rookery_delivery::{AppRequest, RequestTarget, RoomStanding, SessionDelivery};
use rookery_stanza::{Condition, IqType, Stanza, StanzaError, ns};
use rookery_xml::Element;

use crate::actor::SessionActor;
use crate::context::SessionContext;
use crate::link::SessionToConnectionMessage;
use crate::metrics::SessionLimitLabel;

/// The start of a probe's id. The rest is random, so that nobody else can answer it.
const PROBE_ID: &str = "rookery-probe-";
/// A request fails unless it is posted within this time.
const POST_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum requests of one session at the backend. The pacer does not bound those of a session without a connection.
const MAX_POSTED: usize = 8;

/// A client's unanswered requests, oldest first. The pacer's queue bounds their number.
#[derive(Debug, Default)]
pub(crate) struct OpenAppRequests {
    open: Vec<OpenAppRequest>,
    /// The server has ended the session, perhaps for a ban, so nothing more is posted.
    is_closed: bool,
}

#[derive(Debug)]
struct OpenAppRequest {
    /// The id of its probe.
    id: String,
    stanza: Stanza,
    stage: RequestStage,
}

#[derive(Debug)]
enum RequestStage {
    Probing { is_for_room: bool },
    Ready(Option<RoomStanding>),
    Posted,
}

impl OpenAppRequest {
    fn is_posted(&self) -> bool {
        matches!(self.stage, RequestStage::Posted)
    }
}

impl SessionContext {
    /// The target of a client's stanza, if a backend answers it.
    #[inline]
    pub(crate) fn app_request_target<'a>(&self, stanza: &'a Stanza) -> Option<RequestTarget<'a>> {
        if !stanza.is_request() {
            return None;
        }
        RequestTarget::of(stanza, |domain| self.homes.has_rooms(domain))
            .filter(|it| self.registry.hooks().is_app_request(stanza, *it))
    }
}

impl SessionActor {
    /// Replaces each request for a backend with its probe.
    pub(crate) fn open_app_requests(&mut self, stanzas: &mut [Stanza], ctx: &mut Context<Self>) {
        for stanza in stanzas {
            let Some(target) = self.shared.app_request_target(stanza) else {
                continue;
            };
            let is_for_room = matches!(target, RequestTarget::Rooms(_));
            let id = format!("{PROBE_ID}{:x}", RandomState::new().hash_one(()));
            let mut probe = Stanza::iq(IqType::Get, id.as_str()).with_payload(if is_for_room {
                Element::new(RoomStanding::NAME, RoomStanding::NAMESPACE)
            } else {
                Element::new("ping", ns::PING)
            });
            (probe.from, probe.to) = (stanza.from.clone(), stanza.to.clone());
            let request = OpenAppRequest {
                id: id.clone(),
                stanza: std::mem::replace(stanza, probe),
                stage: RequestStage::Probing { is_for_room },
            };
            self.app_requests.get_or_insert_default().open.push(request);
            ctx.run_later(POST_TIMEOUT, move |act, ctx| {
                let error = StanzaError::new(Condition::ResourceConstraint);
                act.on_probe_answered(&id, Err(error), ctx);
            });
        }
    }

    /// Removes the answers to probes, and continues their requests. Returns the size of what it has removed.
    pub(crate) fn take_probe_answers(
        batch: &mut Vec<SessionDelivery>,
        ctx: &mut Context<Self>,
    ) -> usize {
        // A late answer has no open request, and may even arrive on another node.
        let is_of_probe = |it: &SessionDelivery| {
            it.stanza.kind.is_response()
                && (it.stanza.id.as_deref()).is_some_and(|id| id.starts_with(PROBE_ID))
        };
        if !batch.iter().any(is_of_probe) {
            return 0;
        }
        let mut bytes = 0;
        for SessionDelivery { stanza, .. } in batch.extract_if(.., |it| is_of_probe(it)) {
            bytes += stanza.size();
            let answer = match stanza.child("error", ns::CLIENT) {
                Ok(Some(error)) => Err(StanzaError::parse(&error)),
                _ => Ok(RoomStanding::parse(&stanza)),
            };
            let id = stanza.id.as_deref().unwrap_or_default().to_owned();
            // The reply follows the rest of this batch.
            ctx.spawn(wrap_future(async {}).map(move |(), act: &mut Self, ctx| {
                act.on_probe_answered(&id, answer, ctx);
            }));
        }
        bytes
    }

    fn on_probe_answered(
        &mut self,
        id: &str,
        answer: Result<Option<RoomStanding>, StanzaError>,
        ctx: &mut Context<Self>,
    ) {
        let mut open = self.app_requests.iter_mut().flat_map(|it| &mut it.open);
        let Some(request) = open.find(|it| it.id == id && !it.is_posted()) else {
            return;
        };
        match answer {
            Ok(standing) => {
                request.stage = RequestStage::Ready(standing);
                self.post_app_requests(ctx);
            }
            Err(error) => {
                if error.condition == Condition::ResourceConstraint {
                    let limited = &self.shared.metrics.limited;
                    limited.of(SessionLimitLabel::UnpostedRequests).increment();
                }
                let reply = request.stanza.error_reply(&error);
                self.close_app_request(id, reply, ctx);
            }
        }
    }

    pub(crate) fn has_app_requests(&self) -> bool {
        self.app_requests
            .as_ref()
            .is_some_and(|it| !it.open.is_empty())
    }

    fn post_app_requests(&mut self, ctx: &mut Context<Self>) {
        let Some(requests) = self.app_requests.as_mut().filter(|it| !it.is_closed) else {
            return;
        };
        let posted = requests.open.iter().filter(|it| it.is_posted()).count();
        let ready = requests
            .open
            .iter_mut()
            .filter(|it| matches!(it.stage, RequestStage::Ready(_)));
        for request in ready.take(MAX_POSTED.saturating_sub(posted)) {
            let standing = match std::mem::replace(&mut request.stage, RequestStage::Posted) {
                RequestStage::Ready(standing) => standing,
                _ => None,
            };
            let (id, stanza) = (request.id.clone(), request.stanza.clone());
            let registry = &self.shared.registry;
            let reply = registry.hooks().answer(AppRequest {
                address: stanza.from.as_ref().and_then(|it| registry.address(it)),
                stanza,
                standing,
            });
            ctx.spawn(wrap_future(reply).map(move |reply, act: &mut Self, ctx| {
                act.close_app_request(&id, reply, ctx);
            }));
        }
    }

    fn close_app_request(&mut self, id: &str, reply: Option<Stanza>, ctx: &mut Context<Self>) {
        if let Some(requests) = &mut self.app_requests
            && let Some(index) = requests.open.iter().position(|it| it.id == id)
        {
            requests.open.remove(index);
            self.app_requests
                .take_if(|it| it.open.is_empty() && !it.is_closed);
            self.send_hook_replies(reply.into_iter().map(Into::into).collect(), ctx);
            self.post_app_requests(ctx);
            self.continue_transfer(ctx);
        }
    }

    /// Answers all open and waiting requests with an error and posts no more, because the server ends the session.
    pub(crate) fn refuse_app_requests(&mut self) {
        let requests = self.app_requests.get_or_insert_default();
        requests.is_closed = true;
        let open = std::mem::take(&mut requests.open).into_iter();
        let requests = open
            .map(|it| it.stanza)
            .chain(self.take_waiting_app_requests());
        let error =
            StanzaError::new(Condition::ResourceConstraint).with_text("the session has ended");
        // A connection that closes withholds its queued stanzas, but not the session's own output.
        for reply in requests.filter_map(|it| it.error_reply(&error)) {
            let mut xml = Vec::new();
            reply.write(&mut xml);
            self.send_to_connection(SessionToConnectionMessage::Reply(xml.into()));
        }
    }

    /// Posts the last requests of a session that has ended, and so gets no answer to their probes. Those for a room need
    /// that answer, and time out.
    pub(crate) fn post_last_app_requests(&mut self, ctx: &mut Context<Self>) {
        for request in self.app_requests.iter_mut().flat_map(|it| &mut it.open) {
            if let RequestStage::Probing { is_for_room: false } = request.stage {
                request.stage = RequestStage::Ready(None);
            }
        }
        self.post_app_requests(ctx);
    }
}
