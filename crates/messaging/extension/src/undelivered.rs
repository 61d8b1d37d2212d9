//! The extension point for notifying clients of pending messages.

use std::panic::{AssertUnwindSafe, catch_unwind};

use rookery_stanza::{ClientId, Jid, Stanza, StanzaError};

use crate::account::AccountView;
use crate::action::FeatureAction;
use crate::features::InstalledFeatures;

/// A message that has not yet reached any client that the user is actively using.
#[derive(Clone, Copy, Debug)]
pub struct UndeliveredMessage<'a> {
    /// The message as the account received it.
    pub stanza: &'a Stanza,
    /// Approximate number of the account's undelivered messages that have content for the user to read, including this
    /// one.
    pub count: u64,
}

/// The beginning of the id of an IQ with a push notification. The account repeats such an IQ until it gets a result.
pub const NOTIFICATION_ID_PREFIX: &str = "push-";

/// A device that a handler can notify.
#[derive(Clone, Copy, Debug)]
pub struct WakeableDevice<'a> {
    /// Identifies the device within its account, on all nodes and in stored records.
    pub key: u64,
    /// The resource of its sessions. `None` for a device that never connects, and is notified for every resource.
    pub resource: Option<&'a str>,
    /// The id of its client, which also identifies its sessions.
    pub client: Option<ClientId>,
}

impl WakeableDevice<'_> {
    /// The only device of a handler that tells none apart.
    pub const ANY: Self = Self {
        key: 0,
        resource: None,
        client: None,
    };

    /// Whether the session with this JID and client id is the device's.
    pub fn has_session(&self, session: &Jid, client: Option<ClientId>) -> bool {
        self.resource.is_some() && self.resource == session.resource()
            || self.client.is_some() && self.client == client
    }
}

/// Reacts to messages that no active client of the user has received, for example by sending push notifications.
///
/// A handler implements either [`devices`](Self::devices) and [`wake`](Self::wake), or only
/// [`on_messages_waiting`](Self::on_messages_waiting).
pub trait UndeliveredMessageHandler: Send + Sync + 'static {
    /// The devices that may be notified now. The account decides which of them are due.
    fn devices<'a>(&self, _account: AccountView<'a>) -> Vec<WakeableDevice<'a>> {
        vec![WakeableDevice::ANY]
    }

    /// Whether the user wants no notification of this message.
    fn is_muted(&self, _message: &Stanza, _account: AccountView<'_>) -> bool {
        false
    }

    /// Notifies a device of these messages, in arrival order. Without any, it is only asked to connect.
    fn wake(
        &self,
        device: u64,
        messages: &[UndeliveredMessage<'_>],
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        if device != WakeableDevice::ANY.key || messages.is_empty() {
            return Vec::new();
        }
        self.on_messages_waiting(messages, account)
    }

    /// Handles messages that no client in active use has received, in arrival order. A message that starts a call is
    /// reported even so. The returned actions run immediately. A stored message is reported once.
    fn on_messages_waiting(
        &self,
        _messages: &[UndeliveredMessage<'_>],
        _account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        Vec::new()
    }

    /// Whether the handler can wake the device that has this full JID.
    fn can_wake(&self, _device: &Jid, _account: AccountView<'_>) -> bool {
        false
    }

    /// Called when a session that had joined MUC rooms ends because its client did not resume it in time.
    fn on_session_expired(&self, _session: &Jid, _account: AccountView<'_>) -> Vec<FeatureAction> {
        Vec::new()
    }

    /// Called for a reply to an IQ that a feature may have sent with [`FeatureAction::Send`]. The reply may be
    /// forged or meant for another feature, so check `from` and `id`.
    fn on_iq_reply(
        &self,
        _from: &Jid,
        _id: &str,
        _answer: Result<(), &StanzaError>,
        _account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        Vec::new()
    }
}

impl InstalledFeatures {
    /// The devices that the features can notify.
    pub fn devices<'a>(&self, account: AccountView<'a>) -> Vec<WakeableDevice<'a>> {
        let mut devices = self.dispatch_to_waiting_handlers(|it| it.devices(account));
        devices.sort_by_key(|it| it.key);
        devices.dedup_by_key(|it| it.key);
        devices
    }

    /// Whether the user wants no notification of this message.
    pub fn is_muted(&self, message: &Stanza, account: AccountView<'_>) -> bool {
        let mut handlers = self.inner.waiting_message_handlers.iter();
        handlers.any(|it| it.is_muted(message, account))
    }

    /// Asks the features to notify one of their [devices](Self::devices), and returns their actions.
    pub fn wake(
        &self,
        device: u64,
        messages: &[UndeliveredMessage<'_>],
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        self.dispatch_to_waiting_handlers(|it| it.wake(device, messages, account))
    }

    /// Tells the features about messages that no active client has received, so that they can send push notifications.
    /// Returns the actions that they request.
    pub fn on_messages_waiting(
        &self,
        messages: &[UndeliveredMessage<'_>],
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        self.dispatch_to_waiting_handlers(|waiting| waiting.on_messages_waiting(messages, account))
    }

    /// Notifies the features that a session that had joined MUC rooms has ended, because its client
    /// did not resume it in time. Returns the actions that they request.
    pub fn on_session_expired(
        &self,
        session: &Jid,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        self.dispatch_to_waiting_handlers(|waiting| waiting.on_session_expired(session, account))
    }

    /// Whether a feature can wake the device that has this full JID.
    pub fn can_wake(&self, device: &Jid, account: AccountView<'_>) -> bool {
        let mut handlers = self.inner.waiting_message_handlers.iter();
        handlers.any(|it| it.can_wake(device, account))
    }

    /// Notifies the features of an IQ reply to the account, such as from a push service, and returns their actions.
    pub fn on_iq_reply(
        &self,
        from: &Jid,
        id: &str,
        answer: Result<(), &StanzaError>,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        self.dispatch_to_waiting_handlers(|waiting| waiting.on_iq_reply(from, id, answer, account))
    }

    /// Calls `ask` on each handler of undelivered messages, such as the push notifier, and collects
    /// the results. Skips a handler that panics.
    fn dispatch_to_waiting_handlers<T>(
        &self,
        ask: impl Fn(&dyn UndeliveredMessageHandler) -> Vec<T>,
    ) -> Vec<T> {
        let waiting = self.inner.waiting_message_handlers.iter();
        waiting
            .flat_map(|waiting| {
                catch_unwind(AssertUnwindSafe(|| ask(&**waiting))).unwrap_or_default()
            })
            .collect()
    }
}
