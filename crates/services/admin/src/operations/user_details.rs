//! Finds accounts, and shows the details of one.

use std::collections::BTreeMap;
use std::net::IpAddr;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rookery_auth::{AccountBan, AccountError};
use rookery_stanza::BareJid;
use rookery_storage::kinds;
use rookery_storage::message_log::ArchiveFilter;

use super::prelude::*;
use super::user_origins::{Network, OriginFilter, PastTime};

/// Number of accounts whose status is read at a time.
pub(super) const CONCURRENT_READS: usize = 8;
/// Maximum hosts that one search visits.
const MAX_SEARCHED_HOSTS: usize = 50;
/// Archived messages are counted up to this number.
const MAX_COUNTED_MESSAGES: usize = 100_000;

/// Find accounts by the start of their name, their creation time, their registration address or their inviter.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SearchUsers {
    /// The start of the name, such as `ali` or `ali@example.org`.
    query: Option<String>,
    /// Only accounts of this host.
    host: Option<String>,
    /// Only accounts created since this time, or within a duration such as `30m`, `2h` or `7d`. Misses the accounts that
    /// a release before 0.3.0 created.
    created_after: Option<PastTime>,
    /// Only accounts created before this time, or longer ago than this duration.
    created_before: Option<PastTime>,
    /// Only accounts registered from this IP address, or from a network such as `192.0.2.0/24`.
    address: Option<Network>,
    /// Only accounts that this user invited.
    inviter: Option<BareAddress>,
    /// Start after this JID.
    after: Option<BareAddress>,
    /// The maximum number of accounts.
    #[serde(default)]
    limit: PageLimit,
}

/// A page of accounts, ordered by host and name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct FoundUsers {
    users: Vec<FoundUser>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct FoundUser {
    jid: String,
    /// Accurate to an hour.
    last_login: Option<Timestamp>,
    banned: bool,
    created: Option<Timestamp>,
    /// The IP address from which the account was registered, while it is kept.
    address: Option<IpAddr>,
    inviter: Option<BareAddress>,
}

impl Operation for SearchUsers {
    type Answer = FoundUsers;
    const SPEC: OperationSpec = OperationSpec::read("search_users", "found_users", VIEWERS)
        .host_field("host")
        .command("user", "search");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<FoundUsers> {
        let filter = &OriginFilter {
            created_after: self.created_after,
            created_before: self.created_before,
            address: self.address,
            inviter: self.inviter,
        };
        let query = self.query.unwrap_or_default().to_lowercase();
        let (prefix, domain) = query.split_once('@').unwrap_or((&query, ""));
        // A directory's names are stored with the escapes of XEP-0106.
        let prefix = &rookery_stanza::jid::escape(&rookery_stanza::jid::unescape(prefix));
        let only = self.host.map(|host| cx.host(&host)).transpose()?;
        let after = self.after.map(|it| it.0);
        let is_wanted = |host: &&String| {
            host.starts_with(domain) && only.as_ref().is_none_or(|it| it.as_str() == *host)
        };
        let all = cx.hosts.snapshot();
        let mut hosts: Vec<_> = all.iter().filter(is_wanted).collect();
        if hosts.len() > MAX_SEARCHED_HOSTS {
            return Err(AdminError::invalid(
                "host",
                "is required on a server with many hosts",
            ));
        }
        hosts.retain(|host| after.as_ref().is_none_or(|it| it.domain() <= host.as_str()));
        let (mut found, limit) = (Vec::new(), self.limit.count());
        for host in hosts {
            if found.len() <= limit {
                let after = after
                    .as_ref()
                    .filter(|it| it.domain() == host)
                    .and_then(BareJid::local);
                let wanted = limit + 1 - found.len();
                found.extend(candidates(cx, filter, host, prefix, after, wanted).await?);
            }
        }
        let next = cut_page(&mut found, limit, BareJid::to_string);
        let users = stream::iter(found).map(|account| FoundUser::read(cx, filter, account));
        let users: Vec<_> = users.buffered(CONCURRENT_READS).try_collect().await?;
        let users = users.into_iter().flatten().collect();
        Ok(FoundUsers { users, next })
    }
}

impl FoundUser {
    /// Returns `None` if the account does not match the filter.
    async fn read(
        cx: &OperationContext<'_>,
        filter: &OriginFilter,
        account: BareJid,
    ) -> AdminResult<Option<Self>> {
        let status = cx.accounts.status(&account).await?;
        Ok(filter.matches(&status, cx.now()).then(|| Self {
            jid: account.to_string(),
            last_login: status.last_login.map(Timestamp::rounded),
            banned: status.ban.is_some(),
            created: status.created.map(Timestamp::rounded),
            address: status.address,
            inviter: status.inviter.map(BareAddress),
        }))
    }
}

