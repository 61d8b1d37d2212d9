//! Applies a batch of session, room and component changes to the routing table.

use std::sync::Arc;

use rookery_delivery::SessionId;
use rookery_stanza::BareJid;

use crate::claims::RoomNodeAssignment;
use crate::command::{
    BindConflictAction, RouteChange, RouteChangeOutcome, RoutedSessionKey, RoutingEvent,
};
use crate::members::{ClusterMembers, NodeProcessId};
use crate::sessions::{AccountSessionRoutes, MAX_SESSIONS_OF_ACCOUNT, SessionRef, SessionRoute};
use crate::table::ClusterRoutingTable;

/// Applies a batch of changes, proposed by one node process, to the routing table.
pub(crate) struct RouteBatchApplier<'a> {
    table: &'a ClusterRoutingTable,
    members: &'a ClusterMembers,
    index: u64,
    by: NodeProcessId,
    events: &'a mut Vec<RoutingEvent>,
}

// === impl RouteBatchApplier ===

impl<'a> RouteBatchApplier<'a> {
    /// Starts applying the batch that the node process `by` proposed in the Raft log entry at `index`.
    pub(crate) fn new(
        table: &'a ClusterRoutingTable,
        members: &'a ClusterMembers,
        index: u64,
        by: NodeProcessId,
        events: &'a mut Vec<RoutingEvent>,
    ) -> Self {
        Self {
            table,
            members,
            index,
            by,
            events,
        }
    }

    /// Applies the next change.
    pub(crate) fn change(&mut self, change: RouteChange) -> RouteChangeOutcome {
        match change {
            RouteChange::Bind(named, conflict) => self.bind(&named, conflict),
            RouteChange::Unbind(named) => self.unbind(named),
            RouteChange::Presence(named, priority) => {
                self.update_route(&named, |route| route.priority = priority)
            }
            RouteChange::MoveSession(named, destination)
                if self.members.accepts_sessions(destination) =>
            {
                self.move_session(named, destination)
            }
            RouteChange::MoveSession(..) => RouteChangeOutcome::Unknown,
            RouteChange::ClaimRoom { room } => self.claim(&room),
            RouteChange::SetStandby { room, standby } => self.set_standby(&room, standby),
            RouteChange::ReleaseRoom { room, epoch, to } => self.release(room, epoch, to),
            RouteChange::Attach { domain, stream } => self.attach(domain, stream),
            RouteChange::Detach { domain, stream } => self.detach(&domain, stream),
        }
    }

    fn bind(
        &mut self,
        named: &RoutedSessionKey,
        conflict: BindConflictAction,
    ) -> RouteChangeOutcome {
        let place = self.session_ref(named.session);
        let (outcome, events) = self.routes(&named.account, |routes| {
            bind(routes, named, place, conflict)
        });
        self.events.extend(events);
        outcome
    }

    /// Removes a session. If another session waits for its resource, that one gets the resource.
    fn unbind(&mut self, named: RoutedSessionKey) -> RouteChangeOutcome {
        let found = self.route_matcher(&named);
        let promoted = self.routes(&named.account, |routes| {
            let at = routes.iter().position(found)?;
            let had = routes
                .iter()
                .position(|route| route.resource == named.resource)
                == Some(at);
            routes.remove(at);
            let next = routes.iter().find(|route| route.resource == named.resource);
            Some(next.filter(|_| had).map(|route| route.session_ref))
        });
        let Some(promoted) = promoted else {
            return RouteChangeOutcome::Unknown;
        };
        if let Some(session) = promoted {
            self.events.push(RoutingEvent::Promoted {
                account: named.account,
                resource: named.resource,
                session,
            });
        }
        RouteChangeOutcome::Done
    }

