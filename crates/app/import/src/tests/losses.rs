//! Findings that need action.

use rookery_import_stream::{FormOption, Room, RoomData};

use super::*;

/// The owners that the one finding with `phrase` names, if it needs action.
fn affected(old: &OldServer, phrase: &str) -> Vec<String> {
    let omissions = NewServer::new().import(old).unwrap().report.omissions;
    let found = omissions
        .into_iter()
        .filter(|it| it.0.contains(phrase) && it.1.needs_action);
    found.flat_map(|it| it.1.affected).collect()
}

fn with(accounts: &[(&str, &[AccountData])]) -> OldServer {
    let mut old = OldServer::default();
    for (name, data) in accounts {
        old.account(name).records = data.iter().cloned().map(Record::Account).collect();
    }
    old
}

#[test]
fn lost_logins_and_rights_name_every_account() {
    use AccountData::{Administrator, Exists};
    let password = |text: &str| AccountData::Password(text.to_owned());
    let old = with(&[
        (
            "a@localhost",
            &[password("x"), password("x"), Administrator],
        ),
        ("b@localhost", &[password("x"), password("y")]),
        ("c@localhost", &[Exists]),
        ("d@localhost", &[Exists]),
        ("e@unserved.example", &[password("x")]),
    ]);
    assert_eq!(affected(&old, "administrators"), ["a@localhost"]);
    assert_eq!(affected(&old, "two different"), ["b@localhost"]);
    assert_eq!(
        affected(&old, "without a password"),
        ["c@localhost", "d@localhost"]
    );
    assert!(affected(&old, "[[host]]").contains(&"unserved.example".to_owned()));
}

#[test]
fn a_later_pass_checks_the_passwords_that_have_changed() {
    let password = |text: &str| AccountData::Password(text.to_owned());
    let new = NewServer::new();
    for (second, expected) in [("x", false), ("y", true)] {
        let old = with(&[("a@localhost", &[password("x"), password(second)])]);
        let omissions = new.import(&old).unwrap().report.omissions;
        let is_reported = omissions.keys().any(|it| it.contains("two different"));
        assert_eq!(is_reported, expected);
    }
}

#[test]
fn data_without_accounts_needs_action_once_it_is_the_rule() {
    let mut old = with(&[("a@localhost", &[AccountData::Exists])]);
    for (name, expected) in [("b@localhost", 0), ("c@localhost", 2)] {
        old.receive(name, RECENTLY, true, false);
        old.account(name).records.clear();
        assert_eq!(affected(&old, "only a part").len(), expected);
    }
}

#[test]
fn an_account_that_its_owner_has_deleted_leaves_in_a_later_pass() {
    let (mut old, new) = (OldServer::default(), NewServer::new());
    for name in ["a@localhost", "b@localhost", "c@localhost"] {
        old.receive(name, RECENTLY, true, true);
    }
    new.import(&old).unwrap();
    old.account("a@localhost")
        .records
        .push(Record::Account(AccountData::Deleted));
    new.import(&old).unwrap();
    assert!(new.entity("a@localhost").is_none() && new.rows("a@localhost").is_empty());
    assert!(new.entity("b@localhost").is_some());
}

#[test]
fn old_messages_of_a_room_without_an_archive_need_action() {
    let name = "hall@conference.localhost";
    for (is_on, expected) in [(true, 0), (false, 1)] {
        let mut old = with(&[("a@localhost", &[AccountData::Exists])]);
        old.receive(name, RECENTLY, true, false);
        let room = RoomData::Room(Box::<Room>::default());
        let option = RoomData::Option(FormOption::flag("mam", is_on));
        old.account(name).records = vec![Record::Room(room), Record::Room(option)];
        assert_eq!(affected(&old, "archive is off").len(), expected);
    }
}

#[test]
fn archive_preferences_without_any_archive_need_action() {
    let preferences = |default: &str| AccountData::ArchivePreferences {
        default: Some(default.to_owned()),
        always: Vec::new(),
        never: Vec::new(),
    };
    let mut old = with(&[
        ("a@localhost", &[AccountData::Exists, preferences("roster")]),
        ("b@localhost", &[AccountData::Exists, preferences("never")]),
    ]);
    assert_eq!(affected(&old, "archive preferences"), ["a@localhost"]);
    old.receive("c@localhost", RECENTLY, true, false);
    assert!(affected(&old, "archive preferences").is_empty());
}
