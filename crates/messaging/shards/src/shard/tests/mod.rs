//! Tests of the actors that run accounts, with real mailboxes, two worker threads and a store that can be paused.

mod fixture;
mod outside;
mod removal;
mod results;
mod sessions;
mod shutdown;
mod store;
mod store_batching;
mod tombstones;

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use rookery_accounts::RouterConfig;
use rookery_delivery::{
    AccountActors, AccountMailboxFull, BindParams, SenderCredit, SessionCloseReason,
};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    MessageLog, MessageLogOpenOutcome, MessageLogPagingExt as _, MessageStoragePurpose,
    StanzaDedupId,
};
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};

use fixture::{Client, ONE_STANZA, TestShards, parse, run, take_permit};

/// Builds a message log entry for a message that no client of the account has confirmed.
fn owed_draft(account: &BareJid, xml: &str) -> MessageRowWithoutId {
    MessageRowWithoutId {
        ingress: StanzaDedupId {
            session: 1,
            count: 1,
        },
        received: 0,
        origin: None,
        payload: xml.to_owned().into(),
        account: account.clone(),
        epoch: 0,
        with: account.to_jid(),
        purpose: MessageStoragePurpose::Delivery(vec![]),
    }
}

/// A message that is stored for delivery but not archived.
fn unarchived_message(to: &str, number: usize) -> String {
    format!("<message to='{to}'><note xmlns='test'><body>{number}</body></note></message>")
}

fn chat(to: &str, body: usize) -> String {
    format!("<message to='{to}' type='chat'><body>{body}</body></message>")
}

/// Connects two clients on different shards; the second is available.
async fn two_clients(shards: &TestShards) -> (Client, Client) {
    let romeo = shards.connect(&shards.account(0, 0), "orchard").await;
    let mut juliet = shards.connect(&shards.account(1, 0), "balcony").await;
    shards.submit(&juliet, &["<presence/>"]);
    juliet.next().await;
    (romeo, juliet)
}

/// Asserts that the client's next stanzas are messages with these bodies, in order.
async fn expect_bodies(client: &mut Client, numbers: Range<usize>) {
    for number in numbers {
        let message = client.next().await;
        let body = format!("<body>{number}</body>");
        assert!(message.contains(&body), "{number}: {message}");
    }
}

#[test]
fn order_is_kept_between_shards_to_bare_and_full_jids_alike_by_rfc6120_s10_1() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let (romeo, mut juliet) = two_clients(&shards).await;
        let (bare, full) = (
            juliet.key.jid.bare().to_string(),
            juliet.key.jid.to_string(),
        );
        for batch in 0..100 {
            let to = if batch % 2 == 0 { &bare } else { &full };
            let item = format!("<item jid='{batch}@example.com'/>");
            shards.submit(
                &romeo,
                &[
                    &chat(to, batch * 2),
                    // This roster set makes the sender's account wait for the store between the two messages.
                    &format!(
                        "<iq type='set' id='s'><query xmlns='jabber:iq:roster'>{item}</query></iq>"
                    ),
                    &chat(&bare, batch * 2 + 1),
                ],
            );
        }
        expect_bodies(&mut juliet, 0..200).await;
        shards.wait_settled().await;
    });
}

#[test]
fn large_messages_stay_in_order_with_batched_small_ones() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let (romeo, mut juliet) = two_clients(&shards).await;
        let to = juliet.key.jid.to_string();
        for body in 0..60 {
            let message = chat(&to, body);
            let size = if body % 3 == 1 { 40_000 } else { 1 };
            let filling = format!("</body><x xmlns='test'>{}</x>", "x".repeat(size));
            shards.submit(&romeo, &[&message.replace("</body>", &filling)]);
        }
        expect_bodies(&mut juliet, 0..60).await;
        shards.wait_settled().await;
    });
}

#[test]
fn offline_messages_stored_before_loading_count_towards_the_byte_limit() {
    run(async {
        let config = RouterConfig {
            offline_bytes: 2000,
            ..RouterConfig::default()
        };
        let shards = TestShards::new(config).await;
        let romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let away = shards.account(1, 1);
        let mut message = owed_draft(
            &away,
            &chat(away.as_str(), 0).replace('0', &"0".repeat(1990)),
        );
        message.with = romeo.key.jid.clone();
        shards.log.append_drafts(vec![message]).await.unwrap();
        let hint = "</body><no-permanent-store xmlns='urn:xmpp:hints'/>";
        shards.submit(&romeo, &[&chat(away.as_str(), 1).replace("</body>", hint)]);
        shards.wait_settled().await;
        assert_eq!(shards.owed(&away).await, 1, "the other has bounced");
    });
}

