//! Checks the addresses of a component's stanzas (XEP-0114 §3).
//!
//! A gateway builds JIDs from user names in another network, and these may be malformed. Such a
//! stanza is rejected, but the stream stays open. A missing address, or a sender outside the
//! component's domain, closes the stream (RFC 6120 §8.1.1.2, §8.1.2.2).

use rookery_stanza::{Condition, InvalidStanza, Jid, Stanza, StanzaError, StreamCondition};

/// Why a stanza's addresses are rejected.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AddressingError {
    /// The `from` address contains a user name with a `/` that the component did not escape (XEP-0106).
    UnescapedSender,
    /// The address error is fatal: close the stream with this stream error condition.
    Stream(StreamCondition),
}

/// Checks that a stanza has both addresses, and comes from the component's own domain.
pub(super) fn check(stanza: &Stanza, component: &str) -> Result<(), AddressingError> {
    match (&stanza.from, &stanza.to) {
        (Some(from), _) if from.domain() != component => Err(if is_unescaped(from, component) {
            AddressingError::UnescapedSender
        } else {
            AddressingError::Stream(StreamCondition::InvalidFrom)
        }),
        (Some(_), Some(_)) => Ok(()),
        // RFC 6120 §4.9.3.7: a missing `from` or `to` closes the stream with `improper-addressing`.
        _ => Err(AddressingError::Stream(StreamCondition::ImproperAddressing)),
    }
}

/// Whether a JID only seems to be from another domain, because its user name contains an unescaped `/`.
/// For example, `either/or@irc.example.org` parses as a resource of the domain `either`.
fn is_unescaped(from: &Jid, component: &str) -> bool {
    let mut parts = from.resource().unwrap_or_default().split('/');
    parts.any(|part| {
        let (_, domain) = part.rsplit_once('@').unwrap_or_default();
        domain.eq_ignore_ascii_case(component)
    })
}

/// Builds the `jid-malformed` rejection for a stanza with a malformed sender. The error goes to the component's own
/// JID, because the sender's is unusable.
pub(super) fn sender_malformed(mut stanza: Stanza) -> Box<InvalidStanza> {
    stanza.from = None;
    let text = "the sender's address is malformed; names have to be escaped (XEP-0106)";
    let error = StanzaError::new(Condition::JidMalformed).with_text(text);
    Box::new(InvalidStanza { stanza, error })
}
