//! XEP-0163: published items, and their conversion for legacy clients.

use rookery_extension::{FeatureAction, SenderRelationToAccount};
use rookery_stanza::{Condition, StoredMessageId};
use rookery_xml::Element;

use crate::fixture::TestHost;

const IMAGE: &str = "iVBORw0KGgo=";
/// The SHA-1 of the image.
const HASH: &str = "4caece539b039b16e16206ea2478f8c5ffb2ca05";

fn text(element: &Element) -> String {
    String::from_utf8(element.to_bytes("").to_vec()).unwrap()
}

fn publish(fixture: &TestHost, node: &str, id: &str, payload: &str) {
    let request = format!(
        "<pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='{node}'>\
         <item id='{id}'>{payload}</item></publish></pubsub>"
    );
    let answer = fixture.set_on_own(&request);
    assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
}

fn items(fixture: &TestHost, node: &str) -> String {
    let items = format!(
        "<pubsub xmlns='http://jabber.org/protocol/pubsub'><items node='{node}'/></pubsub>"
    );
    text(&fixture.account_reply(&items, SenderRelationToAccount::Own))
}

#[test]
fn a_published_avatar_is_the_photo_of_the_vcard_xep0398() {
    let fixture = TestHost::new();
    let data = format!("<data xmlns='urn:xmpp:avatar:data'>{IMAGE}</data>");
    publish(&fixture, "urn:xmpp:avatar:data", HASH, &data);
    let metadata = format!(
        "<metadata xmlns='urn:xmpp:avatar:metadata'>\
         <info id='{HASH}' type='image/png' bytes='8'/></metadata>"
    );
    publish(&fixture, "urn:xmpp:avatar:metadata", HASH, &metadata);
    let vcard =
        text(&fixture.account_reply("<vCard xmlns='vcard-temp'/>", SenderRelationToAccount::Own));
    assert!(
        vcard.contains(IMAGE) && vcard.contains("image/png"),
        "{vcard}"
    );
    // XEP-0153 §4.1: presence carries the avatar's hash.
    let (_, presence) = fixture.outbound("<presence/>");
    let update = presence.child("x", "vcard-temp:x:update").unwrap().unwrap();
    assert_eq!(
        update.child("photo", "vcard-temp:x:update").unwrap().text(),
        HASH
    );
}

#[test]
fn a_photo_that_comes_with_a_vcard_is_published_xep0398() {
    let fixture = TestHost::new();
    let vcard = format!(
        "<vCard xmlns='vcard-temp'><FN>Juliet</FN>\
         <PHOTO><TYPE>image/png</TYPE><BINVAL>{IMAGE}</BINVAL></PHOTO></vCard>"
    );
    assert_eq!(fixture.set_on_own(&vcard), Some(Ok(None)));
    assert!(items(&fixture, "urn:xmpp:avatar:metadata").contains(HASH));
    assert!(items(&fixture, "urn:xmpp:avatar:data").contains(IMAGE));
    // XEP-0292: the other fields are published as vCard4.
    assert!(items(&fixture, "urn:xmpp:vcard4").contains("Juliet"));
}

#[test]
fn bookmarks_are_the_same_for_old_and_new_clients_xep0402_s5() {
    let fixture = TestHost::new();
    let private = |rooms: &str| {
        format!(
            "<query xmlns='jabber:iq:private'><storage xmlns='storage:bookmarks'>{rooms}\
             </storage></query>"
        )
    };
    let play = "<conference jid='play@conference.montague.lit' autojoin='true'><nick>JC</nick>\
        </conference>";
    assert_eq!(fixture.set_on_own(&private(play)), Some(Ok(None)));
    let newer = items(&fixture, "urn:xmpp:bookmarks:1");
    assert!(
        newer.contains("id='play@conference.montague.lit'"),
        "{newer}"
    );
    assert!(newer.contains("<nick>JC</nick>"), "{newer}");

    let ball = "<conference xmlns='urn:xmpp:bookmarks:1' name='The Ball'/>";
    publish(
        &fixture,
        "urn:xmpp:bookmarks:1",
        "ball@conference.montague.lit",
        ball,
    );
    let older = text(&fixture.account_reply(&private(""), SenderRelationToAccount::Own));
    for room in ["play@conference.montague.lit", "The Ball"] {
        assert!(older.contains(room), "{older}");
    }
    // Bookmarks are private: even a presence subscriber may not read the PEP node.
    let ask = "<pubsub xmlns='http://jabber.org/protocol/pubsub'>\
        <items node='urn:xmpp:bookmarks:1'/></pubsub>";
    let refused = fixture
        .get_on_account(ask, SenderRelationToAccount::Subscriber)
        .unwrap();
    assert_eq!(refused.unwrap_err().condition, Condition::NotAllowed);

    assert_eq!(fixture.set_on_own(&private("")), Some(Ok(None)));
    assert!(!items(&fixture, "urn:xmpp:bookmarks:1").contains("<item "));
}

