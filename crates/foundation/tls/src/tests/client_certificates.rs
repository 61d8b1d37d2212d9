//! Tests of client certificates (RFC 6120 §13.7.2.2).

use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SerialNumber};
use rustls::version::{TLS12, TLS13};

use super::{
    Authority, CertificateAndKey, Directory, client_config, connect, load, run_handshake,
    xmpp_address,
};
use crate::{TlsConfig, TlsError, TlsHandshakeResult, TlsSessionInfo};

struct ClientAuthFixture {
    directory: Directory,
    servers: Authority,
    clients: Authority,
    config: TlsConfig,
}

impl ClientAuthFixture {
    fn new() -> Self {
        let (servers, clients) = (Authority::new(), Authority::new());
        let directory = Directory::new();
        let config = TlsConfig {
            client_ca: Some(directory.write("clients.pem", &clients.pem())),
            ..directory.default(&servers.issue(&["example.net"]))
        };
        Self {
            directory,
            servers,
            clients,
            config,
        }
    }

    fn connect_as(&self, identity: Option<&CertificateAndKey>) -> Result<TlsSessionInfo, TlsError> {
        let acceptor = load(&self.config, &[]).acceptor(&[]);
        let mut infos = Vec::new();
        for version in [&TLS12, &TLS13] {
            let config = client_config(self.servers.roots(), &[version], identity);
            let mut client = connect(config, "example.net");
            let mut session = acceptor.session()?;
            run_handshake(&mut client, &mut session)?;
            infos.push(session.info());
        }
        assert_eq!(infos[0].peer_certificates, infos[1].peer_certificates);
        Ok(infos.remove(0))
    }
}

#[test]
fn a_client_needs_no_certificate() {
    let info = ClientAuthFixture::new().connect_as(None).unwrap();
    assert!(info.peer_certificates.is_empty());
    assert!(info.peer_addresses.is_empty());
}

#[test]
fn a_verified_certificate_names_its_xmpp_addresses_by_rfc_6120_s13_7_1_4() {
    let fixture = ClientAuthFixture::new();
    let juliet = fixture
        .clients
        .issue_to(&["juliet@example.net", "jülïet@example.org"]);
    let info = fixture.connect_as(Some(&juliet)).unwrap();
    assert_eq!(info.peer_certificates, [juliet.der().to_vec()]);
    assert_eq!(
        info.peer_addresses,
        ["juliet@example.net", "jülïet@example.org"]
    );
}

#[test]
fn other_subject_alt_names_are_not_xmpp_addresses() {
    let authority = Authority::new();
    let issued = authority.issue(&["example.net"]);
    assert!(crate::xmpp_addresses(issued.der()).is_empty());
    let mut params = rcgen::CertificateParams::new(vec!["example.net".to_owned()]).unwrap();
    let principal = rcgen::OtherNameValue::Utf8String("juliet@example.net".to_owned());
    let principal = rcgen::SanType::OtherName((vec![1, 3, 6, 1, 4, 1, 311, 20, 2, 3], principal));
    params.subject_alt_names.push(principal);
    let issued = authority.sign(&params);
    assert!(crate::xmpp_addresses(issued.der()).is_empty());
    assert!(crate::xmpp_addresses(b"not a certificate").is_empty());
}

#[test]
fn a_certificate_of_another_authority_ends_the_handshake_by_rfc_6120_s13_7_2_2_1() {
    let fixture = ClientAuthFixture::new();
    let stranger = Authority::new().issue_to(&["juliet@example.net"]);
    let error = fixture.connect_as(Some(&stranger)).unwrap_err();
    assert_eq!(error.handshake_result(), TlsHandshakeResult::Certificate);
}

#[test]
fn ca_certificate_is_rejected_as_a_client_certificate_by_rfc_6120_s13_7_1_1() {
    let fixture = ClientAuthFixture::new();
    let mut params = fixture.clients.params.clone();
    params
        .subject_alt_names
        .push(xmpp_address("juliet@example.net"));
    let authority = fixture.clients.sign(&params);
    let error = fixture.connect_as(Some(&authority)).unwrap_err();
    assert_eq!(error.handshake_result(), TlsHandshakeResult::Certificate);
}

#[test]
fn a_revoked_certificate_is_refused_by_rfc_6120_s13_7_2() {
    let mut fixture = ClientAuthFixture::new();
    let mut params = rcgen::CertificateParams::default();
    params
        .subject_alt_names
        .push(xmpp_address("juliet@example.net"));
    params.serial_number = Some(SerialNumber::from(7));
    let revoked = fixture.clients.sign(&params);
    params.serial_number = Some(SerialNumber::from(8));
    let good = fixture.clients.sign(&params);
    let list = CertificateRevocationListParams {
        this_update: rcgen::date_time_ymd(2020, 1, 1),
        next_update: rcgen::date_time_ymd(4000, 1, 1),
        crl_number: SerialNumber::from(1),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: SerialNumber::from(7),
            revocation_time: rcgen::date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let list = list.signed_by(&fixture.clients.issuer()).unwrap();
    let list = list.pem().unwrap();
    fixture.config.client_crl = Some(fixture.directory.write("revoked.pem", &list));
    let error = fixture.connect_as(Some(&revoked)).unwrap_err();
    assert_eq!(error.handshake_result(), TlsHandshakeResult::Certificate);
    assert_eq!(
        fixture.connect_as(Some(&good)).unwrap().peer_addresses,
        ["juliet@example.net"]
    );
}

#[test]
fn a_file_without_authorities_is_refused() {
    let mut fixture = ClientAuthFixture::new();
    fixture.config.client_ca = Some(fixture.directory.write("clients.pem", ""));
    let clock = rookery_lifecycle::Clock::system();
    let registry = rookery_telemetry::MetricRegistry::new();
    let error = crate::CertificateStore::load(&fixture.config, &[], clock, &registry).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("clients.pem holds no certificate"),
        "{error}"
    );
}
