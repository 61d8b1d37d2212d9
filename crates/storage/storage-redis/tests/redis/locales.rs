//! Tests with a Danish locale. Lua in Redis compares strings by the process's locale.
//! In Danish and Norwegian `aa` sorts after `z`, so `00aa` sorts after `00b0`.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use rookery_storage::message_log::{MessageLog, MessageLogOpenOutcome};
use rookery_testkit::Redis;

use crate::messages::{START, account, append, message, owed};
use crate::servers::{RedisFixture, RedisProcess};

/// Compiles the Danish locale once, and returns its folder.
fn locales() -> PathBuf {
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("locales");
    let lock = File::create(folder.with_extension("lock")).unwrap();
    lock.lock().unwrap();
    let done = folder.join("done");
    if !done.exists() {
        std::fs::create_dir_all(&folder).unwrap();
        let mut command = Command::new("localedef");
        command
            .args(["-i", "da_DK", "-f", "UTF-8"])
            .arg(folder.join("da_DK.UTF-8"));
        assert!(
            command.status().unwrap().success(),
            "the locale sources are missing (Debian: locales)"
        );
        File::create(done).unwrap();
    }
    lock.unlock().unwrap();
    folder
}

/// A store on a server with the Danish locale.
async fn danish() -> RedisFixture {
    let environment = [("LOCPATH", locales()), ("LC_ALL", "da_DK.UTF-8".into())];
    let server = RedisProcess::start_in(&Redis::program().unwrap(), &[], &environment);
    let sorts = server.ask("EVAL return('00b0'<'00aa') 0");
    assert_eq!(
        sorts,
        redis::Value::Int(1),
        "the Danish collation is not in effect"
    );
    RedisFixture::on(server).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn epochs_compare_correctly_in_a_danish_locale() {
    let fixture = danish().await;
    let romeo = account("romeo@montague.example");
    let epochs = [
        0x99,
        0xa9,
        0xaa,
        0xab,
        0xb0,
        0xaa00,
        0xb000,
        0xaa_0000_0000,
        0xaa_0000_00aa,
        0xab_0000_0000,
        0xb0_0000_0000,
        0x7aaa_aaaa_aaaa_aaaa,
        0x7fff_ffff_ffff_ffff,
    ];
    let mut before = 0;
    for epoch in epochs {
        for home in [epoch, epoch] {
            let opened = fixture.open(&romeo, home).await.unwrap();
            assert!(
                matches!(opened, MessageLogOpenOutcome::Home(_)),
                "{home:x}: {opened:?}"
            );
        }
        let opened = fixture.open(&romeo, before).await.unwrap();
        assert_eq!(
            opened,
            MessageLogOpenOutcome::Fenced { epoch },
            "{before:x}"
        );
        before = epoch;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn duplicates_are_detected_in_a_danish_locale() {
    let fixture = danish().await;
    let romeo = account("romeo@montague.example");
    let mut before = None;
    for count in 0..500 {
        let mut message = message(&romeo, count);
        // Advance the time by a few minutes per message.
        message.received = START + count * 0x5_aaaa;
        let id = append(&*fixture.store, message.clone()).await.unwrap();
        assert!(before < Some(id));
        assert_eq!(append(&*fixture.store, message).await, Ok(id), "{count}");
        before = Some(id);
    }
    assert_eq!(owed(&*fixture.store, &romeo).await, 500);
}

rookery_storage_suite::message_log_suite! { #[ignore = "cluster tier"] async || danish().await }
rookery_storage_suite::store_suite! { #[ignore = "cluster tier"] async || danish().await }
