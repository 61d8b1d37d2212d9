//! The command line of `rookery bench`.

mod scenario;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

pub use self::scenario::BenchScenario;
use crate::error::BenchError;

/// `rookery bench`: a load generator for any XMPP server.
#[derive(Clone, Debug, Args)]
pub struct BenchCommand {
    /// The scenario to run.
    #[command(subcommand)]
    pub scenario: BenchScenario,
    /// The options shared by all scenarios.
    #[command(flatten)]
    pub options: BenchOptions,
}

/// The target server, and the options shared by all scenarios.
#[derive(Clone, Debug, Serialize, Args)]
pub struct BenchOptions {
    /// Where the server listens
    #[arg(
        long,
        global = true,
        default_value = "127.0.0.1:5222",
        value_name = "IP:PORT"
    )]
    pub server: SocketAddr,
    /// Addresses of further nodes; accounts connect round-robin, starting with --server
    #[arg(long, global = true, value_delimiter = ',', value_name = "IP:PORT,...")]
    pub nodes: Vec<SocketAddr>,
    /// The domain of the accounts, and the name that the certificate must have
    #[arg(long, global = true, default_value = "localhost")]
    pub domain: String,
    /// How the connection is secured
    #[arg(long, global = true, value_enum, default_value_t = BenchTransportMode::Starttls)]
    pub mode: BenchTransportMode,
    /// The trusted CA certificates, in PEM
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "insecure")]
    pub ca: Option<String>,
    /// Trust any certificate
    #[arg(long, global = true)]
    pub insecure: bool,
    /// How to authenticate
    #[arg(long, global = true, value_enum, default_value_t = BenchSaslMechanism::ScramSha1)]
    pub mechanism: BenchSaslMechanism,
    /// The login protocol
    #[arg(long, global = true, value_enum, default_value_t = LoginProtocol::Sasl)]
    pub login: LoginProtocol,
    /// Enable stream management (XEP-0198) after each login: send acks and request them
    #[arg(long, global = true)]
    pub stream_management: bool,
    /// How many accounts take part; `chat` makes half as many pairs of them
    #[arg(long, global = true, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub users: u32,
    /// The number of the first account
    #[arg(long, global = true, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=8_000_000))]
    pub first: u32,
    /// The name of an account; %d stands for its number
    #[arg(long, global = true, default_value = "user%d", value_name = "PATTERN")]
    pub user: String,
    /// The password of all accounts
    #[arg(long, global = true, default_value = "benchmark")]
    #[serde(skip)]
    pub password: String,
    /// A file with one token per line and account, starting with account --first; PLAIN sends it instead of --password
    #[arg(long, global = true, value_name = "FILE")]
    #[serde(skip)]
    pub login_tokens: Option<String>,
    /// Make `login` measure each account's first login instead of its second
    #[arg(long, global = true)]
    pub cold: bool,
    /// Contacts per account; they are the accounts with the next lower and higher numbers
    #[arg(long, global = true, default_value_t = 20, value_parser = clap::value_parser!(u32).range(2..=1000))]
    pub contacts: u32,
    /// Seconds to measure
    #[arg(long, global = true, default_value_t = 6, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub seconds: u64,
    /// Seconds of warm-up before measuring
    #[arg(long, global = true, default_value_t = 2, value_parser = clap::value_parser!(u64).range(0..=3600))]
    pub warm_up: u64,
    /// Seconds to wait after the load; then memory is measured, and missing stanzas count as lost
    #[arg(long, global = true, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub settle: u64,
    /// Logins in progress at any time
    #[arg(long, global = true, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub parallel: u32,
    /// Maximum logins started per second
    #[arg(long, global = true, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub login_rate: Option<u32>,
    /// Source addresses to connect from, round-robin
    #[arg(long, global = true, value_delimiter = ',', value_name = "IP,...")]
    pub source: Vec<IpAddr>,
    /// The server's process id, to measure CPU and memory of it and its children; repeat it to sum several processes
    #[arg(long = "pid", global = true, value_name = "PID")]
    #[serde(flatten, serialize_with = "serialize_pids")]
    pub pids: Vec<u32>,
    /// Threads of the generator
    #[arg(long, global = true, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: u16,
    /// Write the report as JSON as well; - writes it to standard output, instead of the table
    #[arg(long, global = true, value_name = "FILE")]
    #[serde(skip)]
    pub json: Option<String>,
}

/// How the connection is secured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum BenchTransportMode {
    /// TLS is negotiated in the stream (RFC 6120 §5).
    Starttls,
    /// Direct TLS (XEP-0368).
    Tls,
    /// WebSocket over TLS (RFC 7395), at `/xmpp-websocket`.
    Websocket,
    /// No encryption.
    Plain,
}

