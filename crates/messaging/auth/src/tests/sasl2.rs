//! Tests of SASL2 (XEP-0388), FAST tokens (XEP-0484) and upgrade tasks (XEP-0480).

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_lifecycle::{Clock, ReloadableSettings, TaskScope};
use rookery_stanza::{BareJid, ns};
use rookery_storage::memory::MemoryStore;
use rookery_storage::{
    AccountRecordStore as _, AccountStore as _, ScramCredentials, ScramHash, StoreError,
};
use rookery_stream::{
    FastLoginOptions, GrantedFastToken, Sasl2Options, Sasl2SuccessDetails, SaslCondition,
};
use rookery_telemetry::MetricRegistry;
use rookery_xml::Element;
use tokio::runtime::Handle;

use super::{ITERATIONS, PASSWORD, credentials, tls};
use crate::authenticator::{Authenticator, AuthenticatorDependencies, LoginStepResult};
use crate::clients::{KnownClient, RevokeClientAccessResult};
use crate::config::{AuthConfig, ClientRecordsConfig, FastConfig, HostAuthConfig};
use crate::exchange::SaslSuccess;
use crate::hashed_token::tests::initiate;
use crate::login::{LoginOrigin, LoginReply, LoginRequest, SaslLogin};
use crate::metrics::{LoginTransport, SaslProfile};
use crate::password::{ScramSalts, derive, verify};
use crate::scram::hash;

const AGENT: &str = "d4565fa7-4d72-4749-b3d3-740edbf87770";
const BOUND: &str = "HT-SHA-256-EXPR";
const UNBOUND: &str = "HT-SHA-256-NONE";

struct Server {
    store: Arc<MemoryStore>,
    authenticator: Authenticator,
    registry: MetricRegistry,
}

impl Server {
    async fn new() -> Self {
        Self::with(|_| ()).await
    }

    async fn with(change: impl FnOnce(&mut AuthConfig)) -> Self {
        let mut config = AuthConfig {
            iterations: ITERATIONS,
            ..AuthConfig::default()
        };
        change(&mut config);
        let store = Arc::new(MemoryStore::new());
        store
            .create_accounts(vec![(juliet(), credentials())])
            .await
            .unwrap();
        let registry = MetricRegistry::new();
        let services = AuthenticatorDependencies {
            store: store.clone(),
            scope: TaskScope::new("test", Handle::current(), 8),
            clock: Clock::system(),
            registry: registry.clone(),
            secret: [5; 32],
        };
        let policy = HostAuthConfig {
            anonymous: true,
            ..HostAuthConfig::default()
        };
        let hosts = ReloadableSettings::new([("localhost".to_owned(), policy)].into());
        Self {
            authenticator: Authenticator::new(&config, hosts, services),
            store,
            registry,
        }
    }

    async fn step(&self, login: SaslLogin, request: LoginRequest) -> (SaslLogin, LoginReply) {
        match self.authenticator.step(login, request) {
            LoginStepResult::Done(login, reply) => (login, reply),
            LoginStepResult::Pending(future) => future.await,
        }
    }

    async fn start(
        &self,
        mechanism: &str,
        initial: &[u8],
        wishes: Sasl2Options,
    ) -> (SaslLogin, LoginReply) {
        let origin = LoginOrigin {
            address: "192.0.2.1".parse().unwrap(),
            transport: LoginTransport::Tls,
        };
        let login = self.authenticator.begin("localhost", Some(tls()), origin);
        let request = LoginRequest::Start {
            mechanism: mechanism.to_owned(),
            initial: Some(initial.to_vec()),
            wishes: Some(Box::new(wishes)),
        };
        self.step(login, request).await
    }

    async fn plain(&self, wishes: Sasl2Options) -> (SaslLogin, LoginReply) {
        self.start("PLAIN", b"\0juliet\0pencil", wishes).await
    }

