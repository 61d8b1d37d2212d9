//! The interface between readers and the writer.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Place, ReadError, Record, Report};

/// What a reader knows of an archived message without decoding it. A later pass needs no more of most messages.
#[derive(Clone, Copy, Debug)]
pub struct MessageHead<'a> {
    /// The bare JID of the account or room.
    pub owner: &'a str,
    /// The position in the owner's archive. It stays the same while messages are only appended.
    pub order: u64,
    /// When it was received, in Unix milliseconds.
    pub time: u64,
    /// Bytes of the source that change when the message changes.
    pub raw: &'a [u8],
    /// Where it is.
    pub place: Place<'a>,
}

/// An archived message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The archive id that clients know; empty if there is none.
    pub id: String,
    /// In an account's archive, the correspondent. In a room's, the sender's real JID. Empty if the source does not say.
    pub with: String,
    /// In a room's archive, the sender's nickname; needed unless the stanza is from an occupant JID.
    pub nick: String,
    /// The stanza as it is stored. The writer hides real JIDs.
    pub xml: String,
}

/// Receives a source's data, in any order. An owner is a bare JID or a domain.
pub trait Sink {
    /// Takes a record. Reading an unchanged source again must give equal records.
    fn record(&mut self, owner: &str, place: Place<'_>, record: Record) -> Result<(), ReadError>;

    /// Takes an archived message. Calls `decode` at most once, and reports its error as damage.
    fn message(
        &mut self,
        head: MessageHead<'_>,
        decode: &mut dyn FnMut() -> Result<Message, String>,
    ) -> Result<(), ReadError>;

    /// The report, for what the reader cannot pass on.
    fn report(&mut self) -> &mut Report;

    /// Reports a damaged record whose owner is known. A later pass then does not take the owner for deleted.
    fn damaged(&mut self, owner: &str, place: Place<'_>, reason: &dyn fmt::Display) {
        self.report()
            .damaged(place, format_args!("{owner}: {reason}"));
    }

    /// Notes how much of the source is read, in any unit. Cheap enough to call for each record.
    fn progress(&mut self, _done: u64, _total: u64) {}

    /// If set, only the archived messages of these owners are wanted, and a reader may skip everything else. Sorted.
    fn only_archives_of(&self) -> Option<Vec<String>> {
        None
    }
}

/// Collects everything in memory, for tests and fuzzing.
#[derive(Debug, Default)]
pub struct MemorySink {
    /// The records, each with its owner.
    pub records: Vec<(String, Record)>,
    /// The messages, each with its owner and time.
    pub messages: Vec<(String, u64, Message)>,
    /// The reader's findings.
    pub report: Report,
}

impl Sink for MemorySink {
    fn record(&mut self, owner: &str, _: Place<'_>, record: Record) -> Result<(), ReadError> {
        self.records.push((owner.to_owned(), record));
        Ok(())
    }

    fn message(
        &mut self,
        head: MessageHead<'_>,
        decode: &mut dyn FnMut() -> Result<Message, String>,
    ) -> Result<(), ReadError> {
        match decode() {
            Ok(message) => self
                .messages
                .push((head.owner.to_owned(), head.time, message)),
            Err(reason) => self.damaged(head.owner, head.place, &reason),
        }
        Ok(())
    }

    fn report(&mut self) -> &mut Report {
        &mut self.report
    }
}
