//! Selects the senders of a ban. The same request and time give the same selection, also while the ban runs.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::HEXLOWER;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rookery_stanza::{BareJid, Jid};
use sha2::{Digest as _, Sha256};

use super::ban::BanSenders;
use super::reports::{ReportsBySender, count_reporters, hosts_of};
use crate::operations::prelude::*;
use crate::operations::user_details::CONCURRENT_READS;
use crate::operations::user_origins::{OriginFilter, PastTime};

/// Maximum senders of one ban.
const MAX_SENDERS: usize = 5000;
/// The length of the digest in a confirmation code.
const DIGEST_BYTES: usize = 5;

/// A ban's action for one sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum SenderAction {
    /// Ban the account, and withdraw what it has sent.
    Ban,
    /// Only withdraw: the sender is a domain, or is no account that the caller administers.
    Withdraw,
    /// Nothing: a selector has matched an administrator or an exempt address.
    Spare,
}

/// The senders of a ban.
#[derive(Debug)]
pub(super) struct Selection {
    /// The time as of which the selectors are evaluated, in Unix milliseconds.
    pub(super) time: u64,
    pub(super) senders: BTreeMap<BareJid, SenderAction>,
    /// The addresses that a selected domain does not include.
    except: BTreeSet<BareJid>,
    pub(super) warnings: Vec<String>,
}

impl Selection {
    pub(super) async fn of(
        cx: &OperationContext<'_>,
        request: &BanSenders,
        time: u64,
    ) -> AdminResult<Self> {
        let mut selection = Self {
            time,
            senders: BTreeMap::new(),
            except: request.except.iter().map(|it| it.0.clone()).collect(),
            warnings: Vec::new(),
        };
        let named: BTreeSet<_> = request.senders.iter().map(|it| it.0.clone()).collect();
        if let Some(own) = named.iter().find(|it| !is_sender(cx, it)) {
            let problem = format!("{own} is a host, a service or a room of this server");
            return Err(AdminError::invalid("senders", problem));
        }
        let mut all = match selection.select(cx, request).await? {
            Some(selected) => selected,
            None if named.is_empty() => {
                let problem =
                    "is required, unless reporters, created_after, address or inviter is given";
                return Err(AdminError::invalid("senders", problem));
            }
            None => BTreeSet::new(),
        };
        all.extend(named.iter().cloned());
        all.retain(|it| !selection.except.contains(it));
        if all.len() > MAX_SENDERS {
            let reason = format!(
                "this selects {} senders, but one ban takes at most {MAX_SENDERS}",
                all.len()
            );
            return Err(AdminError::refused(reason));
        }
        let named = &named;
        let actions = stream::iter(all).map(|sender| async move {
            let action = action(cx, &sender, named.contains(&sender)).await?;
            AdminResult::Ok((sender, action))
        });
        selection.senders = actions.buffered(CONCURRENT_READS).try_collect().await?;
        let is_own = |it: &&BareJid| cx.is_host(it.domain()) && cx.check_host(it.as_str()).is_ok();
        let unknown = selection.with_action(SenderAction::Withdraw).filter(is_own);
        let unknown: Vec<_> = unknown
            .filter(|it| named.contains(*it))
            .map(|it| format!("{it} is no account, so nothing is banned for it"))
            .collect();
        selection.warnings.extend(unknown);
        Ok(selection)
    }

