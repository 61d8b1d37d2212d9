//! The subscriptions of one SIP user's devices, the *watchers*, to an XMPP user's presence (RFC 8048 §5.3, §6.2).
//!
//! A watcher gets presence only after the XMPP user's account has sent `subscribed`. The dialogs are stored, because a
//! watcher would not notice their loss before its next refresh.

use prost::Message;
use rookery_cpim::{MimeEntity, PIDF, PresenceTuple, UriScheme, unwrap_secured, write_pidf};
use rookery_stanza::{PresenceType, Stanza, StanzaType};
use rookery_storage::StoreError;
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

use super::dialog::Dialog;
use super::table::SubscriptionState;
use super::{OUTCOME_TIMEOUT_MS, PresenceActions, SipAndXmppUserPair};
use crate::message::{SipHeaders, SipMethod, SipRequest, SipResponse};

/// Maximum number of one SIP user's devices that may subscribe to one XMPP user. A further device
/// replaces the oldest subscription, which is often left over from a crashed client.
const MAX_WATCHERS: usize = 8;

/// Maximum devices of one XMPP user in a NOTIFY.
const MAX_DEVICES: usize = 16;

/// Maximum size of a signed or encrypted presence object, which must fit into a datagram.
const MAX_SECURED_BYTES: usize = 32 * 1024;

/// The delay between a SUBSCRIBE and its first NOTIFY, in milliseconds. It ensures that the
/// response to the SUBSCRIBE is sent first, and usually gives the XMPP user's presence time to
/// arrive.
const FIRST_NOTIFY_DELAY_MS: u64 = 50;

/// How long a one-time presence fetch (RFC 8048 §7.2) waits for the XMPP user's presence before it
/// is answered, in milliseconds.
const FETCH_DELAY_MS: u64 = 500;

/// The pause before a NOTIFY is repeated after a server or connection failure.
const RETRY_SECONDS: u32 = 5;

/// The stored `CSeq` number is rounded up to a multiple of this, so that most NOTIFY requests need no store write.
const STORED_SEQUENCE_STEP: u32 = 256;

#[derive(Debug, Default)]
pub(super) struct SipWatcherSubscriptions {
    watchers: Vec<Watcher>,
    is_approved: bool,
    /// Whether these subscriptions were just loaded from the store, so that the gateway still has
    /// to request the XMPP user's presence.
    is_restored: bool,
    /// The presence of the XMPP user's available resources or, if there are none, the last
    /// unavailable presence. Empty while the presence is unknown.
    devices: Vec<PresenceTuple>,
    /// The language of the XMPP user's latest presence stanza.
    language: Option<String>,
    /// The S/MIME object of the last presence, if it had one (RFC 3923 §4).
    secured: Option<MimeEntity>,
}

#[derive(Debug)]
struct Watcher {
    dialog: Dialog,
    /// The `Event` header of the SIP subscription, including any `id` parameter.
    event: String,
    expires_at: u64,
    /// When to send the next NOTIFY; `None` if the subscribed SIP device is up to date.
    notify_at: Option<u64>,
    /// When to stop waiting for the response to the last NOTIFY. Only one is in progress at a time.
    awaited_until: Option<u64>,
    /// Whether this is a one-time fetch of the current presence instead of a lasting subscription.
    is_fetch: bool,
}

