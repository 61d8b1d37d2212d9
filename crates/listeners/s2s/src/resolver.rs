//! DNS lookup of a domain's servers (RFC 6120 §3.2, XEP-0368) and TLSA records (RFC 7673). Filters private addresses.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverConfig};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::lookup_ip::LookupIp;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::dnssec::TrustAnchors;
use hickory_resolver::proto::rr::{RData, Record, RecordType};
use rookery_lifecycle::AddressRange;
use rookery_tls::TlsaRecord;
use tokio::time::timeout;

use crate::config::FederationConfig;
use crate::targets::{ConnectTargetPriority, ConnectTargetQueue, PREFERRED_LOOKUP_WAIT};

/// The default s2s port (RFC 6120 §14.7).
const PORT: u16 = 5269;

/// Timeout of a query to one name server.
const NAME_SERVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of attempts per DNS query.
const ATTEMPTS: usize = 3;

/// The most SRV records of one domain that are followed.
const MAX_SRV_RECORDS: usize = 8;

/// Maximum time to cache a negative DNS answer, regardless of its TTL. It is shorter than the reconnect back-off, so
/// that each retry makes a fresh lookup.
const MAX_NEGATIVE_TTL: Duration = Duration::from_secs(5);

/// Non-public ranges: loopback, private, link-local, documentation, test, multicast and translation (RFC 6890).
const NOT_PUBLIC: [&str; 24] = [
    "0.0.0.0/8",
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "192.88.99.0/24",
    "192.168.0.0/16",
    "198.18.0.0/15",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "224.0.0.0/4",
    "240.0.0.0/4",
    "::/96",
    "64:ff9b::/96",
    "64:ff9b:1::/48",
    "100::/64",
    "2001::/23",
    "2001:db8::/32",
    "2002::/16",
    "fc00::/7",
    "fe80::/9",
];

/// The DNS resolver for s2s.
#[derive(Debug)]
pub(crate) struct S2sResolver {
    dns: TokioResolver,
    not_public: Vec<AddressRange>,
    private: Vec<AddressRange>,
    /// DNSSEC validation is on.
    is_validating: bool,
}

/// One address of a remote server, and how to secure a connection to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectTarget {
    pub(crate) address: SocketAddr,
    /// Whether the connection starts with TLS instead of STARTTLS (XEP-0368).
    pub(crate) is_direct: bool,
    /// The SRV target's host name, if DNSSEC authenticated the record.
    pub(crate) host: Option<Arc<str>>,
    /// TLSA records; if there are any, the certificate must match one (RFC 7673 §4).
    pub(crate) tlsa_records: Arc<[TlsaRecord]>,
}

/// A record of type SRV (RFC 2782).
#[derive(Clone, Debug, PartialEq, Eq)]
struct SrvRecord {
    priority: u16,
    weight: u16,
    port: u16,
    host: String,
    is_direct: bool,
    /// DNSSEC authenticated the record.
    is_secure: bool,
}

/// Why a domain yields no address to connect to.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServerLookupError {
    #[error("the domain has no server according to DNS")]
    NoServer,
    #[error("the domain has no server: its host {0} has no IP address in DNS")]
    NoAddress(String),
    #[error(
        "the remote server's address {0} is in a private network; see federation.private_networks to allow it"
    )]
    Private(IpAddr),
    #[error("DNS lookup failed: {0}")]
    Dns(NetError),
}

/// Why the resolver cannot be created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResolverSetupError {
    #[error("federation.name_servers: cannot create the DNS resolver: {0}")]
    Dns(#[from] NetError),
    #[error("federation.dnssec_keys: {0}")]
    Keys(String),
}

/// The configured DNSSEC trust anchors, if any.
pub(crate) fn trusted_keys(
    config: &FederationConfig,
) -> Result<Option<TrustAnchors>, ResolverSetupError> {
    let path = config.dnssec_keys.as_ref().filter(|_| config.dnssec);
    let keys = path.map(|path| TrustAnchors::from_file(path)).transpose();
    keys.map_err(|error| ResolverSetupError::Keys(error.to_string()))
}

// === impl ConnectTarget ===

impl fmt::Display for ConnectTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let how = if self.is_direct {
            " with direct TLS"
        } else {
            ""
        };
        write!(f, "{}{how}", self.address)
    }
}

// === impl SrvRecord ===

impl SrvRecord {
    /// Whether the SRV record names a host. The target `.` means that the domain does not offer the
    /// service (RFC 6120 §3.2.1).
    fn has_target(&self) -> bool {
        self.host != "."
    }
}

