//! Stream management (XEP-0198) for the sending half of an s2s stream: enabling, resuming and the peer's acks.

use std::sync::Arc;

use rookery_stanza::ns;
use rookery_xml::escape_attribute;

use super::StreamSendHalf;
use crate::inbound::StreamReceiveHalf;
use crate::link::{RemoteServerQueue, S2sResumptionState};
use crate::socket::BufferedTlsSocket;
use crate::stream::S2sStream;

impl StreamSendHalf {
    /// On an outbound stream: resumes the previous stream, or enables stream management.
    pub(crate) fn begin(
        &mut self,
        stream: &S2sStream,
        inbound: &mut StreamReceiveHalf,
        socket: &mut BufferedTlsSocket,
    ) {
        let previous = self.link(|link| {
            (link.needs_resume, link.is_bidirectional) = (false, stream.is_bidirectional());
            link.resumable.take()
        });
        if !stream.supports_stream_management() {
            self.link(|link| link.attach_stream(None, 0));
        } else if let Some(Some(S2sResumptionState::ByUs {
            id,
            local,
            received,
        })) = previous
        {
            let count = inbound.take_over(&received);
            let namespace = ns::STREAM_MANAGEMENT;
            let mut resume =
                format!("<resume xmlns='{namespace}' h='{count}' previd='").into_bytes();
            escape_attribute(&id, &mut resume);
            resume.extend_from_slice(b"'/>");
            socket.queue_write(&resume);
            let received = Arc::clone(&inbound.received);
            self.link(|link| {
                link.resumable = Some(S2sResumptionState::ByUs {
                    id,
                    local,
                    received,
                });
            });
            self.is_resuming = true;
            self.response_pending_since = Some(self.context.clock.now());
        } else {
            self.enable(socket);
        }
    }

    fn enable(&mut self, socket: &mut BufferedTlsSocket) {
        let namespace = ns::STREAM_MANAGEMENT;
        socket.queue_write(format!("<enable xmlns='{namespace}' resume='true'/>").as_bytes());
        (self.is_resuming, self.is_enabling) = (false, true);
        self.response_pending_since = Some(self.context.clock.now());
    }

    /// Handles `<enabled/>`.
    pub(crate) fn handle_enabled(&mut self, id: Option<String>, inbound: &mut StreamReceiveHalf) {
        if std::mem::take(&mut self.is_enabling) {
            let received = inbound.restart_counting();
            (self.has_stream_management, self.response_pending_since) = (true, None);
            let local = self.request.local.clone();
            let resumable = id.map(|id| S2sResumptionState::ByUs {
                id,
                local,
                received,
            });
            self.link(|link| link.attach_stream(resumable, 0));
        }
    }

    /// Handles `<enable/>` on a bidirectional stream that the peer opened. From now on the peer
    /// acknowledges our stanzas. Stanzas sent before this get no ack, so they count as delivered.
    pub(crate) fn handle_peer_enable(&mut self, id: Option<&str>) {
        let through = self
            .link(RemoteServerQueue::mark_all_delivered)
            .unwrap_or_default();
        self.mark_delivered(&through);
        self.has_stream_management = true;
        let resumable = id.map(|id| S2sResumptionState::ByThem(id.to_owned()));
        self.link(|link| link.attach_stream(resumable, 0));
    }

    /// Continues on a resumed stream: drops the `count` stanzas that the peer has handled, and resends the rest.
    pub(crate) fn handle_resumed(&mut self, count: u32) {
        (
            self.is_resuming,
            self.has_stream_management,
            self.response_pending_since,
        ) = (false, true, None);
        self.handle_ack(count);
        self.link(RemoteServerQueue::send_again);
    }

    /// Handles `<failed/>` in response to `<resume/>` or `<enable/>`.
    pub(crate) fn handle_failed(&mut self, count: Option<u32>, socket: &mut BufferedTlsSocket) {
        if let Some(count) = count.filter(|_| self.is_resuming) {
            self.handle_ack(count);
        }
        if self.is_resuming {
            self.enable(socket);
        } else if std::mem::take(&mut self.is_enabling) {
            self.response_pending_since = None;
            self.link(|link| link.attach_stream(None, 0));
        }
    }

    /// Starts to send on a bidirectional stream that the peer opened or resumed. `read` is the
    /// number of our stanzas that the peer has already handled on it.
    pub(crate) fn start_on_inbound_stream(&mut self, inbound: &StreamReceiveHalf, read: u32) {
        let id = inbound.resumable();
        let same = |link: &mut RemoteServerQueue| match &link.resumable {
            Some(S2sResumptionState::ByThem(before)) => id == Some(before),
            _ => false,
        };
        if self.link(same) == Some(true) {
            return self.handle_resumed(read);
        }
        let resumable = id.map(|id| S2sResumptionState::ByThem(id.to_owned()));
        self.has_stream_management = inbound.has_stream_management;
        self.link(|link| link.attach_stream(resumable, read));
    }

    /// Applies an ack; false if `count` exceeds the number written.
    pub(crate) fn handle_ack(&mut self, count: u32) -> bool {
        let acknowledged = self.link(|link| (link.acknowledge(count), link.has_unacknowledged()));
        let (through, has_unread) = acknowledged.unwrap_or_default();
        let Some(through) = through else {
            return false;
        };
        if !has_unread {
            self.response_pending_since = None;
        } else if !through.is_empty() {
            // The peer has acknowledged some stanzas, so restart the ack timeout for the remaining ones.
            self.response_pending_since = Some(self.context.clock.now());
        }
        self.mark_delivered(&through);
        true
    }
}
