//! XEP-0163: published items, and their conversion for legacy clients.

use rookery_extension::{Order, Relation};
use rookery_stanza::{Condition, RowId};
use rookery_xml::Element;

use crate::fixture::Scene;

const IMAGE: &str = "iVBORw0KGgo=";
/// The SHA-1 of the image.
const HASH: &str = "4caece539b039b16e16206ea2478f8c5ffb2ca05";

fn text(element: &Element) -> String {
    String::from_utf8(element.to_bytes("").to_vec()).unwrap()
}

fn publish(scene: &Scene, node: &str, id: &str, payload: &str) {
    let request = format!(
        "<pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='{node}'>\
         <item id='{id}'>{payload}</item></publish></pubsub>"
    );
    let answer = scene.tell_own_account(&request);
    assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
}

fn items(scene: &Scene, node: &str) -> String {
    let items = format!(
        "<pubsub xmlns='http://jabber.org/protocol/pubsub'><items node='{node}'/></pubsub>"
    );
    text(&scene.account_says(&items, Relation::Own))
}

#[test]
fn a_published_avatar_is_the_photo_of_the_vcard_xep0398() {
    let scene = Scene::new();
    let data = format!("<data xmlns='urn:xmpp:avatar:data'>{IMAGE}</data>");
    publish(&scene, "urn:xmpp:avatar:data", HASH, &data);
    let metadata = format!(
        "<metadata xmlns='urn:xmpp:avatar:metadata'>\
         <info id='{HASH}' type='image/png' bytes='8'/></metadata>"
    );
    publish(&scene, "urn:xmpp:avatar:metadata", HASH, &metadata);
    let vcard = text(&scene.account_says("<vCard xmlns='vcard-temp'/>", Relation::Own));
    assert!(
        vcard.contains(IMAGE) && vcard.contains("image/png"),
        "{vcard}"
    );
    // XEP-0153 §4.1: presence has its hash.
    let (_, presence) = scene.outbound("<presence/>");
    let update = presence.child("x", "vcard-temp:x:update").unwrap().unwrap();
    assert_eq!(
        update.child("photo", "vcard-temp:x:update").unwrap().text(),
        HASH
    );
}

#[test]
fn a_photo_that_comes_with_a_vcard_is_published_xep0398() {
    let scene = Scene::new();
    let vcard = format!(
        "<vCard xmlns='vcard-temp'><FN>Juliet</FN>\
         <PHOTO><TYPE>image/png</TYPE><BINVAL>{IMAGE}</BINVAL></PHOTO></vCard>"
    );
    assert_eq!(scene.tell_own_account(&vcard), Some(Ok(None)));
    assert!(items(&scene, "urn:xmpp:avatar:metadata").contains(HASH));
    assert!(items(&scene, "urn:xmpp:avatar:data").contains(IMAGE));
    // XEP-0292: the rest is there, too.
    assert!(items(&scene, "urn:xmpp:vcard4").contains("Juliet"));
}

#[test]
fn bookmarks_are_the_same_for_old_and_new_clients_xep0402_s5() {
    let scene = Scene::new();
    let private = |rooms: &str| {
        format!(
            "<query xmlns='jabber:iq:private'><storage xmlns='storage:bookmarks'>{rooms}\
             </storage></query>"
        )
    };
    let play = "<conference jid='play@conference.montague.lit' autojoin='true'><nick>JC</nick>\
        </conference>";
    assert_eq!(scene.tell_own_account(&private(play)), Some(Ok(None)));
    let newer = items(&scene, "urn:xmpp:bookmarks:1");
    assert!(
        newer.contains("id='play@conference.montague.lit'"),
        "{newer}"
    );
    assert!(newer.contains("<nick>JC</nick>"), "{newer}");

    let ball = "<conference xmlns='urn:xmpp:bookmarks:1' name='The Ball'/>";
    publish(
        &scene,
        "urn:xmpp:bookmarks:1",
        "ball@conference.montague.lit",
        ball,
    );
    let older = text(&scene.account_says(&private(""), Relation::Own));
    for room in ["play@conference.montague.lit", "The Ball"] {
        assert!(older.contains(room), "{older}");
    }
    // Other users can read neither.
    let ask = "<pubsub xmlns='http://jabber.org/protocol/pubsub'>\
        <items node='urn:xmpp:bookmarks:1'/></pubsub>";
    let refused = scene.ask_account(ask, Relation::Subscriber).unwrap();
    assert_eq!(refused.unwrap_err().condition, Condition::NotAllowed);

    assert_eq!(scene.tell_own_account(&private("")), Some(Ok(None)));
    assert!(!items(&scene, "urn:xmpp:bookmarks:1").contains("<item "));
}

