//! Tests of registration, with real password hashing.

use std::net::SocketAddr;
use std::sync::Arc;

use rookery_extension::{
    AccountView, EmptyRoster, EmptySessionsView, FeatureAction, FeatureStateMap, InstalledFeatures,
    IqAddressee, IqAnswerWithActions, IqMethod, IqRequest as _, PreLoginIqHandler as _,
    VirtualHost,
};
use rookery_stanza::payload::data_form::DataForm;
use rookery_stanza::{Jid, StanzaType};
use rookery_storage::memory::MemoryStore;
use rookery_storage::{
    AccountStore as _, RosterStore as _, RosterUpdate, RosterWrite, ScramCredentials,
    WriteFencingToken,
};
use rookery_xml::Element;

use super::*;
use crate::fixture::{TestHost, juliet, montague, parts_on, store};
use rookery_stanza::PresenceType;
use rookery_storage::{RosterItem, Subscription};

const GET: &str = "<query xmlns='jabber:iq:register'/>";

type IqReply = Result<Option<Element>, StanzaError>;

/// A host that allows new accounts.
struct RegistrationTestHost {
    registration: RegistrationFeature,
    store: Arc<MemoryStore>,
    host: Arc<VirtualHost>,
}

impl RegistrationTestHost {
    fn new() -> Self {
        Self::with(&RegistrationConfig::default())
    }

    fn with(config: &RegistrationConfig) -> Self {
        let store = store();
        let settings = ReloadableSettings::new(crate::FeaturesConfig {
            registration: config.clone(),
            ..crate::FeaturesConfig::default()
        });
        Self {
            registration: RegistrationFeature::new(&settings, &parts_on(store.clone())),
            store,
            host: Arc::new(VirtualHost {
                registration: true,
                ..montague()
            }),
        }
    }

    /// Sends a request from an unauthenticated client.
    async fn newcomer(&self, method: IqMethod, query: &str, last: u8) -> IqReply {
        let peer = SocketAddr::from(([192, 0, 2, last], 5000));
        let payload = Element::parse_str(query).unwrap();
        let newcomers = &self.registration.signup;
        newcomers.handle(method, payload, &self.host, peer).await
    }

    async fn register(&self, name: &str, password: &str) -> IqReply {
        let query = fields(name, password);
        self.newcomer(IqMethod::Set, &query, 1).await
    }

    /// Sends a request from juliet.
    async fn user(&self, method: IqMethod, query: &str) -> IqAnswerWithActions {
        let payload = Element::parse_str(query).unwrap();
        let from = Jid::parse("juliet@montague.lit/balcony").unwrap();
        let context = IqContext {
            method,
            from: &from,
            addressee: &IqAddressee::Host,
            host: &self.host,
            account: AccountView {
                jid: &juliet(),
                fence: WriteFencingToken::NONE,
                access: rookery_storage::AccountAccess::INITIAL,
                feature_state: FeatureStateMap::EMPTY,
                roster: &EmptyRoster,
                sessions: &EmptySessionsView,
                available: true,
                now: 0,
            },
            features: &InstalledFeatures::default(),
        };
        let request = match RegistrationRequest::parse(method, &payload) {
            Ok(request) => request,
            Err(error) => return IqAnswerWithActions::from(Err(error)),
        };
        match self.registration.changes.handle(request, context) {
            IqAnswer::Now(answer) => IqAnswerWithActions::from(answer),
            IqAnswer::Later(answer) => IqAnswerWithActions::from(answer.await),
            IqAnswer::Ordered(outcome) => outcome.await,
            answer => panic!("{answer:?}"),
        }
    }

    async fn credentials(&self) -> ScramCredentials {
        let found = self.store.credentials(&juliet()).await;
        found.unwrap().unwrap()
    }
}

fn fields(name: &str, password: &str) -> String {
    format!(
        "<query xmlns='jabber:iq:register'><username>{name}</username>\
         <password>{password}</password></query>"
    )
}

fn submitted(kind: &str, name: &str, password: &str) -> String {
    format!(
        "<query xmlns='jabber:iq:register'><x xmlns='jabber:x:data' type='submit'>\
         <field var='FORM_TYPE'><value>{kind}</value></field>\
         <field var='username'><value>{name}</value></field>\
         <field var='password'><value>{password}</value></field></x></query>"
    )
}

fn refused(got: IqReply) -> Condition {
    got.unwrap_err().condition
}

#[tokio::test]
async fn unauthenticated_clients_get_both_legacy_fields_and_a_form_by_s3_1() {
    let got = RegistrationTestHost::new()
        .newcomer(IqMethod::Get, GET, 1)
        .await;
    let query = got.unwrap().unwrap();
    let form = query.children().find_map(DataForm::parse).unwrap();
    assert_eq!(form.kind(), Some(NAMESPACE));
    for field in ["username", "password"] {
        assert!(query.child(field, NAMESPACE).is_some());
        assert!(form.field(field).unwrap().required);
    }
    assert!(query.child("registered", NAMESPACE).is_none());
}

