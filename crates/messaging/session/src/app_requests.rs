//! Has the provider's backend answer an app's own requests (`docs/adr/0052-app-requests.md`).
//!
//! A *probe* takes the request's place on the way to its addressee. So the request keeps its order behind earlier stanzas,
//! passes the same filters, and learns the sender's standing in a room. The wait for the backend follows in the session,
//! without a permit, so it delays no home and uses none of the node's budget.

use std::collections::HashMap;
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

/// The start of a probe's id. The rest is random, so that nobody else can answer it.
const PROBE_ID: &str = "rookery-probe-";
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// A client's unanswered requests, by the id of their probes. The pacer bounds their number.
#[derive(Debug, Default)]
pub(crate) struct OpenAppRequests(HashMap<String, OpenAppRequest>);

#[derive(Debug)]
struct OpenAppRequest {
    stanza: Stanza,
    is_for_room: bool,
    is_posted: bool,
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
                stanza: std::mem::replace(stanza, probe),
                is_for_room,
                is_posted: false,
            };
            (self.app_requests.get_or_insert_default().0).insert(id.clone(), request);
            ctx.run_later(PROBE_TIMEOUT, move |act, ctx| {
                let error = StanzaError::new(Condition::ResourceConstraint);
                act.on_probe_answered(id, Err(error), ctx);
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
            ctx.spawn(wrap_future(async {}).map(|(), act: &mut Self, ctx| {
                act.on_probe_answered(id, answer, ctx);
            }));
        }
        bytes
    }

    fn on_probe_answered(
        &mut self,
        id: String,
        answer: Result<Option<RoomStanding>, StanzaError>,
        ctx: &mut Context<Self>,
    ) {
        let open = self.app_requests.as_mut().and_then(|it| it.0.get_mut(&id));
        let Some(open) = open.filter(|it| !it.is_posted) else {
            return;
        };
        let standing = match answer {
            Ok(standing) => standing,
            Err(error) => {
                let reply = open.stanza.error_reply(&error);
                return self.close_app_request(&id, reply, ctx);
            }
        };
        open.is_posted = true;
        let (stanza, registry) = (open.stanza.clone(), &self.shared.registry);
        let reply = registry.hooks().answer(AppRequest {
            address: stanza.from.as_ref().and_then(|it| registry.address(it)),
            stanza,
            standing,
        });
        ctx.spawn(wrap_future(reply).map(move |reply, act: &mut Self, ctx| {
            act.close_app_request(&id, reply, ctx);
        }));
    }

    fn close_app_request(&mut self, id: &str, reply: Option<Stanza>, ctx: &mut Context<Self>) {
        if self
            .app_requests
            .as_mut()
            .and_then(|it| it.0.remove(id))
            .is_some()
        {
            self.app_requests.take_if(|it| it.0.is_empty());
            self.send_hook_replies(reply.into_iter().map(Into::into).collect(), ctx);
            self.continue_transfer(ctx);
        }
    }

    /// Answers all open and waiting requests with an error, because the stream ends before their replies can come.
    pub(crate) fn refuse_app_requests(&mut self) {
        let open = self.app_requests.take().unwrap_or_default().0.into_values();
        let requests = open
            .map(|it| it.stanza)
            .chain(self.take_waiting_app_requests());
        let error =
            StanzaError::new(Condition::ResourceConstraint).with_text("the server is stopping");
        // A connection that closes withholds its queued stanzas, but not the session's own output.
        for reply in requests.filter_map(|it| it.error_reply(&error)) {
            let mut xml = Vec::new();
            reply.write(&mut xml);
            self.send_to_connection(SessionToConnectionMessage::Reply(xml.into()));
        }
    }

    /// Posts the last requests of a session that has ended, and so gets no answer to their probes. Those for a room need
    /// that answer.
    pub(crate) fn post_last_app_requests(&mut self, ctx: &mut Context<Self>) {
        let open = self.app_requests.iter().flat_map(|it| &it.0);
        let own = open.filter(|(_, it)| !it.is_for_room);
        for id in own.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.on_probe_answered(id, Ok(None), ctx);
        }
    }
}
