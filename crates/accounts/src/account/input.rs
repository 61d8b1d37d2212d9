//! The inputs of an account's state machine.

use std::collections::BTreeSet;
use std::time::Instant;

use rookery_delivery::{
    BindParams, Delivery, Permit, Registration, RejectReason, SessionId, SessionKey,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{IqType, Jid, Kind, MessageType, PresenceType, RowId, Stanza, ns};
use rookery_storage::message_log::IngressId;

use super::effect::messages;

/// An event for an account. Inputs are handled strictly in order.
#[derive(Debug)]
pub enum Input {
    /// A client asks for a resource.
    Bind(Bind),
    /// One of the account's clients sent this.
    Sent {
        /// The session that it came from.
        session: SessionKey,
        /// The stanza.
        stanza: Stanza,
        /// The id for deduplication, if the message was sent to another home before.
        ingress: Option<IngressId>,
    },
    /// A stanza addressed to the account. A message may have an id for deduplication, set by its sender's home.
    Received(Stanza, Option<IngressId>),
    /// The server of a contact asks for presence, since the contact became available (RFC 6121 §4.3.1).
    Probed {
        /// The resource that became available.
        from: Jid,
    },
    /// A session has ended.
    Unbound {
        /// The session.
        session: SessionKey,
        /// The deliveries that its client did not get, in order.
        undelivered: Vec<Delivery>,
    },
    /// A session has lost its connection, and waits for its client (XEP-0198 §5).
    Detached {
        /// The session.
        session: SessionId,
        /// The logged messages queued in the session, in order.
        waiting: Vec<Delivery>,
    },
    /// The client of a session has a connection, and this state (XEP-0352).
    Connected(SessionId, ClientState),
    /// A session is about to go to another node.
    Suspend(SessionId),
    /// A client has received these rows of the account's log.
    Confirmed {
        /// The client's session.
        session: SessionId,
        /// The rows.
        rows: Vec<RowId>,
    },
    /// A session has rejected a batch.
    Refused {
        /// The session.
        session: SessionId,
        /// The reason.
        why: RejectReason,
        /// The rejected deliveries, in order.
        batch: Vec<Delivery>,
    },
    /// A closed or vanished session has reached its deadline to unbind.
    Expired(SessionId),
    /// Existing sessions register with this home.
    Registered(Vec<Registration>),
    /// Another node waits until all its earlier inputs have been started or returned.
    Recall,
    /// These sessions were lost when the account's state machine panicked.
    Fallen(Vec<LostSession>),
}

/// A session that was lost in a crash, with the recipients of its presence.
#[derive(Debug)]
pub struct LostSession {
    /// Its full JID.
    pub jid: Jid,
    /// Whether it was available, so that subscribers must be notified.
    pub(crate) was_available: bool,
    /// The recipients of its directed presence.
    pub shared: BTreeSet<Jid>,
}

/// A client asks for a resource (RFC 6120 §7).
#[derive(Clone, Debug)]
pub struct Bind {
    /// The session that will have it.
    pub session: SessionId,
    /// The resource that the client asked for.
    pub resource: Option<String>,
    /// An unguessable resource, for when the server chooses (§7.6).
    pub random: String,
    /// Options of the bind request.
    pub terms: BindParams,
}

// === impl Input ===

impl Input {
    /// Whether this input is the end of that session.
    pub fn ends(&self, id: SessionId) -> bool {
        matches!(self, Self::Unbound { session, .. } if session.id == id)
    }

    /// Whether it must stay in order with the other inputs from its session.
    pub fn is_of_session(&self) -> bool {
        matches!(self, Self::Sent { .. } | Self::Unbound { .. })
    }

    /// The same as [`Self::answerable`], except for presence and results from others, which get no error.
    #[inline]
    pub fn owed_an_error(&self) -> Option<Self> {
        match self {
            Self::Received(stanza, _)
                if matches!(stanza.kind, Kind::Presence(_) | Kind::Iq(IqType::Result)) =>
            {
                None
            }
            _ => self.answerable(),
        }
    }

    /// Whether it must not be handled while earlier writes are pending, because the log may still refuse those.
    ///
    /// Only a message can be redone at the next home. And the stanzas that an ending session has not got must be
    /// rerouted together, in order (RFC 6120 §10.1).
    #[inline]
    pub(crate) fn waits_for_writes(&self) -> bool {
        match self {
            Self::Sent { stanza, .. } | Self::Received(stanza, _) => {
                !matches!(stanza.kind, Kind::Message(_))
            }
            Self::Recall | Self::Unbound { .. } => true,
            _ => false,
        }
    }

    /// Whether this means something to an account that has no session, so that its data must be read.
    #[inline]
    pub fn concerns_absent(&self) -> bool {
        match self {
            // The rows may have been delivered by a former home, and the log still owes them.
            Self::Bind(_) | Self::Sent { .. } | Self::Confirmed { .. } => true,
            Self::Registered(sessions) => !sessions.is_empty(),
            Self::Received(stanza, _) => match stanza.kind {
                Kind::Message(MessageType::Error) => false,
                // XEP-0163 §4.3: PEP notifications go only to online resources.
                Kind::Message(MessageType::Headline) => !stanza.has("event", ns::PUBSUB_EVENT),
                Kind::Message(_) => true,
                Kind::Presence(_) if is_departure(stanza) => true,
                // XEP-0163 §4.3.4: a contact who logs in gets the last items, also of an account that is offline.
                Kind::Presence(PresenceType::Available) => {
                    is_from_foreign_client(stanza) && stanza.has("c", ns::CAPS)
                }
                Kind::Presence(kind) => {
                    !matches!(kind, PresenceType::Unavailable | PresenceType::Error)
                }
                Kind::Iq(kind) => matches!(kind, IqType::Get | IqType::Set),
            },
            // Returned messages must be rerouted even if the account was unloaded.
            Self::Unbound { undelivered, .. } => !undelivered.is_empty(),
            Self::Refused { batch, .. } => !batch.is_empty(),
            Self::Probed { .. }
            | Self::Detached { .. }
            | Self::Connected(..)
            | Self::Suspend(_)
            | Self::Recall
            | Self::Expired(_)
            | Self::Fallen(_) => false,
        }
    }

    /// Approximate size of its stanza in memory, in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Sent { stanza, .. } | Self::Received(stanza, _) => stanza.size(),
            _ => 0,
        }
    }

    /// The number of messages in flight until it is handled. A client's own message counts only from then on.
    pub fn messages(&self) -> i64 {
        match self {
            Self::Received(stanza, _) => messages(stanza.kind),
            _ => 0,
        }
    }

    /// A copy of a stanza input, to answer it if the account panics. Cheap, because stanzas share their payload.
    #[inline]
    pub fn answerable(&self) -> Option<Self> {
        match self {
            Self::Sent {
                session,
                stanza,
                ingress,
            } => Some(Self::Sent {
                ingress: *ingress,
                session: session.clone(),
                stanza: stanza.clone(),
            }),
            Self::Received(stanza, ingress) => Some(Self::Received(stanza.clone(), *ingress)),
            _ => None,
        }
    }

    /// Whether it is a refusable stanza that was read before `before`. Such a stanza bounces, so that its sender
    /// learns of the failure.
    pub fn is_overdue(&self, permit: Option<&Permit>, before: Instant) -> bool {
        self.may_be_refused() && permit.is_some_and(|permit| permit.since() < before)
    }

    /// Whether it may be refused with an error when the queue is full.
    ///
    /// An IQ reply may not, because its request gets no other (RFC 6120 §8.2.3). Nor may a bounced message, whose
    /// sender would never learn of the failure. Their senders' credit bounds how many of these are queued.
    pub fn may_be_refused(&self) -> bool {
        match self {
            Self::Bind(_) | Self::Probed { .. } => true,
            Self::Sent { stanza, .. } | Self::Received(stanza, _) => match stanza.kind {
                Kind::Iq(kind) => kind.is_request(),
                Kind::Message(_) => !stanza.is_error(),
                Kind::Presence(_) => true,
            },
            _ => false,
        }
    }
}

/// Whether the stanza reports that one of the account's own resources is gone. A node sends this after the session's
/// home has crashed.
pub(super) fn is_departure(stanza: &Stanza) -> bool {
    let (Some(from), Some(to), Kind::Presence(PresenceType::Unavailable)) =
        (&stanza.from, &stanza.to, stanza.kind)
    else {
        return false;
    };
    from.is_full() && !to.is_full() && from.bare_str() == to.bare_str()
}

/// Whether a client on another domain sent it to the account's bare JID.
#[inline]
pub(super) fn is_from_foreign_client(stanza: &Stanza) -> bool {
    let addresses = stanza.from.as_ref().zip(stanza.to.as_ref());
    addresses
        .is_some_and(|(from, to)| from.is_full() && to.is_bare() && from.domain() != to.domain())
}
