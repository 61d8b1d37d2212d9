//! Sends a room's logged messages to its subscribers on other servers, as fast as those servers take them.
//!
//! A subscriber falls behind when its server's window is full or a wrapper bounces. It is then fed from the room's log.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_delivery::{
    InFlightCounter, RoutedPayload, RoutedStanzas, SenderCredit, StanzaAndByteCount,
};
use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::{BareJid, Stanza, StoredMessageId};
use rookery_storage::message_log::MessageLogScanResult;
use tokio::time::Instant;

use super::MucSharedState;
use super::store::RoomStore;
use crate::home::LoadedRoom;
use crate::room::followers::PublishedMessage;

/// The wrappers that all rooms of a node may have in flight to one server: a small part of the default federation queue.
const WINDOW: StanzaAndByteCount = StanzaAndByteCount {
    stanzas: 1000,
    bytes: 1 << 20,
};
/// While a subscriber is behind and nothing can be sent, the room doubles its pauses between these bounds.
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(320);
/// A bounced message is resent after a quarter of its age, within these bounds.
const MIN_RETRY_PAUSE: Duration = Duration::from_secs(1);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(60);
/// An older message is not resent.
const MAX_AGE: Duration = Duration::from_secs(24 * 60 * 60);

/// The windows of the servers to which wrappers are in flight.
#[derive(Default)]
pub(super) struct ServerWindows(Mutex<HashMap<String, Weak<SenderCredit>>>);

/// One room's subscribers that are behind. Their positions are in [`LoadedRoom::owed`].
pub(super) struct RemoteFeed {
    shared: Arc<MucSharedState>,
    behind: BTreeMap<BareJid, Attempt>,
    pause: Duration,
    /// Whether a [`FeedTask`] is running, or its page waits.
    has_task: bool,
    page: Option<LogPage>,
}

enum Attempt {
    Ready,
    /// The messages up to this sort key are in flight.
    Sent(InFlightCounter, u64),
    /// A wrapper has bounced. At this time, one message tests the server.
    Bounced(Instant),
}

/// Work that the room's actor does for the feed.
pub(super) enum FeedTask {
    Wait(Duration),
    Read(LogRange),
}

/// The messages above the sort key `after`, up to `until`.
#[derive(Clone, Copy)]
pub(super) struct LogRange {
    after: u64,
    until: u64,
}

/// The beginning of a [`LogRange`].
pub(super) struct LogPage(LogRange, MessageLogScanResult);

impl FeedTask {
    pub(super) async fn run(self, store: &RoomStore, room: &BareJid) -> Option<LogPage> {
        let pause = match self {
            Self::Wait(pause) => pause,
            Self::Read(range) => {
                let after = StoredMessageId::from_halves(range.after, u64::MAX);
                match store.read_after(room, Some(after)).await {
                    Ok(rows) => return Some(LogPage(range, rows)),
                    Err(error) => {
                        tracing::warn!(%room, %error, "cannot read a room's log for subscribers on another server; retrying");
                        MAX_RETRY_PAUSE
                    }
                }
            }
        };
        tokio::time::sleep(pause).await;
        None
    }
}

impl ServerWindows {
    fn of(&self, subscriber: &BareJid) -> Arc<SenderCredit> {
        let mut windows = self.0.lock();
        if let Some(window) = windows.get(subscriber.domain()).and_then(Weak::upgrade) {
            return window;
        }
        if windows.len() == windows.capacity() {
            windows.retain(|_, it| it.strong_count() > 0);
        }
        let window = SenderCredit::new(WINDOW);
        windows.insert(subscriber.domain().to_owned(), Arc::downgrade(&window));
        window
    }
}

impl Attempt {
    fn is_due(&self, now: Instant) -> bool {
        match self {
            Self::Ready => true,
            Self::Sent(..) => false,
            Self::Bounced(at) => *at <= now,
        }
    }
}

