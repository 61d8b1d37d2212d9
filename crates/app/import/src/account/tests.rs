//! Tests of the conversion of rosters and pubsub services.

use rookery_import_stream::{Contact, FormOption, Node, NodeItem, Place};
use rookery_pubsub::{AccessModel, PubsubNode};
use rookery_storage::record::VersionedRecord as _;

use super::*;

fn placed<T>(data: T) -> Placed<'static, T> {
    Placed {
        place: Place::default(),
        data,
    }
}

fn roster(data: impl IntoIterator<Item = AccountData>, config: &RookeryConfig) -> (Roster, Report) {
    let (owner, mut report) = (BareJid::from_prepared("me@localhost"), Report::default());
    let data = data.into_iter().map(placed).collect();
    (
        convert(
            &owner,
            data,
            Vec::new(),
            config,
            1_800_000_000_000,
            &mut report,
        )
        .0,
        report,
    )
}

fn contact(jid: &str) -> AccountData {
    AccountData::Contact(Contact {
        jid: jid.into(),
        groups: vec!["one".into()],
        from: true,
        ..Contact::default()
    })
}

#[test]
fn repeated_roster_records_merge_in_any_order() {
    let group = |jid: &str| AccountData::ContactGroup {
        jid: jid.into(),
        group: "t\0wo".into(),
    };
    let request = |from: &str| AccountData::Request {
        from: from.into(),
        xml: None,
    };
    let data = [
        request("b@x/r"),
        group("a@x"),
        contact("A@x"),
        request("a@x"),
        contact("a@x"),
        group("c@x"),
        contact("@"),
    ];
    let (roster, report) = roster(data, &RookeryConfig::default());
    let items: Vec<_> = roster
        .items
        .iter()
        .map(|it| (it.jid.as_str(), it.listed, it.pending_in.is_some()))
        .collect();
    assert_eq!(items, [("a@x", true, false), ("b@x", false, true)]);
    assert_eq!(roster.items[0].groups, ["one", "two"]);
    assert_eq!(report.damaged, 1);
}

#[test]
fn no_version_of_the_old_server_is_current_or_gets_only_changes() {
    let (roster, _) = roster([], &RookeryConfig::default());
    assert_eq!((roster.floor, roster.version >> 52), (roster.version, 1));
}

#[test]
fn data_over_a_limit_is_reported_and_kept() {
    let mut config = RookeryConfig::default();
    config.router.roster_items = 1;
    config.features.blocking.max_items = 1;
    let data = ["a@x", "b@x"].map(|it| [contact(it), AccountData::Blocked(it.into())]);
    let (roster, report) = roster(data.concat(), &config);
    let limits: Vec<_> = report
        .limits
        .iter()
        .map(|(name, it)| (*name, it.needed))
        .collect();
    assert_eq!(
        limits,
        [
            ("features.blocking.max_items", 2),
            ("router.roster_items", 2)
        ]
    );
    assert_eq!(roster.items.len(), 2);
}

#[test]
fn a_service_node_keeps_its_owner_and_order_and_needs_no_roster() {
    let node = Node {
        name: "n".into(),
        options: vec![FormOption::new("pubsub#access_model", "presence")],
        affiliations: vec![("a@x".into(), "owner".into())],
        ..Node::default()
    };
    let item = |order: u64| {
        PubsubData::Item(NodeItem {
            node: "n".into(),
            id: order.to_string(),
            order,
            ..NodeItem::default()
        })
    };
    let data = [item(2), item(1), PubsubData::Node(node)]
        .map(placed)
        .into();
    let mut writes = convert_service(
        &BareJid::from_prepared("pubsub.x"),
        data,
        &RookeryConfig::default(),
        1,
        &mut Report::default(),
    );
    let Some(AccountRecordWrite::Put { value, .. }) = writes.pop() else {
        panic!("no node")
    };
    let node = PubsubNode::from_record(&value).unwrap();
    assert_eq!(node.configuration.access(), AccessModel::Whitelist);
    assert_eq!(
        node.owners().map(BareJid::as_str).collect::<Vec<_>>(),
        ["a@x"]
    );
    assert_eq!(&*node.last.unwrap().id, "2");
}
