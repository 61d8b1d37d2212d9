//! Suspends hosts, and gives them quotas and webhooks.

use futures_util::future::join_all;
use rookery_testkit::{Client, Cluster, MockHttpService, Server, http};
use serde_json::{Value, json};

use super::fixture::{
    TENANT, expect, online, options, options_with, register, request, run, try_run,
};
use super::hosts::{HOST, JOIN, add_eve, eve, stream};
use super::tokens;

/// Requests a slot for five bytes, and returns its path unless the quota is full.
pub(super) async fn slot(client: &mut Client, host: &str) -> Option<String> {
    let request = "<request xmlns='urn:xmpp:http:upload:0' filename='a.txt' size='5'/>";
    client
        .send(format!("<iq type='get' id='s' to='{host}'>{request}</iq>"))
        .await
        .unwrap();
    let reply = expect(client, "id='s'").await.replace("&amp;", "&");
    assert!(reply.contains("<put") || reply.contains("quota"), "{reply}");
    let path = reply.split_once("/upload/")?.1.split('\'').next()?;
    Some(format!("/upload/{path}"))
}

/// Uploads five bytes, and returns the path of the file.
pub(super) async fn upload(server: &Server, client: &mut Client, host: &str) -> String {
    let path = slot(client, host).await.unwrap();
    let response = http::request(server.http, "PUT", &path, "", b"hello").await;
    assert_eq!(response.unwrap().status, 201);
    path.split('?').next().unwrap().to_owned()
}

