//! Tests the hooks through which features extend an account's stanza handling, using a test feature.

use std::sync::Arc;

use futures_util::FutureExt;
use rookery_extension::{
    AccountData, AccountView, Feature, FeatureAction, FeatureRegistry, FeatureSpec,
    FeatureStateUpdate, FilterVerdict, HostStanzaHandler, IqAnswer, IqAnswerWithActions, IqContext,
    IqHandler, IqHandlerScope, IqMethod, IqRequest, IqToClient, PresenceEvent,
    SenderRelationToAccount, SessionData, SessionEventHandler, StanzaFilter, VirtualHost,
};
use rookery_stanza::{Condition, Jid, PresenceType, Stanza, StanzaError};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_storage::{
    AccountRecord, AccountRecordStore, AccountRecordUpdate, AccountRecordWrite, StoreError,
};
use rookery_xml::Element;

use super::server::{TestServer, bare, jid};

const ROMEO: &str = "romeo@example.com/orchard";
const JULIET: &str = "juliet@example.com/balcony";
pub(super) const NS: &str = "test:points";

/// A test feature that blocks stanzas to and from one localpart, stored per account.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalpartBlocker;

#[derive(Debug)]
struct BlockedLocalpart(String);

/// `<shun name='…'/>`: sets the localpart to block.
pub(super) struct BlockRequest(String);

impl AccountData for BlockedLocalpart {
    const KIND: &'static str = "shunned";

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        let name = |datum: &AccountRecord| String::from_utf8(datum.value.clone()).unwrap();
        Ok(records.first().map(name).map(Self))
    }
}

fn blocks(account: AccountView<'_>, jid: Option<&Jid>) -> bool {
    let blocked = account.feature_state.get::<BlockedLocalpart>();
    blocked.is_some_and(|blocked| jid.and_then(Jid::local) == Some(&blocked.0))
}

impl StanzaFilter for LocalpartBlocker {
    fn outbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> FilterVerdict {
        assert_ne!(stanza.id.as_deref(), Some("panic"));
        if blocks(account, stanza.to.as_ref()) {
            return FilterVerdict::Refuse(Condition::NotAcceptable.into());
        }
        FilterVerdict::Pass
    }

    fn inbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> FilterVerdict {
        assert!(stanza.is_error() || stanza.id.as_deref() != Some("panic-inbound"));
        match blocks(account, stanza.from.as_ref()) {
            true if stanza.id.as_deref() == Some("quiet") => FilterVerdict::Ignore,
            true => FilterVerdict::Refuse(Condition::ServiceUnavailable.into()),
            false => FilterVerdict::Pass,
        }
    }

    fn shares_presence(&self, with: &Jid, account: AccountView<'_>) -> bool {
        !blocks(account, Some(with))
    }
}

impl IqRequest for BlockRequest {
    const NAME: &'static str = "shun";
    const NAMESPACE: &'static str = NS;

    fn parse(_: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        let name = payload.attribute("name").unwrap_or_default();
        Ok(Self(name.to_owned()))
    }
}

impl IqHandler for LocalpartBlocker {
    type Request = BlockRequest;
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: false,
        account: Some(SenderRelationToAccount::Own),
    };

    fn handle(&self, BlockRequest(name): BlockRequest, context: IqContext<'_>) -> IqAnswer {
        let (local, resource) = name.split_once('/').unwrap_or((&name, ""));
        let contact = jid(format!("{local}@example.com/{resource}").trim_end_matches('/'));
        let update = AccountRecordUpdate {
            account: context.account.jid.clone(),
            writes: vec![AccountRecordWrite::Put {
                kind: BlockedLocalpart::KIND,
                name: String::new(),
                value: name.clone().into_bytes(),
                terms: Vec::new(),
            }],
            limit: 100,
        };
        let push = Element::new("shunned", NS).with_attribute("name", name.clone());
        let outcome = IqAnswerWithActions {
            answer: Ok(None),
            before: vec![
                if name == "bye" {
                    FeatureAction::UnsubscribeFromPushes(NS)
                } else {
                    FeatureAction::SubscribeToPushes(NS)
                },
                FeatureAction::HidePresence(vec![contact]),
                FeatureAction::UpdateState(FeatureStateUpdate::new(Some(BlockedLocalpart(name)))),
                FeatureAction::Store(update),
            ],
            after: vec![FeatureAction::Push {
                topic: NS,
                payload: push,
            }],
        };
        IqAnswer::Ordered(async move { outcome }.boxed())
    }
}

impl SessionEventHandler for LocalpartBlocker {
    fn on_presence(
        &self,
        event: PresenceEvent<'_>,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let mut orders = Vec::new();
        if event.initial {
            orders.push(FeatureAction::QueryClient(IqToClient {
                session: event.session.clone(),
                payload: Element::new("who", NS),
                tag: "points:who".to_owned(),
            }));
        }
        if !account.available {
            let note = Stanza::presence(PresenceType::Unavailable);
            orders.push(FeatureAction::Send(
                note.with_from(account.jid.to_jid())
                    .with_to(jid("juliet@example.com"))
                    .with_id("last"),
            ));
        }
        orders
    }

