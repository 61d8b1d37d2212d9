//! Room administration for operators. A change is sent as an IQ to the room, on whichever node hosts it.
//!
//! The IQ is from the MUC domain's own JID, which counts as an owner of every room. Reads go directly to the store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{FlowControlPermit, HookEvent, RoomChange, RoutedPayload, RoutedStanzas};
use rookery_stanza::payload::data_form::DataForm;
use rookery_stanza::{BareJid, Condition, IqType, Jid, Stanza, StanzaError, ns as names};
use rookery_storage::{StoreError, StoredEntityKind};
use rookery_xml::Element;
use tokio::time::{sleep, timeout};

use super::{MucService, RoomContext};
use crate::affiliation::Affiliation;
use crate::ns;
use crate::room::{Room, RoomEffect, erasure, record};

/// How often to read the store to see whether a room has carried out an operator's request.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a room may take to carry out a request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Why an operator's request was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum RoomAdminError {
    /// There is no such room.
    #[error("room {0} does not exist")]
    NoRoom(BareJid),
    /// The room already exists.
    #[error("room {0} already exists")]
    Exists(BareJid),
    /// The domain does not serve rooms.
    #[error("{0} is not a MUC domain; see muc.domains for the domains that serve rooms")]
    NoDomain(String),
    /// The domain has as many rooms as its quota allows.
    #[error("{0} has reached its quota of rooms")]
    QuotaReached(String),
    /// The change would leave the room without an owner (XEP-0045 §10.4).
    #[error("{0} is the room's only owner: name another owner first, or destroy the room")]
    LastOwner(BareJid),
    /// The room answers the request with an error.
    #[error("the room refuses the request: {0}")]
    Refused(Box<StanzaError>),
    /// The node is starting or stopping.
    #[error("the MUC service is unavailable because this node is starting or stopping")]
    Closed,
    /// The store failed.
    #[error("{0}")]
    Store(#[from] StoreError),
    /// The room did not carry out the request in time.
    #[error(
        "timed out waiting for the room to apply the change; it may still be applied, so check the room again or see the server logs"
    )]
    TimedOut,
}

// === impl MucService ===

impl MucService {
    pub(super) fn context(&self) -> Result<&RoomContext, RoomAdminError> {
        let running = self.running.get().ok_or(RoomAdminError::Closed)?;
        Ok(&running.context)
    }

    /// Whether this server has rooms at the domain.
    pub fn serves(&self, domain: &str) -> bool {
        self.shared.domains.contains(domain)
    }

    pub(super) fn check_served(&self, room: &BareJid) -> Result<(), RoomAdminError> {
        let served = self.serves(room.domain()).then_some(());
        served.ok_or_else(|| RoomAdminError::NoDomain(room.domain().to_owned()))
    }

    /// Fails unless the address is a room. Accounts, hosts and services have records too.
    pub(super) async fn check_exists(&self, room: &BareJid) -> Result<(), RoomAdminError> {
        match self.context()?.store.store.entity(room).await? {
            Some(StoredEntityKind::Room) => Ok(()),
            _ => Err(RoomAdminError::NoRoom(room.clone())),
        }
    }

    /// Loads a room that can receive requests, which a removed host's rooms cannot.
    pub(super) async fn read_served(&self, room: &BareJid) -> Result<Room, RoomAdminError> {
        let stored = self.read(room).await?;
        self.check_served(room).map(|()| stored)
    }

    /// The default room domain of a removed host, if it still has rooms.
    async fn leftover_domain(&self, host: &str) -> Result<Option<String>, RoomAdminError> {
        let (store, domain) = (&self.context()?.store.store, format!("conference.{host}"));
        let Some(first) = store.list_accounts(&domain, None, 1).await?.pop() else {
            return Ok(None);
        };
        Ok((store.entity(&first).await? == Some(StoredEntityKind::Room)).then_some(domain))
    }

