//! Runs the steps of one scene against a server.

mod barrier;
mod closing;
mod comparison;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use rookery_testkit::{Client, ClientError, Server, TestTlsConnector};
use rookery_xml::Element;

pub use self::comparison::MissingStanza;
use crate::actor::{Actor, ActorEvent, UnawaitedElementHandling, to_xml};
use crate::authorities::ClientCertificateAuthorities;
use crate::error::{SceneFailure, StepError};
use crate::expectation;
use crate::scene::{Action, ActorInitialState, Certificate, MatchMode, Scene, Step};
use crate::template::{self, AccountNameMap, Variables};

const HOST: &str = "localhost";
/// Id prefix of the stanzas that the runner sends for its own purposes.
const ID_PREFIX: &str = "stage-";

/// How clients reach the server under test.
#[derive(Debug)]
pub struct Endpoint {
    /// The port with STARTTLS.
    pub c2s: SocketAddr,
    /// The port with direct TLS.
    pub c2s_tls: SocketAddr,
    /// The CA certificate that signed the server's certificate, in PEM.
    pub authority: Vec<u8>,
}

/// Runs one scene, and holds its actors and variables.
#[derive(Debug)]
pub struct SceneRunner<'a> {
    server: &'a Endpoint,
    trust: &'a TestTlsConnector,
    authorities: Option<&'a ClientCertificateAuthorities>,
    names: AccountNameMap,
    actors: BTreeMap<String, Actor>,
    variables: Variables,
    /// The rooms and pubsub services that the scene has sent stanzas to.
    services: BTreeSet<String>,
    round: usize,
}

// === impl SceneRunner ===

impl<'a> SceneRunner<'a> {
    /// Creates a runner without actors. The scene's accounts must exist, with `suffix` appended to their names.
    pub fn new(
        server: &'a Endpoint,
        trust: &'a TestTlsConnector,
        accounts: &[String],
        suffix: &str,
    ) -> Self {
        Self {
            server,
            trust,
            authorities: None,
            names: AccountNameMap {
                accounts: accounts.to_vec(),
                suffix: suffix.to_owned(),
            },
            actors: BTreeMap::new(),
            variables: Variables::new(),
            services: BTreeSet::new(),
            round: 0,
        }
    }

    /// Sets the CAs that issue client certificates.
    pub(crate) fn set_authorities(&mut self, authorities: &'a ClientCertificateAuthorities) {
        self.authorities = Some(authorities);
    }

    /// Runs all steps, and then checks that no actor has received an unexpected stanza.
    pub async fn play(&mut self, scene: &Scene) -> Result<(), SceneFailure> {
        for step in &scene.steps {
            self.step(step).await.map_err(|cause| SceneFailure {
                line: step.line,
                actor: step.actor.clone(),
                cause,
            })?;
        }
        let names: Vec<_> = self.actors.keys().cloned().collect();
        let failed = |actor: &str, cause| SceneFailure {
            line: 0,
            actor: actor.to_owned(),
            cause,
        };
        self.barrier().await.map_err(|cause| failed("all", cause))?;
        for name in names {
            self.nothing_unread(&name)
                .map_err(|cause| failed(&name, cause))?;
        }
        Ok(())
    }

    /// Replaces the server's account names in a text with the script's.
    pub fn restore(&self, text: &str) -> String {
        self.names.restore(text)
    }

    async fn step(&mut self, step: &Step) -> Result<(), StepError> {
        let name = step.actor.as_str();
        match &step.action {
            Action::Appear(role) => self.add_actor(name, role).await,
            Action::Send(text) => {
                let bytes = template::expand(text, &self.names, &self.variables);
                let bytes = bytes.map_err(StepError::Script)?;
                self.services.extend(barrier::addressed_services(&bytes));
                self.send(name, &bytes).await
            }
            Action::Receive(mode, text) => self.receive(name, *mode, text).await,
            Action::ReceiveNothing => {
                self.barrier().await?;
                self.nothing_unread(name)
            }
            Action::TakeWhateverComes => {
                self.barrier().await?;
                self.actor(name)?.unread();
                Ok(())
            }
            Action::BecomeAvailable => self.become_available(name).await,
            Action::RequestRoster => self.request_roster(name).await,
            Action::Befriend(other) => self.befriend(name, other).await,
            Action::OpenStream | Action::StartTls | Action::Authenticate(_) | Action::Bind(_) => {
                self.negotiate(name, &step.action).await
            }
            _ => self.end(name, &step.action).await,
        }
    }