    /// Logs in with the password and requests a token.
    async fn token(&self, mechanism: &str) -> GrantedFastToken {
        let wishes = Sasl2Options {
            token: Some(mechanism.to_owned()),
            ..agent()
        };
        let (_, reply) = self.plain(wishes).await;
        success(reply).grants.token.unwrap()
    }

    /// Logs in by token.
    async fn fast(&self, mechanism: &str, token: &str, used: FastLoginOptions) -> LoginReply {
        let wishes = Sasl2Options {
            fast: Some(used),
            ..agent()
        };
        let binding: &[u8] = if mechanism == BOUND { &[7; 32] } else { &[] };
        let message = initiate("juliet", token, binding);
        self.start(mechanism, &message, wishes).await.1
    }

    async fn clients(&self) -> Vec<KnownClient> {
        self.authenticator.clients().list(&juliet()).await.unwrap()
    }

    async fn change_password(&self) {
        let changed = derive("other", ITERATIONS, &ScramSalts::random().unwrap()).unwrap();
        assert!(
            self.store
                .set_credentials(&juliet(), changed)
                .await
                .unwrap()
        );
    }
}

fn juliet() -> BareJid {
    BareJid::parse("juliet@localhost").unwrap()
}

fn agent() -> Sasl2Options {
    Sasl2Options {
        agent: Some(AGENT.to_owned()),
        software: Some("AwesomeXMPP".to_owned()),
        ..Sasl2Options::default()
    }
}

fn success(reply: LoginReply) -> SaslSuccess {
    match reply {
        LoginReply::Success(success) => success,
        other => panic!("{other:?}"),
    }
}

fn condition(reply: LoginReply) -> SaslCondition {
    match reply {
        LoginReply::Failure { condition, .. } => condition,
        other => panic!("{other:?}"),
    }
}

fn default_use() -> FastLoginOptions {
    FastLoginOptions::default()
}

fn count(count: u64) -> FastLoginOptions {
    FastLoginOptions {
        count: Some(count),
        invalidate: false,
    }
}

#[tokio::test]
async fn same_user_agent_id_gets_the_same_client_id_and_resource_xep_0386() {
    let server = Server::new().await;
    let grants = async |wishes| success(server.plain(wishes).await.1).grants;
    let first = grants(agent()).await;
    assert!(first.client.is_some() && first.resource.is_some() && first.token.is_none());
    assert_eq!(first, grants(agent()).await);
    let other = Sasl2Options {
        agent: Some(AGENT.replace('d', "e")),
        ..Sasl2Options::default()
    };
    assert_ne!(first.client, grants(other).await.client);
    assert_eq!(
        grants(Sasl2Options::default()).await,
        Sasl2SuccessDetails::default()
    );
}

#[tokio::test]
async fn stream_header_from_must_match_the_account_xep_0388() {
    let server = Server::new().await;
    let from = async |from: &str| {
        let wishes = Sasl2Options {
            from: Some(BareJid::parse(from).unwrap()),
            ..agent()
        };
        server.plain(wishes).await.1
    };
    success(from("juliet@localhost").await);
    success(from("localhost").await);
    assert_eq!(
        condition(from("romeo@localhost").await),
        SaslCondition::InvalidAuthzid
    );
}

#[tokio::test]
async fn token_login_authenticates_both_client_and_server_xep_0484() {
    let server = Server::new().await;
    for (mechanism, binding) in [(BOUND, &[7u8; 32][..]), (UNBOUND, &[])] {
        let GrantedFastToken { token, .. } = server.token(mechanism).await;
        for _ in 0..2 {
            let success = success(server.fast(mechanism, &token, default_use()).await);
            assert_eq!(success.account, juliet());
            let responder = [b"Responder", binding].concat();
            let answer = hash::hmac(ScramHash::Sha256, token.as_bytes(), &responder);
            assert_eq!(success.data, Some(answer));
            assert_eq!(success.channel_binding.is_some(), mechanism == BOUND);
            assert_eq!(success.grants.token, None, "rotation is not due yet");
        }
    }
    let counted = server.registry.render();
    let line =
        "rookery_logins_total{mechanism=\"HT-SHA-256-NONE\",profile=\"fast\",result=\"success\"";
    assert!(counted.contains(line), "{counted}");
}

