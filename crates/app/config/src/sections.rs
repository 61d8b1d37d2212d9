//! The configuration structs. Their doc comments are the text of the reference.
//!
//! `#[schemars(extend("x-reload" = true))]` marks a key, or all keys of a table, as reloadable.
//! A reloadable key needs a listener in the `node` crate (`RunningSettings::on_change`). Other keys need a restart.

use std::path::PathBuf;
use std::time::Duration;

pub use rookery_component::ComponentConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Everything that can be configured.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RookeryConfig {
    /// The directory for all of the server's data: accounts, messages, secrets, the development certificate. It is
    /// created at the first start, readable only by the server's user. Like every path, it is relative to the
    /// configuration file's directory.
    pub data_dir: PathBuf,
    /// The served domains, one `[[host]]` table each.
    pub host: Vec<HostSection>,
    /// The external components (XEP-0114), one `[[component]]` table each.
    pub component: Vec<ComponentConfig>,
    /// The provider's own systems that have users.
    pub directory: Vec<rookery_directory::DirectoryConfig>,
    /// The addresses and settings of the listeners.
    pub listener: ListenersConfig,
    /// Server-to-server federation.
    pub federation: rookery_s2s::FederationConfig,
    /// The gateway to SIP domains.
    pub sip: rookery_sip::SipConfig,
    /// The TLS certificate for hosts without their own.
    pub tls: rookery_tls::TlsConfig,
    /// Automatic certificates from an ACME certificate authority.
    pub acme: rookery_acme::AcmeConfig,
    /// The store of accounts, rosters and messages.
    pub store: StoreConfig,
    /// This node's membership in a cluster.
    pub cluster: rookery_cluster::ClusterConfig,
    /// The level and format of log lines.
    pub log: rookery_telemetry::LogConfig,
    /// The export of traces.
    pub tracing: rookery_telemetry::TracingConfig,
    /// Thread settings.
    pub runtime: RuntimeConfig,
    /// The timeouts of a graceful shutdown.
    pub shutdown: ShutdownConfig,
    /// Access to the administration API.
    pub admin: rookery_admin::AdminConfig,
    /// Events and checks for your HTTP service.
    pub webhooks: rookery_webhooks::WebhooksConfig,
    /// Defences against spam.
    pub abuse: rookery_abuse::AbuseConfig,
    /// Client authentication.
    pub auth: rookery_auth::AuthConfig,
    /// Connection limits.
    pub limits: rookery_c2s::ClientConnectionLimits,
    /// The limits and timeouts of XML streams.
    pub stream: rookery_stream::ClientStreamConfig,
    /// The settings of client sessions.
    pub session: rookery_session::SessionConfig,
    /// Stanza routing for accounts.
    pub router: rookery_accounts::RouterConfig,
    /// The multi-user chat service (XEP-0045).
    pub muc: rookery_muc::MucConfig,
    /// The pubsub service.
    pub pubsub: rookery_pubsub::PubsubConfig,
    /// The settings of optional XMPP features.
    pub features: rookery_features::FeaturesConfig,
    /// Message archives (XEP-0313) and their retention.
    pub archive: rookery_features::archive::ArchiveConfig,
    /// File uploads.
    pub uploads: rookery_files::UploadsConfig,
    /// Where `rookery backup` keeps dated backups.
    pub backup: BackupConfig,
}

/// `[backup]`: where `rookery backup create` keeps dated backups when it is given no file. Give each deployment a
/// place of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct BackupConfig {
    /// An existing directory.
    pub directory: Option<PathBuf>,
    /// An S3 bucket to use instead of a directory.
    pub bucket: rookery_files::S3BucketConfig,
    /// `rookery node health` reports the last backup when it is older than this. 0: never.
    pub max_age_seconds: u64,
}

impl Default for BackupConfig {
    fn default() -> Self {
        Self {
            directory: None,
            bucket: rookery_files::S3BucketConfig::default(),
            max_age_seconds: 36 * 3600,
        }
    }
}

