//! The subscription of an XMPP user to a SIP user's presence (RFC 8048 §5.2, §6.3).
//!
//! It starts with the XMPP user's subscription request, or with the probe at each login. It is refreshed for as long as
//! that user has a session. After a restart it continues in a new SIP dialog.

use prost::Message;
use rookery_cpim::{
    Availability, CPIM, CpimObject, PIDF, PresenceTuple, SipMappingError, is_secured, parse_pidf,
    wrap_secured,
};
use rookery_stanza::{Condition, PresenceType, Stanza, StanzaError, StanzaType};
use rookery_storage::StoreError;
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

use super::dialog::Dialog;
use super::table::SubscriptionState;
use super::{OUTCOME_TIMEOUT_MS, PresenceActions, SipAndXmppUserPair};
use crate::config::MAX_SUBSCRIPTION_SECONDS;
use crate::message::{SipHeaders, SipMethod, SipRequest, SipResponse, parse_number};
use crate::status;

/// Maximum devices of one SIP user that are shown as available.
const MAX_DEVICES: usize = 16;

/// The longest pause between attempts to subscribe. The first pause is two seconds, and each one doubles.
const MAX_RETRY_SECONDS: u32 = 300;

/// Maximum time between the refresh of a SIP subscription and its expiry. Slightly longer than SIP's transaction
/// timeout (32 s), so that a slow refresh still finishes in time.
const REFRESH_MARGIN_SECONDS: u32 = 40;

/// The phase of a subscription. It decides what happens when the subscription's timer fires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum SubscriptionPhase {
    /// No SIP request is in progress. When the timer fires, the gateway checks whether the XMPP
    /// user is still logged in.
    #[default]
    Waiting,
    /// Waiting for the result of the check whether the XMPP user is still logged in.
    CheckingSession,
    /// Waiting for the response to a SUBSCRIBE.
    Subscribing,
    Ended,
}

#[derive(Debug, Default)]
pub(super) struct SipContactSubscription {
    phase: SubscriptionPhase,
    timer: u64,
    /// Whether the XMPP user waits for an answer to a subscription request.
    is_pending: bool,
    dialog: Option<Dialog>,
    /// The SIP user's devices that the XMPP user currently sees as available.
    shown: Vec<PresenceTuple>,
    /// Whether `shown` holds the SIP user's full, current presence. False after a restart, because
    /// only the resource names are stored.
    is_current: bool,
    /// The number of failed attempts to subscribe since the last NOTIFY with the state `active`.
    failures: u32,
    /// The shortest subscription lifetime that the SIP side accepts (`Min-Expires`); 0 if unknown.
    min_seconds: u32,
}

#[derive(Clone, PartialEq, Message)]
struct SubscriptionRecord {
    #[prost(bool, tag = "1")]
    is_pending: bool,
    /// The SIP user's resources that the XMPP user sees as available. They are stored so that
    /// unavailable presence can be sent for them later. An empty string stands for the bare JID.
    #[prost(string, repeated, tag = "2")]
    resources: Vec<String>,
}

// === impl Subscription ===

impl SipContactSubscription {
    /// Whether the XMPP user currently sees the SIP user as available.
    pub(super) fn shows_online(&self) -> bool {
        !self.shown.is_empty()
    }

    /// Handles the XMPP user's subscription request or probe.
    pub(super) fn request_presence(
        &mut self,
        users: &SipAndXmppUserPair,
        stanza: &Stanza,
        seconds: u32,
        actions: &mut PresenceActions,
    ) {
        if stanza.kind == StanzaType::Presence(PresenceType::Subscribe) {
            self.is_pending = !self.is_current;
            actions.stanzas.extend(
                self.is_current
                    .then(|| users.presence(PresenceType::Subscribed)),
            );
        }
        if self.is_current {
            for tuple in &self.shown {
                actions
                    .stanzas
                    .push(tuple.to_stanza(&users.sip).with_to(users.xmpp.to_jid()));
            }
        }
        let is_idle = self.phase == SubscriptionPhase::Waiting && self.dialog.is_none();
        if is_idle && self.failures > 0 {
            self.retry_soon(actions);
        } else if is_idle || self.phase == SubscriptionPhase::CheckingSession {
            // This stanza proves that the XMPP user is logged in, so subscribe without waiting for
            // a session check.
            self.subscribe(users, seconds, stanza.id.as_deref(), actions);
        }
    }

