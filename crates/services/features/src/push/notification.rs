//! Builds push notifications (XEP-0357 §7) and tracks those that await a reply.

use std::collections::{BTreeMap, VecDeque};

use prost::Message;
use rookery_archive::MessageContentKind;
use rookery_extension::{SessionData, UndeliveredMessage};
use rookery_stanza::payload::data_form::{DataForm, FormField, FormType};
use rookery_stanza::{BareJid, IqType, Jid, Stanza, ns};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_xml::Element;

use super::services::{PushPublishOptions, PushServiceAddress};
use super::{NAMESPACE, PushConfig};

const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
const SUMMARY: &str = "urn:xmpp:push:summary";
/// Maximum number of body characters in a notification.
const MAX_BODY_CHARS: usize = 200;
/// Maximum number of notifications that await a reply. Beyond it, the oldest is dropped.
const MAX_PENDING: usize = 64;

/// A push service is disabled once it has failed this many times in a row, and has been failing for
/// at least `MAX_FAILING_MS`.
const MAX_FAILURES: u32 = 10;
const MAX_FAILING_MS: u64 = 7 * 24 * 3_600_000;

/// Notifications that await a reply, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct UnansweredPushNotifications {
    awaiting_reply: VecDeque<(String, PushServiceAddress)>,
    /// The currently unreachable push services, each with its failure count and the time of its first failure.
    failing: BTreeMap<PushServiceAddress, (u32, u64)>,
}

// === impl UnansweredPushNotifications ===

#[derive(Clone, PartialEq, Message)]
struct PendingPushProto {
    #[prost(message, repeated, tag = "1")]
    asked: Vec<SentPushProto>,
    #[prost(message, repeated, tag = "2")]
    failing: Vec<FailingPushServiceProto>,
}

#[derive(Clone, PartialEq, Message)]
struct FailingPushServiceProto {
    #[prost(string, tag = "1")]
    service: String,
    #[prost(string, tag = "2")]
    node: String,
    #[prost(uint32, tag = "3")]
    times: u32,
    #[prost(uint64, tag = "4")]
    since: u64,
}

#[derive(Clone, PartialEq, Message)]
struct SentPushProto {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    service: String,
    #[prost(string, tag = "3")]
    node: String,
}

impl VersionedRecord for UnansweredPushNotifications {
    const NAME: &'static str = "push notifications";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let asked = self
            .awaiting_reply
            .iter()
            .map(|(id, target)| SentPushProto {
                id: id.clone(),
                service: target.jid.to_string(),
                node: target.node.clone(),
            });
        let failing = self.failing.iter();
        let failing = failing.map(|(target, (times, since))| FailingPushServiceProto {
            service: target.jid.to_string(),
            node: target.node.clone(),
            times: *times,
            since: *since,
        });
        let (asked, failing) = (asked.collect(), failing.collect());
        PendingPushProto { asked, failing }.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let PendingPushProto { asked, failing } = PendingPushProto::decode(body)?;
        let target = |service: &str, node| match Jid::parse(service) {
            Ok(jid) => Ok(PushServiceAddress { jid, node }),
            Err(_) => Err(RecordDecodeError::Field("invalid push service JID")),
        };
        let asked = asked.into_iter();
        let asked = asked.map(|it| Ok((it.id, target(&it.service, it.node)?)));
        let failing = failing.into_iter();
        let failing = failing.map(|it| Ok((target(&it.service, it.node)?, (it.times, it.since))));
        Ok(Self {
            awaiting_reply: asked.collect::<Result<_, RecordDecodeError>>()?,
            failing: failing.collect::<Result<_, RecordDecodeError>>()?,
        })
    }
}

impl SessionData for UnansweredPushNotifications {}

impl UnansweredPushNotifications {
    /// Tracks a sent notification. Returns whether the oldest was dropped to make room.
    pub(super) fn track(&mut self, id: String, target: PushServiceAddress) -> bool {
        let is_full = self.awaiting_reply.len() >= MAX_PENDING;
        if is_full {
            self.awaiting_reply.pop_front();
        }
        self.awaiting_reply.push_back((id, target));
        is_full
    }

    /// Matches an IQ reply to the pending notification with this id: removes it and returns its push service. `None`
    /// if the reply does not come from that service.
    pub(super) fn take_answered(&mut self, from: &Jid, id: &str) -> Option<PushServiceAddress> {
        let is_asked =
            |(asked, target): &(String, PushServiceAddress)| asked == id && target.jid == *from;
        let at = self.awaiting_reply.iter().position(is_asked)?;
        self.awaiting_reply.remove(at).map(|(_, target)| target)
    }

    /// Resets the failure count of a service that was reached or disabled.
    pub(super) fn reset_failures(&mut self, target: &PushServiceAddress) {
        self.failing.remove(target);
    }

    /// Counts a failure. Returns whether the service has failed for long enough to be disabled.
    pub(super) fn record_failure(&mut self, target: &PushServiceAddress, now: u64) -> bool {
        let (times, since) = self.failing.entry(target.clone()).or_insert((0, now));
        *times = times.saturating_add(1);
        let is_over = *times >= MAX_FAILURES && now.saturating_sub(*since) >= MAX_FAILING_MS;
        if is_over {
            self.failing.remove(target);
        }
        is_over
    }

