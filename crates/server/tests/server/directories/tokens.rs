//! Logins with JWTs that a static HS256 secret signs.

use std::fs;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use futures_util::future::{join_all, try_join_all};
use rookery_lifecycle::Clock;
use rookery_testkit::{Client, Server};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::fixture::{
    BOT, FAILURES_PER_ADDRESS, assert_refused, authenticate, connect, fast, hmac, mechanisms,
    options, plain,
};
use crate::administration::fixture::{TENANT, expect, request, run, try_run};
use crate::administration::{ask, registration};

const SECRET: &str = "a-secret-of-at-least-thirty-two-bytes";
const SASL: &str = "urn:ietf:params:xml:ns:xmpp-sasl";

async fn start(settings: &str) -> (Server, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, SECRET).unwrap();
    let directory = format!("jwt.secret_file = '{}'\n{settings}", file.path().display());
    (Server::start(options(&directory)).await.unwrap(), file)
}

fn now() -> u64 {
    Clock::system().unix_millis() / 1000
}

/// A valid token for Alice, with these claims added, replaced or, if null, removed.
fn jwt(changes: Value) -> String {
    let mut claims =
        json!({ "jid": "alice@localhost", "sub": "first", "iat": now(), "exp": now() + 3600 });
    let fields = claims.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    let parts = [json!({ "alg": "HS256", "typ": "JWT" }), claims];
    let signed = parts
        .map(|it| URL_SAFE_NO_PAD.encode(it.to_string()))
        .join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(hmac(SECRET, &signed)))
}

fn bearer(token: &str) -> String {
    format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}")
}

