//! Tests of backup export from Redis and import into it.

use rookery_storage::StoreError;
use rookery_storage_redis::{RedisConfig, RedisDurability, RedisTopology};
use rookery_storage_suite::backup::{self, BackupStoreUnderTest};

use crate::servers::{RedisFixture, cluster};

impl RedisFixture {
    fn ports(&self) -> BackupStoreUnderTest<'_> {
        let store = &*self.store;
        BackupStoreUnderTest {
            store,
            log: store,
            export: (store, store),
            import: (store, store),
        }
    }
}

rookery_storage_suite::backup_suite! { #[ignore = "cluster tier"] async || RedisFixture::standalone().await }

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn backup_and_restore_work_on_redis_cluster() -> Result<(), StoreError> {
    let servers = cluster(&[]).await;
    let urls = vec![servers[1].url()];
    let open = async |prefix: &str| {
        let config = RedisConfig {
            mode: RedisTopology::Cluster,
            urls: urls.clone(),
            durability: RedisDurability::Reply,
            prefix: prefix.to_owned(),
            ..RedisConfig::default()
        };
        RedisFixture::open(&config, Vec::new()).await
    };
    let (from, into) = (open("a").await, open("b").await);
    backup::an_account_is_restored_unchanged(from.ports(), into.ports()).await?;
    let (from, into) = (open("c").await, open("d").await);
    backup::a_log_is_restored_unchanged(from.ports(), into.ports()).await?;
    let (from, into) = (open("e").await, open("f").await);
    backup::export_lists_all_hosts_and_accounts(from.ports(), into.ports()).await
}
