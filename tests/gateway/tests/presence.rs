//! Presence in both directions (RFC 8048), across restarts, blocking, backups and account deletion.

use rookery_testkit::{Client, Server};

use crate::proxy::{ROMEO, ScriptedSipProxy, SipText};
use crate::xmpp::{become_contacts, juliet, set, show_device, stanza_with};

const SUBSCRIPTIONS: &str = "rookery_sip_subscriptions";

async fn start(sip: &str) -> (Server, ScriptedSipProxy, Client, SipText) {
    let mut proxy = ScriptedSipProxy::start().await;
    let server = Server::start(proxy.options(sip, "")).await.unwrap();
    let mut client = juliet(&server).await;
    let notify = become_contacts(&mut client, &mut proxy).await;
    (server, proxy, client, notify)
}

fn run(server: &Server, arguments: &[&str]) {
    let output = server.command(arguments).unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
}

#[tokio::test]
async fn contacts_see_each_other_until_the_roster_item_is_removed() {
    let (server, mut proxy, mut client, notify) = start("").await;
    assert!(
        notify.0.starts_with("NOTIFY sip:romeo@phone.example "),
        "{notify:?}"
    );
    assert_eq!(
        notify.header("Contact"),
        format!("<sip:juliet@{};transport=udp>", proxy.gateway)
    );
    client
        .send("<presence><show>away</show><status>asleep</status></presence>")
        .await
        .unwrap();
    assert!(
        proxy
            .notified("<note>asleep</note>")
            .await
            .body()
            .contains("<rpid:away/>")
    );
    // A second device of an approved subscriber needs no new approval.
    let second = SipText::subscribe("juliet");
    assert_eq!(proxy.ask(&second).await.header("Expires"), "600");
    assert_eq!(
        proxy.notified("asleep").await.header("Call-ID"),
        second.header("Call-ID")
    );
    set(
        &mut client,
        &format!(
            "<query xmlns='jabber:iq:roster'><item jid='{ROMEO}' subscription='remove'/></query>"
        ),
    )
    .await;
    assert_eq!(proxy.accept("SUBSCRIBE").await.header("Expires"), "0");
    proxy.notified("terminated;reason=rejected").await;
    server.until_metric(SUBSCRIPTIONS, 0.0).await.unwrap();
}

#[tokio::test]
async fn a_subscription_is_refreshed_only_while_the_user_is_logged_in() {
    let mut proxy = ScriptedSipProxy::start().await;
    let server = Server::start(proxy.options("subscription_seconds = 2", ""))
        .await
        .unwrap();
    let mut client = juliet(&server).await;
    client
        .send(format!("<presence to='{ROMEO}' type='subscribe'/>"))
        .await
        .unwrap();
    show_device(&mut client, &mut proxy, "phone").await;
    let refresh = proxy.accept("SUBSCRIBE").await;
    assert_eq!(
        (refresh.header("CSeq"), refresh.header("Expires")),
        ("2 SUBSCRIBE", "2")
    );
    client.log_out().await.unwrap();
    while proxy.accept("SUBSCRIBE").await.header("Expires") != "0" {}
    server.until_metric(SUBSCRIPTIONS, 0.0).await.unwrap();
    show_device(&mut juliet(&server).await, &mut proxy, "desk").await;
}

#[tokio::test]
async fn a_blocked_watcher_sees_the_user_as_offline() {
    let (_server, mut proxy, mut client, _) = start("").await;
    set(
        &mut client,
        &format!("<block xmlns='urn:xmpp:blocking'><item jid='{ROMEO}'/></block>"),
    )
    .await;
    proxy.notified("<basic>closed").await;
    client
        .send("<presence><status>hiding</status></presence>")
        .await
        .unwrap();
    let fetch = SipText::subscribe("juliet").replace("\r\nEvent:", "\r\nExpires: 0\r\nEvent:");
    proxy.ask(&fetch).await;
    assert!(
        proxy
            .accept("NOTIFY")
            .await
            .body()
            .contains("<basic>closed")
    );
    set(&mut client, "<unblock xmlns='urn:xmpp:blocking'/>").await;
    proxy.notified("hiding").await;
}