#[derive(Clone, PartialEq, Message)]
struct WatchersRecord {
    #[prost(bool, tag = "1")]
    is_approved: bool,
    #[prost(message, repeated, tag = "2")]
    watchers: Vec<WatcherRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct WatcherRecord {
    #[prost(message, required, tag = "1")]
    dialog: Dialog,
    #[prost(string, tag = "2")]
    event: String,
    /// When the subscription expires, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "3")]
    expires_at: u64,
}

// === impl SipWatcherSubscriptions ===

impl SipWatcherSubscriptions {
    /// Handles a SUBSCRIBE (RFC 6665 §4.2.1). `None` if it belongs to an unknown dialog.
    pub(super) fn handle_subscribe(
        &mut self,
        users: &SipAndXmppUserPair,
        request: &SipRequest,
        max_seconds: u32,
        actions: &mut PresenceActions,
    ) -> Option<SipResponse> {
        let seconds = request
            .number("Expires")
            .unwrap_or(max_seconds)
            .min(max_seconds);
        let known = self
            .watchers
            .iter_mut()
            .find(|it| it.dialog.matches(request));
        let watcher = match (known, request.tag("To")) {
            (Some(watcher), _) => watcher.dialog.receive(request).map(|()| Some(watcher)),
            (None, Some(_)) => return None,
            (None, None) => {
                Dialog::accept(request).map(|dialog| self.add(users, dialog, request, actions))
            }
        };
        let watcher = match watcher {
            Ok(watcher) => watcher?,
            Err(response) => return Some(response),
        };
        let delay = if watcher.is_fetch {
            FETCH_DELAY_MS
        } else {
            FIRST_NOTIFY_DELAY_MS
        };
        watcher.expires_at = actions.in_seconds(seconds).max(actions.now + delay);
        watcher.notify_at = (seconds > 0).then_some(actions.now + delay);
        Some(
            SipResponse::new(200)
                .with("To", &watcher.dialog.local)
                .with("Expires", seconds),
        )
    }

    /// Adds the subscription of a SIP device. Sends the XMPP user a subscription request or, for a
    /// one-time fetch, a presence probe.
    fn add(
        &mut self,
        users: &SipAndXmppUserPair,
        dialog: Dialog,
        request: &SipRequest,
        actions: &mut PresenceActions,
    ) -> Option<&mut Watcher> {
        let is_fetch = request.number("Expires") == Some(0);
        let kind = if is_fetch {
            PresenceType::Probe
        } else {
            PresenceType::Subscribe
        };
        if !self.is_approved {
            let mut stanza = users.presence(kind);
            stanza.id = request.transaction_id().map(Into::into);
            actions.stanzas.push(stanza);
        }
        if self.watchers.len() >= MAX_WATCHERS {
            self.watchers.remove(0);
        }
        let id = request.header("Event").and_then(|it| it.parameter("id"));
        let id = id.filter(|it| it.len() <= 64);
        self.watchers.reserve_exact(1);
        self.watchers.push(Watcher {
            dialog,
            event: id.map_or_else(|| "presence".to_owned(), |id| format!("presence;id={id}")),
            expires_at: 0,
            notify_at: None,
            awaited_until: None,
            is_fetch,
        });
        self.watchers.last_mut()
    }

    /// Handles a presence stanza from the XMPP user: a presence update, or the answer to the
    /// subscription request.
    pub(super) fn handle_stanza(
        &mut self,
        users: &SipAndXmppUserPair,
        stanza: &Stanza,
        actions: &mut PresenceActions,
    ) {
        let has_changed = match stanza.kind {
            StanzaType::Presence(PresenceType::Subscribed) if !self.is_approved => {
                // The XMPP user has approved the subscription. Probe for their presence, because an
                // offline user sends none after approving.
                actions.stanzas.push(users.presence(PresenceType::Probe));
                self.is_approved = true;
                true
            }
            StanzaType::Presence(PresenceType::Unsubscribed) => {
                return self.terminate_all(users, "rejected", actions);
            }
            // The subscription request has bounced, for example because of a limit. Tell the SIP
            // devices to subscribe again later.
            StanzaType::Presence(PresenceType::Error) if !self.is_approved => {
                return self.terminate_all(users, "probation;retry-after=300", actions);
            }
            _ => self.record_presence(stanza) && self.is_approved,
        };
        if has_changed {
            for watcher in self.watchers.iter_mut().filter(|it| !it.is_fetch) {
                watcher.notify_at.get_or_insert(actions.now);
            }
            self.notify(users, actions);
        }
    }

