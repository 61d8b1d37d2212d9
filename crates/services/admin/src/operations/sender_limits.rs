//! Slows down or blocks single senders. The limits are in the store, so that they hold on every node and after restarts.

use std::net::IpAddr;

use rookery_delivery::{SenderLimit, client_network};
use rookery_stanza::BareJid;

use super::hosts::HostChanged;
use super::prelude::*;
use crate::error::ErrorCode;
use crate::values::DomainName;

/// Maximum limits that the provider can set, and that each host's own administrators can.
const MAX_LIMITS: usize = 10_000;
const MAX_LIMITS_OF_TENANT: usize = 100;
const DEFAULT_HOURS: u32 = 24;
const HOUR_MILLIS: u64 = 60 * 60 * 1000;

type Hours = Bounded<8760, DEFAULT_HOURS>;

/// Limit the stanzas per second that each node reads from an account, a host, a client address or a remote domain.
///
/// The sender's further stanzas wait in its connections, and are lost with those unless it uses stream management.
/// A new limit replaces the sender's current one.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LimitSender {
    /// An account's JID, a host, an IP address or a remote domain. An IPv6 address stands for its /64.
    #[schemars(extend("x-audit" = true))]
    sender: String,
    /// The limit, which all of the sender's connections to one node share.
    stanzas_per_second: Bounded<1_000_000, 1>,
    /// Lift the limit after this many hours. By default 24, and never for a host.
    hours: Option<Hours>,
}

/// Refuse the clients from an IP address, or the stanzas from a remote domain.
///
/// A connected client is disconnected when it next sends anything.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BlockSender {
    /// An IP address or a remote domain. An IPv6 address stands for its /64.
    #[schemars(extend("x-audit" = true))]
    sender: String,
    /// Lift the block after this many hours. By default 24.
    hours: Option<Hours>,
}

/// Lift a sender's limit or block.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReleaseSender {
    /// An account's JID, a host, an IP address or a remote domain.
    #[schemars(extend("x-audit" = true))]
    sender: String,
}

/// List the senders that are limited or blocked.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListSenderLimits {
    /// Only this host and its accounts.
    host: Option<DomainName>,
}

/// The limits in force.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct SenderLimitList {
    limits: Vec<LimitedSender>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct LimitedSender {
    sender: String,
    /// `limited` or `blocked`.
    state: String,
    stanzas_per_second: u32,
    until: Option<Timestamp>,
    /// The administrator who has set the limit.
    by: String,
}

impl Operation for LimitSender {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("limit_sender", "done", SUPPORT)
        .host_field("sender")
        .command("sender", "limit")
        .message("{sender} limited to {stanzas_per_second} stanzas per second on each node");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let sender = parse(&self.sender)?;
        if sender.contains('@') {
            cx.check_account(&BareJid::from_prepared(&sender)).await?;
        } else if !cx.is_host(&sender) {
            check_is_outside(cx, &sender)?;
        }
        let default = (!cx.is_host(&sender)).then(Hours::default);
        set(
            cx,
            sender,
            self.stanzas_per_second.0,
            self.hours.or(default),
        )
        .await
    }
}

impl Operation for BlockSender {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("block_sender", "done", SUPPORT)
        .command("sender", "block")
        .message("{sender} blocked");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let sender = parse(&self.sender)?;
        if sender.contains('@') || cx.is_host(&sender) {
            let problem = "must be an IP address or a remote domain; see `rookery user ban` and `rookery host suspend`";
            return Err(AdminError::invalid("sender", problem));
        }
        check_is_outside(cx, &sender)?;
        set(cx, sender, 0, Some(self.hours.unwrap_or_default())).await
    }
}

impl Operation for ReleaseSender {
    type Answer = HostChanged;
    const SPEC: OperationSpec = OperationSpec::write("release_sender", "done", SUPPORT)
        .host_field("sender")
        .command("sender", "release")
        .message("{sender} has no limit");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostChanged> {
        let sender = parse(&self.sender)?;
        if !limits_if_changeable(cx, &sender)
            .await?
            .iter()
            .any(|it| it.sender == sender)
        {
            return Err(ErrorCode::NotFound.refuse(format!(
                "{sender} has no limit; `rookery sender list` lists those that do"
            )));
        }
        let pending = cx
            .host_control()?
            .change_sender_limits(None, vec![sender])
            .await?;
        Ok(HostChanged::of_policy(pending))
    }
}