/// `[[host]]`: a served domain. Add one table per host, each with its own certificate and
/// options. `ROOKERY_HOST=a.example,b.example` names the hosts from the environment; a host that has a
/// table in the file keeps its settings. `rookery host add` adds hosts to the store instead.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct HostSection {
    /// The domain part of its accounts' JIDs. A new table takes effect at once, but removing or renaming one needs a restart.
    #[schemars(extend("x-reload" = false))]
    pub name: String,
    /// Whether in-band registration (XEP-0077) is open to anyone; `[features.registration]` sets its limits.
    /// If it is off, create accounts with `rookery user add`.
    pub registration: bool,
    /// Whether people invited by a user of this host may register (XEP-0445), even if `registration` is
    /// off. `[features.invitations]` configures invitations.
    pub invitations: bool,
    /// Whether logged-in users can search for each other by the name, nickname and email address in their
    /// vCards (XEP-0055).
    pub user_search: bool,
    /// Whether accounts may have privacy lists (XEP-0016), for old clients. Blocking (XEP-0191) is always
    /// available. Existing lists still apply after this is turned off.
    pub privacy_lists: bool,
    /// Whether messages of this host's accounts are archived (XEP-0313). Default: the value in `[archive]`.
    pub archive: Option<bool>,
    /// Whether clients can search the text of archived messages (XEP-0431): those of this host's accounts, and those of
    /// rooms on a subdomain of this host. With PostgreSQL, each new message then takes about 35 more bytes.
    pub archive_search: bool,
    /// How many days messages of this host's accounts are kept. Default: the value in `[archive]`.
    pub archive_max_age_days: Option<u32>,
    /// Maximum number of messages in one archive of this host. Default: the value in `[archive]`.
    pub archive_max_messages: Option<usize>,
    /// URIs of outage status documents for this host, ideally on another machine. Clients cache
    /// the URIs and check them when they cannot connect (XEP-0455).
    pub outages: Vec<String>,
    /// This host's own TLS certificate.
    pub tls: rookery_tls::HostTlsConfig,
    /// This host's authentication methods.
    pub auth: rookery_auth::HostAuthConfig,
    /// The contact addresses of this host's operators.
    pub contact: HostContactConfig,
    /// This host's own defences against spam.
    pub abuse: rookery_abuse::HostAbuseConfig,
}

/// `[host.contact]`: contact addresses of the host's operators, as URIs such as
/// `mailto:abuse@example.org` or `xmpp:admin@example.org`. Clients and other operators can ask for them
/// (XEP-0157).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HostContactConfig {
    /// Where to report abuse.
    pub abuse: Vec<String>,
    /// The server's administrators.
    pub admin: Vec<String>,
    /// Where to send feedback.
    pub feedback: Vec<String>,
    /// The sales contact.
    pub sales: Vec<String>,
    /// Where to report security problems.
    pub security: Vec<String>,
    /// The service's status page.
    pub status: Vec<String>,
    /// User support.
    pub support: Vec<String>,
}

/// Where the server listens.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ListenersConfig {
    /// The client listener that uses STARTTLS.
    pub c2s: rookery_c2s::StartTlsListenerConfig,
    /// The client listener that uses direct TLS.
    pub c2s_tls: rookery_c2s::DirectTlsListenerConfig,
    /// The listener for external components.
    pub component: rookery_component::ComponentListenerConfig,
    /// The HTTP listener for clients: WebSocket, BOSH and uploads.
    pub http: rookery_web::HttpListenerConfig,
    /// The file transfer proxy.
    pub relay: rookery_relay::RelayConfig,
    /// The historical Proxy Accept Socket Service.
    pub pass: rookery_relay::ProxyAcceptSocketConfig,
    /// The HTTP listener for operators: metrics, health checks and the admin API.
    pub ops: rookery_web::OpsListenerConfig,
}

/// `[store]`: where accounts, rosters and messages are kept.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StoreConfig {
    /// `embedded`: in files in `data_dir`, for one node. `postgres`: in PostgreSQL, which is recommended for a cluster.
    /// `redis`: in Redis.
    pub kind: StoreKind,
    /// File with a key that encrypts the server's own keys and uploaded TLS keys, in the store and in backups. Make it
    /// with `openssl rand -hex 32`, and keep a copy: no backup can be restored without it. Keys on further lines only
    /// decrypt. If the first line is `none`, all keys only decrypt.
    pub key_file: Option<PathBuf>,
    /// The settings of the embedded store.
    pub embedded: rookery_storage_embedded::EmbeddedStoreConfig,
    /// The settings of the embedded store's message log.
    pub log: rookery_storage_embedded::MessageLogConfig,
    /// The connection to PostgreSQL.
    pub postgres: rookery_storage_postgres::PostgresConfig,
    /// The connection to Redis.
    pub redis: rookery_storage_redis::RedisConfig,
}