    /// Records the XMPP user's presence. Returns true if it has changed, so that a NOTIFY is
    /// needed.
    fn record_presence(&mut self, stanza: &Stanza) -> bool {
        let Some(device) = PresenceTuple::from_stanza(stanza) else {
            return false;
        };
        let secured = unwrap_secured(stanza).ok().flatten();
        let secured = secured.filter(|it| it.content.len() <= MAX_SECURED_BYTES);
        if self.devices.contains(&device) && self.secured == secured {
            return false;
        }
        // Unavailable presence from the bare JID applies to all devices.
        let is_total = device.resource.is_none() && !device.is_open();
        self.devices
            .retain(|it| it.is_open() && it.resource != device.resource && !is_total);
        if self.devices.is_empty() || device.is_open() && self.devices.len() < MAX_DEVICES {
            self.devices.reserve_exact(1);
            self.devices.push(device);
        }
        (self.secured, self.language) = (secured, stanza.lang.as_deref().map(str::to_owned));
        true
    }

    /// Handles the response to a NOTIFY (RFC 6665 §4.2.2).
    pub(super) fn handle_response(
        &mut self,
        request: &SipRequest,
        response: &SipResponse,
        actions: &mut PresenceActions,
    ) {
        if let 404 | 405 | 408 | 410 | 416 | 480..=485 | 489 | 501 | 604 = response.status {
            return self.watchers.retain(|it| !it.dialog.is_latest(request));
        }
        if let Some(watcher) = self
            .watchers
            .iter_mut()
            .find(|it| it.dialog.is_latest(request))
        {
            watcher.awaited_until = None;
            if response.status == 500 {
                watcher.dialog.skip_ahead(actions.now);
            }
            if (500..600).contains(&response.status) {
                watcher.notify_at = Some(actions.in_seconds(RETRY_SECONDS));
            }
        }
    }

    /// Sends the NOTIFY requests that are due.
    fn notify(&mut self, users: &SipAndXmppUserPair, actions: &mut PresenceActions) {
        let now = actions.now;
        let is_due =
            |it: &Watcher| it.awaited_until.is_none() && it.notify_at.is_some_and(|at| at <= now);
        if !self.watchers.iter().any(is_due) {
            return;
        }
        let body = self.body(users).filter(|_| self.is_approved);
        let state = if self.is_approved {
            "active"
        } else {
            "pending"
        };
        for watcher in self.watchers.iter_mut().filter(|it| is_due(it)) {
            let seconds = watcher.expires_at.saturating_sub(now).div_ceil(1000);
            let request = watcher.request(&format!("{state};expires={seconds}"), body.clone());
            let language = self.language.as_deref().filter(|_| body.is_some());
            actions
                .requests
                .push((users.clone(), request.with_language(language)));
            (watcher.notify_at, watcher.awaited_until) = (None, Some(now + OUTCOME_TIMEOUT_MS));
        }
    }

    /// Builds the body of a NOTIFY from the XMPP user's presence; `None` while that presence is
    /// unknown (RFC 8048 §5.3.2).
    fn body(&self, users: &SipAndXmppUserPair) -> Option<MimeEntity> {
        let document = || pidf(users, &self.devices);
        self.secured
            .clone()
            .or_else(|| document().filter(|_| !self.devices.is_empty()))
    }

    fn terminate_all(
        &mut self,
        users: &SipAndXmppUserPair,
        reason: &str,
        actions: &mut PresenceActions,
    ) {
        for mut watcher in self.watchers.drain(..) {
            let request = watcher.request(&format!("terminated;reason={reason}"), None);
            actions.requests.push((users.clone(), request));
        }
    }

