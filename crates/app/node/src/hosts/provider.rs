//! Encodes the provider's records in the catalog: the policies of hosts, the tokens, and the limits of senders.
//!
//! They are named like the options of hosts that do not exist, so release 0.1.0 copies them and ignores them.

use rookery_delivery::SenderLimit;
use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use rookery_admin::access::{AdminTokenConfig, TokenCreation, TokenEntry};
use rookery_admin::console::{ConsoleLogin, Logouts};
use rookery_admin::hosts::{HostPolicy, HostQuota, PolicyChange, WebhookSettings};
use rookery_admin::{AdminTokens, Secret};
use rookery_identity::WrappingKeys;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::record::VersionedRecord as _;
use rookery_webhooks::{HostWebhook, WebhookRequestsConfig};

/// The first character of all names, which no domain has.
pub(super) const PREFIX: char = '@';
/// Named `@policy/HOST/FIELD`. A flag is set if its record exists.
const POLICY: &str = "@policy";
/// Named `@token/HOST/HASH`. The host is empty for a token of the whole server.
const TOKEN: &str = "@token";
/// Named `@limit/DOMAIN/SENDER`, so that the limit of an account ends with its host.
const LIMIT: &str = "@limit";
/// Named `@revoked//HASH`, for a token of the file.
const REVOKED: &str = "@revoked";
/// Named `@logout//HASH.END`, for a login to the console.
const LOGOUT: &str = "@logout";

const SUSPENDED: &str = "suspended";
const ERASING: &str = "erasing";
const DEFERRED_REMOVALS: &str = "deferred_removals";
const REMOVED: &str = "removed";
const ERASED_AT: &str = "erased_at";
const WEBHOOK: &str = "webhook";

/// Puts a record, or removes it if there is no value.
pub(super) struct ProviderWrite {
    pub(super) name: String,
    pub(super) value: Option<Vec<u8>>,
}

/// The decoded records.
#[derive(Default)]
pub(super) struct ProviderSettings {
    pub(super) policies: BTreeMap<String, HostPolicy>,
    pub(super) limits: Vec<SenderLimit>,
    pub(super) logouts: Logouts,
    tokens: Vec<TokenEntry>,
    revoked_hashes: BTreeSet<String>,
    /// Encrypts the webhook keys again, after a change of `store.key_file`.
    pub(super) rewrapped: Vec<ProviderWrite>,
}

#[derive(Clone, PartialEq, Message)]
struct ErasureProto {
    #[prost(uint64, tag = "1")]
    at: u64,
}

