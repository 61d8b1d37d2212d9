//! Counts the source's data, and compares it with the limits and the retention, before anything is written.

use std::collections::{BTreeSet, HashMap};

use rookery_import_stream::{Excess, ReadError, Report, SortedReader, decode};
use rookery_storage::AccountRecordWrite;

use crate::entity::{Entity, EntityBody, EntityReader};
use crate::log::LogBuilder;
use crate::owners::{Owner, OwnerKind, Owners};
use crate::pass::Context;
use crate::progress::Phase;
use crate::retention::{DAY, Limit, is_domain};

/// Checks all records. With `messages`, also parses those, as the writing would.
pub(crate) fn records(
    entities: &mut EntityReader<'_>,
    mut messages: Option<SortedReader>,
    owners: &mut Owners<'_>,
    report: &mut Report,
) -> Result<(), ReadError> {
    let (context, parses) = (entities.context, u64::from(messages.is_some()));
    let weight = |owner: &Owner| owner.records.count + parses * owner.archive.new.count;
    context
        .progress
        .set(Phase::Checking, 0, owners.list.iter().map(weight).sum());
    for (index, owner) in (0..).zip(&mut owners.list) {
        context.progress.advance(weight(owner));
        let entity = entities.read(index, owner, report)?;
        leftovers(owner, report);
        let Some((entity, kind)) = entity.zip(owner.kind) else {
            continue;
        };
        report.count(kind.plural(), 1);
        // The settings decide which uploads are imported.
        let days = context.config.uploads.max_age_days.unwrap_or_default();
        let uploads = entity.uploads.len() as u64 * (u64::from(days) + 1);
        owner.records.sum = owner.records.sum.wrapping_add(uploads);
        if let EntityBody::Account(login, _) = &entity.body {
            entities
                .hashes
                .entry(owner.jid.domain().to_owned())
                .or_default()
                .add(login.hashes());
            account(context, owner, &entity, report);
            // A later pass must be fast, so it hashes only for the accounts that have changed.
            if owner.state.as_ref().map(|it| it.records) != Some(owner.records.sum) {
                login.check_secrets(&owner.jid, report);
            }
        }
        if matches!(&entity.body, EntityBody::Room(Some(it)) if !it.has_archive()) {
            let what = "old messages of rooms whose archive is off; clients cannot query them unless you set mam=1";
            report.lost(what, owner.archive.all().count, &owner.jid);
        }
        owner.usable_offline = entity.offline.len() as u64;
        if let Some(messages) = &mut messages {
            let mut log = LogBuilder::new(
                context,
                &owner.jid,
                Limit {
                    setting: "",
                    value: 0,
                },
                Vec::new(),
            );
            while let Some(value) = messages.next_of(index)? {
                log.add(&decode(value)?, None, report);
                log.rows.clear();
            }
        }
    }
    domains(context, owners, report);
    orphans(owners, report);
    Ok(())
}

fn leftovers(owner: &Owner, report: &mut Report) {
    if owner.contents.is_deleted {
        let what = "accounts that their owners have deleted; their names are reserved";
        report.omitted(what, 1, &owner.jid);
    } else if !owner.has_log() {
        let what = "archived messages of accounts and rooms that do not exist";
        report.omitted(what, owner.archive.all().count, &owner.jid);
    }
}

fn account(context: &Context<'_>, owner: &Owner, entity: &Entity, report: &mut Report) {
    let size = |write: &AccountRecordWrite| match write {
        AccountRecordWrite::Put { name, value, .. } => name.len() + value.len(),
        _ => 0,
    };
    let quota = context
        .config
        .features
        .bytes_per_account
        .try_into()
        .unwrap_or(usize::MAX);
    report.check_limit(
        "features.bytes_per_account",
        quota,
        entity.writes.iter().map(size).sum(),
        "bytes of records",
        &owner.jid,
    );
    report.count("offline messages", entity.offline.len());
    let days = Limit {
        setting: "archive.max_offline_days",
        value: context.config.archive.max_offline_days.into(),
    };
    for expired in entity
        .offline
        .iter()
        .filter(|it| it.time < days.cutoff(context.now))
    {
        report.exceeded(
            days.setting,
            Excess {
                unit: "offline messages",
                count: 1,
                needed: (context.now - expired.time).div_ceil(DAY),
                example: owner.jid.to_string(),
                ..Excess::default()
            },
        );
    }
}

/// Counts the archived messages, and compares those that this pass brings with the retention.
pub(crate) fn archives(owners: &Owners<'_>, report: &mut Report) {
    let unit = "archived messages";
    for owner in owners.list.iter().filter(|it| it.has_log()) {
        let (archive, retention) = (&owner.archive, owners.retention(owner));
        let all = archive.all().count;
        *report.counts.entry(unit).or_default() += all;
        let expired = if owner.kind == Some(OwnerKind::Room) {
            archive.expired_in_room
        } else {
            archive.expired_in_account
        };
        let surplus = (all - expired)
            .saturating_sub(retention.messages.value)
            .min(archive.new.count);
        for (limit, count, needed) in [
            (retention.days, expired, archive.age.div_ceil(DAY)),
            (retention.messages, surplus, all),
        ] {
            if limit.value > 0 && count > 0 {
                report.exceeded(
                    limit.setting,
                    Excess {
                        unit,
                        count,
                        needed,
                        example: owner.jid.to_string(),
                        ..Excess::default()
                    },
                );
            }
        }
    }
}

/// Reports the domains in which most data belongs to no account or room. Deletions leave less behind.
fn orphans(owners: &Owners<'_>, report: &mut Report) {
    let mut surplus = HashMap::<_, i64>::new();
    for owner in owners
        .list
        .iter()
        .filter(|it| it.is_orphan() || it.has_log())
    {
        *surplus.entry(owner.jid.domain()).or_default() += if owner.is_orphan() { 1 } else { -1 };
    }
    let is_lost = |it: &&Owner| it.is_orphan() && surplus.get(it.jid.domain()) > Some(&0);
    for owner in owners.list.iter().filter(is_lost) {
        let what = "accounts and rooms of which the source has only a part; name all of the old server's databases in one command, and make rooms persistent that shall move";
        report.lost(what, 1, &owner.jid);
    }
}

/// Reports the domains that the configuration does not serve.
fn domains(context: &Context<'_>, owners: &Owners<'_>, report: &mut Report) {
    let config = context.config;
    let is_host = |domain: &str| config.host.iter().any(|it| is_domain(&it.name, domain));
    let used: BTreeSet<_> = owners
        .list
        .iter()
        .filter_map(|it| Some((it.kind?, it.jid.domain())))
        .collect();
    for (kind, domain) in used {
        let is_service = |listed: &Option<Vec<String>>, prefix| match listed {
            Some(names) => names.iter().any(|it| is_domain(it, domain)),
            None => domain.strip_prefix(prefix).is_some_and(is_host),
        };
        let remedy = match kind {
            OwnerKind::Account if !is_host(domain) => "add a [[host]] for it",
            OwnerKind::Account if owners.lacks_directory(domain) => {
                "the source has no passwords, so also name the database that has them, or set host.auth.directory"
            }
            OwnerKind::Room if !is_service(&config.muc.domains, "conference.") => {
                "list it in muc.domains"
            }
            OwnerKind::Service if !is_service(&config.pubsub.domains, "pubsub.") => {
                "list it in pubsub.domains"
            }
            _ => continue,
        };
        let what = format!(
            "domains whose {} cannot be used with this configuration: {remedy}",
            kind.plural()
        );
        report.lost(&what, 1, domain);
    }
}