    /// Sends the final NOTIFY for each expired or cancelled subscription, and for each one-time
    /// fetch that is due.
    fn terminate_expired(&mut self, users: &SipAndXmppUserPair, actions: &mut PresenceActions) {
        let now = actions.now;
        let expired: Vec<_> = self
            .watchers
            .extract_if(.., |it| it.expires_at <= now)
            .collect();
        for mut watcher in expired {
            let body = if watcher.is_fetch {
                // A one-time presence fetch needs no approval check here: the XMPP server answers
                // the presence probe only if this SIP user may see the presence.
                self.body(users)
            } else {
                // The final NOTIFY shows the XMPP user as offline, PIDF status `closed`
                // (RFC 8048 §5.3.3).
                pidf(users, &[]).filter(|_| self.is_approved)
            };
            actions.requests.push((
                users.clone(),
                watcher.request("terminated;reason=timeout", body),
            ));
        }
    }
}

impl SubscriptionState for SipWatcherSubscriptions {
    const IS_INBOUND: bool = true;

    fn next_timer(&self) -> Option<u64> {
        let timer = |it: &Watcher| {
            it.awaited_until
                .or(it.notify_at)
                .unwrap_or(u64::MAX)
                .min(it.expires_at)
        };
        let earliest = self.watchers.iter().map(timer).min()?;
        Some(if self.is_restored { 0 } else { earliest })
    }

    fn handle_timer(&mut self, users: &SipAndXmppUserPair, actions: &mut PresenceActions) {
        self.terminate_expired(users, actions);
        if std::mem::take(&mut self.is_restored) && !self.watchers.is_empty() {
            // After a restart, resend the presence probe or subscription request to the XMPP user.
            // The reply also shows whether the user has approved or cancelled meanwhile.
            let kind = if self.is_approved {
                PresenceType::Probe
            } else {
                PresenceType::Subscribe
            };
            actions.stanzas.push(users.presence(kind));
        }
        for watcher in &mut self.watchers {
            if watcher
                .awaited_until
                .take_if(|until| *until <= actions.now)
                .is_some()
            {
                watcher.notify_at = Some(actions.now);
            }
        }
        self.notify(users, actions);
    }

    fn has_dialog(&self, request: &SipRequest) -> bool {
        self.watchers.iter().any(|it| it.dialog.matches(request))
    }

    fn to_record(&self) -> Vec<u8> {
        let record = |watcher: &Watcher| {
            let mut dialog = watcher.dialog.clone();
            dialog.local_sequence = dialog
                .local_sequence
                .max(1)
                .next_multiple_of(STORED_SEQUENCE_STEP);
            WatcherRecord {
                dialog,
                event: watcher.event.clone(),
                expires_at: watcher.expires_at,
            }
        };
        let watchers = self
            .watchers
            .iter()
            .filter(|it| !it.is_fetch)
            .map(record)
            .collect();
        WatchersRecord {
            is_approved: self.is_approved,
            watchers,
        }
        .to_record()
    }

    fn from_record(record: &[u8]) -> Result<Self, StoreError> {
        let WatchersRecord {
            is_approved,
            watchers,
        } = WatchersRecord::from_record(record)?;
        let watcher = |WatcherRecord {
                           dialog,
                           event,
                           expires_at,
                       }| Watcher {
            dialog,
            event,
            expires_at,
            notify_at: None,
            awaited_until: None,
            is_fetch: false,
        };
        Ok(Self {
            watchers: watchers.into_iter().map(watcher).collect(),
            is_approved,
            is_restored: true,
            ..Self::default()
        })
    }
}

// === impl Watcher ===

impl Watcher {
    fn request(&mut self, state: &str, body: Option<MimeEntity>) -> SipRequest {
        self.dialog
            .request(SipMethod::Notify)
            .with("Event", &self.event)
            .with("Subscription-State", state)
            .with_body(body.unwrap_or_default())
    }
}

// === impl WatchersRecord ===

impl VersionedRecord for WatchersRecord {
    const NAME: &'static str = "subscription of a SIP user";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self::decode(body)?)
    }
}

/// Builds the PIDF presence document for the XMPP user's devices. Its content type has no `charset`
/// parameter, because the SIP client baresip refuses one.
fn pidf(users: &SipAndXmppUserPair, devices: &[PresenceTuple]) -> Option<MimeEntity> {
    let document = write_pidf(&users.xmpp, devices, UriScheme::Sip).ok()?;
    Some(MimeEntity::new(PIDF, document.content))
}
