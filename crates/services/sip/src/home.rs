//! The actor of one SIP domain: stores the domain's presence subscriptions, and sends their SIP
//! requests.

use std::sync::Arc;

use futures_util::FutureExt;
use rookery_delivery::{FullJidBindStatus, RoutedPayload, RoutedStanzas, ServiceStanza};
use rookery_homes::{
    ActorInputOutcome, ServiceOutput, ServiceStateMachine, ServiceUsageState, StoreFuture,
    StoredServiceState,
};
use rookery_stanza::{BareJid, PresenceType, StanzaType};
use rookery_storage::{FencedStoreWriter, StoreError, StoredEntityKind, records};
use tokio::sync::oneshot;

use crate::context::SipGatewayContext;
use crate::message::{SipHeaders, SipRequest, SipResponse};
use crate::metrics::{SipRefusalReason, SipRequestDirection};
use crate::presence::{
    PresenceActions, RECORD_KIND, SipAndXmppUserPair, SipPresenceSubscriptions,
    SipSubscriptionLimits,
};

/// An input other than a stanza for the actor that manages a SIP domain's presence subscriptions.
#[derive(Debug)]
pub(crate) enum SipDomainActorInput {
    /// The periodic timer tick. The first tick on a node also loads the domain's subscriptions.
    Tick,
    /// A SUBSCRIBE or NOTIFY from a SIP user.
    Request {
        from: BareJid,
        /// The XMPP user that the request names, if any.
        to: Option<BareJid>,
        request: SipRequest,
        reply: oneshot::Sender<SipResponse>,
    },
    /// The final response to one of the gateway's requests.
    Response {
        users: SipAndXmppUserPair,
        request: SipRequest,
        response: SipResponse,
    },
    /// The result of a login check: for each presence subscription, whether the subscribing XMPP user still has a
    /// session.
    SessionsChecked(Vec<(SipAndXmppUserPair, bool)>),
}

/// The result of handling one stanza or event: store writes, stanzas and SIP requests, and the SIP
/// response to send once the writes are durable.
#[derive(Default)]
pub(crate) struct SipDomainActorOutput {
    actions: PresenceActions,
    reply: Option<(oneshot::Sender<SipResponse>, SipResponse)>,
}

/// The state of a SIP domain that this node handles.
pub(crate) struct SipDomainState {
    context: Arc<SipGatewayContext>,
    writer: FencedStoreWriter,
    is_stored: bool,
    presence: SipPresenceSubscriptions,
    /// This domain's inbound and outbound subscription counts, as last reported to the metrics
    /// gauge.
    counted: [usize; 2],
}

// === impl SipDomainActorOutput ===

impl ActorInputOutcome for SipDomainActorOutput {
    fn has_writes(&self) -> bool {
        !self.actions.writes.is_empty()
    }

    fn only_appends(&self) -> bool {
        !self.has_writes()
    }

    fn ends_batch(&self) -> bool {
        false
    }

    fn sends(&self) -> bool {
        true
    }
}

// === impl SipDomainState ===

impl SipDomainState {
    fn actions(&self) -> PresenceActions {
        PresenceActions::at(self.context.clock.unix_millis())
    }

    fn update_gauge(&mut self, counts: [usize; 2]) {
        let directions = [SipRequestDirection::In, SipRequestDirection::Out];
        for ((direction, counted), count) in directions.into_iter().zip(self.counted).zip(counts) {
            let change = count.cast_signed() - counted.cast_signed();
            self.context
                .metrics
                .subscriptions
                .of(direction)
                .add(change as i64);
        }
        self.counted = counts;
    }

    fn start_request(&self, users: SipAndXmppUserPair, request: SipRequest) {
        let (context, domain) = (Arc::clone(&self.context), self.writer.entity().clone());
        let task = async move {
            let Some(proxy) = context.proxies.get(&domain) else {
                return;
            };
            let response = proxy.send(request.clone()).await;
            context.send_event(
                &domain,
                SipDomainActorInput::Response {
                    users,
                    request,
                    response,
                },
            );
        };
        // If no task can be started, drop the request. The subscription retries it after a timeout.
        if self.context.tasks.spawn("presence request", task).is_err() {
            self.context
                .metrics
                .count_refusal(SipRefusalReason::Overload);
        }
    }
}

impl ServiceStateMachine for SipDomainState {
    type Service = SipGatewayContext;
    type Event = SipDomainActorInput;
    type Step = SipDomainActorOutput;
    type Written = ();

