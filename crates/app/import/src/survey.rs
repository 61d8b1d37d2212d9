//! Reads what the store has for the owners, before and after a pass.

use std::collections::HashMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{MessageLogPagingExt as _, MessageLogSize};

use crate::ImportTarget;
use crate::log::StoredOffline;
use crate::owners::{Owner, OwnerKind, Owners};
use crate::plan::Action;

const PAGE: usize = 500;
const CONCURRENT_PAGES: usize = 2;
const CONCURRENT_READS: usize = 16;

/// The store's facts about some owners. It is read apart from their table, so that the check can run meanwhile.
pub(crate) struct Survey(Vec<Entry>);

struct Entry {
    index: usize,
    jid: BareJid,
    is_new_service: bool,
    exists: bool,
    log: MessageLogSize,
}

impl Survey {
    pub(crate) fn of(owners: &Owners<'_>, is_chosen: impl Fn(&Owner) -> bool) -> Self {
        let chosen = owners
            .list
            .iter()
            .enumerate()
            .filter(|(_, it)| is_chosen(it));
        let entries = chosen.map(|(index, it)| Entry {
            index,
            jid: it.jid.clone(),
            is_new_service: it.kind == Some(OwnerKind::Service) && it.state.is_none(),
            exists: false,
            log: MessageLogSize::default(),
        });
        Self(entries.collect())
    }

    pub(crate) async fn read(mut self, target: ImportTarget<'_>) -> Result<Self, StoreError> {
        // In the order of the store's indexes.
        self.0
            .sort_unstable_by(|one, other| address(&one.jid).cmp(&address(&other.jid)));
        for entries in self
            .0
            .chunk_by_mut(|one, other| one.jid.domain() == other.jid.domain())
        {
            find_existing(target, entries).await?;
        }
        let pages = stream::iter(self.0.chunks_mut(PAGE).map(Ok));
        pages
            .try_for_each_concurrent(CONCURRENT_PAGES, |page| read_sizes(target, page))
            .await?;
        Ok(self)
    }

    pub(crate) fn apply(self, owners: &mut Owners<'_>) {
        for entry in self.0 {
            if let Some(owner) = owners.list.get_mut(entry.index) {
                (owner.exists, owner.stored) = (entry.exists, entry.log);
            }
        }
    }
}

fn address(jid: &BareJid) -> (&str, Option<&str>) {
    (jid.domain(), jid.local())
}

/// `entries` are sorted, and of one domain.
async fn find_existing(target: ImportTarget<'_>, entries: &mut [Entry]) -> Result<(), StoreError> {
    let mut after = None;
    while let Some(first) = entries.first() {
        let page = target
            .store
            .list_accounts(first.jid.domain(), after.as_deref(), 10 * PAGE)
            .await?;
        let Some(last) = page.last() else { break };
        after = Some(last.local().unwrap_or_default().to_owned());
        for jid in &page {
            let found = entries.binary_search_by(|it| it.jid.local().cmp(&jid.local()));
            if let Some(entry) = found.ok().and_then(|it| entries.get_mut(it)) {
                entry.exists = true;
            }
        }
    }
    Ok(())
}

async fn read_sizes(target: ImportTarget<'_>, page: &mut [Entry]) -> Result<(), StoreError> {
    let jids: Vec<_> = page.iter().map(|it| it.jid.clone()).collect();
    for (entry, size) in page.iter_mut().zip(target.restore.logs.sizes(&jids).await?) {
        entry.log = size;
        // A node creates its pubsub services, which are in no conflict while they are empty.
        if entry.is_new_service {
            entry.exists = !target
                .store
                .read_data(&entry.jid, rookery_pubsub::NODES, None)
                .await?
                .is_empty();
        }
    }
    Ok(())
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
