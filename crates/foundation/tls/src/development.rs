//! Generates a development CA and certificate when no certificate is configured.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rookery_lifecycle::Clock;

use crate::certificate::{CertificateChainAndKey, CertificateFields, chain};
use crate::error::CertificateError;
use crate::files::FileContents;
use crate::source::to_ascii_host;

const DAY: u64 = 24 * 60 * 60;
const CA_LIFETIME_SECS: u64 = 3650 * DAY;
const CERTIFICATE_LIFETIME_SECS: u64 = 365 * DAY;
/// A certificate with less validity left than this is regenerated.
const RENEWAL_MARGIN: u64 = 30 * DAY;

/// Paths of the development certificate, its key and its CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DevelopmentCertificateFiles {
    /// The certificate chain, for [`TlsConfig::certificate`](crate::TlsConfig::certificate).
    pub certificate: PathBuf,
    /// The certificate's private key, for [`TlsConfig::key`](crate::TlsConfig::key).
    pub key: PathBuf,
    /// The authority's certificate: a client that trusts it accepts the server.
    pub ca: PathBuf,
    /// Whether the files were newly generated instead of reused.
    pub is_generated: bool,
}

/// Ensures that `directory` holds a certificate for the hosts `names` that is valid for the next 30 days.
///
/// The CA key is reused when the certificate is regenerated, so clients that trust the CA keep working. Only the
/// server's user can read the keys.
pub fn ensure_development_certificate(
    directory: &Path,
    names: &[String],
    clock: &Clock,
) -> Result<DevelopmentCertificateFiles, CertificateError> {
    let mut development = DevelopmentCertificateFiles {
        certificate: directory.join("certificate.pem"),
        key: directory.join("key.pem"),
        ca: directory.join("ca.pem"),
        is_generated: false,
    };
    let mut names: Vec<String> = names.iter().map(|name| to_ascii_host(name)).collect();
    names.sort_unstable();
    names.dedup();
    let now = clock.unix_millis() / 1000;
    if !development.is_usable(&names, now) {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .map_err(|source| unwritable(directory, source))?;
        development.generate(&directory.join("ca-key.pem"), names, now)?;
        development.is_generated = true;
    }
    Ok(development)
}

// === impl DevelopmentCertificateFiles ===

impl DevelopmentCertificateFiles {
    /// Whether the files exist, match each other, cover exactly `names` (sorted) and do not expire soon.
    fn is_usable(&self, names: &[String], now: u64) -> bool {
        let (Ok(pair), Some(authority)) = (self.pair(), self.authority()) else {
            return false;
        };
        let is_issuer = authority.has_issued(&pair.leaf);
        let mut named = pair.leaf.names;
        named.sort_unstable();
        let until = i64::try_from(now + RENEWAL_MARGIN).unwrap_or(i64::MAX);
        named == names
            && pair.leaf.not_after.timestamp() > until
            && authority.not_after.timestamp() > until
            && is_issuer
    }

    fn pair(&self) -> Result<CertificateChainAndKey, CertificateError> {
        let paths = [self.certificate.clone(), self.key.clone()];
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        CertificateChainAndKey::make(&paths, &FileContents::read(&paths)?, &provider)
    }

    fn authority(&self) -> Option<CertificateFields> {
        let contents = FileContents::read(std::slice::from_ref(&self.ca)).ok()?;
        let chain = chain(&self.ca, contents.get(0)).ok()?;
        CertificateFields::read(&self.ca, chain.first()?).ok()
    }

    fn generate(
        &self,
        ca_key: &Path,
        names: Vec<String>,
        now: u64,
    ) -> Result<(), CertificateError> {
        let authority_key = authority_key(ca_key)?;
        let authority = authority_params(&authority_key, now);
        write(
            &self.ca,
            0o644,
            &authority.self_signed(&authority_key)?.pem(),
        )?;
        let issuer = Issuer::from_params(&authority, authority_key);

        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::new(names)?;
        params
            .distinguished_name
            .push(DnType::CommonName, "Rookery development server");
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        valid_for(&mut params, now, CERTIFICATE_LIFETIME_SECS);
        write(&self.key, 0o600, &key.serialize_pem())?;
        write(
            &self.certificate,
            0o644,
            &params.signed_by(&key, &issuer)?.pem(),
        )
    }
}

/// Loads the CA key, or generates one.
fn authority_key(path: &Path) -> Result<KeyPair, CertificateError> {
    let there = FileContents::read(&[path.to_owned()]).ok();
    let there = there.and_then(|contents| {
        let pem = std::str::from_utf8(contents.get(0)).ok()?;
        KeyPair::from_pem(pem).ok()
    });
    if let Some(key) = there {
        return Ok(key);
    }
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    write(path, 0o600, &key.serialize_pem())?;
    Ok(key)
}