    fn on_client_reply(
        &self,
        _: &Jid,
        tag: &str,
        answer: &Result<Option<Element>, StanzaError>,
        _: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let known = tag == "points:who" && answer.is_ok();
        let name = if known { "known" } else { "unknown" };
        vec![FeatureAction::Push {
            topic: NS,
            payload: Element::new(name, NS),
        }]
    }
}

impl HostStanzaHandler for LocalpartBlocker {
    fn handle(
        &self,
        stanza: &Stanza,
        _: &Arc<VirtualHost>,
        _: AccountView<'_>,
    ) -> Option<Result<Vec<Stanza>, StanzaError>> {
        match stanza.id.as_deref()? {
            "spread" => {
                let to = |to: &str| stanza.clone().with_to(jid(to));
                let addresses = ["juliet@example.com", "nobody@example.com", "example.com"];
                Some(Ok(addresses.into_iter().map(to).collect()))
            }
            "refuse" => Some(Err(Condition::NotAcceptable.into())),
            _ => None,
        }
    }
}

impl Feature for LocalpartBlocker {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "shunning",
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.account_data::<BlockedLocalpart>();
        registry.filter(*self);
        registry.iq(*self);
        registry.session_events(*self);
        registry.host_handler(*self);
    }
}

/// A server on which Romeo and Juliet are online and subscribed to each other.
fn server() -> TestServer {
    let mut server = TestServer::new(&["romeo", "juliet"]).with_feature(LocalpartBlocker);
    server.login(ROMEO);
    server.login(JULIET);
    server.befriend(ROMEO, JULIET);
    server.clear_received();
    server
}

fn block(server: &mut TestServer, name: &str) -> Vec<String> {
    let block = format!("<iq type='set' id='s'><shun xmlns='{NS}' name='{name}'/></iq>");
    server.send(ROMEO, &block);
    server.received(ROMEO)
}

const MESSAGE: &str =
    "<message type='chat' to='juliet@example.com' id='m'><body>x</body></message>";

#[test]
fn filters_bounce_or_drop_stanzas_in_both_directions() {
    let mut server = server();
    block(&mut server, "juliet");
    server.clear_received();
    server.send(ROMEO, MESSAGE);
    let [returned] = &server.received(ROMEO)[..] else {
        panic!("one answer");
    };
    assert!(returned.contains("<not-acceptable "), "{returned}");
    assert!(server.received(JULIET).is_empty());

    let inbound = "<message type='chat' to='romeo@example.com' id='m'><body>x</body></message>";
    server.send(JULIET, inbound);
    let [returned] = &server.received(JULIET)[..] else {
        panic!("one answer");
    };
    assert!(returned.contains("<service-unavailable "), "{returned}");
    server.send(JULIET, &inbound.replace("'m'", "'quiet'"));
    assert!(server.received(JULIET).is_empty());
    assert!(server.received(ROMEO).is_empty());
}

#[test]
fn a_filter_panic_bounces_only_that_stanza() {
    let mut server = server();
    for id in ["panic", "panic-inbound"] {
        server.send(ROMEO, &MESSAGE.replace("'m'", &format!("'{id}'")));
        let [returned] = &server.received(ROMEO)[..] else {
            panic!("one answer");
        };
        assert!(returned.contains("<internal-server-error "), "{returned}");
    }
    server.send(ROMEO, MESSAGE);
    assert_eq!(server.received(JULIET).len(), 1);
}

#[test]
fn feature_state_is_reloaded_after_the_account_is_unloaded() {
    let mut server = server();
    block(&mut server, "juliet");
    server.disconnect(ROMEO, Vec::new());
    server.unload("romeo@example.com");
    server.clear_received();
    let message = "<message type='chat' to='romeo@example.com' id='m'><body>x</body></message>";
    server.send(JULIET, message);
    let [returned] = &server.received(JULIET)[..] else {
        panic!("one answer");
    };
    assert!(returned.contains("<service-unavailable "), "{returned}");
    let romeo = bare("romeo@example.com");
    let kept = server.store.read_data(&romeo, "shunned", None);
    assert_eq!(kept.now_or_never().unwrap().unwrap().len(), 1);
}

#[test]
fn a_hidden_contact_gets_unavailable_presence_and_no_further_updates() {
    let mut server = server();
    let [answer, push] = &block(&mut server, "juliet")[..] else {
        panic!("an answer, then a push");
    };
    assert!(answer.contains("type='result'"), "{answer}");
    assert!(push.contains("<shunned "), "{push}");
    let [gone] = &server.received(JULIET)[..] else {
        panic!("one presence");
    };
    assert!(gone.contains("type='unavailable'"), "{gone}");
    server.send(ROMEO, "<presence><show>away</show></presence>");
    assert!(server.received(JULIET).is_empty());
    server.disconnect(JULIET, Vec::new());
    server.login(JULIET);
    let seen = server.received(JULIET);
    assert!(!seen.iter().any(|it| it.contains(ROMEO)), "{seen:?}");
}

