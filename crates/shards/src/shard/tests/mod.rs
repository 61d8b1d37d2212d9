//! Flows through real mailboxes, on two arbiters, with a store that can be slow.

mod net;
mod outside;
mod removal;
mod results;
mod sessions;
mod store;
mod tombstones;

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use rookery_accounts::Config;
use rookery_delivery::{BindParams, Close, Credit, Homes, Overloaded};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{IngressId, LogReads as _, MessageLog, Opened, Purpose};
use rookery_storage::suite::{AppendDrafts as _, Draft};

use net::{Client, Net, ONE, parse, run, taken};

/// A message that an account is owed.
fn kept(account: &BareJid, xml: &str) -> Draft {
    Draft {
        ingress: IngressId {
            session: 1,
            count: 1,
        },
        received: 0,
        origin: None,
        payload: xml.to_owned().into(),
        account: account.clone(),
        epoch: 0,
        with: account.to_jid(),
        purpose: Purpose::Delivery(vec![]),
    }
}

/// A message that its recipient is owed, and that is in no archive.
fn note(to: &str, number: usize) -> String {
    format!("<message to='{to}'><note xmlns='test'><body>{number}</body></note></message>")
}

fn chat(to: &str, body: usize) -> String {
    format!("<message to='{to}' type='chat'><body>{body}</body></message>")
}

/// Two clients on different shards, the second of which takes messages.
async fn couple(net: &Net) -> (Client, Client) {
    let romeo = net.connect(&net.account(0, 0), "orchard").await;
    let mut juliet = net.connect(&net.account(1, 0), "balcony").await;
    net.submit(&juliet, &["<presence/>"]);
    juliet.next().await;
    (romeo, juliet)
}

/// The client gets messages with these numbers in them, in order, and nothing else meanwhile.
async fn hears(client: &mut Client, numbers: Range<usize>) {
    for number in numbers {
        let message = client.next().await;
        let body = format!("<body>{number}</body>");
        assert!(message.contains(&body), "{number}: {message}");
    }
}

#[test]
fn order_is_kept_between_shards_to_bare_and_full_jids_alike_by_rfc6120_s10_1() {
    run(async {
        let net = Net::new(Config::default()).await;
        let (romeo, mut juliet) = couple(&net).await;
        let (bare, full) = (
            juliet.key.jid.bare().to_string(),
            juliet.key.jid.to_string(),
        );
        for batch in 0..100 {
            let to = if batch % 2 == 0 { &bare } else { &full };
            let item = format!("<item jid='{batch}@example.com'/>");
            net.submit(
                &romeo,
                &[
                    &chat(to, batch * 2),
                    // Its own home writes in between.
                    &format!(
                        "<iq type='set' id='s'><query xmlns='jabber:iq:roster'>{item}</query></iq>"
                    ),
                    &chat(&bare, batch * 2 + 1),
                ],
            );
        }
        hears(&mut juliet, 0..200).await;
        net.is_settled().await;
    });
}

#[test]
fn large_messages_keep_their_place_among_small_ones_that_the_log_gets_together() {
    run(async {
        let net = Net::new(Config::default()).await;
        let (romeo, mut juliet) = couple(&net).await;
        let to = juliet.key.jid.to_string();
        for body in 0..60 {
            let message = chat(&to, body);
            let size = if body % 3 == 1 { 40_000 } else { 1 };
            let filling = format!("</body><x xmlns='test'>{}</x>", "x".repeat(size));
            net.submit(&romeo, &[&message.replace("</body>", &filling)]);
        }
        hears(&mut juliet, 0..60).await;
        net.is_settled().await;
    });
}

#[test]
fn messages_that_were_kept_before_the_account_was_read_count_towards_the_limit_of_bytes() {
    run(async {
        let config = Config {
            offline_bytes: 2000,
            ..Config::default()
        };
        let net = Net::new(config).await;
        let romeo = net.connect(&net.account(0, 0), "orchard").await;
        let away = net.account(1, 1);
        let message = kept(
            &away,
            &chat(away.as_str(), 0).replace('0', &"0".repeat(1990)),
        );
        net.log.append_drafts(vec![message]).await.unwrap();
        net.submit(&romeo, &[&chat(away.as_str(), 1)]);
        net.is_settled().await;
        assert_eq!(net.owed(&away).await, 1, "the other is only in the archive");
    });
}

