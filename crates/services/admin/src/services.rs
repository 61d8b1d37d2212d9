//! Services that operations use: the store, and the parts of a running node.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use async_trait::async_trait;
use rookery_auth::{AccountError, AccountManager, FailedLogins};
use rookery_delivery::{AccountActors, FlowControlPermit, SessionRegistry};
use rookery_files::UploadManager;
use rookery_lifecycle::{Clock, DomainSet, ReloadableSettings};
use rookery_stanza::{BareJid, Jid, Stanza};
use rookery_storage::{AccountRecord, StoreAndMessageLog, StoreError};
use rookery_telemetry::MetricRegistry;

use crate::access::{AdminCaller, AdminRole};
use crate::cluster::ClusterControl;
use crate::error::{AdminError, AdminResult, ErrorCode};
use crate::hosts::HostControl;
use crate::landing::LinkSettings;
use crate::login_messages::LoginMessageQueue;
use crate::rooms::RoomControl;
use crate::settings::SettingsComparer;
use crate::streams::FederationControl;

const UNCONFIRMED: &str = "the change is stored, but the account's node has not confirmed it, so sessions may still be open; repeat the request";

/// Ends an account's client sessions, and routes stanzas that come from no session.
#[async_trait]
pub trait SessionControl: Send + Sync + fmt::Debug {
    /// Ends all sessions of an account, after its deletion, its ban or a password change. Returns whether the account's
    /// home has confirmed in time.
    async fn end(&self, account: &BareJid) -> bool;

    /// Like [`Self::end`], but ends only the sessions that a change to the stored grants or ban has revoked.
    async fn reload(&self, account: &BareJid) -> bool;

    /// Routes stanzas of a host or of a deleted account.
    async fn send(&self, stanzas: Vec<Stanza>);

    /// Routes a stanza, and holds `permit` until it is settled.
    async fn submit(&self, stanza: Stanza, permit: FlowControlPermit) {
        self.send(vec![stanza]).await;
        drop(permit);
    }
}

/// Reports why a node is not ready.
pub trait HealthReporter: Send + Sync + fmt::Debug {
    /// The reasons, as sentences; none if the node is ready.
    fn problems(&self) -> Vec<String>;

    /// The services that are not set up.
    fn unused_services(&self) -> Vec<rookery_telemetry::Service> {
        Vec::new()
    }
}

/// Finds the time of the last logout among an account's records, in Unix milliseconds, and its status.
pub type LastLogoutReader = fn(&[AccountRecord]) -> Result<Option<(u64, String)>, StoreError>;

/// Services that operations use. The optional parts exist only in a running server.
#[derive(Debug)]
pub struct AdminServices {
    /// Creates, changes and deletes accounts.
    pub accounts: AccountManager,
    /// The names of the served hosts.
    pub hosts: DomainSet,
    /// The hosts and the domains of all services.
    pub all_domains: DomainSet,
    /// Shows and changes hosts.
    pub host_control: Option<Arc<dyn HostControl>>,
    /// The store and the message log, which operations only read.
    pub data: StoreAndMessageLog,
    /// The uploaded files, if uploads are on.
    pub files: Option<UploadManager>,
    /// The setting `admin.accounts`.
    pub admin_accounts: ReloadableSettings<Vec<BareJid>>,
    /// Decodes the time of an account's last logout.
    pub last_logout: LastLogoutReader,
    /// The source of the current time.
    pub clock: Clock,
    /// The server's token key, with which console sessions are signed.
    pub secret: ReloadableSettings<[u8; 32]>,
    /// The setting `stream.max_stanza_bytes_before_auth`.
    pub max_login_bytes: usize,
    /// Whether other nodes may be using the store.
    pub is_clustered: bool,
    /// Ends sessions and routes stanzas.
    pub sessions: Option<Arc<dyn SessionControl>>,
    /// The state of this node.
    pub node: Option<LocalNode>,
    /// The cluster, if this node is a member of one.
    pub cluster: Option<Arc<dyn ClusterControl>>,
    /// The rooms.
    pub rooms: Option<Arc<dyn RoomControl>>,
    /// Finds an account's rooms in the store.
    pub user_rooms: Option<Arc<dyn crate::rooms::UserRoomFinder>>,
    /// The domains of the pubsub service.
    pub pubsub_domains: DomainSet,
    /// Compares the running settings with the file.
    pub settings: Option<Arc<dyn SettingsComparer>>,
}

/// The state that only this node has.
#[derive(Debug)]
pub struct LocalNode {
    /// The node's id in its cluster; 1 for a single server.
    pub id: u64,
    /// The version of the binary.
    pub version: &'static str,
    /// When the node started, in Unix milliseconds.
    pub started: u64,
    /// The served hosts with their settings.
    pub hosts: ReloadableSettings<rookery_extension::VirtualHosts>,
    /// The node's sessions.
    pub sessions: SessionRegistry,
    /// The node's recent failed logins.
    pub failed_logins: FailedLogins,
    /// The interface through which an operation opens a session of its own.
    pub homes: Arc<dyn AccountActors>,
    /// Reports why the node is not ready.
    pub health: Arc<dyn HealthReporter>,
    /// The node's metrics.
    pub metrics: MetricRegistry,
    /// The console's load history and background jobs.
    pub console: crate::console::ConsoleState,
    /// The node's server-to-server streams, if federation is on.
    pub streams: Option<Arc<dyn FederationControl>>,
    /// The settings for invitation and password-reset links.
    pub links: Arc<dyn LinkSettings>,
    /// The accounts that may be due a message of the day.
    pub login_messages: LoginMessageQueue,
}

