//! Answers SIP users' requests, on the cluster node that handles their domain.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use rookery_cpim::{SipMappingError, uri_to_jid};
use rookery_delivery::{HandledStanzaNotifier, NodeId, SenderCredit, StanzaAndByteCount};
use rookery_stanza::{BareJid, Jid, Stanza, StanzaError, ns};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::context::SipGatewayContext;
use crate::home::SipDomainActorInput;
use crate::message::{SipHeaders, SipMethod, SipRequest, SipResponse};
use crate::metrics::SipRefusalReason;
use crate::order::MessageSequenceGuard;
use crate::{pager, status};

/// How long a SIP request is retried while its domain moves to another cluster node. This is longer
/// than it takes to declare a frozen node dead, and shorter than the SIP sender's timeout of 32 s
/// (RFC 3261 §17.1.2.2).
const ANSWER_TIMEOUT: Duration = Duration::from_secs(25);

/// How long to wait for the response to a request that was forwarded to another node. After that,
/// the gateway checks again which node handles the SIP domain.
const RELAY_TIMEOUT: Duration = Duration::from_secs(5);

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Tracks the messages from SIP users that are being delivered, and records any stanza error that
/// comes back, so that the SIP response can report it.
#[derive(Debug, Default)]
pub(crate) struct InFlightSipMessages(Mutex<HashMap<InFlightSipMessageKey, InFlightSipMessage>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct InFlightSipMessageKey {
    sip_user: BareJid,
    xmpp_user: BareJid,
    id: Arc<str>,
}

#[derive(Debug, Default)]
struct InFlightSipMessage {
    /// How many SIP requests wait for this message's outcome. More than 1 if the request was
    /// duplicated.
    requests: usize,
    error: Option<StanzaError>,
}

/// Keeps a message's entry in [`InFlightSipMessages`] while a SIP request waits for its outcome.
struct InFlightSipMessageGuard<'a> {
    bounces: &'a InFlightSipMessages,
    key: InFlightSipMessageKey,
}

// === impl InFlightSipMessages ===

impl InFlightSipMessages {
    /// Records the stanza error with which a SIP user's message has bounced. Ignores the error if
    /// the SIP request has already been answered.
    pub(crate) fn record(&self, bounce: &Stanza) {
        let (Some(to), Some(from), Some(id)) = (&bounce.to, &bounce.from, &bounce.id) else {
            return;
        };
        let key = InFlightSipMessageKey {
            sip_user: to.bare(),
            xmpp_user: from.bare(),
            id: Arc::clone(id),
        };
        let error = bounce.child("error", ns::CLIENT).ok().flatten();
        if let Some(awaited) = self.0.lock().get_mut(&key) {
            awaited.error = error.as_ref().map(StanzaError::parse);
        }
    }

    fn watch(&self, key: InFlightSipMessageKey) -> InFlightSipMessageGuard<'_> {
        self.0.lock().entry(key.clone()).or_default().requests += 1;
        InFlightSipMessageGuard { bounces: self, key }
    }
}

impl InFlightSipMessageGuard<'_> {
    fn error(&self) -> Option<StanzaError> {
        self.bounces.0.lock().get(&self.key)?.error.clone()
    }
}

impl Drop for InFlightSipMessageGuard<'_> {
    fn drop(&mut self) {
        let mut all = self.bounces.0.lock();
        if let Some(awaited) = all.get_mut(&self.key) {
            awaited.requests -= 1;
            if awaited.requests == 0 {
                all.remove(&self.key);
            }
        }
    }
}

/// Answers a request from a user of `domain`, on this node or by relaying it to another.
///
/// Retries are safe: a message has an id for deduplication, and a SUBSCRIBE or NOTIFY is idempotent.
pub(crate) async fn answer(
    context: &Arc<SipGatewayContext>,
    domain: &BareJid,
    request: &SipRequest,
    mut order: MessageSequenceGuard,
) -> SipResponse {
    let answered = timeout(ANSWER_TIMEOUT, async {
        order.wait().await;
        loop {
            let response = match context.other_home(domain) {
                Some(node) => relay(context, node, domain, request).await,
                None => answer_here(context, domain, request, &mut order).await,
            };
            match response {
                None if !context.homes.is_stopping() => sleep(RETRY_INTERVAL).await,
                response => return response,
            }
        }
    });
    answered.await.ok().flatten().unwrap_or_else(|| {
        context.metrics.count_refusal(SipRefusalReason::Overload);
        SipResponse::new(503)
    })
}

