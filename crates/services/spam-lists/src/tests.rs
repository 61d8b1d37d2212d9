//! Tests of the registry, with real files and a store in memory.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use rookery_abuse::BlockListConfig;
use rookery_abuse::ListScope::{Everything, Rooms, Strangers};
use rookery_stanza::{BareJid, ns};
use rookery_storage::memory::MemoryStore;
use rookery_telemetry::ServiceHealth;

use super::*;

fn jid(text: &str) -> Jid {
    Jid::parse(text).unwrap()
}

fn stanza(xml: &str) -> Stanza {
    Stanza::parse_trusted(xml.to_owned().into()).unwrap()
}

fn start(settings: ListSettings) -> (Arc<ListRegistry>, impl Fn() -> Vec<Fault>) {
    let (metrics, local) = (MetricRegistry::new(), DomainSet::from_iter(["own.example"]));
    let lists = Arc::new(ListRegistry::new(local, Clock::system(), &metrics));
    lists.configure(settings).unwrap();
    let reported = Arc::clone(&lists);
    let faults = move || {
        reported.report();
        let health = ServiceHealth::of(&metrics);
        // A fault begins and ends after ten evaluations.
        (1..=10).for_each(|it| health.evaluate(it * 1000));
        health.degradations().iter().map(|it| it.fault).collect()
    };
    (lists, faults)
}

fn file_list(path: &Path, scope: &[ListScope]) -> BlockListConfig {
    BlockListConfig {
        file: Some(path.to_owned()),
        scope: scope.to_vec(),
        ..BlockListConfig::default()
    }
}

fn with_lists(lists: Vec<BlockListConfig>) -> ListSettings {
    ListSettings {
        lists,
        has_federation: true,
        ..ListSettings::default()
    }
}

#[test]
fn a_list_applies_in_its_scopes_without_its_own_exceptions() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "example").unwrap();
    let (lists, _) = start(ListSettings::default());
    assert_eq!(lists.version(), 0);
    let scopes = |it| [Strangers, Rooms, Everything].map(|scope| lists.blocks(&jid(it), scope));
    for (scope, expected) in [
        (&[Strangers][..], [true, false, false]),
        (&[Rooms], [false, true, false]),
        (&[Strangers, Rooms], [true, true, false]),
        (&[Everything], [true; 3]),
    ] {
        let (mut list, version) = (file_list(file.path(), scope), lists.version());
        list.except = vec!["Friend@bad.example".to_owned(), "good.example".to_owned()];
        lists.reconfigure(with_lists(vec![list]));
        assert_eq!(
            [scopes("a@bad.example/x"), scopes("a@own.example")],
            [expected; 2]
        );
        assert_eq!(
            [
                scopes("friend@bad.example/x"),
                scopes("a@rooms.good.example")
            ],
            [[false; 3]; 2]
        );
        assert_ne!(lists.version(), version);
    }
    let mut settings = with_lists(vec![file_list(file.path(), &[Rooms])]);
    settings.lists[0].except = vec!["bad.example".to_owned()];
    settings.federation_lists = vec![file_list(file.path(), &[Everything])];
    lists.reconfigure(settings);
    assert_eq!(
        [scopes("a@bad.example"), scopes("a@own.example")],
        [[true; 3], [false, true, false]]
    );
}

#[test]
fn an_unusable_file_keeps_the_previous_version_and_shows_in_the_health() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second] = ["first", "second"].map(|it| directory.path().join(it));
    let as_list = |path: &Path| with_lists(vec![file_list(path, &[Everything])]);
    let as_phrases = |path: &Path| ListSettings {
        phrase_file: Some(path.to_owned()),
        ..ListSettings::default()
    };
    let message = stanza("<message><body>bad.example</body></message>");
    for settings in [as_list, as_phrases] {
        fs::write(&first, "bad.example").unwrap();
        let (lists, faults) = start(settings(&first));
        let applies = || lists.blocks(&jid("bad.example"), Rooms) || lists.forbids(&message);
        let version = lists.version();
        for contents in [&b"https://"[..], b"\xff"] {
            fs::write(&first, contents).unwrap();
            lists.reload();
            assert!(applies() && faults() == [Fault::ListStale]);
        }
        lists.configure(settings(&second)).unwrap_err();
        assert!(applies() && faults() == [Fault::ListStale]);
        assert_eq!(lists.version(), version);
        fs::write(&second, "").unwrap();
        lists.reload();
        assert!(!applies() && faults().is_empty() && lists.version() != version);
        fs::remove_file(&second).unwrap();
    }
}

#[tokio::test]
async fn the_last_copy_of_a_remote_list_outlives_the_node_but_not_the_setting() {
    let settings = with_lists(vec![BlockListConfig {
        node: Some("Lists.example/n".to_owned()),
        ..BlockListConfig::default()
    }]);
    let store = Arc::new(MemoryStore::new());
    let restart = async || {
        let (lists, faults) = start(settings.clone());
        let entity = BareJid::from_prepared("lists.invalid");
        let mut stored = ListStore::new(Arc::clone(&lists), store.clone(), entity);
        stored.synchronize().await;
        (lists, faults, stored)
    };
    let hash = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";
    let page = stanza(&format!(
        "<iq type='result' id='block-list-beginning' from='lists.example'><pubsub xmlns='{}'>\
         <items node='n'><item id='{hash}'/></items></pubsub></iq>",
        rookery_pubsub::PUBSUB
    ));
    let event = |from: &str, node: &str| {
        stanza(&format!(
            "<message from='{from}'><event xmlns='{}'><items node='{node}'><item id='a@b'/></items></event></message>",
            ns::PUBSUB_EVENT
        ))
    };

    let (lists, faults, mut stored) = restart().await;
    assert_eq!(faults(), [Fault::ListNotLoaded]);
    assert_eq!(lists.due_requests(&jid("own.example"), |_| true).len(), 2);
    lists.apply_stanza(&page).unwrap();
    for (from, node) in [
        ("other.example", "n"),
        ("a@lists.example", "n"),
        ("lists.example", "m"),
    ] {
        assert!(lists.apply_stanza(&event(from, node)).is_none());
    }
    lists.apply_stanza(&event("lists.example", "n")).unwrap();
    stored.synchronize().await;
    assert_eq!(faults(), []);

    let (lists, _, mut stored) = restart().await;
    assert!(lists.blocks(&jid("a@b"), Rooms) && lists.blocks(&jid("a@test"), Rooms));
    lists.reconfigure(ListSettings::default());
    assert!(!lists.blocks(&jid("a@b"), Rooms));
    stored.synchronize().await;
    assert!(!restart().await.0.blocks(&jid("a@b"), Rooms));
}
