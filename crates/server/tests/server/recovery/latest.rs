//! Which dated backup is the latest, and which are pruned, among files that are unfit or dated by a wrong clock.

use std::fs::{self, File};
use std::path::PathBuf;

use rookery_backup::{BackupHeader, BackupReader, BackupSource, Generation, create_at};
use rookery_lifecycle::Clock;
use rookery_stanza::BareJid;
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::MemoryMessageLog;
use rookery_storage::{
    AccountStore as _, ScramCredentials, ScramHash, ScramKeys, StoredEntityKind,
};
use rookery_testkit::Server;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::fixture::{backups_in, done, options, refused, reinstall, run, words};

const DAY: i64 = 24 * 60 * 60 * 1000;
const VERIFY: [&str; 4] = ["backup", "verify", "--from", "latest"];

/// A stopped server with two accounts, and its place for backups.
struct Place {
    server: Server,
    folder: TempDir,
}

/// A backup in the series `daily`.
#[derive(Clone, Copy, Default)]
struct Planted {
    /// Its date, in days from now.
    day: i64,
    /// `None` as from release 0.2.0.
    position_day: Option<i64>,
    accounts: usize,
    is_foreign: bool,
    is_outdated: bool,
}

fn on(day: i64) -> Planted {
    Planted {
        day,
        accounts: 1,
        ..Planted::default()
    }
}

