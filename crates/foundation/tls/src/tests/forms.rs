//! Certificate and key files in the formats that real users and tools produce.

use std::path::PathBuf;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};

use super::{Authority, CertificateAndKey, Directory};
use crate::certificate::CertificateChainAndKey;
use crate::files::FileContents;
use crate::{CertificateError, UnexpectedFileContent};

/// The files that certbot writes: the host's certificate, the intermediate certificate and the key.
struct CertbotFiles {
    own: CertificateAndKey,
    /// PEM certificates in order, from the leaf to the root.
    chain: [String; 3],
}

// === impl CertbotFiles ===

impl CertbotFiles {
    fn new() -> Self {
        let (root, key) = (Authority::new(), KeyPair::generate().unwrap());
        let mut params = CertificateParams::default();
        params
            .distinguished_name
            .push(DnType::CommonName, "Intermediate");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.signed_by(&key, &root.issuer()).unwrap();
        let own = Authority { params, key }.issue(&["example.net"]);
        Self {
            chain: [own.certificate.pem(), certificate.pem(), root.pem()],
            own,
        }
    }

    fn key(&self) -> String {
        self.own.key.serialize_pem()
    }
}

fn make(
    certificate: impl AsRef<[u8]>,
    key: impl AsRef<[u8]>,
) -> Result<CertificateChainAndKey, CertificateError> {
    let directory = Directory::new();
    let paths: [PathBuf; 2] = ["chain.pem", "key.pem"].map(|name| directory.path(name));
    std::fs::write(&paths[0], certificate).unwrap();
    std::fs::write(&paths[1], key).unwrap();
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    CertificateChainAndKey::make(&paths, &FileContents::read(&paths)?, &provider)
}

fn utf_16(text: &str) -> Vec<u8> {
    let units = std::iter::once(0xfeff).chain(text.encode_utf16());
    units.flat_map(u16::to_le_bytes).collect()
}

/// Variations of a PEM file that must remain readable.
fn pem_variants(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let one_line = text.replace('\n', "");
    let changed = [
        ("as it was", text.to_owned()),
        ("Windows", text.replace('\n', "\r\n")),
        ("old Mac", text.replace('\n', "\r")),
        ("a byte order mark", format!("\u{feff}{text}")),
        ("no line ends at all", one_line),
        ("spaces for line ends", text.replace('\n', " ")),
        ("escaped line ends", text.replace('\n', "\\n")),
        ("no last line end", text.trim_end().to_owned()),
        ("indented", text.replace('\n', "\n    ")),
        (
            "text around it",
            format!("Bag Attributes\n    friendlyName: Jürgen\n{text}\nthat was it -- bye"),
        ),
    ];
    let changed = changed.map(|(name, text)| (name, text.into_bytes()));
    let utf_16 = ("PowerShell", utf_16(text));
    changed.into_iter().chain([utf_16]).collect()
}

#[test]
fn pem_files_survive_encoding_and_line_ending_changes() {
    let made = CertbotFiles::new();
    let (chain, key) = (made.chain.concat(), made.key());
    let right = make(&chain, &key).unwrap().certified.cert.clone();
    assert_eq!(right.len(), 3);
    let both = format!("{key}{chain}");
    for ((name, chain), (_, key)) in pem_variants(&chain).into_iter().zip(pem_variants(&key)) {
        let pair = make(&chain, &key).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(pair.certified.cert, right, "{name}");
    }
    for (name, both) in pem_variants(&both) {
        let pair = make(&both, &both).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(pair.certified.cert, right, "{name}, in one file");
    }
}

