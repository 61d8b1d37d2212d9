//! Login tokens that a backend creates, and the other commands with which it steers a session.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_testkit::{Client, Server};
use serde_json::json;

use super::fixture::{TENANT, expect, online, options, options_with, request, run, try_run};

/// Returns `success`, or the condition of the failure. `user` may start with an authorization identity and `|`.
async fn log_in(server: &Server, user: &str, token: &str) -> String {
    let mut client = Client::connect(server.c2s).await.unwrap();
    client.open("localhost").await.unwrap();
    assert!(!String::from_utf8_lossy(client.raw()).contains("X-OAUTH2"));
    client
        .start_tls(&server.trust(&[]).unwrap(), "localhost")
        .await
        .unwrap();
    client.open("localhost").await.unwrap();
    let (authzid, user) = user.split_once('|').unwrap_or(("", user));
    let message = STANDARD.encode(format!("{authzid}\0{user}\0{token}"));
    let auth = format!(
        "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='X-OAUTH2'>{message}</auth>"
    );
    client.send(auth).await.unwrap();
    let answer = client.element().await.unwrap();
    if answer.name() == "success" {
        client.open("localhost").await.unwrap();
        client.bind("app").await.unwrap();
    }
    answer
        .children()
        .next()
        .unwrap_or(&answer)
        .name()
        .to_owned()
}

fn create(server: &Server, options: &str) -> String {
    let created = run(
        server,
        &format!("user login-token alice@localhost{options}"),
    );
    created["token"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_logs_in_its_own_account_until_it_expires_or_is_revoked() {
    let server = Server::start(options_with("auth.login_tokens = true"))
        .await
        .unwrap();
    let (short, token) = (create(&server, " --seconds 1"), create(&server, ""));
    for (user, secret, expected) in [
        ("alice", &*token, "success"),
        ("alice@localhost", &token, "success"),
        ("alice|alice", &token, "success"),
        ("alice@localhost/app|alice", &token, "success"),
        ("bob@localhost|alice", &token, "invalid-authzid"),
        ("bob", &token, "not-authorized"),
        ("nobody", &token, "not-authorized"),
        ("alice", Server::PASSWORD, "not-authorized"),
    ] {
        assert_eq!(log_in(&server, user, secret).await, expected, "{user}");
    }
    run(&server, "user ban alice@localhost");
    assert_eq!(log_in(&server, "alice", &token).await, "account-disabled");
    run(&server, "user unban alice@localhost");
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(log_in(&server, "alice", &short).await, "not-authorized");
    assert_eq!(log_in(&server, "alice", &token).await, "success");
    assert!(
        !run(&server, "user export alice@localhost")
            .to_string()
            .contains("login_token")
    );

    for revocation in [
        "user revoke-login-token TOKEN",
        "user log-out alice@localhost",
        "user password alice@localhost --password another-password",
        "user delete alice@localhost",
    ] {
        let token = create(&server, "");
        run(&server, &revocation.replace("TOKEN", &token));
        try_run(
            &server,
            "user add alice@localhost --password another-password",
        );
        assert_eq!(
            log_in(&server, "alice", &token).await,
            "not-authorized",
            "{revocation}"
        );
    }
    for (caller, jid) in [("support", "bob@localhost"), (TENANT, "eve@example.org")] {
        assert_eq!(
            request(
                &server,
                caller,
                "create_login_token",
                &json!({ "jid": jid })
            )
            .await
            .0,
            403
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_token_is_created_that_could_not_log_in() {
    let server = Server::start(options()).await.unwrap();
    let (code, _, error) = try_run(&server, "user login-token alice@localhost");
    assert!(
        code == 3 && error.contains("login_tokens"),
        "{code} {error}"
    );
    assert_eq!(log_in(&server, "alice", "token").await, "invalid-mechanism");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_sets_a_sessions_presence_and_says_why_it_ends() {
    let server = Server::start(options()).await.unwrap();
    let (mut phone, mut desk) = (
        online(&server, "alice", "phone").await,
        online(&server, "alice", "desk").await,
    );
    run(
        &server,
        "session presence alice@localhost/phone dnd --status <busy>",
    );
    assert!(expect(&mut desk, "&lt;busy").await.contains("<show>dnd"));
    assert_eq!(
        try_run(&server, "session presence alice@localhost/none dnd").0,
        3
    );
    run(
        &server,
        "session disconnect alice@localhost/phone --reason <elsewhere>",
    );
    assert!(
        expect(&mut phone, "&lt;elsewhere")
            .await
            .contains("policy-violation")
    );
}
