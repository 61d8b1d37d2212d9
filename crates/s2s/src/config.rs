//! `[federation]`: other servers.

use std::net::SocketAddr;
use std::path::PathBuf;

use rookery_lifecycle::AddressRange;
use rookery_lifecycle::proxy::ProxyProtocol;
use rookery_stanza::Jid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::policy;

/// The most seconds that a stream may be idle.
const LONGEST_IDLE: u64 = 365 * 24 * 60 * 60;

/// `[federation]`: streams with other servers, so that people here talk with people there. Without an address to listen on there are
/// none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Federation {
    /// Addresses to listen on for other servers, such as `0.0.0.0:5269` and `[::]:5269`, the second of which is for IPv6 alone. They
    /// look for port 5269 unless the DNS names another one.
    pub address: Vec<SocketAddr>,
    /// Addresses to listen on for other servers that begin with TLS (XEP-0368), such as `0.0.0.0:5270` and `[::]:5270`. They find
    /// them by the records `_xmpps-server._tcp` of the DNS.
    pub tls_address: Vec<SocketAddr>,
    /// The proxies in front of `address` and `tls_address`.
    pub proxy_protocol: ProxyProtocol,
    /// Whether a server whose certificate does not prove its domain may prove itself by dialback (XEP-0220), which is as good as the
    /// DNS is. TLS is required all the same.
    #[schemars(extend("x-reload" = true))]
    pub dialback: bool,
    /// The domains that have to prove themselves by a certificate although `dialback` is on, such as `example.org` or `*.example.org`.
    #[schemars(extend("x-reload" = true))]
    pub require_certificate: Vec<String>,
    /// PEM file with the authorities whose certificates prove a domain. Left out, those that the system trusts.
    pub authorities: Option<PathBuf>,
    /// The domains to talk with, such as `example.org` or `*.example.org`. Empty: all that are not denied.
    #[schemars(extend("x-reload" = true))]
    pub allow: Vec<String>,
    /// The domains not to talk with.
    #[schemars(extend("x-reload" = true))]
    pub deny: Vec<String>,
    /// Files that name whose stanzas are refused, one a line: a domain with all below it, somebody's address such as
    /// `spammer@example.net`, or the SHA-256 of either in hexadecimal, as public lists have them. They are read again when they change.
    pub block_lists: Vec<PathBuf>,
    /// Lists of the same kind that a service publishes while they change, each by the service and its node, such as
    /// `example.org/muc_bans_sha256`.
    #[schemars(extend("x-reload" = true))]
    pub block_list_nodes: Vec<String>,
    /// Name servers to ask, in place of those of the system.
    pub name_servers: Vec<SocketAddr>,
    /// Whether answers of the DNS have to prove where they are from, if their domain can do that (DNSSEC). Then certificates count that
    /// a domain publishes there for its server (DANE, RFC 7673), and no others. The name servers have to pass on signatures.
    pub dnssec: bool,
    /// File with the keys of the DNS that are trusted, as records of type DNSKEY. Left out, those of its root.
    pub dnssec_keys: Option<PathBuf>,
    /// Addresses of private networks, such as `10.0.0.0/8`, where other servers may be. All others are refused, so that nobody
    /// reaches them by a name of his own.
    #[schemars(with = "Vec<String>")]
    pub private_networks: Vec<AddressRange>,
    /// The most connections that other servers may have open.
    #[schemars(extend("x-reload" = true))]
    pub connections: usize,
    /// The most connections that one address may have open.
    #[schemars(extend("x-reload" = true))]
    pub connections_per_address: usize,
    /// The most connections that one address may open in a minute. 0 turns this off.
    #[schemars(extend("x-reload" = true))]
    pub connections_per_address_and_minute: u32,
    /// The most stanzas that are read from one connection in a second; twice as many may come at once. Who sends more is read slowly.
    /// 0 turns this off.
    #[schemars(extend("x-reload" = true))]
    pub stanzas_per_second: u32,
    /// The same for bytes.
    #[schemars(extend("x-reload" = true))]
    pub bytes_per_second: u32,
    /// To how many accounts that do not exist somebody on another server may write in a minute. Who writes to more is refused for ten
    /// minutes. When all people of a server write to ten times as many, none of them is told for ten minutes that an account does not
    /// exist. 0 turns this off.
    #[schemars(extend("x-reload" = true))]
    pub unknown_recipients_per_minute: usize,
    /// The most other servers that this one talks to at one time. When there are as many, the stream that was idle for the longest time
    /// ends for a new one. If none is idle, a stanza for one more server is answered with `remote-server-timeout`.
    #[schemars(extend("x-reload" = true))]
    pub servers: usize,
    /// The most stanzas that wait for one other server. A further one is answered with `remote-server-timeout`.
    #[schemars(extend("x-reload" = true))]
    pub queue_stanzas: usize,
    /// The most bytes of stanzas that wait for one other server, likewise.
    #[schemars(extend("x-reload" = true))]
    pub queue_bytes: usize,
    /// The most bytes of stanzas that wait for all other servers, likewise.
    #[schemars(extend("x-reload" = true))]
    pub all_queues_bytes: usize,
    /// The most stanzas of one connection that are under way inside of the server. While there are as many, it is not read from.
    #[schemars(extend("x-reload" = true))]
    pub in_flight_stanzas: usize,
    /// The most bytes of stanzas of one connection that are under way inside of the server. While there are as many, it is not read
    /// from.
    #[schemars(extend("x-reload" = true))]
    pub in_flight_bytes: usize,
    /// After how many seconds without a stanza a stream to another server ends. One from another server ends after twice that time.
    #[schemars(extend("x-reload" = true))]
    pub idle_seconds: u64,
}

