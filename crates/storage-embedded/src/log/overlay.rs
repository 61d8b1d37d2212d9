//! Overlay of an account's unindexed changes, so that reads never wait for the indexer.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use rookery_storage::message_log::{Filter, IngressId, Origin, RowId};

use super::entry::{Confirmed, Event, MessageEntry, RowEntry};
use super::frame::RecordPosition;
use super::index::{Change, FoundRow};

/// The changes of one account's log that its index does not contain.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    /// Whether the log was erased, which invalidates its rows in the index.
    pub(crate) erased: bool,
    /// The epoch, if the log was opened.
    pub(crate) epoch: Option<u64>,
    rows: BTreeMap<RowId, UnindexedRow>,
    /// Rows of the index that are not owed any more.
    confirmed: HashSet<RowId>,
    /// Indexed rows whose records were rewritten, as (old position, new position).
    moved: HashMap<RowId, Vec<(RecordPosition, RecordPosition)>>,
}

/// A row that the index does not have.
#[derive(Debug)]
pub(crate) struct UnindexedRow {
    pub(crate) found: FoundRow,
    pub(crate) ingress: IngressId,
    received: u64,
    with: String,
    origin: Option<u32>,
}

// === impl Overlay ===

impl Overlay {
    /// Folds the changes for an account whose index is complete before `indexed`.
    pub(crate) fn of(
        account: &str,
        changes: &[Arc<Change>],
        indexed: Option<RecordPosition>,
    ) -> Self {
        let mut fresh = Self::default();
        let new = |change: &&Arc<Change>| indexed.is_none_or(|indexed| change.place >= indexed);
        for change in changes.iter().filter(new) {
            match &change.event {
                Event::Message(message) => fresh.message(account, change.place, message),
                Event::Confirmed(confirmed) if confirmed.account == account => {
                    fresh.confirm(confirmed);
                }
                Event::Opened(opened) if opened.account == account => {
                    fresh.epoch = Some(opened.epoch);
                }
                Event::Erased(erased) if erased.account == account && erased.before.is_none() => {
                    fresh = Self {
                        erased: true,
                        ..Self::default()
                    };
                }
                _ => {}
            }
        }
        fresh
    }

    fn message(&mut self, account: &str, place: RecordPosition, message: &MessageEntry) {
        for row in message.rows.iter().filter(|row| row.account == account) {
            let id = row.id();
            let Some(from) = message.instead.map(RecordPosition::from) else {
                self.rows.insert(id, UnindexedRow::of(place, message, row));
                continue;
            };
            match self.rows.get_mut(&id) {
                Some(row) => row.found.relocate(from, place),
                None => self.moved.entry(id).or_default().push((from, place)),
            }
        }
    }

    fn confirm(&mut self, confirmed: &Confirmed) {
        for id in confirmed.ids() {
            match self.rows.get_mut(&id) {
                Some(row) => row.found.owed = false,
                None => drop(self.confirmed.insert(id)),
            }
        }
    }

    /// The rows that the index does not have, oldest first.
    pub(crate) fn rows(&self) -> impl DoubleEndedIterator<Item = &UnindexedRow> {
        self.rows.values()
    }

    /// The row of this id, if the index does not have it.
    pub(crate) fn row(&self, id: RowId) -> Option<FoundRow> {
        self.rows.get(&id).map(|row| row.found)
    }

    /// The id of the newest unindexed row.
    pub(crate) fn last(&self) -> Option<RowId> {
        self.rows.keys().next_back().copied()
    }

    /// Rows that were confirmed but may still be owed in the index.
    pub(crate) fn confirmed(&self) -> &HashSet<RowId> {
        &self.confirmed
    }

    /// Applies the unindexed changes to an indexed row.
    pub(crate) fn amend(&self, mut found: FoundRow) -> FoundRow {
        found.owed &= !self.confirmed.contains(&found.id);
        for (from, to) in self.moved.get(&found.id).into_iter().flatten() {
            found.relocate(*from, *to);
        }
        found
    }
}

// === impl UnindexedRow ===

impl UnindexedRow {
    fn of(place: RecordPosition, message: &MessageEntry, row: &RowEntry) -> Self {
        Self {
            found: FoundRow {
                id: row.id(),
                place,
                archived: row.archived,
                owed: row.owed,
            },
            ingress: IngressId {
                session: message.session,
                count: message.count,
            },
            received: message.received,
            with: row.with.clone(),
            origin: message.origin,
        }
    }

    /// Whether the row is in the archive and matches.
    pub(crate) fn matches(&self, filter: &Filter) -> bool {
        let with = filter.with.as_ref().is_none_or(|with| {
            if with.is_full() {
                self.with == with.as_str()
            } else {
                self.is_with(with.as_str())
            }
        });
        self.found.archived && with && filter.contains(self.received)
    }

    /// Whether the correspondent is this bare JID, with any resource.
    pub(crate) fn is_with(&self, bare: &str) -> bool {
        let own = self.with.split_once('/');
        own.map_or(self.with.as_str(), |(own, _)| own) == bare
    }

    /// Whether its message has this origin.
    pub(crate) fn comes_from(&self, origin: Origin) -> bool {
        self.origin == Some(origin.bits())
    }
}
