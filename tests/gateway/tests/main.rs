//! Tests of the SIP gateway and the PASS service, against server processes.
//!
//! The SIP side is a scripted proxy. `tests/sip` has the tests with real SIP programs.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod cluster;
mod messages;
mod pass;
mod presence;
mod proxy;
mod syntax;
mod transport;
mod xmpp;