#[test]
fn a_muted_chat_wakes_no_phone_xep0492() {
    let scene = Scene::new();
    let enable = "<enable xmlns='urn:xmpp:push:0' jid='push.example.net' node='n1'/>";
    assert_eq!(scene.tell_own_account(enable), Some(Ok(None)));
    let calls = || {
        scene.waits(
            "<message from='romeo@montague.lit/orchard' to='juliet@montague.lit' type='chat'>\
             <body>Wherefore art thou?</body></message>",
            1,
        );
        let orders = scene.orders().into_iter();
        orders
            .filter(|order| matches!(order, Order::Send(_)))
            .count()
    };
    assert_eq!(calls(), 1);
    for (setting, expected) in [("never", 0), ("always", 1)] {
        let chat = format!(
            "<conference xmlns='urn:xmpp:bookmarks:1'><extensions>\
             <notify xmlns='urn:xmpp:notification-settings:1'><{setting}/></notify>\
             </extensions></conference>"
        );
        publish(&scene, "urn:xmpp:bookmarks:1", "romeo@montague.lit", &chat);
        scene.orders();
        assert_eq!(calls(), expected, "{setting}");
        scene.load_again();
        assert_eq!(calls(), expected, "{setting}, read from the store");
    }
    // Removing the bookmarks unmutes their chats.
    let mute = "<conference xmlns='urn:xmpp:bookmarks:1'><extensions>\
        <notify xmlns='urn:xmpp:notification-settings:1'><never/></notify></extensions></conference>";
    publish(&scene, "urn:xmpp:bookmarks:1", "romeo@montague.lit", mute);
    let delete = "<pubsub xmlns='http://jabber.org/protocol/pubsub#owner'>\
        <delete node='urn:xmpp:bookmarks:1'/></pubsub>";
    assert_eq!(scene.tell_own_account(delete), Some(Ok(None)));
    scene.orders();
    assert_eq!(calls(), 1);
    scene.load_again();
    assert_eq!(calls(), 1, "read from the store");
}

#[test]
fn what_one_client_has_shown_is_told_to_the_home_xep0490() {
    let scene = Scene::new();
    let row = RowId::from_halves(1, 2);
    let shown = format!(
        "<displayed xmlns='urn:xmpp:mds:displayed:0'>\
         <stanza-id xmlns='urn:xmpp:sid:0' by='juliet@montague.lit' id='{row}'/></displayed>"
    );
    publish(
        &scene,
        "urn:xmpp:mds:displayed:0",
        "romeo@montague.lit",
        &shown,
    );
    let told = scene.orders().into_iter().find_map(|order| match order {
        Order::Displayed(chat, row) => Some((chat.to_string(), row)),
        _ => None,
    });
    assert_eq!(told, Some(("romeo@montague.lit".to_owned(), row)));
}

#[test]
fn keys_are_published_although_the_account_is_full() {
    let mut config = crate::Config {
        bytes_per_account: 10_000,
        ..crate::Config::default()
    };
    config.personal_eventing.max_nodes = 1;
    let scene = Scene::with_config(&config);
    let payload = |bytes| format!("<a xmlns='urn:example'>{}</a>", "x".repeat(bytes));
    publish(&scene, "blog", "1", &payload(9000));
    for node in [
        "eu.siacs.conversations.axolotl.bundles:1",
        "urn:xmpp:omemo:2:bundles",
    ] {
        publish(&scene, node, "1", &payload(12_000));
    }
    for node in ["blog", "another"] {
        let request = format!(
            "<pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='{node}'><item>{}</item></publish></pubsub>",
            payload(9500)
        );
        assert!(scene.tell_own_account(&request).unwrap().is_err(), "{node}");
    }
}

#[test]
fn a_vcard_is_taken_back_with_an_avatar_that_is_larger_than_its_limit_xep0398() {
    use base64::Engine as _;
    use sha1::Digest as _;
    let scene = Scene::new();
    let image = vec![7; 110_000];
    let hash = data_encoding::HEXLOWER.encode(&sha1::Sha1::digest(&image));
    let image = base64::engine::general_purpose::STANDARD.encode(image);
    let data = format!("<data xmlns='urn:xmpp:avatar:data'>{image}</data>");
    publish(&scene, "urn:xmpp:avatar:data", &hash, &data);
    let metadata = format!(
        "<metadata xmlns='urn:xmpp:avatar:metadata'><info id='{hash}' type='image/png'/></metadata>"
    );
    publish(&scene, "urn:xmpp:avatar:metadata", &hash, &metadata);
    let read = || text(&scene.account_says("<vCard xmlns='vcard-temp'/>", Relation::Own));
    let edited = read().replace("<PHOTO>", "<NICKNAME>Jule</NICKNAME><PHOTO>");
    assert_eq!(scene.tell_own_account(&edited), Some(Ok(None)));
    assert_eq!(read(), edited);
    let another_photo = edited.replacen("BwcH", "CAgI", 1);
    assert!(scene.tell_own_account(&another_photo).unwrap().is_err());
}
