//! DANE (RFC 6698): checks a server's certificate against the TLSA records of its domain.

use std::sync::Arc;

use rookery_lifecycle::ReloadableSettings;
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::CertificateDer;
use rustls::{Error, RootCertStore};
use sha2::{Digest, Sha256, Sha512};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::servers::{PeerCertificateChain, PeerCertificateError};

/// A TLSA record (RFC 6698 §2.1) with supported parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsaRecord {
    usage: TlsaUsage,
    selector: TlsaSelector,
    matching: TlsaMatchingType,
    data: Vec<u8>,
}

/// The certificate usage field of a TLSA record (RFC 6698 §2.1.1, RFC 7218 §2.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TlsaUsage {
    /// PKIX-TA: the record must match a CA in the chain, and normal PKIX validation must also pass.
    PkixTa,
    /// PKIX-EE: the record must match the server's certificate, and normal PKIX validation must
    /// also pass.
    PkixEe,
    /// DANE-TA: the record must match a CA in the chain, which then serves as the trust anchor.
    DaneTa,
    /// DANE-EE: the record must match the server's certificate; nothing else is checked.
    DaneEe,
}

/// The selector field of a TLSA record: which part of the certificate is compared (RFC 6698 §2.1.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TlsaSelector {
    Certificate,
    Key,
}

/// The matching type field of a TLSA record: whether the data is compared whole or as a hash (RFC 6698 §2.1.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TlsaMatchingType {
    Whole,
    Sha256,
    Sha512,
}

// === impl TlsaRecord ===

impl TlsaRecord {
    /// Parses a TLSA record. Returns `None` if a parameter is unknown, which makes it unusable (RFC 6698 §4.1).
    pub fn new([usage, selector, matching]: [u8; 3], data: &[u8]) -> Option<Self> {
        Some(Self {
            usage: match usage {
                0 => TlsaUsage::PkixTa,
                1 => TlsaUsage::PkixEe,
                2 => TlsaUsage::DaneTa,
                3 => TlsaUsage::DaneEe,
                _ => return None,
            },
            selector: match selector {
                0 => TlsaSelector::Certificate,
                1 => TlsaSelector::Key,
                _ => return None,
            },
            matching: match matching {
                0 => TlsaMatchingType::Whole,
                1 => TlsaMatchingType::Sha256,
                2 => TlsaMatchingType::Sha512,
                _ => return None,
            },
            data: data.to_vec(),
        })
    }

    fn matches(&self, certificate: &CertificateDer<'_>) -> bool {
        let part = match self.selector {
            TlsaSelector::Certificate => certificate.to_vec(),
            TlsaSelector::Key => match X509Certificate::from_der(certificate) {
                Ok((_, certificate)) => certificate.public_key().raw.to_vec(),
                Err(_) => return false,
            },
        };
        self.data
            == match self.matching {
                TlsaMatchingType::Whole => part,
                TlsaMatchingType::Sha256 => Sha256::digest(part).to_vec(),
                TlsaMatchingType::Sha512 => Sha512::digest(part).to_vec(),
            }
    }
}

// === impl PeerCertificateChain ===

impl PeerCertificateChain {
    /// Checks the peer's certificate against TLSA records (RFC 7673 §4.2). It must match one
    /// record, and also be valid for one of `names` if that record's certificate usage requires it.
    ///
    /// # Errors
    /// Fails if there is no certificate or no record matches.
    pub fn check_tlsa(
        &self,
        as_one_of: &[TlsaRecord],
        names: &[&str],
    ) -> Result<(), PeerCertificateError> {
        let (own, _) = self
            .chain
            .split_first()
            .ok_or(PeerCertificateError::Absent)?;
        let proves = |identity: &Self| {
            names
                .iter()
                .any(|name| identity.verify_domain(name).is_ok())
        };
        let is_signed = |by: &TlsaRecord| {
            let trusting = self.authority(by).and_then(|it| self.trusting(it).ok());
            trusting.is_some_and(|identity| proves(&identity))
        };
        let is_it = |published: &TlsaRecord| match published.usage {
            TlsaUsage::DaneEe => published.matches(own),
            TlsaUsage::PkixEe => published.matches(own) && proves(self),
            TlsaUsage::PkixTa => is_signed(published) && proves(self),
            TlsaUsage::DaneTa => is_signed(published),
        };
        let is_any = as_one_of.iter().any(is_it);
        is_any
            .then_some(())
            .ok_or(PeerCertificateError::TlsaMismatch)
    }

    fn authority(&self, published: &TlsaRecord) -> Option<&CertificateDer<'static>> {
        let mut authorities = self.chain.iter().skip(1);
        authorities.find(|authority| published.matches(authority))
    }

    /// Returns a copy of the peer's certificate chain whose verifier trusts only `authority`, the CA from a TLSA
    /// record.
    fn trusting(&self, authority: &CertificateDer<'static>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone())?;
        let provider = Arc::clone(&self.provider);
        let pkix_verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
        let pkix_verifier = pkix_verifier
            .build()
            .map_err(|error| Error::General(error.to_string()))?;
        Ok(Self {
            pkix_verifier: ReloadableSettings::new(pkix_verifier),
            ..self.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

    use super::*;

    /// A server certificate chain from an untrusted CA.
    fn identity() -> PeerCertificateChain {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let [authority_key, key] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let mut authority = CertificateParams::new(Vec::new()).unwrap();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let root = authority.self_signed(&authority_key).unwrap();
        let own = CertificateParams::new(vec!["host.example".to_owned()]).unwrap();
        let issuer = Issuer::new(authority, authority_key);
        let own = own.signed_by(&key, &issuer).unwrap();
        let mut others = RootCertStore::empty();
        let other = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        others
            .add(params.self_signed(&other).unwrap().der().clone())
            .unwrap();
        let pkix_verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(others), provider.clone());
        PeerCertificateChain {
            chain: vec![own.der().clone(), root.der().clone()],
            unsupported: None,
            pkix_verifier: ReloadableSettings::new(pkix_verifier.build().unwrap()),
            provider,
        }
    }

    #[test]
    fn certificate_is_matched_against_tlsa_records_s2_1() {
        let identity = identity();
        let [own, authority] = [0, 1].map(|at| identity.chain[at].to_vec());
        let (_, parsed) = X509Certificate::from_der(&own).unwrap();
        let key = parsed.public_key().raw.to_vec();
        let sha256 = |part: &[u8]| Sha256::digest(part).to_vec();
        for (record, data, name, is_it) in [
            ([3, 0, 0], own.clone(), "another.example", true),
            ([3, 1, 1], sha256(&key), "another.example", true),
            (
                [3, 1, 2],
                Sha512::digest(&key).to_vec(),
                "another.example",
                true,
            ),
            ([3, 0, 1], sha256(&key), "host.example", false),
            ([2, 0, 1], sha256(&authority), "host.example", true),
            ([2, 0, 1], sha256(&authority), "another.example", false),
            ([1, 0, 0], own, "host.example", false),
            ([0, 0, 1], sha256(&authority), "host.example", false),
        ] {
            let published = TlsaRecord::new(record, &data).unwrap();
            let outcome = identity.check_tlsa(&[published], &[name]);
            assert_eq!(outcome.is_ok(), is_it, "{record:?} {name}");
        }
        assert_eq!(TlsaRecord::new([4, 0, 0], &[]), None);
    }
}
