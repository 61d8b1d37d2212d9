//! A client that sends many requests at once gets all answers at its own pace, whatever answers them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join;
use rookery_testkit::{Client, Cluster, Server, ServerOptions};
use rookery_xml::Element;

use crate::managed::{ResumeOutcome, SM, SmClient};
use crate::support::{available, with_accounts};

/// Their answers exceed the session's queue and the kernel's buffers together.
const REQUESTS: usize = 200;
const ANSWER_BYTES: usize = 80_000;

const ROOM: &str = "room@conference.localhost";
const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
/// A node whose items are usually short.
const NODE: &str = "urn:xmpp:omemo:2:bundles";
const VCARD: &str = "<vCard xmlns='vcard-temp'/>";
const ARCHIVE: &str = "<query xmlns='urn:xmpp:mam:2'/>";

fn options() -> ServerOptions {
    with_accounts(&["romeo", "juliet"])
}

fn iq(kind: &str, id: &str, to: &str, payload: &str) -> String {
    format!("<iq type='{kind}' id='{id}' to='{to}'>{payload}</iq>")
}

fn requests(count: usize, kind: &str, to: &str, payload: &str) -> String {
    (0..count)
        .map(|id| iq(kind, &id.to_string(), to, payload))
        .collect()
}

async fn set(client: &mut Client, to: &str, payload: &str) {
    let answer = client
        .ask("set", iq("set", "set", to, payload))
        .await
        .unwrap();
    assert_eq!(answer.attribute("type"), Some("result"), "{answer:?}");
}

fn large_vcard() -> String {
    format!(
        "<vCard xmlns='vcard-temp'><DESC>{}</DESC></vCard>",
        "x".repeat(ANSWER_BYTES)
    )
}

/// Logs Romeo in, and stores a large vCard for him.
async fn romeo(server: &Server) -> Client {
    let mut romeo = server.log_in("romeo", "here").await.unwrap();
    set(&mut romeo, "romeo@localhost", &large_vcard()).await;
    romeo
}

/// Stores a large item or message in each further place that has one.
async fn fill(server: &Server, romeo: &mut Client) {
    let text = "x".repeat(ANSWER_BYTES);
    let open = format!(
        "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'><value>{PUBSUB}#publish-options</value></field>\
         <field var='pubsub#access_model'><value>open</value></field></x>"
    );
    let publish = format!(
        "<pubsub xmlns='{PUBSUB}'><publish node='{NODE}'><item><x xmlns='urn:x'>{text}</x></item></publish>\
         <publish-options>{open}</publish-options></pubsub>"
    );
    set(romeo, "romeo@localhost", &publish).await;
    let enter = format!(
        "<presence to='{ROOM}/romeo'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
    );
    romeo.send(enter).await.unwrap();
    let unlock = "<query xmlns='http://jabber.org/protocol/muc#owner'><x xmlns='jabber:x:data' type='submit'/></query>";
    set(romeo, ROOM, unlock).await;
    set(romeo, ROOM, &large_vcard()).await;
    let mut juliet = available(server, "juliet", 0).await;
    romeo.tell("juliet@localhost", &text).await.unwrap();
    juliet.hear().await.unwrap();
    set(&mut juliet, "juliet@localhost", &large_vcard()).await;
    juliet.log_out().await.unwrap();
}

async fn juliet(server: &Server, has_acks: bool) -> SmClient {
    let (trust, mut client) = (
        server.trust(&[]).unwrap(),
        Client::connect_narrow(server.c2s, 64 * 1024).await.unwrap(),
    );
    client
        .secure_and_bind(&trust, "juliet", "localhost", Server::PASSWORD, "")
        .await
        .unwrap();
    if has_acks {
        return SmClient::enable(client).await.unwrap();
    }
    SmClient {
        client,
        id: String::new(),
        received: 0,
    }
}

/// Sends the requests, and gives the server the time to overflow the queue.
async fn send_and_pause(client: &mut SmClient, requests: String) {
    client.client.send(requests).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
}

/// The next IQ. Acknowledges only on request.
async fn next_iq(client: &mut SmClient) -> Element {
    loop {
        let element = client.next().await.unwrap();
        assert_ne!(element.name(), "error", "{element:?}");
        if element.is("r", SM) {
            client.acknowledge().await.unwrap();
        } else if element.name() == "iq" {
            return element;
        }
    }
}

/// Reads results until `answered` has `count` ids, none of which may come twice.
async fn read(client: &mut SmClient, answered: &mut BTreeSet<String>, count: usize) {
    while answered.len() < count {
        let answer = next_iq(client).await;
        assert_eq!(answer.attribute("type"), Some("result"), "{answer:?}");
        assert!(answered.insert(answer.attribute("id").unwrap().to_owned()));
    }
}

async fn answer_requests(romeo: &mut Client, count: usize) {
    for expected in 0..count {
        let request = romeo
            .until(|it| it.attribute("type") == Some("get"))
            .await
            .unwrap();
        let (id, from) = (expected.to_string(), request.attribute("from").unwrap());
        assert_eq!(request.attribute("id"), Some(&*id));
        romeo
            .send(iq("result", &id, from, &large_vcard()))
            .await
            .unwrap();
    }
}

