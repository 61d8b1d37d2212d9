//! Wire encoding of peer messages (`forwarding.proto`).
//!
//! Stanzas are serialised as XML. The other recipients of a fan-out are not sent, because each node works them out
//! itself. The sender's flow-control permit is not sent either: the receiver creates its own. Times are sent as ages,
//! so clocks need not agree; time in transit is not counted.

mod read;
#[cfg(test)]
mod tests;
mod write;

pub use read::{DecodedPeerMessage, PeerMessageDecodeError, decode};
pub use write::PeerMessageEncoder;