#[tokio::test]
async fn token_is_bound_to_its_mechanism_account_and_client_xep_0484() {
    let server = Server::new().await;
    let GrantedFastToken { token, .. } = server.token(BOUND).await;
    let refused = SaslCondition::CredentialsExpired;
    assert_eq!(
        condition(server.fast(UNBOUND, &token, default_use()).await),
        refused
    );
    assert_eq!(
        condition(server.fast(BOUND, "other", default_use()).await),
        refused
    );
    let fast = Sasl2Options {
        fast: Some(default_use()),
        ..agent()
    };
    for name in ["romeo", "a b"] {
        let message = initiate(name, &token, &[7; 32]);
        let (_, reply) = server.start(BOUND, &message, fast.clone()).await;
        assert_eq!(condition(reply), refused, "{name}");
    }
    let other = Sasl2Options {
        agent: Some(AGENT.replace('d', "e")),
        ..fast.clone()
    };
    let message = initiate("juliet", &token, &[7; 32]);
    assert_eq!(
        condition(server.start(BOUND, &message, other).await.1),
        refused
    );
    let elsewhere = initiate("juliet", &token, &[8; 32]);
    assert_eq!(
        condition(server.start(BOUND, &elsewhere, fast).await.1),
        refused
    );
}

#[tokio::test]
async fn token_guessing_is_throttled() {
    let server = Server::with(|config| config.failures_per_address = 3).await;
    for _ in 0..3 {
        let refused = server.fast(UNBOUND, "guessed", default_use()).await;
        assert_eq!(condition(refused), SaslCondition::CredentialsExpired);
    }
    let refused = server.fast(UNBOUND, "guessed", default_use()).await;
    assert_eq!(condition(refused), SaslCondition::TemporaryAuthFailure);
}

#[tokio::test]
async fn token_login_requires_the_fast_element_and_a_user_agent_id_xep_0484() {
    let server = Server::new().await;
    let GrantedFastToken { token, .. } = server.token(UNBOUND).await;
    let message = initiate("juliet", &token, &[]);
    let (_, reply) = server.start(UNBOUND, &message, agent()).await;
    assert_eq!(condition(reply), SaslCondition::InvalidMechanism);
    let nameless = Sasl2Options {
        fast: Some(default_use()),
        ..Sasl2Options::default()
    };
    let (_, reply) = server.start(UNBOUND, &message, nameless).await;
    assert_eq!(condition(reply), SaslCondition::MalformedRequest);
}

#[tokio::test]
async fn password_change_and_account_deletion_invalidate_tokens_xep_0484() {
    let server = Server::new().await;
    let GrantedFastToken { token, .. } = server.token(UNBOUND).await;
    server.change_password().await;
    assert_eq!(
        condition(server.fast(UNBOUND, &token, default_use()).await),
        SaslCondition::CredentialsExpired
    );
    let account = juliet();
    server.store.delete_account(&account).await.unwrap();
    assert_eq!(
        condition(server.fast(UNBOUND, &token, default_use()).await),
        SaslCondition::CredentialsExpired
    );
    let again = vec![(account, credentials())];
    server.store.create_accounts(again).await.unwrap();
    assert_eq!(
        condition(server.fast(UNBOUND, &token, default_use()).await),
        SaslCondition::CredentialsExpired,
        "even if the account is recreated with the same password"
    );
}

