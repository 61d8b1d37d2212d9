//! Piggybacking: authenticates further local domains on an outbound stream (XEP-0220 §2.6).

use rookery_stanza::{Condition, StreamError, ns};
use rookery_xml::Element;

use super::{Effect, Stream, addresses};
use crate::dialback::{self, Addresses, Verdict};
use crate::pair::Pair;

// === impl Stream ===

impl Stream {
    /// Whether stanzas of this pair may be sent.
    pub(crate) fn may_send_as(&self, local: &str, remote: &str) -> bool {
        // XEP-0288 §2.2: on an inbound bidirectional stream, we may send for each pair the peer authenticated.
        self.accepted_pairs.contains(local, remote)
            || self.is_bidirectional && self.pairs.contains(local, remote)
    }

    /// Piggybacks another local domain by sending a dialback key. False if the domain needs a stream of its own.
    ///
    /// Only bidirectional streams are shared. Otherwise Prosody sends all replies to the domain that opened the
    /// stream, and they are lost if that one has no DNS records.
    pub(crate) fn claim(&mut self, pair: &Pair, effects: &mut Vec<Effect>) -> bool {
        if !self.is_bidirectional || !self.takes_keys || !self.policy.has_dialback() {
            return false;
        }
        if self.claimed.insert(pair.clone()) {
            let Pair { local, remote } = pair;
            let key = self.policy.keys.key(remote, local, &self.id());
            let addresses = Addresses {
                from: local,
                to: self.ascii_peer.as_ref().unwrap_or(remote),
                id: None,
            };
            effects.push(Effect::Send(dialback::ask("result", addresses, &key)));
        }
        true
    }

    /// Whether a dialback result is outstanding.
    pub(crate) fn is_asked(&self) -> bool {
        !self.claimed.is_empty()
    }

    /// Disables piggybacking because the peer does not answer. Returns the unanswered pairs.
    pub(crate) fn give_up(&mut self) -> Vec<Pair> {
        self.takes_keys = false;
        std::mem::take(&mut self.claimed).into_iter().collect()
    }

    /// Handles a dialback result. Unsolicited results are ignored (XEP-0220 §3.1).
    pub(super) fn answered(
        &mut self,
        answer: &Element,
        effects: &mut Vec<Effect>,
    ) -> Result<(), StreamError> {
        let (remote, local) = addresses(answer)?;
        let pair = Pair { local, remote };
        if answer.name() == "result" && self.claimed.remove(&pair) {
            match verdict(answer) {
                Verdict::Valid => {
                    self.accepted_pairs.insert(pair);
                }
                verdict => effects.push(Effect::AuthRefused(pair, verdict)),
            }
        }
        Ok(())
    }
}

/// Parses the verdict of a dialback response.
pub(crate) fn verdict(answer: &Element) -> Verdict {
    match answer.attribute("type") {
        Some("valid") => Verdict::Valid,
        Some("invalid") => Verdict::Invalid,
        _ => {
            let mut children = answer.children();
            let error = children.find(|child| child.name() == "error");
            let mut conditions = error.into_iter().flat_map(Element::children);
            let named = conditions.find(|it| it.namespace() == ns::STANZA_ERRORS);
            Verdict::Error(named.map_or(Condition::UndefinedCondition, |it| {
                Condition::from_name(it.name())
            }))
        }
    }
}
