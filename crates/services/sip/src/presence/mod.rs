//! The presence subscriptions between XMPP users and the users of one SIP domain (RFC 8048, RFC 6665). No I/O.
//!
//! * `subscription`: an XMPP user watches a SIP user. The gateway sends SUBSCRIBE and receives NOTIFY.
//! * `watchers`: a SIP user watches an XMPP user. The gateway receives SUBSCRIBE and sends NOTIFY.
//!
//! The XMPP roster decides who may see whom. The gateway stores only what it needs to continue on another node.

mod dialog;
mod subscription;
mod table;
#[cfg(test)]
mod tests;
mod watchers;

use rookery_cpim::{PIDF, UriScheme, jid_to_uri};
use rookery_stanza::{BareJid, Condition, PresenceType, Stanza, StanzaError, StanzaType};
use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};

use crate::message::{SipHeaders, SipMethod, SipRequest, SipResponse};
use crate::status;
use subscription::SipContactSubscription;
use table::SubscriptionTable;
use watchers::SipWatcherSubscriptions;

/// The `kind` of the store records that hold a SIP domain's presence subscriptions.
pub(crate) const RECORD_KIND: &str = "sip.subscription";

/// How long a subscription waits for the result of a SIP request, in milliseconds. The transport
/// normally reports its own timeout earlier, so this is a fallback for results that were dropped
/// under overload.
const OUTCOME_TIMEOUT_MS: u64 = 45_000;

/// The two users of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SipAndXmppUserPair {
    pub(crate) sip: BareJid,
    pub(crate) xmpp: BareJid,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct SipSubscriptionLimits {
    /// Maximum subscriptions in each direction.
    pub(crate) subscriptions: usize,
    pub(crate) subscriptions_per_user: usize,
    /// The lifetime of a SIP subscription between refreshes.
    pub(crate) seconds: u32,
}

/// The store writes, stanzas and SIP requests that result from one stanza, SIP message or timer
/// tick. The writes must be durable before anything is sent.
#[derive(Debug, Default)]
pub(crate) struct PresenceActions {
    /// The time of the event being handled, in milliseconds since the Unix epoch.
    now: u64,
    pub(crate) writes: Vec<AccountRecordWrite>,
    pub(crate) stanzas: Vec<Stanza>,
    pub(crate) requests: Vec<(SipAndXmppUserPair, SipRequest)>,
    /// Subscriptions for which the caller must find out whether the XMPP user has a session.
    pub(crate) session_checks: Vec<SipAndXmppUserPair>,
    /// Whether a subscription was refused because a subscription limit was reached.
    pub(crate) is_over_limit: bool,
}

/// All presence subscriptions of one SIP domain.
#[derive(Debug)]
pub(crate) struct SipPresenceSubscriptions {
    limits: SipSubscriptionLimits,
    subscriptions: SubscriptionTable<SipContactSubscription>,
    watchers: SubscriptionTable<SipWatcherSubscriptions>,
}

// === impl SipAndXmppUserPair ===

impl SipAndXmppUserPair {
    /// Builds presence from the SIP user to the XMPP user.
    fn presence(&self, kind: PresenceType) -> Stanza {
        Stanza::presence(kind)
            .with_from(self.sip.to_jid())
            .with_to(self.xmpp.to_jid())
    }
}

// === impl PresenceActions ===

impl PresenceActions {
    pub(crate) fn at(now: u64) -> Self {
        Self {
            now,
            ..Self::default()
        }
    }

    /// The time `seconds` from now, in milliseconds since the Unix epoch.
    fn in_seconds(&self, seconds: u32) -> u64 {
        self.now + u64::from(seconds) * 1000
    }
}

// === impl SipPresenceSubscriptions ===

impl SipPresenceSubscriptions {
    /// Rebuilds the subscriptions from their stored records. The following timer ticks refresh
    /// them.
    ///
    /// # Errors
    /// A record is damaged, or a newer version wrote it.
    pub(crate) fn restore(
        limits: SipSubscriptionLimits,
        records: &[AccountRecord],
    ) -> Result<Self, StoreError> {
        Ok(Self {
            limits,
            subscriptions: SubscriptionTable::restore(records)?,
            watchers: SubscriptionTable::restore(records)?,
        })
    }

    /// Returns the number of subscriptions that SIP users hold, and the number that XMPP users
    /// hold.
    pub(crate) fn counts(&self) -> [usize; 2] {
        [self.watchers.len(), self.subscriptions.len()]
    }

    pub(crate) fn tick(&mut self, actions: &mut PresenceActions) {
        self.subscriptions.tick(actions);
        self.watchers.tick(actions);
    }

    /// Handles presence from an XMPP user to a SIP user.
    pub(crate) fn handle_stanza(&mut self, stanza: &Stanza, actions: &mut PresenceActions) {
        let (StanzaType::Presence(kind), Some(from), Some(to)) =
            (stanza.kind, &stanza.from, &stanza.to)
        else {
            return;
        };
        let users = SipAndXmppUserPair {
            sip: to.bare(),
            xmpp: from.bare(),
        };
        match kind {
            PresenceType::Subscribe | PresenceType::Probe => {
                if let Err(error) = self.admit_subscription(&users, actions) {
                    actions.stanzas.extend(stanza.error_reply(&error));
                }
                let seconds = self.limits.seconds;
                self.subscriptions.update(&users, actions, |it, actions| {
                    it.request_presence(&users, stanza, seconds, actions);
                });
            }
            PresenceType::Unsubscribe => {
                self.subscriptions.update(&users, actions, |it, actions| {
                    it.unsubscribe(&users, actions);
                });
            }
            _ => {
                self.watchers.update(&users, actions, |it, actions| {
                    it.handle_stanza(&users, stanza, actions);
                });
            }
        }
    }

