//! The facts about an account that all its parts may read, and the checks that need only those.

use rookery_delivery::SessionId;
use rookery_extension::{AccountView, FeatureStateMap, FilterVerdict, RosterView};
use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::{BareJid, Jid, Stanza, ns};
use rookery_storage::{AccountAccess, WriteFencingToken};

use super::sessions::AccountSessions;
use super::{AccountExistence, AccountInputContext};

/// An account without its sessions and its parts.
#[derive(Clone, Copy)]
pub(super) struct Profile<'a> {
    pub(super) jid: &'a BareJid,
    pub(super) existence: AccountExistence,
    pub(super) access: &'a AccountAccess,
    pub(super) feature_state: &'a FeatureStateMap,
    pub(super) epoch: u64,
}

impl<'a> Profile<'a> {
    /// The account, as features see it.
    #[inline]
    pub(super) fn view(
        self,
        roster: &'a dyn RosterView,
        sessions: &'a AccountSessions,
        cx: &AccountInputContext<'_>,
    ) -> AccountView<'a> {
        AccountView {
            jid: self.jid,
            fence: WriteFencingToken::at(self.epoch),
            access: self.access,
            feature_state: self.feature_state,
            roster,
            sessions,
            available: sessions.available().next().is_some(),
            now: cx.now,
        }
    }

    /// Whether the account has a message archive.
    pub(super) fn is_archived(self, cx: &AccountInputContext<'_>) -> bool {
        let host = cx.env.hosts.get(self.jid.domain());
        self.existence == AccountExistence::Stored && host.is_some_and(|host| host.archive)
    }
}

/// Whether a stanza that was received earlier may still be delivered. Its sender may have been blocked since
/// (XEP-0191 §3.3).
pub(super) fn still_passes_filters(
    stanza: &Stanza,
    account: AccountView<'_>,
    cx: &AccountInputContext<'_>,
) -> bool {
    cx.env.features.inbound(&mut stanza.clone(), account) == FilterVerdict::Pass
}

/// The sessions that must not get this stanza to the bare JID, because a filter of their own blocks it.
pub(super) fn hidden_from(
    stanza: &Stanza,
    sessions: &AccountSessions,
    account: AccountView<'_>,
    cx: &AccountInputContext<'_>,
) -> Vec<SessionId> {
    let features = &cx.env.features;
    if !features.filters_per_session(stanza, account) {
        return Vec::new();
    }
    let hidden = sessions
        .iter()
        .filter(|session| !features.allows_delivery(stanza, Some(session.view()), account));
    hidden.map(|session| session.key.id).collect()
}

/// Adds this server's delay stamp for `received`, in unix milliseconds, unless the message has one.
pub(super) fn add_delay_stamp(account: &BareJid, message: &mut Stanza, received: u64) {
    let is_ours = |delay: &DelayedDelivery| {
        let from = delay.from.as_ref();
        from.is_some_and(|from| from.as_str() == account.domain())
    };
    let is_noted = message.has(DelayedDelivery::NAME, ns::DELAY)
        && message.children().is_ok_and(|all| {
            all.iter()
                .filter_map(DelayedDelivery::parse)
                .any(|it| is_ours(&it))
        });
    if !is_noted {
        message.append(delay(account, received).to_element());
    }
}

/// This server's delay stamp for `received`, in unix milliseconds.
pub(super) fn delay(account: &BareJid, received: u64) -> DelayedDelivery {
    let received = i64::try_from(received).unwrap_or(i64::MAX);
    match Jid::from_parts(None, account.domain(), None) {
        Ok(host) => DelayedDelivery::new(host, received),
        Err(_) => DelayedDelivery {
            from: None,
            stamp: received,
            reason: None,
        },
    }
}
