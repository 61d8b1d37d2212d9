//! Full disk: senders of messages that cannot be stored get an error, other traffic is unaffected, and the
//! server recovers once space is freed.
//!
//! The server runs in its own mount namespace, with a small tmpfs as its disk.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use rookery_testkit::{Client, Server, ServerOptions, TestCertificateAuthority};
use rookery_xml::Element;
use tokio::time::{sleep, timeout};

use crate::support::{condition, number, text};

/// Mounts a 10 MiB tmpfs with the same contents over the data directory, then executes the server.
const SCRIPT: &str = "data=$1; shift; mkdir \"$data.disk\"
mount -t tmpfs -o size=10m rookery \"$data.disk\"
cp -a \"$data/.\" \"$data.disk\"
mount --move \"$data.disk\" \"$data\"
exec \"$@\"";

/// Size of the file that is deleted later to free space. It equals the maximum size of the store's write-ahead
/// log, which must be checkpointed before it is reused.
const FILLER_BYTES: usize = 4 << 20;

/// Size of each test message. It is smaller than the write with which the server probes the disk, so the probe cannot
/// report a healthy disk while these messages still fail.
const MESSAGE_BYTES: usize = 12_000;

/// A server on a small disk.
struct SmallDiskServer {
    server: Server,
    authority: TestCertificateAuthority,
    _folder: tempfile::TempDir,
}

// === impl SmallDiskServer ===

impl SmallDiskServer {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let authority = TestCertificateAuthority::new("Ours").unwrap();
        let issued = authority.issue("localhost").unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::write(path("chain.pem"), issued.certificate).unwrap();
        fs::write(path("key.pem"), issued.key).unwrap();
        let data = path("data");
        let mut under = vec!["unshare"];
        if !is_root() {
            under.push("--map-root-user");
        }
        under.extend(["--mount", "sh", "-ec", SCRIPT, "sh"]);
        let mut under: Vec<_> = under.into_iter().map(str::to_owned).collect();
        under.push(data.display().to_string());
        let options = ServerOptions {
            accounts: ["romeo", "juliet", "mercutio"].map(str::to_owned).to_vec(),
            extra: format!(
                "[store.log]\nsegment_bytes = 1048576\n[tls]\ncertificate = \"{}\"\nkey = \"{}\"\n",
                path("chain.pem").display(),
                path("key.pem").display()
            ),
            data: Some(data),
            under,
            ..ServerOptions::default()
        };
        Self {
            server: Server::start(options).await.unwrap(),
            authority,
            _folder: folder,
        }
    }

    /// Path of the filler file, through the server's mount namespace.
    fn filler(&self) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.server.pid()));
        let data = self.server.data().strip_prefix("/").unwrap();
        root.join(data).join("ballast")
    }

    async fn available(&self, user: &str) -> Client {
        let trust = self.authority.trust(&[]).unwrap();
        let server = &self.server;
        let client = Client::log_in(
            server.c2s,
            &trust,
            user,
            "localhost",
            Server::PASSWORD,
            "here",
        );
        let mut client = client.await.unwrap();
        client.become_available(0).await.unwrap();
        client
    }
}

fn is_root() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    status.lines().any(|line| line.starts_with("Uid:\t0\t"))
}

/// Sends a message to an offline user. Returns the error if the server cannot store it.
async fn send_offline(client: &mut Client, number: u64) -> Option<Element> {
    let body = text(number, MESSAGE_BYTES);
    client.tell("mercutio@localhost", &body).await.unwrap();
    let question =
        "<iq to='mercutio@localhost' type='get' id='q'><ping xmlns='urn:xmpp:ping'/></iq>";
    client.send(question).await.unwrap();
    let mut error = None;
    loop {
        let element = client.element().await.unwrap();
        if element.attribute("id") == Some("q") {
            return error;
        }
        if element.is("message", "jabber:client") {
            assert_eq!(element.attribute("type"), Some("error"));
            error = Some(element);
        }
    }
}

/// Adds a roster item, and returns whether that succeeded.
async fn add_contact(client: &mut Client, number: u64) -> bool {
    let request = format!(
        "<iq type='set' id='set'><query xmlns='jabber:iq:roster'>\
         <item jid='{number}@localhost'/></query></iq>"
    );
    let answer = client.ask("set", request).await.unwrap();
    if answer.attribute("type") == Some("result") {
        return true;
    }
    assert_eq!(
        condition(&answer),
        Some("resource-constraint"),
        "{answer:?}"
    );
    false
}

#[tokio::test]
#[ignore = "stress tier"]
async fn a_full_disk_fails_only_writes_and_the_server_recovers() {
    let disk = SmallDiskServer::start().await;
    fs::write(disk.filler(), vec![1; FILLER_BYTES]).unwrap();
    let mut romeo = disk.available("romeo").await;
    let mut juliet = disk.available("juliet").await;

    // The store may reclaim some space, so keep writing until it reports that it is not ready.
    let (mut kept, up) = (Vec::new(), "rookery_ready{gate=\"store\"}");
    let fill = async {
        for number in 1.. {
            let Some(error) = send_offline(&mut romeo, number).await else {
                kept.push(number);
                continue;
            };
            assert_eq!(condition(&error), Some("resource-constraint"), "{error:?}");
            if disk.server.metric(up).await.unwrap() == Some(0.0) {
                break;
            }
            sleep(Duration::from_millis(200)).await;
        }
    };
    timeout(Duration::from_secs(180), fill).await.unwrap();
    assert!(kept.len() > 20, "{kept:?}");
    let log = disk.server.log();
    assert!(log.contains("the message log cannot write"), "{log}");

    // A headline message needs no disk write, so it is still delivered.
    let headline = "<message to='juliet@localhost' type='headline'><body>News</body></message>";
    romeo.send(headline).await.unwrap();
    juliet.hear().await.unwrap();
    // The little disk space that is left fits a few roster changes at most.
    let mut contacts = 0;
    while add_contact(&mut juliet, contacts).await {
        contacts += 1;
    }
    // New logins still succeed.
    let mut romeo = disk.available("romeo").await;

    // The store recovers by itself once space is freed.
    fs::remove_file(disk.filler()).unwrap();
    for number in 1_000_000.. {
        if send_offline(&mut romeo, number).await.is_none() {
            kept.push(number);
            break;
        }
    }
    disk.server.until_metric(up, 1.0).await.unwrap();
    assert!(add_contact(&mut juliet, contacts).await);

    let mut mercutio = disk.available("mercutio").await;
    let mut received = Vec::new();
    while received.last() != kept.last() {
        received.push(number(&mercutio.hear().await.unwrap()));
    }
    assert_eq!(received, kept);
}
