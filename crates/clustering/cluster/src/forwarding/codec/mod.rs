//! Protobuf encoding of the messages that nodes forward to each other (`forwarding.proto`).
//!
//! Stanzas are serialised as XML. Two things are not sent, because the receiving node rebuilds them: the other
//! recipients of a multi-recipient stanza (fan-out), and the flow-control guard. Timestamps are sent as elapsed times,
//! so the nodes' clocks need not agree; time in transit is not counted.

mod read;
#[cfg(test)]
mod tests;
mod write;

pub use read::{DecodedPeerMessage, PeerMessageDecodeError, decode};
pub use write::PeerMessageEncoder;
