//! Message archive logic: what is archived, and how queries are answered.
//!
//! * [`classification`]: the single table of which messages are archived, stored offline, carbon-copied and pushed;
//! * [`copied`]: which errors are carbon-copied (XEP-0280);
//! * [`query`]: archive queries (XEP-0313);
//! * [`reader`]: the message log reads of those queries;
//! * [`followers`]: the records of a room's followers, and a subscriber's reads of its log;
//! * [`tombstone`]: placeholders for retracted messages (XEP-0424);
//! * [`preferences`]: which of an account's conversations are archived (XEP-0441).
//!
//! This crate has no session state. Only [`reader`] and [`followers`] do I/O, through the storage traits.

pub mod classification;
pub mod copied;
mod excerpt;
pub mod followers;
pub mod preferences;
pub mod query;
pub mod reader;
pub mod tombstone;

pub use classification::{
    CarbonEligibility, MessageClassification, MessageContentKind, PushUrgency, SenderOrRecipient,
};
pub use excerpt::excerpt;
pub use query::ArchiveQuery;
