//! Every operation against every role, and against a token for another host.

use std::collections::BTreeSet;

use rookery_testkit::Server;
use serde_json::{Value, json};

use super::fixture::{TENANT, column, online, options, request, run};

/// The roles besides `admin` that may use each operation. A new operation must be added here.
const ALLOWED: [(&str, &str); 6] = [
    (
        "read operate viewer support",
        "cluster_status list_hosts search_hosts node_health",
    ),
    (
        "operate",
        "compare_settings close_streams drain_node undrain_node rebalance transfer_leader",
    ),
    ("operate viewer support", "list_streams"),
    (
        "viewer support",
        "user_exists list_users search_users show_user list_sessions list_failed_logins list_rooms show_room \
         list_room_options list_reserved_names list_invitations show_motd show_host show_host_usage \
         list_devices list_user_rooms list_groups list_group_members list_room_followers show_last_logout \
         count_offline_messages top list_sender_limits",
    ),
    (
        "support",
        "set_password ban_user unban_user disconnect start_trace show_trace list_contacts set_contact remove_contact \
         list_blocked block unblock show_vcard set_vcard show_private_xml set_private_xml set_affiliation \
         erase_messages kick_occupant configure_room list_files delete_file revoke_invitation create_reset_link \
         list_pubsub_nodes delete_pubsub_node log_out remove_device add_group_members remove_group_members \
         add_room_subscribers remove_room_subscriber find_messages limit_sender block_sender release_sender \
         lock_down_room list_reports show_reports dismiss_reports ban_senders",
    ),
    (
        "",
        "add_user delete_user import_users export_user remove_unused_users send_message send_stanza announce \
         create_room clear_room destroy_room remove_node reserve_name release_name create_invitation set_motd delete_motd \
         post_to_room add_host configure_host set_host_certificate remove_host \
         suspend_host resume_host set_host_quotas set_host_webhook delete_host_webhook export_host \
         create_token list_tokens revoke_token export_room export_pubsub set_group delete_group check_login link_user \
         check_password set_host_scram list_audit_entries create_login_token revoke_login_token clear_history \
         list_messages set_presence accept_file_loss",
    ),
];

