//! Sessions that are counted, replaced, closed, or lost when their account panics.

use rookery_delivery::BindRefused;
use rookery_stanza::Condition;
use rookery_storage::access::{KIND, REVOCATION, Revocation};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{
    AccountRecordStore as _, AccountRecordUpdate, AccountRecordWrite, StoreError, WriteFencingToken,
};

use super::fixture::UNARCHIVED_HOST;
use super::*;

#[test]
fn a_panic_closes_only_the_sessions_of_that_account() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let mut juliet = shards.connect(&shards.account(1, 0), "balcony").await;
        let mut nurse = shards.connect(&shards.account(1, 1), "garden").await;
        let to = juliet.key.jid.clone();
        let to_juliet = |id: &str| {
            format!("<message to='{to}' id='{id}' type='chat'><body>hi</body></message>")
        };
        shards.submit(
            &romeo,
            &[&to_juliet("mistake"), &chat(nurse.key.jid.as_str(), 1)],
        );
        assert!(romeo.next().await.contains("<internal-server-error "));
        assert!(nurse.next().await.contains("<body>1</body>"));
        assert_eq!(juliet.closed().await, SessionCloseReason::Internal);
        shards.router.unbind(&juliet.key, vec![]).unwrap();
        // After the panic, the account is reloaded from the store and works again.
        let account = shards.account(1, 0);
        let mut back = shards.connect(&account, "balcony").await;
        shards.submit(&romeo, &[&to_juliet("well")]);
        assert!(back.next().await.contains("id='well'"));
        shards.wait_settled().await;
    });
}

#[test]
fn contacts_get_unavailable_presence_when_an_account_panics_by_rfc6121_s4_5_2() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let mut nurse = shards.connect(&shards.account(0, 1), "garden").await;
        let mut juliet = shards.connect(&shards.account(1, 0), "balcony").await;
        let (full, bare) = (juliet.key.jid.clone(), juliet.key.jid.bare());
        let romeo_bare = romeo.key.jid.bare();
        shards.submit(&juliet, &["<presence/>"]);
        shards.submit(
            &romeo,
            &[
                "<presence/>",
                &format!("<presence to='{bare}' type='subscribe'/>"),
            ],
        );
        while !juliet.next().await.contains("type='subscribe'") {}
        shards.submit(
            &juliet,
            &[
                &format!("<presence to='{romeo_bare}' type='subscribed'/>"),
                &format!("<presence to='{}'/>", nurse.key.jid),
            ],
        );
        let shown = format!("<presence from='{full}'");
        while !romeo.next().await.starts_with(&shown) {}
        while !nurse.next().await.starts_with(&shown) {}
        shards.submit(
            &romeo,
            &[&format!("<message to='{full}' id='mistake' type='chat'/>")],
        );
        for told in [&mut romeo, &mut nurse] {
            loop {
                let stanza = told.next().await;
                if stanza.contains("type='unavailable'") {
                    assert!(stanza.contains(&format!("from='{full}'")), "{stanza}");
                    break;
                }
            }
        }
        assert_eq!(juliet.closed().await, SessionCloseReason::Internal);
        shards.wait_settled().await;
    });
}

#[test]
fn messages_queued_before_an_unbind_precede_later_ones_s10_1() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let accounts = [0, 1].map(|number| shards.account_of(UNARCHIVED_HOST, 1, number));
        for account in &accounts {
            shards.create(account).await;
        }
        let romeo = shards.connect(&accounts[0], "orchard").await;
        let mut juliet = shards.connect(&accounts[1], "balcony").await;
        shards.submit(&juliet, &["<presence/>"]);
        juliet.next().await;
        let credit = SenderCredit::new(ONE_STANZA);
        let send = |number| {
            let message = unarchived_message(juliet.key.jid.bare().as_str(), number);
            shards.submit_with(&romeo, &[&message], take_permit(&credit));
        };
        // Block the store, so that all further inputs of Juliet's account queue behind her roster
        // change.
        shards.store.close();
        let item = "<item jid='nurse@example.com'/>";
        let change =
            format!("<iq type='set' id='s'><query xmlns='jabber:iq:roster'>{item}</query></iq>");
        shards.submit(&juliet, &[&change]);
        send(0);
        shards.router.unbind(&juliet.key, vec![]).unwrap();
        (1..4).for_each(send);
        shards.store.open();
        let mut back = shards.connect(&accounts[1], "chamber").await;
        shards.submit(&back, &["<presence/>"]);
        back.next().await;
        expect_bodies(&mut back, 0..4).await;
        shards.wait_settled().await;
    });
}

