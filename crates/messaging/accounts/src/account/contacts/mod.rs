//! The roster with its presence: `roster` (RFC 6121 §2), `subscription` (§3), and presence (§4) in the other files.

mod blocking;
mod directed;
mod presence;
mod probe;
pub(super) mod roster;
mod subscription;
mod unavailable;

use rookery_extension::{AccountView, FeatureAction};
use rookery_stanza::{BareJid, Jid};
use rookery_storage::{RosterUpdate, StoredAccountState};

use super::effect::AccountEffects;
use super::iq::ServerIqIds;
use super::profile::Profile;
use super::registration::AccountSessionRecord;
use super::sessions::AccountSessions;
use super::{AccountInputContext, DeduplicationIdGenerator};
pub(crate) use directed::DIRECTED;
use directed::DirectedPresence;
use roster::AccountRoster;
pub use subscription::removal_notice;
pub(super) use subscription::{removed_contact, removed_contacts};

/// An account's roster, and the state of its presence that belongs to no session.
#[derive(Debug, Default)]
pub(super) struct Contacts {
    roster: AccountRoster,
    directed: DirectedPresence,
    /// When the last resource became unavailable, in unix milliseconds.
    last_unavailable: Option<u64>,
}

/// The contacts together with what they need from the rest of the account.
pub(super) struct ContactHandler<'a> {
    state: &'a mut Contacts,
    jid: &'a BareJid,
    profile: Profile<'a>,
    sessions: &'a mut AccountSessions,
    ingress: &'a mut DeduplicationIdGenerator,
    iq_ids: &'a mut ServerIqIds,
    orders: Vec<FeatureOrders>,
}

/// Actions of features, with the session that has caused them.
type FeatureOrders = (Vec<FeatureAction>, Option<Jid>);

impl Contacts {
    pub(super) fn with<'a>(
        &'a mut self,
        profile: Profile<'a>,
        sessions: &'a mut AccountSessions,
        ingress: &'a mut DeduplicationIdGenerator,
        iq_ids: &'a mut ServerIqIds,
    ) -> ContactHandler<'a> {
        ContactHandler {
            state: self,
            jid: profile.jid,
            profile,
            sessions,
            ingress,
            iq_ids,
            orders: Vec::new(),
        }
    }

    pub(super) fn roster(&self) -> &AccountRoster {
        &self.roster
    }

    pub(super) fn load(&mut self, account: &BareJid, stored: StoredAccountState) {
        self.directed = DirectedPresence::read(account, &stored.data);
        self.roster.load(stored.roster);
    }

    pub(super) fn write(&self, record: &mut AccountSessionRecord) {
        record.last_unavailable = self.last_unavailable;
    }

    pub(super) fn restore(&mut self, record: &AccountSessionRecord) {
        self.last_unavailable = self.last_unavailable.max(record.last_unavailable);
    }
}

impl ContactHandler<'_> {
    /// The actions that features have requested meanwhile. The account must run them.
    pub(super) fn into_orders(self) -> Vec<FeatureOrders> {
        self.orders
    }

    /// Applies an update that the store has made durable.
    pub(super) fn roster_stored(
        &mut self,
        update: RosterUpdate,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        self.push_to_components(&update, cx, out);
        self.release_held(&update, out);
        self.state.roster.apply(update);
    }

    fn view(&self, cx: &AccountInputContext<'_>) -> AccountView<'_> {
        self.profile.view(&self.state.roster, self.sessions, cx)
    }

    fn is_own(&self, jid: &Jid) -> bool {
        jid.bare_str() == self.jid.as_str()
    }

    /// Whether `jid` may see the account's presence: a subscriber, or the account itself.
    fn may_see(&self, jid: &Jid) -> bool {
        self.is_own(jid) || self.state.roster.is_subscriber(jid)
    }
}