    /// If the subscription is waiting to retry a failed SUBSCRIBE, shortens the wait to one second.
    pub(super) fn retry_soon(&mut self, actions: &PresenceActions) {
        if self.phase == SubscriptionPhase::Waiting && self.dialog.is_none() {
            self.timer = self.timer.min(actions.in_seconds(1));
        }
    }

    /// Ends the subscription (RFC 8048 §5.2.3).
    pub(super) fn unsubscribe(
        &mut self,
        users: &SipAndXmppUserPair,
        actions: &mut PresenceActions,
    ) {
        if let Some(dialog) = self.dialog.as_mut().filter(|it| it.is_established()) {
            actions
                .requests
                .push((users.clone(), subscribe_request(dialog, 0)));
        }
        self.end(users, actions);
    }

    pub(super) fn handle_session_check(
        &mut self,
        users: &SipAndXmppUserPair,
        has_session: bool,
        seconds: u32,
        actions: &mut PresenceActions,
    ) {
        match (self.phase, has_session) {
            (SubscriptionPhase::CheckingSession, true) => {
                self.subscribe(users, seconds, None, actions);
            }
            (SubscriptionPhase::CheckingSession, false) => self.unsubscribe(users, actions),
            _ => {}
        }
    }

    /// Sends a SUBSCRIBE that starts or refreshes the SIP dialog. `id` is the id of the stanza that
    /// triggered it, if any.
    fn subscribe(
        &mut self,
        users: &SipAndXmppUserPair,
        seconds: u32,
        id: Option<&str>,
        actions: &mut PresenceActions,
    ) {
        self.dialog = self.dialog.take().or_else(|| Dialog::start(users));
        let Some(dialog) = &mut self.dialog else {
            return self.end(users, actions);
        };
        let request = subscribe_request(dialog, seconds.max(self.min_seconds)).with_stanza_id(id);
        actions.requests.push((users.clone(), request));
        (self.phase, self.timer) = (
            SubscriptionPhase::Subscribing,
            actions.now + OUTCOME_TIMEOUT_MS,
        );
    }

    pub(super) fn handle_response(
        &mut self,
        users: &SipAndXmppUserPair,
        request: &SipRequest,
        response: &SipResponse,
        actions: &mut PresenceActions,
    ) {
        let Some(dialog) = self.dialog.as_mut().filter(|it| it.is_latest(request)) else {
            return;
        };
        let asked = request.number("Expires").unwrap_or_default();
        let granted = response.number("Expires").unwrap_or(asked).min(asked);
        let minimum = response.number("Min-Expires").unwrap_or_default();
        let error = |condition| {
            users.presence(PresenceType::Error).with_payload(
                StanzaError {
                    condition,
                    error_type: Condition::default_type(condition),
                    ..status::to_stanza_error(response)
                }
                .to_element(),
            )
        };
        match response.status {
            200..300 if granted > 0 => {
                dialog.confirm(response);
                (self.phase, self.timer) =
                    (SubscriptionPhase::Waiting, refresh_time(granted, actions));
            }
            423 if (asked + 1..=MAX_SUBSCRIPTION_SECONDS).contains(&minimum) => {
                self.min_seconds = minimum;
                self.subscribe(users, asked, None, actions);
            }
            // 481: the SIP side no longer knows the dialog. Start a new one, without showing the
            // SIP user as offline in between.
            481 if dialog.is_established() => {
                self.dialog = None;
                self.subscribe(users, asked, None, actions);
            }
            // The SIP side has refused the subscription for good (RFC 8048 §5.2.2, RFC 3922 §6.1).
            403 | 489 | 603 => {
                let is_forbidden = self.is_pending && response.status == 403;
                actions
                    .stanzas
                    .extend(is_forbidden.then(|| error(Condition::Forbidden)));
                self.cancel(users, actions);
            }
            // Many SIP proxies answer 404 even for a user who is only offline. Send the XMPP user
            // one error, and keep retrying.
            404 if self.is_pending && self.failures == 0 => {
                actions.stanzas.push(error(Condition::ItemNotFound));
                self.retry_later(users, None, actions);
            }
            410 | 484 | 604 if self.is_pending => {
                actions.stanzas.push(error(Condition::ItemNotFound));
                self.end(users, actions);
            }
            _ => self.retry_later(users, response.number("Retry-After"), actions),
        }
    }

