//! Sends stanzas that the client must acknowledge, with the requests for those acknowledgements.

use rookery_delivery::SessionDelivery;
use rookery_stanza::{StreamCondition, StreamError};

use super::SessionActixContext;
use crate::actor::{SessionActor, SessionConnectionState};
use crate::link::SessionToConnectionMessage;
use crate::stream_management::{DetachedSessionEndReason, SmServerElement};

impl SessionActor {
    /// Sends stanzas, and keeps them until the client acknowledges them. Without a connection, only queues them.
    pub(crate) fn send_and_retain(
        &mut self,
        batch: Vec<SessionDelivery>,
        ctx: &mut SessionActixContext,
    ) {
        let Some(managed) = &mut self.managed else {
            return;
        };
        let now = self.shared.clock.unix_millis();
        let has_room = managed.core.has_room(&batch);
        let (before, _) = managed.core.unacknowledged_size();
        for delivery in &batch {
            managed.core.sent(delivery, now);
        }
        let metrics = &self.shared.stream_management;
        metrics.unacknowledged_changed(before, before + batch.len());
        match self.attachment {
            SessionConnectionState::Detached if has_room => self.report_queued_messages(batch, ctx),
            SessionConnectionState::Detached => {
                self.end_detached(DetachedSessionEndReason::Full, ctx);
            }
            _ if has_room => self.send_retained(batch, ctx),
            _ => self.end_for_queue_limit(ctx),
        }
    }

    /// Ends a session whose client has too many unacknowledged stanzas. They are then rerouted. The
    /// session cannot just drop some of them, because the client's and the server's XEP-0198 counts
    /// would then disagree on resumption.
    fn end_for_queue_limit(&mut self, ctx: &mut SessionActixContext) {
        self.shared.stream_management.queue_limit.increment();
        let error = StreamError::new(StreamCondition::PolicyViolation)
            .with_text("too many stanzas sent to this client are unacknowledged");
        self.end(SessionToConnectionMessage::Fail(Box::new(error)), ctx);
    }

    /// Sends stanzas that are already in the unacknowledged queue, followed by `<r/>` if one is due.
    pub(crate) fn send_retained(
        &mut self,
        mut batch: Vec<SessionDelivery>,
        ctx: &mut SessionActixContext,
    ) {
        while let Some(managed) = &mut self.managed
            && let Some(at) = managed.core.next_progress_request(&batch)
        {
            let first = batch.drain(..at).collect();
            self.send_to_connection(SessionToConnectionMessage::DeliverRetained(first));
            self.reply(&SmServerElement::AckRequest);
        }
        let now = self.shared.clock.now();
        let managed = self.managed.as_mut();
        let request = managed.and_then(|managed| managed.core.flushed(now));
        if !batch.is_empty() {
            self.send_to_connection(SessionToConnectionMessage::DeliverRetained(batch));
        }
        if let Some(request) = request {
            self.reply(&request);
            self.set_timer(ctx);
        }
    }
}
