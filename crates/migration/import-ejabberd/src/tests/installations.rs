//! Several databases, options that move messages, and rows whose meaning depends on others.

use rookery_import_stream::Contact;

use super::*;

const HEAD: &str = "{tables,[{passwd,[{attributes,[us,password]}]},{last_activity,[{attributes,[us,timestamp,status]}]}]}.\n";
const ROOM: &str = "INSERT INTO muc_room (name, host, opts) VALUES ('r', 'conference.h', '[{mam,true}]');
    INSERT INTO muc_room_subscribers (room, host, jid, nick, nodes) VALUES ('r', 'conference.h', 'a@h', 'A', '[]');";

/// Reads a SQL dump and rows of Mnesia, under the options of an `ejabberd.yml`.
fn together(sql: &str, mnesia: &str, yaml: Option<&str>) -> Result<MemorySink, ReadError> {
    let directory = tempfile::tempdir().unwrap();
    let [dump, config] = ["dump", "ejabberd.yml"].map(|it| directory.path().join(it));
    fs::write(&dump, format!("{HEAD}{mnesia}")).unwrap();
    let storage = yaml.map(|it| {
        fs::write(&config, format!("hosts: [h]\n{it}")).unwrap();
        rookery_import_config::translate(&config).unwrap().storage
    });
    let (sql, mut sink) = (SqlSource::from_dump(sql), MemorySink::default());
    let both = [Database::Mnesia(&dump), Database::Sql(&sql, None)];
    let databases = both.get(usize::from(mnesia.is_empty())..).unwrap();
    crate::read(databases, &at_host(), storage.as_ref(), &mut sink).map(|()| sink)
}

fn password(text: &str) -> Record {
    Record::Account(AccountData::Password(text.into()))
}

fn refusal(result: Result<MemorySink, ReadError>) -> String {
    result.unwrap_err().to_string()
}

#[test]
fn a_ban_and_its_password_may_be_in_different_databases() {
    let ban = "INSERT INTO private_storage (username, namespace, data) VALUES ('a', 'jabber:ejabberd:banned',
        '<banned xmlns=\"jabber:ejabberd:banned\"><bandate>1970-01-01T00:00:01Z</bandate></banned>');";
    let sink = together(ban, r#"{passwd,{<<"a">>,<<"h">>},<<"x">>}."#, None).unwrap();
    let ban = AccountData::Ban {
        reason: None,
        since: 1000,
    };
    assert_eq!(records(&sink, "a@h"), [password("x"), Record::Account(ban)]);
}

#[test]
fn the_configuration_tells_which_database_is_current() {
    let stale = r#"{passwd,{<<"a">>,<<"h">>},<<"old">>}."#;
    assert!(refusal(together(USERS, stale, None)).contains("--ejabberd-config"));
    for (method, expected) in [("sql", "secret"), ("mnesia", "old")] {
        let yaml = format!("auth_method: {method}");
        let sink = together(USERS, stale, Some(&yaml)).unwrap();
        assert_eq!(records(&sink, "a@h"), [password(expected)]);
    }
    let yaml = "auth_method: sql\nmodules: {mod_roster: {}}";
    assert!(refusal(together(USERS, "", Some(yaml))).contains("mod_roster"));
}

#[test]
fn an_unknown_database_is_refused_and_an_external_one_is_not() {
    for (yaml, is_refused) in [
        ("modules: {mod_mam: {db_type: MAM_DB}}", true),
        ("modules: {mod_mam: {db_type: riak}}", true),
        ("auth_method: METHOD", true),
        (
            "auth_method: [sql, pam]\nmodules: {mod_vcard: {db_type: ldap}}",
            false,
        ),
    ] {
        let result = together(USERS, "", Some(&format!("default_db: sql\n{yaml}")));
        assert_eq!(result.is_err(), is_refused, "{yaml}");
    }
}

#[test]
fn each_host_s_database_is_named_or_reported() {
    check_two_hosts("'@HOST@'", USERS);
}

#[test]
fn each_host_of_a_shared_database_is_named_or_reported() {
    check_two_hosts("shared", &format!("{USERS}{ROOM}"));
}

