//! The table of owners, which is all that a pass keeps in memory for each.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::HashMap;
use rookery_config::RookeryConfig;
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::message_log::MessageLogSize;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::gaps::Section;
use crate::journal::OwnerState;
use crate::plan::Action;
use crate::retention::{Retention, is_domain};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum OwnerKind {
    #[default]
    Account,
    Room,
    Service,
    Host,
}

/// A digest of a set, independent of the order of its members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    pub(crate) count: u64,
    pub(crate) sum: u64,
}

/// The sorts of record that the source has for an owner.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Contents {
    pub(crate) has_login: bool,
    pub(crate) has_account_data: bool,
    pub(crate) has_room: bool,
    pub(crate) has_pubsub: bool,
    pub(crate) has_host_data: bool,
    /// Whether the account has asked for some messages to be archived.
    pub(crate) wants_archive: bool,
    pub(crate) has_damage: bool,
    pub(crate) is_in_group: bool,
    pub(crate) is_deleted: bool,
    pub(crate) sections: u8,
}

/// An owner's archive in the source.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SourceArchive {
    /// Messages below this position were stored by an earlier pass, and are only summed.
    pub(crate) first_new: u64,
    pub(crate) old: Digest,
    pub(crate) new: Digest,
    pub(crate) last_order: u64,
    /// The time of the newest message.
    pub(crate) last_time: u64,
    /// The age of the oldest new message, in milliseconds.
    pub(crate) age: u64,
    /// The new messages beyond the retention of accounts, and of rooms.
    pub(crate) expired_in_account: u64,
    pub(crate) expired_in_room: u64,
    /// The new messages that the reader cannot decode.
    pub(crate) damaged: u64,
}

#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) jid: BareJid,
    /// `None` if the source has only leftovers of it, or nothing.
    pub(crate) kind: Option<OwnerKind>,
    pub(crate) contents: Contents,
    pub(crate) records: Digest,
    pub(crate) offline: Digest,
    pub(crate) usable_offline: u64,
    pub(crate) archive: SourceArchive,
    /// The time before which the host's retention removes an account's messages.
    pub(crate) cutoff: u64,
    pub(crate) state: Option<Box<OwnerState>>,
    /// Whether the store has the owner, and what its log has.
    pub(crate) exists: bool,
    pub(crate) stored: MessageLogSize,
    pub(crate) action: Action,
}

/// An owner's index is its group in the sorted records.
#[derive(Debug)]
pub(crate) struct Owners<'a> {
    config: &'a RookeryConfig,
    now: u64,
    pub(crate) list: Vec<Owner>,
    /// By prepared JID, and by any other spelling in the source.
    /// Inline keys save each message a cache miss.
    pub(crate) indexes: HashMap<SmallVec<[u8; 40]>, usize>,
    domains: BTreeMap<String, Domain>,
}

#[derive(Debug)]
struct Domain {
    retention: Retention,
    has_directory: bool,
    /// Whether it is configured as a host, or has data that only accounts have.
    is_host: bool,
    has_logins: bool,
}

impl OwnerKind {
    pub(crate) fn plural(self) -> &'static str {
        match self {
            Self::Account => "accounts",
            Self::Room => "rooms",
            Self::Service => "pubsub services",
            Self::Host => "hosts",
        }
    }
}

impl Digest {
    pub(crate) fn add(&mut self, hash: u64) {
        self.count += 1;
        self.sum = self.sum.wrapping_add(hash);
    }
}

impl SourceArchive {
    pub(crate) fn all(&self) -> Digest {
        Digest {
            count: self.old.count + self.new.count,
            sum: self.old.sum.wrapping_add(self.new.sum),
        }
    }
}

impl Owner {
    /// The bits of the [`Section`]s that the source has for it.
    pub(crate) fn sections(&self) -> u8 {
        self.contents.sections | (u8::from(self.archive.all().count > 0) * Section::Archive as u8)
    }

    /// Whether the source has data of it, but does not say that it exists or was deleted.
    pub(crate) fn is_orphan(&self) -> bool {
        let has = self.contents;
        let has_data = has.has_account_data || has.has_pubsub || self.archive.all().count > 0;
        self.kind.is_none() && !has.is_deleted && has_data
    }

    pub(crate) fn has_log(&self) -> bool {
        matches!(self.kind, Some(OwnerKind::Account | OwnerKind::Room))
    }

    /// The sort key of the last message in the store; 0 without any.
    pub(crate) fn last_key(&self) -> u64 {
        self.stored.tail.last.map_or(0, StoredMessageId::order)
    }
}

