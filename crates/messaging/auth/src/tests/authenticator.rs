//! Tests of the authenticator: store access, limits and metrics.

use std::sync::Arc;
use std::time::Duration;

use rookery_lifecycle::{Clock, ReloadableSettings, TaskScope};
use rookery_stanza::BareJid;
use rookery_storage::memory::MemoryStore;
use rookery_storage::{AccountStore as _, ScramHash, StoreError};
use rookery_stream::SaslCondition;
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Handle;

use super::client::Client;
use super::{ITERATIONS, PASSWORD, certified, credentials, tls};
use crate::authenticator::{Authenticator, AuthenticatorDependencies, LoginStepResult};
use crate::config::{AuthConfig, HostAuthConfig};
use crate::login::{LoginOrigin, LoginReply, LoginRequest, SaslLogin};
use crate::mechanism::SaslMechanism;
use crate::metrics::LoginTransport;

struct Server {
    store: Arc<MemoryStore>,
    authenticator: Authenticator,
    registry: MetricRegistry,
}

impl Server {
    async fn new() -> Self {
        let config = AuthConfig {
            iterations: ITERATIONS,
            failures_per_address: 3,
            ..AuthConfig::default()
        };
        let store = Arc::new(MemoryStore::new());
        let juliet = BareJid::parse("juliet@localhost").unwrap();
        store
            .create_accounts(vec![(juliet, credentials())])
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
        let hosts =
            ReloadableSettings::new([("localhost".to_owned(), HostAuthConfig::default())].into());
        let authenticator = Authenticator::new(&config, hosts, services);
        Self {
            store,
            authenticator,
            registry,
        }
    }

    fn login(&self) -> SaslLogin {
        self.authenticator.begin("localhost", Some(tls()), origin())
    }

    /// Runs one SASL step to completion. A successful login is counted in the metrics as if it had also bound a
    /// resource.
    async fn step(&self, login: SaslLogin, request: LoginRequest) -> (SaslLogin, LoginReply) {
        let (login, reply) = match self.authenticator.step(login, request) {
            LoginStepResult::Done(login, reply) => (login, reply),
            LoginStepResult::Pending(future) => future.await,
        };
        if let LoginReply::Success(success) = &reply {
            let authenticated = self.authenticator.authenticated(&login, success.mechanism);
            authenticated.record_success();
        }
        (login, reply)
    }

    async fn plain(&self, login: SaslLogin, message: &str) -> (SaslLogin, LoginReply) {
        self.step(login, start("PLAIN", Some(message))).await
    }

    fn counted(&self, mechanism: &str, result: &str) -> bool {
        let line = format!(
            "rookery_logins_total{{mechanism=\"{mechanism}\",profile=\"legacy\",result=\"{result}\",transport=\"tls\"}} 1\n"
        );
        self.registry.render().contains(&line)
    }
}

fn origin() -> LoginOrigin {
    LoginOrigin {
        address: "192.0.2.1".parse().unwrap(),
        transport: LoginTransport::Tls,
    }
}

fn start(mechanism: &str, initial: Option<&str>) -> LoginRequest {
    let initial = initial.map(|initial| initial.as_bytes().to_vec());
    LoginRequest::Start {
        mechanism: mechanism.to_owned(),
        initial,
        wishes: None,
    }
}

fn failure(condition: SaslCondition) -> LoginReply {
    LoginReply::Failure {
        condition,
        text: None,
        close: false,
        is_incompatible: false,
    }
}