#[test]
fn sessions_are_counted_closed_and_displaced() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let mut old = shards.connect(&shards.account(0, 0), "orchard").await;
        let other = shards.connect(&shards.account(1, 0), "balcony").await;
        assert_eq!(shards.router.sessions().await, 2);
        let account = shards.account(0, 0);
        let new = shards.try_connect(&account, "orchard");
        let displaced = async {
            assert_eq!(old.closed().await, SessionCloseReason::Conflict);
            shards.router.unbind(&old.key, vec![]).unwrap();
        };
        let (new, ()) = tokio::join!(new, displaced);
        let mut new = new.unwrap();
        assert_eq!(shards.router.sessions().await, 2);
        shards.router.close_account(&account).await;
        assert_eq!(new.closed().await, SessionCloseReason::NotAuthorized);
        shards.router.unbind(&new.key, vec![]).unwrap();
        while shards.router.sessions().await != 1 {
            tokio::task::yield_now().await;
        }
        shards
            .router
            .close_all(SessionCloseReason::SystemShutdown)
            .await;
        let mut other = other;
        assert_eq!(other.closed().await, SessionCloseReason::SystemShutdown);
    });
}

async fn store_version(shards: &TestShards, account: &BareJid, version: u64) {
    let update = AccountRecordUpdate {
        account: account.clone(),
        writes: vec![AccountRecordWrite::Put {
            kind: KIND,
            name: REVOCATION.to_owned(),
            value: Revocation { version, at: 0 }.to_record(),
            terms: Vec::new(),
        }],
        limit: u64::MAX,
    };
    let written = shards
        .store
        .memory
        .update_data(update, WriteFencingToken::NONE);
    written.await.unwrap();
}

#[test]
fn a_hosts_notice_takes_effect_although_the_queue_is_full() {
    run(async {
        let shards = TestShards::new(RouterConfig {
            waiting_stanzas: 1,
            ..RouterConfig::default()
        })
        .await;
        // The first account gets a notice about itself, the second one about a contact.
        let subject = shards.account(0, 0);
        for account in [subject.clone(), shards.account(0, 1)] {
            let params = BindParams {
                connected_at: Some(0),
                credential_version: Some(1),
                ..BindParams::default()
            };
            let mut client = shards.connect_by(&account, "a", params).await.unwrap();
            shards.store.close();
            let add = "<iq type='set' id='1'><query xmlns='jabber:iq:roster'><item jid='a@b'/></query></iq>";
            shards.submit(&client, &[add; 5]);
            assert!(client.next().await.contains("resource-constraint"));
            store_version(&shards, &account, 7).await;
            let notice = rookery_accounts::removal_notice(&subject, &account).unwrap();
            assert_eq!(
                rookery_delivery::is_reload_notice(&notice),
                account == subject
            );
            shards.router.send_all(vec![notice]).await;
            shards.router.sessions().await;
            shards.store.open();
            assert_eq!(client.closed().await, SessionCloseReason::NotAuthorized);
        }
    });
}

#[test]
fn a_login_with_a_newer_version_revokes_the_older_ones_without_any_notice() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let account = shards.account(0, 0);
        let bind = |resource, version| {
            let params = BindParams {
                connected_at: Some(0),
                credential_version: Some(version),
                ..BindParams::default()
            };
            shards.connect_by(&account, resource, params)
        };
        let mut old = bind("orchard", 1).await.unwrap();
        store_version(&shards, &account, 7).await;
        let _new = bind("balcony", 7).await.unwrap();
        assert_eq!(old.closed().await, SessionCloseReason::NotAuthorized);
        let BindRefused(error) = bind("tomb", 1).await.unwrap_err();
        assert_eq!(error.condition, Condition::NotAuthorized);
    });
}

