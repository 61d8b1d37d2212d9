//! Frees the resource of an ended session once its rooms and its log have seen its end.

use std::sync::Arc;

use rookery_delivery::{Credit, InFlight, Load, Permit, SessionId, SessionKey, ToSession};
use rookery_stanza::{BareJid, Jid, Stanza};

use super::{FarSession, Remote};
use crate::shard::slots::Slots;

/// How long the resource of an ended session stays taken while its rooms have not confirmed its departure, in milliseconds.
const DEPARTURE_TIMEOUT: u64 = 3000;

/// A session that its home has let go.
pub(super) struct Released {
    session: SessionKey,
    far: Option<Arc<FarSession>>,
    /// The credit of whoever let it go.
    permit: Option<Permit>,
    /// Its departures from rooms, and until when they are waited for, in unix milliseconds.
    departures: InFlight,
    until: u64,
}

impl Remote {
    /// A session was let go by its home here, and its resource is free.
    pub(in crate::shard) fn let_go(
        &mut self,
        account: &BareJid,
        id: SessionId,
        known: Option<(SessionKey, Option<Arc<FarSession>>)>,
        permit: Option<&Permit>,
    ) {
        let (session, far) = if let Some(known) = known {
            known
        } else {
            // What knew it has fallen. It may still have its resource.
            let mut sessions = self.nodes.sessions(account).into_iter();
            let Some((session, node)) = sessions.find(|(key, _)| key.id == id) else {
                return;
            };
            let is_here = node == self.nodes.own();
            let far = (!is_here).then(|| self.far_session(&session, node));
            (session, far)
        };
        let permit = permit.cloned();
        self.released.push(Released {
            session,
            far,
            permit,
            departures: InFlight::default(),
            until: self.clock.unix_millis() + DEPARTURE_TIMEOUT,
        });
    }

    /// Takes the local rooms out of the recipients of an ended session's last presence. Returns them with a permit that delays the
    /// release of its resource: the next session may have another home, whose joins would overtake this presence.
    pub(in crate::shard) fn take_rooms(
        &self,
        presence: &Stanza,
        to: &mut Vec<Jid>,
    ) -> Option<(Vec<Jid>, Permit)> {
        let released = self.released.last()?;
        if presence.from.as_ref() != Some(&released.session.jid) {
            return None;
        }
        let is_room = |it: &mut Jid| self.services.has_rooms(it.domain());
        let rooms: Vec<Jid> = to.extract_if(.., is_room).collect();
        let permit = released.permit.clone();
        let permit = permit.unwrap_or_else(|| self.empty_permit());
        Some((rooms, permit.by(&released.departures)))
    }

    /// A permit that holds nobody's credit, to learn when something is settled.
    pub(super) fn empty_permit(&self) -> Permit {
        let nothing = Load::default();
        Credit::new(nothing).take(nothing, self.clock.now().into_std())
    }

    /// Has the nodes of sessions that were let go know: their resources are free for others.
    pub(in crate::shard) fn release(&mut self, slots: &mut Slots, now: u64) {
        // With the last session the home may go elsewhere, and what its client has must not come again from there.
        let is_noted = |released: &mut Released| {
            if !released.departures.is_over() && now < released.until {
                return false;
            }
            let slot = slots.of(&released.session.jid.bare());
            slot.is_none_or(|slot| !slot.home.account.is_idle() || !slot.confirms())
        };
        for released in self.released.extract_if(.., is_noted) {
            match released.far {
                Some(far) => far.tell(ToSession::Released, released.permit),
                None => self.nodes.released(&released.session),
            }
        }
    }
}
