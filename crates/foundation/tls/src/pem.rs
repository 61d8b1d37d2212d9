//! Reads the PEM blocks of a file, tolerating changed or missing line breaks.

use std::fmt;
use std::path::Path;

use rustls::pki_types::pem::PemObject;
use zeroize::Zeroizing;

use crate::actual_content::UnexpectedFileContent;
use crate::error::CertificateError;

/// The kind of PEM block expected in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PemBlockKind {
    /// One or more X.509 certificates.
    Certificate,
    /// A private key.
    Key,
    /// Certificate revocation lists.
    RevocationList,
}

/// A PEM block between its `BEGIN` and `END` markers.
#[derive(Clone, Copy)]
pub(crate) struct PemBlock<'a> {
    pub(crate) label: &'a str,
    pub(crate) body: &'a str,
    /// Whether the block has its end marker.
    has_end_marker: bool,
}

/// Parses all blocks of one kind, in file order. Fails if there is none.
pub(crate) fn read<T: PemObject>(
    path: &Path,
    file: &[u8],
    wanted: PemBlockKind,
) -> Result<Vec<T>, CertificateError> {
    let pem = clean_pem(path, file, wanted)?;
    let read: Result<Vec<T>, _> = T::pem_slice_iter(pem.as_bytes()).collect();
    // Drop the parser's error, because it quotes the input, which may be a key.
    read.map_err(|_| wanted.missing(path, UnexpectedFileContent::Damaged))
}

/// Extracts all blocks of one kind as well-formed PEM that any library can read.
///
/// # Errors
/// Fails if no such block exists or one is truncated. The error never quotes the file.
pub fn clean_pem(
    path: &Path,
    file: &[u8],
    wanted: PemBlockKind,
) -> Result<Zeroizing<String>, CertificateError> {
    let text = text(file);
    // Allocate enough up front, so that no reallocation leaves a copy of the key in memory.
    let mut pem = Zeroizing::new(String::with_capacity(2 * text.len()));
    for block in blocks(&text).filter(|block| wanted.labels().contains(&block.label)) {
        if block.is_encrypted() {
            return Err(wanted.missing(path, UnexpectedFileContent::EncryptedKey));
        }
        if !block.has_end_marker {
            return Err(wanted.missing(path, UnexpectedFileContent::Truncated));
        }
        pem.extend(["-----BEGIN ", block.label, "-----\n"]);
        // Drop literal `\n` sequences, which replace the line breaks in PEM text that was copied
        // from JSON or a shell.
        pem.extend(block.body.split("\\n"));
        pem.extend(["\n-----END ", block.label, "-----\n"]);
    }
    if pem.is_empty() {
        return Err(wanted.missing(path, UnexpectedFileContent::of(file, &text)));
    }
    Ok(pem)
}

/// Keeps only the non-NUL ASCII bytes. This strips a byte order mark and decodes UTF-16, which PowerShell writes.
fn text(file: &[u8]) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(file.len()));
    let ascii = file.iter().filter(|byte| (1..=127).contains(*byte));
    text.extend(ascii.map(|byte| char::from(*byte)));
    text
}

/// Splits text into blocks without relying on line breaks: five dashes surround each marker and occur nowhere else.
pub(crate) fn blocks(text: &str) -> impl Iterator<Item = PemBlock<'_>> {
    let mut parts = text.split("-----");
    std::iter::from_fn(move || {
        let label = parts.find_map(|part| part.strip_prefix("BEGIN "))?;
        let body = parts.next().unwrap_or_default();
        // Look at the next marker without consuming it. If this block lacks its `END` marker, the
        // next marker may be the `BEGIN` of another block.
        let end = parts.clone().next().unwrap_or_default();
        Some(PemBlock {
            label,
            body,
            has_end_marker: end.strip_prefix("END ") == Some(label),
        })
    })
}

// === impl PemBlockKind ===

impl fmt::Display for PemBlockKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Certificate => "certificate",
            Self::Key => "private key",
            Self::RevocationList => "revocation list",
        })
    }
}

impl PemBlockKind {
    /// The accepted PEM labels, the usual one first.
    pub(crate) fn labels(self) -> &'static [&'static str] {
        match self {
            Self::Certificate => &["CERTIFICATE"],
            Self::Key => &["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"],
            Self::RevocationList => &["X509 CRL"],
        }
    }

    fn missing(self, path: &Path, instead: UnexpectedFileContent) -> CertificateError {
        CertificateError::Unusable {
            path: path.to_owned(),
            wanted: self,
            instead,
        }
    }
}

// === impl PemBlock ===

impl PemBlock<'_> {
    /// Whether the block is an encrypted key, going by its label or by OpenSSL's legacy `Proc-Type` header.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.label == "ENCRYPTED PRIVATE KEY" || self.body.contains("4,ENCRYPTED")
    }
}