#[tokio::test]
async fn a_watcher_keeps_its_dialog_across_a_crash_and_a_restore() {
    let (mut server, mut proxy, _client, before) = start("").await;
    server.kill().unwrap();
    let backup = server.directory().join("backup");
    run(&server, &["backup", "create", backup.to_str().unwrap()]);
    std::fs::remove_dir_all(server.data()).unwrap();
    run(&server, &["backup", "restore", backup.to_str().unwrap()]);
    server.restart().await.unwrap();
    let after = proxy.notified("<basic>closed").await;
    assert_eq!(
        ["Call-ID", "From", "To"].map(|it| after.header(it)),
        ["Call-ID", "From", "To"].map(|it| before.header(it))
    );
    show_device(&mut juliet(&server).await, &mut proxy, "desk").await;
    proxy.notified("<basic>open").await;
}

#[tokio::test]
async fn a_resumable_session_stays_online_for_its_watchers_across_a_restart() {
    let (mut server, mut proxy, mut client, _) = start("").await;
    client
        .send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>")
        .await
        .unwrap();
    client.until(|it| it.name() == "enabled").await.unwrap();
    client.abort();
    assert!(server.terminate().await.unwrap().success());
    server.restart().await.unwrap();
    assert!(proxy.accept("NOTIFY").await.body().contains("<basic>open"));
    assert_eq!(proxy.accept("SUBSCRIBE").await.header("Expires"), "600");
}

#[tokio::test]
async fn deleting_the_account_ends_its_subscriptions_even_while_the_server_is_down() {
    for is_running in [true, false] {
        let (mut server, mut proxy, _client, _) = start("").await;
        if !is_running {
            server.kill().unwrap();
        }
        run(&server, &["user", "delete", "juliet@localhost"]);
        if !is_running {
            server.restart().await.unwrap();
        }
        proxy.notified("terminated;reason=rejected").await;
        server.until_metric(SUBSCRIPTIONS, 0.0).await.unwrap();
    }
}

#[tokio::test]
async fn a_retargeted_subscription_is_found_by_its_dialog_s12_2_2() {
    let (mut server, mut proxy, _client, _) = start("").await;
    let mut refreshes = Vec::new();
    for alias in [
        "<sip:100@sip.example>",
        "\"<J>\" <tel:+1555>",
        "<sip:nurse@localhost>",
    ] {
        let request = SipText::subscribe("juliet").with("To", alias);
        let response = proxy.ask(&request).await;
        proxy.notified(alias).await;
        let target = response.header("Contact").trim_matches(['<', '>']);
        refreshes.push(
            request
                .replace("sip:juliet@localhost", target)
                .with("To", response.header("To"))
                .with("CSeq", "2 SUBSCRIBE"),
        );
    }
    server.kill().unwrap();
    server.restart().await.unwrap();
    for refresh in refreshes {
        assert_eq!(proxy.ask(&refresh).await.status(), 200, "{refresh:?}");
        let stranger = refresh
            .replace(ROMEO, "paris@sip.example")
            .with("CSeq", "3 SUBSCRIBE");
        assert_eq!(proxy.ask(&stranger).await.status(), 481);
    }
    // The phone answers a subscription to an alias from the user's main address.
    let mut client = juliet(&server).await;
    client
        .send("<presence to='200@sip.example' type='subscribe'/>")
        .await
        .unwrap();
    let subscribe = proxy.accept("SUBSCRIBE sip:200@").await;
    assert_eq!(proxy.ask(&subscribe.notify("desk")).await.status(), 200);
    stanza_with(&mut client, &["200@sip.example/desk"]).await;
}
