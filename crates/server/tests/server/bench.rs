//! Runs the load generator against a test server.

use std::process::Output;

use rookery_testkit::{Server, ServerOptions};
use serde_json::Value;

const SHORT_RUN: &str = "--users 4 --contacts 2 --seconds 1 --warm-up 0 --json -";

async fn start() -> Server {
    start_with("").await
}

async fn start_with(settings: &str) -> Server {
    let options = ServerOptions {
        extra: settings.to_owned(),
        accounts: (0..4).map(|number| format!("user{number}")).collect(),
        ..ServerOptions::default()
    };
    Server::start(options).await.unwrap()
}

fn bench(server: &Server, scenario: &str) -> Output {
    let authority = server.data().join("tls/ca.pem").display().to_string();
    let address = server.c2s.to_string();
    let pid = server.pid().to_string();
    let mut arguments = vec!["bench"];
    arguments.extend(scenario.split(' ').chain(SHORT_RUN.split(' ')));
    if !scenario.contains("--settle") {
        // A run ends when all stanzas have arrived, so only an overloaded machine uses this time.
        arguments.extend(["--settle", "60"]);
    }
    arguments.extend(["--password", Server::PASSWORD, "--ca", &authority]);
    arguments.extend(["--server", &address, "--pid", &pid]);
    server.command(&arguments).unwrap()
}

/// Runs a scenario that must succeed, and returns its report.
fn report(server: &Server, scenario: &str) -> Value {
    let output = bench(server, scenario);
    let report = String::from_utf8(output.stdout).unwrap();
    let complaint = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{complaint}\n{report}");
    serde_json::from_str(&report).unwrap()
}

fn assert_fails(server: &Server, scenario: &str, hint: &str) {
    let output = bench(server, scenario);
    let complaint = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success());
    assert!(complaint.contains(hint), "{complaint}");
}

#[tokio::test]
async fn a_short_chat_benchmark_has_no_lost_duplicate_or_reordered_message() {
    let server = start().await;
    let report = report(&server, "chat");
    for fault in ["lost", "repeated", "reordered", "refused"] {
        assert_eq!(report["balance"][fault], 0, "{report}");
    }
    assert_ne!(report["balance"]["received"], 0, "{report}");
}

#[tokio::test]
async fn chat_ends_although_the_server_hardly_reads() {
    let server = start_with("[limits]\nbytes_per_second = 10000\n").await;
    let output = bench(&server, "chat --rate 1000 --body 60000 --settle 1");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(report["balance"]["lost"].as_u64().unwrap() > 0, "{report}");
    assert_eq!(report["balance"]["refused"], 0, "{report}");
}

#[tokio::test]
async fn rooms_deliver_the_requested_rate_to_every_occupant() {
    let server = start().await;
    let report = report(&server, "rooms --size 2 --rate 20");
    assert_eq!(report["balance"]["received"], 20 * 2, "{report}");
}

#[tokio::test]
async fn phones_need_rosters_and_deliver_the_documented_mix() {
    let server = start().await;
    // Each of the four accounts performs one cycle of 100 actions, however long that takes.
    let phones = "phones --size 2 --rate 400";
    assert_fails(&server, phones, "rookery bench rosters");
    report(&server, "rosters");
    let report = report(&server, phones);
    let received = |name: &str| {
        let actions = report["actions"].as_array().unwrap();
        let action = actions.iter().find(|it| it["name"] == name).unwrap();
        action["balance"]["received"].as_u64().unwrap()
    };
    assert_eq!(received("chat"), 4 * 84 * 3);
    assert_eq!(received("rooms"), 4 * 10 * 4);
    assert_eq!(received("presence"), 4 * 4 * 4);
    assert_eq!(received("resumption"), 4);
    assert!(received("catch-up") >= 4, "{report}");
}
