//! Takes a reader's records and messages, and sorts them by owner.

use std::fmt;

use rookery_import_stream::{
    AccountData, HostData, Message, MessageHead, Place, Placed, ReadError, Record, Report,
    RoomData, Sink, Sorter, decode,
};
use rookery_stanza::{BareJid, Jid};
use serde::{Deserialize, Serialize};

use crate::gaps::Section;
use crate::owners::{Contents, OwnerKind, Owners};
use crate::pass::Context;
use crate::progress::Phase;
use crate::retention::Retention;

/// An archived message in the sorted file.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SortedMessage<'a> {
    pub(crate) place: Place<'a>,
    pub(crate) hash: u64,
    pub(crate) time: u64,
    pub(crate) id: &'a str,
    pub(crate) with: &'a str,
    pub(crate) nick: &'a str,
    pub(crate) xml: &'a str,
}

pub(crate) struct Intake<'a, 'b> {
    pub(crate) context: &'a Context<'b>,
    pub(crate) owners: &'a mut Owners<'b>,
    pub(crate) report: &'a mut Report,
    pub(crate) messages: &'a mut Sorter,
    /// `None` in a second reading, which takes only the old messages of the logs that must be written again.
    pub(crate) records: Option<&'a mut Sorter>,
    /// The records that depend on the whole source: uploads, and shared archives.
    pub(crate) deferred: Sorter,
}

pub(crate) fn is_login(data: &AccountData) -> bool {
    matches!(
        data,
        AccountData::Exists | AccountData::Password(_) | AccountData::ScramKeys { .. }
    )
}

fn note(contents: &mut Contents, record: &Record) {
    contents.sections |= Section::of(record).map_or(0, |it| it as u8);
    match record {
        Record::Account(
            AccountData::RoomService(_)
            | AccountData::RoomPosition { .. }
            | AccountData::Administrator,
        )
        | Record::Upload(_) => {}
        Record::Account(AccountData::Deleted) => contents.is_deleted = true,
        Record::Account(data) => {
            contents.has_login |= is_login(data);
            if let AccountData::ArchivePreferences {
                default, always, ..
            } = data
            {
                contents.wants_archive = default.as_deref() != Some("never") || !always.is_empty();
            }
            contents.has_account_data = true;
        }
        Record::Room(data) => contents.has_room |= matches!(data, RoomData::Room(_)),
        Record::Pubsub(_) => contents.has_pubsub = true,
        Record::Offline(_) => contents.has_account_data = true,
        Record::Host(_) => contents.has_host_data = true,
    }
}

fn invalid_owner(report: &mut Report, name: &str, place: Place<'_>) {
    report.damaged(
        place,
        format_args!("the owner {name:.100} is not a valid JID"),
    );
}

impl Intake<'_, '_> {
    /// Classifies the owners. The files of uploaders without an account go to a host, so that their links keep working.
    pub(crate) fn finish(mut self) -> Result<(), ReadError> {
        self.owners.classify();
        let hosts = self
            .owners
            .list
            .iter()
            .filter(|it| it.kind == Some(OwnerKind::Host));
        let first_host = hosts.map(|it| it.jid.clone()).min();
        let mut deferred = std::mem::take(&mut self.deferred).finish()?.read()?;
        while let Some(value) = deferred.next_of(0)? {
            let (name, place, data): (&str, _, _) = decode(value)?;
            if let Record::Room(RoomData::SharedArchive { jid, waiting_after }) = &data {
                self.add_position(name, place, jid, *waiting_after)?;
                self.add(name, place, data)?;
                continue;
            }
            let own = [name, name.rsplit('@').next().unwrap_or(name)]
                .into_iter()
                .find(|it| {
                    self.owners.get(it).is_some_and(|it| {
                        matches!(it.kind, Some(OwnerKind::Account | OwnerKind::Host))
                    })
                });
            self.add(
                own.or(first_host.as_ref().map(BareJid::as_str))
                    .unwrap_or(name),
                place,
                data,
            )?;
        }
        Ok(())
    }

    /// Keeps a subscriber from getting the shared messages of `room` as waiting ones.
    fn add_position(
        &mut self,
        room: &str,
        place: Place<'_>,
        subscriber: &str,
        waiting_after: Option<u64>,
    ) -> Result<(), ReadError> {
        let Some(room) = self
            .owners
            .get(room)
            .filter(|it| it.archive.all().count > 0)
        else {
            return Ok(());
        };
        let time = room.archive.last_time.min(self.context.now);
        let position = AccountData::RoomPosition {
            room: room.jid.to_string(),
            time: waiting_after.map_or(time, |it| it.min(time)),
        };
        let what = "subscriptions whose history is only in the room's archive, as with user_mucsub_from_muc_archive";
        self.report.count(what, 1);
        self.add(subscriber, place, Record::Account(position))
    }

