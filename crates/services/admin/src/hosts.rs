//! Hosts, as operators see them.

use rookery_delivery::SenderLimit;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::TokenEntry;
use crate::console::{ConsoleLogin, Logouts};
use crate::error::AdminResult;
use crate::values::Secret;

/// The nodes that have not confirmed a change. They apply it when they next read the store.
pub type PendingNodes = Vec<u64>;

/// Administration of hosts. Names are normalised, and options are written as `OPTION=VALUE`.
#[async_trait]
pub trait HostControl: Send + Sync + fmt::Debug {
    /// Returns a host's settings.
    fn settings(&self, host: &str) -> AdminResult<HostSettings>;

    /// Describes the certificate that a host's clients get; `None` if no server runs.
    fn certificate(&self, host: &str) -> Option<CertificateSummary>;

    /// Fails unless the host is in the store, so that it can be changed.
    async fn check_is_stored(&self, host: &str) -> AdminResult<()>;

    /// Fails unless [`Self::add`] would accept this host.
    async fn check_new(
        &self,
        host: &str,
        options: &[String],
        certificate: Option<&PemCertificate>,
    ) -> AdminResult<()>;

    /// Stores a new host, and serves it on all nodes.
    async fn add(
        &self,
        host: &str,
        options: &[String],
        certificate: Option<PemCertificate>,
    ) -> AdminResult<PendingNodes>;

    /// Changes options of a stored host.
    async fn configure(&self, host: &str, options: &[String]) -> AdminResult<PendingNodes>;

    /// Replaces or removes the certificate of a stored host.
    async fn set_certificate(
        &self,
        host: &str,
        certificate: Option<PemCertificate>,
    ) -> AdminResult<PendingNodes>;

    /// Stops serving a stored host, and deletes its settings and stored tokens. Its accounts and rooms stay.
    async fn remove(&self, host: &str) -> AdminResult<PendingNodes>;

    /// Reads the changes that this node has not seen yet.
    async fn reload(&self) -> AdminResult<()>;

    /// Whether the configuration names this domain as a service, or the server uses it itself. No host owns it then.
    fn is_reserved(&self, domain: &str) -> bool;

    /// The policy of each domain that has one.
    fn policies(&self) -> Arc<BTreeMap<String, HostPolicy>>;

    /// The policy of a domain, which need not be served.
    fn policy(&self, host: &str) -> HostPolicy {
        self.policies().get(host).cloned().unwrap_or_default()
    }

    /// Changes the policy of a domain atomically.
    async fn change_policy(
        &self,
        host: &str,
        changes: Vec<PolicyChange>,
    ) -> AdminResult<PendingNodes>;

    /// The stored limits of senders, including expired ones.
    fn sender_limits(&self) -> Vec<SenderLimit>;

    /// Stores a limit, and removes those of other senders.
    async fn change_sender_limits(
        &self,
        new: Option<SenderLimit>,
        removed: Vec<String>,
    ) -> AdminResult<PendingNodes>;

    /// The tokens of the file and of the store that are not revoked.
    fn tokens(&self) -> Vec<TokenEntry>;

    /// Stores a token.
    async fn add_token(&self, token: TokenEntry) -> AdminResult<PendingNodes>;

    /// Revokes tokens, also those of the file.
    async fn revoke_tokens(&self, tokens: Vec<TokenEntry>) -> AdminResult<PendingNodes>;

    /// The console logins that have ended.
    fn logouts(&self) -> Arc<Logouts>;

    /// Stores the end of a console login, and removes obsolete ones.
    async fn add_logout(
        &self,
        login: ConsoleLogin,
        obsolete: Vec<ConsoleLogin>,
    ) -> AdminResult<PendingNodes>;
}

