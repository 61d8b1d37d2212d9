//! Pebble, an authority for tests of ACME, with a name server that says 127.0.0.1 for every name.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rookery_testkit::{Authority, Client, Options, Server, Trust, free_address};
use tokio::time::{Instant, sleep};

use crate::process::Process;

/// Programs that `.ci/setup test` builds where it can.
fn program(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../target/pebble/{name}"))
}

/// What the authority is told, in its own words. It looks for proofs at `http_port`.
fn configure(home: &Path, directory: &str, http_port: u16) {
    let authority = Authority::new("the web").unwrap();
    let own = authority.issue("localhost").unwrap();
    std::fs::write(home.join("cert.pem"), own.certificate).unwrap();
    std::fs::write(home.join("key.pem"), own.key).unwrap();
    std::fs::write(home.join("ca.pem"), authority.pem()).unwrap();
    let config = format!(
        r#"{{"pebble": {{
            "listenAddress": "{directory}", "managementListenAddress": "",
            "certificate": "cert.pem", "privateKey": "key.pem",
            "httpPort": {http_port}, "tlsPort": 1,
            "profiles": {{"default": {{"description": "for tests", "validityPeriod": 7776000}}}}
        }}}}"#
    );
    std::fs::write(home.join("config.json"), config).unwrap();
}

#[tokio::test]
async fn signs_a_certificate_that_clients_are_shown_rfc_8555_section_8_3() {
    if !program("pebble").exists() {
        eprintln!("skipped: there is no pebble (docs/development/testing.md)");
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let [http, directory, names, management] = [(); 4].map(|()| free_address().unwrap());
    configure(home.path(), &directory.to_string(), http.port());
    let mut name_server = Command::new(program("pebble-challtestsrv"));
    name_server.args(["-http01=", "-https01=", "-tlsalpn01=", "-doh="]);
    name_server.args([
        format!("-dnsserver={names}"),
        format!("-management={management}"),
    ]);
    name_server.arg("-defaultIPv6=");
    let _name_server = Process::start(&mut name_server);
    let mut authority = Command::new(program("pebble"));
    authority.args(["-config", "config.json", "-dnsserver", &names.to_string()]);
    authority.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0")]);
    let mut authority = Process::start(authority.current_dir(home.path()));
    authority.until("Listening on");

    let ca = home.path().join("ca.pem");
    let options = Options {
        accounts: vec!["romeo".to_owned()],
        environment: vec![("ROOKERY_LISTENER_HTTP_ADDRESS".to_owned(), http.to_string())],
        extra: format!(
            "[acme]\nenabled = true\nca = {ca:?}\ndirectory = \"https://localhost:{}/dir\"\n\
             contact = [\"mailto:nurse@verona.example\"]\n[[host]]\nname = \"localhost\"\n",
            directory.port()
        ),
        ..Options::default()
    };
    let server = Server::start(options).await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    while !server.log().contains("there is a new certificate") {
        assert!(Instant::now() < deadline, "{}", server.log());
        sleep(Duration::from_millis(50)).await;
    }
    let chain = std::fs::read_to_string(server.data().join("tls/acme.pem")).unwrap();
    let signer = chain.rfind("-----BEGIN").unwrap();
    let trust = Trust::pem(&chain.as_bytes()[signer..], &[]).unwrap();
    let who = ("romeo", "localhost");
    let mut romeo = Client::log_in(server.c2s, &trust, who, Server::PASSWORD, "here")
        .await
        .unwrap();
    let ping = "<iq id='1' type='get' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>";
    assert_eq!(
        romeo.ask("1", ping).await.unwrap().attribute("type"),
        Some("result")
    );
}
