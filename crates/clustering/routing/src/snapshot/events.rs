//! Derives the events of the log entries that a snapshot skips, by comparing the table before and after.
//!
//! A serving node gets a snapshot if it stalls for a few seconds while many users log in or move.

use rookery_stanza::BareJid;

use crate::command::RoutingEvent;
use crate::members::MemberId;
use crate::sessions::{SessionRef, SessionRoute};
use crate::table::ClusterRoutingTable;

impl ClusterRoutingTable {
    /// The events that this node must handle to get from the table `before` to this one.
    pub(super) fn events_since(&self, before: &Self) -> Vec<RoutingEvent> {
        let mut events = Vec::new();
        // A node that is still joining has no sessions or accounts.
        if let Some(own) = self.own.get() {
            before.for_each_account(|account| {
                self.account_events(before, *own, account, &mut events);
            });
            self.for_each_account(|account| {
                if before.sessions.read().read(account, |_| ()).is_none() {
                    self.account_events(before, *own, account, &mut events);
                }
            });
            for (domain, streams) in self.components.read().iter() {
                let known = before
                    .components
                    .read()
                    .get(domain)
                    .cloned()
                    .unwrap_or_default();
                if let Some(stream) = streams.last().filter(|it| !known.contains(it)) {
                    let (domain, stream) = (domain.clone(), *stream);
                    events.push(RoutingEvent::Attached { domain, stream });
                }
            }
        }
        let (former, members) = (before.members(), self.members());
        let runs = former.iter().filter_map(|(id, _)| former.run(id));
        events.extend(
            runs.filter(|run| !members.is_alive(*run))
                .map(RoutingEvent::Down),
        );
        events.push(RoutingEvent::MembersChanged);
        events
    }

    fn for_each_account(&self, mut visit: impl FnMut(&BareJid)) {
        let (partitions, domains) = self.sessions.read().freeze();
        let entries = partitions.iter().flat_map(|it| it.iter());
        for account in entries.filter_map(|(key, _)| key.account(&domains)) {
            visit(&account);
        }
    }

    fn account_events(
        &self,
        before: &Self,
        own: MemberId,
        account: &BareJid,
        events: &mut Vec<RoutingEvent>,
    ) {
        let (old, new) = (before.routes(account), self.routes(account));
        if old == new {
            return;
        }
        let own_run = self.members().run(own);
        let is_here = |route: &SessionRoute| Some(route.hosting_run()) == own_run;
        // If the oldest session has changed, the account may have been on another node in between.
        let oldest =
            |routes: &[SessionRoute]| routes.first().map(|it| (it.session_ref, it.moved_to));
        if oldest(&old) != oldest(&new)
            && (before.home(account) == Some(own) || new.iter().any(is_here))
        {
            let (account, index) = (account.clone(), self.applied());
            events.push(RoutingEvent::AccountLeftNode { account, index });
        }
        for route in &new {
            let known = old.iter().find(|it| it.session_ref == route.session_ref);
            if known.and_then(|it| it.moved_to) != route.moved_to {
                events.push(RoutingEvent::SessionMoved {
                    account: account.clone(),
                    resource: route.resource.clone(),
                    session: route.session_ref.session,
                    to: route.hosting_run(),
                });
            } else if is_here(route) {
                events.extend(bind_event(account, route, &old, &new));
            }
        }
    }
}

/// The event that lets a local session's bind proceed, unless the session already had its resource.
fn bind_event(
    account: &BareJid,
    route: &SessionRoute,
    old: &[SessionRoute],
    new: &[SessionRoute],
) -> Option<RoutingEvent> {
    let holder = |routes: &[SessionRoute]| -> Option<SessionRef> {
        Some(
            routes
                .iter()
                .find(|it| it.resource == route.resource)?
                .session_ref,
        )
    };
    let (session, by) = (holder(new)?, route.session_ref);
    let (account, resource) = (account.clone(), route.resource.clone());
    if holder(old) == Some(by) {
        None
    } else if session == by {
        Some(RoutingEvent::Promoted {
            account,
            resource,
            session,
        })
    } else {
        Some(RoutingEvent::Displaced {
            account,
            resource,
            session,
            by,
        })
    }
}