#[tokio::test]
async fn an_old_token_is_replaced_when_the_new_one_is_used_xep_0484() {
    let server = Server::with(|config| config.fast.rotation_seconds = 0).await;
    let GrantedFastToken { token: first, .. } = server.token(UNBOUND).await;
    let rotated = success(server.fast(UNBOUND, &first, default_use()).await);
    let second = rotated.grants.token.unwrap().token;
    assert_ne!(first, second);
    let again = success(server.fast(UNBOUND, &first, default_use()).await);
    let third = again.grants.token.unwrap().token;
    assert_eq!(
        condition(server.fast(UNBOUND, &second, default_use()).await),
        SaslCondition::CredentialsExpired,
        "an unused token is replaced by the next one"
    );
    success(server.fast(UNBOUND, &third, default_use()).await);
    assert_eq!(
        condition(server.fast(UNBOUND, &first, default_use()).await),
        SaslCondition::CredentialsExpired
    );
}

#[tokio::test]
async fn a_client_can_log_out_and_gets_no_token_then_xep_0484() {
    let server = Server::with(|config| config.fast.rotation_seconds = 0).await;
    let GrantedFastToken { token, .. } = server.token(UNBOUND).await;
    let out = FastLoginOptions {
        count: None,
        invalidate: true,
    };
    let last = success(server.fast(UNBOUND, &token, out).await);
    assert_eq!(last.grants.token, None);
    assert_eq!(
        condition(server.fast(UNBOUND, &token, default_use()).await),
        SaslCondition::CredentialsExpired
    );
}

#[tokio::test]
async fn replay_counter_value_is_accepted_only_once_xep_0484() {
    let server = Server::new().await;
    let GrantedFastToken { token, .. } = server.token(UNBOUND).await;
    let both = tokio::join!(
        server.fast(UNBOUND, &token, count(1)),
        server.fast(UNBOUND, &token, count(1)),
    );
    let replies = [both.0, both.1];
    let successes = replies
        .iter()
        .filter(|reply| matches!(reply, LoginReply::Success(_)));
    assert_eq!(successes.count(), 1, "{replies:?}");
    success(server.fast(UNBOUND, &token, count(2)).await);
    assert_eq!(
        condition(server.fast(UNBOUND, &token, count(2)).await),
        SaslCondition::NotAuthorized
    );
}

#[tokio::test]
async fn no_token_is_issued_for_unknown_mechanisms_or_unidentified_clients_xep_0484() {
    let server = Server::new().await;
    let unknown = Sasl2Options {
        token: Some("HT-SHA-256-UNIQ".to_owned()),
        ..agent()
    };
    let nameless = Sasl2Options {
        token: Some(UNBOUND.to_owned()),
        ..Sasl2Options::default()
    };
    for wishes in [unknown, nameless] {
        assert_eq!(success(server.plain(wishes).await.1).grants.token, None);
    }
    let guest = Sasl2Options {
        token: Some(UNBOUND.to_owned()),
        ..agent()
    };
    let (_, reply) = server.start("ANONYMOUS", b"", guest).await;
    assert_eq!(success(reply).grants.token, None);
}

#[tokio::test]
async fn token_login_fails_temporarily_while_the_store_is_down() {
    let server = Server::new().await;
    let GrantedFastToken { token, .. } = server.token(UNBOUND).await;
    let down = StoreError::Unavailable("busy".to_owned());
    server.store.inject_failure(Some(down));
    assert_eq!(
        condition(server.fast(UNBOUND, &token, default_use()).await),
        SaslCondition::TemporaryAuthFailure
    );
    server.store.inject_failure(None);
    success(server.fast(UNBOUND, &token, default_use()).await);
}

#[tokio::test]
async fn clients_beyond_the_per_account_limit_are_evicted() {
    let server = Server::with(|config| config.clients.per_account = 2).await;
    for client in ["a", "b", "c"] {
        let wishes = Sasl2Options {
            agent: Some(client.to_owned()),
            token: Some(UNBOUND.to_owned()),
            ..Sasl2Options::default()
        };
        server.plain(wishes).await;
    }
    assert_eq!(server.clients().await.len(), 2);
    let counted = server.registry.render();
    assert!(counted.contains("rookery_login_tokens_total{event=\"evicted\"} 1"));
}

