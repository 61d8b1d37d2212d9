//! Every grant of an account against everything that revokes grants.

use rookery_testkit::{Client, Cluster, Server, ServerOptions, TestCertificateAuthority, http};
use serde_json::{Value, json};

use super::certificate_files;
use super::fixture::{TENANT, column, expect, options, options_with, register, request, run};
use super::grants::{Grants, HOST, User, ask, between, registration};

const ALL: &str = "session login token push invitation link slot";

/// Each event, and the grants that work after it.
const TABLE: [(&str, &str); 14] = [
    ("nothing", ALL),
    ("set_password", ""),
    ("reset_link", ""),
    ("own_change", "session push"),
    ("change_elsewhere", ""),
    ("log_out", ""),
    ("ban_user", ""),
    ("lifted_ban", "login token push invitation link slot"),
    ("recreation", ""),
    ("remove_client", "invitation link slot"),
    ("remove_push", "session login token invitation link slot"),
    ("revoke_invitation", "session login token push link slot"),
    ("suspend_host", "push"),
    ("remove_host", ""),
];

fn password() -> Value {
    json!({ "password": Server::PASSWORD })
}

/// The id of the row of a list whose `field` has this value.
async fn find(server: &Server, list: &str, query: &str, field: &str, value: &str) -> Value {
    let (_, found) = request(
        server,
        "viewer",
        &format!("list_{list}?{query}"),
        &Value::Null,
    )
    .await;
    assert!(!found.to_string().contains("secret"), "{found}");
    let mut rows = found[list].as_array().unwrap().iter();
    rows.find(|it| it[field] == value).unwrap()["id"].clone()
}

/// Causes the event after which the user is named.
async fn cause(user: &User<'_>, grants: &mut Grants) {
    let (node, name, jid) = (user.nodes[1], user.name, user.jid());
    match name {
        "set_password" => drop(user.call(name, password()).await),
        "log_out" | "ban_user" => drop(user.call(name, json!({})).await),
        "reset_link" => {
            let form = format!("password={0}&again={0}", Server::PASSWORD);
            let page = http::request(node.http, "POST", &grants.link, "", form.as_bytes());
            assert_eq!(page.await.unwrap().status, 200);
        }
        "own_change" => drop(
            ask(&mut grants.session, "set", HOST, &registration(name))
                .await
                .unwrap(),
        ),
        "change_elsewhere" => {
            let laptop = Client::log_in(node.c2s, user.trust, name, HOST, Server::PASSWORD, "pc");
            let mut laptop = laptop.await.unwrap();
            ask(&mut laptop, "set", HOST, &registration(name))
                .await
                .unwrap();
        }
        "lifted_ban" => {
            user.call("ban_user", json!({})).await;
            expect(&mut grants.session, "not-authorized").await;
            user.call("unban_user", json!({})).await;
        }
        "recreation" => {
            user.call("delete_user", json!({})).await;
            user.call("add_user", password()).await;
        }
        "remove_client" | "remove_push" => {
            let kind = name.trim_start_matches("remove_");
            let id = find(node, "devices", &format!("jid={jid}"), "kind", kind).await;
            user.call("remove_device", json!({ "id": id })).await;
        }
        "revoke_invitation" => {
            let id = find(
                node,
                "invitations",
                &format!("host={HOST}"),
                "inviter",
                &jid,
            )
            .await;
            let fields = json!({ "host": HOST, "id": id });
            assert_eq!(request(node, "support", name, &fields).await.0, 200);
        }
        "suspend_host" => drop(run(node, &format!("host suspend {HOST}"))),
        "remove_host" => drop(run(node, &format!("host remove {HOST} --yes"))),
        _ => assert_eq!(name, "nothing"),
    }
}

async fn check_table(nodes: [&Server; 3]) {
    let authority = TestCertificateAuthority::new("shop").unwrap();
    let files = certificate_files(nodes[0], &authority, HOST);
    run(nodes[0], &format!("host add {HOST} {files}"));
    run(nodes[0], &format!("host configure {HOST} invitations=true"));
    let trust = &authority.trust(&[]).unwrap();
    for (name, expected) in TABLE {
        let user = User { nodes, trust, name };
        user.call("add_user", password()).await;
        let mut grants = Box::pin(user.issue_grants()).await;
        Box::pin(cause(&user, &mut grants)).await;
        assert_eq!(Box::pin(user.working(grants)).await, expected, "{name}");
        if name == "suspend_host" {
            run(nodes[1], &format!("host resume {HOST}"));
        }
        if !["ban_user", "remove_host"].contains(&name) {
            let grants = Box::pin(user.issue_grants()).await;
            assert_eq!(
                Box::pin(user.working(grants)).await,
                ALL,
                "new grants after {name}"
            );
        }
    }
}

fn table_options() -> ServerOptions {
    let mut options = options();
    options.extra += "[features.registration]\naccounts_per_address = 100\n";
    options
}

#[tokio::test(flavor = "multi_thread")]
async fn each_event_revokes_exactly_its_grants() {
    let server = Server::start(table_options()).await.unwrap();
    check_table([&server; 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn each_event_revokes_exactly_its_grants_on_all_nodes() {
    let cluster = Cluster::start(3, table_options()).await.unwrap();
    check_table([0, 1, 2].map(|index| &cluster.nodes[index])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_session_does_not_outlive_a_password_that_was_set_while_the_server_was_down() {
    let mut server = Server::start(options()).await.unwrap();
    for user in ["alice", "bob"] {
        let mut client = server.log_in(user, "phone").await.unwrap();
        client
            .send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>")
            .await
            .unwrap();
        expect(&mut client, "<enabled").await;
        client.abort();
    }
    server.terminate().await.unwrap();
    run(&server, "user password alice@localhost --password another");
    server.restart().await.unwrap();
    super::fixture::until(&server, "session list", |it| {
        column(&it["sessions"], "jid") == ["bob@localhost/phone"]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn users_and_tenants_cannot_overrule_the_provider() {
    let server = Server::start(options_with("registration = true"))
        .await
        .unwrap();
    let bob = json!({ "jid": "bob@localhost" });
    for (caller, operation, status) in [
        ("support", "ban_user", 200),
        (TENANT, "unban_user", 403),
        (TENANT, "ban_user", 403),
        ("support", "unban_user", 200),
        (TENANT, "ban_user", 200),
        (TENANT, "unban_user", 200),
    ] {
        assert_eq!(
            request(&server, caller, operation, &bob).await.0,
            status,
            "{caller} {operation}"
        );
    }
    run(&server, "user delete carol@localhost");
    for administrator in ["carol", "CAROL"] {
        assert!(
            register(&server, administrator, None)
                .await
                .contains("reserved")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_is_requested_during_a_revocation_ends_with_it() {
    let server = Server::start(options()).await.unwrap();
    let wish =
        "<request xmlns='urn:xmpp:http:upload:0' filename='a' size='1' credential-version='7'/>";
    let alice = json!({ "jid": "alice@localhost" });
    for service in ["localhost", "upload.localhost"] {
        let mut client = server.log_in("alice", "phone").await.unwrap();
        let mut last = ask(&mut client, "get", service, wish).await.unwrap();
        let keep_asking = async {
            while let Some(slot) = ask(&mut client, "get", service, wish).await {
                last = slot;
            }
        };
        let ((status, _), ()) =
            tokio::join!(request(&server, "admin", "log_out", &alice), keep_asking);
        let path = format!("/upload/{}", between(&last, "/upload/", '\''));
        let upload = http::request(server.http, "PUT", &path, "", b"x").await;
        assert_eq!((status, upload.unwrap().status), (200, 403), "{service}");
    }
}
