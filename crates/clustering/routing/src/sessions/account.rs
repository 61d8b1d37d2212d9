//! Compact in-memory encoding of an account's session entries in the routing table.
//!
//! A record holds the host number, the localpart, the number of routes, and for each route the resource, node process,
//! session id, priority and, if the session has moved, its new node. Numbers are varints, and strings are
//! length-prefixed. The encoding never leaves the process, so it may change freely.

use std::hash::Hash;

use rookery_delivery::SessionId;
use rookery_stanza::BareJid;

use super::{SessionRef, SessionRoute};
use crate::members::NodeProcessId;

/// Identifies an account in the session table: the index of its domain in the list of domains, and its localpart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SessionTableKey<'a> {
    domain: u32,
    /// The account's localpart; empty if its JID is a bare domain.
    local: &'a str,
}

/// Iterates over the session entries in an account's encoded record, in the order in which they were bound.
#[derive(Clone, Debug)]
pub(crate) struct EncodedSessionRoutes<'a> {
    left: u64,
    reader: EncodedRoutesReader<'a>,
}

/// Cursor over an account's encoded record. Reading past the end yields zeros and empty strings instead of an error,
/// because only this module writes records.
#[derive(Clone, Copy, Debug)]
struct EncodedRoutesReader<'a>(&'a [u8]);

/// Bits of an encoded session's flag byte: whether the session is available, and whether it has moved to another node.
const AVAILABLE: u8 = 1;
const MOVED: u8 = 2;

// === impl SessionTableKey ===

impl<'a> SessionTableKey<'a> {
    pub(crate) fn new(domain: u32, local: Option<&'a str>) -> Self {
        let local = local.unwrap_or_default();
        Self { domain, local }
    }

    /// The index of the account's domain, and its localpart, which is empty for a bare domain.
    pub(crate) fn parts(self) -> (u32, &'a str) {
        (self.domain, self.local)
    }

    /// Rebuilds the account's JID by looking up its domain index in `domains`.
    pub(crate) fn account(self, domains: &super::DomainNames) -> Option<BareJid> {
        let domain = domains.name(self.domain)?;
        let text = match self.local {
            "" => domain.to_owned(),
            local => format!("{local}@{domain}"),
        };
        Some(BareJid::from_prepared(&text))
    }
}

/// Writes the record of an account at the end of `arena`.
pub(crate) fn write(arena: &mut Vec<u8>, key: SessionTableKey<'_>, routes: &[SessionRoute]) {
    put_varint(arena, u64::from(key.domain));
    put_text(arena, key.local);
    put_varint(arena, routes.len() as u64);
    for route in routes {
        put_text(arena, &route.resource);
        put_varint(arena, u64::from(route.session_ref.run.0));
        put_varint(arena, route.session_ref.session.0);
        let available = route.priority.map_or(0, |_| AVAILABLE);
        let entrusted = route.moved_to.map_or(0, |_| MOVED);
        arena.push(available | entrusted);
        arena.extend(route.priority.unwrap_or_default().to_le_bytes());
        if let Some(destination) = route.moved_to {
            put_varint(arena, u64::from(destination.0));
        }
    }
}

/// Decodes the account and routes of the first record in `bytes`.
pub(crate) fn read(bytes: &[u8]) -> (SessionTableKey<'_>, EncodedSessionRoutes<'_>) {
    let mut reader = EncodedRoutesReader(bytes);
    let key = reader.key();
    let left = reader.varint();
    (key, EncodedSessionRoutes { left, reader })
}

/// The length of the record at the front of `bytes`.
pub(crate) fn length(bytes: &[u8]) -> usize {
    let (_, mut routes) = read(bytes);
    routes.by_ref().for_each(drop);
    bytes.len() - routes.reader.0.len()
}