#[tokio::test]
async fn legacy_fields_and_the_form_both_create_an_account_by_s3_1_and_s4() {
    let fixture = RegistrationTestHost::new();
    assert_eq!(fixture.register("Romeo", "pencil").await, Ok(None));
    let form = submitted(NAMESPACE, "nurse", "pencil");
    assert_eq!(fixture.newcomer(IqMethod::Set, &form, 1).await, Ok(None));
    for account in ["romeo@montague.lit", "nurse@montague.lit"] {
        let account = BareJid::parse(account).unwrap();
        assert!(fixture.store.account_exists(&account).await.unwrap());
    }
}

#[tokio::test]
async fn name_that_is_taken_is_a_conflict_by_s3_1() {
    let got = RegistrationTestHost::new()
        .register("Juliet", "pencil")
        .await;
    assert_eq!(refused(got), Condition::Conflict);
}

#[tokio::test]
async fn missing_empty_or_invalid_fields_are_not_acceptable_by_s3_1() {
    let fixture = RegistrationTestHost::new();
    for (name, password) in [
        ("romeo", ""),
        ("", "pencil"),
        ("ro meo", "pencil"),
        ("romeo@montague.lit", "pencil"),
        ("Postmaster", "pencil"),
        ("romeo", "\u{200E}\u{627}1"),
    ] {
        let got = fixture.register(name, password).await;
        assert_eq!(refused(got), Condition::NotAcceptable, "{name} {password}");
    }
    let without = "<query xmlns='jabber:iq:register'><username>romeo</username></query>";
    let got = fixture.newcomer(IqMethod::Set, without, 1).await;
    assert_eq!(refused(got), Condition::NotAcceptable);
}

#[tokio::test]
async fn an_uninvited_client_cannot_probe_for_usernames() {
    let mut fixture = RegistrationTestHost::new();
    fixture.host = Arc::new(VirtualHost {
        invitations: true,
        ..montague()
    });
    for name in ["juliet", "romeo"] {
        let got = fixture.register(name, "pencil").await;
        assert_eq!(refused(got), Condition::NotAllowed, "{name}");
    }
}

#[tokio::test]
async fn registrations_are_rate_limited_per_ip_address_s3_1_1() {
    let fixture = RegistrationTestHost::with(&RegistrationConfig {
        accounts_per_address: 1,
        ..RegistrationConfig::default()
    });
    assert_eq!(fixture.register("a", "pencil").await, Ok(None));
    let error = fixture.register("b", "pencil").await.unwrap_err();
    assert_eq!(error.condition, Condition::ResourceConstraint);
    assert_eq!(error.error_type, rookery_stanza::StanzaErrorType::Wait);
    let query = fields("b", "pencil");
    let other = fixture.newcomer(IqMethod::Set, &query, 2).await;
    assert_eq!(other, Ok(None), "other addresses are unaffected");
}

#[tokio::test]
async fn username_attempts_are_rate_limited_per_ip_address_s3_1_1() {
    let fixture = RegistrationTestHost::with(&RegistrationConfig {
        accounts_per_address: 1,
        ..RegistrationConfig::default()
    });
    for _ in 0..10 {
        let got = fixture.register("juliet", "pencil").await;
        assert_eq!(refused(got), Condition::Conflict);
    }
    let got = fixture.register("juliet", "pencil").await;
    assert_eq!(refused(got), Condition::ResourceConstraint);
}

#[tokio::test]
async fn remove_before_authentication_is_an_unexpected_request_by_s3_2() {
    let remove = "<query xmlns='jabber:iq:register'><remove/></query>";
    let got = RegistrationTestHost::new()
        .newcomer(IqMethod::Set, remove, 1)
        .await;
    assert_eq!(refused(got), Condition::UnexpectedRequest);
}

#[tokio::test]
async fn registration_is_open_only_if_enabled_and_over_tls_by_s11() {
    let fixture = RegistrationTestHost::new();
    let newcomers = &fixture.registration.signup;
    assert!(newcomers.is_enabled(&fixture.host, true));
    assert!(!newcomers.is_enabled(&fixture.host, false));
    assert!(!newcomers.is_enabled(&montague(), true), "off by default");
    let closed = TestHost::new();
    assert_eq!(
        closed
            .features
            .pre_login_stream_features(&fixture.host, true)
            .len(),
        1
    );
    assert!(
        closed
            .features
            .pre_login_stream_features(&closed.host, true)
            .is_empty()
    );
}

#[tokio::test]
async fn an_authenticated_get_returns_registered_by_s3_1() {
    let IqAnswerWithActions { answer, .. } =
        RegistrationTestHost::new().user(IqMethod::Get, GET).await;
    let query = answer.unwrap().unwrap();
    assert!(query.child("registered", NAMESPACE).is_some());
    assert_eq!(query.child("username", NAMESPACE).unwrap().text(), "juliet");
    assert_eq!(query.child("password", NAMESPACE).unwrap().text(), "");
}