    fn actor(&mut self, name: &str) -> Result<&mut Actor, StepError> {
        let absent = || StepError::Script(format!("unknown actor {name}"));
        self.actors.get_mut(name).ok_or_else(absent)
    }

    /// The localpart of an actor's account on the server.
    fn local(&mut self, name: &str) -> Result<String, StepError> {
        let local = match &self.actor(name)?.role {
            ActorInitialState::Account { local } | ActorInitialState::Client { local, .. } => {
                local.clone()
            }
            ActorInitialState::Connection { .. } | ActorInitialState::Certified(_) => {
                return Err(StepError::Script(format!("{name} has no account")));
            }
        };
        Ok(self.names.local(&local))
    }

    async fn send(&mut self, name: &str, bytes: &[u8]) -> Result<(), StepError> {
        self.actor(name)?.send(bytes).await
    }

    async fn add_actor(&mut self, name: &str, role: &ActorInitialState) -> Result<(), StepError> {
        let client = match role {
            ActorInitialState::Account { .. } => None,
            ActorInitialState::Client { local, resource } => {
                let local = self.names.local(local);
                Some(self.log_in(&local, resource).await?)
            }
            ActorInitialState::Connection { tls: false } => {
                Some(Client::connect(self.server.c2s).await?)
            }
            ActorInitialState::Connection { tls: true } => {
                Some(Client::connect_tls(self.server.c2s_tls, self.trust, HOST).await?)
            }
            ActorInitialState::Certified(certificate) => {
                let trust = self.certified(certificate)?;
                Some(Client::connect_tls(self.server.c2s_tls, &trust, HOST).await?)
            }
        };
        let actor = Actor::new(role.clone(), client);
        self.actors.insert(name.to_owned(), actor);
        Ok(())
    }

    /// Builds TLS settings that present this client certificate.
    fn certified(&self, certificate: &Certificate) -> Result<TestTlsConnector, StepError> {
        let owners = certificate.owners.iter();
        let owners = owners.map(|local| format!("{}@{HOST}", self.names.local(local)));
        let authorities = self.authorities.ok_or_else(|| {
            StepError::Script("the server needs `client_ca = \"{authority}\"`".to_owned())
        })?;
        let issued = authorities.issue(certificate.validity, &owners.collect::<Vec<_>>());
        let issued = issued.map_err(|error| StepError::Script(error.to_string()))?;
        TestTlsConnector::pem_with(&self.server.authority, &[], &issued)
            .map_err(|error| StepError::Script(error.to_string()))
    }

    async fn log_in(&self, local: &str, resource: &str) -> Result<Client, StepError> {
        let (address, password) = (self.server.c2s, Server::PASSWORD);
        Ok(Client::log_in(address, self.trust, local, HOST, password, resource).await?)
    }

    async fn negotiate(&mut self, name: &str, action: &Action) -> Result<(), StepError> {
        let trust = self.trust;
        let local = match action {
            Action::Authenticate(other) => self.local(other)?,
            _ => String::new(),
        };
        let client = self.actor(name)?.client()?;
        match action {
            Action::OpenStream => drop(client.open(HOST).await?),
            Action::StartTls => client.start_tls(trust, HOST).await?,
            Action::Bind(resource) => client.bind(resource).await?,
            _ => client.authenticate(&local, Server::PASSWORD).await?,
        }
        let fresh = matches!(action, Action::StartTls | Action::Authenticate(_));
        self.actor(name)?.expect_header(fresh);
        Ok(())
    }

    async fn receive(&mut self, name: &str, mode: MatchMode, text: &str) -> Result<(), StepError> {
        let expected = template::expected(text, &self.names).map_err(StepError::Script)?;
        if mode == MatchMode::Verbatim {
            return self.receive_bytes(name, &expected).await;
        }
        let mut elements = expectation::parse(&expected)
            .map_err(|error| StepError::Script(format!("what is expected: {error}")))?;
        while !elements.is_empty() {
            let event = self.actor(name)?.next_event().await;
            let event = event.map_err(|cause| expecting(&elements, cause))?;
            let candidates = match mode {
                MatchMode::InAnyOrder => elements.as_slice(),
                _ => elements.get(..1).unwrap_or_default(),
            };
            let is_exact = mode == MatchMode::Exactly;
            let found = find(candidates, &event, is_exact, &mut self.variables);
            if found.is_err() && event.is_repeated_welcome() {
                continue;
            }
            elements.remove(found?);
        }
        Ok(())
    }

