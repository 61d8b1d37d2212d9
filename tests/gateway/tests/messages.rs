//! Tests of SIP MESSAGE in both directions (RFC 3428, RFC 7572), also with archiving, push and blocking.

use rookery_testkit::{Client, Server};

use crate::proxy::{ROMEO, ScriptedSipProxy, SipText};
use crate::xmpp::{juliet, set, stanza_with};

async fn start(sip: &str, domain: &str) -> (Server, ScriptedSipProxy, Client) {
    let proxy = ScriptedSipProxy::start().await;
    let server = Server::start(proxy.options(sip, domain)).await.unwrap();
    let client = juliet(&server).await;
    (server, proxy, client)
}

#[tokio::test]
async fn a_stanza_becomes_a_message_request_and_its_text_stays_text() {
    let (_server, mut proxy, mut client) = start("send_resource = true", "").await;
    let state = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";
    client
        .send(format!(
            "<message to='{ROMEO}' type='chat'>{state}</message>"
        ))
        .await
        .unwrap();
    let children =
        "<subject>a&#13;\nVia: b</subject><thread>t 1\nTo: c</thread><body>ü\n\nx</body>";
    let message =
        format!("<message to='{ROMEO}/phone' id='m;1&#10;' xml:lang='it'>{children}</message>");
    client.send(message).await.unwrap();
    let request = proxy.accept("MESSAGE").await;
    assert!(
        request
            .0
            .starts_with("MESSAGE sip:romeo@sip.example SIP/2.0\r\n"),
        "{request:?}"
    );
    assert!(
        request
            .header("From")
            .starts_with("<sip:juliet@localhost;gr=balcony>;tag=")
    );
    assert!(request.header("Via").ends_with(".m%3B1%0A"), "{request:?}");
    assert!(request.header("Call-ID").starts_with("t%201%0ATo%3A%20c."));
    let headers = [
        "To",
        "Subject",
        "Content-Language",
        "Content-Type",
        "Contact",
    ];
    let expected = [
        "<sip:romeo@sip.example>",
        "a  Via: b",
        "it",
        "text/plain; charset=utf-8",
        "",
    ];
    assert_eq!(
        (headers.map(|it| request.header(it)), request.body()),
        (expected, "ü\n\nx")
    );
}

#[tokio::test]
async fn a_message_request_becomes_one_normal_message_however_often_it_arrives() {
    let (_server, mut proxy, mut client) = start("", "").await;
    let headers =
        "Subject: <hi>\r\nContent-Language: it\r\nContent-Type: text/plain;charset=UTF-8\r\n";
    let request = SipText::request("MESSAGE", "juliet", headers, "</body>ü");
    let request = request.with("From", "\"R\" <sip:O'Neil@sip.example;gr=phone>;tag=1");
    // Send the same SIP request three times: twice directly, and once as if through another proxy.
    let failover = request.replace(
        "\r\nVia: ",
        "\r\nVia: SIP/2.0/UDP other.example;rport;branch=z9hG4bKx\r\nVia: ",
    );
    for request in [&request, &request, &failover] {
        let response = proxy.ask(request).await;
        assert_eq!(
            (
                response.status(),
                response.header("Contact"),
                response.body()
            ),
            (200, "", "")
        );
    }
    proxy.ask(&SipText::message("juliet", "last")).await;
    let message = client.hear().await.unwrap();
    let branch = request.header("Via").rsplit('=').next();
    let attributes = ["from", "to", "type", "id"].map(|it| message.attribute(it));
    assert_eq!(
        attributes,
        [
            Some(r"o\27neil@sip.example/phone"),
            Some("juliet@localhost"),
            None,
            branch
        ]
    );
    assert_eq!(
        message.attribute_ns("lang", rookery_xml::XML_NAMESPACE),
        Some("it")
    );
    let texts =
        ["body", "subject", "thread"].map(|it| message.child(it, "jabber:client").unwrap().text());
    assert_eq!(texts, ["</body>ü", "<hi>", request.header("Call-ID")]);
    assert!(
        stanza_with(&mut client, &["<message"])
            .await
            .contains("last")
    );
}

