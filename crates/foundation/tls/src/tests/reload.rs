//! Tests of reloading certificate files while the server runs.

use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::time::Duration;

use rookery_lifecycle::{Clock, DrainTrigger, TaskScope};
use rookery_telemetry::MetricRegistry;

use super::{
    Authority, CertificateAndKey, Directory, client_config, connect, load, presented, run_handshake,
};
use crate::{
    CertificateError, CertificateStore, NodeTls, NodeTlsConfig, TlsConfig, TlsHandshakeResult,
};

/// A directory with the layout of a Kubernetes secret volume: each file is a symlink through `..data`,
/// which is itself a symlink to the directory of the current version.
struct SecretVolume {
    directory: Directory,
    version: u32,
}

impl SecretVolume {
    fn new(issued: &CertificateAndKey) -> Self {
        let mut volume = Self {
            directory: Directory::new(),
            version: 0,
        };
        volume.swap(issued);
        for name in ["tls.crt", "tls.key"] {
            symlink(format!("..data/{name}"), volume.directory.path(name)).unwrap();
        }
        volume
    }

    fn swap(&mut self, issued: &CertificateAndKey) {
        let old = self.directory.path(&format!("..{}", self.version));
        self.version += 1;
        let name = format!("..{}", self.version);
        let new = self.directory.path(&name);
        std::fs::create_dir(&new).unwrap();
        std::fs::write(new.join("tls.crt"), issued.certificate.pem()).unwrap();
        std::fs::write(new.join("tls.key"), issued.key.serialize_pem()).unwrap();
        let link = self.directory.path("..data_tmp");
        symlink(name, &link).unwrap();
        std::fs::rename(link, self.directory.path("..data")).unwrap();
        if super::exists(&old) {
            std::fs::remove_dir_all(old).unwrap();
        }
    }

    fn config(&self) -> TlsConfig {
        TlsConfig {
            certificate: Some(self.directory.path("tls.crt")),
            key: Some(self.directory.path("tls.key")),
            ..TlsConfig::default()
        }
    }
}

#[test]
fn kubernetes_volume_update_is_detected() {
    let authority = Authority::new();
    let mut volume = SecretVolume::new(&authority.issue(&["example.net"]));
    let store = load(&volume.config(), &[]);
    assert!(store.reload().changed.is_empty(), "nothing has changed");
    for _ in 0..2 {
        let next = authority.issue(&["example.net"]);
        volume.swap(&next);
        assert_eq!(store.reload().changed, ["tls"]);
        let seen = presented(&store, authority.roots(), "example.net");
        assert_eq!(seen, next.der().as_ref());
    }
}

#[test]
fn reload_keeps_open_sessions_and_applies_to_new_ones() {
    let authority = Authority::new();
    let directory = Directory::new();
    let (old, new) = (
        authority.issue(&["example.net"]),
        authority.issue(&["example.net"]),
    );
    let store = load(&directory.default(&old), &[]);
    let acceptor = store.acceptor(&[]);
    let config = Arc::new(client_config(authority.roots(), rustls::ALL_VERSIONS, None));
    let mut client = connect(Arc::clone(&config), "example.net");
    let mut session = acceptor.session().unwrap();
    run_handshake(&mut client, &mut session).unwrap();
    let before = session.info().server_end_point;

    directory.default(&new);
    store.reload();
    session.send(b"still here").unwrap();
    assert_eq!(
        super::to_client(&mut session, &mut client).unwrap(),
        b"still here"
    );
    assert_eq!(session.info().server_end_point, before);

    let mut client = connect(config, "example.net");
    let mut session = acceptor.session().unwrap();
    run_handshake(&mut client, &mut session).unwrap();
    assert!(
        !session.info().resumed,
        "a ticket does not outlive its certificate"
    );
    assert_eq!(
        client.peer_certificates().unwrap()[0].as_ref(),
        new.der().as_ref()
    );
    assert_ne!(session.info().server_end_point, before);
}

#[test]
fn failed_reload_keeps_the_old_certificate_and_is_reported_once() {
    let authority = Authority::new();
    let directory = Directory::new();
    let old = authority.issue(&["example.net"]);
    let config = directory.default(&old);
    let registry = MetricRegistry::new();
    let store = CertificateStore::load(&config, &[], Clock::system(), &registry).unwrap();
    let key = std::fs::read_to_string(config.key.unwrap()).unwrap();

    let new = authority.issue(&["example.net"]);
    directory.write("default.key", &new.key.serialize_pem());
    let report = store.reload();
    let [(table, error)] = &report.refused[..] else {
        panic!("{report:?}")
    };
    assert_eq!(table, "tls");
    assert!(
        matches!(error, CertificateError::KeyMismatch { .. }),
        "{error}"
    );
    assert!(store.reload().refused.is_empty(), "reported only once");
    let bad = "rookery_config_last_reload_successful{files=\"certificates\"} 0\n";
    assert!(registry.render().contains(bad));
    assert_eq!(
        presented(&store, authority.roots(), "example.net"),
        old.der().as_ref()
    );

    std::fs::remove_file(directory.path("default.pem")).unwrap();
    let report = store.reload();
    assert!(matches!(
        report.refused[0].1,
        CertificateError::Unreadable { .. }
    ));
    assert!(store.reload().refused.is_empty(), "reported only once");
    assert_eq!(
        presented(&store, authority.roots(), "example.net"),
        old.der().as_ref()
    );

    directory.default(&new);
    assert_eq!(store.reload().changed, ["tls"]);
    assert_eq!(
        presented(&store, authority.roots(), "example.net"),
        new.der().as_ref()
    );

    directory.write("default.pem", &old.certificate.pem());
    directory.write("default.key", &key);
    assert_eq!(store.reload().changed, ["tls"]);
    let metrics = registry.render();
    for line in [
        "rookery_tls_certificate_reloads_total{result=\"error\"} 2",
        "rookery_tls_certificate_reloads_total{result=\"ok\"} 2",
        "rookery_config_last_reload_successful{files=\"certificates\"} 1\n",
    ] {
        assert!(metrics.contains(line), "{metrics}");
    }
}