fn check_two_hosts(database: &str, rows: &str) {
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("ejabberd.yml");
    let yaml = "hosts: [g, h]\ndefault_db: sql\nmodules: {mod_muc: {}}";
    fs::write(&config, format!("{yaml}\nsql_database: {database}")).unwrap();
    let storage = rookery_import_config::translate(&config).unwrap().storage;
    let sql = SqlSource::from_dump(rows);
    let both = ["g", "h"].map(|it| Database::Sql(&sql, Some(it)));
    for (given, missing) in [(2, vec![]), (1, vec!["h"])] {
        let mut sink = MemorySink::default();
        crate::read(
            &both[..given],
            &Options::default(),
            Some(&storage),
            &mut sink,
        )
        .unwrap();
        assert_eq!(records(&sink, "a@g"), [password("secret")]);
        let has_password = records(&sink, "a@h").contains(&password("secret"));
        assert_eq!(has_password, given == 2);
        let rooms = records(&sink, "r@conference.h").into_iter();
        let rooms = rooms.filter(|it| matches!(it, Record::Room(RoomData::Room(_))));
        assert_eq!(rooms.count(), usize::from(rows.contains(ROOM)));
        let lost = sink.report.omissions.values().filter(|it| it.needs_action);
        assert_eq!(
            lost.flat_map(|it| &it.affected).collect::<Vec<_>>(),
            missing
        );
    }
}

#[test]
fn an_unanswered_request_is_no_contact_whatever_its_name() {
    let rows = "INSERT INTO rosterusers (username, jid, nick, subscription, ask, askmessage) VALUES
        ('a', 'bank@far', 'Your Bank', 'N', 'I', ''), ('a', 'b@h', 'B', 'T', 'I', ''), ('a', 'c@h', '', 'N', 'B', '');";
    let found = records(&read(rows, &at_host()).unwrap(), "a@h");
    let contacts = found.iter().filter_map(|it| match it {
        Record::Account(AccountData::Contact(Contact { jid, .. })) => Some(jid.as_str()),
        _ => None,
    });
    assert_eq!(contacts.collect::<Vec<_>>(), ["b@h", "c@h"]);
    assert_eq!(found.len(), 5, "each row has a request: {found:?}");
}

#[test]
fn a_row_from_before_the_upgrade_gives_way_to_the_typed_one() {
    let rows = [
        r#"{passwd,{<<"a">>,<<"h">>},<<"old">>}."#,
        r#"{passwd,{<<"a">>,<<"h">>,plain},<<"new">>}."#,
    ];
    for rows in [rows, [rows[1], rows[0]]] {
        let sink = together(ROOM, &rows.join("\n"), None).unwrap();
        assert_eq!(records(&sink, "a@h"), [password("new")]);
    }
}

/// The numbers of the offline messages, if the spool has those of `spooled` and the archive has 1 to 5.
fn waiting(spooled: &[u64], yaml: Option<&str>) -> Vec<String> {
    let xml = |number, more: &str| {
        let to = if number == 4 { "b@h" } else { "a@h" };
        format!("<message from=\"c@h\" to=\"{to}\" id=\"{number}\">{more}</message>")
    };
    let archive = (1..=5).map(|it| {
        let values = format!("'a', {it}000000, 'c@h', '{}'", xml(it, ""));
        format!("INSERT INTO archive (username, timestamp, peer, xml) VALUES ({values});")
    });
    let spool = spooled.iter().map(|it| {
        let id = format!("<stanza-id xmlns=\"urn:xmpp:sid:0\" by=\"a@h\" id=\"{it}000000\"/>");
        let values = format!("'a', {it}, '{}'", xml(*it, &id));
        format!("INSERT INTO spool (username, seq, xml) VALUES ({values});")
    });
    let sink = together(&archive.chain(spool).collect::<String>(), "", yaml).unwrap();
    let ids = sink.records.iter().filter_map(|it| match &it.1 {
        Record::Offline(message) => rookery_import_stream::parse_xml(&message.xml).ok(),
        _ => None,
    });
    let ids: Vec<_> = ids
        .map(|it| it.attribute("id").unwrap().to_owned())
        .collect();
    let warns = sink
        .report
        .warnings
        .iter()
        .any(|it| it.contains("seems to be on"));
    assert_eq!(warns, yaml.is_none() && ids.len() > spooled.len());
    ids
}

