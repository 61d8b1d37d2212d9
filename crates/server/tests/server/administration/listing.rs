//! New rooms and pubsub nodes are listed only on request.

use rookery_testkit::{Client, Server, http};

use super::abuse_reports::eve;
use super::fixture::{expect, options, run, token};

async fn request(client: &mut Client, kind: &str, to: &str, payload: &str) -> String {
    let iq = format!("<iq type='{kind}' id='q' to='{to}'>{payload}</iq>");
    client.send(iq).await.unwrap();
    let answer = expect(client, "id='q'").await;
    assert!(answer.contains("'result'"), "{answer}");
    answer
}

async fn items(client: &mut Client, service: &str) -> String {
    let query = "<query xmlns='http://jabber.org/protocol/disco#items'/>";
    request(client, "get", service, query).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_ejabberds_api_lists_a_new_room_by_default() {
    for (defaults, expected) in [
        ("", &["asked@", "ejabberd@"][..]),
        ("'publicroom=0'", &["asked@"]),
        ("'publicroom=1'", &["asked@", "ejabberd@", "plain@"]),
    ] {
        let mut options = options();
        let extra = format!(
            "[admin.ejabberd_api]\nenabled = true\n[muc]\ndefault_options = [{defaults}]\n"
        );
        options.extra.push_str(&extra);
        let server = Server::start(options).await.unwrap();
        run(&server, "room create plain@conference.localhost");
        run(
            &server,
            "room create asked@conference.localhost --options publicroom=1",
        );
        let header = format!("Authorization: Bearer {}\r\n", token("admin"));
        for (name, options) in [
            ("ejabberd", ""),
            ("private", r#"{"name":"public","value":"false"}"#),
        ] {
            let body = format!(
                r#"{{"name":"{name}","service":"conference.localhost","host":"localhost","options":[{options}]}}"#
            );
            let created = http::request(
                server.ops,
                "POST",
                "/api/create_room_with_opts",
                &header,
                body.as_bytes(),
            );
            assert_eq!(created.await.unwrap().status, 200);
        }
        let listed = items(&mut eve(&server).await, "conference.localhost").await;
        let mut rooms = vec!["asked@", "ejabberd@", "plain@", "private@"];
        rooms.retain(|it| listed.contains(it));
        assert_eq!(rooms, expected, "{defaults}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_host_finds_only_the_pubsub_nodes_that_were_opened_on_purpose() {
    let server = Server::start(options()).await.unwrap();
    let mut alice = server.log_in("alice", "pc").await.unwrap();
    for content in [
        "<create node='created'/>",
        "<publish node='published'><item><note xmlns='urn:example'/></item></publish>",
        "<create node='opened'/><configure><x xmlns='jabber:x:data' type='submit'>\
         <field var='pubsub#access_model'><value>open</value></field></x></configure>",
    ] {
        let payload =
            format!("<pubsub xmlns='http://jabber.org/protocol/pubsub'>{content}</pubsub>");
        request(&mut alice, "set", "pubsub.localhost", &payload).await;
    }
    let bob = server.log_in("bob", "pc").await.unwrap();
    for (mut client, expected) in [(bob, [true; 3]), (eve(&server).await, [false, false, true])] {
        let listed = items(&mut client, "pubsub.localhost").await;
        assert_eq!(
            ["created", "published", "opened"].map(|it| listed.contains(it)),
            expected
        );
    }
}
