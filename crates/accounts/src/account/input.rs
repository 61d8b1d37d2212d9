//! What happens to an account.

use std::collections::BTreeSet;
use std::time::Instant;

use rookery_delivery::{BindTerms, Delivery, Permit, Refusal, Registration, SessionId, SessionKey};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{IqType, Jid, Kind, MessageType, PresenceType, RowId, Stanza, ns};
use rookery_storage::message_log::IngressId;

use super::effect::messages;

/// Something that happens to an account; handled strictly one after the other.
#[derive(Debug)]
pub enum Input {
    /// A client asks for a resource.
    Bind(Bind),
    /// One of the account's clients sent this.
    Sent {
        /// The session that it came from.
        session: SessionKey,
        /// What.
        stanza: Stanza,
        /// What a message is recognised by, if it came to a home before.
        ingress: Option<IngressId>,
    },
    /// Somebody sent this to the account; a message, with what a repeat is recognised by, if its sender's
    /// home has said.
    Received(Stanza, Option<IngressId>),
    /// The server of a contact asks for presence, since the contact became available (RFC 6121 §4.3.1).
    Probed {
        /// The resource that became available.
        from: Jid,
    },
    /// A session has ended.
    Unbound {
        /// Which.
        session: SessionKey,
        /// What its client did not get, in order.
        undelivered: Vec<Delivery>,
    },
    /// A session has lost its connection, and waits for its client (XEP-0198 §5).
    Detached {
        /// Which.
        session: SessionId,
        /// Messages of the account's log that wait with it, in order.
        waiting: Vec<Delivery>,
    },
    /// The client of a session has a connection, and this state (XEP-0352).
    Connected(SessionId, ClientState),
    /// A session is about to go to another node.
    Suspend(SessionId),
    /// A client has these rows of the account's log.
    Confirmed {
        /// Which session's client.
        session: SessionId,
        /// The rows.
        rows: Vec<RowId>,
    },
    /// A session did not take what was handed to it.
    Refused {
        /// Which.
        session: SessionId,
        /// Why.
        why: Refusal,
        /// What it did not take, in order.
        batch: Vec<Delivery>,
    },
    /// A session that was asked to end, or that is gone, had its time to unbind.
    Expired(SessionId),
    /// These sessions were bound before: they register with this home.
    Registered(Vec<Registration>),
    /// Another node wants to know when everything before this has begun, or has been given back.
    Recall,
    /// The account failed by a mistake, and these sessions with it.
    Fallen(Vec<Fallen>),
}

/// A session that fell with its account, and whoever had its presence.
#[derive(Debug)]
pub struct Fallen {
    /// Its full JID.
    pub jid: Jid,
    /// Whether it was available, so that subscribers know.
    pub(crate) was_available: bool,
    /// Who got directed presence.
    pub shared: BTreeSet<Jid>,
}

/// A client asks for a resource (RFC 6120 §7).
#[derive(Clone, Debug)]
pub struct Bind {
    /// The session that will have it.
    pub session: SessionId,
    /// The resource that the client asked for.
    pub resource: Option<String>,
    /// A resource that nobody can guess, for when the server chooses (§7.6).
    pub random: String,
    /// What comes along with the resource.
    pub terms: BindTerms,
}

// === impl Input ===

impl Input {
    /// Whether it says that this session has ended.
    pub fn ends(&self, id: SessionId) -> bool {
        matches!(self, Self::Unbound { session, .. } if session.id == id)
    }

    /// Whether it keeps its place among what a session says.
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
    /// Only a message can be redone at the next home. And the stanzas that an ending session has not got must be rerouted
    /// together, in order (RFC 6120 §10.1).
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
            // The log owes rows that were confirmed to a former home.
            Self::Bind(_) | Self::Sent { .. } | Self::Confirmed { .. } => true,
            Self::Registered(sessions) => !sessions.is_empty(),
            Self::Received(stanza, _) => match stanza.kind {
                Kind::Message(MessageType::Error) => false,
                // XEP-0163 §4.3: only who is there is told of what others publish.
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
            // Messages that a session returns find another way also when the account was let go.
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

    /// About how many bytes of memory its stanza takes.
    pub fn size(&self) -> usize {
        match self {
            Self::Sent { stanza, .. } | Self::Received(stanza, _) => stanza.size(),
            _ => 0,
        }
    }

    /// How many messages are in flight as long as this has not been handled: what a client sent is taken up then.
    pub fn messages(&self) -> i64 {
        match self {
            Self::Received(stanza, _) => messages(stanza.kind),
            _ => 0,
        }
    }

    /// A copy of what has to be answered even if the account fails on it; cheap, since a stanza shares its
    /// payload.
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

    /// Whether it has waited too long: it is a stanza that was read before this moment, and is not settled. It is answered
    /// with an error then, so that its sender is not left to wonder.
    pub fn is_overdue(&self, permit: Option<&Permit>, before: Instant) -> bool {
        self.may_be_refused() && permit.is_some_and(|permit| permit.since() < before)
    }

    /// Whether this may be refused when too much waits already: it can be answered with an error. The answer to a request
    /// cannot, and its request has no other (RFC 6120 §8.2.3); nor can a message that was returned, of which its sender would
    /// hear nothing then. How many of them wait is bounded by the credit of those who sent them.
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

/// Whether it says that one of the account's own resources is gone. A node says so when the home fell that knew the session.
pub(super) fn is_departure(stanza: &Stanza) -> bool {
    let (Some(from), Some(to), Kind::Presence(PresenceType::Unavailable)) =
        (&stanza.from, &stanza.to, stanza.kind)
    else {
        return false;
    };
    from.is_full() && !to.is_full() && from.bare_str() == to.bare_str()
}

/// Whether a client of another domain sent it to the account as a whole.
#[inline]
pub(super) fn is_from_foreign_client(stanza: &Stanza) -> bool {
    let addresses = stanza.from.as_ref().zip(stanza.to.as_ref());
    addresses
        .is_some_and(|(from, to)| from.is_full() && to.is_bare() && from.domain() != to.domain())
}