#[tokio::test]
async fn the_sender_in_a_cpim_body_cannot_differ_from_the_one_in_sip() {
    let (_server, mut proxy, mut client) = start("", "").await;
    let body = "From: <im:nurse@localhost>\r\nTo: <im:paris@localhost>\r\n\r\nContent-type: text/plain\r\n\r\nhello";
    let request = SipText::request("MESSAGE", "juliet", "Content-Type: Message/CPIM\r\n", body);
    assert_eq!(proxy.ask(&request).await.status(), 200);
    stanza_with(&mut client, &["<body>hello", "from='romeo@sip.example'"]).await;
}

#[tokio::test]
async fn messages_to_one_user_are_sent_one_at_a_time_and_acknowledged_after_the_response() {
    let (_server, mut proxy, mut client) = start("", "").await;
    client
        .send("<enable xmlns='urn:xmpp:sm:3'/>")
        .await
        .unwrap();
    for (to, text) in [(ROMEO, "1"), (ROMEO, "2"), ("paris@sip.example", "3")] {
        client.tell(to, text).await.unwrap();
    }
    client.send("<r xmlns='urn:xmpp:sm:3'/>").await.unwrap();
    let mut pending = [
        proxy.receive("MESSAGE").await,
        proxy.receive("MESSAGE").await,
    ];
    pending.sort_by_key(|(request, _)| request.body().to_owned());
    assert_eq!(
        pending.each_ref().map(|(request, _)| request.body()),
        ["1", "3"]
    );
    proxy.retransmission(&pending[0].0).await;
    assert!(!proxy.has_skipped());
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_millis(100);
    while client.receive_until(deadline).await.is_ok() {
        let xml = String::from_utf8_lossy(client.raw());
        assert!(!xml.starts_with("<a ") || xml.contains("h='0'"), "{xml}");
    }
    for (request, source) in pending {
        proxy.send(&request.response("200 OK", ""), source).await;
    }
    assert_eq!(proxy.accept("MESSAGE").await.body(), "2");
    stanza_with(&mut client, &["<a ", "h='3'"]).await;
}

#[tokio::test]
async fn failures_and_limits_bounce_the_message() {
    let (_server, mut proxy, mut client) = start("max_queued_messages = 10", "").await;
    client.tell(ROMEO, "hello").await.unwrap();
    proxy.answer("MESSAGE", "480 Gone <Fishing>", "").await;
    stanza_with(
        &mut client,
        &["<recipient-unavailable", "SIP 480 Gone &lt;Fishing", ROMEO],
    )
    .await;
    client.tell(ROMEO, &"x".repeat(1100)).await.unwrap();
    stanza_with(&mut client, &["<policy-violation", "Too Large"]).await;
    client.tell(ROMEO, "first").await.unwrap();
    assert_eq!(proxy.receive("MESSAGE").await.0.body(), "first");
    for text in ["second", "third"] {
        client.tell(ROMEO, text).await.unwrap();
    }
    stanza_with(&mut client, &["<remote-server-timeout", "third"]).await;
    client.tell("paris@sip.example", "other").await.unwrap();
    assert_eq!(proxy.accept("MESSAGE").await.body(), "other");
}

#[tokio::test]
async fn a_refused_format_is_replaced_with_the_other() {
    for (format, refusal, accept, second) in [
        ("cpim", "488 No", "", "text/plain"),
        ("text", "415 No", "Accept: message/cpim\r\n", "message/cpim"),
    ] {
        let (_server, mut proxy, mut client) = start("", &format!("format = '{format}'")).await;
        client.tell(ROMEO, "hello").await.unwrap();
        let refused = proxy.answer("MESSAGE", refusal, accept).await;
        let accepted = proxy.accept("MESSAGE").await;
        assert!(!refused.header("Content-Type").starts_with(second));
        assert!(
            accepted.header("Content-Type").starts_with(second)
                && accepted.body().ends_with("hello")
        );
    }
}

