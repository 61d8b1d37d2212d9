//! Frees the resource of an ended session once its rooms and local contacts have processed its departure, and its
//! delivery confirmations and records are stored.

use std::sync::Arc;

use rookery_delivery::{
    AccountToSessionMessage, FlowControlPermit, InFlightCounter, SenderCredit, SessionId,
    SessionKey, StanzaAndByteCount,
};
use rookery_stanza::{BareJid, PresenceType, Stanza, StanzaType};

use super::{RemoteSession, ShardClusterState};
use crate::shard::slots::LoadedAccountTable;

/// How long the resource of an ended session stays reserved, waiting for its departure to be processed, in
/// milliseconds.
const DEPARTURE_TIMEOUT: u64 = 3000;

/// An unbound session whose resource is not freed yet.
pub(super) struct PendingResourceRelease {
    session: SessionKey,
    remote_port: Option<Arc<RemoteSession>>,
    /// The flow-control permit of the unbind request, held until the resource is freed.
    permit: Option<FlowControlPermit>,
    /// Counts the session's unavailable presence that is in flight to rooms and local contacts.
    departures: InFlightCounter,
    /// When to stop waiting for the session's departure to be processed, in unix milliseconds.
    until: u64,
}

impl ShardClusterState {
    /// Queues the resource of an unbound session to be freed.
    pub(in crate::shard) fn queue_release(
        &mut self,
        account: &BareJid,
        id: SessionId,
        known: Option<(SessionKey, Option<Arc<RemoteSession>>)>,
        permit: Option<&FlowControlPermit>,
    ) {
        let (session, remote_port) = if let Some(known) = known {
            known
        } else {
            // The account does not know this session, because the account's previous node crashed.
            // The session may still hold its resource, so look it up in the routing table.
            let mut sessions = self.nodes.sessions(account).into_iter();
            let Some((session, node)) = sessions.find(|(key, _)| key.id == id) else {
                return;
            };
            let is_here = node == self.nodes.own_id();
            let remote_port = (!is_here).then(|| self.remote_session(&session, node));
            (session, remote_port)
        };
        let permit = permit.cloned();
        self.released.push(PendingResourceRelease {
            session,
            remote_port,
            permit,
            departures: InFlightCounter::default(),
            until: self.clock.unix_millis() + DEPARTURE_TIMEOUT,
        });
    }

    pub(super) fn is_releasing(&self, session: SessionId) -> bool {
        self.released.iter().any(|it| it.session.id == session)
    }

    /// Returns a flow-control permit that tracks an ended session's presence to a local room;
    /// `None` for any other presence.
    ///
    /// The session's full JID stays reserved until the permit is dropped. Otherwise a new session
    /// with that JID, perhaps on another node, could join the room before this presence arrives.
    pub(in crate::shard) fn departure_permit(
        &self,
        presence: &Stanza,
        session: SessionId,
    ) -> Option<FlowControlPermit> {
        let released = self.released.last().filter(|it| it.session.id == session)?;
        if !self.services.has_rooms(presence.to.as_ref()?.domain()) {
            return None;
        }
        Some(self.count_departure(released))
    }

    /// Like [`Self::departure_permit`], for an ended session's presence to its contacts. It must not arrive after the
    /// presence of a new session with the same JID.
    pub(in crate::shard) fn broadcast_permit(
        &self,
        presence: &Stanza,
    ) -> Option<FlowControlPermit> {
        let released = self.released.last()?;
        let is_departure = presence.kind == StanzaType::Presence(PresenceType::Unavailable)
            && presence.from.as_ref() == Some(&released.session.jid);
        is_departure.then(|| self.count_departure(released))
    }

    fn count_departure(&self, released: &PendingResourceRelease) -> FlowControlPermit {
        let permit = released.permit.clone();
        let permit = permit.unwrap_or_else(|| self.empty_permit());
        permit.counted_on(&released.departures)
    }

    /// Creates a flow-control permit that counts against no sender's limit. It serves only to
    /// detect when a stanza has been processed.
    pub(super) fn empty_permit(&self) -> FlowControlPermit {
        let nothing = StanzaAndByteCount::default();
        SenderCredit::new(nothing).take(nothing, self.clock.now().into_std())
    }

    /// Frees the resource (full JID) of each ended session that has nothing left to wait for. For a
    /// session on another node, tells that node to free it.
    pub(in crate::shard) fn release(&mut self, slots: &mut LoadedAccountTable, now: u64) {
        // Wait until rooms and contacts have processed the session's departure. After the account's last
        // session, also wait until the delivery confirmations are stored: the account may then move
        // to another node, which would deliver those messages again.
        let is_noted = |released: &mut PendingResourceRelease| {
            if !released.departures.is_drained() && now < released.until {
                return false;
            }
            let slot = slots.of(&released.session.jid.bare());
            slot.is_none_or(|slot| {
                // A new home on another node would fence these writes off.
                let stores_records = slot.home.is_updating_records()
                    || slot.home.account.has_subscribed() && slot.home.scheduler.is_busy();
                (!stores_records || now >= released.until)
                    && (!slot.home.account.is_idle() || !slot.is_persisting_confirmations())
            })
        };
        for released in self.released.extract_if(.., is_noted) {
            match released.remote_port {
                Some(remote_port) => {
                    remote_port.send(AccountToSessionMessage::Released, released.permit);
                }
                None => self.nodes.released(&released.session),
            }
        }
    }
}