#[test]
fn a_slow_store_blocks_only_the_account_that_waits_for_it() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let mut juliet = shards.connect(&shards.account(1, 0), "balcony").await;
        shards.submit(&juliet, &["<presence/>"]);
        shards.submit(&juliet, &[&chat(juliet.key.jid.as_str(), 0)]);
        juliet.next().await;
        // Wait for Juliet's message to herself. It arrives only after her offline messages have
        // been read from the store.
        juliet.next().await;
        let away = shards.account(1, 1);
        shards.store.close();
        let credit = SenderCredit::new(ONE_STANZA);
        for body in 0..5 {
            shards.submit_with(&romeo, &[&chat(away.as_str(), body)], take_permit(&credit));
        }
        shards.submit(&romeo, &[&chat(juliet.key.jid.as_str(), 7)]);
        assert!(
            juliet.next().await.contains("<body>7</body>"),
            "other accounts are not blocked"
        );
        assert_eq!(
            credit.in_flight().stanzas,
            5,
            "the sender's credit is held until the write ends"
        );
        shards.store.open();
        let mut away = shards.connect(&away, "back").await;
        shards.submit(&away, &["<presence/>"]);
        away.next().await;
        expect_bodies(&mut away, 0..5).await;
        shards.wait_settled().await;
        // The sender's archive copies may be written after the delivery. `run` has a timeout.
        while credit.in_flight().stanzas > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
}

#[test]
fn an_accounts_input_queue_is_bounded_and_the_excess_bounces() {
    run(async {
        let shards = TestShards::new(RouterConfig {
            waiting_stanzas: 3,
            ..RouterConfig::default()
        })
        .await;
        let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let away = shards.account(1, 0);
        shards.store.close();
        for body in 0..10 {
            shards.submit(&romeo, &[&unarchived_message(away.as_str(), body)]);
        }
        for _ in 0..7 {
            let error = romeo.next().await;
            assert!(
                error.contains("<error type='wait'><resource-constraint "),
                "{error}"
            );
        }
        shards.store.open();
        shards.wait_settled().await;
        assert_eq!(shards.owed(&away).await, 3);
    });
}

#[test]
fn an_accounts_input_queue_is_bounded_in_bytes_but_always_accepts_one_stanza() {
    run(async {
        let shards = TestShards::new(RouterConfig {
            waiting_bytes: 1000,
            ..RouterConfig::default()
        })
        .await;
        let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let away = shards.account(1, 0);
        shards.store.close();
        let large = |to: &str| {
            let body = "x".repeat(2000);
            format!("<message to='{to}'><note xmlns='test'>{body}</note></message>")
        };
        for _ in 0..3 {
            shards.submit(&romeo, &[&large(away.as_str())]);
        }
        shards.submit(&romeo, &[&unarchived_message(away.as_str(), 1)]);
        for _ in 0..3 {
            assert!(romeo.next().await.contains("<resource-constraint "));
        }
        shards.store.open();
        shards.wait_settled().await;
        assert_eq!(shards.owed(&away).await, 1);
    });
}

#[test]
fn a_store_failure_bounces_messages_and_fails_binds() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let away = shards.account(1, 0);
        shards
            .store
            .memory
            .inject_failure(Some(StoreError::Unavailable("test".to_owned())));
        shards.submit(&romeo, &[&chat(away.as_str(), 1)]);
        assert!(romeo.next().await.contains("<resource-constraint "));
        shards.try_connect(&away, "x").await.unwrap_err();
        shards.store.memory.inject_failure(None);
        shards.submit(&romeo, &[&chat(away.as_str(), 2)]);
        shards.wait_settled().await;
        assert_eq!(shards.owed(&away).await, 1, "the load is retried");
    });
}

#[test]
fn a_confirmation_is_persisted_when_the_log_recovers() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let mut juliet = shards.connect(&shards.account(1, 0), "balcony").await;
        let account = juliet.key.jid.bare();
        shards.submit(&juliet, &["<presence/>"]);
        juliet.next().await;
        shards.submit(&romeo, &[&chat(account.as_str(), 1)]);
        juliet.next().await;
        let owed = shards.log.read_owed(&account, None, 1).await.unwrap();
        shards
            .log
            .inject_failure(Some(StoreError::Unavailable("test".to_owned())));
        let row = owed[0].id;
        shards.router.confirmed(&juliet.key, vec![row]).unwrap();
        // Wait for the attempt to write the client's delivery confirmation, which is delayed briefly for batching.
        tokio::time::sleep(super::confirmations::BATCH_DELAY + Duration::from_millis(80)).await;
        shards.router.sessions().await;
        shards.log.inject_failure(None);
        assert_eq!(shards.owed(&account).await, 1);
        shards.wait_confirmed(&account).await;
    });
}

