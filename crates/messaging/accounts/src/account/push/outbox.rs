//! Keeps the latest notification of each device until its push service has taken it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rookery_stanza::ns;
use rookery_xml::Element;

use super::notice::{Notice, Position};

/// A refused notification is repeated after a quarter of the time for which its service has failed, within these bounds.
const MIN_PAUSE_MS: u64 = 1000;
const MAX_PAUSE_MS: u64 = 30_000;
/// A notification is given up at this age.
const MAX_AGE_MS: u64 = 60 * 60_000;
/// A notification is repeated once if its service is silent for this long. One for another server may wait a minute for a stream.
const LOCAL_TIMEOUT_MS: u64 = 15_000;
const REMOTE_TIMEOUT_MS: u64 = 75_000;
/// Beyond this many messages, a notification remembers only the first of each log.
const MAX_COVERED: usize = 256;
/// Maximum remembered answers to unknown requests.
const MAX_EARLY_ANSWERS: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// The devices that this home has notified, each with its notification unless that is done.
    devices: BTreeMap<u64, Option<Notification>>,
    /// When each device was last notified.
    sent_at: BTreeMap<u64, u64>,
    /// The ids of answers that may belong to the notifications of the previous home, with whether they are results.
    early_answers: VecDeque<(Box<str>, bool)>,
}

/// Times are unix milliseconds.
#[derive(Clone, Debug)]
pub(super) struct Notification {
    pub(super) notice: Notice,
    /// The messages for which it stands, each with the id of its request, in the order of those.
    pub(super) covers: Vec<(Box<str>, Position)>,
    pub(super) created: u64,
    /// `None` after an error.
    pub(super) request: Option<SentRequest>,
    /// When to repeat it. For a request, `None` until the account has been idle, because it may wait behind a write.
    pub(super) due: Option<u64>,
    pub(super) failing_since: Option<u64>,
    /// Whether it is given up if its service stays silent.
    pub(super) is_last: bool,
}

/// An IQ to a push service.
#[derive(Clone, Debug)]
pub(in crate::account) struct SentRequest {
    pub(in crate::account) id: Box<str>,
    pub(in crate::account) is_remote: bool,
}

