//! A short session through which an operation acts as a user.
//!
//! Its stanzas take the path of any client's. So other clients get their pushes and carbons, limits and block lists
//! apply, and the account may be on any node. The session sends no presence, so contacts do not see it.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_delivery::{
    AccountActors, BatchRejectReason, BindParams, BindRequest, HandledStanzaNotifier,
    RejectedBatch, SenderCredit, SenderKind, SessionCloseReason, SessionDelivery,
    SessionDeliverySink, SessionId, SessionKey, StanzaAdmission, StanzaAndByteCount,
};
use rookery_stanza::{
    BareJid, Condition, IqType, PresenceType, Stanza, StanzaError, StanzaType, ns,
};
use rookery_xml::Element;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::error::{AdminError, AdminResult};
use crate::sender_queue::SenderQueues;
use crate::services::AdminServices;

/// How long a stanza may take to be stored or answered.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request waits for its turn on an overloaded node.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum bytes that the session receives. Further stanzas are refused.
const MAX_RECEIVED_BYTES: usize = 4 << 20;
/// Pause before another attempt to unbind, while the account's mailbox is full.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The id of the session's own IQ requests.
const REQUEST_ID: &str = "administration";
const TIMED_OUT: &str = "no answer came in time; the stanza may still take effect";

const ONE_STANZA: StanzaAndByteCount = StanzaAndByteCount {
    stanzas: 1,
    bytes: 1,
};

/// Collects the stanzas for the session.
#[derive(Debug, Default)]
struct SessionInbox {
    received: Mutex<Vec<SessionDelivery>>,
    changed: Notify,
}

struct UserSession<'a> {
    homes: &'a dyn AccountActors,
    key: SessionKey,
    inbox: Arc<SessionInbox>,
}