#[test]
fn a_muted_chat_sends_no_push_notification_xep0492() {
    let fixture = TestHost::new();
    let enable = "<enable xmlns='urn:xmpp:push:0' jid='push.example.net' node='n1'/>";
    assert_eq!(fixture.set_on_own(enable), Some(Ok(None)));
    let calls = || {
        fixture.waits(
            "<message from='romeo@montague.lit/orchard' to='juliet@montague.lit' type='chat'>\
             <body>Wherefore art thou?</body></message>",
            1,
        );
        let orders = fixture.orders().into_iter();
        orders
            .filter(|order| matches!(order, FeatureAction::Send(_)))
            .count()
    };
    assert_eq!(calls(), 1);
    for (setting, expected) in [("never", 0), ("always", 1)] {
        let chat = format!(
            "<conference xmlns='urn:xmpp:bookmarks:1'><extensions>\
             <notify xmlns='urn:xmpp:notification-settings:1'><{setting}/></notify>\
             </extensions></conference>"
        );
        publish(
            &fixture,
            "urn:xmpp:bookmarks:1",
            "romeo@montague.lit",
            &chat,
        );
        fixture.orders();
        assert_eq!(calls(), expected, "{setting}");
        fixture.reload();
        assert_eq!(calls(), expected, "{setting}, read from the store");
    }
    // Removing the bookmarks unmutes their chats.
    let mute = "<conference xmlns='urn:xmpp:bookmarks:1'><extensions>\
        <notify xmlns='urn:xmpp:notification-settings:1'><never/></notify></extensions></conference>";
    publish(&fixture, "urn:xmpp:bookmarks:1", "romeo@montague.lit", mute);
    let delete = "<pubsub xmlns='http://jabber.org/protocol/pubsub#owner'>\
        <delete node='urn:xmpp:bookmarks:1'/></pubsub>";
    assert_eq!(fixture.set_on_own(delete), Some(Ok(None)));
    fixture.orders();
    assert_eq!(calls(), 1);
    fixture.reload();
    assert_eq!(calls(), 1, "read from the store");
}

#[test]
fn a_published_displayed_marker_is_reported_to_the_home_xep0490() {
    let fixture = TestHost::new();
    let row = StoredMessageId::from_halves(1, 2);
    let shown = format!(
        "<displayed xmlns='urn:xmpp:mds:displayed:0'>\
         <stanza-id xmlns='urn:xmpp:sid:0' by='juliet@montague.lit' id='{row}'/></displayed>"
    );
    publish(
        &fixture,
        "urn:xmpp:mds:displayed:0",
        "romeo@montague.lit",
        &shown,
    );
    let told = fixture.orders().into_iter().find_map(|order| match order {
        FeatureAction::Displayed(chat, row) => Some((chat.to_string(), row)),
        _ => None,
    });
    assert_eq!(told, Some(("romeo@montague.lit".to_owned(), row)));
}

#[test]
fn omemo_bundles_are_published_even_if_the_quota_is_exhausted() {
    let mut config = crate::FeaturesConfig {
        bytes_per_account: 10_000,
        ..crate::FeaturesConfig::default()
    };
    config.personal_eventing.max_nodes = 1;
    let fixture = TestHost::with_config(&config);
    let payload = |bytes| format!("<a xmlns='urn:example'>{}</a>", "x".repeat(bytes));
    publish(&fixture, "blog", "1", &payload(9000));
    for node in [
        "eu.siacs.conversations.axolotl.bundles:1",
        "urn:xmpp:omemo:2:bundles",
    ] {
        publish(&fixture, node, "1", &payload(12_000));
    }
    for node in ["blog", "another"] {
        let request = format!(
            "<pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='{node}'><item>{}</item></publish></pubsub>",
            payload(9500)
        );
        assert!(fixture.set_on_own(&request).unwrap().is_err(), "{node}");
    }
}

#[test]
fn an_oversized_vcard_is_accepted_if_its_photo_is_the_current_avatar_xep0398() {
    use base64::Engine as _;
    use sha1::Digest as _;
    let fixture = TestHost::new();
    let image = vec![7; 110_000];
    let hash = data_encoding::HEXLOWER.encode(&sha1::Sha1::digest(&image));
    let image = base64::engine::general_purpose::STANDARD.encode(image);
    let data = format!("<data xmlns='urn:xmpp:avatar:data'>{image}</data>");
    publish(&fixture, "urn:xmpp:avatar:data", &hash, &data);
    let metadata = format!(
        "<metadata xmlns='urn:xmpp:avatar:metadata'><info id='{hash}' type='image/png'/></metadata>"
    );
    publish(&fixture, "urn:xmpp:avatar:metadata", &hash, &metadata);
    let read = || {
        text(&fixture.account_reply("<vCard xmlns='vcard-temp'/>", SenderRelationToAccount::Own))
    };
    let edited = read().replace("<PHOTO>", "<NICKNAME>Jule</NICKNAME><PHOTO>");
    assert_eq!(fixture.set_on_own(&edited), Some(Ok(None)));
    assert_eq!(read(), edited);
    let another_photo = edited.replacen("BwcH", "CAgI", 1);
    assert!(fixture.set_on_own(&another_photo).unwrap().is_err());
}
