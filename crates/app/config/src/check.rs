//! Validation across keys: settings that exclude or need each other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use rookery_stanza::BareJid;
use rookery_stream::StartTlsPolicy;

use crate::sections::{ComponentConfig, HostContactConfig, HostSection, RookeryConfig, StoreKind};

/// Minimum secret length; a shorter one is easy to guess.
pub const MIN_SECRET_LENGTH: usize = 8;

/// Upper limit of the thread count settings. It is higher than any machine's CPU count.
const MAX_THREADS: usize = 1024;

/// The lowest allowed limit on concurrent logins; with less, a few slow clients could block all other logins.
const MIN_CONCURRENT_LOGINS: usize = 16;

/// Upper limit of `shutdown.grace_seconds`. Five minutes is enough for any load balancer to notice
/// that the server is no longer ready.
const MAX_GRACE_SECONDS: u64 = 300;

/// Validates the configuration, and returns the key and an error message for each invalid setting.
pub(crate) fn check(config: &RookeryConfig) -> Vec<(String, String)> {
    let mut found = ConfigValidator::default();
    found.hosts(&config.host);
    found.abuse("abuse", config.abuse.validate());
    for (index, list) in config.abuse.block_list.iter().enumerate() {
        found.abuse(&format!("abuse.block_list.{index}"), list.validate());
    }
    found.components(config);
    found.all.extend(crate::directories::check(config));
    found.service_domains(config);
    found.certificate_and_key(
        "tls",
        config.tls.certificate.is_some(),
        config.tls.key.is_some(),
    );
    if config.tls.client_crl.is_some() && config.tls.client_ca.is_none() {
        found.add(
            "tls.client_crl",
            "has no effect without tls.client_ca; set both or none",
        );
    }
    found.listeners(config);
    found.crate_sections(config);
    found.keyed_sections(config);
    for (key, threads) in [
        ("runtime.arbiters", config.runtime.arbiters),
        ("runtime.control_threads", config.runtime.control_threads),
    ] {
        if threads > MAX_THREADS {
            found.add(key, format!("must be at most {MAX_THREADS}"));
        }
    }
    if config.limits.logins_in_progress < MIN_CONCURRENT_LOGINS {
        found.add(
            "limits.logins_in_progress",
            format!("must be at least {MIN_CONCURRENT_LOGINS}"),
        );
    }
    if config.shutdown.grace_seconds > MAX_GRACE_SECONDS {
        found.add(
            "shutdown.grace_seconds",
            format!("must be at most {MAX_GRACE_SECONDS}"),
        );
    }
    if config.shutdown.timeout_seconds == 0 {
        found.add("shutdown.timeout_seconds", "must be at least 1");
    }
    found.all
}

/// Validates one host alone, and returns the key and the message of its first problem.
pub(crate) fn check_host(host: &HostSection) -> Option<(String, String)> {
    let mut found = ConfigValidator::default();
    found.hosts(std::slice::from_ref(host));
    found.all.into_iter().next()
}

#[derive(Default)]
struct ConfigValidator {
    all: Vec<(String, String)>,
}

// === impl ConfigValidator ===

impl ConfigValidator {
    fn add(&mut self, key: impl Into<String>, text: impl Into<String>) {
        self.all.push((key.into(), text.into()));
    }

    fn hosts(&mut self, hosts: &[HostSection]) {
        if hosts.is_empty() {
            self.add(
                "host",
                "there must be at least one; add [[host]] with a name",
            );
        }
        let mut names = BTreeSet::new();
        for (index, host) in hosts.iter().enumerate() {
            let at = |key: &str| format!("host.{index}.{key}");
            match domain(&host.name) {
                Ok(name) if !names.insert(name.clone()) => {
                    self.add(
                        at("name"),
                        format!("{name} is served by another [[host]] already"),
                    );
                }
                Ok(_) => {}
                Err(text) => self.add(at("name"), text),
            }
            self.abuse(&at("abuse"), host.abuse.validate());
            let tls = &host.tls;
            self.certificate_and_key(&at("tls"), tls.certificate.is_some(), tls.key.is_some());
            for address in host.outages.iter().filter(|address| !is_uri(address)) {
                let text = format!(
                    "\"{address}\" is not a URI; write it like https://status.example.net/example.json"
                );
                self.add(at("outages"), text);
            }
            for (kind, addresses) in host.contact.by_kind() {
                for address in addresses.iter().filter(|address| !is_uri(address)) {
                    let text = format!(
                        "\"{address}\" is not a URI; write it like mailto:someone@example.org"
                    );
                    self.add(at(&format!("contact.{kind}")), text);
                }
            }
        }
    }