/// The services and the caller of a running operation.
#[derive(Debug)]
pub struct OperationContext<'a> {
    pub(crate) services: &'a AdminServices,
    pub(crate) caller: &'a AdminCaller,
}

impl AdminServices {
    /// The services of a command that has opened the store itself.
    pub fn new(
        accounts: AccountManager,
        hosts: DomainSet,
        data: StoreAndMessageLog,
        secret: [u8; 32],
    ) -> Self {
        Self {
            accounts,
            all_domains: hosts.clone(),
            hosts,
            host_control: None,
            data,
            files: None,
            admin_accounts: ReloadableSettings::new(Vec::new()),
            last_logout: |_| Ok(None),
            clock: Clock::system(),
            secret: ReloadableSettings::new(secret),
            max_login_bytes: usize::MAX,
            is_clustered: false,
            sessions: None,
            node: None,
            cluster: None,
            rooms: None,
            user_rooms: None,
            pubsub_domains: DomainSet::default(),
            settings: None,
        }
    }

    pub(crate) fn now(&self) -> u64 {
        self.clock.unix_millis()
    }

    pub(crate) fn node(&self) -> AdminResult<&LocalNode> {
        self.node.as_ref().ok_or(AdminError::NoServer)
    }

    pub(crate) fn host_control(&self) -> AdminResult<&dyn HostControl> {
        self.host_control.as_deref().ok_or(AdminError::NoServer)
    }

    pub(crate) fn router(&self) -> AdminResult<&dyn SessionControl> {
        self.sessions.as_deref().ok_or(AdminError::NoServer)
    }

    pub(crate) fn cluster(&self) -> AdminResult<&dyn ClusterControl> {
        let standalone = || {
            ErrorCode::NotEnabled.refuse("this server is standalone: [cluster] is not configured")
        };
        self.cluster.as_deref().ok_or_else(standalone)
    }

    pub(crate) fn rooms(&self) -> AdminResult<&dyn RoomControl> {
        let stopped = || {
            AdminError::refused(
                "room commands need a running server: start it, or use another node",
            )
        };
        self.rooms.as_deref().ok_or_else(stopped)
    }

    /// Fails if an account may have sessions that this process cannot end: it has opened a cluster's store directly.
    pub(crate) fn check_sessions_can_end(&self) -> AdminResult<()> {
        if self.is_clustered {
            self.router().map(drop)
        } else {
            Ok(())
        }
    }

    pub(crate) async fn end_sessions(&self, account: &BareJid) -> AdminResult<()> {
        match &self.sessions {
            Some(sessions) if !sessions.end(account).await => Err(AdminError::failed(UNCONFIRMED)),
            _ => Ok(()),
        }
    }

    pub(crate) async fn reload_account(&self, account: &BareJid) -> AdminResult<()> {
        match &self.sessions {
            Some(sessions) if !sessions.reload(account).await => {
                Err(AdminError::failed(UNCONFIRMED))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn is_admin_account(&self, account: &BareJid) -> bool {
        self.admin_accounts.get().contains(account)
    }

    pub(crate) fn is_host(&self, domain: &str) -> bool {
        self.hosts.contains(domain)
    }

    /// Whether a domain is this host or one of its services.
    pub(crate) fn is_of_host(&self, domain: &str, host: &str) -> bool {
        let is_below = domain
            .split_once('.')
            .is_some_and(|(_, parent)| parent == host);
        domain == host || is_below && self.all_domains.contains(domain) && !self.is_host(domain)
    }

    /// Normalises the name of a served host.
    pub(crate) fn host(&self, name: &str) -> AdminResult<BareJid> {
        let host =
            BareJid::parse(name).map_err(|error| AdminError::invalid_value("host", error))?;
        let host = Some(host).filter(|it| self.is_host(it.as_str()));
        host.ok_or_else(|| AccountError::UnknownHost(name.to_owned()).into())
    }

    /// Fails unless the account exists. A room or a service is no account.
    pub(crate) async fn check_account(&self, account: &BareJid) -> AdminResult<()> {
        let credentials = self.data.store.credentials(account).await?;
        credentials
            .map(drop)
            .ok_or_else(|| AccountError::NoSuchAccount.into())
    }
}

impl OperationContext<'_> {
    /// Fails if the caller could become an administrator by setting this account's password.
    pub(crate) fn check_may_set_password(&self, account: &BareJid) -> AdminResult<()> {
        if self.is_admin_account(account) && self.caller.role != AdminRole::Admin {
            let reason =
                "this account is in admin.accounts, so this needs the role admin".to_owned();
            return Err(AdminError::Forbidden { reason });
        }
        Ok(())
    }

    /// Fails if the caller is limited to a host, and `jid` is neither at that host nor at one of its services.
    pub(crate) fn check_host(&self, jid: &str) -> AdminResult<()> {
        let Some(own) = &self.caller.host else {
            return Ok(());
        };
        if Jid::parse(jid).is_ok_and(|jid| self.is_of_host(jid.domain(), own)) {
            return Ok(());
        }
        let reason = format!("you may administer only addresses at {own}");
        Err(AdminError::Forbidden { reason })
    }
}

impl Deref for OperationContext<'_> {
    type Target = AdminServices;

    fn deref(&self) -> &AdminServices {
        self.services
    }
}
