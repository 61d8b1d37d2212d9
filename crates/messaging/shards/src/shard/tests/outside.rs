//! Stanzas to and from a component, `irc.example.com`.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rookery_accounts::RouterConfig;
use rookery_delivery::{
    DomainService, RejectedStanza, SenderCredit, ServiceStanza, ServiceStanzaSink,
    UnreachableReason,
};
use tokio::sync::Notify;

use super::fixture::{ONE_STANZA, TestShards, parse, run, take_permit};

/// A test component that records its stanzas.
#[derive(Debug, Default)]
pub(super) struct FakeComponent {
    taken: Mutex<VecDeque<ServiceStanza>>,
    arrived: Notify,
    absent: AtomicBool,
}

impl DomainService for FakeComponent {
    fn domains(&self) -> Vec<String> {
        vec!["irc.example.com".to_owned()]
    }

    fn deliver(&self, outward: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        if self.absent.load(Ordering::SeqCst) {
            let why = UnreachableReason::NotConnected;
            return Err(Box::new(RejectedStanza {
                service_stanza: outward,
                why,
            }));
        }
        self.taken.lock().push_back(outward);
        self.arrived.notify_one();
        Ok(())
    }

    fn replaced(&self, _: &str) {
        self.absent.store(true, Ordering::SeqCst);
    }
}

impl FakeComponent {
    /// Waits for the component's next stanza.
    async fn next(&self) -> ServiceStanza {
        loop {
            if let Some(outward) = self.taken.lock().pop_front() {
                return outward;
            }
            self.arrived.notified().await;
        }
    }

    /// Returns the next stanza as text, and reports it to the router as written.
    pub(super) async fn reads(&self, shards: &TestShards) -> String {
        let stanza = self.next().await.stanza;
        shards.router.written(stanza.kind);
        let mut out = Vec::new();
        stanza.write(&mut out);
        String::from_utf8(out).unwrap()
    }
}

/// Submits stanzas from the component.
fn send(shards: &TestShards, stanzas: &[&str]) {
    let stanzas = parse(stanzas).into_iter().map(|stanza| (stanza, None));
    ServiceStanzaSink::submit(
        &shards.router,
        stanzas.collect(),
        take_permit(&SenderCredit::new(ONE_STANZA)),
    );
}

#[test]
fn stanzas_to_a_component_reach_it_in_order_with_their_credit_by_rfc6120_s10_5() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let credit = SenderCredit::new(ONE_STANZA);
        let stanzas = [
            "<message to='#verona@irc.example.com' type='chat'><body>1</body></message>",
            "<iq to='irc.example.com' type='get' id='2'><query xmlns='jabber:iq:roster'/></iq>",
            "<presence to='#verona@irc.example.com/romeo'/>",
        ];
        shards.submit_with(&romeo, &stanzas, take_permit(&credit));
        let first = shards.component.next().await;
        assert!(first.stanza.has("body", "jabber:client"));
        assert_eq!(first.stanza.from.as_ref(), Some(&romeo.key.jid));
        assert_eq!(
            credit.in_flight().stanzas,
            1,
            "until the component has them"
        );
        shards.router.written(first.stanza.kind);
        assert!(shards.component.reads(&shards).await.contains("id='2'"));
        assert!(
            shards
                .component
                .reads(&shards)
                .await
                .starts_with("<presence")
        );
        shards.wait_settled().await;
    });
}

#[test]
fn a_remote_emoji_jid_sends_only_unstored_stanzas_if_it_is_turned_off() {
    let default = RouterConfig::default().remote_emoji_jids;
    for (remote_emoji_jids, expected) in [(false, "type='groupchat'"), (default, "type='chat'")] {
        run(async move {
            let shards = TestShards::new(RouterConfig {
                remote_emoji_jids,
                ..RouterConfig::default()
            })
            .await;
            let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
            for kind in ["chat", "groupchat"] {
                let to = &romeo.key.jid;
                send(
                    &shards,
                    &[&format!(
                        "<message from='☕@remote.example' to='{to}' type='{kind}'><body/></message>"
                    )],
                );
            }
            assert!(romeo.next().await.contains(expected));
        });
    }
}

