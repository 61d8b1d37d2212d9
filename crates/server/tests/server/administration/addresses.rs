//! Every operation against every kind of address that it is not meant for.

use rookery_testkit::Server;
use serde_json::{Map, Value, json};

use super::fixture::{online, options, request, run, try_run};
use super::grants::ask;

const ADDRESSES: [(&str, &str); 9] = [
    ("account", "alice@localhost"),
    ("session", "alice@localhost/pc"),
    ("host", "localhost"),
    ("room", "hall@conference.localhost"),
    ("occupant", "hall@conference.localhost/alice"),
    ("rooms", "conference.localhost"),
    ("pubsub", "pubsub.localhost"),
    ("upload", "upload.localhost"),
    ("remote", "eve@remote.invalid"),
];

/// The kinds of address that operations take. For the others, the field `host` takes a host, and `jid` an account.
const KINDS: [(&str, &str); 7] = [
    ("account room", "list_messages"),
    ("session", "set_presence"),
    (
        "room",
        "show_room create_room clear_room destroy_room set_affiliation erase_messages kick_occupant post_to_room list_room_options \
         configure_room lock_down_room export_room list_room_followers add_room_subscribers remove_room_subscriber",
    ),
    ("host rooms", "list_rooms"),
    (
        "account pubsub",
        "list_pubsub_nodes delete_pubsub_node export_pubsub",
    ),
    ("account host", "create_invitation send_message send_stanza"),
    ("", "add_host"),
];

/// Operations that succeed for any address, and must then find nothing: the kinds that they find, and the empty answer.
const SEARCHES: [(&str, &str, &str); 7] = [
    ("show_trace", "account", r#""stanzas":[]"#),
    ("search_hosts", "host", r#""hosts":[]"#),
    ("list_tokens", "host", r#""tokens":[]"#),
    ("user_exists", "account", r#""exists":false"#),
    ("list_sessions", "account session host", r#""sessions":[]"#),
    ("list_failed_logins", "account host", r#""logins":[]"#),
    ("disconnect", "account session", r#""sessions":0"#),
];

/// A valid value for a required field.
fn example(field: &str, schema: &Value) -> Value {
    match (field, schema["type"].as_str()) {
        ("to" | "user" | "owner" | "contact" | "address", _) => json!("bob@localhost"),
        ("members", _) => json!(["bob@localhost"]),
        ("group", _) => json!("staff"),
        ("affiliation", _) => json!("outcast"),
        ("show", _) => json!("away"),
        ("role", _) => json!("admin"),
        ("node", _) => json!("news"),
        ("xml", _) if schema.to_string().contains("stanza") => {
            json!("<message to='bob@localhost'/>")
        }
        ("xml" | "vcard", _) => json!("<vCard xmlns='vcard-temp'/>"),
        ("accounts", _) | (_, Some("integer")) => json!(1),
        (_, Some("array")) => json!(["roomname=x"]),
        _ => json!("alice"),
    }
}

/// The field that names an operation's subject, and its other fields, with every confirmation given.
fn fields(item: &Value) -> Option<(&'static str, Map<String, Value>)> {
    let body = &item["post"]["requestBody"]["content"]["application/json"]["schema"];
    let is_required = |name: &str| {
        body["required"]
            .as_array()
            .is_some_and(|it| it.contains(&json!(name)))
    };
    let of_body = body["properties"].as_object().into_iter().flatten();
    let of_query = item["get"]["parameters"].as_array().into_iter().flatten();
    let all: Vec<_> = of_body
        .map(|(name, schema)| (name.as_str(), schema, is_required(name)))
        .chain(of_query.map(|it| {
            (
                it["name"].as_str().unwrap(),
                &it["schema"],
                it["required"] == true,
            )
        }))
        .collect();
    let subject = ["jid", "host", "from"]
        .into_iter()
        .find(|name| all.iter().any(|it| it.0 == *name))?;
    let values = all.into_iter().filter_map(|(name, schema, is_required)| {
        let value = match name {
            "confirmed" | "erase" | "default" | "include_unknown" => json!(true),
            _ if is_required || ["body", "accounts"].contains(&name) => example(name, schema),
            _ => return None,
        };
        Some((name.to_owned(), value))
    });
    Some((subject, values.collect()))
}

async fn call(
    server: &Server,
    name: &str,
    item: &Value,
    fields: &Map<String, Value>,
) -> (u16, Value) {
    if item.get("post").is_some() {
        return request(server, "admin", name, &json!(fields)).await;
    }
    let query: Vec<_> = fields
        .iter()
        .map(|(name, it)| format!("{name}={it}").replace('"', ""))
        .collect();
    request(
        server,
        "admin",
        &format!("{name}?{}", query.join("&"))
            .replace(' ', "%20")
            .replace('<', "%3C")
            .replace('>', "%3E"),
        &Value::Null,
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operation_refuses_other_kinds_of_address_and_changes_nothing() {
    let server = Server::start(options()).await.unwrap();
    let mut alice = online(&server, "alice", "pc").await;
    run(
        &server,
        "room create hall@conference.localhost --owner alice@localhost",
    );
    run(&server, "group set localhost staff --label Staff");
    let create = "<pubsub xmlns='http://jabber.org/protocol/pubsub'><create node='news'/></pubsub>";
    ask(&mut alice, "set", "pubsub.localhost", create)
        .await
        .unwrap();
    let state = || {
        [
            "user list",
            "group list localhost",
            "room show hall@conference.localhost",
            "pubsub list pubsub.localhost",
        ]
        .map(|it| run(&server, it))
    };
    let (before, mut wrong) = (state(), Vec::new());
    let (_, document) = request(&server, "", "openapi.json", &Value::Null).await;
    for (path, item) in document["paths"].as_object().unwrap() {
        let (Some(name), Some((subject, mut fields))) = (path.rsplit('/').next(), fields(item))
        else {
            continue;
        };
        let search = SEARCHES.iter().find(|it| it.0 == name);
        let listed = KINDS.iter().find(|it| it.1.split(' ').any(|it| it == name));
        let usual = if subject == "host" { "host" } else { "account" };
        let kinds = search
            .map(|it| it.1)
            .or(listed.map(|it| it.0))
            .unwrap_or(usual);
        for (_, address) in ADDRESSES
            .iter()
            .filter(|it| kinds.split(' ').all(|kind| kind != it.0))
        {
            fields.insert(subject.to_owned(), json!(address));
            let (status, answer) = call(&server, name, item, &fields).await;
            let is_empty = search.is_some_and(|it| answer.to_string().contains(it.2));
            if !(is_empty || status == 409 || (status == 400 && answer["field"] == subject)) {
                wrong.push(format!("{name} {address}: {status} {answer}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    for line in [
        "room configure hall@conference.localhost whois=king",
        "room show @",
    ] {
        assert_eq!(try_run(&server, line).0, 3, "{line}");
    }
    assert_eq!(state(), before);
    alice.ping("localhost").await.unwrap();
}
