//! What operators do with rooms. Whatever changes a room goes to its home, wherever that is, as a request of the service itself,
//! which owns every room; what is shown is read from the store.

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{Routed, Stanzas};
use rookery_stanza::{BareJid, IqType, Jid, Stanza};
use rookery_storage::{Created, DataUpdate, DataWritten, Entity, Fence, Store, StoreError};
use rookery_xml::Element;
use tokio::time::{sleep, timeout};

use super::{Rooms, World};
use crate::affiliation::Affiliation;
use crate::ns;
use crate::room::{Room, Step, erasure, record};

/// How often is looked whether something is done.
const LOOK: Duration = Duration::from_millis(20);
/// How long a room may take for it.
const PATIENCE: Duration = Duration::from_secs(20);

/// Why an operator's request was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum NotDone {
    /// There is no such room.
    #[error("there is no room {0}")]
    NoRoom(BareJid),
    /// There is one.
    #[error("there is a room {0} already")]
    Exists(BareJid),
    /// The domain has no rooms.
    #[error("{0} has no rooms; muc.domains says which domains have")]
    NoDomain(String),
    /// The node starts or ends.
    #[error("the node does not serve rooms at the moment")]
    Closed,
    /// The store did not do it.
    #[error("{0}")]
    Store(#[from] StoreError),
    /// The room did not do it in time.
    #[error("the room has not done it yet; look again, or in the log of the nodes")]
    TooLate,
}

// === impl Rooms ===

impl Rooms {
    fn world(&self) -> Result<&World, NotDone> {
        let running = self.running.get().ok_or(NotDone::Closed)?;
        Ok(&running.world)
    }

    /// Up to `limit` rooms in order, those after `after`.
    ///
    /// # Errors
    /// See [`NotDone`].
    pub async fn list(
        &self,
        after: Option<&BareJid>,
        limit: usize,
    ) -> Result<Vec<BareJid>, NotDone> {
        let world = self.world()?;
        let mut domains = self.shared.domains.clone();
        domains.sort();
        let mut rooms = Vec::new();
        for domain in domains {
            let last = after.filter(|after| after.domain() == domain);
            if after.is_some_and(|after| after.domain() > domain.as_str()) {
                continue;
            }
            let left = limit.saturating_sub(rooms.len());
            let last = last.and_then(BareJid::local);
            rooms.extend(world.store.store.list_accounts(&domain, last, left).await?);
        }
        Ok(rooms)
    }

    /// A room as it is stored, with its occupants.
    ///
    /// # Errors
    /// See [`NotDone`].
    pub async fn read(&self, room: &BareJid) -> Result<Room, NotDone> {
        let world = self.world()?;
        let state = world.store.store.load_account(room, record::KINDS).await?;
        let state = state.ok_or_else(|| NotDone::NoRoom(room.clone()))?;
        Ok(Room::load(
            room.clone(),
            Arc::clone(&world.rules),
            &state.data,
        )?)
    }

    /// Makes a room that stays when it is empty.
    ///
    /// # Errors
    /// See [`NotDone`].
    pub async fn create(
        &self,
        room: &BareJid,
        owner: &BareJid,
        name: Option<String>,
    ) -> Result<(), NotDone> {
        let world = self.world()?;
        if !self.shared.domains.iter().any(|it| it == room.domain()) || room.local().is_none() {
            return Err(NotDone::NoDomain(room.domain().to_owned()));
        }
        let mut new = Room::new(room.clone(), Arc::clone(&world.rules));
        let mut step = Step::default();
        new.found(owner, name, &mut step);
        let store: &dyn Store = &*world.store.store;
        let created = store.create_entities(vec![(room.clone(), Entity::Room)]);
        if created.await?.first() == Some(&Created::Exists) {
            return Err(NotDone::Exists(room.clone()));
        }
        let update = DataUpdate {
            account: room.clone(),
            writes: step.records,
            limit: u64::MAX,
        };
        match store.update_data(update, Fence::NONE).await? {
            DataWritten::Done => Ok(()),
            _ => Err(NotDone::NoRoom(room.clone())),
        }
    }

    /// Removes everybody from a room, and the room.
    ///
    /// # Errors
    /// See [`NotDone`].
    pub async fn destroy(&self, room: &BareJid, reason: Option<String>) -> Result<(), NotDone> {
        let created = self.read(room).await?.created;
        let mut destroy = Element::new("destroy", ns::OWNER);
        if let Some(reason) = reason {
            destroy.push(Element::new("reason", ns::OWNER).with_text(reason));
        }
        let query = Element::new("query", ns::OWNER).with_child(destroy);
        self.ask(room, query)?;
        // An occupant may create the room again at once.
        let is_gone = async || match self.read(room).await {
            Ok(now) => now.created != created,
            Err(error) => matches!(error, NotDone::NoRoom(_)),
        };
        let gone = async {
            while !is_gone().await {
                sleep(LOOK).await;
            }
        };
        timeout(PATIENCE, gone).await.map_err(|_| NotDone::TooLate)
    }

    /// Gives an account an affiliation with a room.
    ///
    /// # Errors
    /// See [`NotDone`].
    pub async fn affiliate(
        &self,
        room: &BareJid,
        user: &BareJid,
        affiliation: Affiliation,
    ) -> Result<(), NotDone> {
        self.read(room).await?;
        let item = Element::new("item", ns::ADMIN)
            .with_attribute("jid", user.to_string())
            .with_attribute("affiliation", affiliation.as_str());
        self.ask(room, Element::new("query", ns::ADMIN).with_child(item))?;
        let is_set = async {
            while self.read(room).await?.affiliation_of(user) != affiliation {
                sleep(LOOK).await;
            }
            Ok::<_, NotDone>(())
        };
        timeout(PATIENCE, is_set)
            .await
            .map_err(|_| NotDone::TooLate)?
    }

    /// Erases all that an account has said in a room: how many messages.
    ///
    /// # Errors
    /// See [`NotDone`].
    pub async fn erase(&self, room: &BareJid, user: &BareJid) -> Result<usize, NotDone> {
        let id = self.read(room).await?.occupant_id(user);
        let store = &self.world()?.store;
        let said = store.said_by(room, &id).await?.len();
        if said == 0 {
            return Ok(0);
        }
        self.ask(room, erasure::command(user.as_str()))?;
        let is_done = async {
            while !store.said_by(room, &id).await?.is_empty() {
                sleep(LOOK).await;
            }
            Ok::<_, NotDone>(said)
        };
        timeout(PATIENCE, is_done)
            .await
            .map_err(|_| NotDone::TooLate)?
    }

    /// The service asks a room for something. Its answer comes to whichever node, and nobody reads it.
    fn ask(&self, room: &BareJid, query: Element) -> Result<(), NotDone> {
        let world = self.world()?;
        let service = Jid::from_parts(None, room.domain(), None);
        let service = service.map_err(|_| NotDone::NoDomain(room.domain().to_owned()))?;
        let request = Stanza::iq(IqType::Set, "operator").with_payload(query);
        let request = request.with_from(service).with_to(room.to_jid());
        let routed = Routed {
            content: Stanzas::One(request, None),
            permit: None,
        };
        if let Some(passed) = world.inlet.pass(vec![routed]) {
            world.run("request of an operator", passed);
        }
        Ok(())
    }
}