/// Forwards a SIP request to another cluster node, and returns that node's response. `None` if the
/// caller must try again.
async fn relay(
    context: &SipGatewayContext,
    node: NodeId,
    domain: &BareJid,
    request: &SipRequest,
) -> Option<SipResponse> {
    let nodes = context.nodes.as_ref()?;
    let call = nodes.call_service(node, domain.as_str(), request.encode_to_vec().into());
    SipResponse::decode(timeout(RELAY_TIMEOUT, call).await.ok()??).ok()
}

/// Answers a request on this node. `None` if the caller must try again, because the domain has moved or its actor is
/// overloaded.
pub(crate) async fn answer_here(
    context: &Arc<SipGatewayContext>,
    domain: &BareJid,
    request: &SipRequest,
    order: &mut MessageSequenceGuard,
) -> Option<SipResponse> {
    if context.other_home(domain).is_some() || context.homes.is_stopping() {
        return None;
    }
    // RFC 3261 §12.2.2: a `To` tag refers to a dialog, and the gateway has no dialogs for messages.
    // Proxies forward such requests without authentication, so the sender could be anyone.
    if request.method() == SipMethod::Message && request.tag("To").is_some() {
        return Some(SipResponse::new(481));
    }
    let (from, to) = match addresses(context, request) {
        Ok(addresses) => addresses,
        Err(response) => return Some(response),
    };
    if request.method() == SipMethod::Message {
        let Some(to) = to else {
            return Some(SipResponse::new(404));
        };
        let response = deliver_message(context, request, from, to, order).await;
        // If another node has taken over the SIP domain meanwhile, a stanza error for this message
        // would have gone to that node. The response may then be wrong, so return `None` to make
        // the caller retry.
        return context.other_home(domain).is_none().then_some(response);
    }
    let (reply, response) = oneshot::channel();
    let event = SipDomainActorInput::Request {
        from: from.bare(),
        to,
        request: request.clone(),
        reply,
    };
    context.send_event(domain, event);
    response.await.ok()
}

/// Returns the JIDs of a SIP request's sender and recipient. There is no recipient if the request names no user of
/// this server's hosts.
///
/// The recipient is a bare JID, because the XMPP resource that the URI names (in its `gr`
/// parameter) may be offline by now.
fn addresses(
    context: &SipGatewayContext,
    request: &SipRequest,
) -> Result<(Jid, Option<BareJid>), SipResponse> {
    let (uri, to) = (uri_to_jid(&request.uri), request.jid("To"));
    // A proxy that retargets a request leaves `To` as it is, so any scheme is allowed there but `sips` (RFC 7247 §8).
    let to_scheme = request
        .header("To")
        .and_then(|it| it.value.split(':').next());
    if uri == Err(SipMappingError::Scheme)
        || to_scheme.is_some_and(|it| it.eq_ignore_ascii_case("sips"))
    {
        return Err(SipResponse::new(416));
    }
    // Prefer the Request-URI, and fall back to the `To` header. Within a SIP dialog, and behind
    // some proxies, the Request-URI holds this server's address instead of the recipient's.
    let uri = uri.ok().filter(|_| request.tag("To").is_none());
    let mut candidates = uri.into_iter().chain(to.ok());
    let to = candidates.find(|jid| context.hosts.contains(jid.domain()));
    Ok((
        request.jid("From").map_err(status::from_sender_error)?,
        to.as_ref().map(Jid::bare),
    ))
}

/// Delivers a MESSAGE request. Answers only once the message is stored, delivered or bounced.
async fn deliver_message(
    context: &SipGatewayContext,
    request: &SipRequest,
    from: Jid,
    to: BareJid,
    order: &mut MessageSequenceGuard,
) -> SipResponse {
    if pager::is_status_report(request) {
        return SipResponse::new(200);
    }
    let sip_user = from.bare();
    let message = match pager::to_message(request, from, &to) {
        Ok(message) => message,
        Err(error) => return status::from_mapping_error(error, pager::ACCEPT),
    };
    let bounce = context.bounces.watch(InFlightSipMessageKey {
        sip_user,
        xmpp_user: to,
        id: message.id.clone().unwrap_or_default(),
    });
    // Attach a flow-control permit to the message, only to learn when the server has stored, delivered or bounced it:
    // `completed` fires when the permit is released. For a bounce, that happens after its error is recorded.
    let (completed, no_load) = (HandledStanzaNotifier::new(), StanzaAndByteCount::default());
    let permit = SenderCredit::new(no_load).take(no_load, context.clock.now().into_std());
    let permit = permit.report_when_settled(&completed, 0..1);
    context
        .route(message, Some(pager::dedup_id(request)), Some(permit))
        .await;
    order.release();
    completed.next().await;
    bounce
        .error()
        .as_ref()
        .map_or_else(|| SipResponse::new(200), status::from_stanza_error)
}
