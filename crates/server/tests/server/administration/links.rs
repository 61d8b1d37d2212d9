//! Invitation and password-reset links, each created on one node and used on others.

use rookery_testkit::http::{self, RawHttpResponse};
use rookery_testkit::{Client, Cluster, Server};
use serde_json::{Value, json};

use super::fixture::{TENANT, expect, online, options_with, register, request, run, try_run};

const PASSWORDS: &str = "password=hidden+word&again=hidden+word";

/// Opens a link on this node, or submits its form.
async fn visit(node: &Server, link: &Value, form: &str) -> RawHttpResponse {
    let (_, page) = link["url"]
        .as_str()
        .unwrap()
        .split_once("/account/")
        .unwrap();
    let method = if form.is_empty() { "GET" } else { "POST" };
    http::request(
        node.http,
        method,
        &format!("/account/{page}"),
        "",
        form.as_bytes(),
    )
    .await
    .unwrap()
}

fn token(link: &Value) -> Option<&str> {
    link["url"].as_str()?.rsplit('=').next()
}

/// Submits a link's form on all nodes at once. Exactly one must succeed.
async fn race(nodes: [&Server; 3], link: &Value) {
    let submit = async |index: usize| {
        visit(
            nodes[index],
            link,
            &format!("username=new{index}&{PASSWORDS}"),
        )
        .await
        .status
    };
    let mut statuses: [u16; 3] = tokio::join!(submit(0), submit(1), submit(2)).into();
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 404, 404]);
    assert_eq!(visit(nodes[0], link, "").await.status, 404);
    for node in nodes {
        assert!(!node.log().contains(token(link).unwrap()) && !node.log().contains("hidden"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_link_works_once_on_any_node() {
    let cluster = Cluster::start(3, options_with("invitations = true"))
        .await
        .unwrap();
    let nodes = [0, 1, 2].map(|index| &cluster.nodes[index]);
    invite_in_a_browser(nodes).await;
    invite_in_band(nodes).await;
    reset_password(nodes).await;
}

async fn invite_in_a_browser(nodes @ [first, second, _]: [&Server; 3]) {
    let (_, link) = request(first, TENANT, "create_invitation", &json!({})).await;
    let page = visit(second, &link, "").await;
    assert!(page.text().contains(link["uri"].as_str().unwrap()));
    assert_eq!(page.header("referrer-policy"), Some("no-referrer"));
    // Carol's name is free, but is still in `admin.accounts`.
    run(first, "user delete carol@localhost");
    for name in [
        "alice",
        "Admin",
        "carol",
        "",
        "%22%3E%3Cscript%3E",
        "eve@example.org",
        "eve@example.org/",
        "eve&again=other",
        "eve&password=&again=",
    ] {
        let page = visit(second, &link, &format!("username={name}&{PASSWORDS}")).await;
        assert!(
            page.status == 400 && !page.text().contains("<script"),
            "{name}"
        );
    }
    let elsewhere = link["url"]
        .as_str()
        .unwrap()
        .replace("=localhost", "=example.org");
    assert_eq!(
        visit(second, &json!({ "url": elsewhere }), "").await.status,
        404
    );
    race(nodes, &link).await;
    assert_eq!(
        run(first, "user list")["users"].as_array().unwrap().len(),
        3
    );

    let link = run(first, "invitation create erin@localhost");
    assert_eq!(
        run(second, "invitation list localhost")["invitations"][0]["id"],
        link["id"]
    );
    run(
        second,
        &format!(
            "invitation revoke localhost {}",
            link["id"].as_str().unwrap()
        ),
    );
    assert_eq!(visit(first, &link, "").await.status, 404);
}

async fn invite_in_band([first, second, third]: [&Server; 3]) {
    let replaced = run(first, "invitation create support@localhost");
    let link = run(first, "invitation create support@localhost");
    // XEP-0401 §6.2
    assert_eq!(
        try_run(second, "user add support@localhost --password other-word").0,
        3
    );
    for (name, link, expected) in [
        ("support", &replaced, "<item-not-found"),
        ("other", &link, "<not-allowed"),
        ("support", &link, "type='result'"),
        ("support", &link, "<item-not-found"),
    ] {
        let reply = register(second, name, token(link)).await;
        assert!(reply.contains(expected), "{expected}: {reply}");
    }
    third.log_in("support", "pc").await.unwrap();
    assert_eq!(run(third, "name list localhost")["names"], json!([]));
    assert_eq!(
        run(third, "invitation list localhost")["invitations"],
        json!([])
    );
}

async fn reset_password(nodes @ [first, second, third]: [&Server; 3]) {
    let create = async |jid| {
        request(
            first,
            "support",
            "create_reset_link",
            &json!({ "jid": jid }),
        )
        .await
    };
    run(first, "user add carol@localhost --password other-word");
    assert_eq!(create("Carol@localhost").await.0, 403);
    assert_eq!(
        visit(second, &run(first, "user reset-link carol@localhost"), "")
            .await
            .status,
        200
    );

    let (replaced, link) = (
        create("alice@localhost").await.1,
        create("alice@localhost").await.1,
    );
    assert_eq!(visit(second, &replaced, PASSWORDS).await.status, 404);
    let mut alice = online(third, "alice", "pc").await;
    race(nodes, &link).await;
    expect(&mut alice, "not-authorized").await;
    third.log_in("alice", "pc").await.unwrap_err();
    let trust = third.trust(&[]).unwrap();
    Client::log_in(third.c2s, &trust, "alice", "localhost", "hidden word", "pc")
        .await
        .unwrap();

    let (_, link) = create("bob@localhost").await;
    run(first, "user delete bob@localhost");
    run(first, "user add bob@localhost --password other-word");
    assert_eq!(visit(second, &link, PASSWORDS).await.status, 404);
}