    fn add(&mut self, name: &str, place: Place<'_>, data: Record) -> Result<(), ReadError> {
        let Some(records) = &mut self.records else {
            return Ok(());
        };
        let Some((index, owner)) = self.owners.entry(name) else {
            invalid_owner(self.report, name, place);
            return Ok(());
        };
        note(&mut owner.contents, &data);
        let encoded = records.push(index, 0, &Placed { place, data: &data })?;
        // A record that has only moved to another line is unchanged.
        let encoded =
            postcard::take_from_bytes::<Place<'_>>(encoded).map_or(encoded, |(_, rest)| rest);
        let digest = if matches!(data, Record::Offline(_)) {
            &mut owner.offline
        } else {
            &mut owner.records
        };
        digest.add(self.context.hash(0, encoded));
        if let Record::Room(RoomData::Subscriber { jid, .. }) = data
            && let Ok(subscriber) = Jid::parse(&jid)
        {
            let service = AccountData::RoomService(owner.jid.domain().to_owned());
            self.add(subscriber.bare_str(), place, Record::Account(service))?;
        }
        Ok(())
    }
}

impl Sink for Intake<'_, '_> {
    fn record(&mut self, name: &str, place: Place<'_>, data: Record) -> Result<(), ReadError> {
        match &data {
            Record::Upload(_) | Record::Room(RoomData::SharedArchive { .. }) => {
                return self.deferred.push(0, 0, &(name, place, data)).map(drop);
            }
            Record::Host(HostData::GroupMember { jid, .. }) => {
                if let Some((_, member)) = self.owners.entry(jid) {
                    member.contents.is_in_group = true;
                }
            }
            _ => {}
        }
        self.add(name, place, data)
    }

    fn message(
        &mut self,
        head: MessageHead<'_>,
        decode: &mut dyn FnMut() -> Result<Message, String>,
    ) -> Result<(), ReadError> {
        let MessageHead {
            owner: name,
            order,
            time,
            raw,
            place,
        } = head;
        let Some((index, owner)) = self.owners.entry(name) else {
            invalid_owner(self.report, name, place);
            return Ok(());
        };
        let is_old = order < owner.archive.first_new;
        if self.records.is_none() && !(is_old && owner.action.rewrites_log()) {
            return Ok(());
        }
        let (archive, hash) = (&mut owner.archive, self.context.hash(order, raw));
        archive.last_order = archive.last_order.max(order);
        archive.last_time = archive.last_time.max(time);
        if is_old && self.records.is_some() {
            archive.old.add(hash);
            return Ok(());
        }
        let (now, rooms) = (self.context.now, Retention::of_rooms(self.context.config));
        archive.new.add(hash);
        archive.age = archive.age.max(now.saturating_sub(time));
        archive.expired_in_account += u64::from(time < owner.cutoff);
        archive.expired_in_room += u64::from(time < rooms.days.cutoff(now));
        match &decode() {
            Ok(Message {
                id,
                with,
                nick,
                xml,
            }) => {
                self.messages.push(
                    index,
                    order,
                    &SortedMessage {
                        place,
                        hash,
                        time,
                        id,
                        with,
                        nick,
                        xml,
                    },
                )?;
            }
            Err(reason) => {
                archive.damaged += 1;
                self.report
                    .damaged(place, format_args!("message of {}: {reason}", owner.jid));
            }
        }
        Ok(())
    }

    fn report(&mut self) -> &mut Report {
        self.report
    }

    fn damaged(&mut self, name: &str, place: Place<'_>, reason: &dyn fmt::Display) {
        self.report
            .damaged(place, format_args!("{name:.100}: {reason}"));
        if let Some((_, owner)) = self.owners.entry(name) {
            owner.contents.has_damage = true;
        }
    }

    fn progress(&mut self, done: u64, total: u64) {
        self.context.progress.set(Phase::Reading, done, total);
    }

    fn only_archives_of(&self) -> Option<Vec<String>> {
        if self.records.is_some() {
            return None;
        }
        let is_wanted = |name: &str| {
            self.owners
                .get(name)
                .is_some_and(|it| it.action.rewrites_log() && it.archive.first_new > 0)
        };
        let mut names: Vec<_> = self
            .owners
            .indexes
            .keys()
            .flat_map(|it| str::from_utf8(it))
            .filter(|it| is_wanted(it))
            .map(ToString::to_string)
            .collect();
        names.sort_unstable();
        Some(names)
    }
}