    fn abuse(&mut self, table: &str, checked: Result<(), rookery_abuse::InvalidSetting>) {
        if let Err(error) = checked {
            self.add(format!("{table}.{}", error.key), error.text);
        }
    }

    fn components(&mut self, config: &RookeryConfig) {
        let hosts = config
            .host
            .iter()
            .filter_map(|host| domain(&host.name).ok());
        let mut names: BTreeMap<String, &str> = hosts.map(|name| (name, "[[host]]")).collect();
        for (index, component) in config.component.iter().enumerate() {
            let at = |key: &str| format!("component.{index}.{key}");
            match domain_of(component) {
                Ok(name) => {
                    if let Some(other) = names.insert(name.clone(), "another [[component]]") {
                        self.add(at("name"), format!("{name} is served by {other} already"));
                    }
                }
                Err(text) => self.add(at("name"), text),
            }
            match (component.secret.as_str(), &component.secret_file) {
                ("", None) => self.add(
                    at("secret"),
                    "is missing; set it, or secret_file to a file that holds it",
                ),
                ("", Some(_)) => {}
                (_, Some(_)) => self.add(at("secret"), "conflicts with secret_file; set one"),
                (secret, None) if secret.chars().count() < MIN_SECRET_LENGTH => self.add(
                    at("secret"),
                    format!("must have at least {MIN_SECRET_LENGTH} characters"),
                ),
                _ => {}
            }
        }
    }

    /// Checks that the MUC, pubsub and SIP domains are valid and not served by anything else.
    fn service_domains(&mut self, config: &RookeryConfig) {
        let hosts = config.host.iter().map(|host| (&host.name, "[[host]]"));
        let components = config.component.iter();
        let components = components.map(|component| (&component.name, "[[component]]"));
        let others = hosts.chain(components);
        let others = others.filter_map(|(name, table)| Some((domain(name).ok()?, table)));
        let mut names: BTreeMap<String, &str> = others.collect();
        let services = [
            ("muc.domains", &config.muc.domains),
            ("pubsub.domains", &config.pubsub.domains),
        ];
        let named = services.into_iter().flat_map(|(table, domains)| {
            let domains = domains.iter().flatten().enumerate();
            domains.map(move |(index, name)| (table, format!("{table}.{index}"), name))
        });
        let sip = config.sip.domain.iter().enumerate();
        let sip = sip.map(|(index, it)| {
            (
                "[[sip.domain]]",
                format!("sip.domain.{index}.name"),
                &it.name,
            )
        });
        for (table, key, name) in named.chain(sip) {
            match domain(name) {
                _ if name.is_empty() => self.add(key, "is missing; set it to a domain"),
                Ok(name) => {
                    if let Some(other) = names.insert(name.clone(), table) {
                        self.add(key, format!("{name} is served by {other} already"));
                    }
                }
                Err(text) => self.add(key, text),
            }
        }
    }

    fn certificate_and_key(&mut self, table: &str, certificate: bool, key: bool) {
        match (certificate, key) {
            (true, false) => {
                self.add(
                    format!("{table}.key"),
                    "is missing; name the file with the private key, which may be that of the certificate",
                );
            }
            (false, true) => {
                self.add(
                    format!("{table}.certificate"),
                    "is missing; tls.key needs a certificate",
                );
            }
            _ => {}
        }
    }

