//! Loads, orders and checks a certificate chain and its key, and parses the certificates (RFC 5280).

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::OID_PKIX_ACCESS_DESCRIPTOR_CA_ISSUERS;
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate, X509Version};

use crate::actual_content::UnexpectedFileContent;
use crate::end_point::server_end_point;
use crate::error::CertificateError;
use crate::files::FileContents;
use crate::pem::{self, PemBlockKind};

/// A certificate chain with its private key.
#[derive(Debug)]
pub(crate) struct CertificateChainAndKey {
    pub(crate) certified: Arc<CertifiedKey>,
    /// Details of the leaf certificate.
    pub(crate) leaf: CertificateFields,
    /// Details of the other certificates, in chain order.
    pub(crate) rest_of_chain: Vec<CertificateFields>,
    /// The `tls-server-end-point` channel binding, if it is defined (RFC 5929 §4).
    pub(crate) end_point: Option<Vec<u8>>,
}

/// Fields parsed from a certificate.
#[derive(Debug)]
pub(crate) struct CertificateFields {
    /// The DNS names (in lower case) and IP addresses that the certificate is issued for.
    pub(crate) names: Vec<String>,
    pub(crate) not_before: ASN1Time,
    pub(crate) not_after: ASN1Time,
    pub(crate) subject: String,
    pub(crate) issuer: String,
    /// Whether the certificate is X.509 version 1, which has no subject alternative names.
    pub(crate) is_version_1: bool,
    /// Whether the certificate has an HTTP URL for its issuer's certificate (Authority Information Access).
    pub(crate) has_issuer_url: bool,
    /// False if the certificate has an extended key usage without `clientAuth`.
    pub(crate) allows_client_auth: bool,
    key_id: Option<Vec<u8>>,
    issuer_key_id: Option<Vec<u8>>,
    public_key: Vec<u8>,
}

// === impl CertificateChainAndKey ===

impl CertificateChainAndKey {
    /// Parses a certificate chain and its key from the contents of their files, which may be the same file.
    pub(crate) fn make(
        paths: &[PathBuf],
        contents: &FileContents,
        provider: &CryptoProvider,
    ) -> Result<Self, CertificateError> {
        let [certificate, key, ..] = paths else {
            return Err(CertificateError::Incomplete {
                table: "tls".to_owned(),
                missing: "key",
            });
        };
        let chain = chain(certificate, contents.get(0))?;
        let signing = signing_key(key, contents.get(1), provider)?;
        let mut read = Vec::new();
        for der in chain {
            read.push((CertificateFields::read(certificate, &der)?, der));
        }
        let ordered =
            order_chain(read, &*signing).ok_or_else(|| CertificateError::KeyMismatch {
                certificate: certificate.clone(),
                key: key.clone(),
            })?;
        let (mut others, chain): (Vec<CertificateFields>, Vec<_>) = ordered.into_iter().unzip();
        let end_point = chain.first().and_then(|own| server_end_point(own));
        Ok(Self {
            leaf: others.remove(0),
            rest_of_chain: others,
            certified: Arc::new(CertifiedKey::new(chain, signing)),
            end_point,
        })
    }
}

// === impl CertificateFields ===

impl CertificateFields {
    /// Parses a certificate. `path` is used in errors.
    pub(crate) fn read(path: &Path, der: &[u8]) -> Result<Self, CertificateError> {
        let (_, certificate) =
            X509Certificate::from_der(der).map_err(|_| CertificateError::Unusable {
                path: path.to_owned(),
                wanted: PemBlockKind::Certificate,
                instead: UnexpectedFileContent::Damaged,
            })?;
        let mut facts = Self {
            names: Vec::new(),
            not_before: certificate.validity().not_before,
            not_after: certificate.validity().not_after,
            subject: certificate.subject().to_string(),
            issuer: certificate.issuer().to_string(),
            is_version_1: certificate.version() == X509Version::V1,
            has_issuer_url: false,
            allows_client_auth: true,
            key_id: None,
            issuer_key_id: None,
            public_key: certificate.public_key().raw.to_owned(),
        };
        for extension in certificate.iter_extensions() {
            facts.read_extension(extension.parsed_extension());
        }
        Ok(facts)
    }

    fn read_extension(&mut self, extension: &ParsedExtension<'_>) {
        match extension {
            ParsedExtension::SubjectAlternativeName(names) => {
                self.names = names.general_names.iter().filter_map(name).collect();
            }
            ParsedExtension::ExtendedKeyUsage(usage) => self.allows_client_auth = usage.client_auth,
            ParsedExtension::SubjectKeyIdentifier(id) => self.key_id = Some(id.0.to_vec()),
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                self.issuer_key_id = id.key_identifier.as_ref().map(|id| id.0.to_vec());
            }
            ParsedExtension::AuthorityInfoAccess(access) => {
                self.has_issuer_url = access.iter().any(|one| {
                    one.access_method == OID_PKIX_ACCESS_DESCRIPTOR_CA_ISSUERS
                        && matches!(one.access_location, GeneralName::URI(uri) if uri.starts_with("http"))
                });
            }
            _ => {}
        }
    }

    /// Whether the certificate is valid for `host`, given in lower-case ASCII (RFC 6125 §6.4).
    pub(crate) fn covers_host(&self, host: &str) -> bool {
        let parent = host.split_once('.').map(|(_, parent)| parent);
        self.names
            .iter()
            .any(|name| name == host || (parent.is_some() && name.strip_prefix("*.") == parent))
    }

    /// Whether this certificate is the issuer of `other`. Compares names and key identifiers, and
    /// does not verify the signature.
    pub(crate) fn has_issued(&self, other: &Self) -> bool {
        let same_key = match (&self.key_id, &other.issuer_key_id) {
            (Some(own), Some(signer)) => own == signer,
            _ => true,
        };
        self.subject == other.issuer && same_key
    }
}

/// Orders a certificate chain: first the leaf that matches `key`, then each issuer in turn
/// (RFC 8446 §4.4.2), then any other certificates, without duplicates. Returns `None` if no
/// certificate matches the key.
fn order_chain<T: PartialEq>(
    mut rest: Vec<(CertificateFields, T)>,
    key: &dyn SigningKey,
) -> Option<Vec<(CertificateFields, T)>> {
    let own = match key.public_key() {
        Some(key) => rest
            .iter()
            .position(|(one, _)| one.public_key == key.as_ref())?,
        None => 0,
    };
    let mut chain = vec![rest.remove(own)];
    while let Some((last, _)) = chain.last().filter(|(last, _)| !last.has_issued(last))
        && let Some(next) = rest.iter().position(|(one, _)| one.has_issued(last))
    {
        chain.push(rest.remove(next));
    }
    for one in rest {
        if chain.iter().all(|(_, known)| *known != one.1) {
            chain.push(one);
        }
    }
    Some(chain)
}

/// Parses the certificates in the contents of the file `path`. Fails if there is none.
pub(crate) fn chain(
    path: &Path,
    file: &[u8],
) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    pem::read(path, file, PemBlockKind::Certificate)
}

fn signing_key(
    path: &Path,
    file: &[u8],
    provider: &CryptoProvider,
) -> Result<Arc<dyn SigningKey>, CertificateError> {
    let keys: Vec<PrivateKeyDer<'static>> = pem::read(path, file, PemBlockKind::Key)?;
    let key = keys.into_iter().next();
    // Discard the rustls error, because it does not say what is wrong with the key.
    key.and_then(|key| provider.key_provider.load_private_key(key).ok())
        .ok_or_else(|| CertificateError::UnknownKey {
            path: path.to_owned(),
        })
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = address.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}
