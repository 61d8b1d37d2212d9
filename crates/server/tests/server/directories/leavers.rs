//! Users whom the directory no longer has, and wrong answers that say so.

use std::fs;
use std::time::Duration;

use rookery_testkit::{Client, Server, SimulatedDisk};
use serde_json::{Value, json};

use super::fixture::{BOT, assert_refused, fast, plain, with_push};
use super::user_service::UserService;
use crate::administration::fixture::{TENANT, request, run, try_run};
use crate::administration::is_pushed;

const REVOCATIONS: &str = "rookery_directory_revocations_total";

/// Whether a message to the account comes back.
async fn bounces(sender: &mut Client, account: &str) -> bool {
    sender.tell(account, "are you there").await.unwrap();
    let ping = format!("<iq type='get' id='end' to='{account}'><ping xmlns='urn:xmpp:ping'/></iq>");
    sender.send(ping).await.unwrap();
    let mut has_bounced = false;
    loop {
        let next = sender.element().await.unwrap();
        if next.attribute("id") == Some("end") {
            return has_bounced;
        }
        has_bounced |= next.name() == "message" && next.attribute("type") == Some("error");
    }
}

fn leavers(server: &Server) -> Value {
    run(server, "user list localhost --left")["users"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_wrong_answer_ends_no_session_push_or_fast_token() {
    let service = UserService::start(&["alice", "bob"]).await;
    let server = Server::start(service.options()).await.unwrap();
    let mut push = server.log_in(BOT, "push").await.unwrap();
    let mut alice = with_push(&server, "alice", push.jid()).await;
    let bob = with_push(&server, "bob", push.jid()).await;
    bob.session.log_out().await.unwrap();
    for user in ["alice", "bob", "alice"] {
        service.deny_once(user).await;
        service.lookups(6).await;
    }
    assert_eq!(server.metric(REVOCATIONS).await.unwrap(), Some(0.0));
    alice.session.ping("localhost").await.unwrap();
    assert!(is_pushed(&mut push, "bob@localhost").await);
    fast(&server, "bob", &bob.token).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_answer_at_a_fast_login_does_not_make_the_client_discard_its_token() {
    let service = UserService::start(&["alice"]).await;
    let mut options = service.options();
    options.extra = options.extra.replace("recheck_seconds = 1", "");
    let mut server = Server::start(options).await.unwrap();
    let token = plain(&server, "alice", Server::PASSWORD)
        .await
        .unwrap()
        .token;
    // A new process has no recent answer.
    server.terminate().await.unwrap();
    service.remove("alice");
    server.restart().await.unwrap();
    assert_refused(
        fast(&server, "alice", &token).await,
        "temporary-auth-failure",
    );
    service.add("alice");
    fast(&server, "alice", &token).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offline_leaver_is_listed_and_gets_no_messages_until_the_return() {
    let service = UserService::start(&["alice", "bob", "dave"]).await;
    let mut server = Server::start(service.options()).await.unwrap();
    let mut bot = server.log_in(BOT, "pc").await.unwrap();
    for user in ["alice@localhost", "bob@localhost", "dave@localhost"] {
        assert!(!bounces(&mut bot, user).await);
    }
    service.remove("alice");
    service.remove("dave");
    server.until_metric(REVOCATIONS, 2.0).await.unwrap();
    assert_eq!(
        leavers(&server),
        json!(["alice@localhost", "dave@localhost"])
    );
    let path = "list_users?host=localhost&left=true&limit=1&after=alice";
    let (_, page) = request(&server, TENANT, path, &Value::Null).await;
    assert_eq!(page["users"], json!(["dave@localhost"]));
    assert!(bounces(&mut bot, "alice@localhost").await);
    assert!(!bounces(&mut bot, "bob@localhost").await);

    service.add("alice");
    service.lookups(12).await;
    assert_eq!(leavers(&server), json!(["dave@localhost"]));
    assert!(!bounces(&mut bot, "alice@localhost").await);

    drop(bot);
    server.terminate().await.unwrap();
    let backup = server.directory().join("backup");
    run(&server, &format!("backup create | {}", backup.display()));
    fs::remove_dir_all(server.data()).unwrap();
    run(&server, &format!("backup restore | {}", backup.display()));
    assert_eq!(leavers(&server), json!(["dave@localhost"]));

    // A name that no longer comes from the directory has not left it.
    let file = server.directory().join("rookery.toml");
    let settings = fs::read_to_string(&file).unwrap();
    fs::write(
        &file,
        settings.replace("local_accounts = [", "local_accounts = ['dave', "),
    )
    .unwrap();
    server.restart().await.unwrap();
    let mut bot = server.log_in(BOT, "pc").await.unwrap();
    assert!(!bounces(&mut bot, "dave@localhost").await);
    assert_eq!(leavers(&server), json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_settings_does_not_forget_the_first_answer() {
    let service = UserService::start(&["alice", "bob"]).await;
    let server = Server::start(service.options()).await.unwrap();
    let _sessions = (
        server.log_in("alice", "pc").await.unwrap(),
        server.log_in("bob", "pc").await.unwrap(),
    );
    let file = server.directory().join("rookery.toml");
    let settings = fs::read_to_string(&file).unwrap();
    service.remove("alice");
    // Each change comes before a second check.
    for rate in 1000..2000 {
        fs::write(&file, format!("{settings}requests_per_second = {rate}\n")).unwrap();
        server.signal("HUP").unwrap();
        service.lookups(2).await;
        if server.metric(REVOCATIONS).await.unwrap() == Some(1.0) {
            return;
        }
    }
    panic!("the leaver is still logged in");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_settings_does_not_cut_a_revocation_short() {
    let service = UserService::start(&["alice", "bob"]).await;
    let (disk, mut options) = (SimulatedDisk::new().unwrap(), service.options());
    options.data = Some(disk.seen());
    options.environment.extend(disk.environment());
    let server = Server::start(options).await.unwrap();
    let mut alice = server.log_in("alice", "pc").await.unwrap();
    let _bob = server.log_in("bob", "pc").await.unwrap();
    service.lookups(4).await;
    disk.set_stalled(true).unwrap();
    service.remove("alice");
    while !disk.has_waiting_sync() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    // The check with the new settings gets no answer until the write is done.
    service.set_down(true);
    service.requests_until("user=").await;
    let file = server.directory().join("rookery.toml");
    let settings = fs::read_to_string(&file).unwrap();
    fs::write(&file, settings + "requests_per_second = 1000\n").unwrap();
    server.signal("HUP").unwrap();
    service.requests_until("user=").await;
    disk.set_stalled(false).unwrap();
    service.set_down(false);
    server.until_metric(REVOCATIONS, 1.0).await.unwrap();
    let error = alice.element().await.unwrap();
    assert_eq!(error.name(), "error");
}

#[tokio::test(flavor = "multi_thread")]
async fn names_that_time_out_do_not_fill_the_next_checks() {
    let service = UserService::start(&["bob"]).await;
    let mut options = service.options();
    options.extra = options.extra.replace(
        "timeout_seconds = 60",
        "timeout_seconds = 2\nconcurrent_requests = 2",
    );
    let server = Server::start(options).await.unwrap();
    let mut sessions = vec![server.log_in("bob", "pc").await.unwrap()];
    for user in ["slow1", "slow2", "slow3"] {
        service.add(user);
        sessions.push(server.log_in(user, "pc").await.unwrap());
    }
    service.stall();
    let failed = async || {
        server
            .metric("rookery_directory_requests_total{result=\"failed\"}")
            .await
            .unwrap()
            .unwrap()
    };
    while failed().await < 4.0 {
        service.lookups(1).await;
    }
    let before = failed().await;
    service.lookups(2).await;
    // Each check asks about Bob, and has time for one of the others.
    assert!(failed().await - before < 3.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_visit_of_idle_accounts_continues_after_a_restart() {
    let service = UserService::start(&[]).await;
    let mut server = Server::start(service.options()).await.unwrap();
    server.terminate().await.unwrap();
    let mut export = String::from("<server-data xmlns='urn:xmpp:pie:0'><host jid='localhost'>");
    // More than one page. The visit waits at the last name.
    for user in (0..2100)
        .map(|it| format!("a{it:04}"))
        .chain(["slow".to_owned()])
    {
        service.add(&user);
        export.extend(["<user name='", &user, "'/>"]);
    }
    let file = server.directory().join("export.xml");
    fs::write(&file, export + "</host></server-data>").unwrap();
    run(&server, &format!("import | {}", file.display()));
    service.stall();
    for is_from_the_start in [true, false] {
        server.restart().await.unwrap();
        let requests = service.requests_until("user=slow").await;
        assert_eq!(
            requests.iter().any(|it| it.contains("user=a0000")),
            is_from_the_start
        );
        server.kill().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_becomes_a_local_account_logs_the_directorys_user_out() {
    let service = UserService::start(&["alice"]).await;
    let server = Server::start(service.options()).await.unwrap();
    let mut alice = plain(&server, "alice", Server::PASSWORD).await.unwrap();
    let file = server.directory().join("rookery.toml");
    let settings = fs::read_to_string(&file).unwrap();
    fs::write(
        &file,
        settings.replace("local_accounts = [", "local_accounts = ['alice', "),
    )
    .unwrap();
    server.signal("HUP").unwrap();
    alice.session.closed().await.unwrap();
    fast(&server, "alice", &alice.token).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_removal_of_many_offline_users_is_held_back() {
    let users: Vec<_> = (0..12).map(|it| format!("user{it}")).collect();
    let service = UserService::start(&users.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let mut server = Server::start(service.options()).await.unwrap();
    for user in &users {
        run(&server, &format!("auth link {user}@localhost"));
    }
    server.terminate().await.unwrap();
    users[1..].iter().for_each(|it| service.remove(it));
    server.restart().await.unwrap();
    let held = "rookery_directory_problems{problem=\"held\"}";
    server.until_metric(held, 1.0).await.unwrap();
    service.lookups(3 * users.len()).await;
    assert_eq!(leavers(&server), json!([]));
    let (_, _, errors) = try_run(&server, "user list localhost --left");
    assert!(errors.contains("held back"), "{errors}");
}