#[test]
fn hiding_from_a_full_jid_affects_only_that_resource() {
    let mut server = server();
    let chamber = "juliet@example.com/chamber";
    server.login(chamber);
    server.clear_received();
    block(&mut server, "juliet/chamber");
    assert!(server.received(JULIET).is_empty());
    assert_eq!(server.received(chamber).len(), 1);
}

#[test]
fn a_clients_reply_reaches_the_querying_feature_once() {
    let mut server = TestServer::new(&["romeo"]).with_feature(LocalpartBlocker);
    server.connect(ROMEO);
    server.send(ROMEO, "<presence/>");
    let received = server.received(ROMEO);
    let asked = received.iter().find(|it| it.contains("<who ")).unwrap();
    let id = asked
        .split("id='")
        .nth(1)
        .unwrap()
        .split('\'')
        .next()
        .unwrap();
    assert!(asked.contains("type='get'"), "{asked}");
    block(&mut server, "nobody");
    server.clear_received();
    let answer = format!("<iq type='result' id='{id}' to='romeo@example.com'/>");
    server.send(ROMEO, &answer);
    let [push] = &server.received(ROMEO)[..] else {
        panic!("one push");
    };
    assert!(push.contains("<known "), "{push}");
    server.send(ROMEO, &answer);
    assert!(server.received(ROMEO).is_empty());
}

#[test]
fn a_session_that_unfollows_a_topic_gets_no_pushes() {
    let pushes = |received: Vec<String>| {
        received
            .iter()
            .filter(|it| it.contains("<shunned "))
            .count()
    };
    let mut server = TestServer::new(&["romeo"]).with_feature(LocalpartBlocker);
    server.connect(ROMEO);
    for (name, expected) in [("bye", 0), ("nobody", 1), ("nobody", 1), ("bye", 0)] {
        assert_eq!(pushes(block(&mut server, name)), expected, "{name}");
    }
}

#[test]
fn a_pending_client_query_is_not_sent_again() {
    let questions =
        |received: Vec<String>| received.iter().filter(|it| it.contains("<who ")).count();
    let mut server = TestServer::new(&["romeo"]).with_feature(LocalpartBlocker);
    server.connect(ROMEO);
    for expected in [1, 0, 0] {
        server.send(ROMEO, "<presence/>");
        assert_eq!(questions(server.received(ROMEO)), expected);
        server.send(ROMEO, "<presence type='unavailable'/>");
    }
    server.disconnect(ROMEO, Vec::new());
    server.connect(ROMEO);
    server.send(ROMEO, "<presence/>");
    assert_eq!(questions(server.received(ROMEO)), 1);
}

#[derive(Debug, PartialEq)]
struct SessionMarker;

impl VersionedRecord for SessionMarker {
    const NAME: &'static str = "met";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode_body(_: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self)
    }
}

impl SessionData for SessionMarker {}

#[test]
fn session_data_survives_an_account_reload() {
    let mut server = server();
    block(&mut server, "juliet");
    let account = &mut server
        .accounts
        .get_mut(&bare("romeo@example.com"))
        .unwrap()
        .account;
    account
        .feature_state
        .apply(FeatureStateUpdate::for_session_data(Some(SessionMarker)));
    account.load(Some(Default::default()));
    assert!(account.feature_state.get::<BlockedLocalpart>().is_none());
    assert!(account.feature_state.get::<SessionMarker>().is_some());
}

#[test]
fn features_are_notified_when_the_last_resource_disconnects() {
    let mut server = server();
    server.disconnect(ROMEO, Vec::new());
    let received = server.received(JULIET);
    assert!(
        received.iter().any(|it| it.contains("id='last'")),
        "{received:?}"
    );
}

#[test]
fn multicast_copies_keep_their_sender_and_skip_host_handlers() {
    let mut server = server();
    let spread = "<message to='example.com' id='spread'><body>x</body></message>";
    server.send(ROMEO, spread);
    let [copy] = &server.received(JULIET)[..] else {
        panic!("one copy");
    };
    assert!(copy.contains(&format!("from='{ROMEO}'")), "{copy}");
    // Two errors: one for the unknown account, one for the host.
    assert_eq!(server.received(ROMEO).len(), 2);
    server.send(ROMEO, &spread.replace("spread", "refuse"));
    assert!(server.received(ROMEO)[0].contains("<not-acceptable "));
    server.send(ROMEO, &spread.replace("spread", "other"));
    assert!(server.received(ROMEO)[0].contains("<service-unavailable "));
}