#[test]
fn a_slow_store_holds_up_only_the_account_that_waits_for_it() {
    run(async {
        let net = Net::new(Config::default()).await;
        let romeo = net.connect(&net.account(0, 0), "orchard").await;
        let mut juliet = net.connect(&net.account(1, 0), "balcony").await;
        net.submit(&juliet, &["<presence/>"]);
        net.submit(&juliet, &[&chat(juliet.key.jid.as_str(), 0)]);
        juliet.next().await;
        // It comes after the kept messages were read.
        juliet.next().await;
        let away = net.account(1, 1);
        net.store.close();
        let credit = Credit::new(ONE);
        for body in 0..5 {
            net.submit_with(&romeo, &[&chat(away.as_str(), body)], taken(&credit));
        }
        net.submit(&romeo, &[&chat(juliet.key.jid.as_str(), 7)]);
        assert!(
            juliet.next().await.contains("<body>7</body>"),
            "she does not wait"
        );
        assert_eq!(
            credit.in_flight().stanzas,
            5,
            "the sender's credit is out while the store works"
        );
        net.store.open();
        let mut away = net.connect(&away, "back").await;
        net.submit(&away, &["<presence/>"]);
        away.next().await;
        hears(&mut away, 0..5).await;
        net.is_settled().await;
        assert_eq!(credit.in_flight().stanzas, 0);
    });
}

#[test]
fn what_waits_for_one_account_is_bounded_and_the_rest_is_answered() {
    run(async {
        let net = Net::new(Config {
            waiting_stanzas: 3,
            ..Config::default()
        })
        .await;
        let mut romeo = net.connect(&net.account(0, 0), "orchard").await;
        let away = net.account(1, 0);
        net.store.close();
        for body in 0..10 {
            net.submit(&romeo, &[&note(away.as_str(), body)]);
        }
        for _ in 0..7 {
            let error = romeo.next().await;
            assert!(
                error.contains("<error type='wait'><resource-constraint "),
                "{error}"
            );
        }
        net.store.open();
        net.is_settled().await;
        assert_eq!(net.owed(&away).await, 3);
    });
}

#[test]
fn the_bytes_that_wait_for_one_account_are_bounded_and_one_stanza_may_always_wait() {
    run(async {
        let net = Net::new(Config {
            waiting_bytes: 1000,
            ..Config::default()
        })
        .await;
        let mut romeo = net.connect(&net.account(0, 0), "orchard").await;
        let away = net.account(1, 0);
        net.store.close();
        let large = |to: &str| {
            let body = "x".repeat(2000);
            format!("<message to='{to}'><note xmlns='test'>{body}</note></message>")
        };
        for _ in 0..3 {
            net.submit(&romeo, &[&large(away.as_str())]);
        }
        net.submit(&romeo, &[&note(away.as_str(), 1)]);
        for _ in 0..3 {
            assert!(romeo.next().await.contains("<resource-constraint "));
        }
        net.store.open();
        net.is_settled().await;
        assert_eq!(net.owed(&away).await, 1);
    });
}

#[test]
fn a_store_that_fails_is_told_to_senders_and_to_clients_that_bind() {
    run(async {
        let net = Net::new(Config::default()).await;
        let mut romeo = net.connect(&net.account(0, 0), "orchard").await;
        let away = net.account(1, 0);
        net.store
            .memory
            .fail(Some(StoreError::Unavailable("test".to_owned())));
        net.submit(&romeo, &[&chat(away.as_str(), 1)]);
        assert!(romeo.next().await.contains("<resource-constraint "));
        net.try_connect(&away, "x").await.unwrap_err();
        net.store.memory.fail(None);
        net.submit(&romeo, &[&chat(away.as_str(), 2)]);
        net.is_settled().await;
        assert_eq!(net.owed(&away).await, 1, "it is asked again");
    });
}

#[test]
fn what_a_client_has_is_noted_when_the_log_works_again() {
    run(async {
        let net = Net::new(Config::default()).await;
        let romeo = net.connect(&net.account(0, 0), "orchard").await;
        let mut juliet = net.connect(&net.account(1, 0), "balcony").await;
        let account = juliet.key.jid.bare();
        net.submit(&juliet, &["<presence/>"]);
        juliet.next().await;
        net.submit(&romeo, &[&chat(account.as_str(), 1)]);
        juliet.next().await;
        let owed = net.log.read_owed(&account, None, 1).await.unwrap();
        net.log
            .fail(Some(StoreError::Unavailable("test".to_owned())));
        let row = owed[0].id;
        net.router.confirmed(&juliet.key, vec![row]).unwrap();
        // Confirmations are batched briefly.
        tokio::time::sleep(Duration::from_millis(100)).await;
        net.router.sessions().await;
        net.log.fail(None);
        assert_eq!(net.owed(&account).await, 1);
        net.is_noted(&account).await;
    });
}

