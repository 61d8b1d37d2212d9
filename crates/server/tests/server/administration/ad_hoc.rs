//! XEP-0133: administration from an XMPP client.

use rookery_testkit::{Client, Cluster, Server};
use serde_json::json;

use super::fixture::{expect, online, options, request, run};

const ADMIN: &str = "http://jabber.org/protocol/admin";

const DAVE: &str =
    "accountjid=dave@localhost password=r0m30-and-juliet password-verify=r0m30-and-juliet";

/// Commands in order: the node, the submitted values, and a text that the reply must have.
const EXCHANGES: [(&str, Option<&str>, &str); 23] = [
    ("add-user", None, "var='password-verify'"),
    ("add-user", Some("accountjid=dave@localhost"), "bad-payload"),
    (
        "add-user",
        Some("accountjid=dave@localhost password=one-word password-verify=another"),
        "<bad-request",
    ),
    ("add-user", Some(DAVE), "completed"),
    ("add-user", Some(DAVE), "<conflict"),
    ("get-registered-users-num", None, "<value>4</value>"),
    ("get-online-users-num", None, "<value>2</value>"),
    (
        "get-registered-users-list",
        Some("max_items=2"),
        "<value>bob@localhost</value></field>",
    ),
    (
        "get-online-users-list",
        Some("max_items=none"),
        "'><value>alice@localhost</value><value>carol@localhost<",
    ),
    (
        "user-stats",
        Some("accountjid=alice@localhost"),
        "<value>laptop</value><value>phone</value>",
    ),
    (
        "get-user-roster",
        Some("accountjids=alice@localhost"),
        "<group>Friends</group>",
    ),
    (
        "get-user-lastlogin",
        Some("accountjids=alice@localhost"),
        "Z</value>",
    ),
    ("get-active-users-num", None, "<value>2</value>"),
    ("get-idle-users-num", None, "<value>0</value>"),
    (
        "get-active-users",
        Some("max_items=1"),
        "'><value>alice@localhost</value></field>",
    ),
    ("set-motd", Some("motd=good,day"), "completed"),
    ("edit-motd", None, "<value>good</value><value>day</value>"),
    ("delete-motd", None, "completed"),
    ("set-welcome", Some("welcome=hello"), "completed"),
    ("set-welcome", None, "<value>hello</value>"),
    ("delete-welcome", None, "completed"),
    ("announce", Some("announcement=one,two"), "completed"),
    (
        "end-user-session",
        Some("accountjids=alice@localhost/phone"),
        "completed",
    ),
];

/// Runs a command with the fields of `values`, written as `name=value name=value`, and returns the reply as XML.
async fn command(client: &mut Client, node: &str, values: Option<&str>) -> String {
    let fields = values
        .into_iter()
        .flat_map(|it| it.split(' '))
        .map(|field| {
            let (name, values) = field.split_once('=').unwrap();
            format!(
                "<field var='{name}'><value>{}</value></field>",
                values.replace(',', "</value><value>")
            )
        });
    let form = values.map(|_| {
        format!(
            "<x xmlns='jabber:x:data' type='submit'>{}</x>",
            fields.collect::<Vec<_>>().concat()
        )
    });
    let form = form.unwrap_or_default();
    let payload = format!(
        "<command xmlns='http://jabber.org/protocol/commands' node='{ADMIN}#{node}'>{form}</command>"
    );
    client
        .send(format!(
            "<iq type='set' id='c' to='localhost'>{payload}</iq>"
        ))
        .await
        .unwrap();
    expect(client, "id='c'").await
}

async fn assert_alice_and_dave_are_banned(admin: &mut Client) {
    let reply = command(admin, "get-disabled-users-list", Some("max_items=none")).await;
    assert!(
        reply.contains("'><value>alice@localhost</value><value>dave@localhost</value></field>"),
        "{reply}"
    );
}