/// A value that is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A limit that leaves no room for anything.
    #[error("federation.{0} must be at least 1")]
    Nothing(&'static str),
    /// A time that is too long.
    #[error("federation.idle_seconds must be at most {LONGEST_IDLE}, which is a year")]
    Idle,
    /// It matches no domain.
    #[error("federation.{0}: {1:?} is not a domain, such as example.org or *.example.org")]
    NoDomain(&'static str, String),
    /// It names no service, or no node.
    #[error(
        "federation.block_list_nodes: {0} is not a service and its node, such as example.org/node"
    )]
    NoNode(String),
}

// === impl Federation ===

impl Federation {
    /// Whether there are streams with other servers.
    pub fn is_on(&self) -> bool {
        !self.address.is_empty() || !self.tls_address.is_empty()
    }

    /// Checks what types cannot.
    ///
    /// # Errors
    /// The first value that is wrong.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let limits = [
            ("connections", self.connections),
            ("connections_per_address", self.connections_per_address),
            ("servers", self.servers),
            ("queue_stanzas", self.queue_stanzas),
            ("queue_bytes", self.queue_bytes),
            ("all_queues_bytes", self.all_queues_bytes),
            ("in_flight_stanzas", self.in_flight_stanzas),
            ("in_flight_bytes", self.in_flight_bytes),
        ];
        let none = limits.iter().find(|(_, limit)| *limit == 0);
        if let Some((key, _)) = none {
            return Err(ConfigError::Nothing(key));
        }
        if self.idle_seconds > LONGEST_IDLE {
            return Err(ConfigError::Idle);
        }
        for (key, patterns) in [
            ("allow", &self.allow),
            ("deny", &self.deny),
            ("require_certificate", &self.require_certificate),
        ] {
            if let Some(wrong) = patterns.iter().find(|it| policy::prepared(it).is_none()) {
                return Err(ConfigError::NoDomain(key, wrong.clone()));
            }
        }
        let is_node = |name: &&String| match name.split_once('/') {
            Some((service, node)) => Jid::parse(service).is_ok() && !node.is_empty(),
            None => false,
        };
        let wrong = self.block_list_nodes.iter().find(|name| !is_node(name));
        wrong.map_or(Ok(()), |name| Err(ConfigError::NoNode(name.clone())))
    }
}

impl Default for Federation {
    fn default() -> Self {
        Self {
            address: Vec::new(),
            tls_address: Vec::new(),
            proxy_protocol: ProxyProtocol::default(),
            dialback: true,
            require_certificate: Vec::new(),
            authorities: None,
            allow: Vec::new(),
            deny: Vec::new(),
            block_lists: Vec::new(),
            block_list_nodes: Vec::new(),
            name_servers: Vec::new(),
            dnssec: false,
            dnssec_keys: None,
            private_networks: Vec::new(),
            connections: 10_000,
            connections_per_address: 1_000,
            connections_per_address_and_minute: 600,
            stanzas_per_second: 5_000,
            bytes_per_second: 10 * 1024 * 1024,
            unknown_recipients_per_minute: 50,
            servers: 10_000,
            queue_stanzas: 10_000,
            queue_bytes: 8 * 1024 * 1024,
            all_queues_bytes: 256 * 1024 * 1024,
            in_flight_stanzas: 1_000,
            in_flight_bytes: 4 * 1024 * 1024,
            idle_seconds: 600,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_would_match_no_domain_is_named() {
        let denying = |pattern: &str| Federation {
            deny: vec![pattern.to_owned()],
            ..Federation::default()
        };
        for pattern in [
            "",
            "*",
            "*.",
            "*evil.example",
            "a.*.example",
            "https://spam.example/",
            "spammer@evil.example",
        ] {
            let wrong = ConfigError::NoDomain("deny", pattern.to_owned());
            assert_eq!(denying(pattern).validate(), Err(wrong));
        }
        for pattern in [
            "*.Example.org",
            "bücher.example",
            "xn--bcher-kva.example",
            "[2001:db8::1]",
        ] {
            assert_eq!(denying(pattern).validate(), Ok(()));
        }
    }

    #[test]
    fn a_time_that_no_clock_reaches_is_refused() {
        let federation = Federation {
            idle_seconds: u64::MAX / 2,
            ..Federation::default()
        };
        assert_eq!(federation.validate(), Err(ConfigError::Idle));
    }

    #[test]
    fn a_limit_of_nothing_is_named() {
        let federation = Federation {
            servers: 0,
            ..Federation::default()
        };
        let error = federation.validate().unwrap_err().to_string();
        assert_eq!(error, "federation.servers must be at least 1");
        assert_eq!(Federation::default().validate(), Ok(()));
        let block_list_nodes = vec!["example.org/a".to_owned(), "example.org".to_owned()];
        let federation = Federation {
            block_list_nodes,
            ..Federation::default()
        };
        let error = federation.validate().unwrap_err().to_string();
        assert!(error.contains("example.org is not a service"), "{error}");
    }
}
