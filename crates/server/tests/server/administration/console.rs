//! The console's protection. A browser test in `tests/interop` clicks through its pages.

use rookery_testkit::Server;
use rookery_testkit::http::{self, RawHttpResponse};

use super::fixture::{TENANT, options, run, token};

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
        "health.json",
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
async fn only_a_valid_token_logs_in() {
    let server = Server::start(options()).await.unwrap();
    for wrong in ["", "admin", &token("expired"), &token("unknown")] {
        let response = send(&server, "POST", "login", "", &format!("token={wrong}")).await;
        assert_eq!(
            (response.status, response.header("set-cookie")),
            (401, None)
        );
    }
}