    fn listeners(&mut self, config: &RookeryConfig) {
        let c2s = &config.listener.c2s;
        let open: Vec<_> = c2s
            .address
            .iter()
            .filter(|address| !address.ip().is_loopback())
            .collect();
        if c2s.starttls != StartTlsPolicy::Required
            && let Some(address) = open.first()
        {
            let text = format!(
                "must be \"required\", since {address} can be reached from other machines: client traffic would \
                 be unencrypted; or listen on loopback only"
            );
            self.add("listener.c2s.starttls", text);
        }
        let component = &config.listener.component;
        let remote = component.address.iter().find(|it| !it.ip().is_loopback());
        if let Some(address) = remote
            && !component.allow_remote
        {
            let text = format!(
                "{address} can be reached from other machines, and component traffic is not encrypted: \
                 listen on loopback, or set allow_remote = true where the network is trusted"
            );
            self.add("listener.component.address", text);
        }
        let http = &config.listener.http;
        let listeners: [(&str, &[SocketAddr]); 9] = [
            ("listener.c2s.address", &c2s.address),
            ("listener.c2s_tls.address", &config.listener.c2s_tls.address),
            ("listener.component.address", &component.address),
            ("listener.http.address", &http.address),
            ("listener.http.tls_address", &http.tls_address),
            ("listener.relay.address", &config.listener.relay.address),
            ("listener.ops.address", &config.listener.ops.address),
            ("federation.address", &config.federation.address),
            ("federation.tls_address", &config.federation.tls_address),
        ];
        if let Some(url) = &http.url
            && !is_http_url(url)
        {
            let text =
                format!("\"{url}\" is not a valid URL; write it like https://chat.example.org");
            self.add("listener.http.url", text);
        }
        let mut taken = BTreeMap::new();
        for (key, addresses) in listeners {
            // Port 0 means any free port, so it cannot conflict with another listener.
            for address in addresses.iter().filter(|address| address.port() != 0) {
                if let Some(other) = taken.insert(*address, key) {
                    self.add(key, format!("{address} is used by {other} already"));
                }
            }
        }
    }

    /// Validates the sections that other crates define, by calling those crates' own checks.
    fn crate_sections(&mut self, config: &RookeryConfig) {
        if let Err(error) = config.stream.validate() {
            self.add(
                format!("stream.{}", error.key),
                format!("must be {}", error.allowed),
            );
        }
        if let Err(error) = config.session.validate() {
            self.add(
                format!("session.{}", error.key),
                format!("must be {}", error.allowed),
            );
        }
        if let Err(error) = config.store.log.validate() {
            self.add(
                format!("store.log.{}", error.key),
                format!("must be {}", error.allowed),
            );
        }
        if let Err(error) = config.store.postgres.validate() {
            self.add(format!("store.postgres.{}", error.key), error.what);
        }
        if let Err(error) = config.store.redis.validate() {
            // The Redis URLs may contain a password, which must stay out of the error message.
            let urls = config.store.redis.urls.iter().map(|url| format!("{url:?}"));
            let what = urls.fold(error.what, |what, url| what.replace(&url, "an address"));
            self.add(format!("store.redis.{}", error.key), what);
        }
        if let Err(error) = config.cluster.validate() {
            self.add(format!("cluster.{}", error.key), error.what);
        }
        if config.cluster.listen.is_some() && config.store.kind == StoreKind::Embedded {
            self.add(
                "store.kind",
                "must be \"postgres\" or \"redis\" where cluster.listen is set: the nodes must share one store",
            );
        }
        if config.cluster.listen.is_some() && config.acme.enabled {
            self.add(
                "acme.enabled",
                "works on a single node only: in a cluster the CA's challenge could reach the wrong node; get \
                 the certificate from your platform",
            );
        }
        if config.acme.enabled && config.listener.http.address.is_empty() {
            self.add(
                "acme.enabled",
                "needs listener.http.address: the CA validates the HTTP challenge there",
            );
        }
    }

