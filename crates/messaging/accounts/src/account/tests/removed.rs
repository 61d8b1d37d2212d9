//! Contacts whose accounts are removed (XEP-0077 §3.2).

use futures_util::FutureExt;
use rookery_auth::AccountManager;
use rookery_storage::{
    AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, AccountStore, RosterItem,
    StoredAccountState, Subscription, WriteFencingToken, removal,
};

use super::super::{AccountInput, removal_notice};
use super::server::{TestServer, bare, split_version};

const ROMEO: &str = "romeo@example.com/orchard";
const JULIET: &str = "juliet@example.com/balcony";

fn server() -> TestServer {
    let mut server = TestServer::new(&["romeo", "juliet"]);
    server.login(ROMEO);
    server.login(JULIET);
    server
}

/// Deletes Romeo's account, records the removal in Juliet's stored data, and sends her account the removal notice.
fn remove_romeo(server: &mut TestServer) {
    let (romeo, juliet) = (bare("romeo@example.com"), bare("juliet@example.com"));
    let note = AccountRecordUpdate {
        account: juliet.clone(),
        writes: vec![AccountRecordWrite::Put {
            kind: removal::REMOVED_CONTACT_KIND,
            name: romeo.to_string(),
            value: Vec::new(),
            terms: vec![removal::account_search_term(&romeo)],
        }],
        limit: u64::MAX,
    };
    server
        .store
        .update_data(note, WriteFencingToken::NONE)
        .now_or_never()
        .unwrap()
        .unwrap();
    let removed = server.store.delete_account(&romeo).now_or_never().unwrap();
    assert_eq!(removed, Ok(true));
    server.accounts.remove(&romeo);
    let notice = removal_notice(&romeo, &juliet).unwrap();
    server.input(&juliet, AccountInput::Received(notice, None));
}

/// Juliet's account in the store.
fn stored_juliet(server: &TestServer) -> StoredAccountState {
    let (juliet, kinds) = (
        bare("juliet@example.com"),
        [
            removal::REMOVED_CONTACT_KIND,
            AccountManager::PRE_APPROVAL_KIND,
        ],
    );
    let stored = server.store.load_account(&juliet, &kinds).now_or_never();
    stored.unwrap().unwrap().unwrap()
}

/// Romeo's item in juliet's roster.
fn romeo(server: &TestServer) -> Option<RosterItem> {
    let mut items = stored_juliet(server).roster.items.into_iter();
    items.find(|item| item.jid == bare("romeo@example.com"))
}

fn record_count(server: &TestServer) -> usize {
    stored_juliet(server).data.len()
}

fn received(server: &mut TestServer) -> Vec<String> {
    let received = server.received(JULIET);
    received.iter().map(|it| split_version(it).1).collect()
}

#[test]
fn subscriptions_end_in_both_directions_with_one_push() {
    let mut server = server();
    server.befriend(ROMEO, JULIET);
    remove_romeo(&mut server);
    let told = |kind: &str| {
        format!("<presence from='romeo@example.com' to='juliet@example.com' type='{kind}'/>")
    };
    let received = received(&mut server);
    assert_eq!(received[..2], [told("unsubscribed"), told("unsubscribe")]);
    assert!(received[2].contains("<item jid='romeo@example.com' subscription='none'/>"));
    assert_eq!(received.len(), 3);
    assert_eq!(romeo(&server).unwrap().subscription, Subscription::None);
    assert_eq!(record_count(&server), 0, "the record is deleted");
}

#[test]
fn pending_subscription_requests_end_in_either_direction() {
    let mut server = server();
    server.send(
        ROMEO,
        "<presence type='subscribe' to='juliet@example.com'/>",
    );
    server.clear_received();
    remove_romeo(&mut server);
    assert_eq!(romeo(&server), None, "no roster item remains");
    let mut server = self::server();
    server.send(
        JULIET,
        "<presence type='subscribe' to='romeo@example.com'/>",
    );
    remove_romeo(&mut server);
    assert!(!romeo(&server).unwrap().pending_out);
}

#[test]
fn a_pre_approval_does_not_pass_to_the_next_owner_of_the_jid() {
    let mut server = server();
    server.send(
        JULIET,
        "<presence type='subscribed' to='romeo@example.com'/>",
    );
    assert!(romeo(&server).unwrap().approved);
    let terms = vec![removal::account_search_term(&bare("romeo@example.com"))];
    let found =
        (server.store).find_data("example.com", AccountManager::PRE_APPROVAL_KIND, terms, 10);
    assert_eq!(found.now_or_never().unwrap().unwrap().len(), 1);
    remove_romeo(&mut server);
    assert!(!romeo(&server).unwrap().approved);
    assert_eq!(record_count(&server), 0);
}

#[test]
fn a_cancelled_pre_approval_leaves_no_record() {
    let item = "<item jid='romeo@example.com' subscription='remove'/>";
    let query = format!("<query xmlns='jabber:iq:roster'>{item}</query>");
    for end in [
        "<presence type='unsubscribed' to='romeo@example.com'/>".to_owned(),
        format!("<iq type='set' id='1'>{query}</iq>"),
    ] {
        let mut server = server();
        server.send(
            JULIET,
            "<presence type='subscribed' to='romeo@example.com'/>",
        );
        assert_eq!(record_count(&server), 1);
        server.send(JULIET, &end);
        assert_eq!(record_count(&server), 0, "{end}");
    }
}

#[test]
fn a_failed_roster_write_leaves_the_removal_to_be_retried() {
    let mut server = server();
    server.befriend(ROMEO, JULIET);
    let (romeo, juliet) = (bare("romeo@example.com"), bare("juliet@example.com"));
    server.fail_store(true);
    let told = removal_notice(&romeo, &juliet).unwrap();
    server.input(&juliet, AccountInput::Received(told, None));
    server.fail_store(false);
    assert!(received(&mut server).is_empty());
    assert_eq!(
        self::romeo(&server).unwrap().subscription,
        Subscription::Both
    );
    remove_romeo(&mut server);
    assert_eq!(
        self::romeo(&server).unwrap().subscription,
        Subscription::None
    );
}

#[test]
fn only_the_host_can_announce_an_account_removal() {
    let mut server = server();
    server.befriend(ROMEO, JULIET);
    let item = "<item xmlns='jabber:iq:roster' jid='romeo@example.com' subscription='remove'/>";
    for sender in [ROMEO, JULIET] {
        server.send(
            sender,
            &format!("<presence type='unsubscribed' from='example.com' to='juliet@example.com'>{item}</presence>"),
        );
    }
    assert_eq!(romeo(&server).unwrap().subscription, Subscription::From);
}
