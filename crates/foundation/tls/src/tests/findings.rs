//! Warnings about certificates that load, but that clients may refuse.

use rcgen::{CertificateParams, CustomExtension, DnType, IsCa, KeyPair, date_time_ymd};
use rookery_lifecycle::Clock;

use super::{Authority, CertificateAndKey, Directory};
use crate::{
    CertificateWarning, HostTlsConfig, NodeTls, NodeTlsConfig, TlsConfig, certificate_warnings,
};

/// `authorityInfoAccess` with `caIssuers` at `http://ca/` (RFC 5280 §4.2.2.1).
const AUTHORITY_INFO_ACCESS: &[u8] =
    b"\x30\x18\x30\x16\x06\x08\x2b\x06\x01\x05\x05\x07\x30\x02\x86\x0ahttp://ca/";

fn params(names: &[&str]) -> CertificateParams {
    let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
    CertificateParams::new(names).unwrap()
}

fn issue_like_public_ca(authority: &Authority) -> CertificateAndKey {
    let mut params = params(&["example.net"]);
    let id = [1, 3, 6, 1, 5, 5, 7, 1, 1];
    let extension = CustomExtension::from_oid_content(&id, AUTHORITY_INFO_ACCESS.to_vec());
    params.custom_extensions.push(extension);
    authority.sign(&params)
}

/// Creates an intermediate CA signed by `root`. Returns the CA and its certificate in PEM.
fn intermediate(root: &Authority) -> (Authority, String) {
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(DnType::CommonName, "Intermediate");
    params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, &root.issuer()).unwrap().pem();
    (Authority { params, key }, certificate)
}

/// Returns the warnings for a certificate file of example.net that holds `own`, followed by `chain`.
fn found(own: &CertificateAndKey, chain: &[&str]) -> Vec<CertificateWarning> {
    let directory = Directory::new();
    let config = directory.default(own);
    directory.write("default.pem", &(own.certificate.pem() + &chain.concat()));
    let hosts = [("example.net".to_owned(), HostTlsConfig::default())];
    certificate_warnings(&config, &hosts, &Clock::system()).unwrap()
}

#[track_caller]
fn assert_warning(findings: &[CertificateWarning], words: &str) {
    let [
        CertificateWarning {
            is_certain: true,
            text,
            ..
        },
    ] = findings
    else {
        panic!("{findings:?}")
    };
    assert!(text.contains(words), "{text}");
}

#[test]
fn expired_or_not_yet_valid_certificate_causes_a_warning() {
    let root = Authority::new();
    let mut old = params(&["example.net"]);
    old.not_after = date_time_ymd(2020, 1, 1);
    assert_warning(
        &found(&root.sign(&old), &[&root.pem()]),
        "has expired on Jan  1 00:00:00 2020",
    );
    let mut new = params(&["example.net"]);
    new.not_before = date_time_ymd(2090, 1, 1);
    assert_warning(
        &found(&root.sign(&new), &[&root.pem()]),
        "is not valid before Jan  1 00:00:00 2090",
    );
}

#[test]
fn certificate_for_other_hosts_causes_a_warning() {
    let root = Authority::new();
    let others = root.issue(&["example.org", "www.example.net"]);
    let words = "is issued for example.org, www.example.net, not for example.net";
    assert_warning(&found(&others, &[&root.pem()]), words);
    assert_warning(&found(&root.issue(&[]), &[&root.pem()]), "names no host");
    assert_eq!(
        found(&root.issue(&["*.net", "example.net"]), &[&root.pem()]),
        []
    );
}

#[test]
fn x509_version_1_certificate_loads_with_a_warning() {
    let directory = Directory::new();
    let both = directory.write("both.pem", include_str!("../../fixtures/version1.pem"));
    let config = TlsConfig {
        certificate: Some(both.clone()),
        key: Some(both),
        ..TlsConfig::default()
    };
    let hosts = [("example.net".to_owned(), HostTlsConfig::default())];
    let findings = certificate_warnings(&config, &hosts, &Clock::system()).unwrap();
    assert!(findings[0].text.contains("X.509 version 1"), "{findings:?}");
}

#[test]
fn missing_intermediate_causes_a_warning() {
    let root = Authority::new();
    let (middle, certificate) = intermediate(&root);
    let own = issue_like_public_ca(&middle);
    let words = "lacks the certificate of CN=Intermediate";
    assert_warning(&found(&own, &[]), words);
    assert_eq!(found(&own, &[&certificate]), [], "the root may be omitted");
    // Also warn for a private CA: the file holds a root that did not sign the certificate, so an intermediate must be
    // missing.
    assert_warning(
        &found(&middle.issue(&["example.net"]), &[&root.pem()]),
        words,
    );
}

#[test]
fn private_ca_and_self_signed_certificates_cause_no_definite_warning() {
    let root = Authority::new();
    let (middle, certificate) = intermediate(&root);
    let own = middle.issue(&["example.net"]);
    assert_eq!(found(&own, &[&certificate]), []);
    assert_eq!(found(&own, &[&certificate, &root.pem()]), []);
    assert_eq!(found(&root.issue(&["example.net"]), &[&root.pem()]), []);
    // Without the root in the file, the warning is only tentative: the server cannot know whether clients trust the
    // issuer.
    let [
        CertificateWarning {
            is_certain: false, ..
        },
    ] = &found(&root.issue(&["example.net"]), &[])[..]
    else {
        panic!("expected one uncertain finding for the missing root")
    };
    let key = KeyPair::generate().unwrap();
    let certificate = params(&["example.net"]).self_signed(&key).unwrap();
    assert_eq!(found(&CertificateAndKey { certificate, key }, &[]), []);
}

#[test]
fn node_certificate_that_peers_would_reject_causes_a_warning() {
    let (root, other) = (Authority::new(), Authority::new());
    let (middle, certificate) = intermediate(&root);
    let directory = Directory::new();
    let found = |own: &CertificateAndKey, chain: &str, authority: &Authority| {
        let HostTlsConfig { certificate, key } = directory.put("node", own);
        directory.write("node.pem", &(own.certificate.pem() + chain));
        let config = NodeTlsConfig {
            certificate,
            key,
            ca: Some(directory.write("ca.pem", &authority.pem())),
            ..NodeTlsConfig::default()
        };
        NodeTls::load(&config).unwrap().unwrap().warnings()
    };
    let own = middle.issue(&["rookery-cluster"]);
    assert_eq!(found(&own, &certificate, &root), []);
    assert_warning(
        &found(&own, "", &root),
        "lacks the certificate of CN=Intermediate",
    );
    assert_warning(&found(&own, &certificate, &other), "does not lead to");
    let mut old = params(&["rookery-cluster"]);
    old.not_after = date_time_ymd(2020, 1, 1);
    assert_warning(&found(&root.sign(&old), "", &root), "expired");
}
