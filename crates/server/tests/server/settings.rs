//! Tests of reloading the configuration of a running server.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use rookery_testkit::{Client, Server, ServerOptions, TestCertificateAuthority};

const RELOAD_SUCCESSFUL: &str = "rookery_config_last_reload_successful{files=\"settings\"}";
const PENDING_RESTART: &str = "rookery_config_settings_pending_restart";

async fn server() -> Server {
    let options = ServerOptions {
        extra: "\n[auth]\niterations = 4096\n".to_owned(),
        accounts: vec!["alice".to_owned()],
        ..ServerOptions::default()
    };
    Server::start(options).await.unwrap()
}

/// Triggers a reload with `SIGHUP` and waits until it is done.
async fn reload(server: &Server) {
    let count = |server: &Server| server.log().matches("certificates reloaded").count();
    let before = count(server);
    server.signal("HUP").unwrap();
    while count(server) == before {
        tokio::task::yield_now().await;
    }
}

/// Whether the server accepts a vCard from the client.
async fn keeps_vcard(client: &mut Client) -> bool {
    let vcard =
        "<iq type='set' id='v'><vCard xmlns='vcard-temp'><NICKNAME>Al</NICKNAME></vCard></iq>";
    client.send(vcard).await.unwrap();
    loop {
        let answer = client.element().await.unwrap();
        if answer.attribute("id") == Some("v") {
            return answer.attribute("type") == Some("result");
        }
    }
}

fn differences(server: &Server) -> (i32, String) {
    let output = server.command(&["config", "diff"]).unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    (output.status.code().unwrap(), text)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_applies_limits_to_live_sessions_and_ignores_an_invalid_file() {
    let server = server().await;
    let file = server.directory().join("rookery.toml");
    let usual = fs::read_to_string(&file).unwrap();
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    assert!(keeps_vcard(&mut alice).await);

    let narrow = format!("{usual}\n[features.vcard]\nmax_bytes = 20\n");
    fs::write(&file, &narrow).unwrap();
    reload(&server).await;
    assert!(!keeps_vcard(&mut alice).await);
    assert_eq!(differences(&server).0, 0);

    let bad = format!("{usual}\n[limits]\nconnections = 'many'\n");
    fs::write(&file, bad).unwrap();
    reload(&server).await;
    assert!(
        server
            .log()
            .contains("limits.connections: expected a whole number")
    );
    assert!(!keeps_vcard(&mut alice).await, "the previous limit stays");
    assert_eq!(server.metric(RELOAD_SUCCESSFUL).await.unwrap(), Some(0.0));

    fs::write(&file, &usual).unwrap();
    reload(&server).await;
    assert!(keeps_vcard(&mut alice).await);
    assert_eq!(server.metric(RELOAD_SUCCESSFUL).await.unwrap(), Some(1.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_changes_the_log_level() {
    let server = server().await;
    let file = server.directory().join("rookery.toml");
    let usual = fs::read_to_string(&file).unwrap();
    assert!(!server.log().contains("DEBUG"), "{}", server.log());
    fs::write(&file, format!("{usual}\n[log]\nlevel = 'debug'\n")).unwrap();
    reload(&server).await;
    // A login writes many debug lines.
    let _alice = server.log_in("alice", "phone").await.unwrap();
    assert!(server.log().contains("DEBUG"), "{}", server.log());
}

/// Publishes the file as the kubelet does: writes a new version directory and swaps the `..data` symlink to it.
fn publish(directory: &Path, version: &str, text: &str) {
    fs::create_dir(directory.join(version)).unwrap();
    fs::write(directory.join(version).join("rookery.toml"), text).unwrap();
    symlink(version, directory.join("..new")).unwrap();
    fs::rename(directory.join("..new"), directory.join("..data")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kubernetes_volume_update_is_reloaded_and_pending_restarts_are_reported() {
    let server = server().await;
    let directory = server.directory();
    let usual = fs::read_to_string(directory.join("rookery.toml")).unwrap();
    publish(directory, "..1", &usual);
    symlink("..data/rookery.toml", directory.join("link")).unwrap();
    fs::rename(directory.join("link"), directory.join("rookery.toml")).unwrap();
    let _alice = server.log_in("alice", "phone").await.unwrap();

    let changed = "\n[limits]\nconnections = 1\n[muc]\ndomains = ['rooms.example']\n";
    publish(directory, "..2", &(usual + changed));
    server.until_metric(PENDING_RESTART, 1.0).await.unwrap();
    server.log_in("alice", "laptop").await.unwrap_err();
    let log = server.log();
    assert!(
        log.contains("take effect only after a restart keys=\"muc.domains\""),
        "{log}"
    );
    let (code, text) = differences(&server);
    let expected =
        "muc.domains  (needs a restart)\n  running  nothing\n  file     [\"rooms.example\"]\n";
    assert_eq!((code, text.as_str()), (3, expected));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_is_disconnected_when_the_ca_of_its_certificate_is_removed() {
    let [removed, kept] = ["removed", "kept"].map(|it| TestCertificateAuthority::new(it).unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, removed.pem() + &kept.pem()).unwrap();
    let options = ServerOptions {
        extra: format!("[tls]\nclient_ca = '{}'\n", file.path().display()),
        accounts: vec!["alice".to_owned()],
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    let log_in = async |authority: &TestCertificateAuthority, resource| {
        let issued = authority
            .issue_to(&["alice@localhost".to_owned()], true)
            .unwrap();
        let trust = server.trust_with(&issued).unwrap();
        let mut client = Client::connect_tls(server.c2s_tls, &trust, "localhost")
            .await
            .unwrap();
        client.open("localhost").await.unwrap();
        let auth = "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='EXTERNAL'>=</auth>";
        client.send(auth).await.unwrap();
        assert_eq!(client.element().await.unwrap().name(), "success");
        client.open("localhost").await.unwrap();
        client.bind(resource).await.unwrap();
        client
    };
    let (mut leaving, mut staying) = (log_in(&removed, "a").await, log_in(&kept, "b").await);
    fs::write(&file, kept.pem()).unwrap();
    let error = leaving.element().await.unwrap();
    assert_eq!(error.children().next().unwrap().name(), "reset");
    assert!(keeps_vcard(&mut staying).await);
}
