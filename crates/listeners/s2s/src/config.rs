//! The `[federation]` settings.

use std::net::SocketAddr;
use std::path::PathBuf;

use rookery_lifecycle::AddressRange;
use rookery_lifecycle::proxy::ProxyProtocolConfig;
use rookery_stanza::Jid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::policy;

/// Upper bound of `idle_seconds`.
const MAX_IDLE_SECONDS: u64 = 365 * 24 * 60 * 60;

/// `[federation]`: server-to-server (s2s) streams, which let local users talk to users of other servers.
/// Federation is off unless a listen address is set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FederationConfig {
    /// Listen addresses for s2s connections, such as `0.0.0.0:5269` and `[::]:5269` (IPv6 only). Other servers
    /// use port 5269 unless an SRV record names another.
    pub address: Vec<SocketAddr>,
    /// Listen addresses for s2s connections with direct TLS (XEP-0368), such as `0.0.0.0:5270` and `[::]:5270`.
    /// Other servers find them through `_xmpps-server._tcp` SRV records.
    pub tls_address: Vec<SocketAddr>,
    /// PROXY protocol settings for load balancers in front of `address` and `tls_address`.
    pub proxy_protocol: ProxyProtocolConfig,
    /// Whether a server without a valid certificate for its domain may authenticate by dialback (XEP-0220), which
    /// is only as secure as DNS. TLS is required either way.
    #[schemars(extend("x-reload" = true))]
    pub dialback: bool,
    /// Domains that must authenticate by certificate even if `dialback` is on, such as `example.org` or
    /// `*.example.org`.
    #[schemars(extend("x-reload" = true))]
    pub require_certificate: Vec<String>,
    /// PEM file with the certificate authorities trusted for s2s, reloaded when it changes. If unset, the system's trust
    /// store is used.
    pub authorities: Option<PathBuf>,
    /// Domains to federate with, such as `example.org` or `*.example.org`. If empty, every domain
    /// that is not in `deny` is allowed.
    #[schemars(extend("x-reload" = true))]
    pub allow: Vec<String>,
    /// Domains not to federate with.
    #[schemars(extend("x-reload" = true))]
    pub deny: Vec<String>,
    /// Files that list blocked senders, one per line: a domain (including its subdomains), a JID such as
    /// `spammer@example.net`, or the hexadecimal SHA-256 of either, as in public lists. Reloaded when they change.
    pub block_lists: Vec<PathBuf>,
    /// Pubsub nodes to subscribe to for further block lists, each written as `service/node`, such
    /// as `example.org/muc_bans_sha256`. Their entries have the same form as those in
    /// `block_lists`.
    #[schemars(extend("x-reload" = true))]
    pub block_list_nodes: Vec<String>,
    /// DNS servers to use instead of the system's.
    pub name_servers: Vec<SocketAddr>,
    /// Whether to validate DNS answers of signed zones (DNSSEC). If a domain publishes TLSA records (DANE,
    /// RFC 7673), only matching certificates are then accepted. The name servers must forward signatures.
    pub dnssec: bool,
    /// File with the DNSSEC trust anchors, as DNSKEY records. If unset, the keys of the root zone are used.
    pub dnssec_keys: Option<PathBuf>,
    /// Private address ranges, such as `10.0.0.0/8`, to which s2s connections are allowed. All other private
    /// addresses are refused, so that an attacker cannot reach them by pointing a domain at them.
    #[schemars(with = "Vec<String>")]
    pub private_networks: Vec<AddressRange>,
    /// Maximum number of inbound s2s connections.
    #[schemars(extend("x-reload" = true))]
    pub connections: usize,
    /// Maximum number of inbound connections from one IP address.
    #[schemars(extend("x-reload" = true))]
    pub connections_per_address: usize,
    /// Maximum number of new connections per minute from one IP address. 0 turns this off.
    #[schemars(extend("x-reload" = true))]
    pub connections_per_address_and_minute: u32,
    /// Maximum stanzas read per second from one connection, with bursts of twice as many. A faster peer is
    /// throttled. 0 turns this off.
    #[schemars(extend("x-reload" = true))]
    pub stanzas_per_second: u32,
    /// Maximum bytes read per second from one connection; works like `stanzas_per_second`.
    #[schemars(extend("x-reload" = true))]
    pub bytes_per_second: u32,
    /// Protects against the guessing of account names. A remote user who writes to more nonexistent
    /// accounts than this in a minute is blocked for ten minutes. If the users of one server
    /// together write to ten times as many, that server gets no errors about nonexistent accounts
    /// for ten minutes. 0 turns this off.
    #[schemars(extend("x-reload" = true))]
    pub unknown_recipients_per_minute: usize,
    /// Maximum number of remote servers to send to at one time. At the limit, the longest-idle stream is closed to
    /// make room. If none is idle, stanzas for a further server bounce with `remote-server-timeout`.
    #[schemars(extend("x-reload" = true))]
    pub servers: usize,
    /// Maximum stanzas queued for one remote server. Further stanzas bounce with `remote-server-timeout`.
    #[schemars(extend("x-reload" = true))]
    pub queue_stanzas: usize,
    /// Maximum bytes queued for one remote server. Further stanzas bounce with `remote-server-timeout`.
    #[schemars(extend("x-reload" = true))]
    pub queue_bytes: usize,
    /// Maximum bytes queued for all remote servers together. Further stanzas bounce with `remote-server-timeout`.
    #[schemars(extend("x-reload" = true))]
    pub all_queues_bytes: usize,
    /// Maximum stanzas from one connection that are being processed. At the limit, reading from it pauses.
    #[schemars(extend("x-reload" = true))]
    pub in_flight_stanzas: usize,
    /// Maximum bytes of stanzas from one connection that are being processed. At the limit, reading from it pauses.
    #[schemars(extend("x-reload" = true))]
    pub in_flight_bytes: usize,
    /// Seconds without a stanza after which an outbound stream is closed. Inbound streams get twice as long.
    #[schemars(extend("x-reload" = true))]
    pub idle_seconds: u64,
}

