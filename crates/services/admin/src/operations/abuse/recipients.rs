//! Withdraws the senders' undelivered messages and contact requests from local accounts.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rookery_stanza::payload::retraction::RetractionTombstone;
use rookery_stanza::{BareJid, IqType, Jid, PresenceType, Stanza, StoredMessageId, ns};
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, MessageLogScan, MessageRow, PAGE_BYTES,
};
use rookery_xml::Element;

use super::accounts::STANZAS_PER_SESSION;
use super::ban::{BanOutcome, BanRun, Progress};
use super::selection::SenderAction;
use crate::operations::prelude::*;
use crate::operations::user_details::CONCURRENT_READS;

/// The kind of the records that name the non-contacts to which an account has written.
const CORRESPONDENT: &str = "correspondent";
/// An account with this many of those records may have lost older ones.
const MAX_CORRESPONDENTS: usize = 500;
/// Maximum pages of a sender's archive that are searched for recipients.
const MAX_ARCHIVE_PAGES: usize = 8;
/// Number of messages or accounts that are read or removed at a time.
const BATCH: usize = 256;

/// Visits the recipients after the JID `after`: the known ones, or else all accounts that the caller administers.
pub(super) async fn withdraw(run: &BanRun<'_>, after: &str, outcome: &mut BanOutcome) -> Progress {
    let cx = run.cx;
    let (after_name, after_host) = after.split_once('@').unwrap_or_default();
    let known = known_recipients(run).await?;
    for host in cx.hosts.to_vec() {
        if host.as_str() < after_host || cx.check_host(&host).is_err() {
            continue;
        }
        let mut last = (host == after_host).then(|| after_name.to_owned());
        loop {
            let accounts = match &known {
                Some(known) => {
                    let of_host = known.iter().filter(|it| it.domain() == host);
                    let mut rest: Vec<_> = of_host
                        .filter(|it| it.local() > last.as_deref())
                        .cloned()
                        .collect();
                    rest.sort_by(|one, other| one.local().cmp(&other.local()));
                    rest
                }
                None => cx.accounts.list(&host, last.as_deref(), BATCH).await?,
            };
            let Some(name) = accounts.last().and_then(BareJid::local) else {
                break;
            };
            last = Some(name.to_owned());
            if let Some(position) = run.each(&accounts, outcome, |it| visit(run, it)).await {
                return Ok(Some(position));
            }
        }
    }
    Ok(None)
}

/// The addresses that the senders have written to; `None` if some may be unknown.
async fn known_recipients(run: &BanRun<'_>) -> AdminResult<Option<BTreeSet<BareJid>>> {
    let selection = run.selection;
    if run.searches_all
        || selection
            .with_action(SenderAction::Withdraw)
            .next()
            .is_some()
    {
        return Ok(None);
    }
    let senders: Vec<_> = selection.with_action(SenderAction::Ban).cloned().collect();
    let lists = stream::iter(senders).map(|it| recipients_of(run.cx, it));
    let (mut lists, mut all) = (lists.buffer_unordered(CONCURRENT_READS), BTreeSet::new());
    while let Some(list) = lists.try_next().await? {
        let Some(list) = list else { return Ok(None) };
        all.extend(list.into_iter().filter(|it| run.cx.is_host(it.domain())));
    }
    Ok(Some(all))
}

async fn recipients_of(
    cx: &OperationContext<'_>,
    sender: BareJid,
) -> AdminResult<Option<Vec<BareJid>>> {
    let policy = cx.node()?.hosts.get().abuse_policy(sender.domain()).clone();
    let stored = cx
        .data
        .store
        .load_account(&sender, &[CORRESPONDENT])
        .await?;
    let stored = stored.unwrap_or_default();
    let is_recorded = policy.contacts.first_contacts > 0 && !policy.exempts(sender.as_jid());
    if !is_recorded || stored.data.len() >= MAX_CORRESPONDENTS {
        return Ok(None);
    }
    let correspondents = stored
        .data
        .iter()
        .filter_map(|it| BareJid::parse(&it.name).ok());
    let mut recipients: Vec<_> = correspondents.collect();
    recipients.extend(stored.roster.items.into_iter().map(|it| it.jid));
    // The archive has former contacts, and the recipients from before the limit was turned on.
    let mut before = None;
    for _ in 0..MAX_ARCHIVE_PAGES {
        let scan = MessageLogScan::Archive {
            filter: ArchiveFilter::default(),
            after: None,
            before,
            end: ArchivePageDirection::Newest,
        };
        let page = cx.data.log.scan(&sender, scan, BATCH, PAGE_BYTES).await?;
        recipients.extend(page.rows.iter().map(|it| it.with.bare()));
        before = page.rows.last().map(|it| it.id);
        if page.is_last || before.is_none() {
            return Ok(Some(recipients));
        }
    }
    Ok(None)
}

async fn visit(run: &BanRun<'_>, account: BareJid) -> AdminResult<BanOutcome> {
    let mut outcome = BanOutcome::default();
    let messages = Box::pin(withdraw_messages(run, &account, &mut outcome)).await;
    let requests = Box::pin(withdraw_requests(run, &account, &mut outcome)).await;
    let errors = [messages, requests].into_iter().filter_map(Result::err);
    outcome.failures.extend(errors.map(|it| it.to_string()));
    Ok(outcome)
}