impl Operation for ListSenderLimits {
    type Answer = SenderLimitList;
    const SPEC: OperationSpec = OperationSpec::read("list_sender_limits", "sender_limits", VIEWERS)
        .host_field("host")
        .command("sender", "list");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<SenderLimitList> {
        if let Some(host) = &self.host {
            cx.host(&host.0)?;
        }
        let mut limits = cx.host_control()?.sender_limits();
        limits.retain(|it| {
            !it.has_expired(cx.now()) && self.host.as_ref().is_none_or(|host| domain(it) == host.0)
        });
        let rows = limits.into_iter().map(|it| LimitedSender {
            state: if it.stanzas_per_second == 0 {
                "blocked"
            } else {
                "limited"
            }
            .to_owned(),
            sender: it.sender,
            stanzas_per_second: it.stanzas_per_second,
            until: it.until.map(Timestamp),
            by: it.by,
        });
        Ok(SenderLimitList {
            limits: rows.collect(),
        })
    }
}

/// Finds the nodes that would ignore a limit.
#[derive(Serialize, Deserialize)]
pub(super) struct KnowsSenderLimits;

impl NodeQuery for KnowsSenderLimits {
    type Row = ();
    const NAME: &'static str = "knows_sender_limits";

    fn answer(&self, _: &LocalNode, _: u64) -> Vec<()> {
        Vec::new()
    }
}

/// Removes the limit of a deleted account, if it has one and a server runs.
pub(super) async fn forget(cx: &OperationContext<'_>, account: &BareJid) -> AdminResult<()> {
    if let Some(control) = &cx.host_control
        && control
            .sender_limits()
            .iter()
            .any(|it| it.sender == account.as_str())
    {
        control
            .change_sender_limits(None, vec![account.to_string()])
            .await?;
    }
    Ok(())
}

fn parse(sender: &str) -> AdminResult<String> {
    if let Ok(address) = sender.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(client_network(address).to_string());
    }
    if sender.contains('/') || sender.chars().all(|it| it.is_ascii_digit() || it == '.') {
        return Err(AdminError::invalid(
            "sender",
            "must be an account, a domain or one IP address",
        ));
    }
    let jid = BareJid::parse(sender).map_err(|error| AdminError::invalid_value("sender", error))?;
    Ok(jid.to_string())
}

fn domain(limit: &SenderLimit) -> &str {
    limit.sender.rsplit('@').next().unwrap_or_default()
}

fn check_is_outside(cx: &OperationContext<'_>, sender: &str) -> AdminResult<()> {
    if cx.all_domains.contains(sender) {
        return Err(AdminError::invalid(
            "sender",
            "is a service or a component of this server, which takes no limit",
        ));
    }
    Ok(())
}

/// Reads all limits. Fails if the caller may not change that of `sender`.
async fn limits_if_changeable(
    cx: &OperationContext<'_>,
    sender: &str,
) -> AdminResult<Vec<SenderLimit>> {
    let control = cx.host_control()?;
    control.reload().await?;
    let limits = control.sender_limits();
    let is_the_providers =
        |it: &SenderLimit| it.sender == sender && it.is_from_provider && !it.has_expired(cx.now());
    let reason = if cx.caller.host.is_some() && limits.iter().any(is_the_providers) {
        "the provider has set this limit, and only it can change it"
    } else if cx.is_host(sender) && cx.caller.role != AdminRole::Admin {
        "the limit of a whole host needs the role admin"
    } else {
        return Ok(limits);
    };
    Err(AdminError::Forbidden {
        reason: reason.to_owned(),
    })
}

/// Stores a limit, and removes the expired ones.
async fn set(
    cx: &OperationContext<'_>,
    sender: String,
    stanzas_per_second: u32,
    hours: Option<Hours>,
) -> AdminResult<HostChanged> {
    let mut others = limits_if_changeable(cx, &sender).await?;
    others.retain(|it| it.sender != sender);
    let expired = others
        .extract_if(.., |it| it.has_expired(cx.now()))
        .map(|it| it.sender)
        .collect();
    let tenant = cx.caller.host.as_deref();
    others.retain(|it| {
        tenant.map_or(it.is_from_provider, |host| {
            !it.is_from_provider && domain(it) == host
        })
    });
    let max = tenant.map_or(MAX_LIMITS, |_| MAX_LIMITS_OF_TENANT);
    if others.len() >= max {
        return Err(ErrorCode::LimitReached
            .refuse(format!("{max} senders have a limit; release one first")));
    }
    let limit = SenderLimit {
        sender,
        stanzas_per_second,
        until: hours.map(|it| Timestamp::rounded(cx.now() + u64::from(it.0) * HOUR_MILLIS).0),
        by: cx.caller.name.clone(),
        is_from_provider: tenant.is_none(),
    };
    let pending = cx
        .host_control()?
        .change_sender_limits(Some(limit), expired)
        .await?;
    let mut older = cx.on_all_nodes(KnowsSenderLimits).await?.missing_nodes;
    older.retain(|it| !pending.contains(it));
    let mut changed = HostChanged::of_policy(pending);
    changed.warnings.extend(
        older
            .iter()
            .map(|it| format!("node {it} runs an older release, which ignores the limit")),
    );
    Ok(changed)
}
