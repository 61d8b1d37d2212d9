//! Stored records must stay readable: these bytes were written by the first version of each format.

use rookery_stanza::{BareJid, Jid};
use rookery_storage::record::VersionedRecord;
use rookery_xml::Element;

use crate::affiliation::PubsubAffiliation;
use crate::node::PubsubNode;
use crate::store::{ItemIndexEntry, PubsubItemIndex};
use crate::subscription::PubsubSubscription;
use crate::{PubsubItem, PubsubServiceKind};

fn juliet() -> BareJid {
    BareJid::parse("juliet@capulet.lit").unwrap()
}

fn item() -> PubsubItem {
    PubsubItem {
        id: "current".into(),
        payload: Some(
            Element::parse_str("<tune xmlns='http://jabber.org/protocol/tune'/>").unwrap(),
        ),
        publisher: juliet(),
        published: 1_700_000_000_000,
    }
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

fn assert_golden<T: VersionedRecord + PartialEq + std::fmt::Debug>(value: &T, written: &str) {
    assert_eq!(hex(&value.to_record()), written);
    let bytes = data_encoding::HEXLOWER.decode(written.as_bytes()).unwrap();
    assert_eq!(&T::from_record(&bytes).unwrap(), value);
}

#[test]
fn items_are_read_as_version_1_wrote_them() {
    assert_golden(
        &item(),
        "080112570a0763757272656e741080d095ffbc311a126a756c69657440636170756c65742e6c69742231\
         0a2f3c74756e6520786d6c6e733d27687474703a2f2f6a61626265722e6f72672f70726f746f636f6c2f\
         74756e65272f3e",
    );
}

#[test]
fn indexes_are_read_as_version_1_wrote_them() {
    let entry = |id: &str, published| ItemIndexEntry {
        id: id.into(),
        published,
        publisher: juliet(),
    };
    let entries = vec![entry("a", 1), entry("b", 2)];
    assert_golden(
        &PubsubItemIndex { entries },
        "080112360a190a016110011a126a756c69657440636170756c65742e6c69740a190a016210021a126a75\
         6c69657440636170756c65742e6c6974",
    );
}

#[test]
fn nodes_are_read_as_version_1_wrote_them() {
    let mut node = PubsubNode::new(PubsubServiceKind::Shared, juliet(), 1_700_000_000_000);
    node.configuration
        .set_stored("access_model", vec!["authorize".into()]);
    let romeo = BareJid::parse("romeo@montague.lit").unwrap();
    node.affiliations.push((romeo, PubsubAffiliation::Member));
    for (jid, pending) in [
        ("nurse@capulet.lit/kitchen", false),
        ("tybalt@capulet.lit", true),
    ] {
        let jid = Jid::parse(jid).unwrap();
        node.subscriptions.push(PubsubSubscription { jid, pending });
    }
    node.last = Some(item());
    assert_golden(
        &node,
        "08011294020a190a0c6163636573735f6d6f64656c1209617574686f72697a65121b0a126a756c696574\
         40636170756c65742e6c697412056f776e6572121c0a12726f6d656f406d6f6e74616775652e6c697412\
         066d656d6265721a270a196e7572736540636170756c65742e6c69742f6b69746368656e120a73756273\
         6372696265641a1d0a12747962616c7440636170756c65742e6c6974120770656e64696e6722570a0763\
         757272656e741080d095ffbc311a126a756c69657440636170756c65742e6c697422310a2f3c74756e65\
         20786d6c6e733d27687474703a2f2f6a61626265722e6f72672f70726f746f636f6c2f74756e65272f3e\
         2a126a756c69657440636170756c65742e6c69743080d095ffbc313801",
    );
}