#[test]
fn a_carbon_that_becomes_durable_during_a_bind_reaches_the_new_session_by_xep0386_s3() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let account = shards.account(0, 0);
        let romeo = shards.connect(&account, "orchard").await;
        shards.store.close();
        let item = "<iq type='set' id='s'><query xmlns='jabber:iq:roster'><item jid='a@example.com'/></query></iq>";
        // The store is paused, so the message and the bind below queue behind this roster write.
        // Afterwards, both wait for the same message log operation.
        shards.submit(&romeo, &[item, &chat(shards.account(1, 0).as_str(), 1)]);
        let terms = BindParams {
            carbons: true,
            ..BindParams::default()
        };
        let open = async {
            shards.router.sessions().await;
            shards.store.open();
        };
        let (bound, ()) = tokio::join!(shards.connect_by(&account, "balcony", terms), open);
        let mut balcony = bound.unwrap();
        assert!(
            balcony
                .next()
                .await
                .contains("<sent xmlns='urn:xmpp:carbons:2'")
        );
        // The new session receives later messages normally.
        shards.submit(&romeo, &[&chat(balcony.key.jid.as_str(), 2)]);
        assert!(balcony.next().await.contains("<body>2</body>"));
        shards.wait_settled().await;
    });
}

#[test]
fn close_requests_are_repeated_and_also_reach_pending_binds() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let account = shards.account(0, 0);
        let mut old = shards.connect(&account, "orchard").await;
        let (waiting, mut closed) = shards.begin_to_bind(&account, "orchard");
        let ending = async {
            assert_eq!(old.closed().await, SessionCloseReason::Conflict);
            shards.router.close_account(&account).await;
            assert_eq!(closed.recv().await, Some(SessionCloseReason::NotAuthorized));
            while old.closed().await != SessionCloseReason::NotAuthorized {}
            // The close request is repeated in case the session missed it.
            old.closed().await;
            shards.router.unbind(&old.key, vec![]).unwrap();
        };
        let (bound, ()) = tokio::join!(waiting, ending);
        bound.unwrap();
    });
}

#[test]
fn messages_to_a_removed_account_bounce() {
    run(async {
        use rookery_storage::AccountStore;
        let shards = TestShards::new(RouterConfig::default()).await;
        let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let juliet = shards.connect(&shards.account(1, 0), "balcony").await;
        let account = juliet.key.jid.bare();
        shards.store.memory.delete_account(&account).await.unwrap();
        shards.router.close_account(&account).await;
        shards.router.unbind(&juliet.key, vec![]).unwrap();
        shards.submit(&romeo, &[&chat(account.as_str(), 1)]);
        assert!(romeo.next().await.contains("<service-unavailable "));
        shards.wait_settled().await;
    });
}

#[test]
fn a_cancelled_bind_holds_no_resource() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        shards.store.close();
        let account = shards.account(0, 0);
        let waiting = shards.try_connect(&account, "orchard");
        assert!(
            tokio::time::timeout(Duration::from_millis(20), waiting)
                .await
                .is_err()
        );
        shards.store.open();
        shards.connect(&account, "other").await;
        assert_eq!(shards.router.sessions().await, 1);
    });
}

#[test]
fn a_session_is_saved_without_waiting_for_its_account_to_be_reloaded() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let account = shards.account(0, 0);
        let mut romeo = shards.connect(&account, "orchard").await;
        let failure = StoreError::Unavailable("test".to_owned());
        shards.store.memory.inject_failure(Some(failure));
        let set =
            "<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='a@b'/></query></iq>";
        // The outcome of the first write is unknown, and the second waits for a reload that fails.
        for _ in 0..2 {
            shards.submit(&romeo, &[set]);
            assert!(romeo.next().await.contains("type='error'"));
        }
        shards.store.close();
        shards.router.suspend(&romeo.key).unwrap();
        romeo.suspended().await;
    });
}
