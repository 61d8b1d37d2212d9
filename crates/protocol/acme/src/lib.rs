//! Orders and renews certificates from an ACME CA (RFC 8555). The HTTP listener serves the http-01 challenges (§8.3).

mod client;
mod issued;
mod renewal;
mod schedule;
mod transport;

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use instant_acme::LetsEncrypt;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::client::AcmeClient;
use self::issued::IssuedCertificate;
pub use self::renewal::{CertificateRenewalTask, certificate_path, install_placeholder};

/// `[acme]`: certificates from an ACME CA (RFC 8555), such as Let's Encrypt, for hosts without a configured one.
/// The CA validates each name on port 80, so `listener.http.address` must be reachable there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AcmeConfig {
    /// Whether to request certificates. Enabling this accepts the CA's terms of service.
    pub enabled: bool,
    /// Contact addresses for a new account at the CA, such as `mailto:admin@example.org`. Let's Encrypt sends no
    /// expiry warnings.
    pub contact: Vec<String>,
    /// The URL of the CA's ACME directory.
    pub directory: String,
    /// PEM file with the CA that signed the directory's HTTPS certificate, if the system does not trust it.
    pub ca: Option<PathBuf>,
    /// Additional names for the certificate, besides those of the hosts.
    pub names: Vec<String>,
}

/// The responses to pending http-01 challenges, keyed by token (the last segment of the URL path).
#[derive(Clone, Debug, Default)]
pub struct AcmeChallenges(Arc<Mutex<HashMap<String, String>>>);

/// Why an ACME request failed.
#[derive(Debug, thiserror::Error)]
enum AcmeError {
    /// The ACME CA refused a request, or could not be reached.
    #[error("{0}")]
    Authority(#[from] instant_acme::Error),
    /// The ACME CA could not validate some DNS names. Holds each name with the CA's reason.
    #[error("the ACME CA could not validate these DNS names: {0}")]
    Validation(String),
    /// The order did not finish in time.
    #[error("the ACME CA did not finish the certificate order in time")]
    Timeout,
    /// The ACME CA sent a response that violates RFC 8555 or RFC 9773.
    #[error("the ACME CA sent an invalid {0}")]
    Invalid(&'static str),
    /// A file cannot be read or written.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
}

// === impl AcmeChallenges ===

impl AcmeChallenges {
    /// The key authorization for a pending http-01 token (RFC 8555 §8.3).
    pub fn response(&self, token: &str) -> Option<String> {
        self.0.lock().get(token).cloned()
    }
}

// === impl AcmeConfig ===

impl Default for AcmeConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            contact: Vec::new(),
            directory: LetsEncrypt::Production.url().to_owned(),
            ca: None,
            names: Vec::new(),
        }
    }
}

/// Atomically writes a file that only this user can read.
fn write_private(path: &Path, text: &[u8]) -> io::Result<()> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;
    let new = path.with_extension("new");
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&new)?;
    file.write_all(text)?;
    file.sync_all()?;
    std::fs::rename(&new, path)
}
