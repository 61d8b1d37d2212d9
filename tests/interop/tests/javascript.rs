//! Tests with JavaScript libraries and a browser. Each scenario in the `javascript` directory runs as one process.

use std::path::Path;
use std::process::Command;

use rookery_testkit::{Server, free_address};

use crate::fixture::InteropFixture;
use crate::process::ChildProcess;
use crate::slixmpp;

/// Builds the command that runs one scenario of a script against the URL `service`.
fn scene(fixture: &InteropFixture, script: &str, scene: &str, service: &str) -> Command {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    let libraries = manifest.join("../../target/node/package.json");
    assert!(
        libraries.exists(),
        "the libraries are not installed in target/node: run `make test-interop`"
    );
    let mut command = Command::new("node");
    command
        .arg(manifest.join("javascript").join(script))
        .arg(scene)
        .arg(fixture.home.path().join("notes"))
        .env("TEST_LIBRARIES", libraries)
        .env("TEST_PASSWORD", Server::PASSWORD)
        .env("TEST_SERVICE", service)
        .env("NODE_EXTRA_CA_CERTS", fixture.authority());
    command
}

/// Runs a scenario against the URL `service`, and asserts that it succeeds.
fn play_at(fixture: &InteropFixture, script: &str, name: &str, service: &str) {
    let (status, output) = ChildProcess::start(&mut scene(fixture, script, name, service)).end();
    assert!(status.success(), "{output}\n{}", fixture.server.log());
    assert!(output.contains("all went well"), "{output}");
}

/// Runs a scenario over direct TLS.
fn play(fixture: &InteropFixture, script: &str, name: &str) {
    play_at(fixture, script, name, &tls(fixture));
}

fn tls(fixture: &InteropFixture) -> String {
    format!("xmpps://localhost:{}", fixture.server.c2s_tls.port())
}

fn websocket(fixture: &InteropFixture) -> String {
    format!("ws://{}/xmpp-websocket", fixture.server.http)
}

fn bosh(fixture: &InteropFixture) -> String {
    format!("http://{}/http-bind", fixture.server.http)
}

#[tokio::test]
#[ignore = "interop tier"]
async fn xmpp_js_resumes_its_stream_over_websocket_rfc7395_s3_6() {
    let fixture = InteropFixture::with_https(Some(free_address().unwrap())).await;
    let port = fixture.https.unwrap().port();
    let service = format!("wss://localhost:{port}/xmpp-websocket");
    play_at(&fixture, "devices.mjs", "killed", &service);
    fixture.await_resumption().await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn strophe_js_chats_over_websocket_and_bosh() {
    let fixture = InteropFixture::start().await;
    play_at(&fixture, "strophe.mjs", "talk", &websocket(&fixture));
    play_at(&fixture, "strophe.mjs", "talk", &bosh(&fixture));
}

#[tokio::test]
#[ignore = "interop tier"]
async fn stanza_js_chats_over_websocket_and_bosh() {
    // Use a new server each time: stanza.js exits without acknowledging, so its messages would be redelivered.
    for service in [websocket, bosh] {
        let fixture = InteropFixture::start().await;
        play_at(&fixture, "stanza.mjs", "talk", &service(&fixture));
    }
}

#[tokio::test]
#[ignore = "interop tier"]
async fn a_browser_user_logs_in_chats_and_uploads_an_image() {
    let fixture = InteropFixture::start().await;
    // Load the page from `localhost`. Upload URLs use 127.0.0.1, so the uploads are cross-origin requests.
    let page = format!("http://localhost:{}/", fixture.server.http.port());
    play_at(&fixture, "browser.mjs", "picture", &page);
}

#[tokio::test]
#[ignore = "interop tier"]
async fn a_support_engineer_clicks_through_the_console() {
    let mut fixture = InteropFixture::without_component().await;
    let made = fixture
        .server
        .command(&["admin", "token", "helpdesk", "--role", "admin"]);
    let made = String::from_utf8(made.unwrap().stdout).unwrap();
    let (token, entry) = made.split_once('\n').unwrap();
    let file = fixture.server.directory().join("rookery.toml");
    fixture.server.terminate().await.unwrap();
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + entry).unwrap();
    fixture.server.restart().await.unwrap();
    let mut command = scene(&fixture, "console.mjs", "support", &tls(&fixture));
    command
        .env("TEST_TOKEN", token)
        .env("TEST_CONSOLE", format!("http://{}", fixture.server.ops));
    let (status, output) = ChildProcess::start(&mut command).end();
    assert!(
        status.success() && output.contains("all went well"),
        "{output}\n{}",
        fixture.server.log()
    );
}

#[tokio::test]
#[ignore = "interop tier"]
async fn logs_in_with_sasl2_and_reconnects_with_a_fast_token() {
    let fixture = InteropFixture::start().await;
    play(&fixture, "login.mjs", "in_one_step");
}

#[tokio::test]
#[ignore = "interop tier"]
async fn pages_through_the_message_archive() {
    let fixture = InteropFixture::start().await;
    play(&fixture, "archive.mjs", "pages");
}

#[tokio::test]
#[ignore = "interop tier"]
async fn receives_carbons_from_its_other_device() {
    let fixture = InteropFixture::start().await;
    play(&fixture, "devices.mjs", "carbons");
}

#[tokio::test]
#[ignore = "interop tier"]
async fn resumes_its_stream_after_being_killed() {
    let fixture = InteropFixture::start().await;
    play(&fixture, "devices.mjs", "killed");
    fixture.await_resumption().await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn push_notifications_reach_a_slixmpp_component() {
    let fixture = InteropFixture::start().await;
    let mut service = ChildProcess::start(&mut slixmpp::scene(&fixture, "component.py", "is_told"));
    service.until("attached");
    play(&fixture, "devices.mjs", "push");
    service.until("node=xyz secret=s3 count=1");
    let (status, output) = service.end();
    assert!(status.success(), "{output}");
}