    pub(super) fn or_none(self) -> Option<Self> {
        (!self.awaiting_reply.is_empty() || !self.failing.is_empty()).then_some(self)
    }
}

/// Builds the publish request for a notification, sent from the account's bare JID.
pub(super) fn publish(
    id: &str,
    account: &BareJid,
    target: &PushServiceAddress,
    options: &PushPublishOptions,
    summary: &Element,
) -> Stanza {
    let notification = Element::new("notification", NAMESPACE).with_child(summary.clone());
    let item = Element::new("item", PUBSUB).with_child(notification);
    let mut publish = Element::new("publish", PUBSUB).with_child(item);
    if !target.node.is_empty() {
        publish.set_attribute("node", target.node.clone());
    }
    let mut pubsub = Element::new("pubsub", PUBSUB).with_child(publish);
    if let Some(options) = options {
        pubsub.push(Element::new("publish-options", PUBSUB).with_child(options.clone()));
    }
    Stanza::iq(IqType::Set, id)
        .with_from(account.to_jid())
        .with_to(target.jid.clone())
        .with_payload(pubsub)
}

/// Builds a push notification's summary form: the message count, plus the sender and body if the
/// configuration allows them (XEP-0357 §9).
pub(super) fn summary(message: UndeliveredMessage<'_>, config: &PushConfig) -> Element {
    let count = FormField::new("message-count").with_value(message.count.to_string());
    let mut form = DataForm::of_kind(FormType::Submit, SUMMARY).with_field(count);
    if config.include_sender
        && let Some(from) = &message.stanza.from
    {
        form = form.with_field(FormField::new("last-message-sender").with_value(from.to_string()));
    }
    if config.include_body
        && MessageContentKind::of(message.stanza.names()) != MessageContentKind::Encrypted
        && let Ok(Some(body)) = message.stanza.child("body", ns::CLIENT)
    {
        let body: String = body.text().chars().take(MAX_BODY_CHARS).collect();
        form = form.with_field(FormField::new("last-message-body").with_value(body));
    } else if !config.placeholder_body.is_empty() {
        let body = config.placeholder_body.clone();
        form = form.with_field(FormField::new("last-message-body").with_value(body));
    }
    form.to_element()
}

/// The summary of a notification that only asks the client to connect.
pub(super) fn empty_summary() -> Element {
    DataForm::of_kind(FormType::Submit, SUMMARY).to_element()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target() -> PushServiceAddress {
        PushServiceAddress {
            jid: Jid::parse("push.example.net").unwrap(),
            node: "n".to_owned(),
        }
    }

    #[test]
    fn a_reply_is_accepted_once_and_only_from_the_notified_service() {
        let mut pending = UnansweredPushNotifications::default();
        assert!(!pending.track("1".to_owned(), target()));
        let stranger = Jid::parse("push.example.org").unwrap();
        assert_eq!(pending.take_answered(&stranger, "1"), None);
        assert_eq!(pending.take_answered(&target().jid, "2"), None);
        assert_eq!(pending.take_answered(&target().jid, "1"), Some(target()));
        assert_eq!(pending.take_answered(&target().jid, "1"), None);
        assert!(pending.or_none().is_none());
    }

    #[test]
    fn pending_notifications_are_bounded() {
        let mut pending = UnansweredPushNotifications::default();
        let given_up = (0..1000)
            .filter(|id| pending.track(id.to_string(), target()))
            .count();
        assert_eq!(
            (pending.awaiting_reply.len(), given_up),
            (MAX_PENDING, 1000 - MAX_PENDING)
        );
    }

    #[test]
    fn golden_bytes_are_written_and_read() {
        let golden = b"\x08\x01\x12\x1a\x0a\x18\x0a\x01\x31\x12\x10push.example.net\x1a\x01n";
        let mut pending = UnansweredPushNotifications::default();
        pending.track("1".to_owned(), target());
        assert_eq!(pending.to_record(), golden);
        let mut read = UnansweredPushNotifications::from_record(golden).unwrap();
        assert_eq!(read.to_record(), golden);
        assert_eq!(read.take_answered(&target().jid, "1"), Some(target()));
    }

    #[test]
    fn an_unreachable_service_is_disabled_after_a_week() {
        let mut pending = UnansweredPushNotifications::default();
        let missed =
            |pending: &mut UnansweredPushNotifications, now| pending.record_failure(&target(), now);
        assert!((0..20).all(|_| !missed(&mut pending, 0)));
        let record = pending.to_record();
        let mut pending = UnansweredPushNotifications::from_record(&record).unwrap();
        assert!(missed(&mut pending, MAX_FAILING_MS));
        assert!(!missed(&mut pending, 2 * MAX_FAILING_MS), "count restarts");
        pending.reset_failures(&target());
        assert!(pending.or_none().is_none());
    }
}