    /// Adds an XMPP user's subscription, unless it exists.
    fn admit_subscription(
        &mut self,
        users: &SipAndXmppUserPair,
        actions: &mut PresenceActions,
    ) -> Result<(), StanzaError> {
        for user in [&users.sip, &users.xmpp] {
            jid_to_uri(user.as_jid(), UriScheme::Sip).map_err(status::unmappable_stanza)?;
        }
        if self.subscriptions.admit(users, self.limits) {
            return Ok(());
        }
        actions.is_over_limit = true;
        Err(StanzaError::new(Condition::ResourceConstraint)
            .with_text("too many presence subscriptions to SIP users"))
    }

    /// Finds the users that a SUBSCRIBE or NOTIFY is about: those of its dialog, or else those that it names.
    ///
    /// The two differ if a proxy has retargeted the first request, for example from a number to an account.
    pub(crate) fn find_users(
        &self,
        from: &BareJid,
        to: Option<&BareJid>,
        request: &SipRequest,
    ) -> Option<SipAndXmppUserPair> {
        let of_dialog = request.tag("To").and_then(|_| {
            if request.method() == SipMethod::Notify {
                self.subscriptions.find_dialog(to?, from, request)
            } else {
                self.watchers.find_dialog(from, to.unwrap_or(from), request)
            }
        });
        of_dialog.or_else(|| {
            Some(SipAndXmppUserPair {
                sip: from.clone(),
                xmpp: to?.clone(),
            })
        })
    }

    /// Handles a SUBSCRIBE or NOTIFY from a SIP user.
    pub(crate) fn handle_request(
        &mut self,
        users: &SipAndXmppUserPair,
        request: &SipRequest,
        actions: &mut PresenceActions,
    ) -> SipResponse {
        if !request.header("Event").is_some_and(|it| it.is("presence")) {
            return SipResponse::new(489).with("Allow-Events", "presence");
        }
        let response = if request.method() == SipMethod::Notify {
            let notify = |it: &mut SipContactSubscription, actions: &mut _| {
                it.handle_notify(users, request, actions)
            };
            let response = self.subscriptions.update(users, actions, notify).flatten();
            // The final NOTIFY (`terminated`) arrives after the gateway has removed the
            // subscription. Accept it anyway.
            let is_last = request
                .header("Subscription-State")
                .is_some_and(|it| it.is("terminated"));
            response.or_else(|| is_last.then(|| SipResponse::new(200)))
        } else {
            self.handle_subscribe(users, request, actions)
        };
        response.unwrap_or_else(|| SipResponse::new(481))
    }

    /// Handles a SIP user's SUBSCRIBE. Returns `None` if the request belongs to an unknown dialog.
    fn handle_subscribe(
        &mut self,
        users: &SipAndXmppUserPair,
        request: &SipRequest,
        actions: &mut PresenceActions,
    ) -> Option<SipResponse> {
        let accepted = request.list("Accept");
        let is_pidf = |it: &&str| {
            [PIDF, "application/*", "*/*"]
                .iter()
                .any(|pidf| rookery_cpim::HeaderValue::parse(it).is(pidf))
        };
        if !accepted.is_empty() && !accepted.iter().any(is_pidf) {
            return Some(SipResponse::new(406).with("Accept", PIDF));
        }
        let is_new = request.tag("To").is_none();
        if is_new && !self.watchers.admit(users, self.limits) {
            actions.is_over_limit = true;
            return Some(
                SipResponse::because(480, "Too Many Subscriptions").with("Retry-After", 600),
            );
        }
        let seconds = self.limits.seconds;
        let subscribe = |it: &mut SipWatcherSubscriptions, actions: &mut _| {
            it.handle_subscribe(users, request, seconds, actions)
        };
        let response = self.watchers.update(users, actions, subscribe).flatten()?;
        if is_new {
            // A new SUBSCRIBE suggests that the SIP user has just come online. If the XMPP user's
            // own subscription to them has failed, retry it soon.
            self.subscriptions
                .update(users, actions, |it, actions| it.retry_soon(actions));
        } else if request.number("Expires") == Some(0)
            && response.is_success()
            && !self
                .subscriptions
                .get(users)
                .is_some_and(SipContactSubscription::shows_online)
        {
            // The SIP user has unsubscribed, so show them as unavailable to the XMPP user (RFC 8048
            // §5.3.3), unless the XMPP user's own subscription shows them as online.
            actions
                .stanzas
                .push(users.presence(PresenceType::Unavailable));
        }
        Some(response)
    }

    /// Handles the final response to one of the gateway's requests.
    pub(crate) fn handle_response(
        &mut self,
        users: &SipAndXmppUserPair,
        request: &SipRequest,
        response: &SipResponse,
        actions: &mut PresenceActions,
    ) {
        if request.method() == SipMethod::Notify {
            self.watchers.update(users, actions, |it, actions| {
                it.handle_response(request, response, actions);
            });
        } else {
            self.subscriptions.update(users, actions, |it, actions| {
                it.handle_response(users, request, response, actions);
            });
        }
    }

    /// Handles the result of checking whether an XMPP user who subscribes to a SIP user is still logged in.
    pub(crate) fn handle_session_check(
        &mut self,
        users: &SipAndXmppUserPair,
        has_session: bool,
        actions: &mut PresenceActions,
    ) {
        let seconds = self.limits.seconds;
        self.subscriptions.update(users, actions, |it, actions| {
            it.handle_session_check(users, has_session, seconds, actions);
        });
    }
}
