//! Tests that characters with a special meaning in Redis, Lua or hash tags are stored literally.

use rookery_stanza::Jid;
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageQuery, ArchivePageResult, MessageLog, MessageLogPagingExt as _,
    MessageStoragePurpose,
};
use rookery_storage::{
    AccountRecord, AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore,
    RecordUpdateOutcome, SearchTerm, WriteFencingToken,
};

use crate::messages::{account, append, credentials, message};
use crate::servers::RedisFixture;

const ACCOUNTS: [&str; 8] = [
    "}@a.example",
    "{@a.example",
    "{}@a.example",
    "}.rows@a.example",
    "%7d@a.example",
    "*?[a]@a.example",
    "(@a.example",
    "\u{434}\u{436}@a.example",
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn accounts_with_special_characters_are_isolated_and_listed() {
    let fixture = RedisFixture::standalone().await;
    let accounts: Vec<_> = ACCOUNTS.iter().map(|text| account(text)).collect();
    let new = accounts
        .iter()
        .map(|account| (account.clone(), credentials()))
        .collect();
    fixture.create_accounts(new).await.unwrap();
    for (nth, one) in (0..).zip(&accounts) {
        append(&*fixture.store, message(one, nth)).await.unwrap();
    }
    for (nth, one) in (0..).zip(&accounts) {
        let rows = fixture.read_owed(one, None, 10).await.unwrap();
        assert_eq!(rows.len(), 1, "{one}");
        assert_eq!(rows[0].payload, message(one, nth).payload);
    }
    let mut expected: Vec<_> = accounts
        .iter()
        .map(|account| account.local().unwrap().to_owned())
        .collect();
    expected.sort();
    for list in [
        fixture.list_accounts("a.example", None, 100).await.unwrap(),
        fixture.list_logs("a.example", None, 100).await.unwrap(),
    ] {
        let listed: Vec<_> = list
            .iter()
            .map(|account| account.local().unwrap().to_owned())
            .collect();
        assert_eq!(listed, expected);
    }
    for (before, after) in expected.iter().zip(&expected[1..]) {
        let next = fixture
            .list_logs("a.example", Some(before), 1)
            .await
            .unwrap();
        assert_eq!(next[0].local(), Some(after.as_str()));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn every_byte_of_a_row_survives() {
    let fixture = RedisFixture::standalone().await;
    let romeo = account("romeo@montague.example");
    let long = vec![0xff; 70_000];
    let payloads = [
        &b""[..],
        b"\r\n*1\r\n$8\r\nFLUSHALL\r\n",
        b"\0\0",
        b"'); redis.call('FLUSHALL') --",
        &long,
    ];
    for (nth, payload) in (0..).zip(payloads) {
        let mut message = message(&romeo, nth);
        message.payload = payload.to_vec().into();
        message.with = Jid::parse("juliet@capulet.example/}{ \u{1F409} *").unwrap();
        message.purpose =
            MessageStoragePurpose::Both(vec!["}{ \u{1F409}".to_owned(), String::new()]);
        append(&*fixture.store, message.clone()).await.unwrap();
        let with = Some(message.with.clone());
        let query = ArchivePageQuery {
            filter: ArchiveFilter {
                with,
                ..ArchiveFilter::default()
            },
            limit: 100,
            ..ArchivePageQuery::default()
        };
        let ArchivePageResult::Page(page) = fixture.page(&romeo, query).await.unwrap() else {
            panic!()
        };
        let row = page.rows.last().unwrap();
        assert_eq!(
            (&row.payload, &row.purpose),
            (&message.payload, &message.purpose)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn record_names_and_terms_may_contain_special_characters() {
    let fixture = RedisFixture::standalone().await;
    let romeo = account("romeo@montague.example");
    fixture
        .create_accounts(vec![(romeo.clone(), credentials())])
        .await
        .unwrap();
    let odd = ["", "1 2", "\0", "a\0b\0c\0d", "\u{ffff}"];
    for name in odd.into_iter().chain(["(", "[", "-", "+"]) {
        let text = format!("{name}text");
        let update = AccountRecordUpdate {
            account: romeo.clone(),
            writes: vec![AccountRecordWrite::Put {
                kind: "note",
                name: name.to_owned(),
                value: name.as_bytes().to_vec(),
                terms: vec![SearchTerm {
                    field: "first",
                    text: text.replace('\0', ""),
                }],
            }],
            limit: u64::MAX,
        };
        assert_eq!(
            fixture.update_data(update, WriteFencingToken::NONE).await,
            Ok(RecordUpdateOutcome::Done)
        );
        let datum = AccountRecord {
            kind: "note".to_owned(),
            name: name.to_owned(),
            value: name.as_bytes().to_vec(),
        };
        assert_eq!(
            fixture.read_data(&romeo, "note", Some(name)).await,
            Ok(vec![datum.clone()])
        );
        let terms = vec![SearchTerm {
            field: "first",
            text: text.replace('\0', ""),
        }];
        let found = fixture
            .find_data("montague.example", "note", terms, 10)
            .await
            .unwrap();
        assert!(
            found.contains(&(romeo.clone(), datum)),
            "{name:?}: {found:?}"
        );
    }
    assert!(fixture.delete_account(&romeo).await.unwrap());
    let found = fixture
        .find_data("montague.example", "note", Vec::new(), 10)
        .await
        .unwrap();
    assert_eq!(found, []);
}