#[test]
fn a_message_that_the_store_kept_although_it_failed_is_found_by_the_next_client_that_is_available()
{
    run(async {
        let net = Net::new(Config::default()).await;
        let mut romeo = net.connect(&net.account(0, 0), "orchard").await;
        let mut juliet = net.connect(&net.account(1, 0), "balcony").await;
        let account = juliet.key.jid.bare();
        let failure = StoreError::Unavailable("test".to_owned());
        net.log.fail(Some(failure));
        net.submit(&romeo, &[&note(account.as_str(), 1)]);
        assert!(romeo.next().await.contains("<resource-constraint "));
        net.log.fail(None);
        let appended = net
            .log
            .append_drafts(vec![kept(&account, &note(account.as_str(), 1))]);
        appended.await.unwrap();
        net.submit(&juliet, &["<presence/>"]);
        assert!(juliet.next().await.starts_with("<presence"));
        assert!(juliet.next().await.contains("<body>1</body>"));
    });
}

#[test]
fn one_node_goes_on_with_the_logs_of_several_and_appends_each_message_once() {
    run(async {
        let net = Net::new(Config::default()).await;
        let romeo = net.connect(&net.account(0, 0), "orchard").await;
        let mut juliet = net.connect(&net.account(1, 0), "balcony").await;
        let account = juliet.key.jid.bare();
        net.submit(&juliet, &["<presence/>"]);
        juliet.next().await;
        let opened = net.log.open(&account, 7).await.unwrap();
        assert!(matches!(opened, Opened::Home(_)));
        let messages: Vec<String> = (0..9).map(|body| chat(account.as_str(), body)).collect();
        for batch in messages.chunks(3) {
            let batch: Vec<&str> = batch.iter().map(String::as_str).collect();
            net.submit(&romeo, &batch);
        }
        for body in 0..9 {
            let message = juliet.next().await;
            let body = format!("<body>{body}</body>");
            assert!(message.contains(&body), "{message}");
        }
        net.is_settled().await;
        assert_eq!((juliet.drain(), net.owed(&account).await), (0, 9));
    });
}

#[test]
fn a_full_mailbox_of_another_shard_bounces_messages_and_loses_none() {
    run(async {
        let net = Net::with_mailboxes(4, Config::default()).await;
        let mut romeo = net.connect(&net.account(0, 0), "orchard").await;
        let mut juliet = net.connect(&net.account(1, 0), "balcony").await;
        let to = juliet.key.jid.to_string();
        let unblock = net.block(1);
        for body in 0..40 {
            let mut batch = parse(&[&chat(&to, body)]);
            while let Err(Overloaded(back)) =
                net.router
                    .submit(&romeo.key, batch, taken(&Credit::new(ONE)))
            {
                batch = back;
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        assert!(romeo.next().await.contains("<resource-constraint "));
        drop(unblock);
        net.is_settled().await;
        let (bounced, delivered) = (romeo.drain() + 1, juliet.drain());
        assert_eq!(bounced + delivered, 40);
        assert!(delivered > 0);
    });
}

#[test]
fn an_answer_that_comes_later_holds_up_nothing() {
    run(async {
        let net = Net::new(Config::default()).await;
        let mut romeo = net.connect(&net.account(0, 0), "orchard").await;
        let request = "<iq to='example.com' type='get' id='later'><later xmlns='test'/></iq>";
        let own = romeo.key.jid.to_string();
        net.submit(&romeo, &[request, &chat(&own, 1)]);
        assert!(romeo.next().await.starts_with("<message"));
        net.answer_later();
        assert!(romeo.next().await.contains("id='later' type='result'"));
        net.is_settled().await;
    });
}

#[test]
fn a_map_gives_memory_back_when_a_crowd_has_gone() {
    let mut map: HashMap<usize, usize> = (0..10_000).map(|number| (number, number)).collect();
    map.retain(|number, _| *number < 10);
    super::give_back(&mut map);
    assert!(map.capacity() < 100, "{}", map.capacity());
    assert_eq!(map.len(), 10);
}

/// A stanza with the id `mistake` counts as a panic of its recipient's state machine.
pub(super) fn breaks_account(input: &rookery_accounts::Input) -> bool {
    matches!(input, rookery_accounts::Input::Received(stanza, _)
        if !stanza.is_error() && stanza.id.as_deref() == Some("mistake"))
}
