//! Tests of TLS, ACL users and passwords.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use redis::Value;
use rookery_storage_redis::{
    RedisConfig, RedisDurability, RedisStore, RedisTlsConfig, RedisTopology,
};
use rookery_telemetry::MetricRegistry;
use tempfile::TempDir;
use tokio::runtime::Handle;

use crate::messages::{account, append, message, owed};
use crate::servers::{RedisFixture, RedisProcess, free_port};

/// The minimal ACL for the store's user.
const MINIMAL_ACL: &str = "ACL SETUSER rookery on >swordfish ~rookery:* resetchannels -@all +@read +@write +@scripting \
                      +@connection +@transaction -@dangerous +info +wait +select +asking +config|get";

fn config(url: String, directory: &TempDir, password: &str) -> RedisConfig {
    let file = directory.path().join("password");
    fs::write(&file, format!("{password}\n")).unwrap();
    RedisConfig {
        urls: vec![url],
        durability: RedisDurability::Reply,
        user: Some("rookery".to_owned()),
        password_file: Some(file),
        ..RedisConfig::default()
    }
}

fn allow(server: &RedisProcess, rights: &str) {
    server.ask(&rights.split_whitespace().collect::<Vec<_>>().join(" "));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_minimal_acl_is_sufficient() {
    // Also test the rights that Redis 6.2 would grant: there, `@connection` lacks `WAIT`, `SELECT` and `ASKING`.
    let former = MINIMAL_ACL.replace("+@connection", "+@connection -wait -select -asking");
    for rights in [MINIMAL_ACL, &former] {
        let (server, directory) = (RedisProcess::durable(&[]), tempfile::tempdir().unwrap());
        let _replica = RedisProcess::replica_of(&server).await;
        allow(&server, rights);
        let config = RedisConfig {
            database: 1,
            durability: RedisDurability::Wait,
            ..config(server.url(), &directory, "swordfish")
        };
        let fixture = RedisFixture::open(&config, vec![server]).await;
        assert_eq!(fixture.health(), Ok(()));
        let romeo = account("romeo@montague.example");
        append(&*fixture.store, message(&romeo, 1)).await.unwrap();
        assert_eq!(owed(&*fixture.store, &romeo).await, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_wrong_redis_password_is_reported() {
    let (server, directory) = (RedisProcess::start(&[]), tempfile::tempdir().unwrap());
    allow(&server, MINIMAL_ACL);
    let fixture =
        RedisFixture::open(&config(server.url(), &directory, "herring"), vec![server]).await;
    let error_text = fixture.health().unwrap_err().to_string();
    assert!(
        error_text.contains("user, password_file and tls"),
        "{error_text}"
    );
    assert!(!error_text.contains("herring"), "{error_text}");
}

/// Errors never contain the password, even if the server echoes it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_password_echoed_by_the_server_is_redacted() {
    let echo_server = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = echo_server.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in echo_server.incoming().map_while(Result::ok) {
            let (mut request, mut stream) = ([0; 4096], stream);
            let length = stream.read(&mut request).unwrap_or_default();
            let request = String::from_utf8_lossy(&request[..length]).replace("\r\n", " ");
            // The client may have disconnected.
            drop(write!(stream, "-ERR what is {request}?\r\n"));
        }
    });
    // Redis echoes the arguments of unknown commands.
    let server = RedisProcess::start(&["--rename-command", "AUTH", ""]);
    for url in [server.url(), format!("redis://127.0.0.1:{port}")] {
        let directory = tempfile::tempdir().unwrap();
        let config = config(url, &directory, "swordfish");
        let fixture = RedisFixture::open(&config, Vec::new()).await;
        let romeo = account("romeo@montague.example");
        let refused = append(&*fixture.store, message(&romeo, 1)).await;
        for error_text in [fixture.health().unwrap_err(), refused.unwrap_err()] {
            let error_text = error_text.to_string();
            assert!(error_text.contains("ERR"), "{error_text}");
            assert!(!error_text.contains("swordfish"), "{error_text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_connection_refused_by_maxclients_is_retried() {
    let (server, directory) = (RedisProcess::start(&[]), tempfile::tempdir().unwrap());
    allow(&server, MINIMAL_ACL);
    let client = redis::Client::open(server.url()).unwrap();
    let mut operator = client.get_connection().unwrap();
    let mut ask = |words: &str| -> Value {
        let mut words = words.split(' ');
        let mut command = redis::cmd(words.next().unwrap());
        command.arg(words.collect::<Vec<_>>());
        command.query(&mut operator).unwrap()
    };
    let fixture =
        RedisFixture::open(&config(server.url(), &directory, "swordfish"), vec![server]).await;
    let romeo = account("romeo@montague.example");
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    ask("CONFIG SET maxclients 1");
    ask("CLIENT KILL TYPE normal SKIPME yes");
    let (store, to) = (Arc::clone(&fixture.store), romeo.clone());
    let working = Handle::current().spawn(async move {
        let appended = append(&*store, message(&to, 2)).await;
        (appended, owed(&*store, &to).await)
    });
    while format!("{:?}", ask("INFO stats")).contains("rejected_connections:0") {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    ask("CONFIG SET maxclients 1000");
    let (appended, owed) = working.await.unwrap();
    appended.unwrap();
    assert_eq!(owed, 2);
}

/// Creates a certificate authority and a certificate for `localhost`.
fn certificates(directory: &TempDir) -> RedisTlsConfig {
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    // Use a name other than the leaf's, or the leaf would look self-signed.
    authority
        .distinguished_name
        .push(DnType::CommonName, "authority");
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
    let certificate = CertificateParams::new(names)
        .unwrap()
        .signed_by(&key, &issuer)
        .unwrap();
    let file = |name: &str, text: String| {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        Some(path)
    };
    RedisTlsConfig {
        ca: file("ca.pem", issuer.pem()),
        certificate: file("certificate.pem", certificate.pem()),
        key: file("key.pem", key.serialize_pem()),
    }
}

/// A TLS-only server with these certificates.
fn server(tls: &RedisTlsConfig) -> (RedisProcess, String) {
    let file = |path: &Option<std::path::PathBuf>| path.as_ref().unwrap().display().to_string();
    let port = free_port();
    let server = RedisProcess::start(&[
        "--port",
        "0",
        "--tls-port",
        &port.to_string(),
        "--tls-ca-cert-file",
        &file(&tls.ca),
        "--tls-cert-file",
        &file(&tls.certificate),
        "--tls-key-file",
        &file(&tls.key),
    ]);
    (server, format!("rediss://127.0.0.1:{port}"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_store_connects_with_mutual_tls() {
    let directory = tempfile::tempdir().unwrap();
    let tls = certificates(&directory);
    let (server, url) = server(&tls);
    let config = RedisConfig {
        urls: vec![url],
        durability: RedisDurability::Reply,
        tls,
        ..RedisConfig::default()
    };
    let fixture = RedisFixture::open(&config, vec![server]).await;
    assert_eq!(fixture.health(), Ok(()));
    let romeo = account("romeo@montague.example");
    append(&*fixture.store, message(&romeo, 1)).await.unwrap();
    assert_eq!(owed(&*fixture.store, &romeo).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_certificate_of_another_authority_is_refused() {
    let (directory, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (server, url) = server(&certificates(&directory));
    let config = RedisConfig {
        mode: RedisTopology::Standalone,
        urls: vec![url],
        durability: RedisDurability::Reply,
        tls: certificates(&other),
        ..RedisConfig::default()
    };
    let fixture = RedisFixture::open(&config, vec![server]).await;
    let error_text = fixture.health().unwrap_err().to_string();
    assert!(error_text.contains("certificate"), "{error_text}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn an_invalid_pem_file_is_named_without_quoting_its_content() {
    let directory = tempfile::tempdir().unwrap();
    let good = certificates(&directory);
    let broken = directory.path().join("broken.pem");
    fs::write(&broken, "-----BEGIN PRIVATE KEY-----swordfish").unwrap();
    let broken = || Some(broken.clone());
    for (key, tls) in [
        (
            "tls.key",
            RedisTlsConfig {
                key: broken(),
                ..good.clone()
            },
        ),
        (
            "tls.certificate",
            RedisTlsConfig {
                certificate: broken(),
                ..good.clone()
            },
        ),
        (
            "tls.ca",
            RedisTlsConfig {
                ca: broken(),
                ..good.clone()
            },
        ),
    ] {
        let config = RedisConfig {
            urls: vec!["rediss://localhost".to_owned()],
            tls,
            ..RedisConfig::default()
        };
        let opened = RedisStore::open(&config, Handle::current(), &MetricRegistry::new()).await;
        let error_text = opened.unwrap_err().to_string();
        let (named, what) = error_text.split_once(" must have ").unwrap();
        assert!(
            named.starts_with(&format!("store.redis.{key}: ")),
            "{error_text}"
        );
        assert!(named.ends_with("broken.pem"), "{error_text}");
        assert!(what.contains("in PEM"), "{error_text}");
    }
}
