//! Tests with Debian's Profanity, a terminal client. `script` provides the terminal and forwards keystrokes.

use std::fs;
use std::path::Path;
use std::process::Command;

use rookery_testkit::{Server, http};
use rookery_xml::Element;

use crate::fixture::{InteropFixture, JULIET};
use crate::process::ChildProcess;

/// Starts Profanity with romeo's account, trusting an authority.
fn profanity(fixture: &InteropFixture, authority: &Path) -> ChildProcess {
    let home = fixture.home.path();
    let folders = ["config", "data"].map(|name| home.join(name).join("profanity"));
    for folder in &folders {
        fs::create_dir_all(folder).unwrap();
    }
    let [config, data] = folders;
    let server = fixture.server.c2s;
    fs::write(config.join("profrc"), "[ui]\nsplash=false\n").unwrap();
    let account = format!(
        "[romeo]\nenabled=true\njid=romeo@localhost\nresource=profanity\npassword={}\n\
         server={}\nport={}\ntls.policy=force\n",
        Server::PASSWORD,
        server.ip(),
        server.port(),
    );
    fs::write(data.join("accounts"), account).unwrap();

    let mut command = Command::new("script");
    command
        .args(["--quiet", "--flush", "--return", "--command"])
        // The timeout stops Profanity, which would otherwise run forever after losing its terminal.
        .arg("stty columns 200 rows 50; exec timeout --foreground 300 profanity")
        .arg("/dev/null")
        .env("TERM", "xterm")
        .env("LANG", "C.UTF-8")
        .env("HOME", home)
        .env("XDG_CONFIG_HOME", home.join("config"))
        .env("XDG_DATA_HOME", home.join("data"))
        .env("SSL_CERT_FILE", authority)
        .env("SSL_CERT_DIR", home);
    let mut process = ChildProcess::start(&mut command);
    process.until("Welcome to Profanity");
    process
}

#[tokio::test]
#[ignore = "interop tier"]
async fn logs_in_subscribes_and_exchanges_messages() {
    let fixture = InteropFixture::start().await;
    let mut juliet = fixture.server.log_in("juliet", "balcony").await.unwrap();
    juliet.become_available(0).await.unwrap();

    let mut romeo = profanity(&fixture, &fixture.authority());
    romeo.write("/connect romeo\r");
    romeo.until("logged in successfully");

    romeo.write("/sub request juliet@localhost\r");
    let request = juliet
        .until(|it| it.attribute("type") == Some("subscribe"))
        .await
        .unwrap();
    assert_eq!(request.attribute("from"), Some("romeo@localhost"));
    juliet
        .send("<presence to='romeo@localhost' type='subscribed'/>")
        .await
        .unwrap();
    romeo.until("juliet@localhost");
    romeo.until("is online");

    romeo.write(&format!("/msg {JULIET} I take thee at thy word\r"));
    let message = juliet.hear().await.unwrap();
    assert_eq!(message.attribute("from"), Some("romeo@localhost/profanity"));
    let body = message.child("body", "jabber:client").unwrap();
    assert_eq!(body.text(), "I take thee at thy word");

    juliet
        .tell("romeo@localhost/profanity", "What man art thou?")
        .await
        .unwrap();
    romeo.until("What man art thou?");

    // The server must have queried Profanity's capabilities, and found that they match the advertised hash.
    let verified = "rookery_capabilities_answers_total{outcome=\"verified\"}";
    fixture.server.until_metric(verified, 1.0).await.unwrap();

    romeo.write("/quit\r");
    let (status, output) = romeo.end();
    assert!(status.success(), "{output}");
    fixture
        .server
        .until_metric("rookery_sessions", 1.0)
        .await
        .unwrap();
}

#[tokio::test]
#[ignore = "interop tier"]
async fn sends_a_file_to_a_friend_xep_0363() {
    let fixture = InteropFixture::start().await;
    let mut juliet = fixture.server.log_in("juliet", "balcony").await.unwrap();
    juliet.become_available(0).await.unwrap();
    let path = fixture.home.path().join("letter.txt");
    fs::write(&path, "With love's light wings").unwrap();

    let mut romeo = profanity(&fixture, &fixture.authority());
    romeo.write("/connect romeo\r");
    romeo.until("logged in successfully");
    // Wait for Profanity's automatic service discovery, which uploads need. The responses to these
    // manual queries arrive after it has finished.
    romeo.write("/disco items\r");
    romeo.until("pubsub.localhost");
    romeo.write("/disco info localhost\r");
    romeo.until("urn:xmpp:http:upload:0");
    romeo.write(&format!("/msg {JULIET} Here it is\r"));
    juliet.hear().await.unwrap();
    romeo.write(&format!("/sendfile {}\r", path.display()));
    let has_body = |it: &Element| it.child("body", "jabber:client").is_some();
    let message = juliet.until(has_body).await.unwrap();
    let url = message.child("body", "jabber:client").unwrap().text();
    let from = url
        .find("/upload/")
        .unwrap_or_else(|| panic!("{message:?}"));
    let path = url.get(from..).unwrap();
    let got = http::request(fixture.server.http, "GET", path, "", b"").await;
    assert_eq!(got.unwrap().text(), "With love's light wings");
    romeo.write("/quit\r");
    romeo.end();
}

#[tokio::test]
#[ignore = "interop tier"]
async fn rejects_a_certificate_from_an_untrusted_ca() {
    let fixture = InteropFixture::start().await;
    let mut romeo = profanity(&fixture, &fixture.other_authority());
    romeo.write("/connect romeo\r");
    romeo.until("TLS certificate verification failed");
    romeo.write("/tls deny\r");
    romeo.until("Login failed");
    assert_eq!(
        fixture.server.metric("rookery_users_online").await.unwrap(),
        Some(0.0)
    );
    romeo.write("/quit\r");
    romeo.end();
}