    async fn receive_bytes(&mut self, name: &str, expected: &str) -> Result<(), StepError> {
        let event = self.actor(name)?.next_event().await?;
        let received = match &event {
            ActorEvent::Element(_, raw) => String::from_utf8_lossy(raw).into_owned(),
            other => other.text(),
        };
        if received.contains(expected) {
            return Ok(());
        }
        Err(StepError::Different {
            expected: expected.to_owned(),
            received,
            because: "these bytes do not occur".to_owned(),
        })
    }

    fn nothing_unread(&mut self, name: &str) -> Result<(), StepError> {
        let unread = self.actor(name)?.unread();
        match unread.iter().find(|event| !event.is_repeated_welcome()) {
            Some(event) => Err(StepError::Unexpected(event.text())),
            None => Ok(()),
        }
    }

    /// Sends initial presence, and waits until the probes to contacts are answered, so that a later presence
    /// arrives only once (RFC 6121 §4.3).
    async fn become_available(&mut self, name: &str) -> Result<(), StepError> {
        self.send(name, b"<presence/>").await?;
        let actor = self.actor(name)?;
        let jid = actor.jid().map(str::to_owned);
        actor
            .read_until(|element| {
                let is_own = element.is("presence", "jabber:client")
                    && element.attribute("from") == jid.as_deref();
                if is_own {
                    UnawaitedElementHandling::Done
                } else {
                    UnawaitedElementHandling::Keep
                }
            })
            .await?;
        self.barrier().await
    }

    async fn request_roster(&mut self, name: &str) -> Result<(), StepError> {
        let id = format!("{ID_PREFIX}roster");
        let request = format!("<iq type='get' id='{id}'><query xmlns='jabber:iq:roster'/></iq>");
        self.send(name, request.as_bytes()).await?;
        let is_answer = |element: &Element| match element.attribute("id") {
            Some(found) if found == id => UnawaitedElementHandling::Done,
            _ => UnawaitedElementHandling::Keep,
        };
        self.actor(name)?.read_until(is_answer).await
    }

    /// Creates a mutual presence subscription, and discards the resulting stanzas.
    async fn befriend(&mut self, one: &str, other: &str) -> Result<(), StepError> {
        for (from, to) in [(one, other), (other, one)] {
            for (from, to, kind) in [(from, to, "subscribe"), (to, from, "subscribed")] {
                let to = self.local(to)?;
                let presence = format!("<presence type='{kind}' to='{to}@{HOST}'/>");
                self.send(from, presence.as_bytes()).await?;
                self.barrier().await?;
            }
        }
        for name in [one, other] {
            self.actor(name)?.unread();
        }
        Ok(())
    }
}

/// Returns the index of the first pattern in `candidates` that the received event matches.
fn find(
    candidates: &[Element],
    event: &ActorEvent,
    exactly: bool,
    variables: &mut Variables,
) -> Result<usize, StepError> {
    let mut reasons = Vec::new();
    if let ActorEvent::Element(element, _) = event {
        for (at, candidate) in candidates.iter().enumerate() {
            let mut captured = variables.clone();
            match expectation::compare(candidate, element, exactly, &mut captured) {
                Ok(()) => {
                    *variables = captured;
                    return Ok(at);
                }
                Err(because) => reasons.push(because),
            }
        }
    }
    let expected: Vec<_> = candidates.iter().map(to_xml).collect();
    Err(StepError::Different {
        expected: expected.join("\n        or: "),
        received: event.text(),
        because: reasons.join("; "),
    })
}

/// Adds the expected element to a timeout error.
fn expecting(elements: &[Element], cause: StepError) -> StepError {
    match (cause, elements.first()) {
        (StepError::Client(ClientError::Silence), Some(expected)) => StepError::Different {
            expected: to_xml(expected),
            received: "nothing".to_owned(),
            because: "timed out waiting for the server".to_owned(),
        },
        (cause, _) => cause,
    }
}

fn different(expected: &str, event: &ActorEvent) -> StepError {
    StepError::Different {
        expected: expected.to_owned(),
        received: event.text(),
        because: "something else came".to_owned(),
    }
}