/// CA parameters per RFC 6120 §13.7.1.1: a subject, `cA` and the key usage `digitalSignature`. The subject includes
/// part of the key id, so that clients can tell several development CAs apart.
fn authority_params(key: &KeyPair, now: u64) -> CertificateParams {
    let mut params = CertificateParams::default();
    let id = params.key_identifier(key);
    let id = id
        .iter()
        .take(4)
        .fold(0_u32, |id, byte| (id << 8) | u32::from(*byte));
    let name = format!("Rookery development CA {id:08x}");
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::CrlSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    valid_for(&mut params, now, CA_LIFETIME_SECS);
    params
}

fn valid_for(params: &mut CertificateParams, now: u64, life: u64) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_secs(now.saturating_sub(DAY));
    params.not_after = epoch + Duration::from_secs(now.saturating_add(life));
}

/// Writes a file atomically.
fn write(path: &Path, mode: u32, contents: &str) -> Result<(), CertificateError> {
    let new = path.with_extension("new");
    let write = || -> io::Result<()> {
        if let Err(error) = std::fs::remove_file(&new)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&new)?;
        file.write_all(contents.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&new, path)
    };
    write().map_err(|source| unwritable(path, source))
}

fn unwritable(path: &Path, source: io::Error) -> CertificateError {
    CertificateError::Unwritable {
        path: path.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;
    use x509_parser::prelude::{FromDer, X509Certificate};

    use super::*;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|&name| name.to_owned()).collect()
    }

    fn ensure(directory: &Path, hosts: &[&str]) -> DevelopmentCertificateFiles {
        ensure_development_certificate(directory, &names(hosts), &Clock::system()).unwrap()
    }

    #[test]
    fn development_certificate_is_created_once_and_reused() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("tls");
        let first = ensure(&directory, &["localhost", "Example.NET", "127.0.0.1"]);
        assert!(first.is_generated);
        let again = ensure(&directory, &["example.net", "localhost", "127.0.0.1"]);
        assert!(!again.is_generated);
    }

    #[test]
    fn development_certificate_is_an_end_entity_certificate_as_rfc_6120_s13_7_1_1_demands() {
        let directory = tempfile::tempdir().unwrap();
        let made = ensure(directory.path(), &["localhost"]);
        let read = |path: &Path| CertificateDer::from_pem_file(path).unwrap();
        let (certificate, authority) = (read(&made.certificate), read(&made.ca));
        let (_, certificate) = X509Certificate::from_der(&certificate).unwrap();
        let (_, authority) = X509Certificate::from_der(&authority).unwrap();
        assert!(!certificate.is_ca() && authority.is_ca());
        assert!(certificate.subject().iter().next().is_some());
        let usage = certificate.key_usage().unwrap().unwrap();
        assert!(usage.value.digital_signature());
    }

    #[test]
    fn keys_are_readable_by_their_owner_only() {
        let directory = tempfile::tempdir().unwrap();
        let made = ensure(directory.path(), &["localhost"]);
        for key in [made.key, directory.path().join("ca-key.pem")] {
            let mode = std::fs::metadata(key).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
    }

    #[test]
    fn changed_names_get_a_new_certificate_from_the_same_ca() {
        let directory = tempfile::tempdir().unwrap();
        let first = ensure(directory.path(), &["localhost"]);
        let authority = first.authority().unwrap();
        let second = ensure(directory.path(), &["localhost", "münchen.example"]);
        assert!(second.is_generated);
        assert!(authority.has_issued(&second.pair().unwrap().leaf));
    }

    #[test]
    fn missing_corrupt_or_mismatched_files_are_regenerated() {
        let directory = tempfile::tempdir().unwrap();
        let first = ensure(directory.path(), &["localhost"]);
        for path in [&first.certificate, &first.key, &first.ca] {
            std::fs::remove_file(path).unwrap();
            assert!(
                ensure(directory.path(), &["localhost"]).is_generated,
                "{path:?}"
            );
            std::fs::write(path, "torn").unwrap();
            assert!(
                ensure(directory.path(), &["localhost"]).is_generated,
                "{path:?}"
            );
        }
        let elsewhere = tempfile::tempdir().unwrap();
        let other = ensure(elsewhere.path(), &["localhost"]);
        std::fs::copy(other.ca, &first.ca).unwrap();
        assert!(ensure(directory.path(), &["localhost"]).is_generated);
        assert!(!ensure(directory.path(), &["localhost"]).is_generated);
    }

    #[test]
    fn development_certificate_is_renewed_before_it_expires() {
        let directory = tempfile::tempdir().unwrap();
        let made = ensure(directory.path(), &["localhost"]);
        let hosts = names(&["localhost"]);
        let now = Clock::system().unix_millis() / 1000;
        assert!(made.is_usable(
            &hosts,
            now + CERTIFICATE_LIFETIME_SECS - RENEWAL_MARGIN - 60
        ));
        assert!(!made.is_usable(
            &hosts,
            now + CERTIFICATE_LIFETIME_SECS - RENEWAL_MARGIN + 60
        ));
    }
}