#[tokio::test]
async fn a_password_change_closes_other_sessions_by_s3_3() {
    for query in [
        fields("juliet", "new"),
        submitted("jabber:iq:register:changepassword", "juliet", "new"),
        submitted(NAMESPACE, "juliet", "new"),
    ] {
        let fixture = RegistrationTestHost::new();
        let before = fixture.credentials().await;
        let IqAnswerWithActions {
            answer,
            before: _,
            after,
        } = fixture.user(IqMethod::Set, &query).await;
        assert_eq!(answer, Ok(None), "{query}");
        assert!(matches!(
            after[..],
            [FeatureAction::EndOtherSessions(
                SessionCloseReason::NotAuthorized
            )]
        ));
        assert_ne!(fixture.credentials().await, before);
    }
}

#[tokio::test]
async fn invalid_password_changes_are_refused_by_s3_3() {
    let fixture = RegistrationTestHost::new();
    let before = fixture.credentials().await;
    for query in [
        fields("juliet", ""),
        "<query xmlns='jabber:iq:register'><password>new</password></query>".to_owned(),
        submitted("jabber:iq:register:cancel", "juliet", "new"),
    ] {
        let IqAnswerWithActions { answer, .. } = fixture.user(IqMethod::Set, &query).await;
        assert_eq!(refused(answer), Condition::BadRequest, "{query}");
    }
    let IqAnswerWithActions { answer, .. } =
        fixture.user(IqMethod::Set, &fields("romeo", "new")).await;
    assert_eq!(
        refused(answer),
        Condition::NotAcceptable,
        "a second account"
    );
    assert_eq!(fixture.credentials().await, before);
}

#[tokio::test]
async fn removal_replies_then_unsubscribes_contacts_then_ends_all_sessions_by_s3_2() {
    let fixture = RegistrationTestHost::new();
    let romeo = BareJid::parse("romeo@montague.lit").unwrap();
    let item = RosterItem {
        jid: romeo.clone(),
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
        account: juliet(),
        version: 1,
        floor: 0,
        writes: vec![RosterWrite::Put(item)],
    };
    fixture
        .store
        .update_roster(update, WriteFencingToken::NONE)
        .await
        .unwrap();
    let remove = "<query xmlns='jabber:iq:register'><remove/></query>";
    let outcome = fixture.user(IqMethod::Set, remove).await;
    assert_eq!(outcome.answer, Ok(None));
    assert!(outcome.before.is_empty());
    let [
        FeatureAction::Send(first),
        FeatureAction::Send(second),
        FeatureAction::EndAllSessions(SessionCloseReason::NotAuthorized),
    ] = &outcome.after[..]
    else {
        panic!("{:?}", outcome.after)
    };
    for (farewell, kind) in [
        (first, PresenceType::Unsubscribed),
        (second, PresenceType::Unsubscribe),
    ] {
        assert_eq!(farewell.kind, StanzaType::Presence(kind));
        assert_eq!(farewell.to, Some(romeo.to_jid()));
        assert_eq!(farewell.from, Some(juliet().to_jid()));
    }
    assert!(!fixture.store.account_exists(&juliet()).await.unwrap());
    let again = fixture.user(IqMethod::Set, remove).await;
    assert_eq!(refused(again.answer), Condition::RegistrationRequired);
}

#[tokio::test]
async fn remove_with_other_children_is_a_bad_request_by_s3_2() {
    let query = "<query xmlns='jabber:iq:register'><remove/><username>juliet</username></query>";
    let IqAnswerWithActions { answer, .. } =
        RegistrationTestHost::new().user(IqMethod::Set, query).await;
    assert_eq!(refused(answer), Condition::BadRequest);
}

#[tokio::test]
async fn password_change_and_removal_can_be_disabled_by_s3_2_and_s3_3() {
    let fixture = RegistrationTestHost::with(&RegistrationConfig {
        change_password: false,
        remove_account: false,
        ..RegistrationConfig::default()
    });
    let remove = "<query xmlns='jabber:iq:register'><remove/></query>";
    for query in [&fields("juliet", "new"), remove] {
        let IqAnswerWithActions { answer, .. } = fixture.user(IqMethod::Set, query).await;
        assert_eq!(refused(answer), Condition::NotAllowed);
    }
}

#[test]
fn invalid_limits_and_reserved_names_fail_validation() {
    assert_eq!(RegistrationConfig::default().validate(), Ok(()));
    let config = RegistrationConfig {
        reserved_names: vec!["a@b".to_owned()],
        ..RegistrationConfig::default()
    };
    assert_eq!(
        config.validate().unwrap_err().key,
        "registration.reserved_names"
    );
    let config = RegistrationConfig {
        accounts_per_address: 0,
        ..RegistrationConfig::default()
    };
    assert!(config.validate().is_err());
}
