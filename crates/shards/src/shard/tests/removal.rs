//! Accounts that are removed, and their contacts (XEP-0077 §3.2; RFC 6121 §4.3.2).

use rookery_accounts::Config;
use rookery_stanza::BareJid;
use rookery_storage::{
    AccountStore, DataStore, DataUpdate, DataWrite, Fence, RosterItem, RosterStore, RosterUpdate,
    RosterWrite, Subscription, removal,
};

use super::net::{Client, Net, run};

/// Creates a mutual subscription between an account and a contact.
pub(super) async fn befriend(net: &Net, account: &BareJid, contact: &BareJid) {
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
        net.store
            .memory
            .update_roster(update, Fence::NONE)
            .await
            .unwrap()
    );
}

/// The account is removed, as it is where all accounts are managed.
pub(super) async fn remove(net: &Net, account: &BareJid, contacts: &[&BareJid]) {
    for contact in contacts {
        let note = DataUpdate {
            account: (*contact).clone(),
            writes: vec![DataWrite::Put {
                kind: removal::REMOVED,
                name: account.to_string(),
                value: Vec::new(),
                terms: vec![removal::about(account)],
            }],
            limit: u64::MAX,
        };
        net.store
            .memory
            .update_data(note, Fence::NONE)
            .await
            .unwrap();
    }
    assert!(net.store.memory.delete_account(account).await.unwrap());
}

pub(super) async fn subscription(net: &Net, account: &BareJid) -> Subscription {
    let stored = net.store.memory.load_account(account, &[]).await.unwrap();
    stored.unwrap().roster.items[0].subscription
}

/// Whether a client receives both `unsubscribe` and `unsubscribed`.
pub(super) async fn is_told(client: &mut Client) -> bool {
    let told = [client.next().await, client.next().await];
    told[0].contains("type='unsubscribed'") && told[1].contains("type='unsubscribe'")
}

pub(super) const ROSTER: &str = "<iq type='get' id='r'><query xmlns='jabber:iq:roster'/></iq>";

#[test]
fn contacts_lose_a_removed_account_whether_they_are_there_or_not() {
    run(async {
        let net = Net::new(Config::default()).await;
        let [romeo, there, away] = [(0, 0), (1, 0), (1, 1)].map(|(s, n)| net.account(s, n));
        for contact in [&there, &away] {
            befriend(&net, contact, &romeo).await;
        }
        let mut juliet = net.connect(&there, "balcony").await;
        net.submit(&juliet, &[ROSTER]);
        juliet.next().await;
        remove(&net, &romeo, &[&there, &away]).await;
        net.router.close_account(&romeo).await;
        for contact in [&there, &away] {
            assert_eq!(subscription(&net, contact).await, Subscription::None);
        }
        assert!(is_told(&mut juliet).await);
    });
}

#[test]
fn a_contact_whose_home_heard_nothing_loses_a_removed_account_with_the_next_login() {
    run(async {
        let net = Net::new(Config::default()).await;
        let (romeo, juliet) = (net.account(0, 0), net.account(1, 0));
        befriend(&net, &juliet, &romeo).await;
        remove(&net, &romeo, &[&juliet]).await;
        // The name has a new owner by now.
        net.create(&romeo).await;
        let mut client = net.connect(&juliet, "balcony").await;
        net.submit(&client, &[ROSTER]);
        assert!(client.next().await.contains("subscription='none'"));
    });
}

#[test]
fn a_component_hears_that_the_contact_of_its_users_is_removed() {
    run(async {
        let net = Net::new(Config::default()).await;
        let romeo = net.account(0, 0);
        let gateway = BareJid::parse("verona@irc.example.com").unwrap();
        befriend(&net, &romeo, &gateway).await;
        let state = net.store.load_account(&romeo, &[]).await.unwrap().unwrap();
        remove(&net, &romeo, &[]).await;
        let farewells = removal::farewells(&romeo, &state.roster.items[0]);
        net.router.send_all(farewells.collect()).await;
        for end in ["unsubscribed", "unsubscribe"] {
            let told = net.component.reads(&net).await;
            assert!(told.contains(&format!("type='{end}'")), "{told}");
        }
    });
}

#[test]
fn a_subscription_to_an_account_that_there_is_not_ends_by_rfc6121_s4_3_2() {
    run(async {
        let net = Net::new(Config::default()).await;
        let (nobody, account) = (net.account(0, 7), net.account(1, 0));
        befriend(&net, &account, &nobody).await;
        let mut juliet = net.connect(&account, "balcony").await;
        net.submit(&juliet, &[ROSTER, "<presence/>"]);
        juliet.next().await;
        juliet.next().await;
        assert!(juliet.next().await.contains("type='unsubscribed'"));
        assert!(juliet.next().await.contains("subscription='from'"));
        assert!(juliet.next().await.contains("type='unsubscribe'"));
        assert!(juliet.next().await.contains("subscription='none'"));
    });
}

#[test]
fn a_contact_that_is_away_stays_one() {
    run(async {
        let net = Net::new(Config::default()).await;
        let (away, account) = (net.account(0, 0), net.account(1, 0));
        befriend(&net, &account, &away).await;
        befriend(&net, &away, &account).await;
        for resource in ["balcony", "chamber"] {
            let mut juliet = net.connect(&account, resource).await;
            net.submit(&juliet, &["<presence/>"]);
            juliet.next().await;
        }
        // A probe has been answered once the next one has.
        net.router.close_account(&away).await;
        assert_eq!(subscription(&net, &account).await, Subscription::Both);
    });
}
