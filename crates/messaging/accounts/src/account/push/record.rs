//! The protobuf records in which push state reaches the account's next home.

use prost::Message;
use rookery_archive::excerpt;
use rookery_stanza::Jid;

use super::Push;
use super::notice::{Notice, Position};
use super::outbox::{Notification, SentRequest};
use super::rule::Rule;
use super::stored::{POSITIONS_DELAY_MS, ProgressRecord};
use crate::account::durable;
use crate::account::registration::{AccountSessionRecord, DeferredPushRecord, MessageLogIdRecord};

/// Beyond this size, the older waiting messages are left out. A single larger message becomes an excerpt.
const MAX_BYTES: usize = 16 * 1024;

/// A [`Rule`]. Each session carries it, and the highest revision counts.
#[derive(Clone, PartialEq, Message)]
pub(in crate::account) struct PushRuleRecord {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(message, repeated, tag = "2")]
    waiting: Vec<NoticeRecord>,
    #[prost(message, repeated, tag = "3")]
    positions: Vec<PositionRecord>,
}

/// All push state of a home that closes.
#[derive(Clone, PartialEq, Message)]
pub(in crate::account) struct PushHandoverRecord {
    #[prost(message, optional, tag = "1")]
    rule: Option<PushRuleRecord>,
    #[prost(message, repeated, tag = "2")]
    notifications: Vec<NotificationRecord>,
    /// The badges, unless they are stored.
    #[prost(message, optional, tag = "3")]
    unstored: Option<ProgressRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct NoticeRecord {
    #[prost(bytes = "vec", tag = "1")]
    xml: Vec<u8>,
    #[prost(fixed64, optional, tag = "2")]
    log: Option<u64>,
    #[prost(uint64, tag = "3")]
    order: u64,
    #[prost(message, optional, tag = "4")]
    row: Option<MessageLogIdRecord>,
    #[prost(string, optional, tag = "5")]
    nick: Option<String>,
    #[prost(string, repeated, tag = "6")]
    except: Vec<String>,
    #[prost(bool, tag = "7")]
    is_muted: bool,
    #[prost(uint64, optional, tag = "8")]
    held_until: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct PositionRecord {
    #[prost(fixed64, tag = "1")]
    device: u64,
    #[prost(fixed64, tag = "2")]
    log: u64,
    #[prost(uint64, tag = "3")]
    order: u64,
}

#[derive(Clone, PartialEq, Message)]
struct NotificationRecord {
    #[prost(fixed64, tag = "1")]
    device: u64,
    #[prost(message, optional, tag = "2")]
    notice: Option<NoticeRecord>,
    #[prost(uint64, tag = "3")]
    created: u64,
    /// The id of the IQ that awaits its answer.
    #[prost(string, optional, tag = "4")]
    request: Option<String>,
    #[prost(bool, tag = "5")]
    is_remote: bool,
    #[prost(uint64, optional, tag = "6")]
    due: Option<u64>,
    #[prost(uint64, optional, tag = "7")]
    failing_since: Option<u64>,
    #[prost(bool, tag = "8")]
    is_last: bool,
    #[prost(message, repeated, tag = "10")]
    covers: Vec<PositionRecord>,
}

impl NoticeRecord {
    fn of(notice: &Notice) -> Self {
        let short = (notice.stanza.size() > MAX_BYTES).then(|| excerpt(&notice.stanza));
        Self {
            xml: durable::write(short.as_ref().unwrap_or(&notice.stanza)),
            log: notice.position.map(|it| it.log),
            order: notice.position.map_or(0, |it| it.order),
            row: notice.row.map(Into::into),
            nick: notice.nick.clone(),
            except: notice.except.clone(),
            is_muted: notice.is_muted,
            held_until: notice.held_until,
        }
    }

    fn into_notice(self) -> Option<Notice> {
        Some(Notice {
            stanza: durable::read(self.xml).ok()?,
            position: self.log.map(|log| Position {
                log,
                order: self.order,
            }),
            row: self.row.map(Into::into),
            nick: self.nick,
            except: self.except,
            is_muted: self.is_muted,
            held_until: self.held_until,
            is_new: false,
        })
    }
}

impl NotificationRecord {
    fn of((device, it): (u64, &Notification)) -> Self {
        Self {
            device,
            notice: Some(NoticeRecord::of(&it.notice)),
            covers: (it.covers.iter())
                .map(|&(_, Position { order, log })| PositionRecord { device, log, order })
                .collect(),
            created: it.created,
            request: it.request.as_ref().map(|it| it.id.to_string()),
            is_remote: it.request.as_ref().is_some_and(|it| it.is_remote),
            due: it.due,
            failing_since: it.failing_since,
            is_last: it.is_last,
        }
    }

    fn into_notification(self) -> Option<(u64, Notification)> {
        let is_remote = self.is_remote;
        let notification = Notification {
            notice: self.notice?.into_notice()?,
            covers: (self.covers.into_iter())
                .map(|PositionRecord { log, order, .. }| (Box::default(), Position { order, log }))
                .collect(),
            created: self.created,
            request: self.request.map(|id| SentRequest {
                id: id.into(),
                is_remote,
            }),
            due: self.due,
            failing_since: self.failing_since,
            is_last: self.is_last,
        };
        Some((self.device, notification))
    }
}

impl Rule {
    fn to_record(&self) -> PushRuleRecord {
        let mut bytes = 0;
        let newest = self.waiting.iter().rev().map(NoticeRecord::of);
        let fits = |it: &NoticeRecord| {
            bytes += it.xml.len();
            bytes <= MAX_BYTES || bytes == it.xml.len()
        };
        PushRuleRecord {
            revision: self.revision,
            waiting: newest.take_while(fits).collect(),
            positions: self.position_records(),
        }
    }

    pub(super) fn position_records(&self) -> Vec<PositionRecord> {
        (self.positions.iter())
            .map(|(&(device, log), &order)| PositionRecord { device, log, order })
            .collect()
    }

    pub(super) fn restore_positions(&mut self, records: Vec<PositionRecord>) {
        for PositionRecord { device, log, order } in records {
            self.raise(device, Position { order, log });
        }
    }

    fn restore(&mut self, record: PushRuleRecord) {
        self.restore_positions(record.positions);
        if record.revision > self.revision {
            let waiting = record.waiting.into_iter().rev();
            self.waiting = waiting.filter_map(NoticeRecord::into_notice).collect();
            self.revision = record.revision;
        }
    }
}

impl Push {
    /// Adds the rule's state to that of a session. `connected` is its JID, unless it is detached.
    pub(in crate::account) fn write(
        &self,
        connected: Option<&Jid>,
        record: &mut AccountSessionRecord,
    ) {
        let Some(rule) = self.0.as_ref().map(|it| it.rule.to_record()) else {
            return;
        };
        let is_deferred = |(it, _): &(&Notice, _)| {
            connected.is_some_and(|own| {
                it.is_room_message()
                    && it.recipient().is_none_or(|it| it == own)
                    && it.except.iter().all(|it| Some(&**it) != own.resource())
            })
        };
        let notices = self.0.iter().flat_map(|it| it.rule.waiting.iter().rev());
        let deferred = notices.zip(&rule.waiting).filter(is_deferred);
        record.deferred_pushes = deferred
            .map(|(_, it)| DeferredPushRecord {
                xml: it.xml.clone(),
                nick: it.nick.clone(),
            })
            .collect();
        record.push = Some(rule);
    }

    pub(in crate::account) fn restore(&mut self, record: &mut AccountSessionRecord) {
        if let Some(rule) = record.push.take() {
            return self.state().rule.restore(rule);
        }
        for DeferredPushRecord { xml, nick } in std::mem::take(&mut record.deferred_pushes) {
            let notice = durable::read(xml)
                .ok()
                .and_then(|it| Notice::of_room(&it, nick.as_deref()));
            if let Some(notice) = notice {
                self.add(Notice {
                    is_new: false,
                    ..notice
                });
            }
        }
    }

    /// The state for the next home.
    pub(in crate::account) fn handover(&self) -> Option<PushHandoverRecord> {
        let state = self.0.as_ref()?;
        Some(PushHandoverRecord {
            rule: Some(state.rule.to_record()),
            notifications: state.outbox.iter().map(NotificationRecord::of).collect(),
            unstored: state.badges.deadline().map(|_| ProgressRecord {
                badges: state.badges.counts(),
                positions: Vec::new(),
            }),
        })
    }

    pub(in crate::account) fn take_over(&mut self, record: PushHandoverRecord, now: u64) {
        let state = self.state();
        state.rule.restore(record.rule.unwrap_or_default());
        for (device, it) in record
            .notifications
            .into_iter()
            .filter_map(NotificationRecord::into_notification)
        {
            state.outbox.take_over(device, it, now);
        }
        if let Some(unstored) = record.unstored {
            state.badges.take_over(unstored.badges, now);
        }
        state.positions_due.get_or_insert(now + POSITIONS_DELAY_MS);
    }
}
