//! Restores an erased host from a backup with one command.

use rookery_testkit::{Cluster, Server, TestCertificateAuthority, http};
use serde_json::Value;

use super::fixture::{expect, options, run, try_run, until};
use super::host_erasure::{ERASE, fill, prepare};
use super::host_policy::upload;
use super::hosts::{HOST, certificate_files, eve};
use super::tokens;

/// A host with one of everything, and its backup.
struct Tenant {
    authority: TestCertificateAuthority,
    token: String,
    link: String,
    shown: Vec<Value>,
    restore: String,
}

fn show(server: &Server) -> Vec<Value> {
    let lists = [
        "host show",
        "user list",
        "room list",
        "group list",
        "invitation list",
        "name list",
    ];
    lists
        .map(|it| run(server, &format!("{it} {HOST}")))
        .to_vec()
}

impl Tenant {
    /// Also changes another host after the backup.
    async fn back_up(server: &Server) -> Self {
        prepare(server);
        let link = upload(server, &mut fill(server).await, HOST).await;
        let authority = TestCertificateAuthority::new("shop").unwrap();
        for line in [
            &format!(
                "host certificate {HOST} {}",
                certificate_files(server, &authority, HOST)
            ),
            "host configure shop.example archive_max_age_days=30",
            "host webhook shop.example https://127.0.0.1:1/hook --events account",
            r"user ban john\40corp.com@shop.example",
            "host add other.example",
            "host quota other.example --rooms 1",
            "user add gone@other.example --password other-word",
        ] {
            run(server, line);
        }
        let (token, file) = (
            tokens::create(server, HOST),
            server.directory().join("backup"),
        );
        run(
            server,
            &format!("backup create --uploads | {}", file.display()),
        );
        run(server, "host quota other.example --unlimited rooms");
        run(server, "user delete gone@other.example");
        let restore = format!("backup restore --host {HOST} | {}", file.display());
        Self {
            authority,
            token,
            link,
            shown: show(server),
            restore,
        }
    }

    async fn check(&self, server: &Server) {
        assert_eq!(show(server), self.shown);
        let export = run(server, "host export shop.example").to_string();
        for text in [
            "old-post",
            "old-welcome",
            "old-name",
            "old-message",
            "old-label",
            "old-node",
        ] {
            assert!(export.contains(text), "{text}: {export}");
        }
        assert!(!run(server, r"user show john\40corp.com@shop.example")["ban"].is_null());
        assert!(tokens::works(server, &self.token).await);
        let file = http::request(server.http, "GET", &self.link, "", b"").await;
        assert_eq!(file.unwrap().status, 200);
        let mut client = eve(server, &self.authority.trust(&[]).unwrap()).await;
        client
            .send("<iq type='get' id='r'><query xmlns='jabber:iq:roster'/></iq>")
            .await
            .unwrap();
        assert!(expect(&mut client, "id='r'").await.contains("old-label"));
        client.log_out().await.unwrap();
        assert!(run(server, "host show other.example")["max_rooms"].is_null());
        assert_eq!(try_run(server, "user exists gone@other.example").0, 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_host_is_restored_whole_and_one_in_use_keeps_its_settings() {
    let mut server = Server::start(options()).await.unwrap();
    let tenant = Tenant::back_up(&server).await;
    // Without a server, the erasure leaves the host's own entity, with the removals that are still due.
    server.terminate().await.unwrap();
    run(&server, ERASE);
    assert_eq!(run(&server, &tenant.restore)["host_settings"], true);
    server.restart().await.unwrap();
    until(&server, "host show shop.example", |it| {
        it["state"] == "active"
    })
    .await;
    tenant.check(&server).await;

    run(&server, "token revoke backend --host shop.example");
    run(&server, "user delete eve@shop.example");
    server.terminate().await.unwrap();
    assert_eq!(try_run(&server, &tenant.restore).0, 5);
    server.restart().await.unwrap();
    run(&server, "user exists eve@shop.example");
    assert!(!tokens::works(&server, &tenant.token).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn an_erased_host_is_restored_whole_into_a_running_cluster() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    let tenant = Tenant::back_up(&cluster.nodes[0]).await;
    let mut alice = cluster.nodes[2].log_in("alice", "pc").await.unwrap();
    run(&cluster.nodes[0], ERASE);
    run(&cluster.nodes[1], &tenant.restore);
    for node in &cluster.nodes {
        tenant.check(node).await;
    }
    alice.ping("localhost").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_restore_names_what_a_host_does_not_get_back() {
    let mut cluster = Cluster::start(1, options()).await.unwrap();
    let server = &mut cluster.nodes[0];
    let tenant = Tenant::back_up(server).await;
    // The node now knows the groups' revision, which the restore brings back.
    server.terminate().await.unwrap();
    server.restart().await.unwrap();
    let plain = server.directory().join("plain").display().to_string();
    run(server, &format!("backup create --no-uploads | {plain}"));
    run(server, ERASE);
    let account = ["backup", "restore", "--account", "eve@shop.example", &plain];
    let warnings = server.command(&account).unwrap().stderr;
    let warnings = String::from_utf8(warnings).unwrap();
    for text in ["shop.example is not served", "has no uploaded files"] {
        assert!(warnings.contains(text), "{warnings}");
    }

    run(server, "host add shop.example --keep");
    run(server, "user delete eve@shop.example");
    run(server, "user add owner@shop.example --password other-word");
    assert_eq!(try_run(server, &tenant.restore).0, 5);
    assert!(!tokens::works(server, &tenant.token).await);
    let files = certificate_files(server, &tenant.authority, HOST);
    run(server, &format!("host certificate {HOST} {files}"));
    let mut client = eve(server, &tenant.authority.trust(&[]).unwrap()).await;
    let request = "<iq type='get' id='r'><query xmlns='jabber:iq:roster'/></iq>";
    for _ in 0..60 {
        client.send(request).await.unwrap();
        if expect(&mut client, "id='r'").await.contains("old-label") {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    }
    panic!("the restored group is not in the roster");
}