#[test]
fn newly_configured_files_apply_only_if_valid() {
    let authority = Authority::new();
    let (one, other) = (Directory::new(), Directory::new());
    let (old, new) = (
        authority.issue(&["example.net"]),
        authority.issue(&["example.net"]),
    );
    let store = load(&one.default(&old), &[]);
    let named = other.default(&new);
    std::fs::write(named.key.as_ref().unwrap(), "torn").unwrap();
    store.configure(&named, &[]).unwrap_err();
    let shown = || presented(&store, authority.roots(), "example.net");
    assert_eq!(shown(), old.der().as_ref());
    store.configure(&other.default(&new), &[]).unwrap();
    assert_eq!(shown(), new.der().as_ref());
}

#[test]
fn reconfiguring_drops_stale_series_and_keeps_the_cluster_reload_error() {
    let authority = Authority::new();
    let (directory, of_nodes) = (Directory::new(), Directory::new());
    let issued = authority.issue(&["example.net"]);
    let config = directory.default(&issued);
    let hosts = [("a.example".to_owned(), directory.put("a", &issued))];
    let registry = MetricRegistry::new();
    let store = CertificateStore::load(&config, &hosts, Clock::system(), &registry).unwrap();
    let pair = of_nodes.put("node", &authority.issue(&["rookery-cluster"]));
    let nodes = NodeTlsConfig {
        certificate: pair.certificate,
        key: pair.key,
        ca: Some(of_nodes.write("ca.pem", &authority.pem())),
        ..NodeTlsConfig::default()
    };
    store.track_node_tls(NodeTls::load(&nodes).unwrap().unwrap());
    of_nodes.write("node.pem", "torn");
    assert_eq!(store.reload().refused[0].0, "cluster.tls");

    store.configure(&config, &[]).unwrap();
    let metrics = registry.render();
    let has = |text: &str| metrics.contains(text);
    assert!(!has("host[a.example].tls"), "{metrics}");
    assert!(has("certificate=\"cluster.tls\""), "{metrics}");
    assert!(
        has("rookery_config_last_reload_successful{files=\"certificates\"} 0\n"),
        "{metrics}"
    );
}

#[test]
fn bad_certificate_of_one_host_does_not_block_other_reloads() {
    let authority = Authority::new();
    let directory = Directory::new();
    let config = directory.default(&authority.issue(&["example.net"]));
    let old = authority.issue(&["a.example"]);
    let store = load(&config, &[("a.example", directory.put("a", &old))]);
    let new = authority.issue(&["example.net"]);
    directory.default(&new);
    directory.write("a.pem", "torn");
    let report = store.reload();
    assert_eq!(report.changed, ["tls"]);
    assert_eq!(report.refused[0].0, "host[a.example].tls");
    assert_eq!(
        presented(&store, authority.roots(), "a.example"),
        old.der().as_ref()
    );
    assert_eq!(
        presented(&store, authority.roots(), "example.net"),
        new.der().as_ref()
    );
}

#[test]
fn client_ca_is_reloaded() {
    let authority = Authority::new();
    let (first, second) = (Authority::new(), Authority::new());
    let directory = Directory::new();
    let config = TlsConfig {
        client_ca: Some(directory.write("clients.pem", &first.pem())),
        ..directory.default(&authority.issue(&["example.net"]))
    };
    let store = load(&config, &[]);
    let acceptor = store.acceptor(&[]);
    let connect_as = |issuer: &Authority| {
        let juliet = issuer.issue_to(&["juliet@example.net"]);
        let versions = rustls::ALL_VERSIONS;
        let config = client_config(authority.roots(), versions, Some(&juliet));
        let mut session = acceptor.session().unwrap();
        run_handshake(&mut connect(config, "example.net"), &mut session)
            .map_err(|error| error.handshake_result())
    };
    assert_eq!(connect_as(&first), Ok(()));
    assert_eq!(connect_as(&second), Err(TlsHandshakeResult::Certificate));
    directory.write("clients.pem", &second.pem());
    assert_eq!(store.reload().changed, ["tls.client_ca"]);
    assert_eq!(connect_as(&first), Err(TlsHandshakeResult::Certificate));
    assert_eq!(connect_as(&second), Ok(()));
}

#[tokio::test]
async fn watcher_reloads_automatically_and_stops_on_drain() {
    let authority = Authority::new();
    let mut volume = SecretVolume::new(&authority.issue(&["example.net"]));
    let store = load(&volume.config(), &[]);
    let next = authority.issue(&["example.net"]);
    volume.swap(&next);
    let runtime = tokio::runtime::Handle::current();
    let scope = TaskScope::new("test", runtime, 1);
    let (drain, signal) = DrainTrigger::new();
    crate::watch(Arc::clone(&store), &scope, signal).unwrap();
    let before = store.snapshot();
    while Arc::ptr_eq(&before, &store.snapshot()) {
        tokio::task::yield_now().await;
    }
    assert_eq!(
        presented(&store, authority.roots(), "example.net"),
        next.der().as_ref()
    );
    drain.start();
    scope.close(Duration::from_secs(60)).await;
    assert_eq!(scope.running(), 0);
}
