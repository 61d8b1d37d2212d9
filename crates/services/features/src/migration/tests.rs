//! What clients get from an imported account, and what its export holds.

use futures_util::FutureExt as _;
use rookery_extension::SenderRelationToAccount::{self, Own, Stranger};
use rookery_import_stream::{FormOption, Node, NodeItem, xml_text};
use rookery_pubsub::PUBSUB;
use rookery_stanza::payload::data_form::DataForm;
use rookery_storage::WriteFencingToken;
use rookery_storage::backup::AccountExportStore as _;
use rookery_storage::records::QuotaLimitedRecordStore;

use super::*;
use crate::avatar_conversion::{DATA, METADATA};
use crate::fixture::{TestHost, juliet};

const VCARD: &str = "<vCard xmlns='vcard-temp'/>";
const PHOTO: &str = "<vCard xmlns='vcard-temp'><PHOTO><BINVAL>YWJj</BINVAL></PHOTO></vCard>";
const HASH: &str = "a9993e364706816aba3e25717850c26c9cd0d89d";

fn placed<T>(all: Vec<T>) -> Vec<Placed<'static, T>> {
    let place = Place::default();
    all.into_iter().map(|data| Placed { place, data }).collect()
}

fn imported(data: Vec<AccountData>, pubsub: Vec<PubsubData>) -> (TestHost, Report) {
    let (host, mut report) = (TestHost::new(), Report::default());
    let import = AccountImport {
        owner: &juliet(),
        features: &FeaturesConfig::default(),
        archive: &ArchiveConfig::default(),
        has_privacy_lists: true,
        now: 1,
        report: &mut report,
    };
    let writes = import.convert(placed(data), placed(pubsub));
    let records = QuotaLimitedRecordStore::new(host.store.clone(), u64::MAX);
    records
        .write(juliet(), WriteFencingToken::NONE, writes)
        .now_or_never()
        .unwrap()
        .unwrap();
    host.reload();
    (host, report)
}

/// The exported elements with this namespace.
fn exported(host: &TestHost, namespace: &str) -> String {
    let account = host
        .store
        .account(&juliet())
        .now_or_never()
        .unwrap()
        .unwrap()
        .unwrap();
    let records: Vec<_> = account.data.into_iter().map(|it| it.record).collect();
    let all = export(&juliet(), &records, Vec::new(), 1, &mut Report::default()).unwrap();
    all.iter()
        .filter(|it| it.namespace() == namespace)
        .map(xml_text)
        .collect()
}

fn node(name: &str, options: &[(&str, &str)]) -> PubsubData {
    let options = options
        .iter()
        .map(|(name, value)| FormOption::new(format!("pubsub#{name}"), *value));
    PubsubData::Node(Node {
        name: name.into(),
        options: options.collect(),
        ..Node::default()
    })
}

fn item(node: &str, id: &str, xml: &str) -> PubsubData {
    PubsubData::Item(NodeItem {
        node: node.into(),
        id: id.into(),
        xml: Some(xml.into()),
        ..NodeItem::default()
    })
}

fn avatar(access: &str) -> Vec<PubsubData> {
    vec![
        node(DATA, &[("access_model", access)]),
        node(METADATA, &[("access_model", access)]),
        item(DATA, HASH, &format!("<data xmlns='{DATA}'>YWJj</data>")),
        item(
            METADATA,
            HASH,
            &format!("<metadata xmlns='{METADATA}'><info id='{HASH}'/></metadata>"),
        ),
    ]
}

/// The reply's payload; empty for an error.
fn get(host: &TestHost, payload: &str, relation: SenderRelationToAccount) -> String {
    host.get_on_account(payload, relation)
        .unwrap()
        .iter()
        .flatten()
        .map(xml_text)
        .collect()
}

fn items(host: &TestHost, node: &str, relation: SenderRelationToAccount) -> String {
    get(
        host,
        &format!("<pubsub xmlns='{PUBSUB}'><items node='{node}'/></pubsub>"),
        relation,
    )
}