#[test]
fn received_messages_after_the_spool_wait_in_the_archive() {
    let yaml =
        |it| format!("default_db: sql\nmodules: {{mod_offline: {{use_mam_for_storage: {it}}}}}");
    assert_eq!(waiting(&[2], Some(&yaml(true))), ["2", "3", "5"]);
    assert_eq!(waiting(&[2], Some(&yaml(false))), ["2"]);
    assert_eq!(waiting(&[2], None), ["2", "3", "5"]);
    assert_eq!(waiting(&[2, 3], None), ["2", "3"], "the option is off");
    assert!(waiting(&[], Some(&yaml(true))).is_empty());
}

#[test]
fn subscribers_share_the_room_s_archive_unless_they_have_copies() {
    let copy =
        "INSERT INTO archive (username, timestamp, peer, xml) VALUES ('a', 1, 'r@conference.h',
        '<message><event><items node=\"urn:xmpp:mucsub:nodes:messages\"><item><message>ID</message></item></items></event></message>');";
    let id = "<stanza-id xmlns=\"urn:xmpp:sid:0\" by=\"r@conference.h\" id=\"1\"/>";
    let yaml = |it| {
        format!(
            "default_db: sql\nmodules: {{mod_muc: {{}}, mod_mam: {{user_mucsub_from_muc_archive: {it}}}}}"
        )
    };
    for (rows, yaml, expected) in [
        ("", Some(yaml(true)), true),
        ("", Some(yaml(false)), false),
        ("", None, true),
        (&copy.replace("ID", id), None, false),
        // The room's archive was off when this copy was made.
        (copy, None, true),
    ] {
        let sink = together(&format!("{ROOM}{rows}"), "", yaml.as_deref()).unwrap();
        let is_shared = |it: &Record| matches!(it, Record::Room(RoomData::SharedArchive { .. }));
        let found = records(&sink, "r@conference.h").iter().any(is_shared);
        assert_eq!(found, expected, "{rows} {yaml:?}");
    }
}

#[test]
fn only_losses_for_users_need_action() {
    let rows = "INSERT INTO mix_channel (a) VALUES (1); INSERT INTO mqtt_pub (a) VALUES (1); INSERT INTO sm (a) VALUES (1);
        INSERT INTO users (username, password, serverkey, colour) VALUES ('a', 'x', '', 'red');
        INSERT INTO muc_room (name, host, opts) VALUES ('r', 'conference.h', '[{salt,<<\"s\">>},{captcha_protected,true}]');";
    let report = read(rows, &at_host()).unwrap().report;
    let found = report.omissions.iter();
    assert_eq!(
        found
            .map(|(what, it)| (&**what, it.needs_action))
            .collect::<Vec<_>>(),
        [
            (
                "open rooms that lose their CAPTCHA; make them members-only, or moderated",
                true
            ),
            ("rows of table mix_channel", true),
            ("rows of table mqtt_pub", false),
        ]
    );
    assert!(report.warnings.iter().any(|it| it.contains("colour")));
}

#[test]
fn a_role_is_kept_where_it_differs_from_that_of_the_affiliation() {
    let jid = |user, domain| format!(r#"{{<<"{user}">>,<<"{domain}">>,<<>>}}"#);
    let (member, of_domain, guest) = (jid("a", "h"), jid("b", "members"), jid("c", "h"));
    let domain = jid("", "members");
    for (role, expected) in [
        ("visitor", &["a@h", "b@members"][..]),
        ("participant", &["c@h"]),
    ] {
        let rows = format!(
            "INSERT INTO muc_room (name, host, opts) VALUES ('r', 'conference.h', '[{{moderated,true}},{{members_by_default,false}},
            {{affiliations,[{{{member},member}},{{{domain},member}}]}},
            {{roles,[{{{member},{role}}},{{{of_domain},{role}}},{{{guest},{role}}}]}}]');"
        );
        let sink = read(&rows, &at_host()).unwrap();
        let found = sink.records.iter().flat_map(|it| match it {
            (.., Record::Room(RoomData::Room(room))) => room.affiliations.as_slice(),
            _ => &[],
        });
        let with_role = found
            .filter(|it| it.role.is_some())
            .map(|it| it.jid.as_str());
        assert_eq!(with_role.collect::<Vec<_>>(), expected, "{role}");
    }
}