impl Place {
    async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut server = Server::start(options(&backups_in(folder.path())))
            .await
            .unwrap();
        server.terminate().await.unwrap();
        Self { server, folder }
    }

    async fn plant(&self, backup: Planted) -> String {
        let time = |day: i64| {
            Clock::system()
                .unix_millis()
                .saturating_add_signed(day * DAY)
        };
        let (store, log) = (MemoryStore::new(), MemoryMessageLog::new());
        let account = |number| {
            let jid = BareJid::parse(&format!("user{number}@localhost")).unwrap();
            (jid, StoredEntityKind::Account(credentials()))
        };
        let mut entities: Vec<_> = (0..backup.accounts).map(account).collect();
        entities.push((
            BareJid::parse("hosts.invalid").unwrap(),
            StoredEntityKind::Host,
        ));
        store.create_entities(entities).await.unwrap();
        let own = fs::read(self.server.data().join("secret")).unwrap();
        let header = BackupHeader {
            created_at: time(backup.day),
            version: "0.2.0".to_owned(),
            secret: if backup.is_foreign { vec![7; 32] } else { own },
            ..BackupHeader::default()
        };
        let generation = Generation::new("daily".parse().unwrap(), header.created_at);
        let name = generation.outdated(backup.is_outdated).name();
        let source = BackupSource {
            accounts: &store,
            logs: &log,
            files: None,
        };
        let (file, position) = (
            File::create(self.path(&name)).unwrap(),
            backup.position_day.map(time),
        );
        create_at(source, header, position, file, |_| ())
            .await
            .unwrap();
        name
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn json(&self, line: &str) -> Value {
        let output = self
            .server
            .command(&words(&format!("{line} --output json")))
            .unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn latest(&self) -> Value {
        self.json("backup verify --from latest")["name"].clone()
    }

    fn create(&self, options: &str) -> String {
        self.json(&format!("backup create {options}"))["name"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    fn list(&self) -> Value {
        self.json("backup list")["backups"].clone()
    }
}

fn credentials() -> ScramCredentials {
    let keys = ScramKeys {
        iterations: 4096,
        salt: vec![1; 16],
        stored_key: vec![2; 20],
        server_key: vec![3; 20],
    };
    ScramCredentials::default().with_keys(ScramHash::Sha1, keys)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_from_the_future_is_overtaken_and_pruned() {
    for position_day in [Some(365), None] {
        let place = Place::new().await;
        let before = place.plant(on(-1)).await;
        let future = place
            .plant(Planted {
                position_day,
                ..on(365)
            })
            .await;
        assert_eq!(place.json("backup list")["states"][&future], "future");
        assert_eq!(place.latest(), *position_day.map_or(&before, |_| &future));
        let manual = place.create("--keep 1");
        assert_eq!(place.latest(), manual);
        let daily = place.create("--series daily --keep 1");
        assert_eq!(place.list(), json!([manual, daily]));
        assert_eq!(place.latest(), daily);
        // Even when its date has come, it stays behind.
        let header = BackupReader::open(File::open(place.path(&daily)).unwrap()).unwrap();
        assert!(header.position() > Some(Clock::system().unix_millis() + 364 * DAY.unsigned_abs()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_a_clock_in_the_past_is_the_latest() {
    let place = Place::new().await;
    place
        .plant(Planted {
            position_day: Some(-2),
            ..on(-2)
        })
        .await;
    let past = place
        .plant(Planted {
            position_day: Some(-1),
            ..on(-365)
        })
        .await;
    assert_eq!(place.latest(), past);
    let new = place.create("--series daily --keep 2");
    assert_eq!(place.list(), json!([past, new]));
}

#[tokio::test(flavor = "multi_thread")]
async fn unfit_backups_are_named_and_displace_no_good_one() {
    let place = Place::new().await;
    let good = place.plant(on(-9)).await;
    let outdated = place
        .plant(Planted {
            is_outdated: true,
            ..on(-4)
        })
        .await;
    let empty = place
        .plant(Planted {
            accounts: 0,
            ..on(-3)
        })
        .await;
    let foreign = place
        .plant(Planted {
            is_foreign: true,
            accounts: 5,
            ..on(-2)
        })
        .await;
    let printed = done(&place.server, &VERIFY);
    assert!(printed.starts_with(&good), "{printed}");
    for name in [&outdated, &empty, &foreign] {
        assert!(
            printed.contains(&format!("passing over {name}")),
            "{printed}"
        );
    }
    assert!(
        done(&place.server, &["backup", "verify", "--from", &outdated])
            .contains("marked as outdated")
    );

    let damaged = place.plant(on(-1)).await;
    File::options()
        .write(true)
        .open(place.path(&damaged))
        .unwrap()
        .set_len(40)
        .unwrap();
    refused(&place.server, &VERIFY, &format!("use --from {good}"));
    let states = json!({ &good: "ok", &outdated: "outdated", &empty: "empty", &foreign: "foreign", &damaged: "unreadable" });
    assert_eq!(place.json("backup list")["states"], states);
    let new = place.create("--series daily --keep 2");
    assert_eq!(place.list(), json!([good, foreign, damaged, new]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_is_damaged_at_its_end_displaces_no_good_one() {
    let place = Place::new().await;
    let good = place.plant(on(-2)).await;
    let damaged = place.plant(on(-1)).await;
    let mut bytes = fs::read(place.path(&damaged)).unwrap();
    bytes.extend(b"after the end");
    fs::write(place.path(&damaged), bytes).unwrap();
    let new = place.create("--series daily --keep 2");
    assert_eq!(place.list(), json!([good, damaged, new]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_cannot_be_checked_is_never_pruned() {
    let place = Place::new().await;
    let [failing, newer, old] = [
        place.plant(on(-3)).await,
        place.plant(on(-2)).await,
        place.plant(on(-1)).await,
    ];
    // Reading this file fails, also for root.
    fs::remove_file(place.path(&failing)).unwrap();
    std::os::unix::fs::symlink(place.folder.path(), place.path(&failing)).unwrap();
    fs::write(place.path(&newer), "rookery backup 999\n").unwrap();
    let printed = done(
        &place.server,
        &words("backup create --series daily --keep 1"),
    );
    for name in [&failing, &newer] {
        assert!(printed.contains(&format!("{name} is kept")), "{printed}");
        assert_eq!(place.json("backup list")["states"][name], "unavailable");
    }
    assert!(!place.path(&old).exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_backup_before_a_large_loss_stays_until_it_is_deleted() {
    let place = Place::new().await;
    let with = |day, accounts| Planted {
        accounts,
        ..on(day)
    };
    place.plant(with(-4, 41)).await;
    let last = place.plant(with(-3, 40)).await;
    place.plant(with(-2, 3)).await;
    let new = place.create("--series daily --keep 1");
    assert_eq!(place.list(), json!([last, new]));

    let file = place.path("single");
    fs::copy(place.path(&last), &file).unwrap();
    let printed = done(&place.server, &["backup", "create", file.to_str().unwrap()]);
    let spared = printed.split_once("is kept as ").unwrap().1;
    let spared = fs::read(spared.split_once(", because").unwrap().0).unwrap();
    assert!(spared == fs::read(place.path(&last)).unwrap());

    refused(
        &place.server,
        &words("backup delete single"),
        "no dated backup",
    );
    done(&place.server, &["backup", "delete", &last]);
    assert_eq!(place.list(), json!([new]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_server_does_not_guess_among_installations() {
    let foreign = |day, accounts| Planted {
        is_foreign: true,
        accounts,
        ..on(day)
    };
    for (backups, is_clear) in [
        ([foreign(-3, 1), on(-2), on(-1)], true),
        ([on(-3), foreign(-2, 1), on(-1)], false),
        ([foreign(-3, 9), on(-2), on(-1)], false),
    ] {
        let place = Place::new().await;
        for backup in backups {
            place.plant(backup).await;
        }
        reinstall(&place.server, &[]);
        let (code, text) = run(&place.server, &words("backup restore --from latest"));
        let expected = if is_clear {
            (0, "another installation")
        } else {
            (3, "several installations")
        };
        assert!(code == expected.0 && text.contains(expected.1), "{text}");
    }
}