/// An invalid `[federation]` setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FederationConfigError {
    /// The named limit is set to zero.
    #[error("federation.{0} must be at least 1")]
    ZeroLimit(&'static str),
    /// `idle_seconds` is too large.
    #[error("federation.idle_seconds must be at most {MAX_IDLE_SECONDS}, which is a year")]
    IdleTooLong,
    /// A domain pattern is malformed.
    #[error("federation.{0}: {1:?} is not a domain, such as example.org or *.example.org")]
    InvalidDomain(&'static str, String),
    /// An entry of `block_list_nodes` lacks the service or the node.
    #[error(
        "federation.block_list_nodes: {0} must have the form SERVICE/NODE, such as example.org/node"
    )]
    InvalidNode(String),
}

// === impl FederationConfig ===

impl FederationConfig {
    /// Whether federation is enabled.
    pub fn is_enabled(&self) -> bool {
        !self.address.is_empty() || !self.tls_address.is_empty()
    }

    /// Checks the constraints that the types cannot express.
    ///
    /// # Errors
    /// The first invalid value.
    pub fn validate(&self) -> Result<(), FederationConfigError> {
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
            return Err(FederationConfigError::ZeroLimit(key));
        }
        if self.idle_seconds > MAX_IDLE_SECONDS {
            return Err(FederationConfigError::IdleTooLong);
        }
        for (key, patterns) in [
            ("allow", &self.allow),
            ("deny", &self.deny),
            ("require_certificate", &self.require_certificate),
        ] {
            if let Some(wrong) = patterns
                .iter()
                .find(|it| policy::normalise_pattern(it).is_none())
            {
                return Err(FederationConfigError::InvalidDomain(key, wrong.clone()));
            }
        }
        let is_node = |name: &&String| match name.split_once('/') {
            Some((service, node)) => Jid::parse(service).is_ok() && !node.is_empty(),
            None => false,
        };
        let wrong = self.block_list_nodes.iter().find(|name| !is_node(name));
        wrong.map_or(Ok(()), |name| {
            Err(FederationConfigError::InvalidNode(name.clone()))
        })
    }
}

impl Default for FederationConfig {
    fn default() -> Self {
        Self {
            address: Vec::new(),
            tls_address: Vec::new(),
            proxy_protocol: ProxyProtocolConfig::default(),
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
    fn invalid_domain_patterns_are_rejected() {
        let denying = |pattern: &str| FederationConfig {
            deny: vec![pattern.to_owned()],
            ..FederationConfig::default()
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
            let wrong = FederationConfigError::InvalidDomain("deny", pattern.to_owned());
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
    fn overflowing_idle_timeout_is_rejected() {
        let federation = FederationConfig {
            idle_seconds: u64::MAX / 2,
            ..FederationConfig::default()
        };
        assert_eq!(
            federation.validate(),
            Err(FederationConfigError::IdleTooLong)
        );
    }

    #[test]
    fn zero_limit_and_invalid_block_list_node_are_rejected() {
        let federation = FederationConfig {
            servers: 0,
            ..FederationConfig::default()
        };
        let error = federation.validate().unwrap_err().to_string();
        assert_eq!(error, "federation.servers must be at least 1");
        assert_eq!(FederationConfig::default().validate(), Ok(()));
        let block_list_nodes = vec!["example.org/a".to_owned(), "example.org".to_owned()];
        let federation = FederationConfig {
            block_list_nodes,
            ..FederationConfig::default()
        };
        let error = federation.validate().unwrap_err().to_string();
        assert!(
            error.contains("example.org must have the form SERVICE/NODE"),
            "{error}"
        );
    }
}
