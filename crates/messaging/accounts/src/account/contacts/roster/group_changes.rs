//! Applies a change of the shared groups: access at once, and the roster pushes in portions.

use rookery_extension::RosterView as _;
use rookery_stanza::BareJid;

use super::group_contacts::SharedRoster;
use super::{has_from, item};
use crate::account::contacts::ContactHandler;
use crate::account::effect::{AccountEffect, AccountEffects};
use crate::account::{AccountInputContext, SharedAccountContext};

/// Maximum roster pushes for one [`crate::AccountInput::GroupsChanged`].
const PUSHES_PER_PORTION: usize = 200;
/// A detached session gets no pushes of a larger change, because they would fill its queue.
const MAX_DETACHED_PUSHES: usize = 1000;
/// A session's version of the groups while it gets the pushes of a change.
const UPDATING: u64 = 1;
/// A session's version of the groups after it has missed pushes. Its client gets the whole roster at its next login.
const OUTDATED: u64 = 2;

impl ContactHandler<'_> {
    fn current_groups(&self, env: &SharedAccountContext) -> SharedRoster {
        SharedRoster::new(
            self.jid,
            env.groups
                .get(self.jid.domain())
                .and_then(|it| it.of(self.jid)),
        )
    }

    /// Takes over the current groups if no client can notice that. Returns false if the account needs a
    /// [`crate::AccountInput::GroupsChanged`].
    pub(in crate::account) fn try_refresh_groups(&mut self, env: &SharedAccountContext) -> bool {
        let current = self.current_groups(env);
        let is_unnoticed = self.sessions.is_empty()
            || current.version() == self.state.roster.shared.version()
                && self.state.roster.unpushed.is_empty();
        if is_unnoticed {
            (self.state.roster.shared, self.state.roster.unpushed) = (current, Vec::new());
        }
        is_unnoticed
    }

    /// Takes over the current groups, and sends the next portion of roster pushes.
    pub(in crate::account) fn groups_changed(
        &mut self,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let current = self.current_groups(cx.env);
        let before = std::mem::replace(&mut self.state.roster.shared, current);
        let changed = self.changed_members(&before);
        self.queue_pushes(&before, &changed);
        self.push_portion(cx, out);
        let roster = &self.state.roster;
        let flipped = changed.into_iter().filter(|it| {
            before.is_subscriber(it.as_str()) != roster.shared.is_subscriber(it.as_str())
                && !has_from(roster.stored_subscription(it.as_jid()))
        });
        let Some(contacts) = before.contacts().or(roster.shared.contacts()) else {
            return;
        };
        for member in self.sharing(contacts.online_among(flipped).into_iter(), cx) {
            if roster.is_subscriber(&member) {
                self.greet_subscriber(&member, cx, out);
            } else {
                self.hide_presence(&member, out);
            }
        }
    }

    /// The members whose relation to the account may have been different with the groups `before`, in order.
    fn changed_members(&self, before: &SharedRoster) -> Vec<BareJid> {
        let current = &self.state.roster.shared;
        let mut changed = before.differences(current);
        let [old, new] = [before, current].map(SharedRoster::seen_by_unlisted);
        if let Some(unlisted) = old.or(new)
            && old.map(|it| &it.everyone) != new.map(|it| &it.everyone)
        {
            // An unlisted member matters only if it gets presence or is in the roster.
            let contacts = self.state.roster.merged_items().map(|it| it.jid);
            changed.extend(unlisted.online_accounts().into_iter().chain(contacts));
            changed.sort();
            changed.dedup();
        }
        changed
    }

    fn queue_pushes(&mut self, before: &SharedRoster, changed: &[BareJid]) {
        let roster = &mut self.state.roster;
        let expected = if roster.unpushed.is_empty() {
            before.version()
        } else {
            UPDATING
        };
        let is_visible = |jid: &&BareJid| {
            before.merge(jid, roster.listed(jid)) != roster.shared.merge(jid, roster.listed(jid))
        };
        let visible: Vec<_> = changed.iter().filter(is_visible).cloned().collect();
        if !visible.is_empty() {
            roster.unpushed.extend(visible);
            roster.unpushed.sort();
            roster.unpushed.dedup();
        }
        for session in self.sessions.iter_mut() {
            let is_in_step = [expected, before.version()].contains(&session.groups_version);
            let is_skipped = session.detached && roster.unpushed.len() > MAX_DETACHED_PUSHES;
            session.groups_version = if is_in_step && !is_skipped {
                UPDATING
            } else {
                OUTDATED
            };
        }
    }

    fn push_portion(&mut self, cx: &AccountInputContext<'_>, out: &mut AccountEffects) {
        let count = self.state.roster.unpushed.len();
        let portion = self
            .state
            .roster
            .unpushed
            .split_off(count.saturating_sub(PUSHES_PER_PORTION));
        let version = self.state.roster.version();
        for (index, jid) in portion.iter().enumerate() {
            // Only the last push has the new version, so a client that misses it gets the whole roster.
            if index + 1 == count {
                self.finish_pushes();
            }
            let merged = self
                .state
                .roster
                .shared
                .merge(jid, self.state.roster.listed(jid));
            self.push_element(
                &item::to_push(jid, merged.as_ref()),
                version,
                count <= MAX_DETACHED_PUSHES,
                out,
            );
        }
        if count == 0 {
            self.finish_pushes();
        }
        // A new contact's presence may have come before the push, and clients ignore the presence of strangers.
        let Some(contacts) = self.state.roster.shared.contacts() else {
            return;
        };
        let listed = portion
            .into_iter()
            .filter(|it| super::has_to(self.state.roster.subscription(it.as_jid())));
        let to: Vec<_> = self
            .sharing(contacts.online_among(listed).into_iter(), cx)
            .collect();
        for (session, _) in self.sessions.available().filter(|_| !to.is_empty()) {
            out.push(AccountEffect::Probe {
                from: session.key.jid.clone(),
                to: to.clone(),
            });
        }
    }

    fn finish_pushes(&mut self) {
        for session in self
            .sessions
            .iter_mut()
            .filter(|it| it.groups_version == UPDATING)
        {
            session.groups_version = self.state.roster.shared.version();
        }
    }
}