/// The provider's settings for a host. They are in the store, even if the host is in the file.
#[derive(Clone, Debug, Default)]
pub struct HostPolicy {
    /// Whether the provider has suspended the host.
    pub is_suspended: bool,
    /// Whether an erasure has begun and not finished.
    pub is_erasing: bool,
    /// Whether accounts were deleted while the domain was not served, and references to them may remain.
    pub has_deferred_removals: bool,
    /// Whether a removal has left data, and no operator has chosen to serve that again.
    pub is_removed: bool,
    /// When the domain was last erased, in Unix milliseconds. A directory's older tokens get no account.
    pub erased_at: Option<u64>,
    /// The quotas that are set.
    pub quotas: BTreeMap<HostQuota, u64>,
    /// The host's own webhook.
    pub webhook: Option<WebhookSettings>,
}

impl HostPolicy {
    /// The state of the host, if it is served.
    pub fn state(&self) -> HostState {
        if self.is_erasing || self.has_deferred_removals {
            HostState::Erasing
        } else if self.is_suspended || self.is_removed {
            HostState::Suspended
        } else {
            HostState::Active
        }
    }
}

/// Only an active host accepts logins, new accounts and its tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HostState {
    /// The host is in use.
    Active,
    /// The provider has suspended the host.
    Suspended,
    /// The host's data is being erased, or the references to the domain's former accounts are.
    Erasing,
}

/// A resource that a host can have a quota for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostQuota {
    /// The number of accounts.
    Accounts,
    /// The number of rooms.
    Rooms,
    /// The total size of the uploaded files.
    UploadBytes,
}

impl HostQuota {
    /// The name in requests and in the store.
    pub fn name(self) -> &'static str {
        match self {
            Self::Accounts => "accounts",
            Self::Rooms => "rooms",
            Self::UploadBytes => "upload_bytes",
        }
    }

    /// Finds the quota with this name.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Accounts, Self::Rooms, Self::UploadBytes]
            .into_iter()
            .find(|it| it.name() == name)
    }
}

/// Where a host's events and its apps' requests are sent.
#[derive(Clone, Debug)]
pub struct WebhookSettings {
    /// The receiver's URL, which may contain a credential.
    pub url: Secret,
    /// The key that signs requests.
    pub secret: Secret,
    /// The event types; all if empty.
    pub events: Vec<String>,
    /// Whether events include the content of messages.
    pub bodies: bool,
    /// The URL for an app's own requests, if that is not `url`.
    pub requests_url: Option<Secret>,
    /// The namespaces of the requests that the host's backend answers.
    pub namespaces: Vec<String>,
    /// The ad-hoc commands that it answers.
    pub commands: Vec<String>,
}

/// A change to one field of a [`HostPolicy`].
#[derive(Debug)]
pub enum PolicyChange {
    /// Suspends or resumes the host.
    Suspended(bool),
    /// Begins or finishes an erasure.
    Erasing(bool),
    /// Sets [`HostPolicy::has_deferred_removals`].
    DeferredRemovals(bool),
    /// Sets [`HostPolicy::is_removed`].
    Removed(bool),
    /// Sets [`HostPolicy::erased_at`].
    ErasedAt(u64),
    /// Sets or lifts a quota.
    Quota(HostQuota, Option<u64>),
    /// Sets or deletes the webhook.
    Webhook(Option<WebhookSettings>),
}

/// The settings of a host.
#[derive(Debug)]
pub struct HostSettings {
    /// False if the host is in the configuration file.
    pub is_stored: bool,
    /// The value of every option.
    pub options: BTreeMap<String, String>,
    /// The domains that the host lists in service discovery.
    pub services: Vec<String>,
}

/// A certificate chain and its key, in PEM.
#[derive(Debug)]
pub struct PemCertificate {
    /// The host's certificate and its issuers.
    pub chain: String,
    /// The private key.
    pub key: Secret,
}

/// The certificate that a host's clients get.
#[derive(Debug, Default)]
pub struct CertificateSummary {
    /// The names that the certificate is issued for.
    pub names: Vec<String>,
    /// When the certificate expires, in Unix milliseconds.
    pub expires: u64,
    /// Why clients refuse the certificate.
    pub problems: Vec<String>,
}