    fn move_session(
        &mut self,
        named: RoutedSessionKey,
        destination: NodeProcessId,
    ) -> RouteChangeOutcome {
        let (by, mut is_new) = (self.by, false);
        let outcome = self.update_route(&named, |route| {
            is_new = route.hosting_run() == by
                && route.moved_to.replace(destination) != Some(destination);
        });
        if !is_new {
            // This is a retry of a move that was already applied, so emit no second event.
            return outcome;
        }
        let routes = self.table.routes(&named.account);
        let mut same = routes.iter().filter(|it| it.resource == named.resource);
        let (owner, waiting) = (same.next(), same.next());
        let RoutedSessionKey {
            account,
            resource,
            session,
        } = named;
        self.events.push(RoutingEvent::SessionMoved {
            account: account.clone(),
            resource: resource.clone(),
            session,
            to: destination,
        });
        // If a new session is waiting for this resource, repeat the request to close the moved
        // session. The first request may have gone to the node that it has just left.
        if let (Some(owner), Some(by)) = (owner, waiting) {
            self.events.push(RoutingEvent::Displaced {
                account,
                resource,
                session: owner.session_ref,
                by: by.session_ref,
            });
        }
        outcome
    }

    fn update_route(
        &mut self,
        named: &RoutedSessionKey,
        alter: impl FnOnce(&mut SessionRoute),
    ) -> RouteChangeOutcome {
        let found = self.route_matcher(named);
        self.routes(&named.account, |routes| {
            let found = routes.iter_mut().find(|route| found(route));
            found.map_or(RouteChangeOutcome::Unknown, |route| {
                alter(route);
                RouteChangeOutcome::Done
            })
        })
    }

    /// Changes an account's session entries, and emits an event if the account moves to another
    /// node as a result.
    ///
    /// An account is handled by the node of its oldest session.
    fn routes<T>(
        &mut self,
        account: &BareJid,
        change: impl FnOnce(&mut AccountSessionRoutes) -> T,
    ) -> T {
        let (table, members) = (self.table, self.members);
        let mut concerned = false;
        let answer = table.sessions.read().change(account, members, |routes| {
            let before = routes.first().map(SessionRoute::hosting_run);
            let answer = change(routes);
            concerned = self
                .table
                .home_move_affects_this_node(account, before, routes, members);
            answer
        });
        if concerned {
            self.events.push(RoutingEvent::AccountLeftNode {
                account: account.clone(),
                index: self.index,
            });
        }
        answer
    }

    fn claim(&self, room: &BareJid) -> RouteChangeOutcome {
        let rooms = self.table.rooms.read();
        match rooms.get(room, self.members) {
            Some(RoomNodeAssignment { owner, epoch, .. }) if owner == self.by => {
                RouteChangeOutcome::Claimed { epoch }
            }
            Some(RoomNodeAssignment { owner, epoch, .. }) => {
                RouteChangeOutcome::Elsewhere { owner, epoch }
            }
            None => {
                let epoch = self.index;
                let (owner, standby) = (self.by, None);
                rooms.put(
                    room,
                    RoomNodeAssignment {
                        owner,
                        standby,
                        epoch,
                    },
                );
                RouteChangeOutcome::Claimed { epoch }
            }
        }
    }

    fn set_standby(&self, room: &BareJid, standby: Option<NodeProcessId>) -> RouteChangeOutcome {
        let rooms = self.table.rooms.read();
        match rooms.get(room, self.members) {
            Some(found) if found.owner == self.by => {
                rooms.put(room, RoomNodeAssignment { standby, ..found });
                RouteChangeOutcome::Done
            }
            _ => RouteChangeOutcome::Unknown,
        }
    }

    fn release(
        &mut self,
        room: BareJid,
        epoch: u64,
        to: Option<NodeProcessId>,
    ) -> RouteChangeOutcome {
        let rooms = self.table.rooms.read();
        let found = rooms.get(&room, self.members);
        if found.is_none_or(|found| (found.owner, found.epoch) != (self.by, epoch)) {
            return RouteChangeOutcome::Unknown;
        }
        match to.filter(|run| self.members.is_alive(*run)) {
            Some(owner) => {
                let epoch = self.index;
                let standby = None;
                rooms.put(
                    &room,
                    RoomNodeAssignment {
                        owner,
                        standby,
                        epoch,
                    },
                );
                self.events
                    .push(RoutingEvent::RoomTransferred { room, owner, epoch });
            }
            None => rooms.remove(&room),
        }
        RouteChangeOutcome::Done
    }

