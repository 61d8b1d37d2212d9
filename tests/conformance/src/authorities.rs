//! Certificate authorities that issue client certificates for scenes.

use std::io;

use rookery_testkit::{CertificateAndKey, TestCertificateAuthority};
use tempfile::NamedTempFile;

use crate::scene::CertificateValidity;

/// Placeholder in a scene's configuration for the path of the trusted CA file.
const PLACEHOLDER: &str = "{authority}";

/// One CA that the server trusts, and one that it does not.
#[derive(Debug)]
pub(crate) struct ClientCertificateAuthorities {
    known: TestCertificateAuthority,
    unknown: TestCertificateAuthority,
    file: NamedTempFile,
}

// === impl ClientCertificateAuthorities ===

impl ClientCertificateAuthorities {
    /// Creates the CAs if the configuration contains the placeholder.
    pub(crate) fn if_needed(configuration: &str) -> io::Result<Option<Self>> {
        if !configuration.contains(PLACEHOLDER) {
            return Ok(None);
        }
        let known = TestCertificateAuthority::new("Verona").map_err(io::Error::other)?;
        let file = NamedTempFile::new()?;
        std::fs::write(file.path(), known.pem())?;
        Ok(Some(Self {
            known,
            unknown: TestCertificateAuthority::new("Verona").map_err(io::Error::other)?,
            file,
        }))
    }

    /// Replaces the placeholder in the configuration with the path of the CA file.
    pub(crate) fn configure(&self, configuration: &str) -> String {
        configuration.replace(PLACEHOLDER, &self.file.path().display().to_string())
    }

    /// Issues a client certificate for these JIDs.
    pub(crate) fn issue(
        &self,
        validity: CertificateValidity,
        addresses: &[String],
    ) -> io::Result<CertificateAndKey> {
        let (authority, valid) = match validity {
            CertificateValidity::Good => (&self.known, true),
            CertificateValidity::Forged => (&self.unknown, true),
            CertificateValidity::Expired => (&self.known, false),
        };
        authority
            .issue_to(addresses, valid)
            .map_err(io::Error::other)
    }
}