/// Replaces the senders' undelivered messages with tombstones, and then ends their delivery. A repeated run finds the
/// tombstones that an interrupted one has left.
async fn withdraw_messages(
    run: &BanRun<'_>,
    account: &BareJid,
    outcome: &mut BanOutcome,
) -> AdminResult<()> {
    let (cx, mut after, mut held) = (run.cx, None, 0);
    loop {
        let scan = MessageLogScan::Owed { after };
        let page = cx.data.log.scan(account, scan, BATCH, PAGE_BYTES).await?;
        after = page.rows.last().map(|it| it.id);
        let (mut all, mut new) = (Vec::new(), Vec::new());
        for row in &page.rows {
            let Some(message) = selected_message(run, row) else {
                continue;
            };
            all.push(row.id);
            if row.payload != tombstone(&message) {
                new.push(row.id);
                if !run.is_preview {
                    cx.data
                        .log
                        .replace(account, row.id, tombstone(&message).into())
                        .await?;
                }
            }
        }
        if !run.is_preview && !all.is_empty() {
            let removed = end_delivery(cx, account, all).await?;
            held += new.extract_if(.., |it| !removed.contains(it)).count();
        }
        outcome.messages += new.len();
        if page.is_last || after.is_none() {
            break;
        }
    }
    if held > 0 {
        outcome.failures.push(format!(
            "{held} messages are erased from the store, but a session already has them"
        ));
    }
    Ok(())
}

/// Parses a stored message, if it is from a selected sender or is a room's invitation in the name of one.
fn selected_message(run: &BanRun<'_>, row: &MessageRow) -> Option<Stanza> {
    let message = Stanza::parse_trusted(row.payload.clone()).ok()?;
    let inviter = || {
        let user = message.child("x", ns::MUC_USER).ok()??;
        Jid::parse(user.child("invite", ns::MUC_USER)?.attribute("from")?).ok()
    };
    let is_selected = |it: &Jid| run.selection.includes(it);
    let is_selected = message.from.as_ref().is_some_and(is_selected)
        || inviter().as_ref().is_some_and(is_selected);
    is_selected.then_some(message)
}

/// Builds what remains of a message in the archive (XEP-0424 §4).
fn tombstone(message: &Stanza) -> Vec<u8> {
    let retracted = RetractionTombstone {
        id: "withdrawn".into(),
        by: None,
        stamp: None,
    };
    let mut tombstone = message.clone();
    tombstone.retain(|_| false);
    let mut payload = Vec::new();
    tombstone
        .with_payload(retracted.to_element())
        .write(&mut payload);
    payload
}

/// Removes offline messages through the account's home (XEP-0013 §2.5), which also cancels their push notifications.
/// Returns the removed ones: the home keeps those that it has handed to a session.
async fn end_delivery(
    cx: &OperationContext<'_>,
    account: &BareJid,
    mut ids: Vec<StoredMessageId>,
) -> AdminResult<Vec<StoredMessageId>> {
    let removal = |ids: &[StoredMessageId]| {
        let item = |id: &StoredMessageId| {
            let item =
                Element::new("item", ns::FLEXIBLE_OFFLINE).with_attribute("action", "remove");
            item.with_attribute("node", id.to_string())
        };
        ids.iter().map(item).fold(
            Element::new("offline", ns::FLEXIBLE_OFFLINE),
            Element::with_child,
        )
    };
    match cx.ask_as(account, IqType::Set, removal(&ids)).await {
        Err(AdminError::Refused {
            condition: Some(condition),
            ..
        }) if condition == "item-not-found" => {}
        removed => return removed.map(|_| ids),
    }
    let query = Element::new("query", ns::DISCO_ITEMS).with_attribute("node", ns::FLEXIBLE_OFFLINE);
    let listed = cx.ask_as(account, IqType::Get, query).await?;
    let items = listed.iter().flat_map(Element::children);
    let offline: BTreeSet<StoredMessageId> = items
        .filter_map(|it| it.attribute("node")?.parse().ok())
        .collect();
    ids.retain(|it| offline.contains(it));
    if !ids.is_empty() {
        cx.ask_as(account, IqType::Set, removal(&ids)).await?;
    }
    Ok(ids)
}

/// Cancels the senders' pending contact requests in their name (RFC 6121 §3.3), so that clients stop showing them.
async fn withdraw_requests(
    run: &BanRun<'_>,
    account: &BareJid,
    outcome: &mut BanOutcome,
) -> AdminResult<()> {
    let (cx, senders) = (run.cx, requesters(run, account).await?);
    // The requests of banned accounts were counted in their own rosters.
    let is_counted = |it: &&BareJid| run.selection.senders.get(*it) != Some(&SenderAction::Ban);
    let count = senders.iter().filter(is_counted).count();
    if !run.is_preview && !senders.is_empty() {
        for sender in senders {
            let cancel = Stanza::presence(PresenceType::Unsubscribe).with_from(sender.to_jid());
            cx.send_without_session(account.domain(), cancel.with_to(account.to_jid()))
                .await?;
        }
        // A block list drops the cancellation, so the account declines those requests itself (RFC 6121 §3.2).
        let blocked = requesters(run, account).await?;
        for some in blocked.chunks(STANZAS_PER_SESSION) {
            let decline =
                |to: &BareJid| Stanza::presence(PresenceType::Unsubscribed).with_to(to.to_jid());
            cx.send_as(account, some.iter().map(decline).collect())
                .await?;
        }
        if !blocked.is_empty() && !requesters(run, account).await?.is_empty() {
            return Err(AdminError::failed("contact requests are still pending"));
        }
    }
    outcome.contact_requests += count;
    Ok(())
}

async fn requesters(run: &BanRun<'_>, account: &BareJid) -> AdminResult<Vec<BareJid>> {
    let stored = run.cx.data.store.load_account(account, &[]).await?;
    let items = stored.unwrap_or_default().roster.items.into_iter();
    let items =
        items.filter(|it| it.pending_in.is_some() && run.selection.includes(it.jid.as_jid()));
    Ok(items.map(|it| it.jid).collect())
}