#[tokio::test]
async fn an_accepted_message_survives_a_crash_and_is_archived() {
    let (mut server, mut proxy, mut client) = start("", "").await;
    client.tell(ROMEO, "outgoing").await.unwrap();
    proxy.accept("MESSAGE").await;
    client.log_out().await.unwrap();
    assert_eq!(
        proxy
            .ask(&SipText::message("juliet", "incoming"))
            .await
            .status(),
        200
    );
    server.kill().unwrap();
    server.restart().await.unwrap();
    let mut client = juliet(&server).await;
    stanza_with(&mut client, &["incoming", "<delay"]).await;
    client
        .send("<iq type='set' id='q'><query xmlns='urn:xmpp:mam:2'/></iq>")
        .await
        .unwrap();
    for text in ["outgoing", "incoming"] {
        stanza_with(&mut client, &["<forwarded", text]).await;
    }
}

#[tokio::test]
async fn an_offline_message_causes_a_push_notification() {
    let (server, mut proxy, mut client) = start("", "").await;
    let mut service = server.log_in("juliet", "push").await.unwrap();
    set(
        &mut client,
        "<enable xmlns='urn:xmpp:push:0' jid='juliet@localhost/push' node='n'/>",
    )
    .await;
    client.log_out().await.unwrap();
    assert_eq!(
        proxy
            .ask(&SipText::message("juliet", "wake up"))
            .await
            .status(),
        200
    );
    stanza_with(&mut service, &["<notification", "urn:xmpp:push:0"]).await;
}

#[tokio::test]
async fn unknown_blocking_and_stranger_refusing_accounts_give_the_same_refusal() {
    let (_server, mut proxy, mut client) =
        start("", "[features.strangers]\nmessages = 'refuse'").await;
    let unknown = proxy
        .ask(&SipText::message("nobody", "hello"))
        .await
        .status();
    let stranger = proxy
        .ask(&SipText::message("juliet", "hello"))
        .await
        .status();
    client.tell(ROMEO, "write to me").await.unwrap();
    proxy.accept("MESSAGE").await;
    assert_eq!(
        proxy
            .ask(&SipText::message("juliet", "hello"))
            .await
            .status(),
        200
    );
    set(
        &mut client,
        &format!("<block xmlns='urn:xmpp:blocking'><item jid='{ROMEO}'/></block>"),
    )
    .await;
    let blocked = proxy
        .ask(&SipText::message("juliet", "hello"))
        .await
        .status();
    assert_eq!([unknown, stranger, blocked], [404; 3]);
}

#[tokio::test]
async fn only_accounts_may_use_the_gateway() {
    let (_server, mut proxy, mut client) = start("", "").await;
    let info = "<iq type='get' id='i' to='sip.example'><query xmlns='http://jabber.org/protocol/disco#info'/></iq>";
    client.send(info).await.unwrap();
    stanza_with(&mut client, &["category='gateway'"]).await;
    assert_eq!(
        client.ping(ROMEO).await.unwrap().attribute("type"),
        Some("error")
    );
    // A MUC room forwards an invitation from its own JID. A room is not an account, so the gateway must not relay it.
    client
        .send("<presence to='hall@conference.localhost/j'/>")
        .await
        .unwrap();
    let invite =
        format!("<x xmlns='http://jabber.org/protocol/muc#user'><invite to='{ROMEO}'/></x>");
    client
        .send(format!(
            "<message to='hall@conference.localhost'>{invite}</message>"
        ))
        .await
        .unwrap();
    client.ping("hall@conference.localhost/j").await.unwrap();
    client.tell(ROMEO, "from an account").await.unwrap();
    assert_eq!(proxy.accept("MESSAGE").await.body(), "from an account");
}