fn put_varint(arena: &mut Vec<u8>, mut value: u64) {
    loop {
        let [low, ..] = value.to_le_bytes();
        value >>= 7;
        if value == 0 {
            return arena.push(low & 0x7f);
        }
        arena.push(low | 0x80);
    }
}

fn put_text(arena: &mut Vec<u8>, text: &str) {
    put_varint(arena, text.len() as u64);
    arena.extend_from_slice(text.as_bytes());
}

// === impl EncodedSessionRoutes ===

impl Iterator for EncodedSessionRoutes<'_> {
    type Item = SessionRoute;

    fn next(&mut self) -> Option<SessionRoute> {
        self.next_route().map(|(resource, route)| SessionRoute {
            resource: resource.into(),
            ..route
        })
    }
}

impl<'a> EncodedSessionRoutes<'a> {
    /// Decodes the next session entry without allocating. The resource is returned as a borrowed
    /// string, and the entry's own `resource` field is left empty.
    pub(crate) fn next_route(&mut self) -> Option<(&'a str, SessionRoute)> {
        self.left = self.left.checked_sub(1)?;
        let reader = &mut self.reader;
        let resource = reader.text();
        let place = SessionRef {
            run: reader.run(),
            session: SessionId(reader.varint()),
        };
        let flags = reader.byte();
        let priority = i8::from_le_bytes([reader.byte()]);
        let route = SessionRoute {
            resource: Box::default(),
            session_ref: place,
            priority: (flags & AVAILABLE != 0).then_some(priority),
            moved_to: (flags & MOVED != 0).then(|| reader.run()),
        };
        Some((resource, route))
    }
}

// === impl EncodedRoutesReader ===

impl<'a> EncodedRoutesReader<'a> {
    fn key(&mut self) -> SessionTableKey<'a> {
        let domain = u32::try_from(self.varint()).unwrap_or(u32::MAX);
        let local = self.text();
        SessionTableKey { domain, local }
    }

    fn run(&mut self) -> NodeProcessId {
        NodeProcessId(u32::try_from(self.varint()).unwrap_or(u32::MAX))
    }

    fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else {
            return 0;
        };
        self.0 = rest;
        *first
    }

    fn varint(&mut self) -> u64 {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte();
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        value
    }

    fn text(&mut self) -> &'a str {
        let length = usize::try_from(self.varint()).unwrap_or(usize::MAX);
        let Some((text, rest)) = self.0.split_at_checked(length) else {
            return "";
        };
        self.0 = rest;
        str::from_utf8(text).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_record_round_trips() {
        let route = |resource: &str, session, priority, destination| SessionRoute {
            resource: resource.into(),
            session_ref: SessionRef {
                run: NodeProcessId(300),
                session: SessionId(session),
            },
            priority,
            moved_to: destination,
        };
        let routes = [
            route("orchard", 0, None, None),
            route("☎", u64::MAX, Some(-128), Some(NodeProcessId(u32::MAX))),
            route(&"x".repeat(1023), 128, Some(127), None),
        ];
        let mut arena = Vec::new();
        write(&mut arena, SessionTableKey::new(7, Some("juliet")), &routes);
        let end = arena.len();
        arena.extend([0xff; 3]);
        let (key, read) = read(&arena);
        assert_eq!(key, SessionTableKey::new(7, Some("juliet")));
        assert_eq!(read.collect::<Vec<_>>(), routes);
        assert_eq!(length(&arena), end);
    }

    #[test]
    fn an_ordinary_session_takes_few_bytes() {
        let mut arena = Vec::new();
        let route = SessionRoute {
            resource: "Conversations.3kQx".into(),
            session_ref: SessionRef {
                run: NodeProcessId(90),
                session: SessionId(5_000_000),
            },
            priority: Some(0),
            moved_to: None,
        };
        write(
            &mut arena,
            SessionTableKey::new(0, Some("juliet.capulet")),
            &[route],
        );
        assert_eq!(arena.len(), 1 + 15 + 1 + 19 + 1 + 4 + 2);
    }
}
