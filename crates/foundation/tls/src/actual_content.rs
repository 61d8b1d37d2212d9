//! Classifies the content of an unusable certificate or key file and advises on a fix. The advice never quotes the
//! file, which may be a key.

use std::path::Path;

use crate::pem::{PemBlock, PemBlockKind, blocks};

/// The content found in a file instead of the expected PEM block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnexpectedFileContent {
    /// The file is empty.
    Empty,
    /// A PEM block without an end marker.
    Truncated,
    /// A PEM block whose content cannot be parsed.
    Damaged,
    /// A private key that is encrypted with a passphrase.
    EncryptedKey,
    /// A private key.
    Key,
    /// A certificate.
    Certificate,
    /// A certificate signing request.
    SigningRequest,
    /// A PKCS#12 archive, which holds the certificate and key in one binary file.
    Pkcs12,
    /// A PKCS#7 certificate bundle, as text or binary.
    Pkcs7 {
        /// Whether the bundle is PEM text instead of binary DER.
        is_text: bool,
    },
    /// The file is binary DER instead of PEM, but probably holds the expected kind of data.
    Binary,
    /// Content of no recognised kind.
    Other,
}

// === impl UnexpectedFileContent ===

impl UnexpectedFileContent {
    /// Classifies a file. `text` is its ASCII content.
    pub(crate) fn of(file: &[u8], text: &str) -> Self {
        // A DER sequence of 128 bytes or more, or a shorter one that starts with a version, as an elliptic-curve key does.
        let is_der = matches!(file, [0x30, 0x81..=0x84, ..] | [0x30, _, 0x02, 0x01, ..]);
        match blocks(text).find_map(Self::of_block) {
            Some(block) => block,
            None if is_der => Self::of_binary(file),
            None if text.trim().is_empty() => Self::Empty,
            None => Self::Other,
        }
    }

    fn of_block(block: PemBlock<'_>) -> Option<Self> {
        match block.label {
            _ if block.is_encrypted() => Some(Self::EncryptedKey),
            "CERTIFICATE" => Some(Self::Certificate),
            "PKCS7" => Some(Self::Pkcs7 { is_text: true }),
            label if label.ends_with("PRIVATE KEY") => Some(Self::Key),
            label if label.ends_with("CERTIFICATE REQUEST") => Some(Self::SigningRequest),
            _ => None,
        }
    }

    /// Classifies a binary (DER) file as PKCS#7, PKCS#12 or other DER data.
    fn of_binary(file: &[u8]) -> Self {
        let begins = |bytes: &[u8]| {
            let beginning = file.get(..24).unwrap_or(file);
            beginning.windows(bytes.len()).any(|some| some == bytes)
        };
        // Recognise PKCS#7 by the object identifier `signedData` (RFC 5652 §5.1), and PKCS#12 by
        // its version field (RFC 7292 §4).
        if begins(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02") {
            Self::Pkcs7 { is_text: false }
        } else if begins(b"\x02\x01\x03\x30") {
            Self::Pkcs12
        } else {
            Self::Binary
        }
    }

    /// Describes the problem with the file `path` and how to fix it.
    pub(crate) fn advice(self, path: &Path, wanted: PemBlockKind) -> String {
        let new = path.with_extension("new.pem");
        let files = format!("-in {} -out {}", path.display(), new.display());
        match self {
            Self::Empty => "the file is empty".to_owned(),
            Self::Truncated => "a PEM block has no end; copy the whole file again".to_owned(),
            Self::Damaged => "a PEM block is damaged; copy the whole file again".to_owned(),
            Self::EncryptedKey => format!(
                "the key has a passphrase, which the server cannot prompt for; write it \
                 without one: openssl pkey {files}"
            ),
            Self::Key => {
                "the file holds a private key; have the two files been mixed up?".to_owned()
            }
            Self::Certificate => {
                "the file holds a certificate; have the two files been mixed up?".to_owned()
            }
            Self::SigningRequest => {
                "the file holds a certificate signing request; use the certificate that the CA issued for it"
                    .to_owned()
            }
            Self::Pkcs12 => format!(
                "it is a PKCS#12 file; write it as PEM, and name that file as certificate and as \
                 key: openssl pkcs12 -nodes {files} (with -legacy if an algorithm is unsupported)"
            ),
            Self::Pkcs7 { is_text } => {
                let form = if is_text { "" } else { "-inform der " };
                let command = "openssl pkcs7 -print_certs";
                format!("it is a PKCS#7 file; write it as PEM: {command} {form}{files}")
            }
            Self::Binary => {
                let command = match wanted {
                    PemBlockKind::Certificate => "x509",
                    PemBlockKind::Key => "pkey",
                    PemBlockKind::RevocationList => "crl",
                };
                format!(
                    "the file is binary (DER); write it as PEM: openssl {command} -inform der {files}"
                )
            }
            Self::Other => {
                let label = wanted.labels().first().unwrap_or(&"");
                format!("the file has no block that begins with -----BEGIN {label}-----")
            }
        }
    }
}
