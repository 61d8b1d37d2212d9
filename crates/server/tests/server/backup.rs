//! Backup tests with real servers: online backup, restore after total data loss, and migration between stores.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use rookery_backup::{BackupReader, RestoreScope, RestoreTarget, restore};
use rookery_storage::backup::{
    AccountBackup, AccountExportStore, MessageLogExportStore, MessageRowBackup,
};
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::MemoryMessageLog;
use rookery_testkit::{Client, Redis, Server, ServerOptions};
use sha2::Sha256;

const FAST_HASHING: &str = "\n[auth]\niterations = 4096\n";
const MAM: &str = "urn:xmpp:mam:2";
/// Identifies a client installation (XEP-0388).
const USER_AGENT: &str = "<user-agent id='d4565fa7-4d72-4749-b3d3-740edbf87770'/>";

async fn server(extra: &str) -> Server {
    let options = ServerOptions {
        extra: format!("{FAST_HASHING}{extra}"),
        accounts: vec!["alice".to_owned(), "bob".to_owned()],
        ..ServerOptions::default()
    };
    Server::start(options).await.unwrap()
}

/// Runs a command and returns its exit code and combined output.
pub(crate) fn run(server: &Server, arguments: &[&str]) -> (i32, String) {
    let output = server.command(arguments).unwrap();
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.code().unwrap(),
        String::from_utf8(text).unwrap(),
    )
}

#[track_caller]
pub(crate) fn done(server: &Server, arguments: &[&str]) -> String {
    let (code, text) = run(server, arguments);
    assert_eq!(code, 0, "{arguments:?}: {text}");
    text
}

#[track_caller]
pub(crate) fn refused(server: &Server, arguments: &[&str], why: &str) {
    let (code, text) = run(server, arguments);
    assert!(
        code == 3 && text.contains(why),
        "{arguments:?}: {code} {text}"
    );
}

fn begin(server: &Server, arguments: &[&str]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rookery"));
    command.args(arguments).arg("--config");
    command.arg(server.directory().join("rookery.toml"));
    command.stdout(Stdio::null()).spawn().unwrap()
}

/// Sends numbered offline messages to Bob until `sent` reaches `up_to`, and waits until all are durable.
async fn tell(alice: &mut Client, sent: &mut usize, up_to: usize) {
    while *sent < up_to {
        alice
            .tell("bob@localhost", &sent.to_string())
            .await
            .unwrap();
        *sent += 1;
    }
    // The reply from Bob's JID comes after all earlier stanzas to it are processed.
    alice.ping("bob@localhost").await.unwrap();
}

/// Logs in with SASL2 (XEP-0388) and returns the server's response.
async fn authenticate(server: &Server, mechanism: &str, response: &[u8], more: &str) -> String {
    let trust = server.trust(&[]).unwrap();
    let mut client = Client::connect(server.c2s).await.unwrap();
    client.open("localhost").await.unwrap();
    client.start_tls(&trust, "localhost").await.unwrap();
    client.open("localhost").await.unwrap();
    let response = STANDARD.encode(response);
    let authenticate = format!(
        "<authenticate xmlns='urn:xmpp:sasl:2' mechanism='{mechanism}'>\
         <initial-response>{response}</initial-response>{USER_AGENT}{more}</authenticate>"
    );
    client.send(authenticate).await.unwrap();
    client.element().await.unwrap();
    String::from_utf8(client.raw().to_vec()).unwrap()
}

/// Requests a FAST token for Alice (XEP-0484 §3).
pub(crate) async fn token(server: &Server) -> String {
    let response = format!("\0alice\0{}", Server::PASSWORD);
    let wanted = "<request-token xmlns='urn:xmpp:fast:0' mechanism='HT-SHA-256-NONE'/>";
    let answer = authenticate(server, "PLAIN", response.as_bytes(), wanted).await;
    let token = answer.split(" token=").nth(1).unwrap();
    token.split(['"', '\'']).nth(1).unwrap().to_owned()
}