    /// Finds the senders that match all selectors; `None` if the request has none.
    async fn select(
        &mut self,
        cx: &OperationContext<'_>,
        request: &BanSenders,
    ) -> AdminResult<Option<BTreeSet<BareJid>>> {
        let (hosts, time) = (hosts_of(cx, request.host.as_deref())?, self.time);
        let fixed = |it: u64| PastTime::At(Timestamp(it.min(time)));
        let before = request.created_before.map_or(time, |it| it.millis(time));
        let filter = OriginFilter {
            created_after: request.created_after.map(|it| fixed(it.millis(time))),
            created_before: Some(fixed(before)),
            address: request.address,
            inviter: request.inviter.clone(),
        };
        let has_filter = filter.is_selective() || request.created_before.is_some();
        let mut selected = BTreeSet::new();
        let Some(required) = request.reporters else {
            for host in hosts.iter().filter(|_| has_filter) {
                selected.extend(filter.find(cx, host).await?);
            }
            return Ok(has_filter.then_some(selected));
        };
        let found = ReportsBySender::read(cx, &hosts, None).await?;
        self.warnings = found.warnings;
        for (sender, mut reports) in found.senders {
            reports.retain(|it| it.time < time);
            // Only the operator may choose a whole domain, and a nickname is no sender.
            let sender = Jid::parse(&sender)
                .ok()
                .filter(|it| it.is_bare() && it.local().is_some());
            let sender = sender.map(|it| it.bare()).filter(|it| is_sender(cx, it));
            let Some(sender) = sender.filter(|_| count_reporters(&reports) >= required.count())
            else {
                continue;
            };
            let status = cx.accounts.status(&sender).await?;
            // Older reports are about a deleted account of the same name.
            reports.retain(|it| Some(it.time) >= status.created);
            let is_own = hosts.iter().any(|it| it == sender.domain());
            if count_reporters(&reports) >= required.count()
                && (!has_filter || is_own && filter.matches(&status, time))
            {
                selected.insert(sender);
            }
        }
        Ok(Some(selected))
    }

    /// The senders that get this action.
    pub(super) fn with_action(&self, action: SenderAction) -> impl Iterator<Item = &BareJid> {
        let senders = self.senders.iter();
        senders.filter_map(move |(sender, it)| (*it == action).then_some(sender))
    }

    /// Whether the stanzas of this address are withdrawn.
    pub(super) fn includes(&self, jid: &Jid) -> bool {
        let (bare, domain) = (jid.bare(), BareJid::from_prepared(jid.domain()));
        let action = self
            .senders
            .get(&bare)
            .or_else(|| self.senders.get(&domain));
        action.is_some_and(|it| *it != SenderAction::Spare) && !self.except.contains(&bare)
    }

    /// The code that confirms exactly this selection: its time, and a digest of its senders.
    pub(super) fn code(&self) -> String {
        let mut digest = Sha256::new();
        for (sender, action) in &self.senders {
            digest.update(format!("{sender} {action:?}\n"));
        }
        for address in &self.except {
            digest.update(format!("{address}\n"));
        }
        let digest: Vec<_> = digest.finalize().into_iter().take(DIGEST_BYTES).collect();
        format!("{:x}-{}", self.time, HEXLOWER.encode(&digest))
    }

    /// The time in a confirmation code.
    pub(super) fn time_of(code: &str) -> Option<u64> {
        u64::from_str_radix(code.split_once('-')?.0, 16).ok()
    }
}

/// Whether an address can be a sender. This server's own domains and rooms speak for many users.
fn is_sender(cx: &OperationContext<'_>, jid: &BareJid) -> bool {
    match jid.local() {
        Some(_) => !cx.rooms().is_ok_and(|it| it.serves(jid.domain())),
        None => !cx.all_domains.contains(jid.domain()),
    }
}

async fn action(
    cx: &OperationContext<'_>,
    sender: &BareJid,
    is_named: bool,
) -> AdminResult<SenderAction> {
    let is_own = cx.is_host(sender.domain()) && cx.check_host(sender.as_str()).is_ok();
    let domain = cx.caller.host.as_deref().unwrap_or(sender.domain());
    let is_exempt = cx
        .node()?
        .hosts
        .get()
        .abuse_policy(domain)
        .exempts(sender.as_jid());
    Ok(if !is_named && (is_exempt || cx.is_admin_account(sender)) {
        SenderAction::Spare
    } else if is_own && cx.data.store.credentials(sender).await?.is_some() {
        SenderAction::Ban
    } else {
        SenderAction::Withdraw
    })
}