/// Carol's bare JID lists and runs the commands for her, and for nobody else.
async fn assert_own_jid_stands_for_the_host(server: &Server, list: &str) {
    let count = format!(
        "<iq type='set' id='d' to='localhost'><command xmlns='http://jabber.org/protocol/commands' \
         node='{ADMIN}#get-online-users-num'/></iq>"
    );
    for user in ["bob", "carol"] {
        let mut client = server.log_in(user, "own").await.unwrap();
        for (request, expected) in [(list, "admin#add-user"), (&count, "completed")] {
            client
                .send(request.replace("localhost", "carol@localhost"))
                .await
                .unwrap();
            let reply = expect(&mut client, "id='d'").await;
            assert_eq!(reply.contains(expected), user == "carol", "{reply}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_administrators_see_and_run_the_commands_and_only_for_their_host() {
    let server = Server::start(options()).await.unwrap();
    let list = "<iq type='get' id='d' to='localhost'><query xmlns='http://jabber.org/protocol/disco#items' \
                node='http://jabber.org/protocol/commands'/></iq>";
    for (user, is_admin) in [("bob", false), ("carol", true)] {
        let mut client = server.log_in(user, "pc").await.unwrap();
        client.send(list).await.unwrap();
        assert_eq!(
            expect(&mut client, "id='d'")
                .await
                .contains("admin#add-user"),
            is_admin
        );
        let partly_unknown = Some("accountjids=alice@localhost,nobody@localhost");
        assert!(
            command(&mut client, "disable-user", partly_unknown)
                .await
                .contains("<error")
        );
        assert!(run(&server, "user show alice@localhost")["ban"].is_null());
        let reply = command(
            &mut client,
            "disable-user",
            Some("accountjids=alice@localhost"),
        )
        .await;
        assert!(
            reply.contains(if is_admin {
                "status='completed'"
            } else {
                "<forbidden"
            }),
            "{reply}"
        );
        assert_eq!(
            run(&server, "user show alice@localhost")["ban"]["by"] == "carol@localhost",
            is_admin
        );
        let elsewhere =
            "accountjid=eve@example.org password=secret-word password-verify=secret-word";
        assert!(
            command(&mut client, "add-user", Some(elsewhere))
                .await
                .contains("<forbidden")
        );
    }
    assert_own_jid_stands_for_the_host(&server, list).await;
    // The role `support` must not become an administrator through that account's password.
    let takeover = json!({ "jid": "Carol@localhost", "password": "secret-word" });
    assert_eq!(
        request(&server, "support", "set_password", &takeover)
            .await
            .0,
        403
    );
    assert_eq!(
        request(&server, "admin", "set_password", &takeover).await.0,
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_commands_work_for_users_on_other_nodes() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    let [first, second, third] = &cluster.nodes[..] else {
        panic!()
    };
    let mut admin = online(first, "carol", "pc").await;
    let (mut phone, mut laptop) = (
        online(second, "alice", "phone").await,
        online(third, "alice", "laptop").await,
    );
    run(
        first,
        "roster set alice@localhost bob@localhost --groups Friends",
    );
    for (node, values, expected) in EXCHANGES {
        let reply = command(&mut admin, node, values).await;
        assert!(reply.contains(expected), "{node}: {reply}");
    }
    expect(&mut phone, "policy-violation").await;
    expect(&mut laptop, "one\ntwo").await;
    laptop.ping("localhost").await.unwrap();

    command(
        &mut admin,
        "disable-user",
        Some("accountjids=dave@localhost,alice@localhost"),
    )
    .await;
    expect(&mut laptop, "not-authorized").await;
    assert_alice_and_dave_are_banned(&mut admin).await;
    third.log_in("dave", "pc").await.unwrap_err();
    command(
        &mut admin,
        "reenable-user",
        Some("accountjids=dave@localhost"),
    )
    .await;
    third.log_in("dave", "pc").await.unwrap();
    assert_eq!(run(first, "user show alice@localhost")["contacts"], 1);
    command(
        &mut admin,
        "change-user-password",
        Some("accountjid=dave@localhost password=another-word"),
    )
    .await;
    third.log_in("dave", "pc").await.unwrap_err();
    command(
        &mut admin,
        "delete-user",
        Some("accountjids=dave@localhost,bob@localhost"),
    )
    .await;
    assert_eq!(
        run(second, "user list")["users"],
        json!(["alice@localhost", "carol@localhost"])
    );
}
