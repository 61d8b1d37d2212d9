//! Incoming stanzas: address checks (RFC 6120 §8.1) and the rejection of single stanzas.
//!
//! One stream carries the stanzas of all users of a server, so an error that a user can cause rejects only that
//! stanza. The stream ends only for faults of the remote server: XML that is not well-formed, a missing address, or a
//! sender domain that the server has not authenticated.

use bytes::Bytes;
use rookery_stanza::{
    Condition, InvalidStanza, MessageType, Stanza, StanzaError, StanzaParseError, StreamCondition,
    StreamError,
};
use rookery_stream::stream_error;
use rookery_xml::XmlError;

use super::{S2sStream, S2sStreamEffect, is_stanza};
use crate::envelope::{RejectedStanzaHeader, error_in_place_of};
use crate::refusal::remainder;

// === impl S2sStream ===

impl S2sStream {
    pub(super) fn stanza(
        &mut self,
        bytes: Bytes,
        effects: &mut Vec<S2sStreamEffect>,
    ) -> Result<(), StreamError> {
        let Some(greeting) = &self.peer_header else {
            return Err(StreamCondition::BadFormat.into());
        };
        if !self.receives_stanzas() {
            tracing::debug!("ignored a stanza that the peer sent on our send-only s2s stream");
            return Ok(());
        }
        match greeting.stanza(bytes.clone(), self.framing.limits()) {
            Ok(stanza) => {
                self.check(&stanza)?;
                effects.push(self.unless_blocked(stanza));
                Ok(())
            }
            Err(StanzaParseError::Stanza(fault)) if fault.stanza.to.is_some() => {
                self.check(&fault.stanza)?;
                effects.push(S2sStreamEffect::Fault(fault));
                Ok(())
            }
            Err(StanzaParseError::Stanza(_) | StanzaParseError::InvalidFrom) => {
                let error = StanzaError::new(Condition::JidMalformed);
                self.reject(&bytes, error, effects)
            }
            Err(StanzaParseError::Xml(cause)) => self.reject_xml(&bytes, cause, effects),
            Err(StanzaParseError::InvalidNamespace) => {
                Err(StreamCondition::InvalidNamespace.into())
            }
            Err(StanzaParseError::UnsupportedStanzaType) => {
                Err(StreamCondition::UnsupportedStanzaType.into())
            }
        }
    }

    /// Whether the peer may send stanzas on this stream.
    pub(super) fn receives_stanzas(&self) -> bool {
        self.peer_header.is_some() && !self.pairs.is_empty()
    }

    /// Handles an XML error in the stanza that begins with `head`. Rejects only that stanza where RFC 6120 allows it,
    /// and otherwise returns a stream error.
    pub(super) fn reject_xml(
        &self,
        head: &[u8],
        cause: XmlError,
        effects: &mut Vec<S2sStreamEffect>,
    ) -> Result<(), StreamError> {
        let condition = match cause {
            _ if !is_stanza(head) => return Err(stream_error(cause)),
            // RFC 6120 §13.12, rule 4: a stanza over a limit may be answered with a stanza error.
            _ if cause.is_over_limit() => Condition::PolicyViolation,
            // Reject the stanza but keep the stream open (RFC 6120 §11.3, rule 4). The peer may not
            // be at fault: `ILLEGAL_NAME` also covers names that are valid in XML 1.0 (fifth
            // edition) but break clients' parsers.
            XmlError::UnboundPrefix | XmlError::BadNamespace(_) | XmlError::ILLEGAL_NAME => {
                Condition::NotAcceptable
            }
            _ => return Err(stream_error(cause)),
        };
        let error = StanzaError::new(condition).with_text(cause.to_string());
        self.reject(head, error, effects)
    }

    /// Rejects one stanza. This emits exactly one `Stanza` or `Fault` effect, because stream
    /// management acks must count rejected stanzas too (XEP-0198 §4).
    fn reject(
        &self,
        head: &[u8],
        error: StanzaError,
        effects: &mut Vec<S2sStreamEffect>,
    ) -> Result<(), StreamError> {
        let envelope = RejectedStanzaHeader::read(head).ok_or(StreamCondition::BadFormat)?;
        // For an oversized stanza, `head` holds only the first bytes. A missing `from` or `to` may
        // just have been cut off, so do not treat that as a stream error.
        let is_cut_off = head.len() >= self.framing.limits().max_stanza_bytes
            && (envelope.stanza.from.is_none() || envelope.stanza.to.is_none());
        if !is_cut_off {
            self.check(&envelope.stanza)?;
        }
        effects.push(S2sStreamEffect::Rejected(error.to_string()));
        effects.push(if !is_cut_off && envelope.is_awaited_response() {
            self.unless_blocked(error_in_place_of(&envelope.stanza, error.condition))
        } else {
            let stanza = if !is_cut_off && envelope.gets_error_reply() {
                envelope.stanza
            } else {
                // This stanza must be counted for acks but not answered. Substitute an error
                // stanza, because those never get a reply.
                Stanza::message(MessageType::Error)
            };
            S2sStreamEffect::Fault(Box::new(InvalidStanza { stanza, error }))
        });
        Ok(())
    }

    fn unless_blocked(&self, stanza: Stanza) -> S2sStreamEffect {
        let from = stanza.from.as_ref();
        if !from.is_some_and(|from| self.policy.blocks(from)) {
            S2sStreamEffect::Stanza(stanza)
        } else if let Some(remainder) = remainder(&stanza) {
            S2sStreamEffect::Stanza(remainder)
        } else {
            let error = StanzaError::new(Condition::PolicyViolation);
            S2sStreamEffect::Fault(Box::new(InvalidStanza { stanza, error }))
        }
    }

    /// Checks that the sender's domain is authenticated on this stream, and that the recipient's
    /// domain is local (RFC 6120 §8.1.1.2, §8.1.2.2).
    ///
    /// The recipient may be in any local domain, not only the one that the peer authenticated to,
    /// as in Prosody and ejabberd. Prosody relies on that: when several local domains share our
    /// outbound stream, it sends the replies for all of them over a single stream.
    fn check(&self, stanza: &Stanza) -> Result<(), StreamError> {
        let (Some(from), Some(to)) = (&stanza.from, &stanza.to) else {
            return Err(StreamCondition::ImproperAddressing.into());
        };
        let (local, remote) = (to.domain(), from.domain());
        let (condition, text) = if !self.policy.is_local(local) {
            let text = format!("{local} is not served here");
            (StreamCondition::HostUnknown, text)
        } else if !self.pairs.contains(local, remote) && !self.pairs.has_remote(remote) {
            let text = format!("{remote} is not authenticated on this stream");
            (StreamCondition::InvalidFrom, text)
        } else if !self.policy.federates_with(remote) {
            (StreamCondition::PolicyViolation, super::not_allowed(remote))
        } else {
            return Ok(());
        };
        Err(StreamError::new(condition).with_text(text))
    }
}