    /// Lists up to `limit` rooms in order, starting after `after`. With `host`, lists only the rooms at its direct
    /// subdomains, even if the host was removed.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn list(
        &self,
        host: Option<&str>,
        after: Option<&BareJid>,
        limit: usize,
    ) -> Result<Vec<BareJid>, RoomAdminError> {
        let context = self.context()?;
        let mut domains = self.shared.domains.to_vec();
        domains.retain(|it| host.is_none() || it.split_once('.').map(|(_, parent)| parent) == host);
        if let Some(host) = host.filter(|_| domains.is_empty()) {
            domains.extend(self.leftover_domain(host).await?);
        }
        let mut rooms = Vec::new();
        for domain in domains {
            let last = after.filter(|after| after.domain() == domain);
            if after.is_some_and(|after| after.domain() > domain.as_str()) {
                continue;
            }
            let left = limit.saturating_sub(rooms.len());
            if left == 0 {
                break;
            }
            let last = last.and_then(BareJid::local);
            rooms.extend(
                context
                    .store
                    .store
                    .list_accounts(&domain, last, left)
                    .await?,
            );
        }
        Ok(rooms)
    }

    /// Loads a room and its occupants from the store.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn read(&self, room: &BareJid) -> Result<Room, RoomAdminError> {
        let context = self.context()?;
        self.check_exists(room).await?;
        let state = context
            .store
            .store
            .load_account(room, record::KINDS)
            .await?;
        let state = state.ok_or_else(|| RoomAdminError::NoRoom(room.clone()))?;
        Ok(Room::load(
            room.clone(),
            Arc::clone(&context.shared_config),
            &state.data,
        )?)
    }

    /// Removes all occupants and destroys the room.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn destroy(
        &self,
        room: &BareJid,
        reason: Option<String>,
    ) -> Result<(), RoomAdminError> {
        let stored = self.read(room).await?;
        let created = stored.created;
        if !self.serves(room.domain()) {
            // The room's host was removed, so no node runs the room.
            let context = self.context()?;
            let holders = stored.copy_holders();
            context.store.withdraw_all(room, None, &holders).await?;
            context.store.log.erase(room).await?;
            context.store.store.delete_account(room).await?;
            context
                .hooks
                .report(HookEvent::Room(room.clone(), RoomChange::Destroyed));
            return Ok(());
        }
        let mut destroy = Element::new("destroy", ns::OWNER);
        if let Some(reason) = reason {
            destroy.push(Element::new("reason", ns::OWNER).with_text(reason));
        }
        let query = Element::new("query", ns::OWNER).with_child(destroy);
        self.send_request(room, query)?;
        // The room also counts as destroyed if its creation time has changed, because a former
        // occupant may recreate it immediately.
        let is_gone = async || match self.read(room).await {
            Ok(now) => now.created != created,
            Err(error) => matches!(error, RoomAdminError::NoRoom(_)),
        };
        let gone = async {
            while !is_gone().await {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(REQUEST_TIMEOUT, gone)
            .await
            .map_err(|_| RoomAdminError::TimedOut)
    }

    /// Gives an account an affiliation with a room.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn affiliate(
        &self,
        room: &BareJid,
        user: &BareJid,
        affiliation: Affiliation,
    ) -> Result<(), RoomAdminError> {
        let mut copy = self.read_served(room).await?;
        let query = affiliation_query(user, affiliation, None);
        match self.ask_copy(&mut copy, IqType::Set, query.clone()) {
            Err(RoomAdminError::Refused(error)) if error.condition == Condition::Conflict => {
                return Err(RoomAdminError::LastOwner(user.clone()));
            }
            other => other?,
        };
        self.send_request(room, query)?;
        let is_set = async {
            while self.read(room).await?.access.affiliations.own(user)
                != copy.access.affiliations.own(user)
            {
                sleep(POLL_INTERVAL).await;
            }
            Ok::<_, RoomAdminError>(())
        };
        timeout(REQUEST_TIMEOUT, is_set)
            .await
            .map_err(|_| RoomAdminError::TimedOut)?
    }

    /// Erases all messages of an account, or of a domain and its users, in a room, and returns their number.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn erase(&self, room: &BareJid, user: &BareJid) -> Result<usize, RoomAdminError> {
        let stored = self.read_served(room).await?;
        let id = stored.occupant_id(user);
        if user.local().is_none() {
            return self
                .erase_authors(room, 0, |it| it.domain() == user.domain())
                .await;
        }
        let store = &self.context()?.store;
        let said = store.messages_by(room, &id).await?.len();
        if said == 0 {
            let holders = stored.copy_holders();
            store
                .withdraw_expired(room, &[&*id], u64::MAX, &holders)
                .await?;
            return Ok(0);
        }
        self.send_request(room, erasure::command(user.as_str()))?;
        let is_done = async {
            while !store.messages_by(room, &id).await?.is_empty() {
                sleep(POLL_INTERVAL).await;
            }
            Ok::<_, RoomAdminError>(said)
        };
        timeout(REQUEST_TIMEOUT, is_done)
            .await
            .map_err(|_| RoomAdminError::TimedOut)?
    }

    /// Removes an occupant (XEP-0045 §8.2).
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn kick(
        &self,
        room: &BareJid,
        nick: &str,
        reason: Option<String>,
    ) -> Result<(), RoomAdminError> {
        let mut item = Element::new("item", ns::ADMIN)
            .with_attribute("nick", nick.to_owned())
            .with_attribute("role", "none");
        if let Some(reason) = reason {
            item.push(Element::new("reason", ns::ADMIN).with_text(reason));
        }
        let query = Element::new("query", ns::ADMIN).with_child(item);
        let clients = |room: &Room| room.clients().into_iter().collect::<BTreeSet<_>>();
        let mut copy = self.read_served(room).await?;
        let before = clients(&copy);
        self.ask_copy(&mut copy, IqType::Set, query.clone())?;
        let kicked = &before - &clients(&copy);
        self.send_request(room, query)?;
        let is_done = async {
            // A temporary room ends with its last occupant.
            while self
                .read(room)
                .await
                .is_ok_and(|it| !clients(&it).is_disjoint(&kicked))
            {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(REQUEST_TIMEOUT, is_done)
            .await
            .map_err(|_| RoomAdminError::TimedOut)
    }

    /// Returns a room's configuration form (XEP-0045 §10.2).
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn configuration(&self, room: &BareJid) -> Result<DataForm, RoomAdminError> {
        self.form_of(&mut self.read(room).await?)
    }

    /// Submits a room's configuration form, and waits until the room has stored it.
    ///
    /// # Errors
    /// See [`RoomAdminError`].
    pub async fn configure_room(
        &self,
        room: &BareJid,
        form: &DataForm,
    ) -> Result<(), RoomAdminError> {
        let query = Element::new("query", ns::OWNER).with_child(form.to_element());
        let mut copy = self.read_served(room).await?;
        let before = self.form_of(&mut copy)?.fields;
        self.ask_copy(&mut copy, IqType::Set, query.clone())?;
        // Concurrent requests may change the other fields.
        let mut changed = self.form_of(&mut copy)?.fields;
        changed.retain(|it| !before.contains(it));
        self.send_request(room, query)?;
        let is_done = async {
            loop {
                match self.configuration(room).await {
                    Ok(stored) if changed.iter().any(|it| !stored.fields.contains(it)) => {
                        sleep(POLL_INTERVAL).await;
                    }
                    // An empty room ends when it is made temporary.
                    Ok(_) | Err(RoomAdminError::NoRoom(_)) => return Ok(()),
                    Err(error) => return Err(error),
                }
            }
        };
        timeout(REQUEST_TIMEOUT, is_done)
            .await
            .map_err(|_| RoomAdminError::TimedOut)?
    }

    pub(super) fn form_of(&self, copy: &mut Room) -> Result<DataForm, RoomAdminError> {
        let query = self.ask_copy(copy, IqType::Get, Element::new("query", ns::OWNER))?;
        let form = query.and_then(|it| DataForm::child_of(&it).ok()?);
        form.ok_or_else(|| RoomAdminError::Refused(Box::new(Condition::InternalServerError.into())))
    }

    /// Applies a request to a copy of a room, and returns the payload of the result. Nothing is stored or sent, so this
    /// shows whether the room will accept the request.
    pub(super) fn ask_copy(
        &self,
        copy: &mut Room,
        kind: IqType,
        query: Element,
    ) -> Result<Option<Element>, RoomAdminError> {
        let request = operator_request(copy.jid(), kind, query)?;
        let step = copy.handle(request, None, self.shared.clock.unix_millis());
        reply_in(step.effects)
    }

    /// Sends an IQ from the service's JID to a room. The response may reach any node and is ignored, so callers poll
    /// the store for the result.
    pub(super) fn send_request(
        &self,
        room: &BareJid,
        query: Element,
    ) -> Result<(), RoomAdminError> {
        self.send(operator_request(room, IqType::Set, query)?, None)
    }

    pub(super) fn send(
        &self,
        request: Stanza,
        permit: Option<FlowControlPermit>,
    ) -> Result<(), RoomAdminError> {
        let context = self.context()?;
        let routed = RoutedStanzas {
            content: RoutedPayload::One(request, None),
            permit,
        };
        if let Some(passed) = context.inlet.submit_with_backpressure(vec![routed]) {
            context.spawn("request of an operator", passed);
        }
        Ok(())
    }
}

pub(super) fn operator_request(
    room: &BareJid,
    kind: IqType,
    query: Element,
) -> Result<Stanza, RoomAdminError> {
    let service = Jid::from_parts(None, room.domain(), None);
    let service = service.map_err(|_| RoomAdminError::NoDomain(room.domain().to_owned()))?;
    let request = Stanza::iq(kind, "operator").with_payload(query);
    Ok(request.with_from(service).with_to(room.to_jid()))
}

/// Finds the answer to a request among a room's effects, and returns its payload.
pub(super) fn reply_in(effects: Vec<RoomEffect>) -> Result<Option<Element>, RoomAdminError> {
    let reply = effects.into_iter().find_map(|effect| match effect {
        RoomEffect::Send(stanza) if stanza.kind.is_response() => Some(stanza),
        _ => None,
    });
    let Some(reply) = reply else {
        return Ok(None);
    };
    match reply.child("error", names::CLIENT) {
        Ok(Some(error)) => Err(RoomAdminError::Refused(Box::new(StanzaError::parse(
            &error,
        )))),
        _ => Ok(reply.children().ok().and_then(|mut it| it.pop())),
    }
}

pub(super) fn affiliation_query(
    user: &BareJid,
    affiliation: Affiliation,
    reason: Option<&str>,
) -> Element {
    let item = Element::new("item", ns::ADMIN)
        .with_attribute("jid", user.to_string())
        .with_attribute("affiliation", affiliation.as_str());
    let reason = reason.map(|it| Element::new("reason", ns::ADMIN).with_text(it));
    Element::new("query", ns::ADMIN).with_child(reason.into_iter().fold(item, Element::with_child))
}
