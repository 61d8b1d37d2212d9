//! The SIP gateway: XMPP users chat with, and see the presence of, the users of SIP domains (RFC 7572, RFC 8048).
//!
//! One cluster node, the *home* of a SIP domain, sends all requests to that domain and keeps its subscriptions. Every
//! node accepts SIP requests and relays them to the home.
//!
//! | module | job |
//! |---|---|
//! | `pager`, `status`, `presence` | map messages, errors and subscriptions, without I/O |
//! | `outbound`, `inbound` | queue and send XMPP users' messages; deliver SIP users' requests |
//! | `home` | runs `presence` in an actor, and stores its subscriptions |
//! | `transport` | sockets and SIP transactions |
//! | [`SipGateway`] | the service that the node routes stanzas to |

mod config;
mod context;
mod home;
mod inbound;
mod message;
mod metrics;
mod order;
mod outbound;
mod pager;
mod presence;
mod service;
mod status;
mod transport;

pub use config::{SipBodyContentType, SipConfig, SipDomainConfig, SipTransport};
pub use service::{SipGateway, SipGatewayDependencies};
