//! Wire encoding of peer messages (`forwarding.proto`).
//!
//! Stanzas are serialised as XML. Two things are not sent: the other recipients of a fan-out, which each node works
//! out itself, and the sender's flow-control permit, for which the receiver creates its own. Times are sent as ages,
//! so clocks need not agree; time in transit is not counted.

mod read;
#[cfg(test)]
mod tests;
mod write;

pub use read::{DecodedPeerMessage, PeerMessageDecodeError, decode};
pub use write::PeerMessageEncoder;