impl RemoteFeed {
    pub(super) fn new(shared: Arc<MucSharedState>, home: Option<&LoadedRoom>) -> Self {
        let mut feed = Self {
            shared,
            behind: BTreeMap::new(),
            pause: MIN_PAUSE,
            has_task: false,
            page: None,
        };
        let stored = home.into_iter().flat_map(|it| it.owed().keys());
        for subscriber in stored.filter_map(|it| BareJid::parse(it).ok()) {
            feed.set_attempt(subscriber, Attempt::Ready);
        }
        feed
    }

    fn set_attempt(&mut self, subscriber: BareJid, attempt: Attempt) {
        let is_new = self.behind.insert(subscriber, attempt).is_none();
        self.shared.metrics.behind_subscribers.add(is_new.into());
    }

    /// Sends a new message to the subscribers that are not behind.
    pub(super) fn publish(
        &mut self,
        home: &mut LoadedRoom,
        message: &PublishedMessage,
        progress: &InFlightCounter,
        out: &mut Vec<RoutedStanzas>,
    ) {
        let (hosts, order) = (self.shared.hosts.snapshot(), message.row.order());
        let readers = home.room.access.followers.readers(order);
        let is_live = |it: &BareJid| !hosts.contains(it.domain()) && !self.behind.contains_key(it);
        let (wrappers, mut late) = (home.room.remote_wrappers(), Vec::new());
        for (subscriber, _) in readers.filter(|(it, _)| is_live(it)) {
            let Some(wrapper) = wrappers.wrap(&message.stanza, message.row, subscriber) else {
                continue;
            };
            let window = self.shared.windows.of(subscriber);
            if window.is_within_limit() {
                out.push(self.routed(wrapper, &window, &[progress]));
            } else {
                late.push(subscriber.clone());
            }
        }
        drop(wrappers);
        for subscriber in late {
            home.set_owed(&subscriber, Some(order.saturating_sub(1)));
            self.set_attempt(subscriber, Attempt::Ready);
        }
    }

    fn routed(
        &self,
        mut wrapper: Stanza,
        window: &Arc<SenderCredit>,
        counters: &[&InFlightCounter],
    ) -> RoutedStanzas {
        let load = StanzaAndByteCount {
            stanzas: 1,
            bytes: wrapper.size(),
        };
        let permit = window.take(load, self.shared.clock.now().into_std());
        let to = wrapper.to.take().into_iter().collect();
        RoutedStanzas {
            content: RoutedPayload::Many(wrapper, to),
            permit: Some(counters.iter().fold(permit, |it, on| it.counted_on(on))),
        }
    }

    /// Moves a subscriber's position before a message that has bounced.
    pub(super) fn bounced(&mut self, home: &mut LoadedRoom, to: BareJid, row: StoredMessageId) {
        let age = self.shared.clock.unix_millis().saturating_sub(row.time());
        let (age, now) = (Duration::from_millis(age), self.shared.clock.now());
        let owed = home.owed().get(to.as_str()).copied();
        let (position, pause) = if age <= MAX_AGE {
            let before = row.order().saturating_sub(1);
            let pause = (age / 4).clamp(MIN_RETRY_PAUSE, MAX_RETRY_PAUSE);
            (owed.map_or(before, |it| it.min(before)), pause)
        } else if owed.is_some_and(|it| it < row.order()) {
            self.shared.metrics.abandoned_wrappers.increment();
            (row.order().min(home.newest_published()), Duration::ZERO)
        } else {
            return;
        };
        home.set_owed(&to, Some(position));
        self.set_attempt(to, Attempt::Bounced(now + pause));
    }

    /// Moves the positions past the delivered messages. A bounce holds its wrapper's permit, so it has been seen by now.
    pub(super) fn advance(&mut self, home: &mut LoadedRoom) {
        self.behind.retain(|subscriber, attempt| {
            if let Attempt::Sent(in_flight, until) = attempt
                && in_flight.is_drained()
            {
                home.set_owed(subscriber, Some(*until));
                *attempt = Attempt::Ready;
            }
            let owed = home.owed().get(subscriber.as_str());
            let is_behind = owed.is_some_and(|it| *it < home.newest_published());
            if !is_behind {
                home.set_owed(subscriber, None);
                self.shared.metrics.behind_subscribers.add(-1);
            }
            is_behind
        });
    }

