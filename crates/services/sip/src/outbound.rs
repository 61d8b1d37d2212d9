//! Queues XMPP users' messages, and sends them as SIP MESSAGE requests.
//!
//! Each recipient has one request in progress at a time (RFC 3428 §8), which also keeps the messages in order. A message
//! keeps its flow-control permit until the response, so its sender gets no acknowledgement (XEP-0198) before that.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_delivery::{RejectedStanza, ServiceStanza, UnreachableReason};
use rookery_stanza::{BareJid, Stanza, StanzaError, ns};

use crate::context::SipGatewayContext;
use crate::metrics::SipRefusalReason;
use crate::transport::SipProxy;
use crate::{pager, status};

/// One recipient's queue may hold at most `sip.max_queued_messages` divided by this number, so that
/// one recipient cannot block all others.
const RECIPIENT_SHARE: usize = 10;

/// The messages that wait to be sent, by recipient. Each queue has a task that empties it.
#[derive(Debug, Default)]
pub(crate) struct SipSendQueues {
    state: Mutex<SipSendQueuesState>,
}

#[derive(Debug, Default)]
struct SipSendQueuesState {
    queues: HashMap<BareJid, RecipientQueue>,
    len: usize,
}

#[derive(Debug, Default)]
struct RecipientQueue {
    /// The message that is being sent as a SIP MESSAGE request and awaits the response.
    sent: Option<ServiceStanza>,
    waiting: VecDeque<ServiceStanza>,
}

// === impl SipSendQueues ===

impl SipSendQueues {
    pub(crate) fn len(&self) -> usize {
        self.state.lock().len
    }

    /// Removes and returns the unsent messages that have waited too long. The caller bounces them.
    pub(crate) fn take_overdue(&self) -> Vec<ServiceStanza> {
        let state = &mut *self.state.lock();
        let overdue = state.queues.values_mut().flat_map(|queue| {
            ServiceStanza::take_overdue(&mut queue.waiting, queue.sent.iter_mut())
        });
        let overdue: Vec<_> = overdue.collect();
        state.len -= overdue.len();
        overdue
    }

    /// Removes all messages, including those that await a response, for the caller to bounce.
    pub(crate) fn take_all(&self) -> Vec<ServiceStanza> {
        let queues = std::mem::take(&mut *self.state.lock()).queues.into_values();
        queues
            .flat_map(|it| it.sent.into_iter().chain(it.waiting))
            .collect()
    }

    /// Marks the next queued message for `recipient` as in progress, and returns it. If there is
    /// none, removes the recipient's queue.
    fn start_next(&self, recipient: &BareJid) -> Option<Stanza> {
        let queues = &mut self.state.lock().queues;
        let queue = queues.get_mut(recipient)?;
        queue.sent = queue.waiting.pop_front();
        let next = queue.sent.as_ref().map(|it| it.stanza.clone());
        if next.is_none() {
            queues.remove(recipient);
        }
        next
    }

    /// Removes and returns the message that is being sent to `recipient`; `None` if it has already
    /// been bounced.
    fn finish(&self, recipient: &BareJid) -> Option<ServiceStanza> {
        let mut state = self.state.lock();
        let sent = state.queues.get_mut(recipient)?.sent.take()?;
        state.len -= 1;
        Some(sent)
    }
}

/// Queues a message for a SIP user.
pub(crate) fn enqueue(
    context: &Arc<SipGatewayContext>,
    recipient: BareJid,
    message: ServiceStanza,
) -> Result<(), Box<RejectedStanza>> {
    let limit = context.config.max_queued_messages;
    let state = &mut *context.outbound.state.lock();
    let has_room = state.len < limit
        && if let Some(queue) = state.queues.get(&recipient) {
            queue.waiting.len() < limit.div_ceil(RECIPIENT_SHARE)
        } else {
            let task = send_queue(Arc::clone(context), recipient.clone());
            context.tasks.spawn("MESSAGE", task).is_ok()
        };
    if !has_room {
        context.metrics.count_refusal(SipRefusalReason::QueueFull);
        return Err(Box::new(RejectedStanza {
            service_stanza: message,
            why: UnreachableReason::QueueFull,
        }));
    }
    state
        .queues
        .entry(recipient)
        .or_default()
        .waiting
        .push_back(message);
    state.len += 1;
    Ok(())
}

async fn send_queue(context: Arc<SipGatewayContext>, recipient: BareJid) {
    while let Some(message) = context.outbound.start_next(&recipient) {
        let Some(proxy) = context.proxies.get(recipient.domain()) else {
            return;
        };
        let outcome = send(proxy, &message, context.config.send_resource).await;
        let Some(ServiceStanza { permit, .. }) = context.outbound.finish(&recipient) else {
            return;
        };
        context.router.written(message.kind);
        if let Some(bounce) = outcome.err().and_then(|error| message.error_reply(&error)) {
            context.route(bounce, None, permit).await;
        }
    }
}

/// Sends a message as a SIP MESSAGE request. If the recipient refuses its body format (plain text
/// or CPIM), retries in the other format.
async fn send(proxy: &SipProxy, message: &Stanza, send_resource: bool) -> Result<(), StanzaError> {
    let attempt = async |format| {
        let request =
            pager::to_request(message, format, send_resource).map_err(status::unmappable_stanza)?;
        Ok::<_, StanzaError>(proxy.send(request).await)
    };
    let mut response = attempt(proxy.config.format).await?;
    let fallback = pager::fallback_format(proxy.config.format, &response);
    if let Some(format) = fallback.filter(|_| !message.has("e2e", ns::E2E)) {
        response = attempt(format).await?;
    }
    if response.is_success() {
        Ok(())
    } else {
        Err(status::to_stanza_error(&response))
    }
}
