//! The TURN server coturn accepts the credentials that Rookery issues (XEP-0215).

use std::process::Command;

use rookery_testkit::{Server, ServerOptions, free_address};

use crate::process::ChildProcess;

const SECRET: &str = "north-north-west";

/// Whether coturn relays a packet for these credentials.
fn relays(port: &str, name: &str, password: &str) -> bool {
    let mut client = Command::new("turnutils_uclient");
    client.args([
        "-y", "-n", "1", "-m", "1", "-c", "-p", port, "-u", name, "-w", password,
    ]);
    let output = client.arg("127.0.0.1").output().unwrap();
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    output.contains("tot_recv_msgs=2") || output.contains("Total lost packets 0 ")
}

#[tokio::test]
#[ignore = "interop tier"]
async fn coturn_accepts_the_issued_turn_credentials_xep_0215() {
    let port = free_address().unwrap().port().to_string();
    let mut turn = Command::new("turnserver");
    turn.args([
        "-n",
        "--no-tls",
        "--no-dtls",
        "--no-cli",
        "--allow-loopback-peers",
        "--listening-ip=127.0.0.1",
    ])
    .args([
        "--relay-ip=127.0.0.1",
        "--realm=localhost",
        "--use-auth-secret",
        "--log-file=stdout",
    ])
    .args([
        format!("--static-auth-secret={SECRET}"),
        format!("--listening-port={port}"),
    ]);
    let mut turn = ChildProcess::start(&mut turn);
    turn.until("Total General servers");

    let options = ServerOptions {
        // coturn refuses usernames with a backslash.
        accounts: vec![r"o\27brien".to_owned()],
        extra: format!(
            "[features.external_services]\naddresses = [\"turn:127.0.0.1:{port}\"]\nsecret = \"{SECRET}\"\n"
        ),
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    let mut client = server.log_in(r"o\27brien", "here").await.unwrap();
    let question =
        "<iq id='turn' to='localhost' type='get'><services xmlns='urn:xmpp:extdisco:2'/></iq>";
    let answer = client.ask("turn", question).await.unwrap();
    let services = answer.child("services", "urn:xmpp:extdisco:2").unwrap();
    let service = services.children().next().unwrap();
    let attribute = |name| service.attribute(name).unwrap().to_owned();
    assert_eq!(attribute("port"), port);
    assert!(relays(
        &port,
        &attribute("username"),
        &attribute("password")
    ));
    assert!(!relays(&port, &attribute("username"), "another password"));
}