#[test]
fn a_chain_is_sent_in_order_and_each_certificate_once_s4_4_2() {
    let made = CertbotFiles::new();
    let right = make(made.chain.concat(), made.key()).unwrap();
    let right = &right.certified.cert;
    for order in [[0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let file = order.map(|place| made.chain[place].clone()).concat();
        let pair = make(&file, made.key()).unwrap();
        assert_eq!(&pair.certified.cert, right, "{order:?}");
        let twice = make(file.clone() + &file, made.key()).unwrap();
        assert_eq!(&twice.certified.cert, right, "{order:?} twice");
    }
}

/// Unwraps the error for an unusable file. Returns the kind of content that was found, and the
/// error message.
fn instead(
    made: Result<CertificateChainAndKey, CertificateError>,
) -> (UnexpectedFileContent, String) {
    let error = made.unwrap_err();
    let text = error.to_string();
    match error {
        CertificateError::Unusable { instead, .. } => (instead, text),
        _ => panic!("{text}"),
    }
}

#[test]
fn unusable_certificate_file_error_suggests_a_fix() {
    let made = CertbotFiles::new();
    let (chain, key) = (made.chain.concat(), made.key());
    let der = made.own.certificate.der().to_vec();
    let pkcs_12 = b"\x30\x82\x04\x10\x02\x01\x03\x30\x82\x03\xd6\x06\x09".to_vec();
    let pkcs_7 = b"\x30\x82\x02\x01\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02\xa0".to_vec();
    let request = chain.replace("CERTIFICATE", "CERTIFICATE REQUEST");
    let torn = chain.rsplit_once("-----END").unwrap().0;
    let damaged = chain.replacen("MII", "M!I", 1);
    for (file, expected, words) in [
        (
            Vec::new(),
            UnexpectedFileContent::Empty,
            "the file is empty",
        ),
        (
            der,
            UnexpectedFileContent::Binary,
            "openssl x509 -inform der -in ",
        ),
        (
            pkcs_12,
            UnexpectedFileContent::Pkcs12,
            "openssl pkcs12 -nodes -in ",
        ),
        (
            pkcs_7,
            UnexpectedFileContent::Pkcs7 { is_text: false },
            "openssl pkcs7 ",
        ),
        (
            request.into(),
            UnexpectedFileContent::SigningRequest,
            "signing request",
        ),
        (key.clone().into(), UnexpectedFileContent::Key, "mixed up"),
        (torn.into(), UnexpectedFileContent::Truncated, "has no end"),
        (damaged.into(), UnexpectedFileContent::Damaged, "is damaged"),
        (
            b"hello".into(),
            UnexpectedFileContent::Other,
            "-----BEGIN CERTIFICATE-----",
        ),
    ] {
        let (found, text) = instead(make(file, &key));
        assert_eq!(found, expected, "{text}");
        assert!(text.contains(words) && text.contains("chain.pem"), "{text}");
    }
}

#[test]
fn unusable_key_file_error_suggests_a_fix() {
    let made = CertbotFiles::new();
    let (chain, key) = (made.chain.concat(), made.key());
    let der = made.own.key.serialize_der();
    let label = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let line = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nMIIB\n";
    let line = format!("{line}-----END RSA PRIVATE KEY-----\n");
    for (file, expected, words) in [
        (
            der,
            UnexpectedFileContent::Binary,
            "openssl pkey -inform der -in ",
        ),
        (
            [b"\x30\x77\x02\x01\x01\x04\x20".as_slice(), &[0xaa; 114]].concat(),
            UnexpectedFileContent::Binary,
            "openssl pkey -inform der -in ",
        ),
        (
            label.into(),
            UnexpectedFileContent::EncryptedKey,
            "openssl pkey -in ",
        ),
        (
            line.into(),
            UnexpectedFileContent::EncryptedKey,
            "has a passphrase",
        ),
        (
            chain.clone().into(),
            UnexpectedFileContent::Certificate,
            "mixed up",
        ),
    ] {
        let (found, text) = instead(make(&chain, file));
        assert_eq!(found, expected, "{text}");
        assert!(text.contains(words) && text.contains("key.pem"), "{text}");
    }
}

#[test]
fn key_without_a_matching_certificate_is_a_key_mismatch() {
    let made = CertbotFiles::new();
    let others = made.chain[1..].concat();
    for chain in [others, CertbotFiles::new().chain.concat()] {
        let error = make(chain, made.key()).unwrap_err();
        assert!(
            matches!(error, CertificateError::KeyMismatch { .. }),
            "{error}"
        );
    }
}

/// Whether `text` leaks part of `secret`, either verbatim or as a list of bytes, which is how libraries quote input.
fn leaks(text: &str, secret: &str) -> bool {
    let secret = secret.as_bytes();
    secret.windows(8).any(|part| {
        let bytes: Vec<String> = part.iter().map(u8::to_string).collect();
        text.contains(&bytes.join(", ")) || text.contains(std::str::from_utf8(part).unwrap())
    })
}

#[test]
fn errors_never_leak_private_key_material() {
    let made = CertbotFiles::new();
    let (chain, key) = (made.chain.concat(), made.key());
    let secret: String = key.lines().filter(|line| !line.starts_with('-')).collect();
    let lines: Vec<&str> = key.lines().collect();
    let mut broken = vec![
        key.replace("-----", "----"),
        key.replace("KEY-----", "KEY"),
        key.replace("-----\n", ""),
        key.replace("-----END", "END"),
        key.replace("PRIVATE KEY", "CERTIFICATE"),
        key.replace("PRIVATE KEY", "RSA PRIVATE KEY"),
        key.replace("PRIVATE KEY", &secret),
        key.replace('M', "\"M"),
        secret.clone(),
        lines[1..].join("\n"),
        lines[..lines.len() - 1].join("\n"),
    ];
    for place in 0..key.len() {
        let (beginning, end) = key.split_at(place);
        broken.extend([beginning.to_owned(), end.to_owned()]);
    }
    for broken in broken {
        for made in [
            make(&chain, &broken),
            make(&broken, &key),
            make(&broken, &broken),
        ] {
            let Err(error) = made else { continue };
            let message = format!("{error} {error:?}");
            assert!(
                !leaks(&message, &secret),
                "{broken}\nis reported as\n{message}"
            );
        }
    }
    assert!(leaks(
        "illegal: [77, 73, 71, 72, 65, 103, 69, 65]",
        "MIGHAgEA"
    ));
}
