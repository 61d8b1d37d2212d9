//! The faults and mutants of the store operations that only followers cause.

use rookery_archive::followers::{FollowerRecord, RoomPositionRecord, room_key};
use rookery_extension::{AccountData as _, RoomServices};
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::message_log::{ArchiveRange, NewMessageRow};
use rookery_storage::{AccountRecordUpdate, AccountRecordWrite, StoreError};

use super::store_fault::{StoreFault, pause};
use super::{NodeProcess, followed_rooms};
use crate::context::RunContext;
use crate::mutant::Mutant;

fn kind_of(write: &AccountRecordWrite) -> &'static str {
    use AccountRecordWrite::{Clear, Put, Remove};
    let (Put { kind, .. } | Remove { kind, .. } | Clear { kind }) = write;
    kind
}

/// Replaces the random half of rooms' message ids, which decides how simultaneous messages of two rooms are merged.
pub(super) fn fix_salts(rows: &mut [NewMessageRow]) {
    for row in rows {
        if followed_rooms().contains(&row.account) {
            row.id = StoredMessageId::from_halves(row.id.order(), room_key(&row.account));
        }
    }
}

/// Delays a write of followers' records and chooses its fault; `None` for other writes.
pub(super) async fn begin_write(
    context: &RunContext,
    update: &mut AccountRecordUpdate,
) -> Option<StoreFault> {
    let kinds = [
        FollowerRecord::KIND,
        RoomPositionRecord::KIND,
        RoomServices::KIND,
    ];
    let mut written = update.writes.iter().map(kind_of);
    let kind = written.find(|it| context.setup.has_followers && kinds.contains(it))?;
    let (owner, fault) = (
        &update.account,
        StoreFault::of(context, "follow", &update.account),
    );
    context
        .checker()
        .log_event(|| format!("   {owner} writes {kind}: {fault:?}"));
    if !fault.is_done() {
        context.checker().followers.positions.write_failed(owner);
    }
    pause(context, "follow", owner).await;
    if context.has(Mutant::ForgetRoomPosition) {
        update
            .writes
            .retain(|it| kind_of(it) != RoomPositionRecord::KIND);
    }
    Some(fault)
}

/// Delays the answer to an operation, and fails it if it has a fault.
pub(super) async fn answer(
    context: &RunContext,
    process: &NodeProcess,
    owner: &BareJid,
    fault: StoreFault,
) -> Result<(), StoreError> {
    if fault.hangs() {
        context.checker().store_timed_out(owner);
        tokio::time::sleep(StoreFault::HANG_DURATION).await;
    }
    pause(context, "follow", owner).await;
    process.until_running().await;
    if fault.fails() {
        Err(StoreFault::error())
    } else {
        Ok(())
    }
}

/// Delays a subscriber's read of rooms' logs, and may fail it. Returns the ranges to read.
pub(super) async fn begin_read(
    context: &RunContext,
    process: &NodeProcess,
    ranges: &[ArchiveRange],
) -> Result<Vec<ArchiveRange>, StoreError> {
    let room = &ranges[0].owner;
    let fails = context.is_failing() && context.with_rng("unread", room, |it| it.happens(250));
    let fault = if fails {
        StoreFault::Fails
    } else {
        StoreFault::None
    };
    context.checker().log_event(|| {
        let starts: Vec<_> = ranges
            .iter()
            .map(|it| (it.owner.local(), it.after.map(StoredMessageId::order)))
            .collect();
        format!("   node {} reads {starts:?}: {fault:?}", process.node)
    });
    answer(context, process, room, fault).await?;
    let mut ranges = ranges.to_vec();
    for after in ranges.iter_mut().filter_map(|it| it.after.as_mut()) {
        if context.has(Mutant::SkipUnreadMessages) {
            *after = StoredMessageId::from_halves(StoredMessageId::order_at(after.time() + 100), 0);
        }
    }
    Ok(ranges)
}
