//! Checks that the push service (XEP-0357) is told of each message that needs it, and only once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_extension::WakeableDevice;
use rookery_stanza::payload::mucsub;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, Stanza, StoredMessageId};
use tokio::time::Instant;

use super::{Breach, Checker};
use crate::disk::Disk;
use crate::inspect;

/// The key of each account's phone.
pub(crate) const PHONE_DEVICE: u64 = 1;

/// An account, one of its devices, and the number of a message.
type DeviceMessage = (BareJid, u64, u64);

/// A message in a notification, with its room and its id there.
type NamedMessage = (DeviceMessage, Option<(BareJid, StoredMessageId)>);

/// How long after its start an account's actor may get a message again that a crash has left unsettled.
const RESEND_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct TrackedPushes {
    requests: Vec<Vec<NamedMessage>>,
    /// The messages for which the next notification of their device stands too.
    untaken: BTreeSet<DeviceMessage>,
    covered: BTreeSet<DeviceMessage>,
    /// When the service took a notification that named the message.
    taken: BTreeMap<NamedMessage, Instant>,
    /// When each account's actor last started.
    began: BTreeMap<BareJid, Instant>,
}

impl TrackedPushes {
    pub(super) fn covers(&self, account: &BareJid, device: u64, number: u64) -> bool {
        self.covered.contains(&(account.clone(), device, number))
    }

    /// A device that is woken fetches all earlier messages.
    pub(super) fn stored(&mut self, account: &BareJid, number: u64) {
        self.untaken
            .insert((account.clone(), WakeableDevice::ANY.key, number));
    }
}

fn in_room(message: &Stanza) -> Option<(BareJid, StoredMessageId)> {
    Some((
        message.from.as_ref()?.bare(),
        StanzaId::row_of_room(message)?,
    ))
}

fn number_of(message: &Stanza) -> Option<u64> {
    inspect::number(message).or_else(|| inspect::numbered(&mucsub::content(message), "said"))
}

impl Checker {
    /// Records that an account wants to notify a device, and returns the number of that notification.
    pub(crate) fn push_requested(
        &mut self,
        account: &BareJid,
        device: u64,
        messages: &[&Stanza],
    ) -> usize {
        let numbers: Vec<_> = messages.iter().filter_map(|it| number_of(it)).collect();
        let request = self.pushes.requests.len();
        self.log_event(|| {
            format!("   {account} sends push {request} to device {device} for {numbers:?}")
        });
        for message in messages
            .iter()
            .filter(|_| device == PHONE_DEVICE && self.has_followers())
            .collect::<Vec<_>>()
        {
            self.phone_woken(account, message);
        }
        let name = |it: &&Stanza| {
            Some((
                (account.clone(), device, number_of(it)?),
                in_room(&mucsub::content(it)),
            ))
        };
        let named: Vec<_> = messages.iter().filter_map(name).collect();
        self.pushes
            .untaken
            .extend(named.iter().map(|it| it.0.clone()));
        self.pushes.requests.push(named);
        request
    }

    /// Records that the service has taken a notification, and checks that it is no duplicate.
    pub(crate) fn push_taken(&mut self, request: u64) {
        let named = self.pushes.requests[usize::try_from(request).unwrap()].clone();
        for key in named {
            let ((account, device, number), room) = key.clone();
            let covered = self
                .pushes
                .untaken
                .extract_if(.., |it| it.0 == account && it.1 == device);
            self.pushes.covered.extend(covered);
            let Some(first) = self.pushes.taken.insert(key, Instant::now()) else {
                continue;
            };
            // After a failure, a notification's answer may be lost, or its message may come again to a new actor.
            let began = self.pushes.began.get(&account).filter(|it| **it >= first);
            let is_resent = |(room, _): &(BareJid, _)| {
                self.faults
                    .excuse(Breach::PushRepeated, &[room.as_str()], Some(first))
                    || self
                        .faults
                        .excuse_by_crash_of(Breach::PushRepeated, room, Some(first))
            };
            let is_allowed =
                self.faults
                    .excuse_by_crash_of(Breach::PushRepeated, &account, Some(first))
                    || began.is_some() && room.as_ref().is_some_and(is_resent)
                    || self
                        .faults
                        .excuse(Breach::PushRepeated, &[account.as_str()], Some(first))
                    || began.is_some_and(|it| it.elapsed() < RESEND_TIME)
                        && self.faults.excuse_by_crash(Breach::PushRepeated, number);
            self.require(is_allowed, || {
                format!("device {device} of {account} gets two pushes for message {number}")
            });
        }
    }

    /// Whether a push service has taken a notification for this account's phone.
    pub(crate) fn is_woken(&self, account: &BareJid) -> bool {
        let mut covered = self.pushes.covered.iter();
        covered.any(|it| it.0 == *account && it.1 == PHONE_DEVICE)
    }

    /// Records that an account's actor starts. Returns whether it has run before.
    pub(crate) fn home_begins(&mut self, account: &BareJid) -> bool {
        self.pushes.began.insert(account.clone(), Instant::now());
        let is_again = !self.begun.insert(account.clone());
        if is_again && self.is_clustered {
            self.moved.insert(account.clone(), Instant::now());
            self.excuse_copies_of(account);
        }
        is_again
    }

    /// Records the undelivered messages of a session that has ended. They need no push notification if another client
    /// of the account is connected.
    pub(super) fn rows_returned(&mut self, account: &BareJid, rows: &[StoredMessageId]) {
        if self.is_attended(account) {
            let rows = rows.iter().map(|row| (account.clone(), *row));
            self.attended.extend(rows);
        }
    }

    /// Checks, when the server is idle, that every message stored for later delivery has triggered a push notification.
    pub(crate) fn check_pushes(&mut self, disk: &Disk) {
        for (account, row, info) in disk.rows().into_iter().filter(|it| it.2.is_owed) {
            let (number, row) = (info.number, (account.clone(), row));
            // A confirmed message is still owed if the store failed to mark it, or while another session is behind.
            // The sender of a refused message has got an error.
            let is_pushed = self.read.contains(&row)
                || self
                    .pushes
                    .covers(&account, WakeableDevice::ANY.key, number)
                || self.attended.contains(&row)
                || self.messages.get(&number).is_some_and(|it| it.is_refused)
                || self.faults.excuse_by_crash_of(
                    Breach::PushMissing,
                    &account,
                    self.faults.sent.get(&number).copied(),
                );
            self.require(is_pushed, || {
                format!("message {number} is owed to {account}, and no push was sent")
            });
        }
    }
}
