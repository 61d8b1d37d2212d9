//! Benchmark of sequential record writes, concurrent writes that share a sync, and reads.
#![expect(clippy::expect_used, reason = "a benchmark aborts if its setup fails")]

use std::sync::Arc;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use futures_util::future::try_join_all;
use rookery_stanza::BareJid;
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore, ScramCredentials,
    ScramKeys, StoreError, WriteFencingToken,
};
use rookery_storage_embedded::{EmbeddedStore, EmbeddedStoreConfig};
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Runtime;

/// Number of accounts that records are written to.
const ACCOUNTS: usize = 10_000;

fn account(number: usize) -> BareJid {
    BareJid::parse(&format!("user{number}@montague.example")).expect("a valid address")
}

fn credentials() -> ScramCredentials {
    let keys = |length| ScramKeys {
        salt: vec![1; 16],
        iterations: 10_000,
        stored_key: vec![2; length],
        server_key: vec![3; length],
    };
    ScramCredentials {
        sha1: keys(20),
        sha256: keys(32),
        sha512: keys(64),
    }
}

fn update(number: usize) -> AccountRecordUpdate {
    let write = AccountRecordWrite::Put {
        kind: "note",
        name: String::new(),
        value: vec![b'x'; 300],
        terms: Vec::new(),
    };
    AccountRecordUpdate {
        account: account(number % ACCOUNTS),
        writes: vec![write],
        limit: u64::MAX,
    }
}

async fn write_at_once(store: &EmbeddedStore, first: usize, at_once: usize) {
    let one = async |number| -> Result<(), StoreError> {
        store
            .update_data(update(number), WriteFencingToken::NONE)
            .await
            .map(drop)
    };
    let all = (first..first + at_once).map(one);
    try_join_all(all).await.expect("space for every record");
}

fn bench(criterion: &mut Criterion) {
    let runtime = Runtime::new().expect("a runtime");
    // The temporary directory may be in memory, where a sync costs nothing.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let path = directory.path().join("store.db");
    let config = EmbeddedStoreConfig::default();
    let store = EmbeddedStore::open(&path, &config, &MetricRegistry::new()).expect("a store");
    let accounts = (0..ACCOUNTS)
        .map(|number| (account(number), credentials()))
        .collect();
    runtime
        .block_on(store.create_accounts(accounts))
        .expect("accounts");

    let mut group = criterion.benchmark_group("write");
    let mut next = 0;
    for at_once in [1, 16, 256] {
        group.throughput(Throughput::Elements(at_once as u64));
        group.bench_function(format!("{at_once} at once"), |bencher| {
            bencher.iter(|| {
                runtime.block_on(write_at_once(&store, next, at_once));
                next += 7919;
            });
        });
    }
    group.finish();
    read(criterion, &runtime, &store);
    runtime.block_on(store.close());
}

fn read(criterion: &mut Criterion, runtime: &Runtime, store: &Arc<EmbeddedStore>) {
    let mut number = 0;
    criterion.bench_function("read an account's credentials", |bencher| {
        bencher.iter(|| {
            number = (number + 7919) % ACCOUNTS;
            runtime
                .block_on(store.credentials(&account(number)))
                .expect("credentials")
        });
    });
}

criterion_group!(benches, bench);
criterion_main!(benches);
