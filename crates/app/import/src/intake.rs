//! Takes a reader's records and messages, and sorts them by owner.

use std::fmt;

use rookery_import_stream::{
    AccountData, Message, MessageHead, Place, Placed, ReadError, Record, Report, RoomData, Sink,
    Sorter,
};
use rookery_stanza::Jid;
use serde::{Deserialize, Serialize};

use crate::owners::{Contents, Owners};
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
}

pub(crate) fn is_login(data: &AccountData) -> bool {
    matches!(
        data,
        AccountData::Exists | AccountData::Password(_) | AccountData::ScramKeys { .. }
    )
}

fn note(contents: &mut Contents, record: &Record, is_domain: bool) {
    match record {
        Record::Account(AccountData::RoomService(_)) => {}
        Record::Account(data) => {
            contents.has_login |= is_login(data);
            contents.has_account_data = true;
        }
        Record::Room(data) => contents.has_room |= matches!(data, RoomData::Room(_)),
        Record::Pubsub(_) => contents.has_pubsub = true,
        Record::Offline(_) | Record::Upload(_) if !is_domain => contents.has_account_data = true,
        Record::Offline(_) | Record::Upload(_) | Record::Host(_) => contents.has_host_data = true,
    }
}

fn invalid_owner(report: &mut Report, name: &str, place: Place<'_>) {
    report.damaged(
        place,
        format_args!("the owner {name:.100} is not a valid JID"),
    );
}

impl Sink for Intake<'_, '_> {
    fn record(&mut self, name: &str, place: Place<'_>, data: Record) -> Result<(), ReadError> {
        let Some(records) = &mut self.records else {
            return Ok(());
        };
        let Some((index, owner)) = self.owners.entry(name) else {
            invalid_owner(self.report, name, place);
            return Ok(());
        };
        note(&mut owner.contents, &data, owner.jid.local().is_none());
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
            self.record(subscriber.bare_str(), place, Record::Account(service))?;
        }
        Ok(())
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
            .filter(|it| is_wanted(it))
            .map(ToString::to_string)
            .collect();
        names.sort_unstable();
        Some(names)
    }
}
