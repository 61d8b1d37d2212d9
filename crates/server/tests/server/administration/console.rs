//! The console's protection, editors and jobs. A browser test in `tests/interop` clicks through its pages.

use std::time::Duration;

use rookery_testkit::http::{self, RawHttpResponse};
use rookery_testkit::{Cluster, Server};
use serde_json::{Value, json};

use super::fixture::{TENANT, expect, online, options, request, run, token};

async fn send(
    server: &Server,
    method: &str,
    path: &str,
    headers: &str,
    form: &str,
) -> RawHttpResponse {
    http::request(
        server.ops,
        method,
        &format!("/console/{path}"),
        headers,
        form.as_bytes(),
    )
    .await
    .unwrap()
}

/// Logs in, and returns the cookie header and the CSRF value.
async fn log_in(server: &Server, name: &str) -> (String, String) {
    let response = send(
        server,
        "POST",
        "login",
        "",
        &format!("token={}", token(name)),
    )
    .await;
    let (cookie, attributes) = response
        .header("set-cookie")
        .unwrap()
        .split_once(';')
        .unwrap();
    assert!(attributes.contains("HttpOnly; SameSite=Strict") && !cookie.contains(&token(name)));
    let cookie = format!("Cookie: {cookie}\r\n");
    let page = send(server, "GET", "", &cookie, "").await.text();
    let csrf = page
        .split("name=\"_csrf\" value=\"")
        .nth(1)
        .unwrap()
        .split('"')
        .next()
        .unwrap();
    (cookie, csrf.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_needs_a_login_the_role_and_the_form_of_that_login() {
    let server = Server::start(options()).await.unwrap();
    let ((support, csrf), (viewer, viewer_csrf)) = (
        log_in(&server, "support").await,
        log_in(&server, "viewer").await,
    );
    let extended = support.replacen('=', "=9", 1);
    // The signature is right, but the hint names another token.
    let hint = |cookie: &str| format!(".{}", cookie.split_once('.').unwrap().1.split_at(4).0);
    let misdirected = support.replacen(&hint(&support), &hint(&viewer), 1);
    let cross_site = format!("{support}Sec-Fetch-Site: cross-site\r\n");
    let is_banned = || !run(&server, "user show bob@localhost")["ban"].is_null();
    let ban = async |headers: &str, csrf: &str| {
        send(
            &server,
            "POST",
            "run/ban_user",
            headers,
            &format!("jid=bob@localhost&_csrf={csrf}"),
        )
        .await
        .status
    };
    for (headers, csrf) in [
        ("", &*csrf),
        (&support, ""),
        (&support, &viewer_csrf),
        (&viewer, &viewer_csrf),
        (&extended, &csrf),
        (&misdirected, &csrf),
        (&cross_site, &csrf),
    ] {
        assert_eq!(ban(headers, csrf).await, 403, "{headers} {csrf}");
    }
    let form = send(
        &server,
        "GET",
        &format!("run/ban_user?jid=bob@localhost&_csrf={csrf}"),
        &support,
        "",
    )
    .await;
    assert!(
        form.header("content-security-policy")
            .unwrap()
            .starts_with("default-src 'none'")
    );
    assert!(!is_banned());
    assert_eq!(ban(&support, &csrf).await, 200);
    assert!(is_banned());
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_show_no_other_host_and_link_to_no_script() {
    let server = Server::start(options()).await.unwrap();
    let (tenant, _) = log_in(&server, TENANT).await;
    for path in [
        "",
        "users",
        "sessions",
        "rooms",
        "federation",
        "hosts",
        "tokens",
        "search?query=e",
        "run/list_hosts",
    ] {
        let page = send(&server, "GET", path, &tenant, "").await.text();
        assert!(!page.contains("example.org"), "{path}: {page}");
    }
    let back = send(
        &server,
        "GET",
        "run/list_hosts?_back=javascript:alert(1)",
        &tenant,
        "",
    )
    .await
    .text();
    assert!(!back.contains("\"javascript:"), "{back}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_valid_token_logs_in_and_failures_are_audited() {
    let mut server = Server::start(options()).await.unwrap();
    for wrong in ["", "admin", &token("expired"), &token("unknown")] {
        let response = send(&server, "POST", "login", "", &format!("token={wrong}")).await;
        assert_eq!(
            (response.status, response.header("set-cookie")),
            (401, None)
        );
    }
    server.terminate().await.unwrap();
    let (log, words) = (
        server.log(),
        ["unknown@127.0.0.1", "console_login", "unauthenticated"],
    );
    assert_eq!(
        log.lines()
            .filter(|line| words.iter().all(|it| line.contains(it)))
            .count(),
        4,
        "{log}"
    );
    assert!(!log.contains(&token("expired")), "{log}");
}

async fn get(server: &Server, cookie: &str, path: &str) -> String {
    send(server, "GET", path, cookie, "").await.text()
}

/// Reloads a page until it has `text`.
async fn until_shown(server: &Server, cookie: &str, path: &str, text: &str) -> String {
    for _ in 0..300 {
        let page = get(server, cookie, path).await;
        if page.contains(text) {
            return page;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    panic!("{path} lacks {text}: {}", get(server, cookie, path).await);
}

async fn change(server: &Server, operation: &str, fields: Value) -> Value {
    let (status, answer) = request(server, "admin", operation, &fields).await;
    assert_eq!(status, 200, "{answer}");
    answer
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_leads_to_the_requested_page_but_never_out_of_the_console() {
    let server = Server::start(options()).await.unwrap();
    let user = "/console/user?jid=bob%40localhost";
    assert!(
        get(&server, "", "user?jid=bob@localhost")
            .await
            .contains(user)
    );
    for (back, expected) in [
        (user, user),
        ("//example.org/", "/console/"),
        ("/console/../metrics", "/console/"),
        ("/console/%0d%0ax", "/console/"),
    ] {
        let form = format!("token={}&_back={back}", token("viewer"));
        let response = send(&server, "POST", "login", "", &form).await;
        assert_eq!(response.header("location"), Some(expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_role_is_offered_a_link_that_fails() {
    let server = Server::start(options()).await.unwrap();
    run(
        &server,
        "room create hall@conference.localhost --owner alice@localhost",
    );
    run(&server, "host add shop.example");
    run(&server, "group set localhost staff");
    run(&server, "group add localhost staff alice@localhost");
    let _alice = online(&server, "alice", "pc").await;
    for role in ["read", "operate", "viewer", "support", "admin", TENANT] {
        let (cookie, _) = log_in(&server, role).await;
        let (mut queue, mut seen) = (vec![String::new()], std::collections::BTreeSet::new());
        while let Some(path) = queue.pop() {
            let response = send(&server, "GET", &path, &cookie, "").await;
            let page = response.text();
            assert!(
                response.status == 200 && !page.contains("class=\"error\""),
                "{role} {path}: {page}"
            );
            let links = page
                .split("href=\"/console/")
                .skip(1)
                .map(|it| it.split('"').next().unwrap());
            let links = links.map(|it| it.split("_back=").next().unwrap().replace("&amp;", "&"));
            queue.extend(links.filter(|it| seen.insert(it.clone())));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_listed_and_found_among_many_hosts() {
    let mut options = options();
    options
        .extra
        .extend((0..510).map(|it| format!("[[host]]\nname = \"m{it}.example\"\n")));
    let server = Server::start(options).await.unwrap();
    change(
        &server,
        "add_user",
        json!({ "jid": "bob@m99.example", "password": Server::PASSWORD }),
    )
    .await;
    let (cookie, _) = log_in(&server, "viewer").await;
    for path in ["users", "search?query=Bo"] {
        let page = get(&server, &cookie, path).await;
        assert!(page.contains(">bob@localhost<"), "{page}");
        let after = page
            .split("after=")
            .nth(1)
            .unwrap()
            .split('"')
            .next()
            .unwrap();
        let rest = get(&server, &cookie, &format!("users?after={after}")).await;
        assert!(
            rest.contains(">bob@m99.example<") && !rest.contains(">bob@localhost<"),
            "{rest}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_editor_shows_no_password_and_submits_only_changes() {
    let (server, room) = (
        Server::start(options()).await.unwrap(),
        "hall@conference.localhost",
    );
    run(
        &server,
        &format!("room create {room} --owner alice@localhost"),
    );
    change(
        &server,
        "configure_room",
        json!({ "jid": room, "options": ["roomname=Newer", "roomsecret=sesame"] }),
    )
    .await;
    let (cookie, csrf) = log_in(&server, "support").await;
    let editor = get(&server, &cookie, &format!("run/configure_room?jid={room}")).await;
    assert!(
        editor.contains("value=\"Newer\"") && !editor.contains("sesame"),
        "{editor}"
    );
    let form = format!(
        "_csrf={csrf}&jid={room}&was.roomname=Older&option.roomname=Older&was.roomsecret=&option.roomsecret=\
         &was.publicroom=true&was.moderatedroom=false&option.moderatedroom=on"
    );
    assert_eq!(
        send(&server, "POST", "run/configure_room", &cookie, &form)
            .await
            .status,
        200
    );
    let (_, shown) = request(
        &server,
        "admin",
        &format!("show_room?jid={room}"),
        &Value::Null,
    )
    .await;
    assert_eq!(
        (&shown["name"], &shown["settings"]),
        (
            &json!("Newer"),
            &json!(["persistent", "moderated", "password"])
        )
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_is_added_with_its_defaults_or_with_edited_options() {
    let server = Server::start(options()).await.unwrap();
    let (cookie, csrf) = log_in(&server, "admin").await;
    let page = get(&server, &cookie, "run/add_host").await;
    assert!(
        page.contains(r#"name="was.auth.fast" value="true""#),
        "{page}"
    );
    assert!(
        !page.contains("OPTION=VALUE") && !page.contains("option.name"),
        "{page}"
    );
    for (host, input, fast) in [
        ("a.example", "&option.auth.fast=on", true),
        ("b.example", "", false),
    ] {
        let form = format!("_csrf={csrf}&host={host}&was.auth.fast=true{input}");
        send(&server, "POST", "run/add_host", &cookie, &form).await;
        let page = get(&server, &cookie, &format!("run/configure_host?host={host}")).await;
        assert!(
            page.contains(&format!(r#"name="was.auth.fast" value="{fast}""#)),
            "{page}"
        );
    }
}

/// Starts an announcement whose parts have ten users each, and returns the path of its job.
async fn announce(server: &Server, login: &(String, String), more_users: usize) -> String {
    let users: Vec<_> = (0..more_users)
        .map(|it| json!({ "jid": format!("a{it}@localhost"), "password": Server::PASSWORD }))
        .collect();
    change(server, "import_users", json!({ "users": users })).await;
    let form = format!(
        "_csrf={}&host=localhost&body=closing&offline=true&rate=1",
        login.1
    );
    let started = send(server, "POST", "run/announce", &login.0, &form).await;
    started
        .header("location")
        .unwrap()
        .replacen("/console/", "", 1)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_announcement_runs_to_its_end_without_the_browser() {
    let server = Server::start(options()).await.unwrap();
    let (mut last, admin) = (
        online(&server, "carol", "pc").await,
        log_in(&server, "admin").await,
    );
    let job = announce(&server, &admin, 8).await;
    expect(&mut last, "closing").await;
    until_shown(&server, &admin.0, &job, "announcement: 11").await;
    for other in [TENANT, "support"] {
        let (cookie, _) = log_in(&server, other).await;
        assert!(get(&server, &cookie, &job).await.contains("No node knows"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_job_is_shown_on_every_node_and_ends_with_its_token() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    let created = change(
        first,
        "create_token",
        json!({ "name": "stolen", "role": "admin" }),
    )
    .await;
    let job = announce(
        first,
        &log_in(first, created["token"].as_str().unwrap()).await,
        80,
    )
    .await;
    let (admin, _) = log_in(second, "admin").await;
    until_shown(second, &admin, "", "started by stolen").await;
    change(second, "revoke_token", json!({ "name": "stolen" })).await;
    until_shown(second, &admin, &job, "no longer valid").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_dead_node_is_shown_as_down_and_keeps_its_history() {
    let mut cluster = Cluster::start(3, options()).await.unwrap();
    let (cookie, _) = log_in(&cluster.nodes[0], "read").await;
    let id = run(&cluster.nodes[2], "cluster status")["seen_by"].clone();
    let line = format!("<title>Node {id}</title>");
    until_shown(&cluster.nodes[0], &cookie, "", "All is well").await;
    until_shown(&cluster.nodes[0], &cookie, "", &line).await;
    cluster.nodes[2].kill().unwrap();
    assert!(
        !get(&cluster.nodes[0], &cookie, "")
            .await
            .contains("All is well")
    );
    let page = until_shown(&cluster.nodes[0], &cookie, "", ">Down<").await;
    assert!(
        page.contains(&line) && page.contains("Last measured"),
        "{page}"
    );
}

/// Logs one of a token's two logins out at the first node, and restarts the last.
async fn assert_logout_is_final(nodes: &mut [Server]) {
    let (ended, csrf) = log_in(&nodes[0], "viewer").await;
    let (other, _) = log_in(&nodes[0], "viewer").await;
    let logout = send(
        &nodes[0],
        "POST",
        "logout",
        &ended,
        &format!("_csrf={csrf}"),
    )
    .await;
    assert_eq!(logout.status, 303);
    let check = async |node: &Server| {
        assert_eq!(send(node, "GET", "users", &ended, "").await.status, 403);
        assert_eq!(send(node, "GET", "users", &other, "").await.status, 200);
    };
    for node in &*nodes {
        check(node).await;
    }
    let last = nodes.last_mut().unwrap();
    last.terminate().await.unwrap();
    last.restart().await.unwrap();
    check(last).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_logout_ends_only_that_login_and_outlasts_a_restart() {
    assert_logout_is_final(&mut [Server::start(options()).await.unwrap()]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_logout_ends_the_login_on_every_node() {
    let mut cluster = Cluster::start(3, options()).await.unwrap();
    assert_logout_is_final(&mut cluster.nodes).await;
}