/// How to authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum BenchSaslMechanism {
    /// SCRAM-SHA-1 (RFC 5802).
    #[value(name = "scram-sha-1")]
    ScramSha1,
    /// SCRAM-SHA-256 (RFC 7677).
    #[value(name = "scram-sha-256")]
    ScramSha256,
    /// The best SCRAM that the server offers, bound to the TLS channel if it can be (RFC 9266).
    Scram,
    /// Like `scram`, but PLAIN on a host that offers no SCRAM
    Best,
    /// PLAIN (RFC 4616).
    Plain,
    /// No authentication, for the baseline relay `crates/app/bench/examples/relay.rs` in place of an XMPP server.
    /// For `login` (which then measures the TLS handshake), `idle` and `chat`.
    None,
}

/// The login protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum LoginProtocol {
    /// SASL and resource binding (RFC 6120 §6, §7).
    Sasl,
    /// Authentication and resource binding in one step (XEP-0388, XEP-0386).
    Sasl2,
}

/// Writes all process ids as `pids`, and the first as `pid` for scripts that expect a single number.
fn serialize_pids<S: Serializer>(pids: &[u32], serializer: S) -> Result<S::Ok, S::Error> {
    let mut fields = serializer.serialize_map(Some(2))?;
    fields.serialize_entry("pid", &pids.first())?;
    fields.serialize_entry("pids", pids)?;
    fields.end()
}

// === impl BenchOptions ===

impl BenchOptions {
    /// Rejects conflicting options.
    pub(crate) fn check(&self, scenario: &BenchScenario) -> Result<(), BenchError> {
        let phones = matches!(scenario, BenchScenario::Phones { .. });
        let ring = phones || matches!(scenario, BenchScenario::Rosters | BenchScenario::Presence);
        if !self.user.contains("%d") && self.users > 1 {
            return Err(BenchError::Options(
                "--user needs a %d when there are several accounts",
            ));
        }
        if matches!(scenario, BenchScenario::Chat { .. }) && self.users < 2 {
            return Err(BenchError::Options("chat needs at least two accounts"));
        }
        if ring && (self.users <= self.contacts || !self.contacts.is_multiple_of(2)) {
            return Err(BenchError::Options(
                "--contacts must be even, and fewer than --users",
            ));
        }
        let memory = matches!(
            scenario,
            BenchScenario::Idle { .. } | BenchScenario::Away { .. }
        );
        if memory && self.pids.is_empty() {
            return Err(BenchError::Options("idle and away need the server's --pid"));
        }
        if matches!(scenario, BenchScenario::Rooms { size, .. } | BenchScenario::Phones { size, .. } if *size > self.users)
        {
            return Err(BenchError::Options("--size must not be more than --users"));
        }
        let managed = matches!(
            scenario,
            BenchScenario::Away { .. } | BenchScenario::Travel { .. }
        );
        if managed && !self.stream_management {
            return Err(BenchError::Options(
                "away and travel need --stream-management",
            ));
        }
        let resumes = phones || matches!(scenario, BenchScenario::Travel { .. });
        if resumes && self.login == LoginProtocol::Sasl2 {
            return Err(BenchError::Options("phones and travel need --login sasl"));
        }
        let needs_server = ring || matches!(scenario, BenchScenario::Churn);
        if self.is_relay()
            && (needs_server
                || matches!(
                    self.mode,
                    BenchTransportMode::Starttls | BenchTransportMode::Websocket
                ))
        {
            return Err(BenchError::Options(
                "--mechanism none is for login, idle, chat and rooms, with --mode tls or plain",
            ));
        }
        if self.is_relay() && self.stream_management {
            return Err(BenchError::Options(
                "--mechanism none does not support --stream-management",
            ));
        }
        if self.mode != BenchTransportMode::Plain && self.ca.is_none() && !self.insecure {
            return Err(BenchError::Options("TLS needs --ca or --insecure"));
        }
        Ok(())
    }

    /// The node that an account connects to.
    pub(crate) fn node(&self, index: u32) -> SocketAddr {
        let nodes = std::iter::once(&self.server).chain(&self.nodes);
        let turn = usize::try_from(index).unwrap_or(0) % (self.nodes.len() + 1);
        nodes.copied().nth(turn).unwrap_or(self.server)
    }

    /// Whether the benchmark targets the byte-forwarding baseline (`examples/relay.rs`) instead of an XMPP server.
    pub(crate) fn is_relay(&self) -> bool {
        self.mechanism == BenchSaslMechanism::None
    }

    /// The local IP address from which the account with this index connects (`--source`).
    pub(crate) fn source(&self, index: u32) -> Option<IpAddr> {
        let sources = self.source.len().max(1);
        self.source
            .get(usize::try_from(index).ok()? % sources)
            .copied()
    }

    /// The timeout for a login, a resumption, a setup step, a logout or a scripted IQ: `--settle`, but at least
    /// 20 s.
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.settle.max(20))
    }

    /// The indices of an account's contacts: the accounts numbered just before and after it, wrapping around.
    pub(crate) fn neighbours(&self, index: u32) -> impl Iterator<Item = u32> {
        let users = self.users;
        let half = self.contacts / 2;
        (1..=half).flat_map(move |step| [(index + step) % users, (index + users - step) % users])
    }
}

