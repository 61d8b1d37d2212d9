//! Applies the defences against spam to a room's senders and occupants: rate limits, block lists and phrases.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rookery_extension::VirtualHosts;
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::payload::mucsub;
use rookery_stanza::{
    BareJid, Condition, Jid, PresenceType, Stanza, StanzaError, StanzaErrorType, StanzaType,
    StoredMessageId,
};

use super::guest_limit::{GuestEvent, GuestLimit};
use super::keeping::is_signal;
use super::lists::ActorAndReason;
use super::step::{RoomInputOutcome, RoomIqEffectCollector};
use super::{Room, StanzaHandlingResult};

/// An occupant may send a burst of this many seconds' worth of `muc.messages_per_second`.
const BURST_SECONDS: u64 = 10;

/// How long after a disruption local users may rejoin outside the limit for guests, in milliseconds.
const REJOIN_PERIOD_MS: u64 = 5 * 60 * 1000;

/// How many joins and presence changes of one account are free in that period. It may have several devices.
const FREE_REJOINS: u8 = 6;

/// A guest that leaves after at least this time has one free join, in milliseconds.
const MIN_STAY_MS: u64 = 60 * 1000;

/// The inputs of the defences that all rooms of a node share. By default all defences are off.
#[derive(Clone, Debug, Default)]
pub struct RoomDefences {
    /// The source of each host's `[abuse]` settings, and of the block lists.
    pub(crate) hosts: ReloadableSettings<VirtualHosts>,
    /// When this node started, or last saw the cluster's members change, in unix milliseconds. Sessions may have ended
    /// then. A room cannot remember their users instead, because it may be unloaded before they return.
    pub(crate) disrupted_at: Arc<AtomicU64>,
}

/// The rate limits of one room.
#[derive(Debug, Default)]
pub(super) struct RateLimits {
    /// For `muc.messages_per_second`: when each sender may send a full burst again, in unix milliseconds.
    senders: HashMap<BareJid, u64>,
    guests: GuestLimit,
    /// The free rejoins that each account has used since the disruption at `rejoins_since`.
    rejoins: HashMap<BareJid, u8>,
    rejoins_since: u64,
    /// The guests who have just left, each with the end of its free join. Another server's restart takes them all at once.
    departed: HashMap<BareJid, u64>,
}

impl RateLimits {
    /// Counts messages against `muc.messages_per_second`, and returns whether they may pass.
    fn admits_messages(&mut self, sender: BareJid, cost: u64, now: u64) -> bool {
        self.senders.retain(|_, next| *next > now);
        let next = self.senders.entry(sender).or_insert(now);
        let passes = *next <= now + BURST_SECONDS * 1000;
        *next += if passes { cost } else { 0 };
        passes
    }

    /// Uses one of the account's free rejoins, if it has any. At most `max_accounts` get some.
    fn take_rejoin(&mut self, account: &BareJid, disrupted_at: u64, max_accounts: usize) -> bool {
        if std::mem::replace(&mut self.rejoins_since, disrupted_at) != disrupted_at {
            self.rejoins.clear();
        }
        if self.rejoins.len() >= max_accounts {
            return false;
        }
        let used = self.rejoins.entry(account.clone()).or_default();
        *used = used.saturating_add(1);
        *used <= FREE_REJOINS
    }
}

impl Room {
    /// Refuses a listed sender's stanza, unless it is a departure or a reply. Occupants are never listed.
    pub(super) fn check_not_listed(
        &self,
        stanza: &Stanza,
        from: &Jid,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let is_action = || match stanza.kind {
            StanzaType::Presence(kind) => kind == PresenceType::Available,
            StanzaType::Message(_) => !stanza.is_error(),
            StanzaType::Iq(_) => {
                stanza.is_request() && !stanza.has("unsubscribe", mucsub::NAMESPACE)
            }
        };
        if self.access.has_lists()
            && self.occupants.of(from).is_none()
            && is_action()
            && !self.access.is_operator(from)
            && self.access.is_listed(&from.bare())
        {
            let error = StanzaError::new(Condition::Forbidden);
            return step.refuse_spam(error.with_text("your address is on a block list"));
        }
        Ok(())
    }