#[test]
fn a_default_list_with_equal_orders_becomes_the_block_list() {
    let deny = |jid| format!("<item type='jid' value='{jid}' action='deny' order='0'/>");
    let rules = ["a.test", "@", "b.test"].map(deny).concat();
    let list = |name| {
        AccountData::PrivacyList(format!(
            "<list xmlns='jabber:iq:privacy' name='{name}'>{rules}</list>"
        ))
    };
    let data = vec![
        AccountData::DefaultPrivacyList("one".into()),
        AccountData::Blocked("c.test".into()),
        list("one"),
        list("two"),
    ];
    let (host, report) = imported(data, Vec::new());
    assert_eq!((report.damaged, report.counts["blocked addresses"]), (2, 3));
    assert_eq!(
        get(&host, "<blocklist xmlns='urn:xmpp:blocking'/>", Own)
            .matches(".test")
            .count(),
        3
    );
    let lists = exported(&host, "jabber:iq:privacy");
    assert_eq!(
        ["<query", "<default", ".test"].map(|it| lists.matches(it).count()),
        [2, 1, 5]
    );
}

#[test]
fn a_photo_is_served_and_announced_from_any_store() {
    let card = || vec![AccountData::VCard(PHOTO.into())];
    let no_image = vec![node(METADATA, &[("access_model", "open")])];
    for (data, pubsub) in [
        (card(), Vec::new()),
        (card(), no_image),
        (card(), avatar("presence")),
        (Vec::new(), avatar("open")),
    ] {
        let (host, _) = imported(data, pubsub);
        for relation in [Own, Stranger] {
            let card = get(&host, VCARD, relation);
            assert_eq!(
                (
                    card.matches("YWJj").count(),
                    card.contains(vcard::PUBLIC_PHOTO)
                ),
                (1, false)
            );
        }
        assert_eq!(exported(&host, vcard::NAMESPACE).matches("YWJj").count(), 1);
        assert!(xml_text(&host.outbound("<presence/>").1.to_element().unwrap()).contains(HASH));
    }
}

#[test]
fn a_profile_in_pep_becomes_a_vcard_with_the_same_audience() {
    let card =
        "<vcard xmlns='urn:ietf:params:xml:ns:vcard-4.0'><fn><text>Jules</text></fn></vcard>";
    for (name, xml) in [
        (crate::vcard4::NODE, card),
        ("http://jabber.org/protocol/nick", "<nick>Jules</nick>"),
    ] {
        let mut pubsub = avatar("presence");
        pubsub.extend([
            node(name, &[("access_model", "presence")]),
            item(name, "current", xml),
        ]);
        let (host, _) = imported(Vec::new(), pubsub);
        assert!(get(&host, VCARD, Own).contains("Jules"));
        assert_eq!(
            get(&host, VCARD, Stranger) + &exported(&host, vcard::NAMESPACE),
            ""
        );
    }
}

#[test]
fn bookmarks_of_all_three_stores_are_united_and_private() {
    let storage = |room| {
        format!(
            "<storage xmlns='storage:bookmarks'><conference jid='{room}@muc.test'/><conference jid='c@muc.test' name='stale'/><url url='u'/></storage>"
        )
    };
    let pubsub = vec![
        node(bookmarks::NODE, &[("access_model", "open")]),
        item(bookmarks::LEGACY, "current", &storage("b")),
        item(
            bookmarks::NODE,
            "c@muc.test",
            "<conference xmlns='urn:xmpp:bookmarks:1'/>",
        ),
    ];
    let (host, _) = imported(vec![AccountData::PrivateXml(storage("a"))], pubsub);
    assert_eq!(items(&host, bookmarks::NODE, Stranger), "");
    let private = "<query xmlns='jabber:iq:private'><storage xmlns='storage:bookmarks'/></query>";
    for xml in [
        exported(&host, "jabber:iq:private"),
        get(&host, private, Own),
        items(&host, bookmarks::LEGACY, Own),
    ] {
        assert_eq!(
            ["@muc.test", "<url", "stale"].map(|it| xml.matches(it).count()),
            [3, 1, 0]
        );
    }
    assert_eq!(
        items(&host, bookmarks::NODE, Own)
            .matches("@muc.test")
            .count(),
        3
    );
}

