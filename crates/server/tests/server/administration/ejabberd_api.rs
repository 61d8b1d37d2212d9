//! ejabberd's HTTP API: tokens, roles, host limits, the audit log, and the options that it needs of the operations.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures_util::future::join_all;
use rookery_testkit::{Cluster, Server, ServerOptions, http};
use serde_json::{Value, json};

use super::fixture::{TENANT, column, expect, online, options, request, run, token};
use super::grants::ask;

/// The lowest role for each command, and its arguments. `USER`, `ROOM` and `HOST` are replaced.
const COMMANDS: [(&str, &str, &str); 31] = [
    (
        "viewer",
        "check_account get_offline_count user_sessions_info user_resources get_presence get_last get_user_rooms \
         get_user_subscriptions",
        "USER",
    ),
    ("viewer", "registered_users srg_list", "host=HOST"),
    ("viewer", "muc_online_rooms", "service=conference.HOST"),
    (
        "viewer",
        "srg_get_info srg_get_members",
        "group=g&host=HOST",
    ),
    (
        "admin",
        "create_room create_room_with_opts",
        "ROOM&host=HOST",
    ),
    (
        "viewer",
        "get_room_options get_room_occupants get_room_occupants_number get_room_affiliations get_subscribers",
        "ROOM",
    ),
    ("viewer", "get_room_affiliation", "ROOM&jid=bob@HOST"),
    (
        "support",
        "get_roster kick_user unban_account ban_account ban_account/v2",
        "USER",
    ),
    ("support", "kick_session", "USER&resource=pc"),
    ("support", "change_password", "USER&newpass=private"),
    ("support", "set_nickname", "USER&nickname=private"),
    ("support", "set_vcard", "USER&name=FN&content=private"),
    ("support", "get_vcard", "USER&name=FN"),
    (
        "support",
        "add_rosteritem",
        "localuser=alice&localhost=HOST&USER&nick=private&subs=both",
    ),
    (
        "support",
        "delete_rosteritem",
        "localuser=alice&localhost=HOST&USER",
    ),
    (
        "admin",
        "srg_create",
        "group=g&host=HOST&label=private&description=private",
    ),
    (
        "support",
        "srg_user_add srg_user_del",
        "USER&group=g&grouphost=HOST",
    ),
    (
        "support",
        "change_room_option",
        "ROOM&option=password&value=private",
    ),
    (
        "support",
        "change_room_option",
        "ROOM&option=mam&value=true",
    ),
    (
        "support",
        "set_room_affiliation",
        "ROOM&USER&affiliation=member",
    ),
    ("support", "subscribe_room", "ROOM&USER&nick=b"),
    ("support", "unsubscribe_room", "ROOM&USER"),
    (
        "admin",
        "send_message",
        "type=chat&from=bot@HOST/x&to=bob@localhost&body=private",
    ),
    (
        "admin",
        "send_stanza_c2s",
        "USER&resource=pc&stanza=%3Cmessage/%3E",
    ),
    (
        "admin",
        "oauth_issue_token",
        "jid=bob@HOST&ttl=60&scopes=sasl_auth",
    ),
    ("admin", "remove_mam_for_user", "USER"),
    (
        "admin",
        "remove_mam_for_user_with_peer",
        "USER&with=alice@localhost",
    ),
    ("admin", "get_room_history", "ROOM"),
    ("admin", "send_direct_invitation destroy_room", "ROOM"),
    ("admin", "check_password register", "USER&password=private"),
    ("admin", "unregister", "USER"),
];

fn enabled() -> ServerOptions {
    let mut options = options();
    options
        .extra
        .push_str("[admin.ejabberd_api]\nenabled = true\n");
    options
}

async fn start() -> Server {
    Server::start(enabled()).await.unwrap()
}

fn at(host: &str, path: &str) -> String {
    path.replace("USER", "user=bob&host=HOST")
        .replace("ROOM", "name=hall&service=conference.HOST")
        .replace("HOST", host)
}

async fn get_with(server: &Server, header: &str, path: &str) -> (u16, Value) {
    let path = format!("/api/{}", at("localhost", path));
    let response = http::request(server.ops, "GET", &path, header, b"")
        .await
        .unwrap();
    assert_eq!(response.header("www-authenticate"), None);
    (
        response.status,
        serde_json::from_slice(&response.body).unwrap(),
    )
}

