//! An app's own IQ requests, which the provider's backend answers.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rookery_stanza::{Jid, Stanza};
use rookery_xml::Element;

/// The requests that a backend answers.
#[derive(Clone, Debug, Default)]
pub struct AppRequestKinds {
    /// The namespaces of their payloads.
    pub namespaces: BTreeSet<String>,
    /// The nodes of ad-hoc commands (XEP-0050).
    pub commands: BTreeSet<String>,
}

/// The domain of a request's addressee, which selects the backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestTarget<'a> {
    /// The sender's host or own account.
    Host(&'a str),
    /// A room of this server.
    Rooms(&'a str),
}

/// A client's request for a backend.
#[derive(Debug)]
pub struct AppRequest {
    /// The IQ.
    pub stanza: Stanza,
    /// The client's IP address, if it is connected.
    pub address: Option<IpAddr>,
    /// Set if the addressee is a room.
    pub standing: Option<RoomStanding>,
}

/// A user's place in a room, which the room tells that user on request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoomStanding {
    /// The name of the affiliation.
    pub affiliation: String,
    /// The name of the role.
    pub role: String,
}

impl<'a> RequestTarget<'a> {
    /// The target of a client's request; `None` for any other addressee. `has_rooms` recognises this server's room services.
    pub fn of(request: &'a Stanza, has_rooms: impl FnOnce(&str) -> bool) -> Option<Self> {
        let from = request.from.as_ref()?;
        let is_own = |to: &&Jid| to.as_str() == from.bare_str() || to.as_str() == from.domain();
        match request.to.as_ref().filter(|it| !is_own(it)) {
            None => Some(Self::Host(from.domain())),
            Some(to) => (to.is_bare() && to.local().is_some() && has_rooms(to.domain()))
                .then(|| Self::Rooms(to.domain())),
        }
    }
}

impl RoomStanding {
    /// The element of the query and of its result.
    pub const NAME: &'static str = "standing";
    /// Its namespace.
    pub const NAMESPACE: &'static str = "urn:rookery:muc:standing";

    /// Builds the payload of the result.
    pub fn into_element(self) -> Element {
        Element::new(Self::NAME, Self::NAMESPACE)
            .with_attribute("affiliation", self.affiliation)
            .with_attribute("role", self.role)
    }

    /// Reads a room's result.
    pub fn parse(result: &Stanza) -> Option<Self> {
        let element = result.child(Self::NAME, Self::NAMESPACE).ok()??;
        Some(Self {
            affiliation: element.attribute("affiliation")?.to_owned(),
            role: element.attribute("role")?.to_owned(),
        })
    }
}