impl Outbox {
    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &Notification)> {
        self.devices
            .iter()
            .filter_map(|(device, it)| Some((*device, it.as_ref()?)))
    }

    pub(super) fn len(&self) -> usize {
        self.iter().count()
    }

    pub(super) fn deadline(&self) -> Option<u64> {
        self.iter().map(|(_, it)| it.due.unwrap_or(0)).min()
    }

    pub(super) fn sent(
        &mut self,
        device: u64,
        (notice, positions): (Notice, Vec<Position>),
        request: Option<SentRequest>,
        now: u64,
    ) {
        self.sent_at.insert(device, now);
        let slot = self.devices.entry(device).or_default();
        let mut before = slot.take();
        let mut covers = before
            .as_mut()
            .map(|it| std::mem::take(&mut it.covers))
            .unwrap_or_default();
        let id = request.as_ref().map(|it| it.id.clone()).unwrap_or_default();
        covers.extend(positions.into_iter().map(|it| (id.clone(), it)));
        if covers.len() > MAX_COVERED {
            let mut logs = BTreeSet::new();
            covers.retain(|(_, it)| logs.len() < MAX_COVERED && logs.insert(it.log));
        }
        let repeated = before
            .as_ref()
            .filter(|it| !notice.is_new && it.notice.position == notice.position);
        let (created, is_last) = repeated.map_or((now, false), |it| (it.created, it.is_last));
        let failing_since = before.as_ref().and_then(|it| it.failing_since);
        // A request to connect must not replace a message, which wakes the device too.
        let notice = before
            .filter(|_| !notice.is_message())
            .map_or(notice, |it| it.notice);
        *slot = request.is_some().then_some(Notification {
            notice: Notice {
                is_new: false,
                ..notice
            },
            covers,
            created,
            request,
            due: None,
            failing_since,
            is_last,
        });
    }

    /// Any error counts as temporary. After a permanent one, the feature removes the device.
    pub(super) fn answered(&mut self, id: &str, is_taken: bool, now: u64) {
        let is_asked = |it: &Notification| it.request.as_ref().is_some_and(|it| *it.id == *id);
        // A later notification may have replaced the one that is taken.
        for it in self.devices.values_mut().flatten().filter(|_| is_taken) {
            let last = it.covers.iter().rposition(|it| *it.0 == *id);
            it.covers.drain(..last.map_or(0, |it| it + 1));
        }
        let mut slots = self.devices.values_mut();
        let Some(slot) = slots.find(|it| it.as_ref().is_some_and(is_asked)) else {
            self.early_answers.truncate(MAX_EARLY_ANSWERS - 1);
            return self.early_answers.push_front((id.into(), is_taken));
        };
        slot.take_if(|_| is_taken);
        if let Some(it) = slot {
            let failing = now.saturating_sub(*it.failing_since.get_or_insert(now));
            (it.request, it.due) = (
                None,
                Some(now + (failing / 4).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS)),
            );
        }
    }

    /// Takes over a notification of the previous home, unless this one has sent a later one or has one pending.
    pub(super) fn take_over(&mut self, device: u64, notification: Notification, now: u64) {
        let slot = self.devices.entry(device).or_default();
        if slot.is_none() && self.sent_at.get(&device) < Some(&notification.created) {
            self.sent_at.insert(device, notification.created);
            *slot = Some(notification);
        }
        for (id, is_taken) in std::mem::take(&mut self.early_answers).into_iter().rev() {
            self.answered(&id, is_taken, now);
        }
    }

    /// Takes the messages up to `position` out of these devices' notifications, and ends those that stand for no other.
    pub(super) fn cancel(&mut self, position: Position, is_meant: impl Fn(u64) -> bool) {
        for (_, slot) in self.devices.iter_mut().filter(|(it, _)| is_meant(**it)) {
            slot.take_if(|it| {
                it.covers.retain(|(_, it)| !it.is_at_most(position));
                it.covers.is_empty() && it.notice.position.is_some()
            });
        }
    }

    /// Takes removed messages out of all notifications. One that also stands for others stays, without their text.
    pub(super) fn withdraw(&mut self, is_removed: impl Fn(Position) -> bool) {
        for slot in self.devices.values_mut() {
            slot.take_if(|it| {
                it.covers.retain(|(_, it)| !is_removed(*it));
                if it.notice.position.is_some_and(&is_removed) {
                    it.notice.stanza.retain(|_| false);
                    it.notice.stanza.append(Element::new("body", ns::CLIENT));
                }
                it.covers.is_empty() && it.notice.position.is_some()
            });
        }
    }

    /// Ends the notifications of the other devices, once their services have answered. Returns the refused messages.
    pub(super) fn retain(&mut self, stays: impl Fn(u64) -> bool) -> Vec<(u64, Position)> {
        let mut refused = Vec::new();
        for (device, slot) in self.devices.iter_mut().filter(|(it, _)| !stays(**it)) {
            if let Some(it) = slot.take_if(|it| it.request.is_none()) {
                let covered = it.covers.into_iter().map(|it| it.1);
                refused.extend(covered.chain(it.notice.position).map(|it| (*device, it)));
            }
            if let Some(unanswered) = slot {
                unanswered.is_last = true;
            }
        }
        refused
    }

    /// Returns the notifications to send again, and the number of those that are given up. Call it while no write is pending.
    pub(super) fn take_retries(&mut self, now: u64) -> (Vec<(u64, Notice)>, usize) {
        let (mut retries, mut abandoned) = (Vec::new(), 0);
        for (device, slot) in &mut self.devices {
            let Some(it) = slot else {
                continue;
            };
            let is_remote = it.request.as_ref().is_some_and(|it| it.is_remote);
            let timeout = if is_remote {
                REMOTE_TIMEOUT_MS
            } else {
                LOCAL_TIMEOUT_MS
            };
            if now < *it.due.get_or_insert(now + timeout) {
                continue;
            }
            let is_silent_again = it.request.is_some() && std::mem::replace(&mut it.is_last, true);
            if is_silent_again || now > it.created + MAX_AGE_MS {
                (*slot, abandoned) = (None, abandoned + 1);
            } else {
                retries.push((*device, it.notice.clone()));
            }
        }
        (retries, abandoned)
    }
}
