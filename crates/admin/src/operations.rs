//! Executes administration requests.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use rookery_auth::{AccountError, AccountManager, NewAccount};
use rookery_stanza::{BareJid, Stanza};
use rookery_telemetry::{MetricLabel, MetricRegistry};

use crate::access::AdminCaller;
use crate::cluster::{self, ClusterControl};
use crate::metrics::{AdminMetrics, AdminOperationKind};
use crate::request::{MAX_USERS_PER_BATCH, NewUser, Request, Response};
use crate::rooms::{self, RoomControl};
use crate::settings::SettingsComparer;
use crate::streams::{FederationControl, MAX_LISTED_STREAMS};

/// Lets administration requests end an account's client sessions and send stanzas on its behalf.
#[async_trait]
pub trait SessionControl: Send + Sync + fmt::Debug {
    /// Ends all sessions of an account, after its deletion or a password change.
    async fn end(&self, account: &BareJid);

    /// Sends stanzas on behalf of a deleted account, such as the cancellations of its presence subscriptions.
    async fn send(&self, stanzas: Vec<Stanza>);
}

/// Executes administration requests on accounts, rooms, federation, settings and the cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct AdminOperations {
    accounts: AccountManager,
    hosts: Arc<[String]>,
    sessions: Option<Arc<dyn SessionControl>>,
    nodes: Option<Arc<dyn ClusterControl>>,
    rooms: Option<Arc<dyn RoomControl>>,
    settings: Option<Arc<dyn SettingsComparer>>,
    streams: Option<Arc<dyn FederationControl>>,
    metrics: AdminMetrics,
}

// === impl AdminOperations ===

impl AdminOperations {
    /// Creates the executor of administration requests for the accounts of `hosts`. `sessions` is
    /// `None` if no server is running.
    pub fn new(
        accounts: AccountManager,
        hosts: Vec<String>,
        sessions: Option<Arc<dyn SessionControl>>,
        registry: &MetricRegistry,
    ) -> Self {
        let metrics = AdminMetrics::register(registry);
        Self {
            accounts,
            hosts: hosts.into(),
            sessions,
            nodes: None,
            rooms: None,
            settings: None,
            streams: None,
            metrics,
        }
    }

    /// Enables the cluster operations.
    pub fn in_cluster(self, nodes: Arc<dyn ClusterControl>) -> Self {
        let nodes = Some(nodes);
        Self { nodes, ..self }
    }

    /// Enables the room operations.
    pub fn with_rooms(self, rooms: Arc<dyn RoomControl>) -> Self {
        let rooms = Some(rooms);
        Self { rooms, ..self }
    }

    /// Enables the comparison of the running settings with the file.
    pub fn with_settings(self, settings: Arc<dyn SettingsComparer>) -> Self {
        let settings = Some(settings);
        Self { settings, ..self }
    }

    /// Enables the operations on server-to-server streams.
    pub fn with_streams(self, streams: Arc<dyn FederationControl>) -> Self {
        let streams = Some(streams);
        Self { streams, ..self }
    }

    /// Checks the caller's role and executes the request. Changes are logged with the caller's name.
    pub async fn perform(&self, actor: &AdminCaller, request: Request) -> Response {
        let (method, subject) = (AdminOperationKind::of(&request), request.subject());
        let response = if actor.role < method.role() {
            let (needed, has) = (method.role(), actor.role);
            let reason = format!(
                "this needs the role {needed}; {} has the role {has}",
                actor.name
            );
            Response::Forbidden { reason }
        } else {
            self.execute(request).await
        };
        let (operation, outcome) = (method.value(), outcome(&response));
        if method.is_mutating() {
            tracing::info!(%actor, operation, subject, outcome, "administration request");
        } else {
            tracing::debug!(%actor, operation, subject, outcome, "administration request");
        }
        self.metrics.count(method, &response);
        response
    }

    async fn execute(&self, request: Request) -> Response {
        match request {
            Request::AddUser(user) => done(self.add(user).await),
            Request::DeleteUser { jid } => done(self.delete(&jid).await),
            Request::SetPassword(user) => done(self.set_password(user).await),
            Request::UserExists { jid } => match self.accounts.exists(&jid).await {
                Ok(exists) => Response::Exists { exists },
                Err(error) => error_response(&error),
            },
            Request::ListHosts => Response::Hosts {
                hosts: self.hosts.to_vec(),
            },
            Request::ListUsers { host, after } => self.list(&host, after.as_deref()).await,
            Request::ImportUsers { users } => self.import(users).await,
            Request::CompareSettings => self.compare_settings().await,
            Request::ListStreams { domain } => self.list_streams(domain.as_deref()),
            Request::CloseStreams { domain } => match &self.streams {
                Some(streams) => Response::Closed {
                    streams: streams.close(&domain),
                },
                None => no_streams(),
            },
            request @ (Request::ListRooms { .. }
            | Request::ShowRoom { .. }
            | Request::CreateRoom { .. }
            | Request::DestroyRoom { .. }
            | Request::SetAffiliation { .. }
            | Request::EraseMessages { .. }) => match &self.rooms {
                Some(rooms) => rooms::execute(rooms.as_ref(), request).await,
                None => Response::Refused {
                    reason: "room commands need a running server: start it, or use another node"
                        .to_owned(),
                },
            },
            other => match &self.nodes {
                Some(nodes) => cluster::execute(nodes.as_ref(), other).await,
                None => Response::Refused {
                    reason: "this server is standalone: [cluster] is not configured".to_owned(),
                },
            },
        }
    }

