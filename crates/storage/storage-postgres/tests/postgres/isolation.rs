//! One account's locked or refused rows do not reach other accounts. Trouble of all accounts is a fault with its cause.

use futures_util::future::join_all;
use rookery_storage::message_log::{AppendOutcome, MessageLog, MessageStoragePurpose};
use rookery_storage_postgres::PostgresStore;

use crate::fixture::{
    Fixture, Process, START, archived, hold, message, romeo, until_fault, until_healthy, user,
};

async fn others_are_served(store: &PostgresStore, time: u64) {
    let work = async |number| {
        store
            .append(vec![message(&user(number), time)])
            .await
            .unwrap();
        store.open(&user(number), 0).await.unwrap();
    };
    join_all((0..20).map(work)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_locked_log_waits_alone_and_keeps_its_order() {
    let (fixture, romeo) = (Fixture::new().await, romeo());
    for (table, time) in [("logs", START), ("undelivered", START + 10)] {
        let mut first = message(&romeo, time);
        first.message.purpose = MessageStoragePurpose::Both(Vec::new());
        let id = first.id;
        fixture.append(vec![first]).await.unwrap();
        let lock = hold(
            &fixture.server,
            &format!("SELECT FROM rookery.{table} FOR UPDATE"),
        );
        let (confirmed, appended, opened, ()) = tokio::join!(
            biased;
            fixture.confirm(&romeo, vec![id]),
            join_all((1..4).map(|it| fixture.append(vec![message(&romeo, time + it)]))),
            join_all((0..5).map(|_| fixture.open(&romeo, 0))),
            async {
                others_are_served(&fixture, time).await;
                assert_eq!(archived(&*fixture, &romeo).await.last(), Some(&time));
                assert_eq!(fixture.health(), Ok(()));
                drop(lock);
            }
        );
        confirmed.unwrap();
        assert!(
            appended
                .iter()
                .all(|it| matches!(it.as_deref(), Ok([AppendOutcome::Stored(_)]))),
            "{appended:?}"
        );
        assert!(opened.iter().all(Result::is_ok));
        assert_eq!(fixture.tail(&romeo).await.unwrap().owed, 0);
    }
}

/// An append updates each log by its ctid, which a concurrent update changes between the snapshot and the lock.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn logs_that_others_keep_updating_count_every_message() {
    let fixture = Fixture::new().await;
    let append = async |round| {
        let rows = (0..200).map(|it| message(&user(it), START + round));
        fixture.append(rows.collect()).await.unwrap();
    };
    append(0).await;
    let updates = "DO $$ BEGIN FOR n IN 1..100000000 LOOP
        SET LOCAL synchronous_commit = off;
        UPDATE rookery.logs SET newest_foreign_key = n WHERE host = 'montague.example' AND localpart = 'user' || n % 200;
        COMMIT;
    END LOOP; END $$";
    let mut psql = fixture.server.client("psql").unwrap();
    let mut updating = Process(psql.args(["-Xqc", updates]).spawn().unwrap());
    // On a busy machine, all appends could end before psql has connected.
    let has_begun = "SELECT count(newest_foreign_key) > 0 FROM rookery.logs";
    while fixture.sql(has_begun).trim() != "t" {
        assert_eq!(updating.0.try_wait().unwrap(), None);
    }
    for round in 1..=30 {
        append(round).await;
    }
    assert_eq!(updating.0.try_wait().unwrap(), None);
    let count = fixture.sql("SELECT sum(archived_rows) FROM rookery.logs");
    assert_eq!(count.trim(), "6200");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_refused_message_fails_alone() {
    let (fixture, romeo) = (Fixture::new().await, romeo());
    fixture.sql(&format!(
        "ALTER TABLE rookery.archive ADD CHECK (received <> {START} + 1)"
    ));
    let own = join_all((0..3).map(|it| fixture.append(vec![message(&romeo, START + it)])));
    let (own, ()) = tokio::join!(biased; own, others_are_served(&fixture, START));
    assert_eq!(
        own.iter().map(Result::is_ok).collect::<Vec<_>>(),
        [true, false, true]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_database_that_stores_no_messages_is_a_fault_that_names_the_cause() {
    let check = async |sql: &str, cause: &str| {
        let fixture = Fixture::new().await;
        fixture.sql(sql);
        let load = async {
            for number in 0..1000 {
                fixture
                    .append(vec![message(&user(number), START)])
                    .await
                    .unwrap_err();
                tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            }
        };
        tokio::select! {
            () = until_fault(&fixture, cause) => {}
            () = load => {}
        }
        fixture
    };
    let failing = |error: &str| {
        format!(
            "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE {error}; END';
        CREATE TRIGGER fail BEFORE INSERT ON rookery.deduplication_ids EXECUTE FUNCTION fail()"
        )
    };
    let (full, damaged) = (failing("disk_full"), failing("data_corrupted"));
    let (.., revoked) = tokio::join!(
        Box::pin(check(&full, "free disk space")),
        Box::pin(check(&damaged, "data_corrupted")),
        Box::pin(check(
            "REVOKE INSERT ON rookery.archive FROM rookery",
            "INSERT on rookery.archive"
        )),
    );
    revoked.sql("GRANT INSERT ON rookery.archive TO rookery");
    until_healthy(&revoked).await;
}
