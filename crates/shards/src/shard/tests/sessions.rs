//! Sessions that are counted, replaced, closed, or lost when their account panics.

use rookery_delivery::BindRefused;
use rookery_stanza::Condition;

use super::net::FORGETFUL;
use super::*;

#[test]
fn a_mistake_costs_an_account_its_sessions_and_nobody_else_anything() {
    run(async {
        let net = Net::new(Config::default()).await;
        let mut romeo = net.connect(&net.account(0, 0), "orchard").await;
        let mut juliet = net.connect(&net.account(1, 0), "balcony").await;
        let mut nurse = net.connect(&net.account(1, 1), "garden").await;
        let to = juliet.key.jid.clone();
        let to_juliet = |id: &str| {
            format!("<message to='{to}' id='{id}' type='chat'><body>hi</body></message>")
        };
        net.submit(
            &romeo,
            &[&to_juliet("mistake"), &chat(nurse.key.jid.as_str(), 1)],
        );
        assert!(romeo.next().await.contains("<internal-server-error "));
        assert!(nurse.next().await.contains("<body>1</body>"));
        assert_eq!(juliet.closed().await, Close::Internal);
        net.router.unbind(&juliet.key, vec![]).unwrap();
        // The account continues from its stored state.
        let account = net.account(1, 0);
        let mut back = net.connect(&account, "balcony").await;
        net.submit(&romeo, &[&to_juliet("well")]);
        assert!(back.next().await.contains("id='well'"));
        net.is_settled().await;
    });
}

