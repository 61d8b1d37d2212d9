//! XEP-0280 §6.1: an error is carbon-copied if the original message was.
//!
//! An error need not include the original message (XEP-0280 §10.3, RFC 6120 §8.3.1), so an account remembers which
//! of its recent messages were copied.

use std::collections::VecDeque;

use rookery_stanza::{Jid, Stanza};

use crate::classification::{CarbonEligibility, MessageClassification, SenderOrRecipient};

/// An account's most recent carbon-copied messages.
#[derive(Debug)]
pub struct CarbonCopiedMessageHashes {
    /// A hash of each recently carbon-copied message, oldest first. A hash collision is harmless: an unrelated error
    /// message is carbon-copied too.
    marks: VecDeque<u64>,
    capacity: usize,
}

// === impl CarbonCopiedMessageHashes ===

impl CarbonCopiedMessageHashes {
    /// Creates an empty list for up to `most` messages.
    pub fn new(most: usize) -> Self {
        Self {
            marks: VecDeque::new(),
            capacity: most,
        }
    }

    /// Rebuilds the list of recently carbon-copied messages from their saved hashes. `most` is its capacity.
    pub fn of(most: usize, marks: Vec<u64>) -> Self {
        let marks = marks.into();
        Self {
            marks,
            capacity: most,
        }
    }

    /// The message hashes, oldest first. They are the same on every node.
    pub fn marks(&self) -> impl Iterator<Item = u64> {
        self.marks.iter().copied()
    }

    /// Returns whether a message is carbon-copied to the account's other clients. A copied message is remembered, so
    /// that an error reply to it is copied too.
    pub fn should_copy(
        &mut self,
        message: &Stanza,
        treatment: MessageClassification,
        side: SenderOrRecipient,
    ) -> bool {
        let contact = match side {
            SenderOrRecipient::Sender => message.to.as_ref(),
            SenderOrRecipient::Recipient => message.from.as_ref(),
        };
        let mark = message_hash(contact, message.id.as_deref());
        match treatment.copies {
            CarbonEligibility::No => false,
            CarbonEligibility::Yes => {
                if let Some(mark) = mark {
                    self.remember(mark);
                }
                true
            }
            CarbonEligibility::AsTheOriginal => mark.is_some_and(|mark| self.marks.contains(&mark)),
        }
    }

    /// Forgets a sent message that gets no carbons after all.
    pub fn forget_sent(&mut self, message: &Stanza) {
        let mark = message_hash(message.to.as_ref(), message.id.as_deref());
        self.marks.retain(|it| Some(*it) != mark);
    }

    fn remember(&mut self, mark: u64) {
        self.marks.retain(|it| *it != mark);
        if self.marks.len() >= self.capacity {
            self.marks.pop_front();
        }
        self.marks.push_back(mark);
    }
}

/// Hashes the contact's bare JID and the stanza id, which a message and an error reply to it have in common. The hash
/// (FNV-1a) must not change, because the hashes are passed between cluster nodes.
fn message_hash(contact: Option<&Jid>, id: Option<&str>) -> Option<u64> {
    let texts = [contact?.bare_str(), "\0", id?];
    let bytes = texts.iter().flat_map(|text| text.bytes());
    Some(bytes.fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    }))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const OUT: &str = "<message from='romeo@montague.lit/orchard' to='juliet@capulet.lit'";
    const BACK: &str =
        "<message type='error' to='romeo@montague.lit/orchard' from='juliet@capulet.lit";

    fn copied(memory: &mut CarbonCopiedMessageHashes, xml: &str, side: SenderOrRecipient) -> bool {
        let stanza = Stanza::parse_trusted(Bytes::from(xml.to_owned())).unwrap();
        let treatment = MessageClassification::of(&stanza, side);
        memory.should_copy(&stanza, treatment, side)
    }

    #[test]
    fn error_is_copied_if_its_original_was_s6_1() {
        let mut memory = CarbonCopiedMessageHashes::new(8);
        let sent = format!("{OUT} id='1' type='chat'><body/></message>");
        let unknown = format!("{OUT} id='2'><x xmlns='urn:example:x'/></message>");
        assert!(copied(&mut memory, &sent, SenderOrRecipient::Sender));
        assert!(!copied(&mut memory, &unknown, SenderOrRecipient::Sender));
        for (error, expected) in [
            (format!("{BACK}' id='1'/>"), true),
            (format!("{BACK}/balcony' id='1'/>"), true),
            (format!("{BACK}' id='2'/>"), false),
            (format!("{BACK}'/>"), false),
            (format!("{BACK}.example' id='1'/>"), false),
        ] {
            assert_eq!(
                copied(&mut memory, &error, SenderOrRecipient::Recipient),
                expected,
                "{error}"
            );
        }
    }

    #[test]
    fn error_of_an_own_client_is_copied_as_well_s6_1() {
        let mut memory = CarbonCopiedMessageHashes::new(8);
        let received = "<message from='juliet@capulet.lit/balcony' to='romeo@montague.lit' id='1'><body/></message>";
        assert!(copied(&mut memory, received, SenderOrRecipient::Recipient));
        let error = format!("{OUT} id='1' type='error'/>");
        assert!(copied(&mut memory, &error, SenderOrRecipient::Sender));
    }

    #[test]
    fn only_the_last_messages_are_remembered() {
        let mut memory = CarbonCopiedMessageHashes::new(2);
        for id in 1..=3 {
            copied(
                &mut memory,
                &format!("{OUT} id='{id}' type='chat'/>"),
                SenderOrRecipient::Sender,
            );
        }
        let mut is_known = |id| {
            copied(
                &mut memory,
                &format!("{BACK}' id='{id}'/>"),
                SenderOrRecipient::Recipient,
            )
        };
        assert_eq!([is_known(1), is_known(2), is_known(3)], [false, true, true]);
    }
}
