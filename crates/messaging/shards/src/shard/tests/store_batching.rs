//! Messages that arrive together share a store write, and so a write to the recipient's socket.

use rookery_accounts::RouterConfig;

use super::fixture::{TestShards, run};
use super::{chat, expect_bodies};

#[test]
fn a_burst_of_archived_messages_is_delivered_in_one_batch() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        for shard in 0..2 {
            for count in [2, 10, 100] {
                let account = shards.account(shard, count);
                shards.create(&account).await;
                let mut juliet = shards.connect(&account, "balcony").await;
                let burst: Vec<_> = (0..count)
                    .map(|it| chat(juliet.key.jid.as_str(), it))
                    .collect();
                shards.submit(
                    &romeo,
                    &burst.iter().map(String::as_str).collect::<Vec<_>>(),
                );
                expect_bodies(&mut juliet, 0..1).await;
                assert_eq!(juliet.left_in_batch(), count - 1, "shard {shard}");
                expect_bodies(&mut juliet, 1..count).await;
                shards.wait_settled().await;
            }
        }
    });
}