#[tokio::test]
async fn clients_are_remembered_unless_the_operator_does_not_want_that_xep_0494() {
    let server = Server::new().await;
    server.plain(agent()).await;
    let clients = server.clients().await;
    let [known] = &clients[..] else {
        panic!("{clients:?}");
    };
    assert!(known.knows_password && !known.has_token);
    assert_eq!(known.software.as_deref(), Some("AwesomeXMPP"));
    let clients = ClientRecordsConfig {
        remember: false,
        ..ClientRecordsConfig::default()
    };
    let server = Server::with(|config| config.clients = clients).await;
    server.plain(agent()).await;
    assert_eq!(server.clients().await, []);
    server.token(UNBOUND).await;
    assert_eq!(server.clients().await.len(), 1, "a token holder is listed");
}

#[tokio::test]
async fn client_can_be_revoked_only_if_it_lacks_the_current_password_xep_0494() {
    let server = Server::new().await;
    let GrantedFastToken { token, .. } = server.token(UNBOUND).await;
    let clients = server.authenticator.clients();
    let [known] = &server.clients().await[..] else {
        panic!("expected one client");
    };
    let revoke = async || clients.revoke(&juliet(), known.id).await.unwrap();
    assert_eq!(revoke().await, RevokeClientAccessResult::KnowsPassword);
    server.change_password().await;
    assert!(!server.clients().await[0].knows_password);
    assert_eq!(revoke().await, RevokeClientAccessResult::Done);
    assert_eq!(revoke().await, RevokeClientAccessResult::Unknown);
    assert_eq!(server.clients().await, []);
    let records = server.store.read_data(&juliet(), "client", None).await;
    assert_eq!(records.unwrap(), []);
    assert_eq!(
        condition(server.fast(UNBOUND, &token, default_use()).await),
        SaslCondition::CredentialsExpired
    );
}

#[tokio::test]
async fn client_that_changed_the_password_cannot_be_revoked_xep_0494() {
    let server = Server::new().await;
    server.token(UNBOUND).await;
    let clients = server.authenticator.clients();
    let id = server.clients().await[0].id;
    server.change_password().await;
    clients.changed_password(&juliet(), id).await.unwrap();
    let known = &server.clients().await[0];
    assert!(known.knows_password && !known.has_token);
    let revoked = clients.revoke(&juliet(), id).await.unwrap();
    assert_eq!(revoked, RevokeClientAccessResult::KnowsPassword);
}

fn upgrading(upgrades: &[&str]) -> Sasl2Options {
    Sasl2Options {
        upgrades: upgrades.iter().map(|&name| name.to_owned()).collect(),
        ..agent()
    }
}

/// Computes the client's reply to an upgrade task.
fn salted(hash: ScramHash, asked: LoginReply) -> Element {
    let LoginReply::TaskData(asked) = asked else {
        panic!("{asked:?}");
    };
    let salt = STANDARD.decode(&*asked.text()).unwrap();
    let iterations = asked.attribute("iterations").unwrap().parse().unwrap();
    let salted = hash::hi(hash, PASSWORD.as_bytes(), &salt, iterations);
    Element::new("hash", ns::SCRAM_UPGRADE).with_text(STANDARD.encode(&*salted))
}

#[tokio::test]
async fn upgrade_tasks_replace_outdated_keys_one_at_a_time_xep_0480() {
    let server = Server::with(|config| config.iterations = ITERATIONS * 2).await;
    let wishes = upgrading(&["UPGR-SCRAM-SHA-256", "UPGR-SCRAM-SHA-512", "UPGR-BLOOP"]);
    let (mut login, mut reply) = server.plain(wishes).await;
    for hash in [ScramHash::Sha256, ScramHash::Sha512] {
        let LoginReply::Continue { task, .. } = reply else {
            panic!("{reply:?}");
        };
        let (begun, asked) = server
            .step(login, LoginRequest::Next(task.to_owned()))
            .await;
        let answer = LoginRequest::TaskData(Some(salted(hash, asked)));
        (login, reply) = server.step(begun, answer).await;
        let kept = server.store.credentials(&juliet()).await.unwrap().unwrap();
        assert_eq!(kept.keys(hash).iterations, ITERATIONS * 2);
        assert!(verify(PASSWORD, hash, kept.keys(hash)));
    }
    assert!(success(reply).grants.client.is_some());
    let wishes = upgrading(&["UPGR-SCRAM-SHA-256"]);
    success(server.plain(wishes).await.1);
}

