//! Certificate rotation on a running server, as Kubernetes does it: by swapping the `..data` symlink of a
//! mounted directory.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use rookery_testkit::{
    CertificateAndKey, Client, ClientError, Server, ServerOptions, TestCertificateAuthority,
    TestTlsConnector,
};
use tempfile::TempDir;

const RELOADED: &str = "rookery_tls_certificate_reloads_total{result=\"ok\"}";
const REFUSED: &str = "rookery_tls_certificate_reloads_total{result=\"error\"}";

/// A directory laid out like a mounted Kubernetes secret.
struct SecretMount {
    mount: TempDir,
}

// === impl SecretMount ===

impl SecretMount {
    fn mount(first: &CertificateAndKey) -> Self {
        let mount = tempfile::tempdir().unwrap();
        for name in ["tls.crt", "tls.key"] {
            symlink(Path::new("..data").join(name), mount.path().join(name)).unwrap();
        }
        let secret = Self { mount };
        secret.update("..1", &first.certificate, &first.key);
        secret
    }

    /// Replaces the contents atomically.
    fn update(&self, version: &str, certificate: &str, key: &str) {
        let mount = self.mount.path();
        fs::create_dir(mount.join(version)).unwrap();
        fs::write(mount.join(version).join("tls.crt"), certificate).unwrap();
        fs::write(mount.join(version).join("tls.key"), key).unwrap();
        symlink(version, mount.join("..data_tmp")).unwrap();
        fs::rename(mount.join("..data_tmp"), mount.join("..data")).unwrap();
    }

    fn options(&self) -> ServerOptions {
        let path = |name| self.mount.path().join(name).display().to_string();
        let (certificate, key) = (path("tls.crt"), path("tls.key"));
        ServerOptions {
            accounts: vec!["romeo".to_owned()],
            extra: format!("[tls]\ncertificate = \"{certificate}\"\nkey = \"{key}\"\n"),
            ..ServerOptions::default()
        }
    }
}

async fn log_in(
    server: &Server,
    trust: &TestTlsConnector,
    resource: &str,
) -> Result<Client, ClientError> {
    Client::log_in(
        server.c2s,
        trust,
        "romeo",
        "localhost",
        Server::PASSWORD,
        resource,
    )
    .await
}

/// Whether a handshake over direct TLS succeeds.
async fn is_trusted(server: &Server, authority: &TestCertificateAuthority) -> bool {
    let trust = authority.trust(&["xmpp-client"]).unwrap();
    let client = Client::connect_tls(server.c2s_tls, &trust, "localhost").await;
    client.is_ok()
}

#[tokio::test]
async fn certificate_rotation_applies_to_new_connections_and_keeps_existing_ones() {
    let [old, new] = ["Old", "New"].map(|name| TestCertificateAuthority::new(name).unwrap());
    let secret = SecretMount::mount(&old.issue("localhost").unwrap());
    let server = Server::start(secret.options()).await.unwrap();
    let mut before = log_in(&server, &old.trust(&[]).unwrap(), "before")
        .await
        .unwrap();
    assert!(!is_trusted(&server, &new).await);

    let next = new.issue("localhost").unwrap();
    secret.update("..2", &next.certificate, &next.key);
    server.until_metric(RELOADED, 1.0).await.unwrap();

    let mut after = log_in(&server, &new.trust(&[]).unwrap(), "after")
        .await
        .unwrap();
    assert!(is_trusted(&server, &new).await);
    assert!(!is_trusted(&server, &old).await);
    for client in [&mut before, &mut after] {
        client.ping("localhost").await.unwrap();
    }
    assert_eq!(server.metric(REFUSED).await.unwrap(), Some(0.0));
}

#[tokio::test]
async fn an_invalid_certificate_is_rejected_and_the_current_one_is_kept() {
    let authority = TestCertificateAuthority::new("Ours").unwrap();
    let first = authority.issue("localhost").unwrap();
    let second = authority.issue("localhost").unwrap();
    let secret = SecretMount::mount(&first);
    let server = Server::start(secret.options()).await.unwrap();
    let mut before = log_in(&server, &authority.trust(&[]).unwrap(), "before")
        .await
        .unwrap();

    let bad = [
        ("..2", "no certificate", first.key.as_str()),
        ("..3", second.certificate.as_str(), first.key.as_str()),
        ("..4", second.certificate.as_str(), "no key"),
    ];
    for (refused, (version, certificate, key)) in (1..).zip(bad) {
        secret.update(version, certificate, key);
        server
            .until_metric(REFUSED, f64::from(refused))
            .await
            .unwrap();
        assert!(is_trusted(&server, &authority).await, "{version}");
        assert_eq!(server.get("/readyz").await.unwrap().0, 200);
    }
    assert_eq!(server.metric(RELOADED).await.unwrap(), Some(0.0));

    secret.update("..5", &second.certificate, &second.key);
    server.until_metric(RELOADED, 1.0).await.unwrap();
    assert!(is_trusted(&server, &authority).await);
    before.ping("localhost").await.unwrap();
}