async fn assert_all_answers_arrive(of_romeo: &Server, of_juliet: &Server) {
    let mut romeo = romeo(of_romeo).await;
    fill(of_juliet, &mut romeo).await;
    let items = format!("<pubsub xmlns='{PUBSUB}'><items node='{NODE}'/></pubsub>");
    for has_acks in [true, false] {
        for (kind, to, payload) in [
            ("get", "romeo@localhost", VCARD),
            ("get", "juliet@localhost", VCARD),
            ("get", "romeo@localhost", &items),
            ("get", ROOM, VCARD),
            ("set", "juliet@localhost", ARCHIVE),
            ("get", "romeo@localhost/here", VCARD),
        ] {
            let mut juliet = juliet(of_juliet, has_acks).await;
            let ask = async {
                send_and_pause(&mut juliet, requests(REQUESTS, kind, to, payload)).await;
                read(&mut juliet, &mut BTreeSet::new(), REQUESTS).await;
            };
            let for_romeo = if to.contains('/') { REQUESTS } else { 0 };
            join(ask, answer_requests(&mut romeo, for_romeo)).await;
        }
    }
    let waits = "rookery_rate_limited_total{limiter=\"open_requests\"}";
    assert!(of_juliet.metric(waits).await.unwrap() >= Some(12.0));
}

#[tokio::test]
async fn all_answers_arrive_whatever_answers_them() {
    let server = Server::start(options()).await.unwrap();
    assert_all_answers_arrive(&server, &server).await;
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn all_answers_arrive_from_another_node() {
    let cluster = Cluster::start(2, options()).await.unwrap();
    assert_all_answers_arrive(&cluster.nodes[0], &cluster.nodes[1]).await;
}

/// Resumes Juliet's stream, and sends again the requests that the server has not counted (XEP-0198 §5).
async fn resume(server: &Server, juliet: SmClient, sent: &[String]) -> SmClient {
    let (state, trust) = (juliet.resume_state(), server.trust(&[]).unwrap());
    juliet.client.abort();
    let outcome = SmClient::resume(server, &trust, "juliet", state).await;
    let ResumeOutcome::Resumed(mut juliet, handled) = outcome.unwrap() else {
        panic!("the session has ended");
    };
    let rest = sent[usize::try_from(handled).unwrap()..].concat();
    juliet.client.send(rest).await.unwrap();
    juliet
}

#[tokio::test]
async fn a_long_download_continues_after_a_resumption_and_a_restart_xep_0198_s5() {
    let mut server = Server::start(options()).await.unwrap();
    let mut romeo = romeo(&server).await;
    let mut juliet = juliet(&server, true).await;
    let ask = |id: usize| iq("get", &id.to_string(), "romeo@localhost", VCARD);
    let mut sent: Vec<_> = (0..1200).map(ask).collect();
    sent.push("<message type='chat' to='romeo@localhost/here'><body>hi</body></message>".into());
    send_and_pause(&mut juliet, sent.concat()).await;
    romeo.hear().await.unwrap();
    romeo.log_out().await.unwrap();
    let mut answered = BTreeSet::new();
    read(&mut juliet, &mut answered, 100).await;
    juliet = resume(&server, juliet, &sent).await;
    read(&mut juliet, &mut answered, 200).await;
    server.terminate().await.unwrap();
    server.restart().await.unwrap();
    juliet = resume(&server, juliet, &sent).await;
    read(&mut juliet, &mut answered, 1200).await;
}

#[tokio::test]
async fn late_answers_beyond_the_queue_become_errors_and_the_client_stays() {
    let server = Server::start(options()).await.unwrap();
    let mut romeo = romeo(&server).await;
    let mut juliet = juliet(&server, true).await;
    let asked = requests(REQUESTS, "get", "romeo@localhost/here", VCARD);
    juliet.client.send(asked).await.unwrap();
    juliet
        .client
        .tell("romeo@localhost/here", "wake up")
        .await
        .unwrap();
    let mut answers = String::new();
    for id in 0..REQUESTS {
        let request = romeo.element().await.unwrap();
        answers += &iq(
            "result",
            &id.to_string(),
            request.attribute("from").unwrap(),
            &large_vcard(),
        );
    }
    romeo.send(answers).await.unwrap();
    let mut errors = 0;
    for id in 0..REQUESTS {
        let answer = next_iq(&mut juliet).await;
        assert_eq!(answer.attribute("id"), Some(&*id.to_string()));
        errors += u32::from(answer.attribute("type") == Some("error"));
    }
    let replaced = "rookery_rate_limited_total{limiter=\"large_results\"}";
    assert_eq!(server.metric(replaced).await.unwrap(), Some(errors.into()));
    assert!(errors > 0);
    send_and_pause(&mut juliet, requests(1, "get", "romeo@localhost", VCARD)).await;
    read(&mut juliet, &mut BTreeSet::new(), 1).await;
}

#[tokio::test]
async fn a_recipient_that_never_answers_holds_up_no_other_stanza() {
    let server = Server::start(options()).await.unwrap();
    let mut romeo = romeo(&server).await;
    let mut juliet = juliet(&server, true).await;
    let unanswered = requests(1200, "get", "romeo@localhost/here", VCARD);
    let others = iq("get", "card", "romeo@localhost", VCARD)
        + &iq("get", "ping", "localhost", "<ping xmlns='urn:xmpp:ping'/>");
    juliet.client.send(unanswered + &others).await.unwrap();
    juliet
        .client
        .tell("romeo@localhost/here", "wake up")
        .await
        .unwrap();
    read(&mut juliet, &mut BTreeSet::new(), 2).await;
    for expected in 0..1200 {
        let request = romeo.element().await.unwrap();
        assert_eq!(request.attribute("id"), Some(&*expected.to_string()));
    }
    romeo.hear().await.unwrap();
}
