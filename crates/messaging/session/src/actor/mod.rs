//! The actor of one client session. It runs on the same worker thread as its connection and its account's actor.

mod handlers;
mod observation;

use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::dev::SendError;
use actix::fut::wrap_future;
use actix::{Actor, ActorFutureExt, Addr, AsyncContext, Context, Message, Recipient};
use rookery_delivery::{
    BindRefused, BindRequest, BoundResource, FlowControlPermit, HookEvent, SessionCloseReason,
    SessionDelivery, SessionDeliverySink, SessionId, SessionQueueByteLimit, SessionRegistryGuard,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{Condition, Stanza, StanzaError, StanzaType, StoredMessageId};
use rookery_telemetry::span;
use rookery_xml::Element;

use crate::app_requests::OpenAppRequests;
use crate::catch_up::CatchUp;
use crate::checks::UncheckedStanzas;
use crate::client_state::InactiveClientFilter;
use crate::config::DEFAULT_RESUME_TIMEOUT;
use crate::context::SessionContext;
use crate::ending::InFlightStanzas;
use crate::link::{
    ConnectionId, NonzaOrRejectedStanza, SessionBindRequest, SessionBindSuccess,
    SessionToConnectionMessage,
};
use crate::managed::StreamManagementDriver;
use crate::metrics::SessionLimitLabel;
use crate::occupant_positions::OccupantPositions;
use crate::pacing::PacedInput;
use crate::port::SessionDeliveryHandle;
use crate::positions::LastDeliveredMessageIds;
use crate::recent_messages::RecentMessages;
use crate::requests::RecentIqRequests;
use crate::state::Session;
use crate::stream_management::DetachedSessionEndReason;

/// Capacity of a session's mailbox.
pub(crate) const MAILBOX_CAPACITY: usize = 4096;
/// How long a session waits before it retries a call that failed because the mailbox of the
/// account's actor was full.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The actor that runs a session.
///
/// The session itself asks the account's actor to bind the resource, so it can unbind it even if the connection closes
/// meanwhile. It stops once its connection has closed and the account's actor has dropped its handle to the session.
/// Stanzas that arrive after the session has ended go back to the account's actor for rerouting.
///
/// With stream management (`managed.rs`) it keeps what the client has not acknowledged, and can outlive its
/// connection (`detached.rs`).
pub struct SessionActor {
    pub(crate) session: Session,
    pub(crate) shared: Arc<SessionContext>,
    pub(crate) budget: Arc<SessionQueueByteLimit>,
    /// Id of the current or last connection.
    pub(crate) connection_id: ConnectionId,
    pub(crate) attachment: SessionConnectionState,
    /// Whether the current or last connection has reported that it closed.
    pub(crate) is_connection_closed: bool,
    /// Stream management, once the client has enabled it.
    pub(crate) managed: Option<Box<StreamManagementDriver>>,
    /// Stanzas held back while the client is inactive (XEP-0352).
    pub(crate) gate: InactiveClientFilter,
    /// Set while messages or presence wait for the client to read or resume.
    pub(crate) catch_up: Option<Box<CatchUp>>,
    /// Stanzas that could not be sent because the connection or session had ended, or the session was moving.
    pub(crate) undelivered: Vec<SessionDelivery>,
    /// Number of stanzas at the front of `undelivered` that the closed connection had queued but
    /// not sent. They are older than the rest.
    pub(crate) returned_count: usize,
    /// Number of delivery confirmations for stored messages that wait to be retried, because the
    /// mailbox of the account's actor was full.
    pub(crate) retried_confirmations: u32,
    /// The client's stanzas that the server was still processing when the connection closed.
    pub(crate) in_flight: Option<Box<InFlightStanzas>>,
    /// Set when the session ends.
    pub(crate) occupant_positions: Option<Box<OccupantPositions>>,
    /// The stanzas behind the running webhook check; `None` if there is none.
    pub(crate) unchecked: Option<Box<UncheckedStanzas>>,
    /// Set while the backend has yet to answer a request.
    pub(crate) app_requests: Option<Box<OpenAppRequests>>,
    /// Set while the client has requests that are open or must wait.
    pub(crate) paced: Option<Box<PacedInput>>,
    pub(crate) is_logout_reported: bool,
    pub(crate) positions: LastDeliveredMessageIds,
    pub(crate) requests: RecentIqRequests,
    /// Duplicate filter for room messages, created on first use.
    pub(crate) recent_messages: Option<Box<RecentMessages>>,
    /// Lists the session in the node's registry once it is bound.
    pub(crate) registration: Option<Box<SessionRegistryGuard>>,
}

/// The state of a session's connection.
#[derive(Debug)]
pub(crate) enum SessionConnectionState {
    /// The client is connected.
    Connected(Recipient<SessionToConnectionMessage>),
    /// The connection was lost, and the client may resume.
    Detached,
    /// The connection is closing its stream, after which the session ends.
    Ending,
    /// The session has ended.
    Ended,
    /// The session has moved to another node.
    Moved,
}

/// Stanzas that the account's actor delivers to the session.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct DeliverStanzas(pub(crate) Vec<SessionDelivery>);

/// A request from the account's actor to close the session.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct CloseSession(pub(crate) SessionCloseReason);

/// Tells the session that no more stanzas will arrive, because the account's actor has dropped its
/// `SessionDeliveryHandle`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct SessionHandleDropped;

// === impl SessionActor ===

impl SessionActor {
    /// Starts a session for `connection` on this worker thread. The session at once asks to bind its resource.
    pub fn launch(
        session: SessionId,
        wanted: SessionBindRequest,
        connection: Recipient<SessionToConnectionMessage>,
        budget: Arc<SessionQueueByteLimit>,
        shared: Arc<SessionContext>,
    ) -> Addr<Self> {
        Self::create(|ctx| {
            ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
            let mut actor = Self {
                session: Session::new(session),
                shared,
                budget,
                connection_id: ConnectionId::default(),
                attachment: SessionConnectionState::Connected(connection),
                is_connection_closed: false,
                managed: None,
                gate: InactiveClientFilter::default(),
                catch_up: None,
                undelivered: Vec::new(),
                returned_count: 0,
                retried_confirmations: 0,
                in_flight: None,
                occupant_positions: None,
                unchecked: None,
                app_requests: None,
                paced: None,
                is_logout_reported: false,
                positions: LastDeliveredMessageIds::default(),
                requests: RecentIqRequests::default(),
                recent_messages: None,
                registration: None,
            };
            actor.bind(wanted, ctx);
            actor
        })
    }

    /// Asks the account's actor to bind the resource. If the Bind 2 request also enables stream management, stanzas
    /// are counted from the very first one.
    fn bind(&mut self, wanted: SessionBindRequest, ctx: &mut Context<Self>) {
        let SessionBindRequest {
            account,
            resource,
            enable,
            options: terms,
            connection,
        } = wanted;
        let enabled = enable.map(|enable| self.enable_inline(&enable, &account, ctx));
        let (budget, metrics) = (Arc::clone(&self.budget), Arc::clone(&self.shared.metrics));
        let request = BindRequest {
            account,
            resource,
            session: self.session.id(),
            port: Arc::new(SessionDeliveryHandle::new(ctx.address(), budget, metrics)),
            params: terms,
        };
        let port = Arc::downgrade(&request.port);
        let span = span::child("xmpp.bind");
        let binding = span::in_span(span.as_ref(), || self.shared.homes.bind(request));
        let answered = |answer, act: &mut Self, ctx: &mut _| {
            drop(span);
            act.on_bind_result(answer, enabled, port, ctx);
            if let Some(connection) = connection
                && let Some(key) = act.session.key()
            {
                act.shared
                    .registry
                    .hooks()
                    .report(HookEvent::Login(key, connection));
            }
        };
        ctx.spawn(wrap_future(binding).map(answered));
    }

    fn on_bind_result(
        &mut self,
        answer: Result<BoundResource, BindRefused>,
        enabled: Option<Element>,
        port: Weak<dyn SessionDeliverySink>,
        ctx: &mut Context<Self>,
    ) {
        let answer = answer.map(|BoundResource { jid, archive }| {
            self.session.bind(jid.clone());
            self.register(port);
            let archive = archive.map(|archive| archive.to_element());
            Box::new(SessionBindSuccess {
                jid,
                outcomes: archive.into_iter().chain(enabled).collect(),
            })
        });
        let is_bound = answer.is_ok();
        self.send_to_connection(SessionToConnectionMessage::Bound(answer));
        if !is_bound || matches!(self.attachment, SessionConnectionState::Ended) {
            // The bind failed, or the connection closed while the bind was pending.
            self.finish(Vec::new(), ctx);
        }
    }

    /// Lists the bound session in the node's registry.
    pub(crate) fn register(&mut self, port: Weak<dyn SessionDeliverySink>) {
        let key = self.session.key();
        self.registration = key.map(|key| Box::new(self.shared.registry.insert(key, port)));
    }

    /// Sends a message to the connection, if there is one.
    ///
    /// The connection's mailbox cannot grow without bound. Stanzas are limited by `session.max_outgoing_bytes`.
    /// Replies are limited because the server stops reading from a client that does not read.
    pub(crate) fn send_to_connection(&mut self, message: SessionToConnectionMessage) {
        let SessionConnectionState::Connected(connection) = &self.attachment else {
            return;
        };
        let refused = match connection.try_send(message) {
            Ok(()) => return,
            Err(SendError::Full(message)) => {
                let full = self
                    .shared
                    .metrics
                    .limited
                    .of(SessionLimitLabel::ConnectionQueue);
                full.increment();
                // The mailbox is full. Send through a new clone of the address, to which actix
                // gives one extra slot.
                match connection.clone().try_send(message) {
                    Ok(()) => return,
                    Err(error) => error.into_inner(),
                }
            }
            Err(SendError::Closed(message)) => message,
        };
        // The connection has stopped, so hold these stanzas. The connection will hand back its own
        // unsent stanzas in `ConnectionClosed`; those are older and must go first.
        if let SessionToConnectionMessage::Deliver(batch) = refused {
            self.undelivered.extend(batch);
        }
    }

    /// Sets the `from` of the client's stanzas and submits them to the account's actor.
    fn submit(&mut self, stanzas: Vec<Stanza>, permit: FlowControlPermit, ctx: &mut Context<Self>) {
        if self.session.key().is_none() {
            return;
        }
        self.observe_input(&stanzas);
        let mut stamped = Vec::with_capacity(stanzas.len());
        for stanza in stanzas {
            if let Some(managed) = &mut self.managed {
                if is_iq_response(&stanza) {
                    managed.core.on_iq_response(&stanza);
                } else if managed
                    .room_push
                    .observe(&stanza, |domain| self.shared.homes.has_rooms(domain))
                    && managed.core.max() >= Some(DEFAULT_RESUME_TIMEOUT)
                {
                    let config = self.shared.config.get();
                    managed.core.extend(config.push_resume_timeout_seconds);
                }
            }
            if let Some(outbound) = self.session.stamp(stanza) {
                if outbound.spoofed {
                    self.shared.metrics.spoofed.increment();
                }
                stamped.push(outbound.stanza);
            }
        }
        self.pace(stamped, permit, ctx);
    }

    /// Passes the client's stanzas to the account's actor. If its mailbox is full, the stanzas bounce with an error.
    ///
    /// IQ responses are retried instead, because the requester would otherwise never get a response (RFC 6120 §8.2.3).
    pub(crate) fn submit_to_home(
        &mut self,
        mut stanzas: Vec<Stanza>,
        permit: FlowControlPermit,
        ctx: &mut Context<Self>,
    ) {
        let Some(key) = self.session.key() else {
            return;
        };
        self.open_app_requests(&mut stanzas, ctx);
        let spare = stanzas.iter().any(is_iq_response).then(|| permit.clone());
        let Err(refused) = self.shared.homes.submit(&key, stanzas, permit) else {
            return;
        };
        let metrics = &self.shared.metrics;
        let limited = metrics.limited.of(SessionLimitLabel::HomeQueue);
        limited.add(refused.0.len() as u64);
        let (answers, refused): (Vec<_>, Vec<_>) = refused.0.into_iter().partition(is_iq_response);
        if let (Some(permit), false) = (spare, answers.is_empty()) {
            ctx.run_later(RETRY_INTERVAL, move |act, ctx| {
                act.submit_to_home(answers, permit, ctx);
            });
        }
        let busy = StanzaError::new(Condition::ResourceConstraint);
        let answered = |stanza: &Stanza| {
            let reply = stanza.error_reply(&busy)?;
            self.shared
                .registry
                .traces()
                .record_refusal(stanza, &busy, &self.shared.clock);
            metrics
                .shared
                .count_error_reply(stanza.kind, busy.condition);
            Some(SessionDelivery::from(reply))
        };
        let replies = refused.iter().filter_map(answered).collect();
        self.send_own_replies(replies, ctx);
    }

    /// Sends replies that the session generated itself.
    fn send_own_replies(&mut self, mut replies: Vec<SessionDelivery>, ctx: &mut Context<Self>) {
        Self::take_probe_answers(&mut replies, ctx);
        self.observe_output(&replies);
        self.close_requests(&replies);
        if self.reserve_for_replies(&replies, ctx) {
            self.deliver(replies, ctx);
        }
    }

    /// Counts the session's own replies against `session.max_outgoing_bytes`. Ends the session if they do not fit.
    pub(crate) fn reserve_for_replies(
        &mut self,
        replies: &[SessionDelivery],
        ctx: &mut Context<Self>,
    ) -> bool {
        let fits = self.budget.try_reserve(total_bytes(replies));
        if !fits {
            let limited = &self.shared.metrics.limited;
            limited.of(SessionLimitLabel::OutgoingBytes).increment();
            self.end(
                SessionToConnectionMessage::Close(SessionCloseReason::SlowConsumer),
                ctx,
            );
        }
        fits
    }

    /// Handles a nonza or a rejected stanza.
    fn handle_input(&mut self, what: NonzaOrRejectedStanza, ctx: &mut Context<Self>) {
        match what {
            NonzaOrRejectedStanza::Nonza(element) => match ClientState::parse(&element) {
                Some(state) => {
                    // Report a change of the client's state (XEP-0352) to the account's actor.
                    // Report a repeated `<active/>` too, because it shows user activity.
                    let is_news = state != self.gate.state() || state == ClientState::Active;
                    let waited = self.gate.indicate(state);
                    self.update_ack_timeout(ctx);
                    self.send(waited, ctx);
                    if is_news {
                        self.report_client_state(ctx);
                    }
                }
                None => self.nonza(&element, ctx),
            },
            NonzaOrRejectedStanza::Fault(reply) => {
                self.count_fault();
                if let Some(reply) = reply {
                    self.send_own_replies(vec![SessionDelivery::from(*reply)], ctx);
                }
            }
        }
    }

    /// Takes stanzas that the account's actor has routed to this session, and sends them to the
    /// client. If the client is disconnected, they are queued, within `session.max_detached_bytes`.
    pub(crate) fn accept_deliveries(
        &mut self,
        mut batch: Vec<SessionDelivery>,
        ctx: &mut Context<Self>,
    ) {
        let probes = Self::take_probe_answers(&mut batch, ctx);
        if probes > 0 {
            self.budget.release(probes);
        }
        self.drop_duplicates(&mut batch, ctx);
        self.observe_output(&batch);
        self.close_requests(&batch);
        if self.is_in_transit() {
            return self.undelivered.extend(batch);
        }
        if self.reserve_detached_bytes(&batch) {
            let batch = self.defer(batch, ctx);
            self.deliver(batch, ctx);
            self.release_waiting(ctx);
        } else {
            self.undelivered.extend(batch);
            self.end_detached(DetachedSessionEndReason::Full, ctx);
        }
    }

    /// Sends stanzas to the client, holding back unimportant ones while it is inactive (XEP-0352).
    pub(crate) fn deliver(&mut self, batch: Vec<SessionDelivery>, ctx: &mut Context<Self>) {
        if self.gate.is_open() {
            return self.send(batch, ctx);
        }
        let shared = &self.shared;
        let passed = self.gate.deliver(batch, &shared.config.get().client_state);
        shared.client_state.record_output(&passed);
        self.budget.release(passed.replaced_bytes);
        self.release_detached_bytes(passed.replaced_bytes);
        self.send(passed.send, ctx);
    }

    /// Marks the client as active, and sends the stanzas that were held back while it was inactive. Every new
    /// connection starts as active (XEP-0352 §5.2).
    pub(crate) fn open_gate(&mut self, ctx: &mut Context<Self>) {
        let waited = self.gate.open();
        self.update_ack_timeout(ctx);
        self.send(waited, ctx);
    }

    pub(crate) fn send(&mut self, batch: Vec<SessionDelivery>, ctx: &mut Context<Self>) {
        if batch.is_empty() {
            return;
        }
        match (&self.attachment, &self.managed) {
            (SessionConnectionState::Ending | SessionConnectionState::Ended, _) => {
                self.undelivered.extend(batch);
            }
            (SessionConnectionState::Moved, _) => {
                let session = self.session.id().0;
                tracing::error!(
                    session,
                    count = batch.len(),
                    "stanzas arrived for a session that has already moved to another node; they are dropped"
                );
            }
            (_, Some(_)) => self.send_and_retain(batch, ctx),
            (_, None) => self.send_to_connection(SessionToConnectionMessage::Deliver(batch)),
        }
    }

    /// Tells the account's actor that the client has received these stored messages. Retries if its mailbox is full.
    pub(crate) fn confirm(&mut self, rows: Vec<StoredMessageId>, ctx: &mut Context<Self>) {
        let Some(key) = self.session.key() else {
            return;
        };
        self.observe_confirmation(&key.jid, &rows);
        if let Err(busy) = self.shared.homes.confirmed(&key, rows) {
            let limited = self.shared.metrics.limited.of(SessionLimitLabel::HomeQueue);
            limited.increment();
            self.retried_confirmations += 1;
            ctx.run_later(RETRY_INTERVAL, move |act, ctx| {
                act.retried_confirmations -= 1;
                act.confirm(busy.0, ctx);
            });
        }
    }
}

/// Total size of the stanzas, as counted against `session.max_outgoing_bytes`.
pub(crate) fn total_bytes(batch: &[SessionDelivery]) -> usize {
    batch.iter().map(|delivery| delivery.stanza.size()).sum()
}

/// Whether the stanza is an IQ response.
fn is_iq_response(stanza: &Stanza) -> bool {
    matches!(stanza.kind, StanzaType::Iq(kind) if !kind.is_request())
}

impl Actor for SessionActor {
    type Context = Context<Self>;
}
