//! Tests with the Python library slixmpp. Each scenario in the `clients` directory runs as one process.

use std::path::{Path, PathBuf};
use std::process::Command;

use rookery_testkit::Server;

use crate::fixture::{InteropFixture, SECRET};
use crate::process::ChildProcess;

/// Builds the command that runs one scenario of a script.
pub(crate) fn scene(fixture: &InteropFixture, script: &str, scene: &str) -> Command {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(python(manifest));
    command
        .arg(manifest.join("clients").join(script))
        .arg(scene)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("no_proxy", "*")
        .env("TEST_PASSWORD", Server::PASSWORD)
        .env("TEST_C2S", fixture.server.c2s.to_string())
        .env("TEST_C2S_TLS", fixture.server.c2s_tls.to_string())
        .env("TEST_COMPONENT", fixture.component.to_string())
        .env("TEST_SECRET", SECRET)
        .env("TEST_CA", fixture.authority())
        .env("TEST_OTHER_CA", fixture.other_authority());
    command
}

/// Runs a scenario against a new server, and returns the server for further checks.
async fn play(script: &str, name: &str) -> InteropFixture {
    let fixture = InteropFixture::start().await;
    let (status, output) = ChildProcess::start(&mut scene(&fixture, script, name)).end();
    assert!(status.success(), "{output}\n{}", fixture.server.log());
    assert!(output.contains("all went well"), "{output}");
    fixture
}

/// The Python interpreter of the virtual environment in which `make test-interop` installs slixmpp.
fn python(manifest: &Path) -> PathBuf {
    let python = manifest.join("../../target/venv/bin/python");
    assert!(
        python.exists(),
        "slixmpp is not installed in target/venv: run `make test-interop`"
    );
    python
}

#[tokio::test]
#[ignore = "interop tier"]
async fn logs_in_over_starttls_with_the_certificate_checked() {
    play("login.py", "starttls").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn logs_in_over_direct_tls_with_the_certificate_checked() {
    play("login.py", "direct_tls").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn logs_in_with_each_supported_sasl_mechanism() {
    play("login.py", "mechanisms").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn logs_in_with_tls_1_2_after_tls_unique_is_refused() {
    play("login.py", "tls_1_2").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn is_refused_with_a_wrong_password() {
    play("login.py", "wrong_password").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn rejects_a_certificate_from_an_untrusted_ca() {
    play("login.py", "wrong_authority").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn syncs_the_roster_across_devices() {
    play("contacts.py", "roster").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn subscribes_and_receives_contact_presence() {
    play("contacts.py", "subscriptions").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn exchanges_unicode_messages() {
    play("chat.py", "both_ways").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn encrypted_messages_arrive_unmodified() {
    play("chat.py", "secrets").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn messages_are_routed_to_the_right_resource() {
    play("chat.py", "devices").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn receives_offline_messages() {
    play("chat.py", "away").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn discovers_features_and_has_its_capabilities_verified() {
    let fixture = play("questions.py", "scene").await;
    // The server must have found that slixmpp's disco#info response matches its advertised capability hash.
    let verified = "rookery_capabilities_answers_total{outcome=\"verified\"}";
    fixture.server.until_metric(verified, 1.0).await.unwrap();
}

#[tokio::test]
#[ignore = "interop tier"]
async fn blocks_a_contact() {
    play("keeping.py", "blocking").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn publishes_a_vcard_with_a_photo() {
    play("keeping.py", "vcards").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn stores_bookmarks_in_private_xml() {
    play("keeping.py", "private_data").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn contacts_can_query_last_activity() {
    play("keeping.py", "leaving").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn pages_through_the_message_archive() {
    play("archive.py", "pages").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn archive_preferences_are_honoured() {
    play("archive.py", "preferences").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn uses_flexible_offline_message_retrieval() {
    play("archive.py", "flexible_offline").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn serves_a_domain_as_a_component() {
    let fixture = play("component.py", "talks").await;
    let in_and_out = "rookery_component_attempts_total{outcome=\"accepted\"}";
    fixture.server.until_metric(in_and_out, 1.0).await.unwrap();
}

#[tokio::test]
#[ignore = "interop tier"]
async fn a_component_with_a_wrong_secret_is_refused() {
    let fixture = play("component.py", "is_refused").await;
    let refused = "rookery_component_attempts_total{outcome=\"not_authorized\"}";
    fixture.server.until_metric(refused, 1.0).await.unwrap();
}

#[tokio::test]
#[ignore = "interop tier"]
async fn a_new_component_connection_replaces_the_old_one() {
    play("component.py", "is_replaced").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn a_component_receives_push_notifications_for_offline_users() {
    play("component.py", "calls_devices").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn resumes_its_stream_without_loss_duplicates_or_reordering() {
    let fixture = play("resumption.py", "lost_connection").await;
    fixture.await_resumption().await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn joins_and_administers_a_room() {
    play("rooms.py", "life").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn sees_the_hats_of_room_occupants() {
    play("rooms.py", "hats").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn receives_avatars_and_tunes_of_contacts_over_pep() {
    play("eventing.py", "friends").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn has_the_same_bookmarks_on_all_devices() {
    play("eventing.py", "bookmarks").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn shares_an_image_by_http_upload_xep_0363() {
    play("files.py", "picture").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn sends_a_file_through_the_relay_xep_0065() {
    play("files.py", "relay").await;
}

#[tokio::test]
#[ignore = "interop tier"]
async fn a_privileged_gateway_syncs_rosters_and_bookmarks() {
    play("component.py", "speaks_for_others").await;
}