    const KIND: StoredEntityKind = StoredEntityKind::SipDomain;
    const RECORDS: &'static [&'static str] = &[RECORD_KIND];
    const MAX_QUEUED: usize = 65_536;

    fn open(
        context: Arc<SipGatewayContext>,
        stored: StoredServiceState,
    ) -> StoreFuture<(Self, Vec<SipDomainActorOutput>)> {
        let limits = SipSubscriptionLimits {
            subscriptions: context.config.max_subscriptions,
            subscriptions_per_user: context.config.max_subscriptions_per_user,
            seconds: context.config.subscription_seconds,
        };
        // Wait until this node has restored its XMPP sessions. Otherwise the presence probes for
        // stored SIP subscribers would report their XMPP contacts as offline.
        let sessions_restored = context.router.sessions_restored();
        let is_stored = stored.state.is_some();
        let records = stored.state.unwrap_or_default().data;
        let presence = SipPresenceSubscriptions::restore(limits, &records).map(|presence| Self {
            context,
            writer: stored.handle,
            is_stored,
            presence,
            counted: [0; 2],
        });
        sessions_restored
            .map(|()| Ok((presence?, Vec::new())))
            .boxed()
    }

    fn handle(&mut self, arrived: &ServiceStanza) -> SipDomainActorOutput {
        let mut actions = self.actions();
        self.presence.handle_stanza(&arrived.stanza, &mut actions);
        SipDomainActorOutput {
            actions,
            reply: None,
        }
    }

    fn handle_event(&mut self, event: SipDomainActorInput) -> Vec<SipDomainActorOutput> {
        let (mut actions, mut answer) = (self.actions(), None);
        match event {
            SipDomainActorInput::Tick => self.presence.tick(&mut actions),
            SipDomainActorInput::Request {
                from,
                to,
                request,
                reply,
            } => {
                let users = self.presence.find_users(&from, to.as_ref(), &request);
                let response =
                    match users.filter(|it| self.context.hosts.contains(it.xmpp.domain())) {
                        Some(users) => self.presence.handle_request(&users, &request, &mut actions),
                        None if request.tag("To").is_some() => SipResponse::new(481),
                        None => SipResponse::new(404),
                    };
                answer = Some((reply, response));
            }
            SipDomainActorInput::Response {
                users,
                request,
                response,
            } => {
                self.presence
                    .handle_response(&users, &request, &response, &mut actions);
            }
            SipDomainActorInput::SessionsChecked(results) => {
                for (users, has_session) in results {
                    self.presence
                        .handle_session_check(&users, has_session, &mut actions);
                }
            }
        }
        vec![SipDomainActorOutput {
            actions,
            reply: answer,
        }]
    }

    fn nodes_changed(&mut self, _: &mut ServiceOutput<Self>) {}

    fn write(&mut self, steps: Vec<&mut SipDomainActorOutput>) -> StoreFuture<()> {
        let writes = steps
            .into_iter()
            .flat_map(|it| std::mem::take(&mut it.actions.writes));
        let (writes, writer, is_stored) = (writes.collect(), self.writer.clone(), self.is_stored);
        Box::pin(async move {
            if !is_stored {
                writer.create().await?;
            }
            // No byte quota is needed, because the number of subscriptions is limited.
            writer.update(writes, u64::MAX).await.map(drop)
        })
    }

    fn written(&mut self, _: Vec<&mut SipDomainActorOutput>, (): ()) {
        self.is_stored = true;
    }

    fn perform(
        &mut self,
        step: SipDomainActorOutput,
        cause: Option<&ServiceStanza>,
        output: &mut ServiceOutput<Self>,
    ) {
        let SipDomainActorOutput { actions, reply } = step;
        if let Some((reply, response)) = reply {
            // Ignore a send error: the task that waits for this SIP response may have timed out.
            drop(reply.send(response));
        }
        output
            .stanzas
            .extend(actions.stanzas.into_iter().map(|stanza| RoutedStanzas {
                content: RoutedPayload::One(stanza, None),
                permit: cause.and_then(|it| it.permit.clone()),
            }));
        for (users, request) in actions.requests {
            self.start_request(users, request);
        }
        if !actions.session_checks.is_empty() {
            let checks = actions.session_checks;
            let accounts = checks.iter().map(|users| users.xmpp.to_jid()).collect();
            output.spawn(self.context.router.bind_statuses(accounts).map(|statuses| {
                let have_sessions = statuses
                    .into_iter()
                    .map(|it| it != FullJidBindStatus::Unbound);
                Some(SipDomainActorInput::SessionsChecked(
                    checks.into_iter().zip(have_sessions).collect(),
                ))
            }));
        }
        if actions.is_over_limit {
            self.context
                .metrics
                .count_refusal(SipRefusalReason::Subscriptions);
        }
        self.update_gauge(self.presence.counts());
    }

    /// Handles a presence stanza that cannot be processed because the store is failing. Bounces a subscription request.
    /// Returns any other presence for the caller to queue until the store recovers, because its sender would not resend
    /// it.
    fn refuse(
        _: &SipGatewayContext,
        arrived: ServiceStanza,
        error: &StoreError,
        output: &mut ServiceOutput<Self>,
    ) -> Option<ServiceStanza> {
        if arrived.stanza.kind != StanzaType::Presence(PresenceType::Subscribe) {
            return Some(arrived);
        }
        let bounce = arrived
            .stanza
            .error_reply(&records::to_stanza_error(error))?;
        output.stanzas.push(RoutedStanzas {
            content: RoutedPayload::One(bounce, None),
            permit: arrived.permit,
        });
        None
    }

    fn usage(&self) -> ServiceUsageState {
        ServiceUsageState::InUse
    }
}

impl Drop for SipDomainState {
    fn drop(&mut self) {
        self.update_gauge([0; 2]);
    }
}