    async fn compare_settings(&self) -> Response {
        let Some(settings) = &self.settings else {
            let reason = "comparing settings needs a running server: start it".to_owned();
            return Response::Refused { reason };
        };
        match settings.differences().await {
            Ok(differences) => Response::Settings { differences },
            Err(reason) => Response::Refused { reason },
        }
    }

    fn list_streams(&self, domain: Option<&str>) -> Response {
        let Some(streams) = &self.streams else {
            return no_streams();
        };
        let mut streams = streams.list(domain);
        streams.truncate(MAX_LISTED_STREAMS);
        Response::Streams { streams }
    }

    async fn add(&self, user: NewUser) -> Result<(), AccountError> {
        self.accounts
            .create(&user.jid, user.password.0)
            .await
            .map(drop)
    }

    async fn delete(&self, jid: &str) -> Result<(), AccountError> {
        let account = BareJid::parse(jid)?;
        // End the sessions first, while the server still knows the account's contacts and can send them unavailable
        // presence.
        self.end_sessions(&account).await;
        let farewells = self.accounts.removal_notifications(&account).await?;
        let deleted = self.accounts.delete(jid).await;
        if let (Ok(_), Some(sessions)) = (&deleted, &self.sessions) {
            sessions.send(farewells).await;
        }
        // Call `end_sessions` again, because it also updates the deleted account's contacts. Do so
        // even if the account was already gone: an earlier deletion may have been interrupted
        // before that update.
        self.end_sessions(&account).await;
        deleted.map(drop)
    }

    async fn set_password(&self, user: NewUser) -> Result<(), AccountError> {
        let account = self.accounts.parse_account_jid(&user.jid)?;
        self.accounts
            .set_password(&user.jid, user.password.0)
            .await?;
        self.end_sessions(&account).await;
        Ok(())
    }

    async fn end_sessions(&self, account: &BareJid) {
        if let Some(sessions) = &self.sessions {
            sessions.end(account).await;
        }
    }

    async fn list(&self, host: &str, after: Option<&str>) -> Response {
        let prepared = BareJid::parse(host).map(|jid| jid.domain().to_owned());
        let Some(host) = prepared.ok().filter(|host| self.hosts.contains(host)) else {
            return error_response(&AccountError::UnknownHost(host.to_owned()));
        };
        match self.accounts.list(&host, after, MAX_USERS_PER_BATCH).await {
            Ok(users) => Response::Users {
                users: users.iter().map(BareJid::to_string).collect(),
            },
            Err(error) => error_response(&error),
        }
    }

    async fn import(&self, users: Vec<NewUser>) -> Response {
        if users.len() > MAX_USERS_PER_BATCH {
            let reason =
                format!("at most {MAX_USERS_PER_BATCH} accounts can be imported in one request");
            return Response::Refused { reason };
        }
        let new = |user: NewUser| NewAccount {
            jid: user.jid,
            password: user.password.0,
        };
        let answers = self
            .accounts
            .import(users.into_iter().map(new).collect())
            .await;
        let reason = |answer: Result<BareJid, AccountError>| answer.err().map(|e| e.to_string());
        Response::Imported {
            refused: answers.into_iter().map(reason).collect(),
        }
    }
}

fn no_streams() -> Response {
    let reason =
        "no server with federation runs here: start it with federation.address set".to_owned();
    Response::Refused { reason }
}

fn done(result: Result<(), AccountError>) -> Response {
    match result {
        Ok(()) => Response::Done,
        Err(error) => error_response(&error),
    }
}

/// Maps an error to `Failed` if a retry may help, else to `Refused`.
fn error_response(error: &AccountError) -> Response {
    let reason = error.to_string();
    match error {
        AccountError::Store(_) | AccountError::Hashing(_) | AccountError::Randomness(_) => {
            Response::Failed { reason }
        }
        AccountError::Address(_)
        | AccountError::NoLocalpart
        | AccountError::UnknownHost(_)
        | AccountError::Password(_)
        | AccountError::Keys(_)
        | AccountError::Exists
        | AccountError::NoSuchAccount => Response::Refused { reason },
    }
}

fn outcome(response: &Response) -> &'static str {
    match response {
        Response::Refused { .. } => "refused",
        Response::Forbidden { .. } => "forbidden",
        Response::Unconfirmed { .. } => "unconfirmed",
        Response::Failed { .. } => "failed",
        _ => "done",
    }
}