/// Reads the next accounts whose names start with `prefix`: those that match a selective filter, and else all.
async fn candidates(
    cx: &OperationContext<'_>,
    filter: &OriginFilter,
    host: &str,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> AdminResult<Vec<BareJid>> {
    if !filter.is_selective() {
        return starting_with(cx, host, prefix, after, limit).await;
    }
    let mut found = filter.find(cx, host).await?;
    found.retain(|it| it.local() > after && it.local().is_some_and(|it| it.starts_with(prefix)));
    found.truncate(limit);
    Ok(found)
}

/// Reads the accounts whose names start with `prefix` from the store's sorted list.
async fn starting_with(
    cx: &OperationContext<'_>,
    host: &str,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> AdminResult<Vec<BareJid>> {
    let mut found = Vec::new();
    let after = after.filter(|after| *after >= prefix);
    // The list starts after a name, so the account that is named exactly `prefix` needs a read of its own.
    if let (None, Ok(exact)) = (after, BareJid::from_parts(Some(prefix), host))
        && cx.data.store.account_exists(&exact).await?
    {
        found.push(exact);
    }
    let start = after.or(Some(prefix)).filter(|it| !it.is_empty());
    let listed = cx.accounts.list(host, start, limit).await?.into_iter();
    found.extend(listed.take_while(|it| it.local().is_some_and(|name| name.starts_with(prefix))));
    Ok(found)
}

/// Show an account's logins, ban, clients and storage.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ShowUser {
    /// The account's JID.
    pub(super) jid: BareAddress,
}

/// The details of an account.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct UserDetails {
    jid: String,
    /// The account's source: `store`, or `directory` and its name.
    #[serde(default)]
    source: String,
    /// The directory's last answer about the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    directory: Option<DirectoryEntry>,
    /// The shared groups that list the account.
    #[serde(default)]
    groups: Vec<String>,
    /// Null if the account was imported, or created by an earlier version.
    created: Option<Timestamp>,
    /// The IP address from which the account was registered. It is kept for `abuse.signup.address_days`.
    address: Option<IpAddr>,
    /// The user whose invitation created the account; null once that user is deleted.
    inviter: Option<BareAddress>,
    /// Accurate to an hour.
    last_login: Option<Timestamp>,
    /// When the account last went offline.
    last_logout: Option<Timestamp>,
    ban: Option<Ban>,
    contacts: usize,
    /// Counted up to 100,000.
    archived_messages: usize,
    offline_messages: u64,
    offline_bytes: u64,
    /// The size of the account's vCard, PEP nodes, lists and other records.
    record_bytes: usize,
    /// Null if uploads are off, or their storage does not answer.
    uploaded_bytes: Option<u64>,
    /// The clients that have logged in with SASL2 (XEP-0388).
    clients: Vec<UserClient>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct Ban {
    reason: Option<String>,
    since: Timestamp,
    /// Null if the ban is permanent.
    until: Option<Timestamp>,
    /// The administrator who banned the account.
    by: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct UserClient {
    software: Option<String>,
    device: Option<String>,
    first_seen: Timestamp,
    last_seen: Timestamp,
    /// Whether the client can log in without the password (XEP-0484).
    has_token: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct DirectoryEntry {
    id: String,
    /// The owner's id from each source that has vouched for the account: `token`, `keycloak` or `ldap`.
    #[serde(default)]
    ids: BTreeMap<String, String>,
    name: String,
    email: String,
    disabled: bool,
    /// When the user was found to have left.
    #[serde(skip_serializing_if = "Option::is_none")]
    left: Option<Timestamp>,
}

impl Operation for ShowUser {
    type Answer = UserDetails;
    const SPEC: OperationSpec = OperationSpec::read("show_user", "user", VIEWERS)
        .host_field("jid")
        .command("user", "show");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<UserDetails> {
        let (account, log) = (&self.jid.0, &cx.data.log);
        cx.check_account(account).await?;
        let stored = cx.data.store.load_account(account, kinds::ALL).await?;
        let stored = stored.ok_or(AccountError::NoSuchAccount)?;
        let status = cx.accounts.status(account).await?;
        Ok(UserDetails {
            jid: account.to_string(),
            source: super::directory::source(cx, account),
            directory: status.link.map(|it| DirectoryEntry {
                id: it.id,
                ids: it.ids,
                left: it.left_at.map(Timestamp::rounded),
                name: it.name,
                email: it.email,
                disabled: it.is_disabled,
            }),
            groups: cx.accounts.groups_of(account).await?,
            created: status.created.map(Timestamp::rounded),
            address: status.address,
            inviter: status.inviter.map(BareAddress),
            last_login: status.last_login.map(Timestamp::rounded),
            last_logout: (cx.last_logout)(&stored.data)?.map(|(at, _)| Timestamp::rounded(at)),
            ban: status.ban.map(Ban::from),
            contacts: stored.roster.items.iter().filter(|it| it.listed).count(),
            archived_messages: log
                .count(account, ArchiveFilter::default(), MAX_COUNTED_MESSAGES)
                .await?,
            offline_messages: super::absence::offline_messages(cx, account).await?,
            offline_bytes: log.owed_bytes(account).await?,
            record_bytes: stored
                .data
                .iter()
                .map(|it| it.name.len() + it.value.len())
                .sum(),
            uploaded_bytes: uploaded_bytes(cx, account).await,
            clients: clients(cx, account).await?,
        })
    }
}

async fn uploaded_bytes(cx: &OperationContext<'_>, account: &BareJid) -> Option<u64> {
    let files = cx.files.as_ref()?.files_of(account).await.ok()?;
    Some(files.iter().map(|it| it.bytes).sum())
}

async fn clients(cx: &OperationContext<'_>, account: &BareJid) -> AdminResult<Vec<UserClient>> {
    let Some(registry) = cx.accounts.clients() else {
        return Ok(Vec::new());
    };
    let mut known = registry.list(account).await?;
    known.sort_by_key(|it| std::cmp::Reverse(it.last_seen));
    let clients = known.into_iter().map(|client| UserClient {
        software: client.software,
        device: client.device,
        first_seen: Timestamp(client.first_seen.saturating_mul(1000)),
        last_seen: Timestamp(client.last_seen.saturating_mul(1000)),
        has_token: client.has_token,
    });
    Ok(clients.collect())
}

impl From<AccountBan> for Ban {
    fn from(ban: AccountBan) -> Self {
        Self {
            reason: ban.reason,
            since: Timestamp::rounded(ban.since),
            until: ban.until.map(Timestamp),
            by: ban.by,
        }
    }
}