    /// Validates sections such as `[auth]` and `[muc]`, whose error messages already start with the invalid setting's
    /// key.
    fn keyed_sections(&mut self, config: &RookeryConfig) {
        self.add_keyed_error(config.admin.parse_accounts().err());
        self.add_keyed_error(rookery_admin::AdminTokens::new(&config.admin.token).err());
        self.add_keyed_error(config.auth.validate().err());
        self.add_keyed_error(config.listener.component.validate().err());
        self.add_keyed_error(config.federation.validate().err());
        self.add_keyed_error(config.listener.pass.validate().err());
        for problem in config.sip.problems() {
            self.add_keyed_error(Some(problem));
        }
        self.add_keyed_error(config.muc.validate().err());
        self.add_keyed_error(config.pubsub.validate().err());
        self.add_keyed_error(config.log.validate().err());
        self.add_keyed_error(config.tracing.validate().err());
        self.add_keyed_error(config.webhooks.validate().err());
        self.add_keyed_error(config.features.validate().err());
        self.add_keyed_error(config.archive.validate().err());
        let is_cluster = config.cluster.listen.is_some();
        self.add_keyed_error(config.uploads.validate(is_cluster).err());
        let backup = &config.backup;
        if let Err(error) = backup.bucket.validate() {
            self.add(format!("backup.{}", error.key), error.text);
        }
        if backup.directory.is_some() && !backup.bucket.name.is_empty() {
            let text = "cannot be combined with backup.bucket; set only one";
            self.add("backup.directory", text);
        }
    }

    /// Records an error whose message already begins with its key, such as `auth.retries must be …` or `log.level: …`.
    fn add_keyed_error(&mut self, error: Option<impl ToString>) {
        let Some(message) = error.map(|error| error.to_string()) else {
            return;
        };
        match message.split_once(' ') {
            Some((key, text)) => self.add(key.trim_end_matches(':'), text),
            None => self.add("", message),
        }
    }
}

/// The normalised domain of a component, or the problem with its name.
fn domain_of(component: &ComponentConfig) -> Result<String, String> {
    if component.name.is_empty() {
        let text = "is missing; every [[component]] has a name, the domain that it serves";
        return Err(text.to_owned());
    }
    domain(&component.name)
}

/// The normalised domain of a host, or the problem with its name.
fn domain(name: &str) -> Result<String, String> {
    if name.is_empty() {
        return Err("is missing; every [[host]] has a name, the domain that it serves".to_owned());
    }
    match BareJid::parse(name) {
        Ok(jid) if jid.local().is_none() => Ok(jid.domain().to_owned()),
        Ok(_) => Err(format!(
            "\"{name}\" is not a domain; remove the part before the @"
        )),
        Err(error) => Err(format!("\"{name}\" is not a domain: {error}")),
    }
}

/// Whether a text has a URI scheme (RFC 3986 §3.1) and a non-empty remainder.
fn is_uri(text: &str) -> bool {
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|first: char| first.is_ascii_alphabetic())
            && scheme
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.'))
    };
    text.split_once(':').is_some_and(|(scheme, rest)| {
        is_scheme(scheme) && !rest.is_empty() && !text.contains(char::is_whitespace)
    })
}

/// Whether a text is an HTTP or HTTPS URL without a query or fragment.
fn is_http_url(text: &str) -> bool {
    let rest = text
        .strip_prefix("https://")
        .or(text.strip_prefix("http://"));
    let is_plain = |c: char| c.is_ascii_graphic() && !"?#\"'<>\\".contains(c);
    rest.is_some_and(|rest| {
        !rest.is_empty() && !rest.starts_with('/') && rest.chars().all(is_plain)
    })
}

// === impl HostContactConfig ===

impl HostContactConfig {
    /// Returns each key of `[host.contact]`, such as `abuse`, with its contact addresses.
    pub fn by_kind(&self) -> [(&'static str, &[String]); 7] {
        [
            ("abuse", &self.abuse),
            ("admin", &self.admin),
            ("feedback", &self.feedback),
            ("sales", &self.sales),
            ("security", &self.security),
            ("status", &self.status),
            ("support", &self.support),
        ]
    }
}
