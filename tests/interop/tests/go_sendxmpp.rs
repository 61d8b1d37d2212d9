//! Tests with Debian's go-sendxmpp, a command-line client that sends a message or prints incoming ones.

use std::path::Path;
use std::process::Command;

use rookery_testkit::{Server, http};

use crate::fixture::{InteropFixture, JULIET, ROMEO};
use crate::process::ChildProcess;

/// Builds a go-sendxmpp command that trusts this CA.
fn go_sendxmpp(fixture: &InteropFixture, account: &str, authority: &Path, direct: bool) -> Command {
    let mut command = Command::new("go-sendxmpp");
    command
        .args(["--username", account, "--password", Server::PASSWORD])
        .env("HOME", fixture.home.path())
        .env("SSL_CERT_FILE", authority)
        .env("SSL_CERT_DIR", fixture.home.path());
    let server = if direct {
        command.arg("--tls");
        fixture.server.c2s_tls
    } else {
        fixture.server.c2s
    };
    // go-sendxmpp connects to this address, but verifies the certificate against the account's domain.
    command.args(["--jserver", &server.to_string()]);
    command
}

/// Sends a message with go-sendxmpp, and checks that a test client receives it.
async fn sends(direct: bool) {
    let fixture = InteropFixture::start().await;
    let mut juliet = fixture.server.log_in("juliet", "balcony").await.unwrap();
    juliet.become_available(0).await.unwrap();

    let text = "It is the east 🌅, and <Juliet> & the sun";
    let mut command = go_sendxmpp(&fixture, ROMEO, &fixture.authority(), direct);
    let mut sender = ChildProcess::start(command.arg(JULIET));
    sender.write(text);
    let (status, output) = sender.end();
    assert!(status.success(), "{output}");

    let message = juliet.hear().await.unwrap();
    let body = message.child("body", "jabber:client").unwrap();
    assert_eq!(body.text().trim_end(), text);
    let from = message.attribute("from").unwrap();
    assert!(from.starts_with("romeo@localhost/"), "{from}");
}

#[tokio::test]
#[ignore = "interop tier"]
async fn sends_a_message_over_starttls() {
    sends(false).await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn sends_a_message_over_direct_tls() {
    sends(true).await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn finds_the_upload_service_and_sends_a_file_xep_0363() {
    let fixture = InteropFixture::start().await;
    let mut juliet = fixture.server.log_in("juliet", "balcony").await.unwrap();
    juliet.become_available(0).await.unwrap();
    let file = fixture.home.path().join("sonnet.txt");
    std::fs::write(&file, "Shall I compare thee").unwrap();

    let mut command = go_sendxmpp(&fixture, ROMEO, &fixture.authority(), false);
    let (status, output) =
        ChildProcess::start(command.arg("--http-upload").arg(file).arg(JULIET)).end();
    assert!(status.success(), "{output}");

    let message = juliet.hear().await.unwrap();
    let url = message.child("body", "jabber:client").unwrap().text();
    let path = url.get(url.find("/upload/").unwrap()..).unwrap().trim();
    let download = http::request(fixture.server.http, "GET", path, "", b"").await;
    assert_eq!(download.unwrap().text(), "Shall I compare thee");
}

#[tokio::test]
#[ignore = "interop tier"]
async fn rejects_a_certificate_from_an_untrusted_ca() {
    let fixture = InteropFixture::start().await;
    for direct in [false, true] {
        let mut command = go_sendxmpp(&fixture, ROMEO, &fixture.other_authority(), direct);
        let mut sender = ChildProcess::start(command.arg(JULIET));
        sender.write("nobody may read this");
        let (status, output) = sender.end();
        assert!(!status.success(), "{output}");
        assert!(output.contains("unknown authority"), "{output}");
    }
}

#[tokio::test]
#[ignore = "interop tier"]
async fn listen_mode_sends_presence_and_prints_incoming_messages() {
    let fixture = InteropFixture::start().await;
    // A second resource watches for go-sendxmpp's presence. It must be available to receive it.
    let mut watch = fixture.server.log_in("juliet", "watch").await.unwrap();
    watch.become_available(-1).await.unwrap();

    let mut command = go_sendxmpp(&fixture, JULIET, &fixture.authority(), false);
    let mut listener = ChildProcess::start(command.arg("--listen"));
    let is_other = |from: &str| from.starts_with("juliet@localhost/") && !from.ends_with("/watch");
    watch
        .until(|it| it.name() == "presence" && it.attribute("from").is_some_and(is_other))
        .await
        .unwrap();

    let mut romeo = fixture.server.log_in("romeo", "orchard").await.unwrap();
    for text in ["She speaks 🌹", "O, speak again"] {
        romeo.tell(JULIET, text).await.unwrap();
        listener.until(&format!("romeo@localhost: {text}"));
    }
    drop(listener);
    watch
        .until(|it| it.attribute("type") == Some("unavailable"))
        .await
        .unwrap();
}