// === impl S2sResolver ===

impl S2sResolver {
    pub(crate) fn new(config: &FederationConfig) -> Result<Self, ResolverSetupError> {
        let mut builder = if config.name_servers.is_empty() {
            TokioResolver::builder_tokio()?
        } else {
            let servers = config.name_servers.iter().map(|server| {
                let connections =
                    [ConnectionConfig::udp(), ConnectionConfig::tcp()].map(|mut it| {
                        it.port = server.port();
                        it
                    });
                NameServerConfig::new(server.ip(), true, connections.to_vec())
            });
            let servers = ResolverConfig::from_name_servers(servers.collect());
            TokioResolver::builder_with_config(servers, TokioRuntimeProvider::default())
        };
        // Query one name server at a time, with a short timeout. If they were queried in parallel,
        // an unresponsive one would delay answers that must be retried over TCP.
        let options = builder.options_mut();
        options.num_concurrent_reqs = 1;
        (options.timeout, options.attempts) = (NAME_SERVER_TIMEOUT, ATTEMPTS);
        options.negative_max_ttl = Some(MAX_NEGATIVE_TTL);
        options.validate = config.dnssec;
        if config.dnssec {
            // Disable the cache, because it does not keep the DNSSEC status of a CNAME record.
            options.cache_size = 0;
            options.preserve_intermediates = true;
        }
        if let Some(keys) = trusted_keys(config)? {
            builder = builder.with_trust_anchor(Arc::new(keys));
        }
        let ranges = NOT_PUBLIC.iter().map(|range| AddressRange::from_str(range));
        Ok(Self {
            dns: builder.build()?,
            not_public: ranges.flatten().collect(),
            private: config.private_networks.clone(),
            is_validating: config.dnssec,
        })
    }

    /// Drops all cached answers.
    pub(crate) fn clear_cache(&self) {
        self.dns.clear_cache();
    }