#[test]
fn contacts_are_told_when_sessions_fall_with_their_account_by_rfc6121_s4_5_2() {
    run(async {
        let net = Net::new(Config::default()).await;
        let mut romeo = net.connect(&net.account(0, 0), "orchard").await;
        let mut nurse = net.connect(&net.account(0, 1), "garden").await;
        let mut juliet = net.connect(&net.account(1, 0), "balcony").await;
        let (full, bare) = (juliet.key.jid.clone(), juliet.key.jid.bare());
        let romeo_bare = romeo.key.jid.bare();
        net.submit(&juliet, &["<presence/>"]);
        net.submit(
            &romeo,
            &[
                "<presence/>",
                &format!("<presence to='{bare}' type='subscribe'/>"),
            ],
        );
        while !juliet.next().await.contains("type='subscribe'") {}
        net.submit(
            &juliet,
            &[
                &format!("<presence to='{romeo_bare}' type='subscribed'/>"),
                &format!("<presence to='{}'/>", nurse.key.jid),
            ],
        );
        let shown = format!("<presence from='{full}'");
        while !romeo.next().await.starts_with(&shown) {}
        while !nurse.next().await.starts_with(&shown) {}
        net.submit(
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
        assert_eq!(juliet.closed().await, Close::Internal);
        net.is_settled().await;
    });
}

#[test]
fn what_a_session_did_not_get_comes_before_what_was_sent_when_it_was_gone_s10_1() {
    run(async {
        let net = Net::new(Config::default()).await;
        let accounts = [0, 1].map(|number| net.account_of(FORGETFUL, 1, number));
        for account in &accounts {
            net.create(account).await;
        }
        let romeo = net.connect(&accounts[0], "orchard").await;
        let mut juliet = net.connect(&accounts[1], "balcony").await;
        net.submit(&juliet, &["<presence/>"]);
        juliet.next().await;
        let credit = Credit::new(ONE);
        let send = |number| {
            let message = note(juliet.key.jid.bare().as_str(), number);
            net.submit_with(&romeo, &[&message], taken(&credit));
        };
        // All further inputs of her account queue behind this.
        net.store.close();
        let item = "<item jid='nurse@example.com'/>";
        let change =
            format!("<iq type='set' id='s'><query xmlns='jabber:iq:roster'>{item}</query></iq>");
        net.submit(&juliet, &[&change]);
        send(0);
        net.router.unbind(&juliet.key, vec![]).unwrap();
        (1..4).for_each(send);
        net.store.open();
        let mut back = net.connect(&accounts[1], "chamber").await;
        net.submit(&back, &["<presence/>"]);
        back.next().await;
        hears(&mut back, 0..4).await;
        net.is_settled().await;
    });
}

#[test]
fn sessions_are_counted_closed_and_displaced() {
    run(async {
        let net = Net::new(Config::default()).await;
        let mut old = net.connect(&net.account(0, 0), "orchard").await;
        let other = net.connect(&net.account(1, 0), "balcony").await;
        assert_eq!(net.router.sessions().await, 2);
        let account = net.account(0, 0);
        let new = net.try_connect(&account, "orchard");
        let displaced = async {
            assert_eq!(old.closed().await, Close::Conflict);
            net.router.unbind(&old.key, vec![]).unwrap();
        };
        let (new, ()) = tokio::join!(new, displaced);
        let mut new = new.unwrap();
        assert_eq!(net.router.sessions().await, 2);
        net.router.close_account(&account).await;
        assert_eq!(new.closed().await, Close::NotAuthorized);
        net.router.unbind(&new.key, vec![]).unwrap();
        while net.router.sessions().await != 1 {
            tokio::task::yield_now().await;
        }
        net.router.close_all(Close::SystemShutdown).await;
        let mut other = other;
        assert_eq!(other.closed().await, Close::SystemShutdown);
    });
}

#[test]
fn a_login_from_before_the_account_was_closed_gets_no_resource() {
    run(async {
        let net = Net::new(Config::default()).await;
        let account = net.account(0, 0);
        let connected = |connected| BindParams {
            connected: Some(connected),
            ..BindParams::default()
        };
        net.connect_by(&account, "orchard", connected(0))
            .await
            .unwrap();
        net.router.close_account(&account).await;
        let BindRefused(error) = net
            .connect_by(&account, "balcony", connected(0))
            .await
            .unwrap_err();
        assert_eq!(error.condition, Condition::NotAuthorized);
        let later = net.connect_by(&account, "balcony", connected(u64::MAX));
        later.await.unwrap();
    });
}

#[test]
fn what_becomes_durable_while_a_client_binds_reaches_it_by_xep0386_s3() {
    run(async {
        let net = Net::new(Config::default()).await;
        let account = net.account(0, 0);
        let romeo = net.connect(&account, "orchard").await;
        net.store.close();
        let item = "<iq type='set' id='s'><query xmlns='jabber:iq:roster'><item jid='a@example.com'/></query></iq>";
        // Both wait behind the store, and then for the log together.
        net.submit(&romeo, &[item, &chat(net.account(1, 0).as_str(), 1)]);
        let terms = BindParams {
            carbons: true,
            ..BindParams::default()
        };
        let open = async {
            net.router.sessions().await;
            net.store.open();
        };
        let (bound, ()) = tokio::join!(net.connect_by(&account, "balcony", terms), open);
        let mut balcony = bound.unwrap();
        assert!(
            balcony
                .next()
                .await
                .contains("<sent xmlns='urn:xmpp:carbons:2'")
        );
        // It is taken for a session like any other.
        net.submit(&romeo, &[&chat(balcony.key.jid.as_str(), 2)]);
        assert!(balcony.next().await.contains("<body>2</body>"));
        net.is_settled().await;
    });
}

#[test]
fn a_session_that_does_not_end_is_asked_again_and_one_that_waits_is_asked_too() {
    run(async {
        let net = Net::new(Config::default()).await;
        let account = net.account(0, 0);
        let mut old = net.connect(&account, "orchard").await;
        let (waiting, mut closed) = net.begin_to_bind(&account, "orchard");
        let ending = async {
            assert_eq!(old.closed().await, Close::Conflict);
            net.router.close_account(&account).await;
            assert_eq!(closed.recv().await, Some(Close::NotAuthorized));
            while old.closed().await != Close::NotAuthorized {}
            // It may have missed the close request.
            old.closed().await;
            net.router.unbind(&old.key, vec![]).unwrap();
        };
        let (bound, ()) = tokio::join!(waiting, ending);
        bound.unwrap();
    });
}

#[test]
fn an_account_that_was_removed_is_forgotten() {
    run(async {
        use rookery_storage::AccountStore;
        let net = Net::new(Config::default()).await;
        let mut romeo = net.connect(&net.account(0, 0), "orchard").await;
        let juliet = net.connect(&net.account(1, 0), "balcony").await;
        let account = juliet.key.jid.bare();
        net.store.memory.delete_account(&account).await.unwrap();
        net.router.close_account(&account).await;
        net.router.unbind(&juliet.key, vec![]).unwrap();
        net.submit(&romeo, &[&chat(account.as_str(), 1)]);
        assert!(romeo.next().await.contains("<service-unavailable "));
        net.is_settled().await;
    });
}

#[test]
fn a_client_that_went_while_it_waited_to_bind_holds_no_resource() {
    run(async {
        let net = Net::new(Config::default()).await;
        net.store.close();
        let account = net.account(0, 0);
        let waiting = net.try_connect(&account, "orchard");
        assert!(
            tokio::time::timeout(Duration::from_millis(20), waiting)
                .await
                .is_err()
        );
        net.store.open();
        net.connect(&account, "other").await;
        assert_eq!(net.router.sessions().await, 1);
    });
}