/// The name of each operation, whether it uses `POST`, and the names of its fields.
async fn operations(server: &Server) -> Vec<(String, bool, Vec<String>)> {
    let (_, document) = request(server, "", "openapi.json", &Value::Null).await;
    let describe = |(path, item): (&String, &Value)| {
        let name = path.rsplit('/').next().unwrap().to_owned();
        let Some(post) = item.get("post") else {
            let fields = column(&item["get"]["parameters"], "name").into_iter();
            return (
                name,
                false,
                fields.map(|it| it.as_str().unwrap().to_owned()).collect(),
            );
        };
        let fields = &post["requestBody"]["content"]["application/json"]["schema"]["properties"];
        (
            name,
            true,
            fields
                .as_object()
                .into_iter()
                .flat_map(|it| it.keys().cloned())
                .collect(),
        )
    };
    document["paths"]
        .as_object()
        .unwrap()
        .iter()
        .map(describe)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_role_may_use_exactly_its_operations() {
    let server = Server::start(options()).await.unwrap();
    let all = operations(&server).await;
    let listed: BTreeSet<_> = ALLOWED
        .iter()
        .flat_map(|(_, names)| names.split(' '))
        .collect();
    assert_eq!(listed, all.iter().map(|(name, ..)| name.as_str()).collect());
    for (name, is_post, _) in &all {
        let (roles, _) = ALLOWED
            .iter()
            .find(|(_, names)| names.split(' ').any(|it| it == name))
            .unwrap();
        let body = if *is_post { json!({}) } else { Value::Null };
        for role in ["read", "operate", "viewer", "support", "admin"] {
            let (status, answer) = request(&server, role, name, &body).await;
            assert_eq!(
                status != 403,
                role == "admin" || roles.contains(role),
                "{role} {name}: {answer}"
            );
            assert!(
                [200, 400, 403, 409].contains(&status),
                "{role} {name}: {answer}"
            );
        }
        assert_eq!(request(&server, "expired", name, &body).await.0, 401);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_for_one_host_learns_nothing_about_another() {
    let server = Server::start(options()).await.unwrap();
    run(
        &server,
        &format!("user add eve@example.org --password {}", Server::PASSWORD),
    );
    run(
        &server,
        "room create den@conference.example.org --owner eve@example.org",
    );
    run(
        &server,
        "room create hall@conference.localhost --owner alice@localhost",
    );
    let trust = server.trust(&[]).unwrap();
    let log_in = |password| {
        rookery_testkit::Client::log_in(server.c2s, &trust, "eve", "example.org", password, "pc")
    };
    let (_eve, _alice) = (
        log_in(Server::PASSWORD).await.unwrap(),
        online(&server, "alice", "pc").await,
    );
    log_in("wrong").await.unwrap_err();

    assert_other_host_is_closed(&server).await;
    for (path, own) in [
        ("list_sessions", "alice@localhost/pc"),
        ("list_rooms", "hall@"),
        ("search_users", "bob@"),
    ] {
        let (_, answer) = request(&server, TENANT, path, &Value::Null).await;
        assert!(answer.to_string().contains(own), "{answer}");
    }
    let (_, answer) = request(
        &server,
        TENANT,
        "search_users?query=e@example",
        &Value::Null,
    )
    .await;
    assert_eq!(answer["users"], json!([]));
    let mutual = json!({ "jid": "alice@localhost", "contact": "eve@example.org", "mutual": true });
    assert_eq!(
        request(&server, TENANT, "set_contact", &mutual).await.0,
        403
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_names_the_caller_and_no_content() {
    let mut server = Server::start(options()).await.unwrap();
    let password = json!({ "jid": "bob@localhost", "password": "hidden password" });
    let message =
        json!({ "from": "alice@localhost", "to": "bob@localhost", "body": "hidden body" });
    assert_eq!(
        request(&server, "support", "set_password", &password)
            .await
            .0,
        200
    );
    assert_eq!(
        request(&server, TENANT, "send_message", &message).await.0,
        200
    );
    assert_eq!(
        request(&server, "viewer", "send_message", &message).await.0,
        403
    );
    server.terminate().await.unwrap();
    let log = server.log();
    for words in [
        ["support@127.0.0.1", "set_password", "bob@localhost", "done"],
        [
            "tenant@127.0.0.1",
            "send_message",
            "from alice@localhost",
            "done",
        ],
        [
            "viewer@127.0.0.1",
            "send_message",
            "to bob@localhost",
            "forbidden",
        ],
    ] {
        assert!(
            log.lines()
                .any(|line| words.iter().all(|it| line.contains(it))),
            "{words:?}: {log}"
        );
    }
    assert!(!log.contains("hidden"), "{log}");
}

/// Tries every operation on addresses of `example.org`, with the token for `localhost`.
async fn assert_other_host_is_closed(server: &Server) {
    for (name, is_post, fields) in operations(server).await {
        let scope = ["jid", "from", "host", "users", "sender"]
            .into_iter()
            .find(|it| fields.iter().any(|field| field == it));
        for address in [
            "eve@example.org",
            "nobody@example.org",
            "example.org",
            "den@conference.example.org",
            "@",
        ] {
            let (path, body) = match (scope, is_post) {
                (Some("users"), _) => (
                    name.clone(),
                    json!({ "users": [{ "jid": address, "password": "p" }] }),
                ),
                (Some(field), true) => (name.clone(), json!({ field: address })),
                (Some(field), false) => (format!("{name}?{field}={address}"), Value::Null),
                (None, _) => (name.clone(), if is_post { json!({}) } else { Value::Null }),
            };
            let (status, answer) = request(server, TENANT, &path, &body).await;
            assert!(
                status == 403 && !answer.to_string().contains("example.org"),
                "{path} {body}: {answer}"
            );
        }
        if !is_post {
            let (_, answer) = request(server, TENANT, &name, &Value::Null).await;
            assert!(
                !answer.to_string().contains("example.org"),
                "{name}: {answer}"
            );
        }
    }
}
