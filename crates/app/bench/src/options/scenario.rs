//! The subcommands of `rookery bench`, and their own options.

use std::net::SocketAddr;

use clap::Subcommand;

use crate::payload;

/// A benchmark scenario.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum BenchScenario {
    /// Print the accounts that a run needs, for `rookery user import -`
    Accounts,
    /// Subscribe each account to its neighbours in a ring, mutually; `idle`, `presence` and `phones` need this
    Rosters,
    /// Measure one login of every account
    Login,
    /// Measure memory per idle session: every second account logs in, fetches its roster and sends presence
    Idle {
        /// Logins before the first memory measurement
        #[arg(long, default_value_t = 50)]
        warm_up_logins: u32,
    },
    /// Measure memory per detached session and per queued message: every second account logs in and drops its
    /// connection. Needs --stream-management
    Away {
        /// Messages sent to each detached session
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(0..=1000))]
        waiting: u32,
    },
    /// Send numbered messages from the first account of each pair to the second
    Chat {
        /// Closed loop: messages in flight per pair
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
        in_flight: u32,
        /// Open loop: total messages per second, regardless of latency
        #[arg(long, conflicts_with = "in_flight", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
        rate: Option<u32>,
        /// Body size in bytes
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(payload::LENGTH as i64..=60_000))]
        body: u32,
    },
    /// Broadcast presence: each account sends a new status once all its contacts have received the last one
    Presence,
    /// Join rooms (XEP-0045); one occupant of each sends numbered messages to all
    Rooms {
        /// Occupants per room
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        size: u32,
        /// The domain of the room service. The default is the subdomain `conference` of --domain
        #[arg(long, value_name = "DOMAIN")]
        service: Option<String>,
        /// Disable presence broadcast, as in rooms with thousands of occupants
        #[arg(long)]
        unannounced: bool,
        /// Seconds to wait after creating the rooms, and again after joining them, to observe the server meanwhile
        #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=3600))]
        pause: u64,
        /// Closed loop: messages in flight per room
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
        in_flight: u32,
        /// Open loop: messages per second to all rooms together, regardless of latency
        #[arg(long, conflicts_with = "in_flight", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
        rate: Option<u32>,
    },
    /// Mix archived chat, carbons, rooms, presence, resumptions and archive queries, with two devices per account
    /// and stream management
    Phones {
        /// Accounts per room; both devices of each join
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        size: u32,
        /// The domain of the room service. The default is the subdomain `conference` of --domain
        #[arg(long, value_name = "DOMAIN")]
        service: Option<String>,
        /// Closed loop: actions in flight per account
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
        in_flight: u32,
        /// Open loop: total actions per second, regardless of latency
        #[arg(long, conflicts_with = "in_flight", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
        rate: Option<u32>,
    },
    /// Measure stream resumption on other nodes while the --server node stops or drains. The first account sends to
    /// all others from another node. Needs --stream-management
    Travel {
        /// Where the other nodes listen
        #[arg(
            long,
            value_delimiter = ',',
            value_name = "IP:PORT,...",
            required = true
        )]
        elsewhere: Vec<SocketAddr>,
        /// Total messages per second
        #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
        rate: u32,
    },
    /// Repeatedly log in, send presence and log out
    Churn,
}

// === impl BenchScenario ===

impl BenchScenario {
    /// The subcommand's name.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Accounts => "accounts",
            Self::Rosters => "rosters",
            Self::Login => "login",
            Self::Idle { .. } => "idle",
            Self::Away { .. } => "away",
            Self::Chat { .. } => "chat",
            Self::Presence => "presence",
            Self::Rooms { .. } => "rooms",
            Self::Phones { .. } => "phones",
            Self::Travel { .. } => "travel",
            Self::Churn => "churn",
        }
    }
}
