//! A SOCKS5 bytestreams proxy for file transfers (XEP-0065 §6). Both clients connect and name the same stream. Once
//! the sender activates it, the relay copies bytes in both directions.
//!
//! * `socks5`: the SOCKS5 handshake;
//! * [`Socks5Relay`]: pairs the connections and copies the bytes;
//! * [`Socks5ProxyXmppService`]: discovery and activation over XMPP.

mod config;
mod relay;
mod service;
mod socks5;

pub use config::RelayConfig;
pub use relay::{Socks5Relay, StreamActivationError};
pub use service::Socks5ProxyXmppService;