#[derive(Clone, PartialEq, Message)]
struct QuotaProto {
    #[prost(uint64, tag = "1")]
    max: u64,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct WebhookProto {
    #[prost(string, tag = "1")]
    url: String,
    /// Encrypted with `store.key_file`, if that is set.
    #[prost(bytes = "vec", tag = "2")]
    secret: Vec<u8>,
    #[prost(string, repeated, tag = "3")]
    events: Vec<String>,
    #[prost(bool, tag = "4")]
    bodies: bool,
    #[prost(string, optional, tag = "5")]
    requests_url: Option<String>,
    #[prost(string, repeated, tag = "6")]
    namespaces: Vec<String>,
    #[prost(string, repeated, tag = "7")]
    commands: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
struct TokenProto {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    role: String,
    #[prost(string, optional, tag = "3")]
    expires: Option<String>,
    #[prost(uint64, tag = "4")]
    created: u64,
    #[prost(string, tag = "5")]
    created_by: String,
}

#[derive(Clone, PartialEq, Message)]
struct LimitProto {
    #[prost(uint32, tag = "1")]
    stanzas_per_second: u32,
    #[prost(uint64, optional, tag = "2")]
    until: Option<u64>,
    #[prost(string, tag = "3")]
    by: String,
    #[prost(bool, tag = "4")]
    is_from_provider: bool,
}

rookery_storage::protobuf_record!(LimitProto, "sender limit");
rookery_storage::protobuf_record!(ErasureProto, "host erasure");
rookery_storage::protobuf_record!(QuotaProto, "host quota");
rookery_storage::protobuf_record!(WebhookProto, "host webhook");
rookery_storage::protobuf_record!(TokenProto, "token");

impl ProviderSettings {
    /// Leaves out a damaged record, so that it does not keep the others from applying.
    pub(super) fn decode(records: &BTreeMap<String, Vec<u8>>, keys: &WrappingKeys) -> Self {
        let mut settings = Self::default();
        for (name, value) in records {
            let Some([group, host, last]) = split(name) else {
                continue;
            };
            let result = match group {
                POLICY => settings.decode_policy(host, last, value, keys),
                TOKEN => decode_token(host, last, value).map(|it| settings.tokens.push(it)),
                LIMIT => decode_limit(last, value).map(|it| settings.limits.push(it)),
                LOGOUT => decode_logout(last).map(|it| settings.logouts.insert(it)),
                REVOKED => {
                    settings.revoked_hashes.insert(last.to_owned());
                    Ok(())
                }
                _ => Ok(()),
            };
            if let Err(error) = result {
                tracing::error!(host, %error, "a stored token, quota, limit or webhook cannot be read: set it again");
            }
        }
        settings
    }

    fn decode_policy(
        &mut self,
        host: &str,
        field: &str,
        value: &[u8],
        keys: &WrappingKeys,
    ) -> Result<(), StoreError> {
        let policy = self.policies.entry(host.to_owned()).or_default();
        match (field, HostQuota::named(field)) {
            (SUSPENDED, _) => policy.is_suspended = true,
            (ERASING, _) => policy.is_erasing = true,
            (DEFERRED_REMOVALS, _) => policy.has_deferred_removals = true,
            (REMOVED, _) => policy.is_removed = true,
            (ERASED_AT, _) => policy.erased_at = Some(ErasureProto::from_record(value)?.at),
            (WEBHOOK, _) => {
                let stored = WebhookProto::from_record(value)?;
                let secret = keys.unwrap(&stored.secret).map_err(corrupt)?;
                policy.webhook = Some(WebhookSettings {
                    url: Secret(stored.url),
                    secret: Secret(String::from_utf8_lossy(&secret).into_owned()),
                    events: stored.events,
                    bodies: stored.bodies,
                    requests_url: stored.requests_url.map(Secret),
                    namespaces: stored.namespaces,
                    commands: stored.commands,
                });
                if !keys.is_current(&stored.secret) {
                    let change = PolicyChange::Webhook(policy.webhook.clone());
                    self.rewrapped
                        .push(ProviderWrite::policy(host, change, keys)?);
                }
            }
            (_, Some(quota)) => {
                // An unreadable quota stays 0.
                let max = policy.quotas.entry(quota).or_default();
                *max = QuotaProto::from_record(value)?.max;
            }
            // A field of a later version.
            (_, None) => {}
        }
        Ok(())
    }

    /// The stored tokens, and those of `file` that are not revoked.
    pub(super) fn tokens(&self, file: &[AdminTokenConfig]) -> Vec<TokenEntry> {
        let normalize = |host: String| BareJid::parse(&host).map_or(host, |it| it.to_string());
        let file = file.iter().cloned().map(|mut config| {
            config.sha256.make_ascii_lowercase();
            config.host = config.host.map(normalize);
            TokenEntry {
                config,
                creation: None,
            }
        });
        let file = file.filter(|it| !self.revoked_hashes.contains(&it.config.sha256));
        file.chain(self.tokens.iter().cloned()).collect()
    }
}

impl ProviderWrite {
    pub(super) fn policy(
        host: &str,
        change: PolicyChange,
        keys: &WrappingKeys,
    ) -> Result<Self, StoreError> {
        let (field, value) = match change {
            PolicyChange::Suspended(is) => (SUSPENDED, is.then(Vec::new)),
            PolicyChange::Erasing(is) => (ERASING, is.then(Vec::new)),
            PolicyChange::DeferredRemovals(has) => (DEFERRED_REMOVALS, has.then(Vec::new)),
            PolicyChange::Removed(is) => (REMOVED, is.then(Vec::new)),
            PolicyChange::ErasedAt(at) => (ERASED_AT, Some(ErasureProto { at }.to_record())),
            PolicyChange::Quota(quota, max) => {
                (quota.name(), max.map(|max| QuotaProto { max }.to_record()))
            }
            PolicyChange::Webhook(None) => (WEBHOOK, None),
            PolicyChange::Webhook(Some(webhook)) => {
                let secret = keys.wrap(webhook.secret.0.as_bytes());
                let proto = WebhookProto {
                    url: webhook.url.0,
                    secret: secret.map_err(|error| StoreError::Unavailable(error.to_string()))?,
                    events: webhook.events,
                    bodies: webhook.bodies,
                    requests_url: webhook.requests_url.map(|it| it.0),
                    namespaces: webhook.namespaces,
                    commands: webhook.commands,
                };
                (WEBHOOK, Some(proto.to_record()))
            }
        };
        let name = format!("{POLICY}/{host}/{field}");
        Ok(Self { name, value })
    }

    pub(super) fn add_limit(limit: SenderLimit) -> Self {
        let SenderLimit {
            sender,
            stanzas_per_second,
            until,
            by,
            is_from_provider,
        } = limit;
        let proto = LimitProto {
            stanzas_per_second,
            until,
            by,
            is_from_provider,
        };
        Self {
            value: Some(proto.to_record()),
            ..Self::remove_limit(&sender)
        }
    }

    pub(super) fn remove_limit(sender: &str) -> Self {
        let domain = sender.rsplit('@').next().unwrap_or_default();
        Self {
            name: format!("{LIMIT}/{domain}/{sender}"),
            value: None,
        }
    }

    pub(super) fn add_token(TokenEntry { config, creation }: TokenEntry) -> Self {
        let name = token_name(&config);
        let (created, created_by) = creation.map(|it| (it.at, it.by)).unwrap_or_default();
        let proto = TokenProto {
            name: config.name,
            role: config.role.to_string(),
            expires: config.expires,
            created,
            created_by,
        };
        let value = Some(proto.to_record());
        Self { name, value }
    }

    pub(super) fn logout(login: &ConsoleLogin, is_kept: bool) -> Self {
        Self {
            name: format!("{LOGOUT}//{}.{}", login.token, login.end),
            value: is_kept.then(Vec::new),
        }
    }

    pub(super) fn revoke_token(TokenEntry { config, creation }: TokenEntry) -> Self {
        let (name, value) = match creation {
            Some(_) => (token_name(&config), None),
            None => (format!("{REVOKED}//{}", config.sha256), Some(Vec::new())),
        };
        Self { name, value }
    }
}

/// Whether the record with this name is deleted with `host`. The marks of its removal and erasure outlive it.
pub(super) fn ends_with_host(name: &str, host: &str) -> bool {
    split(name).is_some_and(|[_, owner, last]| {
        owner == host && ![ERASING, DEFERRED_REMOVALS, REMOVED, ERASED_AT].contains(&last)
    })
}

/// Whether the record with this name is a policy, a token or a mark of `host`.
pub(super) fn is_of_host(name: &str, host: &str) -> bool {
    split(name).is_some_and(|[_, owner, _]| owner == host)
}

/// The name of the mark of a host's unfinished erasure.
pub(super) fn erasure_mark(host: &str) -> String {
    format!("{POLICY}/{host}/{ERASING}")
}

/// The names of the marks that revoke the tokens which the file has for `host`.
pub(super) fn revocation_marks(file: &[AdminTokenConfig], host: &str) -> Vec<String> {
    let tokens = ProviderSettings::default().tokens(file).into_iter();
    let own = tokens.filter(|it| it.config.host.as_deref() == Some(host));
    own.map(|it| ProviderWrite::revoke_token(it).name).collect()
}

pub(super) fn to_host_webhook(settings: &WebhookSettings) -> HostWebhook {
    HostWebhook {
        url: settings.url.0.clone(),
        secret: settings.secret.0.clone(),
        events: settings.events.clone(),
        bodies: settings.bodies,
        requests: WebhookRequestsConfig {
            url: settings.requests_url.clone().map(|it| it.0),
            namespaces: settings.namespaces.clone(),
            commands: settings.commands.clone(),
            timeout_milliseconds: None,
        },
    }
}

fn split(name: &str) -> Option<[&str; 3]> {
    let mut parts = name.splitn(3, '/');
    Some([parts.next()?, parts.next()?, parts.next()?])
}

fn token_name(config: &AdminTokenConfig) -> String {
    let host = config.host.as_deref().unwrap_or_default();
    format!("{TOKEN}/{host}/{}", config.sha256)
}

fn decode_limit(sender: &str, value: &[u8]) -> Result<SenderLimit, StoreError> {
    let LimitProto {
        stanzas_per_second,
        until,
        by,
        is_from_provider,
    } = LimitProto::from_record(value)?;
    Ok(SenderLimit {
        sender: sender.to_owned(),
        stanzas_per_second,
        until,
        by,
        is_from_provider,
    })
}

fn decode_logout(name: &str) -> Result<ConsoleLogin, StoreError> {
    let (token, end) = name.split_once('.').unwrap_or_default();
    Ok(ConsoleLogin {
        token: token.to_owned(),
        end: end.parse().map_err(corrupt)?,
    })
}

fn decode_token(host: &str, hash: &str, value: &[u8]) -> Result<TokenEntry, StoreError> {
    let stored = TokenProto::from_record(value)?;
    let config = AdminTokenConfig {
        name: stored.name,
        role: serde_json::from_value(stored.role.into()).map_err(corrupt)?,
        host: (!host.is_empty()).then(|| host.to_owned()),
        expires: stored.expires,
        sha256: hash.to_owned(),
    };
    AdminTokens::new(std::slice::from_ref(&config)).map_err(corrupt)?;
    let creation = Some(TokenCreation {
        at: stored.created,
        by: stored.created_by,
    });
    Ok(TokenEntry { config, creation })
}

fn corrupt(error: impl std::error::Error) -> StoreError {
    StoreError::Corrupt(error.to_string())
}