    /// Handles a NOTIFY (RFC 6665 §4.1.3). `None` if it belongs to another dialog.
    pub(super) fn handle_notify(
        &mut self,
        users: &SipAndXmppUserPair,
        request: &SipRequest,
        actions: &mut PresenceActions,
    ) -> Option<SipResponse> {
        let dialog = self
            .dialog
            .as_mut()
            .filter(|it| request.tag("To").is_some() && it.matches(request))?;
        let Some(state) = request.header("Subscription-State") else {
            return Some(SipResponse::because(
                400,
                "Missing Subscription-State Header",
            ));
        };
        if let Err(response) = dialog.receive(request) {
            return Some(response);
        }
        let number = |name| state.parameter(name).and_then(parse_number);
        if state.is("terminated") {
            match state
                .parameter("reason")
                .map(str::to_ascii_lowercase)
                .as_deref()
            {
                Some("rejected") => self.cancel(users, actions),
                Some("noresource" | "invariant") => {
                    self.retry_later(users, Some(MAX_RETRY_SECONDS), actions);
                }
                _ => self.retry_later(users, number("retry-after"), actions),
            }
            return Some(SipResponse::new(200));
        }
        if let Some(seconds) =
            number("expires").filter(|_| self.phase == SubscriptionPhase::Waiting)
        {
            self.timer = self.timer.min(refresh_time(seconds, actions));
        }
        if !state.is("active") {
            // Show the SIP user as offline until they have approved the subscription
            // (RFC 8048 §5.2.1).
            self.withdraw(users, actions);
            return Some(SipResponse::new(200));
        }
        self.failures = 0;
        if std::mem::take(&mut self.is_pending) {
            actions
                .stanzas
                .push(users.presence(PresenceType::Subscribed));
        }
        let shown = self.show_body(users, request, actions);
        Some(shown.map_or_else(
            |error| status::from_mapping_error(error, PIDF),
            |()| SipResponse::new(200),
        ))
    }

    /// Converts the body of a NOTIFY for an active subscription to presence stanzas for the XMPP
    /// user.
    fn show_body(
        &mut self,
        users: &SipAndXmppUserPair,
        request: &SipRequest,
        actions: &mut PresenceActions,
    ) -> Result<(), SipMappingError> {
        let entity = request.entity()?;
        let tuples = if entity.content.is_empty() {
            Vec::new()
        } else if is_secured(&entity) {
            let presence = users.presence(PresenceType::Available);
            actions
                .stanzas
                .push(presence.with_payload(wrap_secured(entity)?));
            // Remember that the SIP user's bare JID is now shown as available, so that the XMPP
            // user later gets unavailable presence from it.
            self.shown.retain(|it| it.resource.is_some());
            self.shown
                .push(PresenceTuple::new(None, Availability::Available));
            return Ok(());
        } else if entity.content_type().is(CPIM) {
            parse_pidf(&CpimObject::parse(&entity.content)?.content)?
        } else {
            parse_pidf(&entity)?
        };
        self.show(users, tuples, request.language(), actions);
        self.is_current = true;
        Ok(())
    }

    /// Sends the XMPP user a presence stanza for each of the SIP user's devices (`tuples`) that has
    /// changed or disappeared since the last NOTIFY (RFC 3922 §6.3.1).
    fn show(
        &mut self,
        users: &SipAndXmppUserPair,
        tuples: Vec<PresenceTuple>,
        language: Option<&str>,
        actions: &mut PresenceActions,
    ) {
        let (mut open, closed): (Vec<_>, Vec<_>) =
            tuples.into_iter().partition(PresenceTuple::is_open);
        open.truncate(MAX_DEVICES);
        let changed = open
            .iter()
            .filter(|it| !self.is_current || !self.shown.contains(it));
        let gone = self
            .shown
            .iter()
            .filter(|old| open.iter().all(|it| it.resource != old.resource));
        let gone = gone.map(|old| {
            let closed = closed
                .iter()
                .find(|it| it.resource == old.resource)
                .cloned();
            closed.unwrap_or_else(|| {
                PresenceTuple::new(old.resource.clone(), Availability::Unavailable)
            })
        });
        // Send available presence before unavailable presence, so that a SIP user whose device id
        // changes does not briefly appear offline.
        for tuple in changed.cloned().chain(gone) {
            let mut stanza = tuple.to_stanza(&users.sip).with_to(users.xmpp.to_jid());
            stanza.lang = language.map(Into::into);
            actions.stanzas.push(stanza);
        }
        self.shown = open;
    }

