//! Libraries for JavaScript, and a browser. The scenes are in the folder `javascript`, one process for each.

use std::path::Path;
use std::process::Command;

use rookery_testkit::{Server, free_address};

use crate::process::Process;
use crate::slixmpp;
use crate::stage::Stage;

/// A scene of a script, which connects here.
fn scene(stage: &Stage, script: &str, scene: &str, service: &str) -> Command {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    let libraries = manifest.join("../../target/node/package.json");
    assert!(
        libraries.exists(),
        "the libraries are not installed in target/node: `.ci/setup test` does it, and `make test` runs that"
    );
    let mut command = Command::new("node");
    command
        .arg(manifest.join("javascript").join(script))
        .arg(scene)
        .arg(stage.home.path().join("notes"))
        .env("TEST_LIBRARIES", libraries)
        .env("TEST_PASSWORD", Server::PASSWORD)
        .env("TEST_SERVICE", service)
        .env("NODE_EXTRA_CA_CERTS", stage.authority());
    command
}

/// Plays a scene of a script.
fn play_at(stage: &Stage, script: &str, name: &str, service: &str) {
    let (status, output) = Process::start(&mut scene(stage, script, name, service)).end();
    assert!(status.success(), "{output}\n{}", stage.server.log());
    assert!(output.contains("all went well"), "{output}");
}

/// The same over TLS.
fn play(stage: &Stage, script: &str, name: &str) {
    play_at(stage, script, name, &tls(stage));
}

fn tls(stage: &Stage) -> String {
    format!("xmpps://localhost:{}", stage.server.c2s_tls.port())
}

fn websocket(stage: &Stage) -> String {
    format!("ws://{}/xmpp-websocket", stage.server.http)
}

fn bosh(stage: &Stage) -> String {
    format!("http://{}/http-bind", stage.server.http)
}

#[tokio::test]
async fn xmpp_js_takes_its_stream_up_again_over_websocket_rfc7395_s3_6() {
    let stage = Stage::with_https(Some(free_address().unwrap())).await;
    let port = stage.https.unwrap().port();
    let service = format!("wss://localhost:{port}/xmpp-websocket");
    play_at(&stage, "devices.mjs", "killed", &service);
    stage.a_stream_was_resumed().await;
}

#[tokio::test]
async fn strophe_js_talks_over_websocket_and_bosh() {
    let stage = Stage::set().await;
    play_at(&stage, "strophe.mjs", "talk", &websocket(&stage));
    play_at(&stage, "strophe.mjs", "talk", &bosh(&stage));
}

#[tokio::test]
async fn stanza_js_talks_over_websocket_and_bosh() {
    // It acknowledges nothing before it goes: whoever comes next gets it again.
    for service in [websocket, bosh] {
        let stage = Stage::set().await;
        play_at(&stage, "stanza.mjs", "talk", &service(&stage));
    }
}

#[tokio::test]
async fn a_newcomer_logs_in_chats_and_drops_a_picture_in_a_browser() {
    let stage = Stage::set().await;
    // Upload URLs name 127.0.0.1, so they are of another origin than the page.
    let page = format!("http://localhost:{}/", stage.server.http.port());
    play_at(&stage, "browser.mjs", "picture", &page);
}

#[tokio::test]
async fn logs_in_and_comes_back_with_a_token_in_one_step() {
    let stage = Stage::set().await;
    play(&stage, "login.mjs", "in_one_step");
}

#[tokio::test]
async fn finds_what_was_said_page_by_page() {
    let stage = Stage::set().await;
    play(&stage, "archive.mjs", "pages");
}

#[tokio::test]
async fn sees_what_its_other_device_sends_and_receives() {
    let stage = Stage::set().await;
    play(&stage, "devices.mjs", "carbons");
}

#[tokio::test]
async fn is_killed_and_takes_its_stream_up_again() {
    let stage = Stage::set().await;
    play(&stage, "devices.mjs", "killed");
    stage.a_stream_was_resumed().await;
}

#[tokio::test]
async fn is_called_by_a_component_of_slixmpp_when_it_is_away() {
    let stage = Stage::set().await;
    let mut service = Process::start(&mut slixmpp::scene(&stage, "component.py", "is_told"));
    service.until("attached");
    play(&stage, "devices.mjs", "push");
    service.until("node=xyz secret=s3 count=1");
    let (status, output) = service.end();
    assert!(status.success(), "{output}");
}
