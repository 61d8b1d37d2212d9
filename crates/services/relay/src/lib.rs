//! Proxies for clients that cannot connect to each other directly.
//!
//! With SOCKS5 bytestreams (XEP-0065 §6), both clients connect and name the same stream. Once the sender activates it,
//! the relay copies bytes in both directions.
//!
//! * `socks5`: the SOCKS5 handshake;
//! * [`Socks5Relay`]: pairs the connections;
//! * [`Socks5ProxyXmppService`]: discovery and activation over XMPP;
//! * [`ProxyAcceptSocketService`]: the historical Proxy Accept Socket Service (XEP-0003), which opens a port for a user;
//! * `transfer`: copies the bytes for both.

mod config;
mod discovery;
mod pass;
mod relay;
mod service;
mod socks5;
mod transfer;

pub use config::RelayConfig;
pub use pass::{ProxyAcceptSocketConfig, ProxyAcceptSocketDeps, ProxyAcceptSocketService};
pub use relay::{Socks5ActivationError, Socks5Relay};
pub use service::{Socks5ProxyXmppService, StreamHosts};
