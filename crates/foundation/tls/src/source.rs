//! A configured certificate and the hosts that use it.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;

use crate::certificate::CertificateChainAndKey;
use crate::error::CertificateError;
use crate::files::ReloadableFromFiles;
use crate::store::CertificateInfo;
use crate::warnings::{self, CertificateWarning};

/// A configured certificate and the hosts that use it.
#[derive(Debug)]
pub(crate) struct ConfiguredCertificate {
    pub(crate) table: String,
    /// The hosts that use the certificate, in lower-case ASCII.
    pub(crate) hosts: Vec<String>,
    pub(crate) pair: ReloadableFromFiles<Arc<CertificateChainAndKey>>,
}

// === impl ConfiguredCertificate ===

impl ConfiguredCertificate {
    pub(crate) fn load(
        table: String,
        hosts: Vec<String>,
        paths: Vec<PathBuf>,
        provider: &CryptoProvider,
    ) -> Result<Self, CertificateError> {
        let pair = ReloadableFromFiles::load(paths, |paths, contents| {
            CertificateChainAndKey::make(paths, contents, provider).map(Arc::new)
        })?;
        Ok(Self { table, hosts, pair })
    }

    pub(crate) fn info(&self) -> CertificateInfo {
        CertificateInfo {
            table: self.table.clone(),
            path: self.pair.paths().first().cloned().unwrap_or_default(),
            names: self.pair.value.leaf.names.clone(),
            not_after: self.pair.value.leaf.not_after.timestamp(),
        }
    }

    /// Checks the certificate for its hosts at `now`, in Unix seconds.
    pub(crate) fn warnings(&self, now: i64) -> Vec<CertificateWarning> {
        let path = self.pair.paths().first().cloned().unwrap_or_default();
        warnings::check_certificate(&path, &self.pair.value, &self.hosts, now)
    }

    /// Logs the loaded certificate and warns of problems that make clients refuse it.
    pub(crate) fn log(&self, now: i64) {
        let facts = &self.pair.value.leaf;
        let CertificateInfo {
            table, path, names, ..
        } = self.info();
        let (issuer, not_after) = (&facts.issuer, facts.not_after);
        tracing::info!(table, path = %path.display(), ?names, issuer, %not_after, "certificate loaded");
        warnings::log(&table, &self.warnings(now));
    }
}

/// Returns the certificate and key paths, or `None` if neither is set. Fails if only one is set.
pub(crate) fn pair_paths(
    table: &str,
    certificate: Option<&PathBuf>,
    key: Option<&PathBuf>,
) -> Result<Option<Vec<PathBuf>>, CertificateError> {
    let missing = match (certificate, key) {
        (Some(certificate), Some(key)) => return Ok(Some(vec![certificate.clone(), key.clone()])),
        (None, None) => return Ok(None),
        (Some(_), None) => "key",
        (None, Some(_)) => "certificate",
    };
    Err(CertificateError::Incomplete {
        table: table.to_owned(),
        missing,
    })
}

/// Converts a host to its form in certificates and SNI: lower-case ASCII (RFC 5890 §2.3.2.1).
pub fn to_ascii_host(host: &str) -> String {
    idna::domain_to_ascii(host).unwrap_or_else(|_| host.to_ascii_lowercase())
}