async fn send_bearer(client: &mut Client, token: &str) {
    let message = STANDARD.encode(bearer(token));
    let auth = format!("<auth xmlns='{SASL}' mechanism='OAUTHBEARER'>{message}</auth>");
    client.send(auth).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_mechanisms_that_can_succeed_are_offered_and_only_with_tls() {
    let (server, _secret) = start("").await;
    assert_eq!(
        mechanisms(&server, "localhost").await,
        ["PLAIN", "OAUTHBEARER"]
    );
    let client = connect(&server, "localhost").await;
    let features = String::from_utf8_lossy(client.raw());
    assert!(
        !features.contains("SCRAM") && !features.contains("register"),
        "{features}"
    );
    let other = mechanisms(&server, "example.org").await.join(" ");
    assert!(
        other.contains("SCRAM") && !other.contains("OAUTHBEARER"),
        "{other}"
    );

    let mut clear = Client::connect(server.c2s).await.unwrap();
    clear.open("localhost").await.unwrap();
    assert!(!String::from_utf8_lossy(clear.raw()).contains("OAUTHBEARER"));
    send_bearer(&mut clear, &jwt(json!({}))).await;
    assert!(["failure", "error"].contains(&clear.element().await.unwrap().name()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_logs_in_only_its_own_external_account() {
    let (mut server, _secret) = start("").await;
    let long = jwt(json!({ "roles": "r".repeat(4500) }));
    plain(&server, "alice", &long).await.unwrap();
    let login = authenticate(&server, "OAUTHBEARER", bearer(&long).as_bytes(), "").await;
    assert_eq!(login.unwrap().session.jid(), "alice@localhost/phone");
    plain(&server, BOT, Server::PASSWORD).await.unwrap();
    for (user, secret) in [
        ("bob", long),
        ("alice", Server::PASSWORD.to_owned()),
        ("alice", jwt(json!({ "jid": "alice@example.org" }))),
        ("alice", jwt(json!({ "exp": now() - 1 }))),
        (BOT, jwt(json!({ "jid": "alerts@localhost" }))),
    ] {
        assert_refused(plain(&server, user, &secret).await, "not-authorized");
    }
    assert_eq!(
        run(&server, "user show alice@localhost")["source"],
        "directory app"
    );
    assert_eq!(
        run(&server, "user show alerts@localhost")["source"],
        "store"
    );
    server.terminate().await.unwrap();
    assert!(!server.log().contains("eyJ"), "a token is in the log");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_bearer_token_gets_an_error_challenge_before_the_failure_s3_2_2() {
    let (server, _secret) = start("").await;
    let of_local_account = jwt(json!({ "jid": "alerts@localhost" }));
    // An empty token asks for the provider, and does not count against the address.
    for token in ["wrong", &of_local_account]
        .into_iter()
        .chain([""; FAILURES_PER_ADDRESS])
    {
        let mut client = connect(&server, "localhost").await;
        send_bearer(&mut client, token).await;
        let challenge = client.element().await.unwrap();
        assert_eq!(challenge.name(), "challenge");
        assert_eq!(
            STANDARD.decode(&*challenge.text()).unwrap(),
            br#"{"status":"invalid_token"}"#
        );
        client
            .send(format!("<response xmlns='{SASL}'>AQ==</response>"))
            .await
            .unwrap();
        expect(&mut client, "<not-authorized").await;
        send_bearer(&mut client, &jwt(json!({}))).await;
        assert_eq!(client.element().await.unwrap().name(), "success");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_first_logins_all_keep_their_sessions() {
    let (server, _secret) = start("").await;
    let trust = server.trust(&[]).unwrap();
    for user in ["alice", "bob", "dave"] {
        let jid = format!("{user}@localhost");
        let token = jwt(json!({ "jid": jid }));
        let logins = ["a", "b", "c", "d", "e", "f"]
            .map(|it| Client::log_in(server.c2s, &trust, user, "localhost", &token, it));
        for mut client in try_join_all(logins).await.unwrap() {
            ask(
                &mut client,
                "get",
                &jid,
                "<query xmlns='jabber:iq:roster'/>",
            )
            .await
            .unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_concurrent_first_tokens_with_different_ids_one_becomes_the_owner() {
    let (server, _secret) = start("").await;
    for user in (0..12).map(|it| format!("user{it}")) {
        let jid = format!("{user}@localhost");
        if user.ends_with(['0', '2', '4', '6', '8']) {
            run(&server, &format!("auth link {jid}"));
        }
        let tokens = ["a", "b", "c", "d"].map(|it| jwt(json!({ "jid": jid, "sub": it })));
        let attempts = join_all(tokens.iter().map(|it| plain(&server, &user, it))).await;
        let winners: Vec<_> = tokens
            .iter()
            .zip(&attempts)
            .filter(|it| it.1.is_ok())
            .collect();
        assert_eq!(winners.len(), 1, "{attempts:?}");
        plain(&server, &user, winners[0].0).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hand_over_refuses_older_tokens_if_their_id_is_not_known() {
    let (server, _secret) = start("").await;
    run(&server, "auth link alice@localhost");
    let older = jwt(json!({ "iat": now() - 5 }));
    run(&server, "auth link alice@localhost --replace");
    assert_refused(plain(&server, "alice", &older).await, "not-authorized");
    plain(&server, "alice", &jwt(json!({ "sub": "second" })))
        .await
        .unwrap();
}

/// Logs in with a short-lived JWT, renews the FAST token, and returns it once the JWT has expired.
async fn renewed_token_after_expiry(server: &Server) -> String {
    // On a busy machine, the JWT may expire before the renewal.
    for lifetime in [2, 8, 32] {
        let expires = now() + lifetime;
        let Ok(first) = plain(server, "alice", &jwt(json!({ "exp": expires }))).await else {
            continue;
        };
        let Ok(mut renewed) = fast(server, "alice", &first.token).await else {
            continue;
        };
        assert_ne!(renewed.token, first.token);
        while now() < expires {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        renewed.session.ping("localhost").await.unwrap();
        return renewed.token;
    }
    panic!("no login succeeded within the life of its JWT");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fast_token_ends_with_its_jwt_also_after_a_renewal() {
    let (server, _secret) = start("").await;
    let token = renewed_token_after_expiry(&server).await;
    assert_refused(fast(&server, "alice", &token).await, "credentials-expired");

    let midnight = (now() / 86_400 + 2) * 86_400;
    let first = plain(&server, "alice", &jwt(json!({ "exp": midnight })))
        .await
        .unwrap();
    assert!(first.expiry.contains("T00:00:00"), "{}", first.expiry);
    assert_eq!(
        fast(&server, "alice", &first.token).await.unwrap().expiry,
        first.expiry
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fast_token_outlives_its_jwt_if_the_operator_allows_it() {
    let (server, _secret) = start("jwt.fast_outlives_token = true").await;
    let token = renewed_token_after_expiry(&server).await;
    fast(&server, "alice", &token).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_refuses_the_older_tokens_also_after_a_restore() {
    let (mut server, _secret) = start("").await;
    let tokens = || [jwt(json!({})), jwt(json!({ "iat": null }))];
    let older = tokens();
    for token in &older {
        plain(&server, "alice", token).await.unwrap();
    }
    run(&server, "user delete alice@localhost");
    let newer = tokens();
    run(&server, "name release alice@localhost");
    let backup = server.directory().join("backup").display().to_string();
    run(&server, &format!("backup create | {backup}"));
    server.terminate().await.unwrap();
    fs::remove_dir_all(server.data()).unwrap();
    run(&server, &format!("backup restore | {backup}"));
    server.restart().await.unwrap();

    for has_returned in [false, true] {
        for token in &older {
            assert_refused(plain(&server, "alice", token).await, "not-authorized");
            let check = format!("auth check alice@localhost --password {token}");
            assert_eq!(try_run(&server, &check).0, 3);
        }
        let listed = run(&server, "user list localhost").to_string();
        assert_eq!(listed.contains("alice@"), has_returned);
        for token in &newer {
            plain(&server, "alice", token).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tokens_of_an_erased_host_do_not_work_at_its_next_customer() {
    let (server, _secret) = start("").await;
    let add = "host add shop.example --erase --options auth.directory=app";
    let trust = server.trust(&[]).unwrap();
    let token = || jwt(json!({ "jid": "eve@shop.example" }));
    let is_admitted = async |token: &str| {
        let login = Client::log_in(server.c2s, &trust, "eve", "shop.example", token, "pc");
        login.await.is_ok()
    };
    run(&server, add);
    let older = token();
    assert!(is_admitted(&older).await);
    run(&server, "host remove shop.example --yes");
    run(&server, add);
    assert!(!is_admitted(&older).await);
    assert!(is_admitted(&token()).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_out_refuses_the_tokens_that_were_issued_before_it() {
    let (server, _secret) = start("").await;
    let older = jwt(json!({ "iat": now() - 5 }));
    let mut login = plain(&server, "alice", &older).await.unwrap();
    let alice = json!({ "jid": "alice@localhost" });
    assert_eq!(request(&server, "support", "log_out", &alice).await.0, 200);
    login.session.closed().await.unwrap();
    fast(&server, "alice", &login.token).await.unwrap_err();
    plain(&server, "alice", &jwt(json!({}))).await.unwrap();
    assert_refused(plain(&server, "alice", &older).await, "not-authorized");
    let (code, steps, _) = try_run(
        &server,
        &format!("auth check alice@localhost --password {older}"),
    );
    assert!(
        code == 3 && steps.contains("logged it out") && !steps.contains(&older),
        "{steps}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_person_gets_an_old_account_only_from_an_operator() {
    let (server, _secret) = start("").await;
    let mut first = plain(&server, "alice", &jwt(json!({}))).await.unwrap();
    run(
        &server,
        "message send alerts@localhost alice@localhost kept",
    );
    let successor = jwt(json!({ "sub": "second" }));
    run(&server, "auth link alice@localhost");
    assert_refused(
        plain(&server, "alice", &successor).await,
        "account-disabled",
    );
    first.session.ping("localhost").await.unwrap();

    run(&server, "auth link alice@localhost --replace");
    first.session.closed().await.unwrap();
    fast(&server, "alice", &first.token).await.unwrap_err();
    let mut second = plain(&server, "alice", &jwt(json!({ "sub": "second" })))
        .await
        .unwrap();
    second.session.send("<presence/>").await.unwrap();
    expect(&mut second.session, "<body>kept").await;
    assert_refused(
        plain(&server, "alice", &jwt(json!({}))).await,
        "account-disabled",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_names_the_owners_id_before_the_first_token() {
    let (server, _secret) = start("").await;
    run(&server, "auth link alice@localhost --token-id second");
    let [first, second] = ["first", "second"].map(|it| jwt(json!({ "sub": it })));
    assert_refused(plain(&server, "alice", &first).await, "account-disabled");
    plain(&server, "alice", &second).await.unwrap();
    assert_eq!(
        try_run(&server, "auth link alice@localhost --token-id first").0,
        3
    );
    run(
        &server,
        "auth link alice@localhost --replace --token-id first",
    );
    plain(&server, "alice", &first).await.unwrap();
    assert_refused(plain(&server, "alice", &second).await, "account-disabled");
    assert_eq!(
        run(&server, "user show alice@localhost")["directory"]["ids"],
        json!({ "token": "first" })
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tokens_name_and_address_are_published_only_while_the_operator_asks() {
    let (mut server, _secret) = start("").await;
    let file = server.directory().join("rookery.toml");
    let settings = fs::read_to_string(&file).unwrap();
    let token = jwt(json!({ "name": "Alice Real", "email": "private@mail.example" }));
    plain(&server, "alice", &token).await.unwrap();
    for (publish, expected) in [
        ("", [false, false]),
        ("'name'", [true, false]),
        ("'name', 'email'", [true, true]),
        ("", [false, false]),
    ] {
        server.terminate().await.unwrap();
        fs::write(&file, format!("{settings}jwt.publish = [{publish}]\n")).unwrap();
        server.restart().await.unwrap();
        for (user, secret) in [(BOT, Server::PASSWORD), ("alice", &token)] {
            let mut reader = plain(&server, user, secret).await.unwrap().session;
            ask(
                &mut reader,
                "get",
                "alice@localhost",
                "<vCard xmlns='vcard-temp'/>",
            )
            .await;
            let answer = String::from_utf8_lossy(reader.raw());
            assert_eq!(
                ["Alice Real", "private@"].map(|it| answer.contains(it)),
                expected,
                "{user}, {publish}"
            );
            // A client saves its own vCard as it has received it.
            if let Some((_, rest)) = answer.rsplit_once("<FN>").filter(|_| user == "alice") {
                let card = format!(
                    "<vCard xmlns='vcard-temp'><FN>{}</vCard>",
                    rest.split_once("</vCard>").unwrap().0
                );
                ask(&mut reader, "set", "alice@localhost", &card)
                    .await
                    .unwrap();
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_is_too_large_for_a_login_is_explained() {
    let (server, _secret) = start("").await;
    let token = jwt(json!({ "groups": "g".repeat(6500) }));
    let mut client = connect(&server, "localhost").await;
    send_bearer(&mut client, &token).await;
    expect(&mut client, "<policy-violation").await;
    let failed = run(&server, "session failed-logins").to_string();
    assert!(failed.contains("too_large"), "{failed}");
    let (code, _, errors) = try_run(
        &server,
        &format!("auth check alice@localhost --password {token}"),
    );
    assert!(
        code == 3 && errors.contains("stream.max_stanza_bytes_before_auth"),
        "{errors}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_local_accounts_get_passwords_or_delete_themselves() {
    let (server, _secret) = start("").await;
    let mut alice = plain(&server, "alice", &jwt(json!({})))
        .await
        .unwrap()
        .session;
    let mut bot = server.log_in(BOT, "pc").await.unwrap();
    for line in [
        "user password alice@localhost --password other-word",
        "user reset-link alice@localhost",
        "user add bob@localhost --password other-word",
        "invitation create localhost",
        "auth link alerts@localhost",
    ] {
        let (code, _, errors) = try_run(&server, line);
        assert!(
            code == 3 && errors.contains("directory"),
            "{line}: {errors}"
        );
    }
    run(&server, "user reset-link alerts@localhost");
    let remove = "<query xmlns='jabber:iq:register'><remove/></query>";
    for payload in [&registration("alice"), remove] {
        assert_eq!(ask(&mut alice, "set", "localhost", payload).await, None);
        assert!(String::from_utf8_lossy(alice.raw()).contains("<not-allowed"));
        ask(&mut bot, "set", "localhost", &payload.replace("alice", BOT))
            .await
            .unwrap();
    }
    alice.ping("localhost").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_provider_chooses_a_directory_or_checks_a_login() {
    let (server, _secret) = start("").await;
    run(&server, "host add shop.example");
    run(&server, "user add eve@shop.example --password stored-word");
    let fields = json!({ "name": "shop", "role": "admin", "host": "shop.example" });
    let (_, created) = request(&server, "admin", "create_token", &fields).await;
    let choice = json!({ "host": "shop.example", "options": ["auth.directory=app"] });
    for (tenant, operation, fields) in [
        (created["token"].as_str().unwrap(), "configure_host", choice),
        (TENANT, "check_login", json!({ "jid": "alice@localhost" })),
    ] {
        assert_eq!(
            request(&server, tenant, operation, &fields).await.0,
            403,
            "{operation}"
        );
        assert_eq!(
            request(&server, "admin", operation, &fields).await.0,
            200,
            "{operation}"
        );
    }
    for option in [
        "auth.directory=missing",
        "registration=true",
        "invitations=true",
    ] {
        let (code, _, errors) = try_run(&server, &format!("host configure shop.example {option}"));
        assert!(
            code != 0 && errors.contains("directory"),
            "{option}: {errors}"
        );
    }
    assert_eq!(
        mechanisms(&server, "shop.example").await,
        ["PLAIN", "OAUTHBEARER"]
    );
    let mut eve = connect(&server, "shop.example").await;
    assert!(!String::from_utf8_lossy(eve.raw()).contains("register"));
    eve.authenticate("eve", "stored-word").await.unwrap_err();
    eve.authenticate("eve", &jwt(json!({ "jid": "eve@shop.example" })))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_account_keeps_its_owner_and_its_messages() {
    let (mut server, _secret) = start("").await;
    run(&server, "auth link alice@localhost");
    run(
        &server,
        "message send alerts@localhost alice@localhost kept",
    );
    let login = plain(&server, "alice", &jwt(json!({}))).await.unwrap();
    login.session.log_out().await.unwrap();
    server.terminate().await.unwrap();
    let file = server.directory().join("backup");
    run(&server, &format!("backup create | {}", file.display()));
    fs::remove_dir_all(server.data()).unwrap();
    run(&server, &format!("backup restore | {}", file.display()));
    server.restart().await.unwrap();

    assert_refused(
        plain(&server, "alice", &jwt(json!({ "sub": "second" }))).await,
        "account-disabled",
    );
    let mut alice = plain(&server, "alice", &jwt(json!({})))
        .await
        .unwrap()
        .session;
    alice.send("<presence/>").await.unwrap();
    expect(&mut alice, "<body>kept").await;
}