/// Whether Alice can log in with this token.
pub(crate) async fn token_is_accepted(server: &Server, token: &str) -> bool {
    let mut hash = Hmac::<Sha256>::new_from_slice(token.as_bytes()).unwrap();
    hash.update(b"Initiator");
    let response = [b"alice\0", &hash.finalize().into_bytes()[..]].concat();
    let fast = "<fast xmlns='urn:xmpp:fast:0' count='1'/>";
    let answer = authenticate(server, "HT-SHA-256-NONE", &response, fast).await;
    answer.starts_with("<success")
}

/// The id of the first message in Alice's archive, and the number of messages.
async fn archive(alice: &mut Client) -> (String, usize) {
    let first = rsm_value(alice, 1, "first").await;
    (first, rsm_value(alice, 0, "count").await.parse().unwrap())
}

/// Queries the archive and returns the text of one child of the RSM `<set/>` (XEP-0059).
async fn rsm_value(alice: &mut Client, most: u8, what: &str) -> String {
    let set = "http://jabber.org/protocol/rsm";
    let query = format!(
        "<iq type='set' id='m'><query xmlns='{MAM}'><set xmlns='{set}'><max>{most}</max></set></query></iq>"
    );
    let answer = alice.ask("m", query).await.unwrap();
    let end = answer.child("fin", MAM).unwrap().child("set", set).unwrap();
    end.child(what, set).unwrap().text().into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_online_backup_restores_all_data_acknowledged_before_it() {
    // Alice sends for as long as the backups take, which must not end in the quota of offline messages.
    let mut server =
        server("[router]\noffline_messages = 100000\noffline_bytes = 100000000\n").await;
    let backup = server.directory().join("backup");
    let file = backup.to_str().unwrap();
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    let contact = "<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='carol@localhost' name='Carol'/></query></iq>";
    alice.ask("r", contact).await.unwrap();
    let token = token(&server).await;

    let (mut sent, mut before) = (0, 0);
    for round in 1..5 {
        tell(&mut alice, &mut sent, round * 100).await;
        before = sent;
        let mut child = begin(&server, &["backup", "create", file]);
        while child.try_wait().unwrap().is_none() {
            let more = sent + 5;
            tell(&mut alice, &mut sent, more).await;
        }
        assert!(child.wait().unwrap().success());
        let printed = done(&server, &["backup", "verify", file]);
        let messages = printed.rsplit("messages: ").next().unwrap().trim();
        let messages: usize = messages.parse().unwrap();
        assert!(
            (2 * before..=2 * sent).contains(&messages),
            "{before}: {printed}"
        );
    }
    let (first, _) = archive(&mut alice).await;
    drop(alice);
    refused(&server, &["backup", "restore", file], "stop it first");
    server.terminate().await.unwrap();
    let lost = server.data().with_extension("lost");
    fs::rename(server.data(), &lost).unwrap();
    done(&server, &["backup", "restore", file]);
    server.restart().await.unwrap();

    assert!(
        token_is_accepted(&server, &token).await,
        "the old token still works"
    );
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    let roster = "<iq type='get' id='r'><query xmlns='jabber:iq:roster'/></iq>";
    alice.ask("r", roster).await.unwrap();
    assert!(String::from_utf8_lossy(alice.raw()).contains("Carol"));
    let (same, count) = archive(&mut alice).await;
    assert!(same == first && count >= before, "{count} of {before}");
    let mut bob = server.log_in("bob", "phone").await.unwrap();
    bob.send("<presence/>").await.unwrap();
    for number in 0..before {
        let message = bob.hear().await.unwrap();
        let body = message.child("body", "jabber:client").unwrap();
        assert_eq!(body.text(), number.to_string());
    }
}

/// The contents of a backup, by account.
async fn contents(file: &Path) -> BTreeMap<String, (AccountBackup, Vec<MessageRowBackup>)> {
    let (store, log) = (MemoryStore::new(), MemoryMessageLog::new());
    let target = RestoreTarget {
        accounts: &store,
        logs: &log,
        put_accounts: &store,
        put_logs: &log,
        files: None,
    };
    let backup = BackupReader::open(File::open(file).unwrap()).unwrap();
    restore(backup, target, &RestoreScope::All, |_| ())
        .await
        .unwrap();
    let mut contents = BTreeMap::new();
    for account in store.accounts("localhost", None, 100).await.unwrap() {
        let copy = store.account(&account).await.unwrap().unwrap();
        let mut rows: Vec<MessageRowBackup> = Vec::new();
        loop {
            let after = rows.last().map(|copy| copy.row.id);
            let part = log.export_page(&account, after).await.unwrap();
            if part.rows.is_empty() {
                break;
            }
            rows.extend(part.rows);
        }
        contents.insert(account.to_string(), (copy, rows));
    }
    contents
}

/// Writes a second configuration file into the server's directory, with its own `data_dir` and this store.
fn write_config(server: &Server, name: &str, store: &str) -> PathBuf {
    let folder = server.directory();
    let path = folder.join(format!("{name}.toml"));
    let data = folder.join(name);
    let text = format!(
        "data_dir = '{}'\n[[host]]\nname = \"localhost\"\n{store}",
        data.display()
    );
    fs::write(&path, text).unwrap();
    path
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_backup_migrates_data_to_redis_and_back() {
    let (mut server, redis) = (server("").await, Redis::start().unwrap());
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    tell(&mut alice, &mut 0, 50).await;
    token(&server).await;
    drop(alice);
    server.terminate().await.unwrap();
    let folder = server.directory();
    let command = |config: &Path, what: &str, file: &Path| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rookery"));
        command.args(["backup", what]).arg(file);
        let output = command.arg("--config").arg(config).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    };
    let in_redis = write_config(&server, "redis", &redis.configuration());
    let in_files = write_config(&server, "files", "");
    let files = ["1", "2", "3"].map(|name| folder.join(name));
    let [first, second, third] = &files;
    for (config, what, file) in [
        (&folder.join("rookery.toml"), "create", first),
        (&in_redis, "restore", first),
        (&in_redis, "create", second),
        (&in_files, "restore", second),
        (&in_files, "create", third),
    ] {
        let (code, text) = command(config, what, file);
        assert_eq!(code, 0, "{what}: {text}");
    }
    let expected = contents(first).await;
    assert_eq!(expected["bob@localhost"].1.len(), 50);
    assert!(!expected["alice@localhost"].0.data.is_empty());
    assert_eq!(contents(second).await, expected);
    assert_eq!(contents(third).await, expected);
    for (config, anew) in [(&in_redis, "store.redis.prefix"), (&in_files, "move")] {
        let (code, text) = command(config, "restore", first);
        assert!(
            code == 3 && text.contains("to start afresh") && text.contains(anew),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_account_can_be_restored_after_its_deletion() {
    let mut server = server("").await;
    let backup = server.directory().join("backup");
    let file = backup.to_str().unwrap();
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    tell(&mut alice, &mut 0, 3).await;
    let out = File::create(&backup).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_rookery"));
    command.args(["backup", "create", "-", "--config"]);
    command.arg(server.directory().join("rookery.toml"));
    assert!(command.stdout(out).status().unwrap().success());
    server.terminate().await.unwrap();

    let bob = ["backup", "restore", file, "--account", "bob@localhost"];
    refused(&server, &bob, "user delete");
    done(&server, &["user", "delete", "bob@localhost"]);
    let restored = server
        .command(&[&bob[..], &["--output", "json"]].concat())
        .unwrap();
    let answer: serde_json::Value = serde_json::from_slice(&restored.stdout).unwrap();
    assert!(
        restored.status.success() && answer["skipped_uploads"] == 0,
        "{answer}"
    );
    let nobody = ["backup", "restore", file, "--account", "carol@localhost"];
    refused(&server, &nobody, "no such account");
    let host = ["backup", "restore", file, "--host", "localhost"];
    refused(&server, &host, "user delete");
    server.restart().await.unwrap();
    let mut bob = server.log_in("bob", "phone").await.unwrap();
    bob.send("<presence/>").await.unwrap();
    for _ in 0..3 {
        bob.hear().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unwritable_and_invalid_backup_files_are_reported() {
    let server = server("").await;
    let backup = server.directory().join("backup");
    let file = backup.to_str().unwrap();
    let (code, text) = run(&server, &["backup", "create", "/dev/full"]);
    assert!(
        code == 1 && text.contains("the disk is full"),
        "{code} {text}"
    );
    let nowhere = server.directory().join("nowhere/backup");
    let (code, text) = run(&server, &["backup", "create", nowhere.to_str().unwrap()]);
    assert!(code == 1 && text.contains("nowhere"), "{code} {text}");
    done(&server, &["backup", "create", file]);
    let mut bytes = fs::read(&backup).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&backup, &bytes).unwrap();
    refused(&server, &["backup", "verify", file], "is damaged");
    fs::write(&backup, &bytes[..middle]).unwrap();
    refused(&server, &["backup", "verify", file], "ends too early");
    fs::write(&backup, "something else\n").unwrap();
    refused(&server, &["backup", "verify", file], "not a backup");
}

/// Backs the server up, restores that into Redis, and returns the path of a backup of Redis.
fn back_up_through_redis(server: &Server) -> String {
    let redis = Redis::start().unwrap();
    let files = ["embedded", "redis"].map(|name| server.directory().join(format!("{name}.backup")));
    let [first, second] = [&files[0], &files[1]].map(|file| file.to_str().unwrap());
    done(server, &["backup", "create", first]);
    let in_redis = write_config(server, "redis", &redis.configuration());
    for arguments in [["backup", "restore", first], ["backup", "create", second]] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rookery"));
        let output = command
            .args(arguments)
            .arg("--config")
            .arg(&in_redis)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    second.to_owned()
}

/// Waits for a restored room to remove its occupant, which can be after the node is ready. Returns the last output.
async fn show_without_phone(server: &Server, room: &str) -> String {
    let mut shown = String::new();
    for _ in 0..100 {
        shown = done(server, &["room", "show", room]);
        if !shown.contains("alice@localhost/phone") {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    shown
}

/// Sends a pubsub request to the service, and returns the answer as text.
async fn pubsub(client: &mut Client, kind: &str, request: &str) -> String {
    let iq = format!(
        "<iq type='{kind}' id='p' to='pubsub.localhost'><pubsub xmlns='http://jabber.org/protocol/pubsub'>{request}</pubsub></iq>"
    );
    let answer = client.ask("p", iq).await.unwrap();
    assert_eq!(answer.attribute("type"), Some("result"), "{answer:?}");
    String::from_utf8(client.raw().to_vec()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn rooms_and_pubsub_nodes_survive_a_backup_through_both_stores() {
    const ROOM: &str = "team@conference.localhost";
    let mut server = server("").await;
    let enter =
        format!("<presence to='{ROOM}/me'><x xmlns='http://jabber.org/protocol/muc'/></presence>");
    done(
        &server,
        &[
            "room",
            "create",
            ROOM,
            "--owner",
            "alice@localhost",
            "--name",
            "The team",
        ],
    );
    let mut alice = server.log_in("alice", "phone").await.unwrap();
    alice.send(enter.clone()).await.unwrap();
    alice
        .send(format!(
            "<message type='groupchat' to='{ROOM}'><body>minutes</body></message>"
        ))
        .await
        .unwrap();
    alice
        .until(|it| it.child("body", "jabber:client").is_some())
        .await
        .unwrap();
    pubsub(&mut alice, "set", "<create node='news'/>").await;
    let item = "<publish node='news'><item id='1'><note xmlns='urn:example'>headline</note></item></publish>";
    pubsub(&mut alice, "set", item).await;

    let backup = back_up_through_redis(&server);
    drop(alice);
    server.terminate().await.unwrap();
    fs::rename(server.data(), server.data().with_extension("lost")).unwrap();
    done(&server, &["backup", "restore", &backup]);
    server.restart().await.unwrap();

    let shown = show_without_phone(&server, ROOM).await;
    assert!(
        shown.contains("The team") && !shown.contains("alice@localhost/phone"),
        "{shown}"
    );
    let mut bob = server.log_in("bob", "phone").await.unwrap();
    assert!(
        pubsub(&mut bob, "get", "<items node='news'/>")
            .await
            .contains("headline")
    );
    bob.send(enter).await.unwrap();
    let history = bob
        .until(|it| it.child("body", "jabber:client").is_some())
        .await
        .unwrap();
    assert_eq!(
        history.child("body", "jabber:client").unwrap().text(),
        "minutes"
    );
}
