//! Piggybacking: authenticates further local domains on an outbound stream (XEP-0220 §2.6).

use rookery_stanza::{Condition, StreamError, ns};
use rookery_xml::Element;

use super::{S2sStream, S2sStreamEffect, addresses};
use crate::dialback::{self, DialbackAddresses, DialbackVerdict};
use crate::pair::DomainPair;

// === impl S2sStream ===

impl S2sStream {
    /// Whether stanzas of this pair may be sent.
    pub(crate) fn may_send_as(&self, local: &str, remote: &str) -> bool {
        // XEP-0288 §2.2: on an inbound bidirectional stream, we may send for each pair the peer authenticated.
        self.accepted_pairs.contains(local, remote)
            || self.is_bidirectional && self.pairs.contains(local, remote)
    }

    /// Sends a dialback key to authenticate one more local domain on this stream (piggybacking).
    /// Returns false if the domain needs a stream of its own instead.
    ///
    /// Only bidirectional streams are shared. With a shared one-way stream, Prosody sends all
    /// replies to the domain that opened the stream, and they are lost if that domain has no DNS
    /// records.
    pub(crate) fn request_piggyback(
        &mut self,
        pair: &DomainPair,
        effects: &mut Vec<S2sStreamEffect>,
    ) -> bool {
        if !self.is_bidirectional || !self.supports_piggybacking || !self.policy.has_dialback() {
            return false;
        }
        if self.pending_dialback.insert(pair.clone()) {
            let DomainPair { local, remote } = pair;
            let key = self.policy.keys.key(remote, local, &self.id());
            let addresses = DialbackAddresses {
                from: local,
                to: self.ascii_peer.as_ref().unwrap_or(remote),
                id: None,
            };
            effects.push(S2sStreamEffect::Send(dialback::write_request(
                "result", addresses, &key,
            )));
        }
        true
    }

    /// Whether a dialback result is outstanding.
    pub(crate) fn is_dialback_pending(&self) -> bool {
        !self.pending_dialback.is_empty()
    }

    /// Disables piggybacking because the peer does not answer. Returns the unanswered pairs.
    pub(crate) fn disable_piggybacking(&mut self) -> Vec<DomainPair> {
        self.supports_piggybacking = false;
        std::mem::take(&mut self.pending_dialback)
            .into_iter()
            .collect()
    }

    /// Handles a dialback result. Unsolicited results are ignored (XEP-0220 §3.1).
    pub(super) fn handle_dialback_response(
        &mut self,
        answer: &Element,
        effects: &mut Vec<S2sStreamEffect>,
    ) -> Result<(), StreamError> {
        let (remote, local) = addresses(answer)?;
        let pair = DomainPair { local, remote };
        if answer.name() == "result" && self.pending_dialback.remove(&pair) {
            match verdict(answer) {
                DialbackVerdict::Valid => {
                    self.accepted_pairs.insert(pair);
                }
                verdict => effects.push(S2sStreamEffect::AuthRefused(pair, verdict)),
            }
        }
        Ok(())
    }
}

/// Parses the verdict of a dialback response.
pub(crate) fn verdict(answer: &Element) -> DialbackVerdict {
    match answer.attribute("type") {
        Some("valid") => DialbackVerdict::Valid,
        Some("invalid") => DialbackVerdict::Invalid,
        _ => {
            let mut children = answer.children();
            let error = children.find(|child| child.name() == "error");
            let mut conditions = error.into_iter().flat_map(Element::children);
            let named = conditions.find(|it| it.namespace() == ns::STANZA_ERRORS);
            DialbackVerdict::Error(named.map_or(Condition::UndefinedCondition, |it| {
                Condition::from_name(it.name())
            }))
        }
    }
}
