//! Removes the senders from local rooms, and erases their messages there.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rookery_stanza::{BareJid, Jid, StoredMessageId};
use rookery_storage::message_log::{ArchivePageDirection, ArchiveRange, PAGE_BYTES};

use super::ban::{BanOutcome, BanRun, Progress};
use super::selection::SenderAction;
use crate::error::ErrorCode;
use crate::operations::export::room_author;
use crate::operations::prelude::*;
use crate::operations::rooms::rooms_of;
use crate::operations::user_details::CONCURRENT_READS;

/// Rooms have no index of remote authors, so this much of each room's history is searched for them.
const REMOTE_HISTORY_MILLIS: u64 = 7 * 24 * 60 * 60 * 1000;
/// Number of messages that are read at a time.
const BATCH: usize = 256;

/// One sender's traces in a room.
#[derive(Debug, Default)]
struct Participation {
    messages: usize,
    nicks: BTreeSet<String>,
    is_member: bool,
    is_subscriber: bool,
}

/// Visits the rooms from the position `after`, which is `ROOM` or `ROOM/SENDER`.
pub(super) async fn clear(run: &BanRun<'_>, after: &str, outcome: &mut BanOutcome) -> Progress {
    let (after_room, after_sender) = after.split_once('/').unwrap_or((after, ""));
    for (name, is_indexed) in rooms(run).await? {
        if name.as_str() < after_room || name == after_room && after_sender.is_empty() {
            continue;
        }
        let room = BareJid::from_prepared(&name);
        let found = match unless_gone(participants(run, &room, is_indexed).await) {
            Ok(found) => found,
            Err(error) => {
                outcome.add(&room, Err(error));
                BTreeMap::new()
            }
        };
        let senders = found
            .keys()
            .filter(|it| name != after_room || it.as_str() > after_sender);
        let senders: Vec<_> = senders.map(|it| BareJid::from_prepared(it)).collect();
        let (room, found, mut part) = (&room, &found, BanOutcome::default());
        let work = |sender: BareJid| async move {
            match found.get(sender.as_str()) {
                Some(participation) => remove(run, room, &sender, participation).await,
                None => Ok(BanOutcome::default()),
            }
        };
        let position = run.each(&senders, &mut part, work).await;
        outcome.add(room, Ok(part));
        if let Some(sender) = position {
            return Ok(Some(format!("{name}/{sender}")));
        }
        if run.is_overdue() {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// The rooms to visit, each with whether it is known to have data of a selected account.
async fn rooms(run: &BanRun<'_>) -> AdminResult<BTreeMap<String, bool>> {
    let (cx, selection, mut rooms) = (run.cx, run.selection, BTreeMap::new());
    if selection
        .with_action(SenderAction::Withdraw)
        .next()
        .is_some()
    {
        let mut after = None;
        loop {
            let page = cx
                .rooms()?
                .list(cx.caller.host.as_deref(), after.as_deref())
                .await?;
            let Some(last) = page.last() else { break };
            after = Some(last.clone());
            rooms.extend(page.into_iter().map(|it| (it, false)));
        }
    }
    let accounts: Vec<_> = selection.with_action(SenderAction::Ban).cloned().collect();
    let lists = stream::iter(accounts).map(|it| async move { rooms_of(cx, &it).await });
    let lists: Vec<_> = lists
        .buffer_unordered(CONCURRENT_READS)
        .try_collect()
        .await?;
    rooms.extend(lists.into_iter().flatten().map(|it| (it.jid, true)));
    rooms.retain(|room, _| cx.check_host(room).is_ok());
    Ok(rooms)
}

/// Finds the selected senders among a room's occupants, members, subscribers and authors.
async fn participants(
    run: &BanRun<'_>,
    room: &BareJid,
    is_indexed: bool,
) -> AdminResult<BTreeMap<String, Participation>> {
    let (cx, mut found) = (run.cx, BTreeMap::<String, Participation>::new());
    let selected = |jid: &str| {
        let jid = Jid::parse(jid).ok().filter(|it| run.selection.includes(it));
        jid.map(|it| it.bare_str().to_owned())
    };
    let shown = cx.rooms()?.show(room.as_str()).await?;
    for occupant in shown.occupants {
        if let Some(sender) = selected(&occupant.jid) {
            found.entry(sender).or_default().nicks.insert(occupant.nick);
        }
    }
    let members = shown
        .affiliations
        .iter()
        .filter(|it| it.affiliation == "member");
    for sender in members.filter_map(|it| selected(&it.jid)) {
        found.entry(sender).or_default().is_member = true;
    }
    let followers = cx.rooms()?.followers(room).await?;
    let subscribers = followers.iter().filter(|it| it.events.is_some());
    for sender in subscribers.filter_map(|it| selected(&it.jid)) {
        found.entry(sender).or_default().is_subscriber = true;
    }
    let start = StoredMessageId::order_at(run.selection.time.saturating_sub(REMOTE_HISTORY_MILLIS));
    let mut after = (!is_indexed).then(|| StoredMessageId::from_halves(start, 0));
    loop {
        let range = ArchiveRange::for_delivery(room, after, None);
        let page = range
            .scan(
                &*cx.data.log,
                ArchivePageDirection::Oldest,
                BATCH,
                PAGE_BYTES,
            )
            .await?;
        for sender in page
            .rows
            .iter()
            .filter_map(|it| selected(&room_author(it)?))
        {
            found.entry(sender).or_default().messages += 1;
        }
        after = page.rows.last().map(|it| it.id);
        if page.is_last || after.is_none() {
            return Ok(found);
        }
    }
}

/// Removes a sender from a room, and then erases its messages, so that it cannot add any in between.
async fn remove(
    run: &BanRun<'_>,
    room: &BareJid,
    sender: &BareJid,
    found: &Participation,
) -> AdminResult<BanOutcome> {
    let (rooms, mut outcome) = (run.cx.rooms()?, BanOutcome::default());
    let is_present = found.is_member || found.is_subscriber || !found.nicks.is_empty();
    outcome.room_messages = found.messages;
    if !run.is_preview {
        let mut results = Vec::new();
        if found.is_subscriber {
            results.push(rooms.unsubscribe(room, sender).await);
        }
        for nick in &found.nicks {
            results.push(rooms.kick(room, nick, None).await);
        }
        if found.is_member {
            results.push(
                rooms
                    .affiliate(room.as_str(), sender.as_str(), "none")
                    .await,
            );
        }
        let errors = results.into_iter().filter_map(|it| unless_gone(it).err());
        outcome
            .failures
            .extend(errors.map(|it| format!("not removed: {it}")));
        outcome.room_messages = unless_gone(rooms.erase(room.as_str(), sender.as_str()).await)?;
    }
    outcome.room_removals = (is_present && outcome.failures.is_empty()).into();
    Ok(outcome)
}

/// Ignores that an occupant has left meanwhile, or that a temporary room has ended with its last one.
fn unless_gone<T: Default>(result: AdminResult<T>) -> AdminResult<T> {
    match result {
        Err(error) if matches!(error.code(), ErrorCode::NotFound | ErrorCode::RoomNotFound) => {
            Ok(T::default())
        }
        result => result,
    }
}