    /// Shows the SIP user as offline to the XMPP user, because their presence is no longer known.
    fn withdraw(&mut self, users: &SipAndXmppUserPair, actions: &mut PresenceActions) {
        self.show(users, Vec::new(), None, actions);
        self.is_current = false;
    }

    /// Drops the dialog, and starts a new one after a pause of at least `seconds`.
    fn retry_later(
        &mut self,
        users: &SipAndXmppUserPair,
        seconds: Option<u32>,
        actions: &mut PresenceActions,
    ) {
        self.withdraw(users, actions);
        self.failures = self.failures.saturating_add(1);
        let backoff = 2_u32.saturating_pow(self.failures).min(MAX_RETRY_SECONDS);
        let seconds = backoff.max(seconds.unwrap_or_default().min(MAX_SUBSCRIPTION_SECONDS));
        (self.dialog, self.phase) = (None, SubscriptionPhase::Waiting);
        self.timer = actions.in_seconds(seconds);
    }

    /// Removes the subscription from the XMPP user's roster too, because the SIP side has refused it.
    fn cancel(&mut self, users: &SipAndXmppUserPair, actions: &mut PresenceActions) {
        self.end(users, actions);
        actions
            .stanzas
            .push(users.presence(PresenceType::Unsubscribed));
    }

    fn end(&mut self, users: &SipAndXmppUserPair, actions: &mut PresenceActions) {
        self.withdraw(users, actions);
        self.phase = SubscriptionPhase::Ended;
    }
}

impl SubscriptionState for SipContactSubscription {
    const IS_INBOUND: bool = false;

    fn next_timer(&self) -> Option<u64> {
        (self.phase != SubscriptionPhase::Ended).then_some(self.timer)
    }

    fn handle_timer(&mut self, users: &SipAndXmppUserPair, actions: &mut PresenceActions) {
        if self.phase == SubscriptionPhase::Subscribing {
            return self.retry_later(users, None, actions);
        }
        actions.session_checks.push(users.clone());
        (self.phase, self.timer) = (
            SubscriptionPhase::CheckingSession,
            actions.now + OUTCOME_TIMEOUT_MS,
        );
    }

    fn has_dialog(&self, request: &SipRequest) -> bool {
        self.dialog.as_ref().is_some_and(|it| it.matches(request))
    }

    fn to_record(&self) -> Vec<u8> {
        let resources = self
            .shown
            .iter()
            .map(|it| it.resource.clone().unwrap_or_default());
        let record = SubscriptionRecord {
            is_pending: self.is_pending,
            resources: resources.collect(),
        };
        record.to_record()
    }

    fn from_record(record: &[u8]) -> Result<Self, StoreError> {
        let SubscriptionRecord {
            is_pending,
            resources,
        } = SubscriptionRecord::from_record(record)?;
        let tuple = |it: String| {
            PresenceTuple::new(
                Some(it).filter(|it| !it.is_empty()),
                Availability::Available,
            )
        };
        Ok(Self {
            is_pending,
            shown: resources.into_iter().map(tuple).collect(),
            ..Self::default()
        })
    }
}

// === impl SubscriptionRecord ===

impl VersionedRecord for SubscriptionRecord {
    const NAME: &'static str = "subscription to a SIP user";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self::decode(body)?)
    }
}

fn subscribe_request(dialog: &mut Dialog, seconds: u32) -> SipRequest {
    dialog
        .request(SipMethod::Subscribe)
        .with("Event", "presence")
        .with("Accept", PIDF)
        .with("Expires", seconds)
}

/// Returns the time at which to refresh a subscription that expires in `seconds`. That time is at
/// least one second away, however short the lifetime.
fn refresh_time(seconds: u32, actions: &PresenceActions) -> u64 {
    let margin = (seconds / 2).min(REFRESH_MARGIN_SECONDS);
    actions.in_seconds((seconds - margin).max(1))
}