    /// Applies the rate limits and the phrases to a stanza that the sender has the right to send.
    pub(super) fn screen(
        &mut self,
        stanza: &Stanza,
        from: &Jid,
        event: GuestEvent,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let violation = || StanzaError::new(Condition::PolicyViolation);
        let wait = || violation().with_type(StanzaErrorType::Wait);
        let messages = match event {
            GuestEvent::Presence | GuestEvent::Request => 0,
            GuestEvent::Signal => 1,
            GuestEvent::Messages(count) => count,
        };
        let most = self.shared_config.config.get().messages_per_second;
        if let Some(cost) = (messages * 1000).checked_div(most.into())
            && messages > 0
            && !self.limits.admits_messages(from.bare(), cost, self.time)
        {
            let text = format!("more than {most} messages a second");
            return step.refuse_spam(wait().with_text(text));
        }
        let has_limit = self.access.limits().guest_burst > 0;
        if !(has_limit || self.access.has_lists()) || !self.is_screened(from) {
            return Ok(());
        }
        if self.access.forbids(stanza) {
            return step.refuse_spam(violation().with_text("the text is not allowed here"));
        }
        let is_signal = event == GuestEvent::Messages(1) && is_signal(stanza);
        let event = if is_signal { GuestEvent::Signal } else { event };
        if has_limit && !self.is_within_guest_limit(stanza, from, event) {
            let text = "the room's guests are sending too much; try again in a minute";
            return step.refuse_spam(wait().with_text(text));
        }
        Ok(())
    }

    pub(super) fn allow_return(&mut self, client: &Jid, joined_at: u64) {
        let (departed, now) = (&mut self.limits.departed, self.time);
        if self.access.limits().guest_burst > 0 && joined_at + MIN_STAY_MS <= now {
            departed.retain(|_, until| now < *until);
            if departed.len() < self.shared_config.config.get().max_occupants {
                departed.insert(client.bare(), now + REJOIN_PERIOD_MS);
            }
        }
    }

    pub(super) fn is_screened(&self, sender: &Jid) -> bool {
        self.access.is_screened(&self.requester(sender))
    }

    fn is_within_guest_limit(&mut self, stanza: &Stanza, from: &Jid, event: GuestEvent) -> bool {
        let (account, shared, now) = (from.bare(), &self.shared_config, self.time);
        let disrupted_at = shared.defences.disrupted_at.load(Ordering::Relaxed);
        let max_accounts = shared.config.get().max_occupants;
        if event == GuestEvent::Presence
            && self.created < disrupted_at
            && now < disrupted_at + REJOIN_PERIOD_MS
            && self.access.is_local(&account)
            && (self.limits).take_rejoin(&account, disrupted_at, max_accounts)
        {
            return true;
        }
        if event == GuestEvent::Presence
            && (self.limits.departed.remove(&account)).is_some_and(|until| now < until)
        {
            return true;
        }
        // A further device joins under the nickname of the first.
        let named = || self.occupants.named(stanza.to.as_ref()?.resource()?);
        let occupant = self.occupants.of(from).or_else(named);
        let clients = occupant.filter(|it| it.account == account).into_iter();
        let joins = clients.flat_map(|it| &it.clients).map(|it| it.joined_at);
        let subscription = self.access.followers.subscription(from);
        let subscribed = subscription.map(|it| StoredMessageId::from_halves(it.since, 0).time());
        let since = joins.chain(subscribed).min().unwrap_or(now);
        (self.limits.guests).admits(self.access.limits(), event, &account, since, now)
    }

    /// Takes over the current block lists, administrators and `[abuse]` settings, and applies them to the occupants
    /// and followers. Returns whether any were removed.
    pub(super) fn reload_rules(&mut self, step: &mut RoomInputOutcome) -> bool {
        let users = self.occupants.len() + self.followers();
        let before = self.occupants.iter().map(|it| {
            let affiliation = self.access.affiliation_of(&it.account);
            (it.nick().to_owned(), it.account.clone(), affiliation)
        });
        let before: Vec<_> = before.collect();
        self.access.reload_rules();
        self.access.revise_followers(self.sort_key(), step);
        let (mut after, decision) = (
            RoomInputOutcome::default(),
            ActorAndReason::without_actor(true),
        );
        let mut split = RoomIqEffectCollector {
            main: step,
            deferred: &mut after,
        };
        for (nick, account, before) in before {
            if !self.access.admits(&account) || self.access.affiliation_of(&account) != before {
                self.apply_affiliation_to_occupant(&nick, before, &decision, &mut split);
            }
        }
        step.effects.append(&mut after.effects);
        self.occupants.len() + self.followers() < users
    }

    /// Does the same outside the handling of a stanza.
    pub(crate) fn apply_current_rules(&mut self, step: &mut RoomInputOutcome) {
        if self.reload_rules(step) {
            self.end_lapsed_memberships(step);
            self.destroy_if_empty(&self.jid.to_jid(), step);
        }
    }
}

impl RoomInputOutcome {
    fn refuse_spam(&mut self, error: StanzaError) -> StanzaHandlingResult {
        self.refuses_spam = true;
        Err(Box::new(error))
    }
}
