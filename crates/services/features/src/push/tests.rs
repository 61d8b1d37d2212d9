//! XEP-0357: enabling services, and the contents of notifications.

use rookery_extension::{FeatureAction, SenderRelationToAccount};
use rookery_stanza::{Condition, Jid, Stanza, StanzaError, StanzaErrorType};
use rookery_xml::Element;

use crate::FeaturesConfig;
use crate::fixture::TestHost;

const ENABLE: &str = "<enable xmlns='urn:xmpp:push:0' jid='push.example.net' node='n1'/>";
const DISABLE: &str = "<disable xmlns='urn:xmpp:push:0' jid='push.example.net'/>";
const MESSAGE: &str = "<message from='romeo@montague.lit/orchard' to='juliet@montague.lit' type='chat'>\
    <body>Wherefore art thou?</body></message>";

fn service() -> Jid {
    Jid::parse("push.example.net").unwrap()
}

/// Takes the notifications sent since the last call.
fn sent(fixture: &TestHost) -> Vec<Stanza> {
    let sent = |order| match order {
        FeatureAction::Send(stanza) => Some(stanza),
        _ => None,
    };
    fixture.orders().into_iter().filter_map(sent).collect()
}

/// Simulates an offline message, and returns the pubsub node of each push notification that it triggers.
fn pushed_nodes(fixture: &TestHost) -> Vec<String> {
    fixture.waits(MESSAGE, 1);
    let node = |stanza: Stanza| {
        let pubsub = stanza.children().unwrap().remove(0);
        let publish = pubsub.children().next().unwrap();
        publish.attribute("node").unwrap_or_default().to_owned()
    };
    sent(fixture).into_iter().map(node).collect()
}

fn submit(fixture: &TestHost, payload: &str) -> Option<Result<Option<Element>, Condition>> {
    let got = fixture.set_on_own(payload);
    got.map(|answer| answer.map_err(|error| error.condition))
}

#[test]
fn account_announces_push_and_the_host_does_not_by_s4_1() {
    let fixture = TestHost::new();
    assert!(fixture.account_announces("urn:xmpp:push:0"));
    assert!(!fixture.host_announces("urn:xmpp:push:0"));
}

#[test]
fn an_undelivered_message_is_published_to_the_push_node_by_s7() {
    let fixture = TestHost::new();
    assert_eq!(submit(&fixture, ENABLE), Some(Ok(None)));
    fixture.waits(MESSAGE, 3);
    let published = sent(&fixture);
    let mut written = Vec::new();
    published[0].write(&mut written);
    let written = String::from_utf8(written).unwrap();
    let id = published[0].id.as_deref().unwrap();
    assert_eq!(
        written,
        format!(
            "<iq from='juliet@montague.lit' to='push.example.net' id='{id}' type='set'>\
             <pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='n1'><item>\
             <notification xmlns='urn:xmpp:push:0'><x xmlns='jabber:x:data' type='submit'>\
             <field var='FORM_TYPE' type='hidden'><value>urn:xmpp:push:summary</value></field>\
             <field var='message-count'><value>3</value></field></x></notification>\
             </item></publish></pubsub></iq>"
        )
    );
    assert_eq!(published.len(), 1);
}

#[test]
fn the_latest_publish_options_are_sent_by_s5() {
    let fixture = TestHost::new();
    let enable = |secret: &str| {
        format!(
            "<enable xmlns='urn:xmpp:push:0' jid='push.example.net' node='n1'>\
             <x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'>\
             <value>http://jabber.org/protocol/pubsub#publish-options</value></field>\
             <field var='secret'><value>{secret}</value></field></x></enable>"
        )
    };
    assert_eq!(submit(&fixture, &enable("first")), Some(Ok(None)));
    assert_eq!(submit(&fixture, &enable("second")), Some(Ok(None)));
    fixture.reload();
    fixture.waits(MESSAGE, 1);
    let published = sent(&fixture);
    assert_eq!(published.len(), 1);
    let mut written = Vec::new();
    published[0].write(&mut written);
    let written = String::from_utf8(written).unwrap();
    assert!(written.contains("<publish-options><x xmlns='jabber:x:data'"));
    assert!(written.contains("<value>second</value>") && !written.contains("first"));
}

#[test]
fn disable_removes_one_node_or_all_nodes_of_a_service_by_s6() {
    let fixture = TestHost::new();
    submit(&fixture, ENABLE);
    submit(&fixture, &ENABLE.replace("n1", "n2"));
    submit(&fixture, &ENABLE.replace("n1", "n3"));
    assert_eq!(pushed_nodes(&fixture), ["n1", "n2", "n3"]);
    let one = DISABLE.replace("/>", " node='n2'/>");
    assert_eq!(submit(&fixture, &one), Some(Ok(None)));
    assert_eq!(submit(&fixture, &one), Some(Ok(None)), "it is no error");
    assert_eq!(pushed_nodes(&fixture), ["n1", "n3"]);
    submit(&fixture, DISABLE);
    assert!(pushed_nodes(&fixture).is_empty());
    fixture.reload();
    assert!(pushed_nodes(&fixture).is_empty());
}

