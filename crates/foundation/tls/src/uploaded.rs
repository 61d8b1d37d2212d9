//! A host's certificate that came as PEM text instead of from files.

use std::path::PathBuf;
use std::sync::Arc;

use crate::certificate::CertificateChainAndKey;
use crate::error::CertificateError;
use crate::files::FileContents;
use crate::source::to_ascii_host;
use crate::warnings::check_certificate;

/// A host's certificate chain and key. It is used only for that host and its subdomains. Cheap to clone.
#[derive(Clone, Debug)]
pub struct UploadedCertificate {
    /// The certificate's name in metrics and logs.
    pub(crate) table: Arc<str>,
    /// In lower-case ASCII.
    pub(crate) host: Arc<str>,
    pub(crate) pair: Arc<CertificateChainAndKey>,
}

/// The certificate that the clients of a host get.
#[derive(Clone, Debug)]
pub struct HostCertificateStatus {
    /// The DNS names and IP addresses that the certificate is issued for.
    pub names: Vec<String>,
    /// When the certificate expires, in Unix seconds.
    pub not_after: i64,
    /// Why clients refuse the certificate.
    pub problems: Vec<String>,
}

impl UploadedCertificate {
    /// Parses a chain and its key, and checks that they belong together.
    pub fn parse(host: &str, chain: &str, key: &str) -> Result<Self, CertificateError> {
        let names = ["certificate", "key"].map(PathBuf::from);
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let pair = CertificateChainAndKey::make(
            &names,
            &FileContents::of_texts(&[chain, key]),
            &provider,
        )?;
        Ok(Self {
            table: format!("host[{host}].tls").into(),
            host: to_ascii_host(host).into(),
            pair: Arc::new(pair),
        })
    }

    /// Checks the certificate for its host at `now`, in Unix seconds.
    pub fn status(&self, now: i64) -> HostCertificateStatus {
        HostCertificateStatus::of(&self.pair, &self.host, now)
    }

    /// The certificate's names that are below its host.
    pub(crate) fn subdomains(&self) -> impl Iterator<Item = &String> {
        let names = self.pair.leaf.names.iter();
        names.filter(|name| {
            name.strip_suffix(&*self.host)
                .is_some_and(|rest| rest.ends_with('.'))
        })
    }
}

impl PartialEq for UploadedCertificate {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.pair, &other.pair)
    }
}

impl HostCertificateStatus {
    pub(crate) fn of(pair: &CertificateChainAndKey, host: &str, now: i64) -> Self {
        let warnings = check_certificate("".as_ref(), pair, &[host.to_owned()], now).into_iter();
        Self {
            names: pair.leaf.names.clone(),
            not_after: pair.leaf.not_after.timestamp(),
            problems: warnings
                .filter(|it| it.is_certain)
                .map(|it| format!("the certificate {}", it.text))
                .collect(),
        }
    }
}