impl StoreConfig {
    /// How long messages wait for a store that does not answer.
    pub fn outage_timeout(&self) -> Duration {
        match self.kind {
            StoreKind::Embedded => Duration::from_secs(60),
            StoreKind::Postgres => self.postgres.retry_timeout(),
            StoreKind::Redis => self.redis.retry_timeout(),
        }
    }
}

/// The storage backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StoreKind {
    /// Keep all data in files in `data_dir`.
    #[default]
    Embedded,
    /// Keep all data in PostgreSQL.
    Postgres,
    /// Keep all data in Redis.
    Redis,
}

/// `[runtime]`: how many threads the server uses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RuntimeConfig {
    /// Number of threads for connections and sessions; 0 means one per CPU.
    pub arbiters: usize,
    /// Number of threads for everything else: the store, password hashing, HTTP; 0 means one per
    /// CPU, and at least two.
    pub control_threads: usize,
}

/// `[shutdown]`: graceful shutdown after SIGTERM or SIGINT. A second signal stops the server at once.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct ShutdownConfig {
    /// For how many seconds new clients are still accepted after the signal, up to 300. Load balancers and Kubernetes
    /// keep sending clients until they notice that the server is not ready; set this to the time they need. Applies
    /// only if `/readyz` was requested within the last minute.
    pub grace_seconds: u64,
    /// How many seconds shutdown may take after the grace period, to disconnect clients and save state. A cluster node
    /// has half of this time to move its sessions: allow 19 seconds of timeout per 1000 sessions on each core.
    pub timeout_seconds: u64,
}

// === impl RookeryConfig ===

impl Default for RookeryConfig {
    fn default() -> Self {
        let host = HostSection {
            name: "localhost".to_owned(),
            ..HostSection::default()
        };
        Self {
            data_dir: PathBuf::from("rookery-data"),
            host: vec![host],
            component: Vec::new(),
            directory: Vec::new(),
            listener: ListenersConfig::default(),
            federation: rookery_s2s::FederationConfig::default(),
            sip: rookery_sip::SipConfig::default(),
            tls: rookery_tls::TlsConfig::default(),
            acme: rookery_acme::AcmeConfig::default(),
            store: StoreConfig::default(),
            cluster: rookery_cluster::ClusterConfig::default(),
            log: rookery_telemetry::LogConfig::default(),
            tracing: rookery_telemetry::TracingConfig::default(),
            runtime: RuntimeConfig::default(),
            shutdown: ShutdownConfig::default(),
            admin: rookery_admin::AdminConfig::default(),
            webhooks: rookery_webhooks::WebhooksConfig::default(),
            abuse: rookery_abuse::AbuseConfig::default(),
            auth: rookery_auth::AuthConfig::default(),
            limits: rookery_c2s::ClientConnectionLimits::default(),
            stream: rookery_stream::ClientStreamConfig::default(),
            session: rookery_session::SessionConfig::default(),
            router: rookery_accounts::RouterConfig::default(),
            muc: rookery_muc::MucConfig::default(),
            pubsub: rookery_pubsub::PubsubConfig::default(),
            features: rookery_features::FeaturesConfig::default(),
            archive: rookery_features::archive::ArchiveConfig::default(),
            uploads: rookery_files::UploadsConfig::default(),
            backup: BackupConfig::default(),
        }
    }
}

impl RookeryConfig {
    /// The path of the administration socket, which `rookery user` and other commands use.
    pub fn admin_socket(&self) -> PathBuf {
        let configured = self.admin.socket.clone();
        configured.unwrap_or_else(|| self.data_dir.join("admin.sock"))
    }
}

// === impl ShutdownConfig ===

impl Default for ShutdownConfig {
    fn default() -> Self {
        Self {
            grace_seconds: 5,
            timeout_seconds: 45,
        }
    }
}
