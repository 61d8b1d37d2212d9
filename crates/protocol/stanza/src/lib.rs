//! The vocabulary of XMPP: addresses, stanzas, errors and shared payloads.
//!
//! * [`jid`]: addresses (RFC 7622), [`Jid`] and [`BareJid`];
//! * [`stanza`]: message, presence and iq (RFC 6120 §8), with the payload kept as the bytes received;
//! * [`error`]: stanza errors (RFC 6120 §8.3) and stream errors (§4.9);
//! * [`payload`]: typed payloads that more than one feature needs;
//! * [`date`]: dates and times on the wire (XEP-0082);
//! * [`ns`]: the names of all namespaces in use.

mod client_id;
pub mod date;
mod dedup_id;
pub mod error;
pub mod jid;
pub mod ns;
pub mod payload;
pub mod stanza;
mod stored_message_id;

pub use client_id::{ClientId, InvalidClientId};
pub use dedup_id::StanzaDedupId;
pub use error::{Condition, StanzaError, StanzaErrorType, StreamCondition, StreamError};
pub use jid::{BareJid, Jid, JidError, JidPartProblem};
pub use stanza::{
    InvalidStanza, IqType, MessageType, PayloadName, PresenceType, Stanza, StanzaParseError,
    StanzaType,
};
pub use stored_message_id::{InvalidStoredMessageId, StoredMessageId};
