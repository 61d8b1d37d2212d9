//! Warnings about certificates that load, but that clients may refuse.

use std::fmt;
use std::path::{Path, PathBuf};

use rookery_lifecycle::Clock;

use crate::certificate::{CertificateChainAndKey, CertificateFields};
use crate::config::{HostTlsConfig, TlsConfig};
use crate::error::CertificateError;
use crate::source::{ConfiguredCertificate, pair_paths, to_ascii_host};

/// A warning about a certificate, for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateWarning {
    /// Whether clients or other nodes are certain to refuse the certificate. If false, that depends
    /// on which CAs they trust.
    pub is_certain: bool,
    /// The certificate's file.
    pub path: PathBuf,
    /// The problem and how to fix it.
    pub text: String,
}

/// Checks the configured certificates for problems that clients of these hosts may hit.
///
/// # Errors
/// When a certificate cannot be used.
pub fn certificate_warnings(
    default: &TlsConfig,
    hosts: &[(String, HostTlsConfig)],
    clock: &Clock,
) -> Result<Vec<CertificateWarning>, CertificateError> {
    let now = i64::try_from(clock.unix_millis() / 1000).unwrap_or(i64::MAX);
    Ok(load_sources(default, hosts)?
        .iter()
        .flat_map(|source| source.warnings(now))
        .collect())
}

/// Returns a warning for each of `domains`, such as the subdomain of the rooms, that no configured certificate covers.
///
/// # Errors
/// When a certificate cannot be used.
pub fn uncovered_services(
    default: &TlsConfig,
    hosts: &[(String, HostTlsConfig)],
    domains: &[String],
) -> Result<Vec<CertificateWarning>, CertificateError> {
    let sources = load_sources(default, hosts)?;
    let finding = |domain: String| {
        let covers = |source: &ConfiguredCertificate| source.pair.value.leaf.covers_host(&domain);
        if sources.iter().any(covers) {
            return None;
        }
        let is_parent = |host: &String| domain.ends_with(&format!(".{host}"));
        let of_host = sources.iter().find(|it| it.hosts.iter().any(is_parent));
        Some(CertificateWarning {
            is_certain: true,
            path: of_host.or(sources.last())?.info().path,
            text: format!(
                "does not name {domain}, so servers that require certificates cannot reach that \
                 service: have one issued that names {domain}"
            ),
        })
    };
    let domains = domains.iter().map(|domain| to_ascii_host(domain));
    Ok(domains.filter_map(finding).collect())
}

/// Loads the configured certificates. The default certificate of `[tls]` comes last.
fn load_sources(
    default: &TlsConfig,
    hosts: &[(String, HostTlsConfig)],
) -> Result<Vec<ConfiguredCertificate>, CertificateError> {
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let (mut sources, mut others) = (Vec::new(), Vec::new());
    for (host, config) in hosts {
        let (table, host) = (format!("host[{host}].tls"), to_ascii_host(host));
        match pair_paths(&table, config.certificate.as_ref(), config.key.as_ref())? {
            Some(paths) => sources.push(ConfiguredCertificate::load(
                table,
                vec![host],
                paths,
                &provider,
            )?),
            None => others.push(host),
        }
    }
    if let Some(paths) = pair_paths("tls", default.certificate.as_ref(), default.key.as_ref())? {
        sources.push(ConfiguredCertificate::load(
            "tls".to_owned(),
            others,
            paths,
            &provider,
        )?);
    }
    Ok(sources)
}

/// Logs the warnings about certificates that clients will certainly refuse.
pub(crate) fn log(table: &str, findings: &[CertificateWarning]) {
    for finding in findings.iter().filter(|finding| finding.is_certain) {
        tracing::warn!(table, "{finding}");
    }
}

/// Checks the certificate in `path` for these hosts at `now`, in Unix seconds.
pub(crate) fn check_certificate(
    path: &Path,
    pair: &CertificateChainAndKey,
    hosts: &[String],
    now: i64,
) -> Vec<CertificateWarning> {
    let facts = &pair.leaf;
    let certain = |text| CertificateWarning {
        is_certain: true,
        path: path.to_owned(),
        text,
    };
    let expired = (facts.not_after.timestamp() < now).then(|| {
        let date = facts.not_after;
        format!("has expired on {date}, and clients refuse it: renew it")
    });
    let early = (facts.not_before.timestamp() > now).then(|| {
        let date = facts.not_before;
        format!("is not valid before {date}, and clients refuse it: check the clock, or wait")
    });
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
    let strange = hosts.into_iter().filter(|host| !facts.covers_host(host));
    let strange = strange.map(|host| name_mismatch(host, facts));
    let texts = expired.into_iter().chain(early).chain(strange);
    texts
        .map(certain)
        .chain(missing_issuer_warning(path, pair))
        .collect()
}

fn name_mismatch(host: &str, facts: &CertificateFields) -> String {
    let names = facts.names.join(", ");
    if facts.is_version_1 {
        format!(
            "is an X.509 version 1 certificate without host names, so clients of {host} refuse it: have one \
             issued with subjectAltName = DNS:{host} (openssl x509 -req takes that from -extfile)"
        )
    } else if names.is_empty() {
        format!(
            "names no host, since a common name does not count, and clients of {host} refuse it: have \
             one issued with subjectAltName = DNS:{host}"
        )
    } else {
        format!(
            "is issued for {names}, not for {host}, so its clients refuse it: have one issued that \
             names {host}"
        )
    }
}

/// Returns a warning if the chain file lacks the certificate of the leaf's issuer.
///
/// This is harmless if the issuer is a root CA that clients trust, but the server cannot know that.
/// The warning has `is_certain` set only if the file holds some other CA instead, or if the leaf
/// has a download URL for its issuer. Such a URL indicates a public CA, and public CAs always sign
/// with an intermediate certificate.
fn missing_issuer_warning(
    path: &Path,
    pair: &CertificateChainAndKey,
) -> Option<CertificateWarning> {
    let own = &pair.leaf;
    // The chain is ordered, so if the file holds the leaf's issuer, that is the leaf itself (self-signed) or the next
    // certificate.
    let mut issuers = std::iter::once(own).chain(pair.rest_of_chain.first());
    if issuers.any(|issuer| issuer.has_issued(own)) {
        return None;
    }
    let is_for_nothing = |other: &CertificateFields| other.subject != own.subject;
    let is_certain = own.has_issuer_url || pair.rest_of_chain.iter().any(is_for_nothing);
    let issuer = &own.issuer;
    let text = if is_certain {
        format!(
            "lacks the certificate of {issuer}, and many clients refuse it: name the file with the \
             whole chain (fullchain.pem of certbot, fullchain.cer of acme.sh)"
        )
    } else {
        format!(
            "does not hold the certificate of {issuer}, the CA that issued it. That is right if clients \
             trust this authority itself; if it is an intermediate one, name the file with the whole \
             chain"
        )
    };
    Some(CertificateWarning {
        is_certain,
        path: path.to_owned(),
        text,
    })
}

// === impl CertificateWarning ===

impl fmt::Display for CertificateWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.path.display(), self.text)
    }
}