/// Replaces the test account's SCRAM keys with `kept`, as an import from another server would.
async fn import_keys(server: &Server, kept: ScramCredentials) {
    let set = server.store.set_credentials(&juliet(), kept).await;
    assert_eq!(set, Ok(true));
}

#[tokio::test]
async fn upgrade_task_adds_keys_for_a_missing_mechanism_xep_0480() {
    let server = Server::new().await;
    import_keys(
        &server,
        ScramCredentials {
            sha1: credentials().sha1,
            ..ScramCredentials::default()
        },
    )
    .await;
    let first = b"n,,n=juliet,r=fyko+d2lbbFgONRv9qkxdawL";
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-1"] {
        let (_, reply) = server.start(mechanism, first, agent()).await;
        assert!(
            matches!(reply, LoginReply::Challenge(_)),
            "the reply must not reveal which keys exist"
        );
    }
    let (login, reply) = server.plain(upgrading(&["UPGR-SCRAM-SHA-256"])).await;
    let LoginReply::Continue { task, .. } = reply else {
        panic!("{reply:?}");
    };
    let (login, asked) = server
        .step(login, LoginRequest::Next(task.to_owned()))
        .await;
    let answer = LoginRequest::TaskData(Some(salted(ScramHash::Sha256, asked)));
    success(server.step(login, answer).await.1);
    let kept = server.store.credentials(&juliet()).await.unwrap().unwrap();
    assert!(verify(PASSWORD, ScramHash::Sha256, &kept.sha256));
    assert!(kept.sha512.is_missing(), "not requested");
    assert_eq!(kept.sha1, credentials().sha1);
}

#[tokio::test]
async fn account_without_sha_1_keys_is_upgraded_and_gets_a_valid_token_xep_0480() {
    let server = Server::with(|config| config.iterations = ITERATIONS * 2).await;
    import_keys(
        &server,
        ScramCredentials {
            sha256: credentials().sha256,
            ..ScramCredentials::default()
        },
    )
    .await;
    let wishes = Sasl2Options {
        token: Some(UNBOUND.to_owned()),
        ..upgrading(&["UPGR-SCRAM-SHA-256", "UPGR-SCRAM-SHA-512"])
    };
    let (mut login, mut reply) = server.plain(wishes).await;
    while let LoginReply::Continue { task, .. } = reply {
        let hash = match task {
            "UPGR-SCRAM-SHA-256" => ScramHash::Sha256,
            _ => ScramHash::Sha512,
        };
        let (begun, asked) = server
            .step(login, LoginRequest::Next(task.to_owned()))
            .await;
        let answer = LoginRequest::TaskData(Some(salted(hash, asked)));
        (login, reply) = server.step(begun, answer).await;
    }
    let granted = success(reply).grants.token.unwrap();
    let kept = server.store.credentials(&juliet()).await.unwrap().unwrap();
    assert!(verify(PASSWORD, ScramHash::Sha256, &kept.sha256));
    assert!(verify(PASSWORD, ScramHash::Sha512, &kept.sha512));
    success(server.fast(UNBOUND, &granted.token, default_use()).await);
}

#[tokio::test]
async fn token_login_gets_no_upgrade_task_xep_0480() {
    let server = Server::with(|config| config.iterations = ITERATIONS * 2).await;
    let GrantedFastToken { token, .. } = server.token(UNBOUND).await;
    let wishes = Sasl2Options {
        fast: Some(default_use()),
        ..upgrading(&["UPGR-SCRAM-SHA-256"])
    };
    let message = initiate("juliet", &token, &[]);
    success(server.start(UNBOUND, &message, wishes).await.1);
}

