//! Builds the lists in use from the settings and the files that they name.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_abuse::{BlockListConfig, ListScope};

use crate::entries::{Entries, SharedEntries};
use crate::files::{ListFileError, WatchedFile};
use crate::phrases::Phrases;
use crate::pubsub::{NodeAddress, PubsubList};

/// The settings that name lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListSettings {
    /// `[[abuse.block_list]]`.
    pub lists: Vec<BlockListConfig>,
    /// The lists of `[federation]`, which match only remote addresses.
    pub federation_lists: Vec<BlockListConfig>,
    /// `abuse.phrase_file`.
    pub phrase_file: Option<PathBuf>,
    /// Whether other servers can be reached.
    pub has_federation: bool,
}

/// The lists and phrases that lookups use.
#[derive(Clone, Debug, Default)]
pub(crate) struct ActiveLists {
    pub(crate) lists: Vec<ActiveList>,
    pub(crate) phrases: Option<Arc<Phrases>>,
}

#[derive(Clone, Debug)]
pub(crate) struct ActiveList {
    pub(crate) entries: SharedEntries,
    pub(crate) scope: Vec<ListScope>,
    pub(crate) except: Entries,
    pub(crate) is_remote_only: bool,
}

/// The settings, and the state of their files.
#[derive(Debug, Default)]
pub(crate) struct FileSources {
    pub(crate) settings: ListSettings,
    pub(crate) active: ActiveLists,
    /// Whether `active` has the block lists of earlier settings.
    is_outdated: bool,
    list_files: BTreeMap<PathBuf, (WatchedFile, SharedEntries)>,
    phrase_file: WatchedFile,
}

impl ListSettings {
    /// Whether there is no list and no phrase file.
    pub fn is_empty(&self) -> bool {
        self.all().next().is_none() && self.phrase_file.is_none()
    }

    /// Each list, and whether it is one of `[federation]`.
    fn all(&self) -> impl Iterator<Item = (&BlockListConfig, bool)> {
        let lists = self.lists.iter().map(|it| (it, false));
        lists.chain(self.federation_lists.iter().map(|it| (it, true)))
    }
}

impl FileSources {
    pub(crate) fn configure(&mut self, settings: ListSettings) {
        self.is_outdated |= !settings.all().eq(self.settings.all());
        let is_named =
            |path: &PathBuf| settings.all().any(|(it, _)| it.file.as_ref() == Some(path));
        self.list_files.retain(|path, _| is_named(path));
        self.settings = settings;
    }

    pub(crate) fn errors(&self) -> impl Iterator<Item = &ListFileError> {
        let files = self.list_files.values().map(|(file, _)| file);
        files
            .chain([&self.phrase_file])
            .filter_map(|it| it.error.as_ref())
    }

    /// Reads the files, and applies new settings once all of their lists are usable. Returns whether anything has
    /// changed. Blocks on I/O.
    pub(crate) fn reload(&mut self, nodes: &Mutex<BTreeMap<NodeAddress, PubsubList>>) -> bool {
        let mut is_changed = self.reload_phrases();
        for (list, is_federation) in self.settings.all() {
            let Some(path) = &list.file else { continue };
            let key = if is_federation {
                "federation.block_lists"
            } else {
                "abuse.block_list"
            };
            let (file, entries) = self.list_files.entry(path.clone()).or_default();
            if let Some(new) = file.reload(key, path, Entries::parse) {
                tracing::info!(list = %path.display(), entries = new.len(), "block list loaded");
                *entries.write() = new;
                is_changed = true;
            }
        }
        if self.is_outdated && self.list_files.values().all(|(file, _)| file.is_loaded) {
            self.activate(&mut nodes.lock());
            is_changed = true;
        }
        is_changed
    }

    fn reload_phrases(&mut self) -> bool {
        let Some(path) = &self.settings.phrase_file else {
            self.phrase_file = WatchedFile::default();
            return self.active.phrases.take().is_some();
        };
        let Some(phrases) = self
            .phrase_file
            .reload("abuse.phrase_file", path, Phrases::parse)
        else {
            return false;
        };
        tracing::info!(file = %path.display(), phrases = phrases.len(), "forbidden phrases loaded");
        self.active.phrases = Some(Arc::new(phrases));
        true
    }

    fn activate(&mut self, nodes: &mut BTreeMap<NodeAddress, PubsubList>) {
        let mut earlier = std::mem::take(nodes);
        let lists = self.settings.all().filter_map(|(list, is_remote_only)| {
            let entries = if let Some((service, node)) = list.service_and_node() {
                let node = node.to_owned();
                let state = nodes.entry(NodeAddress { service, node });
                &state
                    .or_insert_with_key(|it| earlier.remove(it).unwrap_or_default())
                    .entries
            } else {
                &self.list_files.get(list.file.as_ref()?)?.1
            };
            Some(ActiveList {
                entries: Arc::clone(entries),
                scope: list.scope.clone(),
                except: Entries::of(&list.except),
                is_remote_only,
            })
        });
        self.active.lists = lists.collect();
        self.is_outdated = false;
    }
}