#[tokio::test]
async fn no_log_level_shows_message_bodies() {
    let (server, mut proxy, mut client) =
        start("", "[log]\nlevel = 'trace,rsipstack::transport=trace'").await;
    client.tell(ROMEO, "the secret word").await.unwrap();
    proxy.accept("MESSAGE").await;
    proxy
        .ask(&SipText::message("juliet", "the secret word"))
        .await;
    assert!(!server.log().contains("secret word"));
}

#[tokio::test]
async fn user_names_are_escaped_once_in_both_directions() {
    let mut proxy = ScriptedSipProxy::start().await;
    let mut options = proxy.options("", "");
    options.accounts.push("müller".to_owned());
    let server = Server::start(options).await.unwrap();
    let mut client = juliet(&server).await;
    let request = SipText::message("m%C3%BCller", "hello");
    assert_eq!(proxy.ask(&request).await.status(), 200);
    for (localpart, user) in [
        ("müller", "m%C3%BCller"),
        (r"a\20b\40c", "a%20b%40c"),
        ("*69#", "*69%23"),
        ("5%?", "5%25%3F"),
        ("+1555;npdi", "+1555;npdi"),
    ] {
        let (jid, uri) = (
            format!("{localpart}@sip.example"),
            format!("sip:{user}@sip.example"),
        );
        let message = format!("<message to='{jid}'><body>hello</body></message>");
        client.send(message).await.unwrap();
        let request = proxy.accept("MESSAGE").await;
        assert_eq!(request.0.split(' ').nth(1), Some(uri.as_str()));
        let reply = SipText::message("juliet", "hello").with("From", &format!("<{uri}>;tag=1"));
        assert_eq!(proxy.ask(&reply).await.status(), 200);
        stanza_with(&mut client, &[&format!("from='{jid}'")]).await;
    }
}

#[tokio::test]
async fn a_request_with_two_senders_or_methods_is_refused() {
    let (_server, mut proxy, _client) = start("", "").await;
    for (old, new) in [
        ("\r\nTo:", "\r\nFrom: <sip:tybalt@sip.example>;tag=1\r\nTo:"),
        ("\r\nTo:", "\r\nf: <sip:tybalt@sip.example>;tag=1\r\nTo:"),
        ("1 MESSAGE", "1 INVITE"),
    ] {
        let request = SipText::message("juliet", "hello").replace(old, new);
        assert_eq!(proxy.ask(&request).await.status(), 400, "{new}");
    }
}

#[tokio::test]
async fn an_invitation_or_a_call_bounces() {
    let (_server, _proxy, mut client) = start("", "").await;
    for child in [
        "<x xmlns='jabber:x:conference' jid='ball@conference.localhost'/>",
        "<propose xmlns='urn:xmpp:jingle-message:0' id='call'/>",
    ] {
        let message = format!("<message to='{ROMEO}' type='chat'>{child}</message>");
        client.send(message).await.unwrap();
        stanza_with(&mut client, &["<feature-not-implemented"]).await;
    }
}

#[tokio::test]
async fn messages_that_a_proxy_sends_without_waiting_stay_in_order() {
    let (_server, proxy, mut client) = start("", "").await;
    for number in 0..50 {
        let request = SipText::message("juliet", &format!("number {number}."));
        proxy.send(&request, proxy.gateway).await;
    }
    for number in 0..50 {
        let message = stanza_with(&mut client, &["<message"]).await;
        assert!(message.contains(&format!("number {number}.")), "{message}");
    }
}

#[tokio::test]
async fn the_resource_and_empty_bodies_are_not_sent() {
    let (_server, mut proxy, mut client) = start("", "").await;
    for children in [
        "<body/><active xmlns='http://jabber.org/protocol/chatstates'/>",
        "<body/><body xml:lang='it'>ciao</body>",
    ] {
        let message = format!("<message to='{ROMEO}' type='chat'>{children}</message>");
        client.send(message).await.unwrap();
    }
    let request = proxy.accept("MESSAGE").await;
    assert_eq!(request.body(), "ciao");
    assert!(
        request
            .header("From")
            .starts_with("<sip:juliet@localhost>;tag=")
    );
}