async fn get(server: &Server, caller: &str, path: &str) -> (u16, Value) {
    let pair = BASE64.encode(format!("admin@localhost:{}", token(caller)).as_bytes());
    get_with(server, &format!("Authorization: Basic {pair}\r\n"), path).await
}

async fn done(server: &Server, path: &str) {
    assert_eq!(get(server, TENANT, path).await, (200, json!(0)), "{path}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_is_off_by_default_and_takes_only_tokens() {
    let off = Server::start(options()).await.unwrap();
    assert_eq!(get(&off, "admin", "status").await.0, 404);
    let server = start().await;
    let account = BASE64.encode(format!("carol@localhost:{}", Server::PASSWORD).as_bytes());
    for (header, status, code) in [
        (
            format!("Authorization: Bearer {}", token("read")),
            200,
            None,
        ),
        (
            format!("Authorization: Bearer {}", token("expired")),
            401,
            Some(10),
        ),
        (format!("Authorization: Basic {account}"), 401, Some(10)),
        ("Authorization: Basic !".to_owned(), 401, Some(10)),
        ("X-Admin: true".to_owned(), 403, Some(32)),
    ] {
        let (got, body) = get_with(&server, &format!("{header}\r\n"), "status").await;
        assert_eq!((got, body["code"].as_u64()), (status, code), "{header}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_obey_roles_and_hosts_and_are_audited_without_content() {
    let mut server = start().await;
    for (lowest, names, arguments) in COMMANDS {
        for path in names.split(' ').map(|it| format!("{it}?{arguments}")) {
            for role in ["read", "viewer", "support"]
                .into_iter()
                .take_while(|it| *it != lowest)
            {
                assert_eq!(get(&server, role, &path).await.0, 403, "{role} {path}");
            }
            let (status, answer) = get(&server, TENANT, &at("example.org", &path)).await;
            assert_eq!((status, &answer["code"]), (403, &json!(32)), "{path}");
            for caller in [TENANT, lowest] {
                let (status, answer) = get(&server, caller, &path).await;
                assert!(
                    [200, 400, 409].contains(&status),
                    "{caller} {path}: {answer}"
                );
            }
        }
    }
    server.terminate().await.unwrap();
    let log = server.log();
    for words in [
        ["support@127.0.0.1", "set_password", "keep_sessions", "done"],
        [
            "tenant@127.0.0.1",
            "send_stanza",
            "from bot@example.org/x",
            "forbidden",
        ],
    ] {
        assert!(
            log.lines()
                .any(|line| words.iter().all(|it| line.contains(it))),
            "{words:?}: {log}"
        );
    }
    assert!(
        !log.contains("private") && !log.contains(&token(TENANT)),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_for_one_host_neither_sees_nor_speaks_for_another() {
    let server = start().await;
    run(
        &server,
        &format!("user add eve@example.org --password {}", Server::PASSWORD),
    );
    run(&server, "room create den@conference.example.org");
    run(
        &server,
        "room create hall@conference.localhost --options allow_subscription=1",
    );
    let trust = server.trust(&[]).unwrap();
    let eve = rookery_testkit::Client::log_in(
        server.c2s,
        &trust,
        "eve",
        "example.org",
        Server::PASSWORD,
        "pc",
    );
    let _clients = (eve.await.unwrap(), online(&server, "bob", "pc").await);
    for (path, own) in [
        ("registered_vhosts", json!(["localhost"])),
        ("connected_users", json!(["bob@localhost/pc"])),
        ("connected_users_number/v1", json!(1)),
        ("stats?name=registeredusers", json!({"stat": 3})),
        (
            "muc_online_rooms?service=global",
            json!(["hall@conference.localhost"]),
        ),
    ] {
        assert_eq!(get(&server, TENANT, path).await.1, own);
    }
    for path in [
        "subscribe_room?ROOM&user=eve@example.org&nick=e",
        "send_stanza?from=den@conference.example.org&to=bob@HOST&stanza=%3Cmessage/%3E",
        "send_stanza_c2s?USER&resource=pc&stanza=%3Cmessage+from='eve@example.org'/%3E",
        "send_message?type=groupchat&from=HOST&to=den@conference.example.org&body=x",
    ] {
        assert_eq!(get(&server, TENANT, path).await.0, 403, "{path}");
    }
    for from in ["pubsub.localhost", "eve@remote.invalid"] {
        let path = format!("send_message?type=chat&from={from}&to=bob@HOST&body=x");
        assert_eq!(get(&server, "admin", &path).await.0, 400, "{from}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_api_chooses_senders_and_subscriptions_and_keeps_sessions() {
    let server = start().await;
    let mut bob = online(&server, "bob", "pc").await;
    done(&server, "change_password?USER&newpass=other").await;
    done(&server, "check_password?USER&password=other").await;
    server.log_in("bob", "old").await.unwrap_err();
    for from in ["alice@localhost", "alice@localhost/x", "bot@localhost"] {
        done(
            &server,
            &format!("send_message?type=chat&from={from}&to=bob@HOST&body=x"),
        )
        .await;
        expect(&mut bob, &format!("from='{from}'")).await;
    }
    assert_eq!(
        get(&server, TENANT, "get_presence?USER").await.1["show"],
        "available"
    );
    done(
        &server,
        "add_rosteritem?localuser=bob&localhost=HOST&user=alice&host=HOST&nick=A&subs=from",
    )
    .await;
    let forged = "<query xmlns='jabber:iq:roster'><item jid='carol@localhost' subscription='both' forced='true'/></query>";
    ask(&mut bob, "set", "bob@localhost", forged).await.unwrap();
    let (_, roster) = get(&server, TENANT, "get_roster?USER").await;
    assert_eq!(column(&roster, "subscription"), ["from", "none"]);
    assert_eq!(
        run(&server, "roster list alice@localhost")["contacts"],
        json!([])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_all_apply_and_both_sides_list_a_subscriber() {
    let server = start().await;
    done(&server, "create_room?ROOM&host=HOST").await;
    let options = ["allow_subscription", "members_only", "title"]
        .map(|it| format!("change_room_option?ROOM&option={it}&value=true"));
    let fields = ["FN", "URL", "ROLE"].map(|it| format!("set_vcard?USER&name={it}&content=kept"));
    join_all(options.iter().chain(&fields).map(|it| done(&server, it))).await;
    assert_eq!(
        run(&server, "vcard show bob@localhost")
            .to_string()
            .matches("kept")
            .count(),
        3
    );

    let subscribe = "subscribe_room?ROOM&USER&nick=B&nodes=urn:xmpp:mucsub:nodes:messages";
    assert_eq!(get(&server, TENANT, subscribe).await.0, 200);
    let followers = || run(&server, "room followers hall@conference.localhost")["followers"].take();
    assert_eq!(
        followers(),
        json!([{"jid": "bob@localhost", "nick": "B", "events": ["messages"], "devices": []}])
    );
    let (_, rooms) = request(
        &server,
        "viewer",
        "list_user_rooms?jid=bob@localhost",
        &Value::Null,
    )
    .await;
    assert_eq!(
        ["follows_as", "affiliation"].map(|it| &rooms["rooms"][0][it]),
        ["B", "member"]
    );
    done(&server, "unsubscribe_room?ROOM&USER").await;
    assert_eq!(followers(), json!([]));

    // Only a membership that was given explicitly outlasts the subscription.
    let affiliation = || get(&server, TENANT, "get_room_affiliation/v1?ROOM&jid=bob@HOST");
    assert_eq!(affiliation().await.1, "none");
    done(&server, "set_room_affiliation?ROOM&USER&affiliation=member").await;
    assert_eq!(get(&server, TENANT, subscribe).await.0, 200);
    done(&server, "unsubscribe_room?ROOM&USER").await;
    assert_eq!(affiliation().await.1, "member");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_user_name_can_ban_a_host_but_admits_nobody() {
    let server = start().await;
    done(&server, "create_room?ROOM&host=HOST").await;
    let set = "set_room_affiliation?ROOM&user=&host=HOST&affiliation=";
    let list = || get(&server, TENANT, "get_room_affiliations?ROOM");
    for affiliation in ["member", "admin", "owner"] {
        let (status, answer) = get(&server, TENANT, &format!("{set}{affiliation}")).await;
        assert_eq!(status, 400, "{affiliation}: {answer}");
    }
    assert_eq!(list().await.1, json!([]));
    done(&server, &format!("{set}outcast")).await;
    assert_eq!(list().await.1[0]["affiliation"], "outcast");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_several_pages_is_one_array() {
    let server = start().await;
    // The first has a full page and then an empty one.
    for names in [0..512, 512..520] {
        let count = names.end;
        let paths: Vec<_> = names
            .map(|it| format!("create_room?name={it:03}&service=conference.HOST&host=HOST"))
            .collect();
        for batch in paths.chunks(32) {
            join_all(batch.iter().map(|it| done(&server, it))).await;
        }
        let rooms = (0..count)
            .map(|it| format!("{it:03}@conference.localhost"))
            .collect();
        assert_eq!(
            get(&server, TENANT, "muc_online_rooms?service=global").await,
            (200, rooms)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn every_node_reaches_the_same_sessions_and_rooms() {
    let cluster = Cluster::start(3, enabled()).await.unwrap();
    let mut bob = online(&cluster.nodes[0], "bob", "pc").await;
    let _alice = online(&cluster.nodes[1], "alice", "pc").await;
    run(
        &cluster.nodes[0],
        "room create hall@conference.localhost --options allow_subscription=1",
    );
    for (api, state) in cluster.nodes.iter().zip(["to", "from", "both"]) {
        assert_eq!(
            get(api, TENANT, "get_presence?USER").await.1["show"],
            "available"
        );
        for from in ["alice@localhost", "bot@localhost"] {
            done(
                api,
                &format!("send_message?type=chat&from={from}&to=bob@HOST&body=x"),
            )
            .await;
            expect(&mut bob, &format!("from='{from}'")).await;
        }
        done(api, &format!("add_rosteritem?localuser=bob&localhost=HOST&user=carol&host=HOST&nick=&subs={state}")).await;
        assert_eq!(
            get(api, TENANT, "get_roster?USER").await.1[0]["subscription"],
            state
        );
        assert_eq!(
            get(api, TENANT, "subscribe_room?ROOM&USER&nick=B").await.0,
            200
        );
        assert_eq!(
            get(api, TENANT, "get_subscribers?ROOM").await.1,
            json!(["bob@localhost"])
        );
        done(api, "unsubscribe_room?ROOM&USER").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_misses_its_target_is_no_success() {
    let server = start().await;
    done(&server, "create_room?ROOM&host=HOST").await;
    done(
        &server,
        "srg_create?group=g&host=HOST&label=g&description=g",
    )
    .await;
    for host in ["conference.localhost", "mistyped.example"] {
        for path in [
            format!("remove_mam_for_user?user=hall&host={host}"),
            format!("remove_mam_for_user_with_peer?user=hall&host={host}&with=bob@HOST"),
            format!("delete_rosteritem?localuser=hall&localhost={host}&USER"),
            format!("kick_user?user=hall&host={host}"),
            format!("kick_session?user=hall&host={host}&resource=pc"),
        ] {
            assert_eq!(get(&server, "admin", &path).await.0, 400, "{path}");
        }
    }
    for path in [
        "oauth_revoke_token?token=rookery-0123",
        "send_direct_invitation?ROOM&users=HOST",
    ] {
        assert_eq!(get(&server, "admin", path).await.0, 400, "{path}");
    }
    for path in [
        "ban_account?user=nobody&host=HOST",
        "srg_user_del?USER&group=mistyped&grouphost=HOST",
        "srg_user_del?user=bob&host=mistyped.example&group=g&grouphost=HOST",
        "send_message?type=chat&from=bot@HOST&to=nobody@HOST&body=x",
        "send_direct_invitation?ROOM&users=bob@HOST:nobody@HOST",
    ] {
        assert_eq!(get(&server, "admin", path).await, (200, json!(1)), "{path}");
    }
    let message = json!({ "from": "localhost", "to": "nobody@localhost", "body": "x" });
    assert_eq!(
        request(&server, "admin", "send_message", &message).await.0,
        409
    );

    // Backends clean up after `unregister`.
    let removed = get(&server, TENANT, "remove_mam_for_user?user=nobody&host=HOST").await;
    assert_eq!(removed, (200, json!("MAM archive removed")));
    done(
        &server,
        "delete_rosteritem?localuser=nobody&localhost=HOST&USER",
    )
    .await;
}