    pub(super) fn finish_task(&mut self, page: Option<LogPage>) {
        (self.has_task, self.page) = (page.is_some(), page);
    }

    /// Sends the page that has been read. Returns the next task, if a subscriber is behind and none is running.
    pub(super) fn proceed(
        &mut self,
        home: &mut LoadedRoom,
        progress: &InFlightCounter,
        out: &mut Vec<RoutedStanzas>,
    ) -> Option<FeedTask> {
        if let Some(page) = self.page.take() {
            self.send_page(home, page, progress, out);
        } else if self.has_task {
            return None;
        }
        self.advance(home);
        self.has_task = !self.behind.is_empty();
        if !self.has_task {
            return None;
        }
        let now = self.shared.clock.now();
        let due = self.behind.iter().filter(|(subscriber, attempt)| {
            attempt.is_due(now) && self.shared.windows.of(subscriber).is_within_limit()
        });
        let positions = due.filter_map(|(it, _)| home.owed().get(it.as_str()));
        let until = home.newest_published();
        Some(positions.min().map_or_else(
            || {
                let next = (self.pause * 2).min(MAX_PAUSE);
                FeedTask::Wait(std::mem::replace(&mut self.pause, next))
            },
            |&after| FeedTask::Read(LogRange { after, until }),
        ))
    }

    /// Sends a page of the log to the subscribers whose positions are in it, while their servers' windows last.
    fn send_page(
        &mut self,
        home: &LoadedRoom,
        LogPage(range, page): LogPage,
        progress: &InFlightCounter,
        out: &mut Vec<RoutedStanzas>,
    ) {
        let last = page.rows.last().filter(|_| !page.is_last);
        let end = last.map_or(range.until, |it| it.id.order().min(range.until));
        let (room, now) = (home.room.jid(), self.shared.clock.now());
        let rows = page.rows.iter().filter(|it| it.id.order() <= end);
        let messages: Vec<_> = rows
            .filter_map(|row| Some((row.to_room_message(room)?, row)))
            .collect();
        let (wrappers, mut behind) = (
            home.room.remote_wrappers(),
            std::mem::take(&mut self.behind),
        );
        for (subscriber, attempt) in behind.iter_mut().filter(|(_, it)| it.is_due(now)) {
            let owed = home.owed().get(subscriber.as_str()).copied();
            let window = self.shared.windows.of(subscriber);
            let Some(after) =
                owed.filter(|it| (range.after..end).contains(it) && window.is_within_limit())
            else {
                continue;
            };
            let (in_flight, mut until) = (InFlightCounter::default(), end);
            for (message, row) in messages.iter().filter(|(_, it)| it.id.order() > after) {
                let Some(wrapper) = wrappers.wrap(message, row.id, subscriber) else {
                    continue;
                };
                let stamp = i64::try_from(row.received).unwrap_or(i64::MAX);
                let delay = DelayedDelivery::new(room.to_jid(), stamp).to_element();
                out.push(self.routed(
                    wrapper.with_payload(delay),
                    &window,
                    &[progress, &in_flight],
                ));
                if matches!(attempt, Attempt::Bounced(_)) || !window.is_within_limit() {
                    until = row.id.order();
                    break;
                }
            }
            *attempt = Attempt::Sent(in_flight, until);
        }
        (self.behind, self.pause) = (behind, MIN_PAUSE);
    }
}

impl Drop for RemoteFeed {
    fn drop(&mut self) {
        let behind = i64::try_from(self.behind.len()).unwrap_or_default();
        self.shared.metrics.behind_subscribers.add(-behind);
    }
}