    fn attach(&mut self, domain: Box<str>, stream: SessionId) -> RouteChangeOutcome {
        let place = self.session_ref(stream);
        let mut components = self.table.components.write();
        let streams = Arc::make_mut(&mut components);
        let streams = streams.entry(domain.clone()).or_default();
        streams.retain(|stream| self.members.is_alive(stream.run) && *stream != place);
        streams.push(place);
        let stream = place;
        self.events.push(RoutingEvent::Attached { domain, stream });
        RouteChangeOutcome::Done
    }

    fn detach(&self, domain: &str, stream: SessionId) -> RouteChangeOutcome {
        let place = self.session_ref(stream);
        let mut components = self.table.components.write();
        let components = Arc::make_mut(&mut components);
        let Some(streams) = components.get_mut(domain) else {
            return RouteChangeOutcome::Unknown;
        };
        let before = streams.len();
        streams.retain(|stream| *stream != place);
        let found = streams.len() < before;
        if streams.is_empty() {
            components.remove(domain);
        }
        if found {
            RouteChangeOutcome::Done
        } else {
            RouteChangeOutcome::Unknown
        }
    }

    fn session_ref(&self, session: SessionId) -> SessionRef {
        let run = self.by;
        SessionRef { run, session }
    }

    /// Returns a predicate that matches the routing table entry of the session `named`. It matches
    /// only if the proposing node bound that session or hosts it now.
    fn route_matcher(&self, named: &RoutedSessionKey) -> impl Fn(&SessionRoute) -> bool + use<> {
        let (by, session, resource) = (self.by, named.session, named.resource.clone());
        move |route| {
            route.session_ref.session == session
                && route.resource == resource
                && (route.session_ref.run == by || route.moved_to == Some(by))
        }
    }
}

/// Adds a session's resource bind to its account's routing table entries. Returns the outcome, and the events for other
/// sessions that hold or wait for that resource.
fn bind(
    routes: &mut AccountSessionRoutes,
    named: &RoutedSessionKey,
    place: SessionRef,
    conflict: BindConflictAction,
) -> (RouteChangeOutcome, Vec<RoutingEvent>) {
    let of_resource = |route: &&SessionRoute| route.resource == named.resource;
    let mut others = routes
        .iter()
        .filter(of_resource)
        .map(|route| route.session_ref);
    let (owner, waiting) = (others.next(), others.next());
    let (account, resource) = (named.account.clone(), named.resource.clone());
    let route = SessionRoute {
        resource: resource.clone(),
        session_ref: place,
        priority: None,
        moved_to: None,
    };
    match owner {
        Some(owner) if owner == place => (RouteChangeOutcome::Done, Vec::new()),
        Some(owner) if waiting == Some(place) => (RouteChangeOutcome::Pending(owner), Vec::new()),
        Some(owner) if conflict == BindConflictAction::Yield => {
            (RouteChangeOutcome::Conflict(owner), Vec::new())
        }
        Some(owner) => {
            // At most one session may wait for a resource. The new bind replaces the session that
            // was waiting before.
            routes.retain(|route| Some(route.session_ref) != waiting || route.resource != resource);
            routes.push(route);
            let overtaken = waiting.map(|session| RoutingEvent::BindSuperseded {
                account: account.clone(),
                resource: resource.clone(),
                session,
            });
            let displaced = RoutingEvent::Displaced {
                account,
                resource,
                session: owner,
                by: place,
            };
            let events = overtaken.into_iter().chain([displaced]);
            (RouteChangeOutcome::Pending(owner), events.collect())
        }
        None if routes.len() >= MAX_SESSIONS_OF_ACCOUNT => (RouteChangeOutcome::Full, Vec::new()),
        None => {
            routes.push(route);
            (RouteChangeOutcome::Done, Vec::new())
        }
    }
}