impl Domain {
    fn new(config: &RookeryConfig, name: &str) -> Self {
        let host = config.host.iter().find(|it| is_domain(&it.name, name));
        Self {
            retention: Retention::of_accounts(config, name),
            has_directory: host.is_some_and(|it| it.auth.directory.is_some()),
            is_host: host.is_some(),
            has_logins: false,
        }
    }

    fn kind_of(&self, owner: &Owner) -> Option<OwnerKind> {
        let has = owner.contents;
        if owner.jid.local().is_none() {
            return if has.has_host_data {
                Some(OwnerKind::Host)
            } else {
                has.has_pubsub.then_some(OwnerKind::Service)
            };
        }
        // With damaged keys, the account keeps its name and data until it gets a new password.
        let needs_no_login =
            self.is_host && (self.has_directory || !self.has_logins || has.has_damage);
        let has_data = has.has_account_data
            || has.has_pubsub
            || has.has_damage
            || owner.archive.all().count > 0;
        if has.is_deleted {
            None
        } else if has.has_room && !has.has_login {
            Some(OwnerKind::Room)
        } else {
            (has.has_login || needs_no_login && has_data).then_some(OwnerKind::Account)
        }
    }
}

impl<'a> Owners<'a> {
    pub(crate) fn new(config: &'a RookeryConfig, now: u64) -> Self {
        Self {
            config,
            now,
            list: Vec::new(),
            indexes: HashMap::default(),
            domains: BTreeMap::new(),
        }
    }

    /// Finds or adds an owner, and returns it with its index; `None` if the name is no bare JID.
    pub(crate) fn entry(&mut self, name: &str) -> Option<(u64, &mut Owner)> {
        let index = match self.indexes.get(name.as_bytes()) {
            Some(index) => *index,
            None => self.add(name)?,
        };
        Some((index as u64, self.list.get_mut(index)?))
    }

    fn add(&mut self, name: &str) -> Option<usize> {
        let jid = BareJid::parse(name).ok()?;
        let index = *self
            .indexes
            .entry(jid.as_str().as_bytes().into())
            .or_insert(self.list.len());
        if name != jid.as_str() {
            self.indexes.insert(name.as_bytes().into(), index);
        }
        if index == self.list.len() {
            let domain = self
                .domains
                .entry(jid.domain().to_owned())
                .or_insert_with(|| Domain::new(self.config, jid.domain()));
            self.list.push(Owner {
                jid,
                kind: None,
                contents: Contents::default(),
                records: Digest::default(),
                offline: Digest::default(),
                usable_offline: 0,
                archive: SourceArchive::default(),
                cutoff: domain.retention.days.cutoff(self.now),
                state: None,
                exists: false,
                stored: MessageLogSize::default(),
                action: Action::None,
            });
        }
        Some(index)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Owner> {
        self.list.get(*self.indexes.get(name.as_bytes())?)
    }

    pub(crate) fn retention(&self, owner: &Owner) -> Retention {
        let domain = self
            .domains
            .get(owner.jid.domain())
            .filter(|_| owner.kind != Some(OwnerKind::Room));
        domain.map_or_else(|| Retention::of_rooms(self.config), |it| it.retention)
    }

    /// Whether nobody could log in to the accounts of this domain.
    pub(crate) fn lacks_directory(&self, domain: &str) -> bool {
        self.domains
            .get(domain)
            .is_some_and(|it| !it.has_logins && !it.has_directory)
    }

    /// Decides what each owner is, once the whole source is read.
    pub(crate) fn classify(&mut self) {
        for owner in &self.list {
            if let Some(domain) = self.domains.get_mut(owner.jid.domain()) {
                domain.is_host |= owner.contents.has_account_data && !owner.contents.has_room;
                domain.has_logins |=
                    owner.contents.has_login || owner.state.as_ref().is_some_and(|it| it.has_login);
            }
        }
        let mut hosts = BTreeSet::new();
        for owner in &mut self.list {
            if let Some((name, domain)) = self.domains.get_key_value(owner.jid.domain()) {
                owner.kind = domain.kind_of(owner);
                if owner.kind == Some(OwnerKind::Account) {
                    hosts.insert(name);
                }
            }
        }
        for name in hosts.into_iter().cloned().collect::<Vec<_>>() {
            if let Some((_, host)) = self.entry(&name) {
                host.kind = Some(OwnerKind::Host);
            }
        }
    }
}
