//! Notices a source that lacks a part of the data. A later pass would take that for deletions.

use std::collections::{BTreeMap, HashSet};

use rookery_import_stream::{AccountData, Record, Report};

use crate::ImportError;
use crate::owners::{Owner, OwnerKind, Owners};
use crate::plan::{Action, Origin};

/// If at least this many owners had a section, and none of them has it now, its table or directory is probably missing.
const MIN_OWNERS: u64 = 3;

/// Data that old servers keep in a table or directory of its own. The state file has these bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Section {
    Archive = 1,
    Roster = 2,
    VCard = 4,
    PrivateXml = 8,
    Blocking = 16,
    Push = 32,
    Pubsub = 64,
    Uploads = 128,
}

const SECTIONS: [(Section, &str); 8] = [
    (Section::Archive, "archives"),
    (Section::Roster, "rosters"),
    (Section::VCard, "vCards"),
    (Section::PrivateXml, "private XML"),
    (Section::Blocking, "block lists"),
    (Section::Push, "push registrations"),
    (Section::Pubsub, "PEP nodes"),
    (Section::Uploads, "uploads (see --uploads)"),
];

impl Section {
    pub(crate) fn of(record: &Record) -> Option<Self> {
        Some(match record {
            Record::Account(AccountData::Contact(_)) => Self::Roster,
            Record::Account(AccountData::VCard(_)) => Self::VCard,
            Record::Account(AccountData::PrivateXml(_)) => Self::PrivateXml,
            Record::Account(AccountData::Blocked(_) | AccountData::PrivacyList(_)) => {
                Self::Blocking
            }
            Record::Account(AccountData::Push { .. }) => Self::Push,
            Record::Pubsub(_) => Self::Pubsub,
            Record::Upload(_) => Self::Uploads,
            _ => return None,
        })
    }
}

/// Reports the accounts that use an archive, if the source has none for their whole domain.
pub(crate) fn report_missing_archives(owners: &Owners<'_>, report: &mut Report) {
    let with_archive = owners.list.iter().filter(|it| it.archive.all().count > 0);
    let domains: HashSet<_> = with_archive.map(|it| it.jid.domain()).collect();
    for owner in owners.list.iter().filter(|it| it.has_log()) {
        if owner.contents.wants_archive && !domains.contains(owner.jid.domain()) {
            let what = "accounts with archive preferences, on a host without any archived message; also name the archives' database";
            report.lost(what, 1, &owner.jid);
        }
    }
}

/// Refuses a source that is truncated, or lacks a section for a whole domain.
pub(crate) fn check_data(
    owners: &Owners<'_>,
    origin: Origin,
    is_truncated: bool,
) -> Result<(), ImportError> {
    let refuse = |what: &str| {
        Err(ImportError::Refused(format!(
            "{what}, so this pass would remove imported data: use a complete source, with all of the old server's databases, or add --missing delete"
        )))
    };
    let is_changed = |it: &Owner| {
        it.action.is_change()
            && it
                .state
                .as_ref()
                .is_some_and(|it| it.is_finished && it.kind != OwnerKind::Host)
    };
    if is_truncated && owners.list.iter().any(is_changed) {
        return refuse("a part of the source cannot be read");
    }
    let mut counts = BTreeMap::<_, (u64, bool)>::new();
    for owner in owners
        .list
        .iter()
        .filter(|it| it.kind.is_some() && it.exists)
    {
        let state = owner
            .state
            .as_ref()
            .filter(|it| (it.source, it.format) == (origin.source, origin.format));
        let earlier = state.map_or(0, |it| it.sections);
        for (section, name) in SECTIONS.into_iter().filter(|it| earlier & it.0 as u8 != 0) {
            let (had, remains) = counts
                .entry((section, name, owner.jid.domain()))
                .or_default();
            // Passwords that appear while other data vanishes come from the installation's other database.
            let has_new_login = owner.contents.has_login && state.is_some_and(|it| !it.has_login);
            *had += if has_new_login { MIN_OWNERS } else { 1 };
            *remains |= owner.sections() & section as u8 != 0;
        }
    }
    for ((section, name, domain), (had, remains)) in counts {
        if !remains && (had >= MIN_OWNERS || section == Section::Uploads && !origin.has_uploads) {
            return refuse(&format!("the source has none of the {name} of {domain}"));
        }
    }
    Ok(())
}

/// Refuses a source that lacks most owners of a domain.
pub(crate) fn check_owners(owners: &Owners<'_>, origin: Origin) -> Result<(), ImportError> {
    let mut counts = BTreeMap::<_, (u64, u64)>::new();
    for owner in &owners.list {
        if let Some(state) = owner.state.as_ref().filter(|it| it.source == origin.source) {
            let (all, missing) = counts.entry((state.kind, owner.jid.domain())).or_default();
            *all += 1;
            *missing += u64::from(owner.action == Action::Delete);
        }
    }
    match counts
        .into_iter()
        .find(|(_, (all, missing))| *missing > (all / 2).max(1))
    {
        None => Ok(()),
        Some(((kind, domain), (all, missing))) => Err(ImportError::Refused(format!(
            "{missing} of the {all} imported {} of {domain} are missing from this source: add --missing delete or --missing keep",
            kind.plural()
        ))),
    }
}
