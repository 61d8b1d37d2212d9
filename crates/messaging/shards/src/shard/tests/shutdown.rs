//! Work that arrives after shutdown has cancelled the accounts' tasks.

use rookery_accounts::RouterConfig;

use super::fixture::{TestShards, run};

#[test]
fn an_account_that_is_not_loaded_after_shutdown_bounces_nothing() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        shards.scope.cancel().await;
        let juliet = shards.account(0, 1);
        let request = format!("<iq type='get' id='1' to='{juliet}'><later xmlns='test'/></iq>");
        shards.submit(&romeo, &[&request]);
        // Both accounts are on one shard, which answers this only after it has handled the request.
        shards.router.sessions().await;
        assert_eq!(romeo.drain(), 0);
    });
}
