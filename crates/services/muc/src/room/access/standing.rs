//! The part of a user's standing that comes from outside the room: `admin.accounts`, `[abuse]` and the block lists.

use std::sync::Arc;

use rookery_abuse::{AbusePolicy, ListScope, RoomRules};
use rookery_extension::VirtualHosts;
use rookery_stanza::{BareJid, Stanza};

use super::{Access, Requester};
use crate::affiliation::{Affiliation, Role};
use crate::room::SharedRoomConfig;

/// A snapshot of the server's rules for one room. The room replaces it between two inputs.
#[derive(Debug)]
pub(super) struct ServerRules {
    hosts: Arc<VirtualHosts>,
    #[expect(clippy::rc_buffer, reason = "a snapshot, compared by address")]
    administrators: Arc<Vec<BareJid>>,
    lists_version: u64,
    policy: Arc<AbusePolicy>,
}

impl ServerRules {
    pub(super) fn current(service: &str, shared: &SharedRoomConfig) -> Self {
        let hosts = shared.defences.hosts.snapshot();
        Self {
            administrators: shared.administrators.snapshot(),
            lists_version: hosts.spam_lists().version(),
            policy: Arc::clone(hosts.abuse_policy(service)),
            hosts,
        }
    }

    fn is_current(&self, shared: &SharedRoomConfig) -> bool {
        Arc::ptr_eq(&self.hosts, &shared.defences.hosts.get())
            && Arc::ptr_eq(&self.administrators, &shared.administrators.get())
            && self.lists_version == self.hosts.spam_lists().version()
    }
}

impl Access {
    pub(crate) fn has_current_rules(&self) -> bool {
        self.rules.is_current(&self.shared)
    }

    pub(in crate::room) fn reload_rules(&mut self) {
        self.rules = ServerRules::current(&self.service, &self.shared);
    }

    /// The `[abuse.rooms]` of the room's host.
    pub(in crate::room) fn limits(&self) -> &RoomRules {
        &self.rules.policy.rooms
    }

    /// Whether the account is in `admin.accounts`, and this room service is directly below its host.
    pub(in crate::room) fn is_administrator(&self, account: &BareJid) -> bool {
        let host = self.service.split_once('.').map(|(_, parent)| parent);
        host == Some(account.domain()) && self.rules.administrators.contains(account)
    }

    /// Whether the account has an owner's rights as an administrator, whatever the room has stored about it.
    pub(super) fn owns_by_office(&self, account: &BareJid) -> bool {
        self.limits().admins_own_rooms && self.is_administrator(account)
    }

    /// The affiliation from which an account's rights follow.
    pub(in crate::room) fn affiliation_of(&self, account: &BareJid) -> Affiliation {
        if self.owns_by_office(account) {
            return Affiliation::Owner;
        }
        self.affiliations.of(account)
    }

    /// Whether nobody has granted the account an affiliation. A spammer gains nothing by registering.
    fn is_guest(&self, account: &BareJid) -> bool {
        self.affiliation_of(account) < Affiliation::Member
            || (self.affiliations.is_self_made(account) && !self.owns_by_office(account))
    }

    /// Whether a block list keeps the account out of this room.
    pub(in crate::room) fn is_listed(&self, account: &BareJid) -> bool {
        let blocks = |scope| {
            self.rules
                .hosts
                .spam_lists()
                .blocks(account.as_jid(), scope)
        };
        self.has_lists()
            && (blocks(ListScope::Everything)
                || (self.is_guest(account) && blocks(ListScope::Rooms)))
    }

    /// Whether there are any block lists or forbidden phrases.
    pub(in crate::room) fn has_lists(&self) -> bool {
        self.rules.lists_version > 0
    }

    pub(in crate::room) fn forbids(&self, stanza: &Stanza) -> bool {
        self.has_lists() && self.rules.hosts.spam_lists().forbids(stanza)
    }

    /// Whether the limit and the phrases for guests apply to the user.
    pub(in crate::room) fn is_screened(&self, user: &Requester) -> bool {
        !user.is_operator
            && user.role != Role::Moderator
            && self.is_guest(&user.account)
            && !self.rules.policy.exempts(user.account.as_jid())
    }

    pub(in crate::room) fn is_local(&self, account: &BareJid) -> bool {
        self.rules.hosts.get(account.domain()).is_some()
    }

    /// How many rooms the account may have created; `None` if it has no limit.
    pub(crate) fn room_limit(&self, account: &BareJid) -> Option<u32> {
        let is_exempt =
            || self.is_administrator(account) || self.rules.policy.exempts(account.as_jid());
        Some(self.limits().per_account).filter(|limit| *limit > 0 && !is_exempt())
    }
}
