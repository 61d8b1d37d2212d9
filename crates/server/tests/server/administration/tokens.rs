//! Creates and revokes tokens while the server runs.

use rookery_testkit::{Cluster, Server, http};
use serde_json::Value;

use super::fixture::{TENANT, column, options, request, run, try_run};

/// Creates an `admin` token for a host.
pub(super) fn create(server: &Server, host: &str) -> String {
    let created = run(
        server,
        &format!("token create backend --role admin --days 1 --host {host}"),
    );
    created["token"].as_str().unwrap().to_owned()
}

pub(super) async fn works(server: &Server, token: &str) -> bool {
    let (status, answer) = request(server, token, "list_hosts", &Value::Null).await;
    assert!([200, 401].contains(&status), "{answer}");
    status == 200
}

async fn create_and_revoke([first, second, third]: [&Server; 3]) {
    let (token, namesake) = (create(first, "localhost"), create(first, "example.org"));
    for path in ["list_tokens", "list_users?host=example.org"] {
        assert_eq!(request(second, &token, path, &Value::Null).await.0, 403);
    }
    for refused in [
        "create backend --host localhost",
        "create a --host b.example",
        "create a/b",
        "create local",
        "create a --role root",
        "revoke backend",
    ] {
        assert_ne!(
            try_run(third, &format!("token {refused}")).0,
            0,
            "{refused}"
        );
    }
    let listed = run(third, "token list localhost");
    assert_eq!(column(&listed["tokens"], "source"), ["store", "file"]);
    let form = format!("token={token}");
    let login = http::request(second.ops, "POST", "/console/login", "", form.as_bytes())
        .await
        .unwrap();
    let cookie = login
        .header("set-cookie")
        .unwrap()
        .split(';')
        .next()
        .unwrap();
    let cookie = format!("Cookie: {cookie}\r\n");
    let is_logged_in = async || {
        let page = http::request(third.ops, "GET", "/console/", &cookie, b"").await;
        page.unwrap().text().contains("backend")
    };
    assert!(is_logged_in().await);

    run(second, "token revoke backend --host localhost");
    run(second, "token revoke tenant --host localhost");
    assert!(!is_logged_in().await);
    for node in [first, second, third] {
        assert!(!works(node, &token).await && !works(node, TENANT).await);
        assert!(works(node, &namesake).await);
        assert!(!node.log().contains(&token));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_works_until_it_is_revoked() {
    let server = Server::start(options()).await.unwrap();
    Box::pin(create_and_revoke([&server; 3])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_token_works_until_it_is_revoked_in_a_cluster() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    Box::pin(create_and_revoke([0, 1, 2].map(|it| &cluster.nodes[it]))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_revocations_and_policies_are_restored_from_a_backup() {
    let mut server = Server::start(options()).await.unwrap();
    let token = create(&server, "localhost");
    run(&server, "token revoke viewer");
    run(&server, "host quota example.org --rooms 7");
    run(&server, "host suspend example.org");
    let file = server.directory().join("backup");
    run(&server, &format!("backup create | {}", file.display()));
    server.terminate().await.unwrap();
    std::fs::remove_dir_all(server.data()).unwrap();
    run(&server, &format!("backup restore | {}", file.display()));
    server.restart().await.unwrap();
    assert!(works(&server, &token).await && !works(&server, "viewer").await);
    let shown = run(&server, "host show example.org");
    assert!(
        shown["state"] == "suspended" && shown["max_rooms"] == 7,
        "{shown}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_in_the_file_pauses_with_its_host_and_ends_with_the_erasure() {
    let mut options = options();
    options.extra = options
        .extra
        .replace("host = \"localhost\"", "host = \"Shop.Example\"");
    let server = Server::start(options).await.unwrap();
    for (command, is_usable) in [
        ("add --keep", true),
        ("remove", false),
        ("add --keep", true),
        ("remove --erase --yes", false),
        ("add", false),
    ] {
        run(&server, &format!("host {command} shop.example"));
        assert_eq!(works(&server, TENANT).await, is_usable, "{command}");
    }
}