impl Default for BenchOptions {
    fn default() -> Self {
        Self {
            server: (Ipv4Addr::LOCALHOST, 5222).into(),
            nodes: Vec::new(),
            domain: "localhost".to_owned(),
            mode: BenchTransportMode::Starttls,
            ca: None,
            insecure: false,
            mechanism: BenchSaslMechanism::ScramSha1,
            login: LoginProtocol::Sasl,
            stream_management: false,
            users: 200,
            first: 0,
            user: "user%d".to_owned(),
            password: "benchmark".to_owned(),
            login_tokens: None,
            cold: false,
            contacts: 20,
            seconds: 6,
            warm_up: 2,
            settle: 5,
            parallel: 32,
            login_rate: None,
            source: Vec::new(),
            pids: Vec::new(),
            threads: 1,
            json: None,
        }
    }
}

impl BenchSaslMechanism {
    /// The mechanism's SASL name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ScramSha1 => "SCRAM-SHA-1",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::Scram | Self::Best => "SCRAM",
            Self::Plain => "PLAIN",
            Self::None => "no login",
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser};

    use super::*;

    #[derive(Debug, Parser)]
    struct BenchCli {
        #[command(flatten)]
        command: BenchCommand,
    }

    fn parse(line: &str) -> Result<BenchCommand, clap::Error> {
        BenchCli::try_parse_from(line.split(' ')).map(|cli| cli.command)
    }

    #[test]
    fn clap_definition_is_valid() {
        BenchCli::command().debug_assert();
    }

    #[test]
    fn options_are_accepted_before_and_after_the_scenario() {
        let command =
            parse("bench --users 10 chat --in-flight 1 --mode tls --source 127.0.0.2,127.0.0.3");
        let command = command.unwrap();
        let BenchScenario::Chat {
            in_flight: 1,
            rate: None,
            body: 100,
        } = command.scenario
        else {
            panic!("{command:?}");
        };
        let options = command.options;
        assert_eq!((options.users, options.mode), (10, BenchTransportMode::Tls));
        assert_eq!(options.source(3), Some([127, 0, 0, 3].into()));
        assert_eq!(BenchOptions::default().source(3), None);
    }

    #[test]
    fn pid_may_be_repeated_and_stays_a_number_in_json() {
        let options = parse("bench chat --pid 7 --pid 8").unwrap().options;
        let json = serde_json::to_value(options).unwrap();
        assert_eq!(json["pid"], 7);
        assert_eq!(json["pids"], serde_json::json!([7, 8]));
    }

    #[test]
    fn command_line_defaults_match_the_default_options() {
        let command = parse("bench login").unwrap();
        let defaults = BenchOptions::default();
        assert_eq!(format!("{:?}", command.options), format!("{defaults:?}"));
    }

    #[test]
    fn mechanism_none_is_valid_only_for_some_scenarios_and_modes() {
        let check = |line: &str| {
            let command = parse(line).unwrap();
            command.options.check(&command.scenario)
        };
        assert!(check("bench chat --mechanism none --mode plain").is_ok());
        assert!(check("bench login --mechanism none --mode tls --insecure").is_ok());
        assert!(check("bench chat --mechanism none --insecure").is_err());
        assert!(check("bench presence --mechanism none --mode plain").is_err());
    }

    #[test]
    fn conflicting_options_are_rejected() {
        assert!(parse("bench chat --in-flight 2 --rate 5").is_err());
        assert!(parse("bench rooms --in-flight 2 --rate 5").is_err());
        assert!(parse("bench phones --in-flight 2 --rate 5").is_err());
        assert!(parse("bench chat --body 3").is_err());
        assert!(parse("bench login --ca x --insecure").is_err());
        assert!(parse("bench").is_err());
        let plain = BenchOptions {
            mode: BenchTransportMode::Plain,
            ..BenchOptions::default()
        };
        plain.check(&BenchScenario::Presence).unwrap();
        plain
            .check(&BenchScenario::Idle { warm_up_logins: 0 })
            .unwrap_err();
        BenchOptions::default()
            .check(&BenchScenario::Login)
            .unwrap_err();
        let few = BenchOptions { users: 20, ..plain };
        few.check(&BenchScenario::Rosters).unwrap_err();
    }

    #[test]
    fn neighbours_are_mutual_and_match_the_contact_count() {
        let options = BenchOptions::default();
        for index in [0, 7, 199] {
            let neighbours: Vec<_> = options.neighbours(index).collect();
            assert_eq!(neighbours.len(), 20);
            assert!(
                neighbours
                    .iter()
                    .all(|it| options.neighbours(*it).any(|it| it == index))
            );
        }
    }
}
