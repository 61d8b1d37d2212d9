//! Accounts that are removed, and their contacts (XEP-0077 §3.2; RFC 6121 §4.3.2).

use rookery_accounts::RouterConfig;
use rookery_stanza::BareJid;
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore, RosterItem,
    RosterStore, RosterUpdate, RosterWrite, Subscription, WriteFencingToken, removal,
};

use super::fixture::{Client, TestShards, run};

/// Creates a mutual subscription between an account and a contact.
pub(super) async fn befriend(shards: &TestShards, account: &BareJid, contact: &BareJid) {
    let item = RosterItem {
        jid: contact.clone(),
        name: None,
        groups: Vec::new(),
        subscription: Subscription::Both,
        pending_out: false,
        approved: false,
        pending_in: None,
        listed: true,
        changed: 1,
    };
    let update = RosterUpdate {
        account: account.clone(),
        version: 1,
        floor: 0,
        writes: vec![RosterWrite::Put(item)],
    };
    assert!(
        shards
            .store
            .memory
            .update_roster(update, WriteFencingToken::NONE)
            .await
            .unwrap()
    );
}

/// Deletes the account and stores a removal record for each contact, as account management does.
pub(super) async fn remove(shards: &TestShards, account: &BareJid, contacts: &[&BareJid]) {
    for contact in contacts {
        let note = AccountRecordUpdate {
            account: (*contact).clone(),
            writes: vec![AccountRecordWrite::Put {
                kind: removal::REMOVED_CONTACT_KIND,
                name: account.to_string(),
                value: Vec::new(),
                terms: vec![removal::account_search_term(account)],
            }],
            limit: u64::MAX,
        };
        shards
            .store
            .memory
            .update_data(note, WriteFencingToken::NONE)
            .await
            .unwrap();
    }
    assert!(shards.store.memory.delete_account(account).await.unwrap());
}

pub(super) async fn subscription(shards: &TestShards, account: &BareJid) -> Subscription {
    let stored = shards
        .store
        .memory
        .load_account(account, &[])
        .await
        .unwrap();
    stored.unwrap().roster.items[0].subscription
}

/// Whether a client receives both `unsubscribe` and `unsubscribed`.
pub(super) async fn is_unsubscribed(client: &mut Client) -> bool {
    let told = [client.next().await, client.next().await];
    told[0].contains("type='unsubscribed'") && told[1].contains("type='unsubscribe'")
}

pub(super) const ROSTER: &str = "<iq type='get' id='r'><query xmlns='jabber:iq:roster'/></iq>";

#[test]
fn subscriptions_to_a_removed_account_end_for_online_and_offline_contacts() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let [romeo, there, away] = [(0, 0), (1, 0), (1, 1)].map(|(s, n)| shards.account(s, n));
        for contact in [&there, &away] {
            befriend(&shards, contact, &romeo).await;
        }
        let mut juliet = shards.connect(&there, "balcony").await;
        shards.submit(&juliet, &[ROSTER]);
        juliet.next().await;
        remove(&shards, &romeo, &[&there, &away]).await;
        shards.router.close_account(&romeo).await;
        for contact in [&there, &away] {
            assert_eq!(subscription(&shards, contact).await, Subscription::None);
        }
        assert!(is_unsubscribed(&mut juliet).await);
    });
}

#[test]
fn a_missed_account_removal_is_applied_at_the_contacts_next_login() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let (romeo, juliet) = (shards.account(0, 0), shards.account(1, 0));
        befriend(&shards, &juliet, &romeo).await;
        remove(&shards, &romeo, &[&juliet]).await;
        // The JID is registered again before the contact logs in.
        shards.create(&romeo).await;
        let mut client = shards.connect(&juliet, "balcony").await;
        shards.submit(&client, &[ROSTER]);
        assert!(client.next().await.contains("subscription='none'"));
    });
}

#[test]
fn a_contact_on_a_component_is_unsubscribed_when_the_account_is_removed() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let romeo = shards.account(0, 0);
        let gateway = BareJid::parse("verona@irc.example.com").unwrap();
        befriend(&shards, &romeo, &gateway).await;
        let state = shards
            .store
            .load_account(&romeo, &[])
            .await
            .unwrap()
            .unwrap();
        remove(&shards, &romeo, &[]).await;
        let farewells = removal::subscription_cancellations(&romeo, &state.roster.items[0]);
        shards.router.send_all(farewells.collect()).await;
        for end in ["unsubscribed", "unsubscribe"] {
            let told = shards.component.reads(&shards).await;
            assert!(told.contains(&format!("type='{end}'")), "{told}");
        }
    });
}

#[test]
fn a_subscription_to_a_nonexistent_account_ends_by_rfc6121_s4_3_2() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let (nobody, account) = (shards.account(0, 7), shards.account(1, 0));
        befriend(&shards, &account, &nobody).await;
        let mut juliet = shards.connect(&account, "balcony").await;
        shards.submit(&juliet, &[ROSTER, "<presence/>"]);
        juliet.next().await;
        juliet.next().await;
        assert!(juliet.next().await.contains("type='unsubscribed'"));
        assert!(juliet.next().await.contains("subscription='from'"));
        assert!(juliet.next().await.contains("type='unsubscribe'"));
        assert!(juliet.next().await.contains("subscription='none'"));
    });
}

#[test]
fn probing_an_offline_contact_keeps_the_subscription() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let (away, account) = (shards.account(0, 0), shards.account(1, 0));
        befriend(&shards, &account, &away).await;
        befriend(&shards, &away, &account).await;
        for resource in ["balcony", "chamber"] {
            let mut juliet = shards.connect(&account, resource).await;
            shards.submit(&juliet, &["<presence/>"]);
            juliet.next().await;
        }
        // This call waits for the actor of the contact's account, so the presence probe has been
        // answered when it returns.
        shards.router.close_account(&away).await;
        assert_eq!(subscription(&shards, &account).await, Subscription::Both);
    });
}