impl AdminServices {
    /// Waits until the node has room for stanzas that an operation sends for `host`.
    pub(crate) async fn admit(&self, host: &str) -> AdminResult<Arc<SenderCredit>> {
        let admission = StanzaAdmission::of(&self.node()?.metrics);
        let credit = admission.credit(SenderKind::Api, ("", host), ONE_STANZA);
        let turn = poll_fn(|cx| {
            if credit.request_turn(cx.waker()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        let admitted = timeout(ADMISSION_TIMEOUT, turn).await;
        admitted.map_err(|_| AdminError::Busy {
            reason: "the node has more stanzas than it can finish; try again".to_owned(),
        })?;
        Ok(credit)
    }

    /// Routes a stanza from an address at `domain` without a session, and waits until it is settled.
    pub(crate) async fn send_without_session(
        &self,
        domain: &str,
        stanza: Stanza,
    ) -> AdminResult<()> {
        let (router, credit) = (self.router()?, self.admit(domain).await?);
        let settled = HandledStanzaNotifier::new();
        let permit = credit.take(ONE_STANZA, self.clock.now().into_std());
        let sent = async {
            router
                .submit(stanza, permit.report_when_settled(&settled, 0..1))
                .await;
            settled.next().await;
        };
        timeout(TIMEOUT, sent)
            .await
            .map_err(|_| AdminError::failed(TIMED_OUT))
    }

    /// Sends stanzas as an account, one after the other. Waits until each is stored or delivered, and each request is
    /// answered. Returns what the session has received. A message keeps a `from` that is an address of the account.
    pub(crate) async fn send_as(
        &self,
        account: &BareJid,
        mut stanzas: Vec<Stanza>,
    ) -> AdminResult<Vec<Stanza>> {
        let homes = &*self.node()?.homes;
        self.host(account.domain())?;
        let _turn = SenderQueues::of(&self.node()?.metrics)
            .turn(account)
            .await?;
        self.accounts.provision(account).await?;
        let credit = self.admit(account.domain()).await?;
        self.check_account(account).await?;
        let needs_ping = !stanzas.last().is_some_and(Stanza::is_request);
        if needs_ping {
            // Errors that are on their way arrive before the answer to this request.
            stanzas.push(
                Stanza::iq(IqType::Get, REQUEST_ID).with_payload(Element::new("ping", ns::PING)),
            );
        }
        let session = UserSession::bind(homes, account).await?;
        let sent = timeout(TIMEOUT, session.send_all(stanzas, &credit, self)).await;
        let mut received = session.unbind().await;
        sent.map_err(|_| AdminError::failed(TIMED_OUT))??;
        received.retain(|it| !(needs_ping && it.id.as_deref() == Some(REQUEST_ID)));
        Ok(received)
    }

    /// Sends an IQ request from an account to itself, and returns the payload of the result.
    pub(crate) async fn ask_as(
        &self,
        account: &BareJid,
        kind: IqType,
        payload: Element,
    ) -> AdminResult<Option<Element>> {
        let request = Stanza::iq(kind, REQUEST_ID).with_payload(payload);
        let received = self.send_as(account, vec![request.clone()]).await?;
        check_no_error(&received)?;
        let result = received.iter().find(|it| is_answer(it, &request));
        Ok(result.and_then(|it| it.children().ok()?.pop()))
    }
}

/// Fails with the first error among the stanzas.
pub(crate) fn check_no_error(stanzas: &[Stanza]) -> AdminResult<()> {
    let mut errors = stanzas.iter().filter(|it| it.is_error());
    let error = errors.find_map(|it| it.child("error", ns::CLIENT).ok()?);
    error.map_or(Ok(()), |error| Err(StanzaError::parse(&error).into()))
}

/// Generates a stanza id or a session id.
pub(crate) fn random_id() -> AdminResult<u64> {
    getrandom::u64()
        .map_err(|error| AdminError::failed(format!("no random bytes are available: {error}")))
}

fn is_answer(stanza: &Stanza, request: &Stanza) -> bool {
    stanza.kind.is_response() && stanza.id == request.id
}

impl<'a> UserSession<'a> {
    async fn bind(homes: &'a dyn AccountActors, account: &BareJid) -> AdminResult<Self> {
        let (id, inbox) = (SessionId(random_id()?), Arc::new(SessionInbox::default()));
        let request = BindRequest {
            account: account.clone(),
            resource: None,
            session: id,
            port: inbox.clone(),
            params: BindParams::default(),
        };
        let bound = homes.bind(request).await.map_err(|refused| {
            let reason = format!(
                "cannot open a session for the account, which may have too many: {refused}"
            );
            match refused.0.condition {
                Condition::ResourceConstraint => AdminError::Busy { reason },
                _ => AdminError::failed(reason),
            }
        })?;
        Ok(Self {
            homes,
            key: SessionKey { jid: bound.jid, id },
            inbox,
        })
    }

    async fn send_all(
        &self,
        stanzas: Vec<Stanza>,
        credit: &Arc<SenderCredit>,
        services: &AdminServices,
    ) -> AdminResult<()> {
        for mut stanza in stanzas {
            stanza.from = Some(match stanza.kind {
                // Subscription stanzas are from the bare JID (RFC 6121 §3).
                StanzaType::Presence(
                    PresenceType::Subscribe
                    | PresenceType::Subscribed
                    | PresenceType::Unsubscribe
                    | PresenceType::Unsubscribed,
                ) => self.key.jid.bare().into(),
                StanzaType::Message(_) => {
                    stanza.from.take().unwrap_or_else(|| self.key.jid.clone())
                }
                _ => self.key.jid.clone(),
            });
            let settled = HandledStanzaNotifier::new();
            let permit = credit.take(ONE_STANZA, services.clock.now().into_std());
            let permit = permit.report_when_settled(&settled, 0..1);
            let submitted = self.homes.submit(&self.key, vec![stanza.clone()], permit);
            submitted.map_err(|_| AdminError::failed("the server is busy; try again"))?;
            settled.next().await;
            while stanza.is_request() && !self.inbox.has_answer(&stanza) {
                self.inbox.changed.notified().await;
            }
        }
        Ok(())
    }

    /// Ends the session, and returns what it has received. Requests and stored messages go back to the account.
    async fn unbind(self) -> Vec<Stanza> {
        let received = std::mem::take(&mut *self.inbox.received.lock());
        let is_for_a_client =
            |it: &SessionDelivery| it.recovery.row().is_some() || it.stanza.is_request();
        let stanzas = received
            .iter()
            .filter(|it| it.stanza.is_error() || !is_for_a_client(it));
        let stanzas = stanzas.map(|it| it.stanza.clone()).collect();
        let mut undelivered = received.into_iter().filter(is_for_a_client).collect();
        let unbound = async {
            while let Err(busy) = self.homes.unbind(&self.key, undelivered) {
                undelivered = busy.0;
                sleep(RETRY_INTERVAL).await;
            }
        };
        if timeout(TIMEOUT, unbound).await.is_err() {
            tracing::warn!(session = %self.key.jid, "cannot end an administration session: the server is overloaded");
        }
        stanzas
    }
}

impl SessionInbox {
    fn has_answer(&self, request: &Stanza) -> bool {
        self.received
            .lock()
            .iter()
            .any(|it| is_answer(&it.stanza, request))
    }
}

impl SessionDeliverySink for SessionInbox {
    fn deliver(&self, batch: Vec<SessionDelivery>) -> Result<(), RejectedBatch> {
        if self.queued() > MAX_RECEIVED_BYTES {
            return Err(RejectedBatch {
                why: BatchRejectReason::Busy,
                batch,
            });
        }
        self.received.lock().extend(batch);
        self.changed.notify_one();
        Ok(())
    }

    /// Ignored, because the session ends by itself within moments.
    fn close(&self, _: SessionCloseReason) {}

    /// Never called, because the session does not move.
    fn suspended(&self, _: Bytes) {}

    fn queued(&self) -> usize {
        self.received.lock().iter().map(|it| it.stanza.size()).sum()
    }
}