#[test]
fn a_message_stored_despite_a_reported_failure_is_delivered_at_the_next_presence() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let mut juliet = shards.connect(&shards.account(1, 0), "balcony").await;
        let account = juliet.key.jid.bare();
        let failure = StoreError::Unavailable("test".to_owned());
        shards.log.inject_failure(Some(failure));
        shards.submit(&romeo, &[&unarchived_message(account.as_str(), 1)]);
        assert!(romeo.next().await.contains("<resource-constraint "));
        shards.log.inject_failure(None);
        let appended = shards.log.append_drafts(vec![owed_draft(
            &account,
            &unarchived_message(account.as_str(), 1),
        )]);
        appended.await.unwrap();
        shards.submit(&juliet, &["<presence/>"]);
        assert!(juliet.next().await.starts_with("<presence"));
        assert!(juliet.next().await.contains("<body>1</body>"));
    });
}

#[test]
fn a_single_node_takes_over_a_log_of_a_later_epoch_and_appends_each_message_once() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let mut juliet = shards.connect(&shards.account(1, 0), "balcony").await;
        let account = juliet.key.jid.bare();
        shards.submit(&juliet, &["<presence/>"]);
        juliet.next().await;
        let opened = shards.log.open(&account, 7).await.unwrap();
        assert!(matches!(opened, MessageLogOpenOutcome::Home(_)));
        let messages: Vec<String> = (0..9).map(|body| chat(account.as_str(), body)).collect();
        for batch in messages.chunks(3) {
            let batch: Vec<&str> = batch.iter().map(String::as_str).collect();
            shards.submit(&romeo, &batch);
        }
        for body in 0..9 {
            let message = juliet.next().await;
            let body = format!("<body>{body}</body>");
            assert!(message.contains(&body), "{message}");
        }
        shards.wait_settled().await;
        assert_eq!((juliet.drain(), shards.owed(&account).await), (0, 9));
    });
}

#[test]
fn a_full_mailbox_of_another_shard_bounces_messages_and_loses_none() {
    run(async {
        let shards = TestShards::with_mailboxes(4, RouterConfig::default()).await;
        let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let mut juliet = shards.connect(&shards.account(1, 0), "balcony").await;
        let to = juliet.key.jid.to_string();
        let unblock = shards.block(1);
        for body in 0..40 {
            let mut batch = parse(&[&chat(&to, body)]);
            while let Err(AccountMailboxFull(back)) = shards.router.submit(
                &romeo.key,
                batch,
                take_permit(&SenderCredit::new(ONE_STANZA)),
            ) {
                batch = back;
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        assert!(romeo.next().await.contains("<resource-constraint "));
        drop(unblock);
        shards.wait_settled().await;
        let (bounced, delivered) = (romeo.drain() + 1, juliet.drain());
        assert_eq!(bounced + delivered, 40);
        assert!(delivered > 0);
    });
}

#[test]
fn a_deferred_iq_reply_does_not_block_later_stanzas() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let request = "<iq to='example.com' type='get' id='later'><later xmlns='test'/></iq>";
        let own = romeo.key.jid.to_string();
        shards.submit(&romeo, &[request, &chat(&own, 1)]);
        assert!(romeo.next().await.starts_with("<message"));
        shards.answer_later();
        assert!(romeo.next().await.contains("id='later' type='result'"));
        shards.wait_settled().await;
    });
}

#[test]
fn a_map_shrinks_after_most_entries_are_removed() {
    let mut map: HashMap<usize, usize> = (0..10_000).map(|number| (number, number)).collect();
    map.retain(|number, _| *number < 10);
    super::shrink_if_sparse(&mut map);
    assert!(map.capacity() < 100, "{}", map.capacity());
    assert_eq!(map.len(), 10);
}

/// A stanza with the id `mistake` counts as a panic of its recipient's state machine.
pub(super) fn breaks_account(input: &rookery_accounts::AccountInput) -> bool {
    matches!(input, rookery_accounts::AccountInput::Received(stanza, _)
        if !stanza.is_error() && stanza.id.as_deref() == Some("mistake"))
}
