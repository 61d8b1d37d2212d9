//! Reads what the store has for the owners, before and after a pass.

use std::collections::{BTreeSet, HashMap};

use futures_util::{StreamExt, TryStreamExt, stream};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::MessageLogPagingExt as _;

use crate::log::StoredOffline;
use crate::owners::{Owner, OwnerKind, Owners};
use crate::plan::Action;
use crate::{ImportTarget, Outcome};

const PAGE: usize = 500;
const CONCURRENT_PAGES: usize = 2;
const CONCURRENT_READS: usize = 16;

/// Sets [`Owner::exists`] for all, and [`Owner::stored`] for the chosen owners.
pub(crate) async fn read(
    target: ImportTarget<'_>,
    owners: &mut Owners<'_>,
    is_chosen: impl Fn(&Owner) -> bool,
) -> Result<(), StoreError> {
    let domains: BTreeSet<_> = owners
        .list
        .iter()
        .filter(|it| is_chosen(it))
        .map(|it| it.jid.domain())
        .collect();
    let domains: BTreeSet<_> = domains.into_iter().map(str::to_owned).collect();
    for owner in &mut owners.list {
        owner.exists &= !domains.contains(owner.jid.domain());
    }
    for domain in domains {
        let mut after = None;
        loop {
            let page = target
                .store
                .list_accounts(&domain, after.as_deref(), 10 * PAGE)
                .await?;
            let Some(last) = page.last() else { break };
            after = Some(last.local().unwrap_or_default().to_owned());
            for index in page.iter().filter_map(|it| owners.indexes.get(it.as_str())) {
                if let Some(owner) = owners.list.get_mut(*index) {
                    owner.exists = true;
                }
            }
        }
    }
    let mut chosen: Vec<_> = owners.list.iter_mut().filter(|it| is_chosen(it)).collect();
    let pages = stream::iter(chosen.chunks_mut(PAGE).map(Ok));
    pages
        .try_for_each_concurrent(CONCURRENT_PAGES, |page| async move {
            let jids: Vec<_> = page.iter().map(|it| it.jid.clone()).collect();
            for (owner, size) in page.iter_mut().zip(target.restore.logs.sizes(&jids).await?) {
                owner.stored = size;
                // A node creates its pubsub services, which are in no conflict while they are empty.
                if owner.kind == Some(OwnerKind::Service) && owner.state.is_none() {
                    owner.exists = !target
                        .store
                        .read_data(&owner.jid, rookery_pubsub::NODES, None)
                        .await?
                        .is_empty();
                }
            }
            Ok(())
        })
        .await
}

/// Reads the undelivered messages of the accounts whose offline messages have changed.
pub(crate) async fn offline(
    target: ImportTarget<'_>,
    owners: &Owners<'_>,
) -> Result<HashMap<BareJid, Vec<StoredOffline>>, StoreError> {
    let changed = owners.list.iter().filter(|it| {
        matches!(it.action, Action::Update { offline: true, .. }) && it.stored.tail.owed > 0
    });
    let reads = stream::iter(changed).map(|owner| async move {
        let (mut rows, mut after) = (Vec::new(), None);
        loop {
            let page = target
                .restore
                .logs
                .read_owed(&owner.jid, after, PAGE)
                .await?;
            let Some(last) = page.last() else {
                return Ok((owner.jid.clone(), rows));
            };
            after = Some(last.id);
            rows.extend(page.into_iter().filter_map(StoredOffline::of));
        }
    });
    reads.buffer_unordered(CONCURRENT_READS).try_collect().await
}

/// Sums the counts of the source and of the store.
pub(crate) fn compare(owners: &Owners<'_>, outcome: &mut Outcome) {
    for owner in &owners.list {
        let Some(kind) = owner.kind.filter(|it| *it != OwnerKind::Host) else {
            continue;
        };
        let is_conflict = matches!(owner.action, Action::Conflict(_));
        let left_out = owner.state.as_ref().map_or(0, |it| it.left_out.all);
        for (what, source, left_out, store) in [
            (kind.plural(), 1, 0, owner.exists.into()),
            (
                "archived messages",
                owner.archive.all().count,
                left_out,
                owner.stored.archived,
            ),
            (
                "offline messages",
                owner.offline.count,
                owner.offline.count - owner.usable_offline,
                owner.stored.tail.owed,
            ),
        ] {
            let total = outcome.comparison.entry(what).or_default();
            total.source += source;
            total.left_out += if is_conflict { source } else { left_out };
            total.store += if is_conflict { 0 } else { store };
        }
    }
}
