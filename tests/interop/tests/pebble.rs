//! ACME tests with the test CA Pebble, and a DNS server that resolves every name to 127.0.0.1.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rookery_testkit::{
    Client, Server, ServerOptions, TestCertificateAuthority, TestTlsConnector, free_address,
    program,
};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::process::ChildProcess;

const ISSUED: &str = "new certificate issued";

/// Writes Pebble's configuration. It validates HTTP-01 challenges at `http_port`.
fn configure(home: &Path, directory: &str, http_port: u16) {
    let authority = TestCertificateAuthority::new("the web").unwrap();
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

/// A running Pebble CA and its DNS server.
struct Pebble {
    home: TempDir,
    directory: String,
    _processes: [ChildProcess; 2],
}

impl Pebble {
    /// Starts a CA that validates challenges at `http_port`.
    fn start(http_port: u16) -> Self {
        let home = tempfile::tempdir().unwrap();
        let [directory, names, management] = [(); 3].map(|()| free_address().unwrap());
        configure(home.path(), &directory.to_string(), http_port);
        let mut name_server = Command::new(program("pebble-challtestsrv").unwrap());
        name_server.args(["-http01=", "-https01=", "-tlsalpn01=", "-doh="]);
        name_server.args([
            format!("-dnsserver={names}"),
            format!("-management={management}"),
        ]);
        name_server.arg("-defaultIPv6=");
        let name_server = ChildProcess::start(&mut name_server);
        let mut authority = Command::new(program("pebble").unwrap());
        authority.args(["-config", "config.json", "-dnsserver", &names.to_string()]);
        authority.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0")]);
        let mut authority = ChildProcess::start(authority.current_dir(home.path()));
        authority.until("Listening on");
        Self {
            home,
            directory: format!("https://localhost:{}/dir", directory.port()),
            _processes: [name_server, authority],
        }
    }

    /// Starts a server that gets its certificate from this Pebble CA, serves HTTP at `http`, and keeps its data in
    /// `data`.
    async fn server(&self, http: SocketAddr, data: &Path, accounts: &[&str]) -> Server {
        let (ca, directory) = (self.home.path().join("ca.pem"), &self.directory);
        let options = ServerOptions {
            accounts: accounts.iter().map(ToString::to_string).collect(),
            data: Some(data.join("data")),
            environment: vec![("ROOKERY_LISTENER_HTTP_ADDRESS".to_owned(), http.to_string())],
            extra: format!(
                "[log]\nlevel = \"info,rookery_acme=debug\"\n\
                 [acme]\nenabled = true\nca = {ca:?}\ndirectory = \"{directory}\"\n\
                 contact = [\"mailto:nurse@verona.example\"]\n\
                 [[host]]\nname = \"localhost\"\n[[host]]\nname = \"müller.example\"\n"
            ),
            ..ServerOptions::default()
        };
        Server::start(options).await.unwrap()
    }
}

/// Waits for the `count`th log line with this text, and returns it.
async fn log_line(server: &Server, text: &str, count: usize) -> String {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let log = server.log();
        if let Some(line) = log.lines().filter(|it| it.contains(text)).nth(count - 1) {
            return line.to_owned();
        }
        assert!(Instant::now() < deadline, "{log}");
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
#[ignore = "interop tier"]
async fn the_server_obtains_and_presents_an_acme_certificate_rfc_8555_section_8_3() {
    let (http, data) = (free_address().unwrap(), tempfile::tempdir().unwrap());
    let pebble = Pebble::start(http.port());
    let server = pebble.server(http, data.path(), &["romeo"]).await;
    let issued = log_line(&server, ISSUED, 1).await;
    assert!(issued.contains("xn--mller-kva.example"), "{issued}");
    let chain = std::fs::read_to_string(server.data().join("tls/acme.pem")).unwrap();
    let signer = chain.rfind("-----BEGIN").unwrap();
    let trust = TestTlsConnector::pem(&chain.as_bytes()[signer..], &[]).unwrap();
    let mut romeo = Client::log_in(
        server.c2s,
        &trust,
        "romeo",
        "localhost",
        Server::PASSWORD,
        "here",
    )
    .await
    .unwrap();
    let ping = "<iq id='1' type='get' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>";
    assert_eq!(
        romeo.ask("1", ping).await.unwrap().attribute("type"),
        Some("result")
    );
}

#[tokio::test]
#[ignore = "interop tier"]
async fn the_certificate_is_renewed_only_when_due_or_the_ca_changes_rfc_9773() {
    let (http, data) = (free_address().unwrap(), tempfile::tempdir().unwrap());
    let (staging, production) = (Pebble::start(http.port()), Pebble::start(http.port()));
    let server = staging.server(http, data.path(), &[]).await;
    log_line(&server, ISSUED, 1).await;
    server.replace(None).await.unwrap();
    log_line(
        &server,
        "the ACME CA suggested a renewal time window=Some",
        1,
    )
    .await;
    assert_eq!(server.log().matches("ordering a certificate").count(), 1);

    let due = server.data().join("tls/acme-renewal");
    std::fs::write(due, "1 localhost,xn--mller-kva.example").unwrap();
    server.replace(None).await.unwrap();
    log_line(&server, ISSUED, 2).await;
    drop(server);

    let server = production.server(http, data.path(), &[]).await;
    log_line(&server, ISSUED, 1).await;
    let account = std::fs::read_to_string(server.data().join("tls/acme-account.json"));
    assert!(account.unwrap().contains(&production.directory));
}

#[tokio::test]
#[ignore = "interop tier"]
async fn the_log_gives_the_reason_for_a_failed_validation_rfc_8555_section_8() {
    let [http, closed] = [(); 2].map(|()| free_address().unwrap());
    let pebble = Pebble::start(closed.port());
    let data = tempfile::tempdir().unwrap();
    let server = pebble.server(http, data.path(), &[]).await;
    let failed = log_line(&server, "certificate order failed", 1).await;
    for text in [
        "acme:error:connection",
        &pebble.directory,
        "retry_in_seconds=300",
    ] {
        assert!(failed.contains(text), "{failed}");
    }
}