fn challenge(reply: LoginReply) -> Vec<u8> {
    match reply {
        LoginReply::Challenge(challenge) => challenge,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_client_logs_in_by_scram() {
    let server = Server::new().await;
    let client = Client::new(ScramHash::Sha256, "juliet", PASSWORD).bound("tls-exporter", &[7; 32]);
    let request = start("SCRAM-SHA-256-PLUS", Some(&client.first()));
    let (login, reply) = server.step(server.login(), request).await;
    let proven = client.last(&challenge(reply)).unwrap();
    let request = LoginRequest::Response(proven.message.clone().into_bytes());
    let LoginStepResult::Done(_, LoginReply::Success(success)) =
        server.authenticator.step(login, request)
    else {
        panic!("a proof is checked without waiting");
    };
    assert_eq!(success.account.as_str(), "juliet@localhost");
    assert!(proven.accepts(&success.data.unwrap()));
}

#[tokio::test]
async fn plain_login_accepts_only_the_right_password() {
    let server = Server::new().await;
    let (_, reply) = server.plain(server.login(), "\0juliet\0pencil").await;
    assert!(matches!(reply, LoginReply::Success(_)), "{reply:?}");
    let (_, reply) = server.plain(server.login(), "\0juliet\0wrong").await;
    assert_eq!(reply, failure(SaslCondition::NotAuthorized));
    assert!(server.counted("PLAIN", "success") && server.counted("PLAIN", "auth_failed"));
}

#[tokio::test]
async fn unknown_user_gets_a_stable_decoy_challenge() {
    let server = Server::new().await;
    let ask = async |name: &str| {
        let request = start("SCRAM-SHA-1", Some(&format!("n,,n={name},r=abc")));
        let (_, reply) = server.step(server.login(), request).await;
        let message = String::from_utf8(challenge(reply)).unwrap();
        let (_, rest) = message.split_once(",s=").unwrap();
        rest.to_owned()
    };
    let (known, unknown) = (ask("juliet").await, ask("romeo").await);
    assert_eq!(known.len(), unknown.len());
    assert_eq!(
        known.split_once(",i="),
        known
            .split_once(",i=")
            .map(|(salt, _)| { (salt, unknown.split_once(",i=").unwrap().1) })
    );
    assert_ne!(known, unknown, "the salts differ");
    assert_eq!(unknown, ask("romeo").await, "the decoy salt is stable");
    assert_eq!(unknown, ask("ROMEO").await, "in any spelling");
    assert_eq!(ask("Straße").await, ask("strasse").await);
}

#[tokio::test]
async fn mechanisms_that_are_not_offered_are_refused_by_rfc_6120_s6_5() {
    let server = Server::new().await;
    let refused = async |login: SaslLogin, mechanism| {
        let (_, reply) = server.step(login, start(mechanism, Some(""))).await;
        reply
    };
    let clear = || server.authenticator.begin("localhost", None, origin());
    let invalid = failure(SaslCondition::InvalidMechanism);
    for mechanism in ["", "DIGEST-MD5", "plain", "ANONYMOUS", "EXTERNAL"] {
        assert_eq!(
            refused(server.login(), mechanism).await,
            invalid,
            "{mechanism}"
        );
    }
    assert_eq!(refused(clear(), "SCRAM-SHA-1-PLUS").await, invalid);
    assert_eq!(
        refused(clear(), "PLAIN").await,
        failure(SaslCondition::EncryptionRequired)
    );
    assert!(server.counted("EXTERNAL", "policy"));
}

#[tokio::test]
async fn a_refused_certificate_closes_the_stream_by_xep_0178() {
    let server = Server::new().await;
    let tls = certified(&["nobody@localhost"]);
    let login = server.authenticator.begin("localhost", Some(tls), origin());
    assert_eq!(
        login.offer().mechanisms().first(),
        Some(&SaslMechanism::External)
    );
    let (_, reply) = server.step(login, start("EXTERNAL", Some(""))).await;
    let condition = SaslCondition::NotAuthorized;
    assert_eq!(
        reply,
        LoginReply::Failure {
            condition,
            text: None,
            close: true,
            is_incompatible: false
        }
    );
}

#[tokio::test]
async fn a_store_that_fails_is_a_temporary_failure_by_rfc_6120_s6_5_11() {
    let server = Server::new().await;
    server
        .store
        .inject_failure(Some(StoreError::Unavailable("busy".to_owned())));
    let (login, reply) = server.plain(server.login(), "\0juliet\0pencil").await;
    assert_eq!(reply, failure(SaslCondition::TemporaryAuthFailure));
    assert!(server.counted("PLAIN", "store_error"));
    server.store.inject_failure(None);
    let (_, reply) = server.plain(login, "\0juliet\0pencil").await;
    assert!(matches!(reply, LoginReply::Success(_)), "a retry succeeds");
}

#[tokio::test]
async fn channel_binding_refusals_do_not_throttle_the_ip_address() {
    let server = Server::new().await;
    for (mechanism, flag) in [("SCRAM-SHA-1-PLUS", "p=tls-unique"), ("SCRAM-SHA-1", "y")].repeat(4)
    {
        let request = start(
            mechanism,
            Some(&format!("{flag},,n=juliet,r=0123456789abcdef")),
        );
        let (_, reply) = server.step(server.login(), request).await;
        assert!(
            matches!(
                reply,
                LoginReply::Failure {
                    is_incompatible: true,
                    ..
                }
            ),
            "{reply:?}"
        );
    }
    let failed = server.authenticator.failed_logins();
    assert_eq!(
        failed.list(100, |it| it.cause == "channel_binding").len(),
        8
    );
    let (_, reply) = server.plain(server.login(), "\0juliet\0pencil").await;
    assert!(matches!(reply, LoginReply::Success(_)));
}

#[tokio::test(start_paused = true)]
async fn repeated_failures_throttle_the_ip_address() {
    let server = Server::new().await;
    for _ in 0..3 {
        let (_, reply) = server.plain(server.login(), "\0juliet\0wrong").await;
        assert_eq!(reply, failure(SaslCondition::NotAuthorized));
    }
    let (_, reply) = server.plain(server.login(), "\0juliet\0pencil").await;
    let LoginReply::Failure {
        condition,
        close: true,
        ..
    } = reply
    else {
        panic!("{reply:?}")
    };
    assert_eq!(condition, SaslCondition::TemporaryAuthFailure);
    let elsewhere = server.authenticator.begin(
        "localhost",
        Some(tls()),
        LoginOrigin {
            address: "192.0.2.2".parse().unwrap(),
            ..origin()
        },
    );
    let (_, reply) = server.plain(elsewhere, "\0juliet\0pencil").await;
    assert!(matches!(reply, LoginReply::Success(_)));
    tokio::time::advance(Duration::from_secs(20)).await;
    let (_, reply) = server.plain(server.login(), "\0juliet\0pencil").await;
    assert!(matches!(reply, LoginReply::Success(_)));
}

#[tokio::test]
async fn exchange_in_progress_fails_once_its_ip_address_is_throttled() {
    let server = Server::new().await;
    let request = start("SCRAM-SHA-1", Some("n,,n=juliet,r=abc"));
    let (early, reply) = server.step(server.login(), request).await;
    challenge(reply);
    for _ in 0..3 {
        drop(server.plain(server.login(), "\0juliet\0wrong").await);
    }
    let (_, reply) = server
        .step(
            early,
            LoginRequest::Response(b"c=biws,r=abc,p=AAAA".to_vec()),
        )
        .await;
    assert!(
        matches!(reply, LoginReply::Failure { close: true, .. }),
        "{reply:?}"
    );
}

#[tokio::test]
async fn aborting_ends_the_exchange_by_rfc_6120_s6_4_4() {
    let server = Server::new().await;
    let request = start("SCRAM-SHA-1", Some("n,,n=juliet,r=abc"));
    let (login, reply) = server.step(server.login(), request).await;
    challenge(reply);
    let (login, reply) = server.step(login, LoginRequest::Abort).await;
    assert_eq!(reply, failure(SaslCondition::Aborted));
    let (login, reply) = server
        .step(login, LoginRequest::Response(b"x".to_vec()))
        .await;
    assert_eq!(reply, failure(SaslCondition::MalformedRequest));
    let (_, reply) = server.plain(login, "\0juliet\0pencil").await;
    assert!(matches!(reply, LoginReply::Success(_)));
}

#[tokio::test]
async fn another_auth_discards_the_exchange_under_way_by_rfc_6120_s6_4_2() {
    let server = Server::new().await;
    let request = start("SCRAM-SHA-1", Some("n,,n=juliet,r=abc"));
    let (login, _) = server.step(server.login(), request).await;
    let (login, reply) = server.step(login, start("PLAIN", None)).await;
    assert_eq!(challenge(reply), b"");
    assert_eq!(login.mechanism(), Some(SaslMechanism::Plain));
    let response = LoginRequest::Response(b"\0juliet\0pencil".to_vec());
    let (_, reply) = server.step(login, response).await;
    assert!(matches!(reply, LoginReply::Success(_)));
}

#[tokio::test]
async fn nonces_are_fresh() {
    let server = Server::new().await;
    let nonce = async || {
        let request = start("SCRAM-SHA-1", Some("n,,n=juliet,r=abc"));
        challenge(server.step(server.login(), request).await.1)
    };
    assert_ne!(nonce().await, nonce().await);
}

#[tokio::test]
async fn advertised_mechanisms_match_those_of_the_login() {
    let server = Server::new().await;
    let listed = server
        .authenticator
        .offer("localhost", Some(&tls().protection()));
    let login = server.login();
    assert_eq!(listed.mechanisms(), login.offer().mechanisms());
    assert_eq!(listed.channel_bindings(), login.offer().channel_bindings());
    assert!(listed.mechanisms().len() > 1);
}

#[tokio::test]
async fn login_counts_as_a_success_only_once_it_has_a_session() {
    let server = Server::new().await;
    let login = server.login();
    let authenticated = server
        .authenticator
        .authenticated(&login, SaslMechanism::Plain);
    assert!(!server.counted("PLAIN", "success") && !server.counted("PLAIN", "unbound"));
    drop(authenticated);
    assert!(!server.counted("PLAIN", "success") && server.counted("PLAIN", "unbound"));
}

#[tokio::test]
async fn a_name_reaches_its_rfc_6122_spelling_unless_it_has_an_account_itself() {
    let server = Server::new().await;
    for stored in ["strasse@localhost", "straße@localhost"] {
        let account = vec![(BareJid::from_prepared(stored), credentials())];
        server.store.create_accounts(account).await.unwrap();
        let client = Client::new(ScramHash::Sha1, "Straße", PASSWORD);
        let (login, reply) = server
            .step(server.login(), start("SCRAM-SHA-1", Some(&client.first())))
            .await;
        let proof = client.last(&challenge(reply)).unwrap().message;
        let scram = server
            .step(login, LoginRequest::Response(proof.into()))
            .await;
        let plain = server
            .plain(server.login(), "Straße@localhost\0Straße\0pencil")
            .await;
        for (_, reply) in [scram, plain] {
            assert!(
                matches!(&reply, LoginReply::Success(it) if it.account.as_str() == stored),
                "{reply:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_certificate_does_not_reach_the_rfc_6122_spelling() {
    let server = Server::new().await;
    let account = vec![(BareJid::from_prepared("strasse@localhost"), credentials())];
    server.store.create_accounts(account).await.unwrap();
    let tls = certified(&["straße@localhost"]);
    let login = server.authenticator.begin("localhost", Some(tls), origin());
    let (_, reply) = server.step(login, start("EXTERNAL", Some(""))).await;
    assert!(matches!(reply, LoginReply::Failure { .. }), "{reply:?}");
}
