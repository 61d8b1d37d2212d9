//! Client-side stream management (XEP-0198): counts and acknowledges received stanzas, and requests acks.

use bytes::BytesMut;

/// An ack request (XEP-0198 §4).
pub(crate) const ACK_REQUEST: &[u8] = b"<r xmlns='urn:xmpp:sm:3'/>";

/// The request that enables stream management with resumption (XEP-0198 §3).
pub(crate) const ENABLE: &str = "<enable xmlns='urn:xmpp:sm:3' resume='true'/>";

/// A client's XEP-0198 state: its stanza counters, resumption id and unsent acks.
#[derive(Debug, Default)]
pub(crate) struct ClientStreamManagement {
    /// The number of stanzas received from the server, modulo 2^32 (XEP-0198's `h`).
    handled: u32,
    /// Stanzas sent to the server, modulo 2^32.
    pub(crate) sent: u32,
    /// Stanzas that the server has acknowledged, modulo 2^32.
    pub(crate) acknowledged: u32,
    /// The resumption id.
    id: String,
    /// Acknowledgements that have yet to be sent.
    pub(crate) pending_acks: BytesMut,
}

impl ClientStreamManagement {
    /// Creates the state from the server's `<enabled/>`.
    pub(crate) fn of(enabled: &str) -> Self {
        let id = enabled.split_once(" id='").map(|(_, rest)| rest);
        let id = id.or_else(|| Some(enabled.split_once(" id=\"")?.1));
        let end = |id: &str| id.split(['\'', '"']).next().map(str::to_owned);
        Self {
            id: id.and_then(end).unwrap_or_default(),
            ..Self::default()
        }
    }

    pub(crate) fn is_resumable(&self) -> bool {
        !self.id.is_empty()
    }

    /// Builds an ack for all stanzas received so far (XEP-0198 §4).
    pub(crate) fn ack(&self) -> String {
        format!("<a xmlns='urn:xmpp:sm:3' h='{}'/>", self.handled)
    }

    /// Builds the `<resume/>` request for a new connection (XEP-0198 §5).
    pub(crate) fn resume(&self) -> String {
        let (id, handled) = (&self.id, self.handled);
        format!("<resume xmlns='urn:xmpp:sm:3' previd='{id}' h='{handled}'/>")
    }

    /// Builds the stream management state of a resumed stream from the server's `<resumed/>`.
    pub(crate) fn resumed(&self, resumed: &str) -> Self {
        Self {
            acknowledged: handled(resumed.as_bytes()).unwrap_or(self.acknowledged),
            pending_acks: BytesMut::new(),
            id: self.id.clone(),
            ..*self
        }
    }

    /// Handles a received element. Returns true if it is an XEP-0198 ack or ack request, which the caller should skip.
    pub(crate) fn consume_ack(&mut self, element: &[u8]) -> bool {
        if has_name(element, b"<r") {
            let answer = self.ack();
            self.pending_acks.extend_from_slice(answer.as_bytes());
            return true;
        }
        if has_name(element, b"<a") {
            self.acknowledged = handled(element).unwrap_or(self.acknowledged);
            return true;
        }
        if !has_name(element, b"<stream:error") {
            self.handled = self.handled.wrapping_add(1);
        }
        false
    }
}

/// The `h` attribute of an acknowledgement (XEP-0198 §4).
fn handled(acknowledgement: &[u8]) -> Option<u32> {
    let text = str::from_utf8(acknowledgement).ok()?;
    let (_, count) = text.split_once(" h=")?;
    let count = count.get(1..)?.split(['\'', '"']).next()?;
    count.parse().ok()
}

/// Whether the element has the given name. `opening` is `<` followed by that name.
fn has_name(element: &[u8], opening: &[u8]) -> bool {
    let rest = element.strip_prefix(opening);
    rest.is_some_and(|rest| matches!(rest.first(), Some(b' ' | b'/' | b'>')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_is_resumed_by_its_id_and_the_number_of_stanzas_s5() {
        for enabled in [
            "<enabled id='some-id' resume='true'/>",
            "<enabled id=\"some-id\"/>",
        ] {
            let mut management = ClientStreamManagement::of(enabled);
            management.consume_ack(b"<message/>");
            let resume = "<resume xmlns='urn:xmpp:sm:3' previd='some-id' h='1'/>";
            let again = management.resumed("<resumed h='3' previd='some-id'/>");
            assert_eq!((&*again.resume(), again.acknowledged), (resume, 3));
        }
    }

    #[test]
    fn ack_requests_are_answered_with_the_stanza_count_s4() {
        let mut management = ClientStreamManagement::default();
        assert!(!management.consume_ack(b"<message/>"));
        assert!(!management.consume_ack(b"<abc/>"));
        assert!(!management.consume_ack(b"<stream:error/>"));
        assert!(management.consume_ack(b"<a xmlns='urn:xmpp:sm:3' h='7'/>"));
        assert_eq!(management.acknowledged, 7);
        assert!(management.consume_ack(ACK_REQUEST));
        assert_eq!(
            management.pending_acks,
            &b"<a xmlns='urn:xmpp:sm:3' h='2'/>"[..]
        );
    }
}