#[test]
fn invalid_enable_requests_get_their_error_conditions() {
    let fixture = TestHost::new();
    let enable = "<enable xmlns='urn:xmpp:push:0'/>";
    assert_eq!(submit(&fixture, enable), Some(Err(Condition::BadRequest)));
    let malformed = ENABLE.replace("push.example.net", "@");
    assert_eq!(
        submit(&fixture, &malformed),
        Some(Err(Condition::JidMalformed))
    );
    let form = ENABLE.replace("/>", "><x xmlns='jabber:x:data' type='submit'/></enable>");
    assert_eq!(submit(&fixture, &form), Some(Ok(None)));
    let form = form.replace("submit", "form");
    assert_eq!(submit(&fixture, &form), Some(Err(Condition::BadRequest)));
    let long = ENABLE.replace("n1", &"n".repeat(5000));
    assert_eq!(submit(&fixture, &long), Some(Err(Condition::NotAcceptable)));
    assert_eq!(
        fixture.set_on_account(ENABLE, SenderRelationToAccount::Stranger),
        None
    );
}

#[test]
fn an_error_disables_the_node_unless_it_is_temporary_by_s7_1() {
    let fixture = TestHost::new();
    submit(&fixture, ENABLE);
    submit(&fixture, &ENABLE.replace("n1", "n2"));
    fixture.waits(MESSAGE, 1);
    let ids: Vec<_> = sent(&fixture)
        .into_iter()
        .map(|it| it.id.unwrap())
        .collect();
    let busy = StanzaError::new(Condition::ServiceUnavailable).with_type(StanzaErrorType::Wait);
    let gone = StanzaError::new(Condition::ItemNotFound);
    fixture.answered_from_outside(&service(), &ids[0], Err(&busy));
    let stranger = Jid::parse("push.example.org").unwrap();
    fixture.answered_from_outside(&stranger, &ids[1], Err(&gone));
    assert_eq!(pushed_nodes(&fixture), ["n1", "n2"]);
    fixture.answered_from_outside(&service(), &ids[1], Err(&gone));
    assert_eq!(pushed_nodes(&fixture), ["n1"]);
    fixture.reload();
    assert_eq!(pushed_nodes(&fixture), ["n1"], "persisted");
    let text = fixture.metrics.render();
    for line in [
        "rookery_push_notifications_total{outcome=\"deferred\"} 1\n",
        "rookery_push_notifications_total{outcome=\"disabled\"} 1\n",
    ] {
        assert!(text.contains(line), "{line} is not in {text}");
    }
}

#[test]
fn an_unreachable_service_stays_enabled_by_s7_1() {
    let fixture = TestHost::new();
    submit(&fixture, ENABLE);
    for condition in [
        Condition::RemoteServerNotFound,
        Condition::RemoteServerTimeout,
        Condition::ServiceUnavailable,
        Condition::InternalServerError,
        Condition::BadRequest,
    ] {
        fixture.waits(MESSAGE, 1);
        let id = sent(&fixture).remove(0).id.unwrap();
        let error = StanzaError::new(condition).with_type(StanzaErrorType::Cancel);
        fixture.answered_from_outside(&service(), &id, Err(&error));
        assert_eq!(pushed_nodes(&fixture), ["n1"], "{condition:?}");
    }
}

#[test]
fn sender_and_body_are_included_if_configured_by_s9() {
    let mut config = FeaturesConfig::default();
    (config.push.include_sender, config.push.include_body) = (true, true);
    let fixture = TestHost::with_config(&config);
    submit(&fixture, ENABLE);
    let written = |message: &str| {
        fixture.waits(message, 1);
        let mut written = Vec::new();
        sent(&fixture)[0].write(&mut written);
        String::from_utf8(written).unwrap()
    };
    let plain = written(MESSAGE);
    assert!(plain.contains("<value>romeo@montague.lit/orchard</value>"));
    assert!(plain.contains("<value>Wherefore art thou?</value>"));
    let secret = MESSAGE.replace("</body>", "</body><encrypted xmlns='urn:xmpp:omemo:2'/>");
    assert!(!written(&secret).contains("Wherefore"));
}

#[test]
fn a_device_keeps_its_resource_after_a_restart() {
    let fixture = TestHost::new();
    submit(&fixture, ENABLE);
    fixture.reload();
    assert_eq!(fixture.device_resources(), ["balcony"]);
}

#[test]
fn the_placeholder_replaces_a_withheld_body() {
    let mut config = FeaturesConfig::default();
    config.push.placeholder_body = "New message".to_owned();
    let fixture = TestHost::with_config(&config);
    submit(&fixture, ENABLE);
    fixture.waits(MESSAGE, 1);
    let written = String::from_utf8(sent(&fixture)[0].payload().to_vec()).unwrap();
    assert!(written.contains("<value>New message</value>") && !written.contains("Wherefore"));
}

#[test]
fn the_newest_registration_replaces_another_at_the_limit() {
    let fixture = TestHost::new();
    for node in (0..20).rev() {
        let enable = ENABLE.replace("n1", &node.to_string());
        assert_eq!(submit(&fixture, &enable), Some(Ok(None)));
    }
    fixture.reload();
    let nodes = pushed_nodes(&fixture);
    assert!(nodes.len() == 16 && nodes.contains(&"0".to_owned()));
}
