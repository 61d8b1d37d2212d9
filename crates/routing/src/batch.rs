//! Applies the changes of a batch.

use std::sync::Arc;

use rookery_delivery::SessionId;
use rookery_stanza::BareJid;

use crate::claims::Room;
use crate::command::{Change, Event, OnConflict, Outcome, SessionName};
use crate::members::{Members, RunId};
use crate::sessions::{MAX_SESSIONS_OF_ACCOUNT, Route, RouteList, SessionRef};
use crate::table::Table;

/// Applies a batch of changes, proposed by one node process, to the routing table.
pub(crate) struct BatchApplier<'a> {
    table: &'a Table,
    members: &'a Members,
    index: u64,
    by: RunId,
    events: &'a mut Vec<Event>,
}

// === impl BatchApplier ===

impl<'a> BatchApplier<'a> {
    /// Starts applying the batch that the node process `by` proposed in the Raft log entry at `index`.
    pub(crate) fn new(
        table: &'a Table,
        members: &'a Members,
        (index, by): (u64, RunId),
        events: &'a mut Vec<Event>,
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
    pub(crate) fn change(&mut self, change: Change) -> Outcome {
        match change {
            Change::Bind(named, conflict) => self.bind(&named, conflict),
            Change::Unbind(named) => self.unbind(named),
            Change::Presence(named, priority) => {
                self.alter(&named, |route| route.priority = priority)
            }
            Change::Entrust(named, custodian) if self.members.takes_sessions(custodian) => {
                self.entrust(named, custodian)
            }
            Change::Entrust(..) => Outcome::Unknown,
            Change::ClaimRoom { room } => self.claim(&room),
            Change::SetStandby { room, standby } => self.stand_by(&room, standby),
            Change::ReleaseRoom { room, epoch, to } => self.release(room, epoch, to),
            Change::Attach { domain, stream } => self.attach(domain, stream),
            Change::Detach { domain, stream } => self.detach(&domain, stream),
        }
    }

    fn bind(&mut self, named: &SessionName, conflict: OnConflict) -> Outcome {
        let place = self.place(named.session);
        let (outcome, events) = self.routes(&named.account, |routes| {
            bind(routes, named, place, conflict)
        });
        self.events.extend(events);
        outcome
    }

    /// Removes a session, and promotes the one that waits for its resource.
    fn unbind(&mut self, named: SessionName) -> Outcome {
        let found = self.found(&named);
        let promoted = self.routes(&named.account, |routes| {
            let at = routes.iter().position(found)?;
            let had = routes
                .iter()
                .position(|route| route.resource == named.resource)
                == Some(at);
            routes.remove(at);
            let next = routes.iter().find(|route| route.resource == named.resource);
            Some(next.filter(|_| had).map(|route| route.place))
        });
        let Some(promoted) = promoted else {
            return Outcome::Unknown;
        };
        if let Some(session) = promoted {
            self.events.push(Event::Promoted {
                account: named.account,
                resource: named.resource,
                session,
            });
        }
        Outcome::Done
    }

    fn entrust(&mut self, named: SessionName, custodian: RunId) -> Outcome {
        let (by, mut is_new) = (self.by, false);
        let outcome = self.alter(&named, |route| {
            is_new = route.acting() == by && route.custodian.replace(custodian) != Some(custodian);
        });
        if !is_new {
            // A duplicate proposal after a lost answer: the session has already moved, perhaps more than once.
            return outcome;
        }
        let routes = self.table.routes(&named.account);
        let mut same = routes.iter().filter(|it| it.resource == named.resource);
        let (owner, waiting) = (same.next(), same.next());
        let SessionName {
            account,
            resource,
            session,
        } = named;
        self.events.push(Event::Entrusted {
            account: account.clone(),
            resource: resource.clone(),
            session,
            to: custodian,
        });
        // Repeat the displacement event for the new node: the session may have moved before it was asked to stop.
        if let (Some(owner), Some(by)) = (owner, waiting) {
            self.events.push(Event::Displaced {
                account,
                resource,
                session: owner.place,
                by: by.place,
            });
        }
        outcome
    }

    fn alter(&mut self, named: &SessionName, alter: impl FnOnce(&mut Route)) -> Outcome {
        let found = self.found(named);
        self.routes(&named.account, |routes| {
            let found = routes.iter_mut().find(|route| found(route));
            found.map_or(Outcome::Unknown, |route| {
                alter(route);
                Outcome::Done
            })
        })
    }

    /// Changes an account's routes, and emits an event if its home, the node of the oldest session, moves.
    fn routes<T>(&mut self, account: &BareJid, change: impl FnOnce(&mut RouteList) -> T) -> T {
        let (table, members) = (self.table, self.members);
        let mut concerned = false;
        let answer = table.sessions.read().change(account, members, |routes| {
            let before = routes.first().map(Route::acting);
            let answer = change(routes);
            concerned = self.table.is_concerned(account, before, routes, members);
            answer
        });
        if concerned {
            self.events.push(Event::HomeMoved(account.clone()));
        }
        answer
    }

    fn claim(&self, room: &BareJid) -> Outcome {
        let rooms = self.table.rooms.read();
        match rooms.get(room, self.members) {
            Some(Room { owner, epoch, .. }) if owner == self.by => Outcome::Claimed { epoch },
            Some(Room { owner, epoch, .. }) => Outcome::Elsewhere { owner, epoch },
            None => {
                let epoch = self.index;
                let (owner, standby) = (self.by, None);
                rooms.put(
                    room,
                    Room {
                        owner,
                        standby,
                        epoch,
                    },
                );
                Outcome::Claimed { epoch }
            }
        }
    }

    fn stand_by(&self, room: &BareJid, standby: Option<RunId>) -> Outcome {
        let rooms = self.table.rooms.read();
        match rooms.get(room, self.members) {
            Some(found) if found.owner == self.by => {
                rooms.put(room, Room { standby, ..found });
                Outcome::Done
            }
            _ => Outcome::Unknown,
        }
    }

    fn release(&mut self, room: BareJid, epoch: u64, to: Option<RunId>) -> Outcome {
        let rooms = self.table.rooms.read();
        let found = rooms.get(&room, self.members);
        if found.is_none_or(|found| (found.owner, found.epoch) != (self.by, epoch)) {
            return Outcome::Unknown;
        }
        match to.filter(|run| self.members.is_alive(*run)) {
            Some(owner) => {
                let epoch = self.index;
                let standby = None;
                rooms.put(
                    &room,
                    Room {
                        owner,
                        standby,
                        epoch,
                    },
                );
                self.events.push(Event::Given { room, owner, epoch });
            }
            None => rooms.remove(&room),
        }
        Outcome::Done
    }

    fn attach(&mut self, domain: Box<str>, stream: SessionId) -> Outcome {
        let place = self.place(stream);
        let mut components = self.table.components.write();
        let streams = Arc::make_mut(&mut components);
        let streams = streams.entry(domain.clone()).or_default();
        streams.retain(|stream| self.members.is_alive(stream.run) && *stream != place);
        streams.push(place);
        let stream = place;
        self.events.push(Event::Attached { domain, stream });
        Outcome::Done
    }

    fn detach(&self, domain: &str, stream: SessionId) -> Outcome {
        let place = self.place(stream);
        let mut components = self.table.components.write();
        let components = Arc::make_mut(&mut components);
        let Some(streams) = components.get_mut(domain) else {
            return Outcome::Unknown;
        };
        let before = streams.len();
        streams.retain(|stream| *stream != place);
        let found = streams.len() < before;
        if streams.is_empty() {
            components.remove(domain);
        }
        if found {
            Outcome::Done
        } else {
            Outcome::Unknown
        }
    }

    fn place(&self, session: SessionId) -> SessionRef {
        let run = self.by;
        SessionRef { run, session }
    }

    /// Matches the route of the named session, which the proposer has bound or now hosts.
    fn found(&self, named: &SessionName) -> impl Fn(&Route) -> bool + use<> {
        let (by, session, resource) = (self.by, named.session, named.resource.clone());
        move |route| {
            route.place.session == session
                && route.resource == resource
                && (route.place.run == by || route.custodian == Some(by))
        }
    }
}

/// Applies a bind to an account's routes, and returns its outcome and the events for other sessions.
fn bind(
    routes: &mut RouteList,
    named: &SessionName,
    place: SessionRef,
    conflict: OnConflict,
) -> (Outcome, Vec<Event>) {
    let of_resource = |route: &&Route| route.resource == named.resource;
    let mut others = routes.iter().filter(of_resource).map(|route| route.place);
    let (owner, waiting) = (others.next(), others.next());
    let (account, resource) = (named.account.clone(), named.resource.clone());
    let route = Route {
        resource: resource.clone(),
        place,
        priority: None,
        custodian: None,
    };
    match owner {
        Some(owner) if owner == place => (Outcome::Done, Vec::new()),
        Some(owner) if waiting == Some(place) => (Outcome::Pending(owner), Vec::new()),
        Some(owner) if conflict == OnConflict::Yield => (Outcome::Conflict(owner), Vec::new()),
        Some(owner) => {
            // Only the latest bind waits for the resource, so remove the session that was waiting before.
            routes.retain(|route| Some(route.place) != waiting || route.resource != resource);
            routes.push(route);
            let overtaken = waiting.map(|session| Event::Overtaken {
                account: account.clone(),
                resource: resource.clone(),
                session,
            });
            let displaced = Event::Displaced {
                account,
                resource,
                session: owner,
                by: place,
            };
            let events = overtaken.into_iter().chain([displaced]);
            (Outcome::Pending(owner), events.collect())
        }
        None if routes.len() >= MAX_SESSIONS_OF_ACCOUNT => (Outcome::Full, Vec::new()),
        None => {
            routes.push(route);
            (Outcome::Done, Vec::new())
        }
    }
}