#[test]
fn subscription_to_a_component_and_its_presence_go_both_ways_by_rfc6121_s3_1() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        let bare = romeo.key.jid.bare().to_string();
        shards.submit(&romeo, &["<presence/>"]);
        romeo.next().await;
        shards.submit(
            &romeo,
            &["<presence to='irc.example.com' type='subscribe'/>"],
        );
        let asked = shards.component.reads(&shards).await;
        assert!(asked.contains("type='subscribe'") && asked.contains(&format!("from='{bare}'")));
        let from = format!("from='irc.example.com' to='{bare}'");
        send(
            &shards,
            &[
                &format!("<presence {from} type='subscribed'/>"),
                &format!("<presence {from}/>"),
            ],
        );
        let mut online = romeo.next().await;
        while !online.starts_with("<presence from='irc.example.com'") || online.contains("type=") {
            online = romeo.next().await;
        }
        // A new resource probes the component's presence (§4.3.1).
        let balcony = shards.connect(&shards.account(0, 0), "balcony").await;
        shards.submit(&balcony, &["<presence/>"]);
        assert!(
            shards
                .component
                .reads(&shards)
                .await
                .contains("type='probe'")
        );
        // Removing the roster item ends the subscription (RFC 6121 §2.5.2).
        let item = "<item jid='irc.example.com' subscription='remove'/>";
        let remove = format!("<query xmlns='jabber:iq:roster'>{item}</query>");
        shards.submit(&romeo, &[&format!("<iq type='set' id='r'>{remove}</iq>")]);
        assert!(
            shards
                .component
                .reads(&shards)
                .await
                .contains("type='unsubscribe'")
        );
    });
}

#[test]
fn an_absent_component_is_reported_as_temporarily_unavailable_by_rfc6120_s8_3_3_19() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let mut romeo = shards.connect(&shards.account(0, 0), "orchard").await;
        shards.component.absent.store(true, Ordering::SeqCst);
        let message = "<message to='irc.example.com' id='m'><body>1</body></message>";
        shards.submit(&romeo, &[message]);
        let error = romeo.next().await;
        assert!(
            error.contains("service-unavailable") && error.contains("type='wait'"),
            "{error}"
        );
        shards.wait_settled().await;
    });
}

#[test]
fn stanzas_that_a_component_did_not_read_are_bounced() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let mut romeo = shards.connect(&shards.account(1, 0), "orchard").await;
        let message = "<message to='irc.example.com' id='m'><body>1</body></message>";
        shards.submit(&romeo, &[message]);
        let unread = shards.component.next().await;
        shards
            .router
            .returned(vec![unread], UnreachableReason::NotReading)
            .await;
        assert!(romeo.next().await.contains("remote-server-timeout"));
        shards.wait_settled().await;
    });
}

#[test]
fn a_component_gets_replies_from_a_host_by_rfc6120_s10_5_1() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let addresses = "from='irc.example.com' to='example.com'";
        let request = format!("<iq {addresses} type='get' id='1'><later xmlns='test'/></iq>");
        let unknown = format!("<iq {addresses} type='get' id='2'><what xmlns='test'/></iq>");
        let message = format!("<message {addresses} id='3'><body>?</body></message>");
        let result = format!("<iq {addresses} type='result' id='4'/>");
        send(&shards, &[&request, &unknown, &message, &result]);
        assert!(
            shards
                .component
                .reads(&shards)
                .await
                .contains("id='2' type='error'")
        );
        assert!(
            shards
                .component
                .reads(&shards)
                .await
                .contains("id='3' type='error'")
        );
        shards.answer_later();
        assert!(
            shards
                .component
                .reads(&shards)
                .await
                .contains("id='1' type='result'")
        );
        shards.wait_settled().await;
    });
}

#[test]
fn a_component_cannot_send_to_other_servers_yet() {
    run(async {
        let shards = TestShards::new(RouterConfig::default()).await;
        let addresses = "from='irc.example.com' to='romeo@example.net'";
        send(
            &shards,
            &[
                &format!("<message {addresses} id='1'><body>?</body></message>"),
                &format!("<message {addresses} id='2' type='error'/>"),
            ],
        );
        assert!(
            shards
                .component
                .reads(&shards)
                .await
                .contains("remote-server-not-found")
        );
        shards.wait_settled().await;
    });
}
