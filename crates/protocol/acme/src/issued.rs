//! Reads an issued certificate's lifetime and id, which are needed to renew it.

use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use instant_acme::CertificateIdentifier;
use x509_parser::extensions::ParsedExtension;
use x509_parser::pem::Pem;

/// The lifetime and id of a certificate that the ACME CA has issued.
#[derive(Clone, Debug)]
pub(crate) struct IssuedCertificate {
    /// The time from `notBefore` to `notAfter`.
    pub(crate) lifetime: Duration,
    /// The certificate's id for renewal information (RFC 9773 §4.1), if it has an authority key identifier.
    pub(super) id: Option<CertificateIdentifier<'static>>,
}

// === impl IssuedCertificate ===

impl IssuedCertificate {
    /// Reads the first certificate of a PEM file.
    pub(crate) fn read(pem: &[u8]) -> Option<Self> {
        let mut blocks = Pem::iter_from_buffer(pem).map_while(Result::ok);
        let block = blocks.find(|block| block.label == "CERTIFICATE")?;
        let certificate = block.parse_x509().ok()?;
        let validity = certificate.validity();
        let seconds = validity.not_after.timestamp() - validity.not_before.timestamp();
        let mut extensions = certificate.iter_extensions();
        let authority = extensions.find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(it) => it.key_identifier.as_ref(),
            _ => None,
        });
        Some(Self {
            lifetime: Duration::from_secs(seconds.try_into().ok()?),
            id: authority.map(|key| CertificateIdentifier {
                authority_key_identifier: BASE64URL_NOPAD.encode(key.0).into(),
                serial: BASE64URL_NOPAD.encode(certificate.raw_serial()).into(),
            }),
        })
    }
}