    /// Looks up the servers of a domain. Returns as soon as there is an address to try.
    pub(crate) async fn find(
        &self,
        domain: &str,
    ) -> Result<ConnectTargetQueue<'_>, ServerLookupError> {
        let mut targets = ConnectTargetQueue::default();
        let literal = domain.trim_matches(['[', ']']).parse::<IpAddr>();
        if let Ok(address) = literal {
            targets.ready = self.retain_allowed(vec![ConnectTarget {
                address: SocketAddr::new(address, PORT),
                is_direct: false,
                host: None,
                tlsa_records: Arc::default(),
            }])?;
            return Ok(targets);
        }
        let name = rookery_tls::to_ascii_host(domain);
        let (mut services, srv_failure) = self.all_services(&name).await?;
        // Without SRV records, connect to the domain's own address. This fallback also applies when the SRV lookup
        // gets no answer (RFC 6120 §3.2.1, rule 9).
        if services.is_empty() {
            services.push(SrvRecord {
                priority: 0,
                weight: 0,
                port: PORT,
                host: format!("{name}."),
                is_direct: false,
                is_secure: false,
            });
        }
        services.retain(SrvRecord::has_target);
        let services = ordered(services, random).into_iter().take(MAX_SRV_RECORDS);
        for (record, service) in services.enumerate() {
            for is_ipv4 in [false, true] {
                let lookup = self.addresses(service.clone(), is_ipv4);
                targets.add(ConnectTargetPriority { record, is_ipv4 }, lookup);
            }
        }
        match (targets.refill().await, srv_failure) {
            (Ok(()), _) => Ok(targets),
            // No address was found, but an SRV lookup had failed. Report that DNS error instead of
            // "no server", because the missing SRV records may have named a server.
            (Err(_), Some(error)) => Err(ServerLookupError::Dns(error)),
            (Err(failure), None) => Err(failure),
        }
    }

    /// The SRV records for STARTTLS and for direct TLS, and the error if one of the two lookups failed.
    async fn all_services(
        &self,
        name: &str,
    ) -> Result<(Vec<SrvRecord>, Option<NetError>), ServerLookupError> {
        let mut lookups = FuturesUnordered::new();
        lookups.push(self.services(format!("_xmpps-server._tcp.{name}."), true));
        lookups.push(self.services(format!("_xmpp-server._tcp.{name}."), false));
        let (mut services, mut failure) = (Vec::new(), None);
        loop {
            let next = if !self.is_validating && services.iter().any(SrvRecord::has_target) {
                let next = timeout(PREFERRED_LOOKUP_WAIT, lookups.next()).await;
                next.unwrap_or(Some(Err(NetError::Timeout)))
            } else {
                lookups.next().await
            };
            match next {
                Some(Ok(found)) => services.extend(found),
                // RFC 7673 §3.1: with DNSSEC, a failed lookup is fatal, since an attacker may be suppressing records.
                Some(Err(error)) if self.is_validating => {
                    return Err(ServerLookupError::Dns(error));
                }
                Some(Err(error)) => {
                    tracing::debug!(domain = name, %error, "SRV lookup failed");
                    failure = Some(error);
                    if services.iter().any(SrvRecord::has_target) {
                        break;
                    }
                }
                None => break,
            }
        }
        // Put direct TLS first, so that the order of equal SRV records does not depend on which DNS answer came first.
        services.sort_by_key(|service| !service.is_direct);
        Ok((services, failure))
    }

    /// Looks up the IPv4 or IPv6 addresses of an SRV target, and keeps those that this server may
    /// connect to.
    async fn addresses(
        &self,
        service: SrvRecord,
        is_ipv4: bool,
    ) -> Result<Vec<ConnectTarget>, ServerLookupError> {
        let record_type = if is_ipv4 {
            RecordType::A
        } else {
            RecordType::AAAA
        };
        match self.targets(&service, record_type).await {
            Ok(targets) if !targets.is_empty() => self.retain_allowed(targets),
            Err(error) if !is_negative_answer(&error) => Err(ServerLookupError::Dns(error)),
            _ => Err(ServerLookupError::NoAddress(service.host)),
        }
    }

    /// Looks up the IP addresses and TLSA records of the host that an SRV record names.
    async fn targets(
        &self,
        service: &SrvRecord,
        record_type: RecordType,
    ) -> Result<Vec<ConnectTarget>, NetError> {
        let found = self.dns.lookup(service.host.as_str(), record_type).await?;
        let is_secure = service.is_secure && relevant_records(&found).1;
        let published = if is_secure {
            self.lookup_tlsa(service).await?
        } else {
            Arc::default()
        };
        let host = (service.is_secure).then(|| service.host.trim_end_matches('.').into());
        let target = |address| ConnectTarget {
            address: SocketAddr::new(address, service.port),
            is_direct: service.is_direct,
            host: host.clone(),
            tlsa_records: Arc::clone(&published),
        };
        Ok(LookupIp::from(found).iter().map(target).collect())
    }

    /// Looks up the TLSA records of an SRV target (RFC 7673 §3.3). On an error, the caller must not connect to that
    /// target.
    async fn lookup_tlsa(&self, service: &SrvRecord) -> Result<Arc<[TlsaRecord]>, NetError> {
        let name = format!("_{}._tcp.{}", service.port, service.host);
        let found = match self.dns.tlsa_lookup(name).await {
            Ok(found) => found,
            Err(error) if is_negative_answer(&error) => return Ok(Arc::default()),
            Err(error) => return Err(error),
        };
        let (records, is_secure) = relevant_records(&found);
        if !is_secure {
            return Ok(Arc::default());
        }
        let published = records.into_iter().filter_map(|record| {
            let RData::TLSA(record) = &record.data else {
                return None;
            };
            let means = [
                record.cert_usage.into(),
                record.selector.into(),
                record.matching.into(),
            ];
            TlsaRecord::new(means, &record.cert_data)
        });
        Ok(published.collect())
    }

    async fn services(&self, name: String, is_direct: bool) -> Result<Vec<SrvRecord>, NetError> {
        let found = match self.dns.srv_lookup(name).await {
            Ok(found) => found,
            Err(error) if is_negative_answer(&error) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let (mut records, is_secure) = relevant_records(&found);
        if !self.is_validating {
            records = found.answers().iter().collect();
        }
        let services = records.into_iter().filter_map(|record| {
            let RData::SRV(service) = &record.data else {
                return None;
            };
            Some(SrvRecord {
                priority: service.priority,
                weight: service.weight,
                port: service.port,
                host: service.target.to_ascii(),
                is_direct,
                is_secure,
            })
        });
        Ok(services.collect())
    }

    /// Removes non-public addresses, unless `private_networks` allows them.
    fn retain_allowed(
        &self,
        mut targets: Vec<ConnectTarget>,
    ) -> Result<Vec<ConnectTarget>, ServerLookupError> {
        let is_in = |ranges: &[AddressRange], address| ranges.iter().any(|it| it.contains(address));
        let first = targets.first().map(|target| target.address.ip());
        targets.retain(|target| {
            let address = target.address.ip();
            let is_public = !is_in(&self.not_public, address) && !address.is_multicast();
            is_public || is_in(&self.private, address)
        });
        match first {
            Some(address) if targets.is_empty() => Err(ServerLookupError::Private(address)),
            _ => Ok(targets),
        }
    }
}