#[test]
fn omemo_nodes_accept_the_publish_options_of_clients() {
    let name = "urn:xmpp:omemo:2:bundles";
    let wanted = [
        ("access_model", "open"),
        ("max_items", "max"),
        ("persist_items", "true"),
    ];
    let fields = wanted
        .map(|(name, value)| format!("<field var='pubsub#{name}'><value>{value}</value></field>"))
        .concat();
    let publish = format!(
        "<pubsub xmlns='{PUBSUB}'><publish node='{name}'><item id='2'><key/></item></publish>\
         <publish-options><x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE' type='hidden'>\
         <value>{PUBSUB}#publish-options</value></field>{fields}</x></publish-options></pubsub>"
    );
    for most in ["max", "1000", "unlimited"] {
        let options = [
            ("access_model", "open"),
            ("max_items", most),
            ("presence_based_delivery", "1"),
        ];
        let (host, report) = imported(
            Vec::new(),
            vec![
                item(name, "1", "<stale/>"),
                node(name, &options),
                item(name, "1", "<key/>"),
            ],
        );
        assert_eq!((report.counts["PEP items"], report.omissions.len()), (1, 0));
        host.set_on_own(&publish).unwrap().unwrap();
        assert_eq!(items(&host, name, Stranger).matches("<key").count(), 2);
    }
}

#[test]
fn a_node_with_missing_or_unknown_access_options_is_closed() {
    let unknown = node(
        "n",
        &[("access_model", "friends"), ("publish_model", "friends")],
    );
    let publish =
        format!("<pubsub xmlns='{PUBSUB}'><publish node='n'><item><a/></item></publish></pubsub>");
    for mut pubsub in [Vec::new(), vec![node("n", &[])], vec![unknown]] {
        pubsub.push(item("n", "1", "<secret/>"));
        let (host, _) = imported(Vec::new(), pubsub);
        assert!(items(&host, "n", Own).contains("secret"));
        let nodes = parse_xml(&exported(&host, rookery_pubsub::OWNER)).unwrap();
        let form = DataForm::child_of(nodes.children().next().unwrap())
            .unwrap()
            .unwrap();
        assert_eq!(form.value("pubsub#access_model"), Some("whitelist"));
        assert_eq!(items(&host, "n", Stranger), "");
        host.set_on_account(&publish, Stranger)
            .unwrap()
            .unwrap_err();
    }
}

#[test]
fn the_newest_push_registration_pushes_until_its_client_replaces_it() {
    let push = |time| AccountData::Push {
        service: "push.test".into(),
        node: Some("n".into()),
        options: Some(format!("<x xmlns='jabber:x:data'>secret{time}</x>")),
        time,
    };
    let (host, _) = imported(vec![push(2), push(1)], Vec::new());
    let secrets = || -> Vec<bool> {
        host.waits("<message from='a@a.test' to='juliet@montague.lit' type='chat'><body>b</body></message>", 1);
        let sent = host.orders().into_iter().filter_map(|it| match it {
            rookery_extension::FeatureAction::Send(stanza) => stanza.to_element().ok(),
            _ => None,
        });
        sent.map(|it| xml_text(&it).contains("secret2")).collect()
    };
    assert_eq!(secrets(), [true]);
    host.set_on_own("<enable xmlns='urn:xmpp:push:0' jid='push.test' node='n'/>");
    host.reload();
    assert_eq!(secrets(), [false]);
}