async fn suspend_and_resume([first, second, third]: [&Server; 3]) {
    run(first, "host add shop.example");
    add_eve(first);
    let (token, trust) = (tokens::create(first, HOST), second.trust(&[]).unwrap());
    let (mut client, mut alice) = (
        eve(second, &trust).await,
        online(third, "alice", "pc").await,
    );
    let (mut late, _) = stream(second, &trust).await;
    late.authenticate("eve", Server::PASSWORD).await.unwrap();
    late.open(HOST).await.unwrap();

    assert_eq!(
        run(first, "host suspend shop.example"),
        json!({ "answer": "done" })
    );
    expect(&mut client, "policy-violation").await;
    late.bind("late").await.unwrap_err();
    let (mut refused, _) = stream(second, &trust).await;
    let error = refused
        .authenticate("eve", Server::PASSWORD)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("account-disabled"), "{error}");
    assert!(!tokens::works(third, &token).await);
    let new = json!({ "jid": "new@shop.example", "password": "other-word" });
    let (status, error) = request(third, "admin", "add_user", &new).await;
    assert!(
        status == 409 && error.to_string().contains("suspended"),
        "{error}"
    );
    alice.tell("eve@shop.example", "kept").await.unwrap();

    run(third, "host resume shop.example");
    assert!(tokens::works(first, &token).await);
    let mut client = Client::log_in(second.c2s, &trust, "eve", HOST, Server::PASSWORD, "pc")
        .await
        .unwrap();
    client.send("<presence/>").await.unwrap();
    expect(&mut client, "kept").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_host_has_no_sessions_and_keeps_its_data() {
    let server = Server::start(options()).await.unwrap();
    Box::pin(suspend_and_resume([&server; 3])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_suspended_host_has_no_sessions_and_keeps_its_data_in_a_cluster() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    Box::pin(suspend_and_resume([0, 1, 2].map(|it| &cluster.nodes[it]))).await;
}

async fn fill_quotas([first, second, third]: [&Server; 3]) {
    run(first, "host quota localhost --accounts 5 --rooms 1");
    let user = |name: &str| json!({ "jid": format!("{name}@localhost"), "password": "other-word" });
    let add = async |name| request(second, TENANT, "add_user", &user(name)).await.0;
    let mut statuses = join_all(["a", "b", "c", "d"].map(add)).await;
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 200, 409, 409]);
    run(third, "user add eve@example.org --password other-word");
    run(first, "host quota localhost --accounts 6");
    let users = json!({ "users": [user("e"), user("f")] });
    let (_, answer) = request(third, TENANT, "import_users", &users).await;
    assert!(
        answer["refused"][0].is_null()
            && answer["refused"][1]
                .to_string()
                .contains("quota of accounts (6)"),
        "{answer}"
    );
    let invitation = run(first, "invitation create localhost");
    let token = invitation["url"].as_str().unwrap().rsplit('=').next();
    assert!(
        register(third, "guest", token)
            .await
            .contains("resource-constraint")
    );

    run(
        second,
        "room create a@conference.localhost --owner alice@localhost",
    );
    assert_ne!(
        try_run(
            third,
            "room create b@conference.localhost --owner alice@localhost"
        )
        .0,
        0
    );
    let mut alice = online(second, "alice", "pc").await;
    alice
        .send(format!(
            "<presence to='b@conference.localhost/alice'>{JOIN}"
        ))
        .await
        .unwrap();
    assert!(
        expect(&mut alice, "b@conference")
            .await
            .contains("type='error'")
    );
    let usage = request(third, TENANT, "show_host_usage", &Value::Null)
        .await
        .1;
    assert_eq!([&usage["accounts"], &usage["rooms"]], [6, 1]);

    run(first, "host quota localhost --unlimited accounts");
    assert!(
        register(third, "guest", token)
            .await
            .contains("type='result'")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_limit_every_way_to_create_accounts_and_rooms() {
    let server = Server::start(options_with("invitations = true"))
        .await
        .unwrap();
    Box::pin(fill_quotas([&server; 3])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn quotas_limit_every_way_to_create_accounts_and_rooms_in_a_cluster() {
    let cluster = Cluster::start(3, options_with("invitations = true"))
        .await
        .unwrap();
    Box::pin(fill_quotas([0, 1, 2].map(|it| &cluster.nodes[it]))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_upload_quota_counts_the_files_and_open_slots_of_all_accounts() {
    let server = Server::start(options()).await.unwrap();
    run(&server, "host quota localhost --upload-bytes 12");
    let (mut alice, mut bob) = (
        online(&server, "alice", "pc").await,
        online(&server, "bob", "pc").await,
    );
    let file = upload(&server, &mut alice, "localhost").await;
    assert!(slot(&mut bob, "localhost").await.is_some());
    assert_eq!(slot(&mut bob, "localhost").await, None);
    assert_eq!(
        run(&server, "host usage localhost --uploads")["upload_bytes"],
        5
    );
    run(&server, &format!("file delete http://localhost{file}"));
    assert!(slot(&mut bob, "localhost").await.is_some());
}

async fn set_webhook([first, second, third]: [&Server; 3]) {
    let mut receiver = MockHttpService::start(None).await.unwrap();
    let url = receiver.url.clone();
    for operation in [
        "set_host_webhook",
        "delete_host_webhook",
        "set_host_quotas",
        "suspend_host",
        "resume_host",
        "create_token",
    ] {
        assert_eq!(
            request(first, TENANT, operation, &json!({ "host": "localhost" }))
                .await
                .0,
            403
        );
    }
    let weak = json!({ "host": "localhost", "url": url, "secret": "short" });
    assert_eq!(
        request(first, "admin", "set_host_webhook", &weak).await.1["field"],
        "secret"
    );
    let answer = run(first, &format!("host webhook localhost {url}"));
    let secret = answer["secret"].as_str().unwrap();
    assert!(
        run(
            third,
            &format!("host webhook localhost {url} --events account")
        )["secret"]
            .is_null()
    );
    run(second, "user add eve@example.org --password other-word");
    run(second, "user add dave@localhost --password other-word");
    let received = receiver.next().await.unwrap();
    let events = String::from_utf8_lossy(&received.body);
    assert!(
        events.contains("dave@") && !events.contains("eve@"),
        "{events}"
    );
    let shown = run(third, "host show localhost");
    assert_eq!(shown["webhook_url"], json!(url));
    assert!(!format!("{shown}{}", first.log()).contains(secret));
    run(third, "host delete-webhook localhost");
    assert!(run(first, "host show localhost")["webhook_url"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_provider_gives_a_host_a_webhook() {
    let server = Server::start(options()).await.unwrap();
    Box::pin(set_webhook([&server; 3])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn only_the_provider_gives_a_host_a_webhook_in_a_cluster() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    Box::pin(set_webhook([0, 1, 2].map(|it| &cluster.nodes[it]))).await;
}