#[tokio::test]
async fn failed_upgrade_task_fails_the_login_xep_0388() {
    let server = Server::with(|config| config.iterations = ITERATIONS * 2).await;
    let begin = async || server.plain(upgrading(&["UPGR-SCRAM-SHA-256"])).await.0;
    let next = || LoginRequest::Next("UPGR-SCRAM-SHA-256".to_owned());
    let empty = || LoginRequest::TaskData(None);
    let malformed = SaslCondition::MalformedRequest;
    let (_, reply) = server.step(begin().await, empty()).await;
    assert_eq!(condition(reply), malformed, "task not started");
    let other = LoginRequest::Next("UPGR-SCRAM-SHA-512".to_owned());
    let (login, reply) = server.step(begin().await, other).await;
    assert_eq!(condition(reply), malformed, "wrong task");
    let (_, reply) = server.step(login, next()).await;
    assert_eq!(condition(reply), malformed, "login already failed");
    let (login, _) = server.step(begin().await, next()).await;
    let (_, reply) = server.step(login, empty()).await;
    assert_eq!(condition(reply), malformed, "task data is empty");
    let (login, asked) = server.step(begin().await, next()).await;
    let (login, reply) = server.step(login, LoginRequest::Abort).await;
    assert_eq!(condition(reply), SaslCondition::Aborted);
    let answer = LoginRequest::TaskData(Some(salted(ScramHash::Sha256, asked)));
    let (_, reply) = server.step(login, answer).await;
    assert_eq!(condition(reply), malformed, "login was aborted");
    let kept = server.store.credentials(&juliet()).await.unwrap();
    assert_eq!(kept, Some(credentials()));
}

#[tokio::test]
async fn upgraded_keys_are_discarded_after_a_concurrent_password_change_xep_0480() {
    let server = Server::with(|config| config.iterations = ITERATIONS * 2).await;
    let (login, _) = server.plain(upgrading(&["UPGR-SCRAM-SHA-256"])).await;
    let next = LoginRequest::Next("UPGR-SCRAM-SHA-256".to_owned());
    let (login, asked) = server.step(login, next).await;
    server.change_password().await;
    let answer = LoginRequest::TaskData(Some(salted(ScramHash::Sha256, asked)));
    success(server.step(login, answer).await.1);
    let kept = server.store.credentials(&juliet()).await.unwrap().unwrap();
    assert!(verify("other", ScramHash::Sha256, &kept.sha256));
}

#[tokio::test]
async fn token_expiry_follows_the_configured_lifetime_xep_0484() {
    let fast = FastConfig {
        lifetime_seconds: 100,
        rotation_seconds: 10,
    };
    let server = Server::with(|config| config.fast = fast).await;
    let now = i64::try_from(Clock::system().unix_millis()).unwrap();
    let token = server.token(UNBOUND).await;
    assert!((now + 98_000..=now + 102_000).contains(&token.expiry));
    assert_eq!(server.plain(agent()).await.0.profile(), SaslProfile::Sasl2);
}

#[tokio::test]
async fn password_token_and_from_reach_the_rfc_6122_spelling_of_a_name() {
    let (server, stored) = (
        Server::new().await,
        BareJid::from_prepared("strasse@localhost"),
    );
    server
        .store
        .create_accounts(vec![(stored.clone(), credentials())])
        .await
        .unwrap();
    let mut options = Sasl2Options {
        from: BareJid::parse("Straße@localhost").ok(),
        token: Some(UNBOUND.to_owned()),
        ..agent()
    };
    let (_, reply) = server
        .start("PLAIN", "\0Straße\0pencil".as_bytes(), options.clone())
        .await;
    let message = initiate("Straße", &success(reply).grants.token.unwrap().token, &[]);
    options.fast = Some(default_use());
    let (_, reply) = server.start(UNBOUND, &message, options).await;
    assert_eq!(success(reply).account, stored);
}