/// Picks from a DNS answer the records for the queried name and its CNAME aliases, ignoring
/// unrelated ones. Also returns whether DNSSEC authenticated all the picked records.
fn relevant_records(found: &Lookup) -> (Vec<&Record>, bool) {
    let mut names = vec![found.query().name().clone()];
    let mut records: Vec<&Record> = Vec::new();
    let mut at = 0;
    while let Some(name) = names.get(at).cloned() {
        at += 1;
        let answers = found.answers().iter();
        let own = answers.filter(|it| it.name == name && it.record_type() != RecordType::RRSIG);
        for record in own {
            if let RData::CNAME(alias) = &record.data
                && !names.contains(&alias.0)
            {
                names.push(alias.0.clone());
            }
            records.push(record);
        }
    }
    let is_secure = !records.is_empty() && records.iter().all(|it| it.proof.is_secure());
    (records, is_secure)
}

/// Whether the error is a negative answer, including one from an unsigned zone.
fn is_negative_answer(error: &NetError) -> bool {
    let is_insecure = |error: &DnsError| match error {
        DnsError::Nsec { proof, .. } => proof.is_insecure(),
        _ => false,
    };
    error.is_no_records_found() || matches!(error, NetError::Dns(error) if is_insecure(error))
}

fn random(below: u32) -> u32 {
    let mut bytes = [0; 4];
    // If no random bytes are available, pick the first SRV record.
    if getrandom::fill(&mut bytes).is_err() {
        return 0;
    }
    u32::from_ne_bytes(bytes) % below.max(1)
}

/// Orders SRV records by priority, then randomly by weight (RFC 2782).
fn ordered(mut services: Vec<SrvRecord>, mut random: impl FnMut(u32) -> u32) -> Vec<SrvRecord> {
    services.sort_by_key(|service| (service.priority, service.weight));
    let mut ordered = Vec::with_capacity(services.len());
    while let Some(priority) = services.first().map(|service| service.priority) {
        let equals = services.iter().take_while(|it| it.priority == priority);
        let sum: u32 = equals.map(|service| u32::from(service.weight)).sum();
        let mut left = random(sum + 1);
        let chosen = services.iter().position(|service| {
            let weight = u32::from(service.weight);
            let is_chosen = left <= weight;
            left = left.saturating_sub(weight);
            is_chosen
        });
        ordered.push(services.remove(chosen.unwrap_or_default()));
    }
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(priority: u16, weight: u16, host: &str) -> SrvRecord {
        SrvRecord {
            priority,
            weight,
            port: PORT,
            host: host.to_owned(),
            is_direct: false,
            is_secure: false,
        }
    }

    #[test]
    fn srv_records_are_ordered_by_priority_then_weight_rfc2782() {
        let all = vec![
            service(20, 0, "d"),
            service(10, 60, "a"),
            service(10, 20, "b"),
            service(10, 0, "c"),
        ];
        let order = |chance: fn(u32) -> u32| {
            let ordered = ordered(all.clone(), chance);
            ordered.into_iter().map(|it| it.host).collect::<String>()
        };
        assert_eq!(order(|_| 0), "cbad");
        assert_eq!(order(|below| below - 1), "abcd");
    }

    #[tokio::test]
    async fn private_addresses_are_rejected_unless_configured() {
        let mut config = FederationConfig {
            name_servers: vec!["127.0.0.1:9".parse().unwrap()],
            ..FederationConfig::default()
        };
        let resolver = S2sResolver::new(&config).unwrap();
        for address in [
            "127.0.0.1",
            "[::1]",
            "169.254.169.254",
            "[::ffff:10.0.0.1]",
            "[fd00::1]",
            "[fe80::1]",
            "[2002:7f00:1::]",
        ] {
            let found = resolver.find(address).await;
            assert!(
                matches!(found, Err(ServerLookupError::Private(_))),
                "{address}"
            );
        }
        assert_eq!(resolver.find("8.8.8.8").await.unwrap().ready.len(), 1);
        config.private_networks = vec!["10.0.0.0/8".parse().unwrap()];
        let resolver = S2sResolver::new(&config).unwrap();
        assert!(resolver.find("10.1.2.3").await.is_ok());
        assert!(resolver.find("127.0.0.1").await.is_err());
    }
}
