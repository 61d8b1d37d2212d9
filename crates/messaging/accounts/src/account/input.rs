//! The inputs of an account's state machine.

use std::collections::BTreeSet;
use std::time::Instant;

use rookery_delivery::{
    BatchRejectReason, BindParams, FlowControlPermit, SessionDelivery, SessionId, SessionKey,
    SessionRegistration, is_reload_notice,
};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::payload::room_update::RoomUpdate;
use rookery_stanza::{
    IqType, Jid, MessageType, PresenceType, Stanza, StanzaType, StoredMessageId, ns,
};
use rookery_storage::message_log::StanzaDedupId;

use super::handover::is_handover;
use super::notifications::is_notification_answer;
use super::privileged_iq::is_privileged_answer;

/// An event for an account. Inputs are handled strictly in order.
#[derive(Debug)]
pub enum AccountInput {
    /// A client asks for a resource.
    Bind(ResourceBindRequest),
    /// A stanza from one of the account's own clients.
    Sent {
        /// The session that sent the stanza.
        session: SessionKey,
        /// The stanza that the client sent.
        stanza: Stanza,
        /// The stanza's deduplication id, if it already has one. The session's node assigns one when it forwards a
        /// message or presence to another node, and a message that is handled again keeps its id.
        ingress: Option<StanzaDedupId>,
    },
    /// A stanza addressed to the account. A message may have a deduplication id, set by the sender's account.
    Received(Stanza, Option<StanzaDedupId>),
    /// The server of a contact asks for presence, since the contact became available (RFC 6121 §4.3.1).
    Probed {
        /// The resource that became available.
        from: Jid,
    },
    /// A session has ended.
    Unbound {
        /// The session that has ended.
        session: SessionKey,
        /// The deliveries that its client did not get, in order.
        undelivered: Vec<SessionDelivery>,
    },
    /// A session has lost its connection, and waits for its client (XEP-0198 §5).
    Detached {
        /// The session that has lost its connection.
        session: SessionId,
        /// The stored messages that are queued in the session, in order.
        waiting: Vec<SessionDelivery>,
    },
    /// The client of a session is connected, and is active or inactive (XEP-0352).
    Connected(SessionId, ClientState),
    /// A session is about to move to another node, so deliveries to it must stop.
    Suspend(SessionId),
    /// A client has confirmed that it received stored messages.
    Confirmed {
        /// The session of the confirming client.
        session: SessionId,
        /// The ids of the confirmed messages in the message log.
        rows: Vec<StoredMessageId>,
    },
    /// A session could not accept a batch of stanzas, because its queue is full or it has ended.
    Refused {
        /// The session that rejected the batch.
        session: SessionId,
        /// Why the session rejected the batch.
        why: BatchRejectReason,
        /// The rejected deliveries, in order.
        batch: Vec<SessionDelivery>,
    },
    /// A session that was told to close, or has disappeared, did not unbind in time.
    Expired(SessionId),
    /// Contacts may have missed this session's presence and its probes, because their sessions were saved on disk.
    RepeatPresence(SessionId),
    /// The shared groups have changed, or pushes of an earlier change are left.
    GroupsChanged,
    /// The timer of [`StartRoomsTimer`](super::AccountEffect::StartRoomsTimer) has expired.
    RoomsTimerExpired,
    /// The time of [`Account::deadline`](super::Account::deadline) has come.
    DeadlinePassed,
    /// This node has taken over the account, and with it these existing sessions.
    Registered(Vec<SessionRegistration>),
    /// Another node asks to get back the stanzas that it sent and that are still queued here,
    /// because the account is moving away. That node will resend them to the account's new node.
    Recall,
    /// These sessions were lost when the account's state machine panicked.
    SessionsLost(Vec<CrashedSessionPresence>),
}

/// A session that was lost in a crash, with the recipients of its presence.
#[derive(Debug)]
pub struct CrashedSessionPresence {
    /// The full JID of the lost session.
    pub jid: Jid,
    /// Whether the session was available, so that subscribers must get unavailable presence.
    pub(crate) was_available: bool,
    /// The recipients of the session's directed presence.
    pub directed_recipients: BTreeSet<Jid>,
}

/// A client asks for a resource (RFC 6120 §7).
#[derive(Clone, Debug)]
pub struct ResourceBindRequest {
    /// The session that requests the resource.
    pub session: SessionId,
    /// The resource that the client asked for.
    pub resource: Option<String>,
    /// An unguessable resource, used if the server has to choose one (RFC 6120 §7.6).
    pub random: String,
    /// Options of the bind request.
    pub params: BindParams,
    /// Whether the account was loaded again for this request, because its credential version differed.
    pub is_rechecked: bool,
}

// === impl AccountInput ===

impl AccountInput {
    /// Whether this input reports the end of the session `id`.
    pub fn ends(&self, id: SessionId) -> bool {
        matches!(self, Self::Unbound { session, .. } if session.id == id)
    }

    /// Whether this input is a client's stanza or a session's unbind. These must stay in the order
    /// in which the session sent them.
    pub fn is_of_session(&self) -> bool {
        matches!(self, Self::Sent { .. } | Self::Unbound { .. })
    }

    /// Clones this input so that its sender can get an error if handling fails. `None` for inbound
    /// presence, inbound IQ results, and inputs that are not stanzas.
    #[inline]
    pub fn clone_if_error_expected(&self) -> Option<Self> {
        match self {
            Self::Received(stanza, _)
                if matches!(
                    stanza.kind,
                    StanzaType::Presence(_) | StanzaType::Iq(IqType::Result)
                ) =>
            {
                None
            }
            _ => self.clone_if_stanza(),
        }
    }

    /// Whether this input must wait until the account's earlier store writes have finished.
    ///
    /// Those writes fail if another node has taken over the account. Only messages can be handled a
    /// second time on that node, so presence and IQ stanzas wait. A session's unbind waits so that
    /// its undelivered stanzas are rerouted together and in order (RFC 6120 §10.1).
    #[inline]
    pub(crate) fn waits_for_writes(&self) -> bool {
        match self {
            Self::Sent { stanza, .. } | Self::Received(stanza, _) => {
                !matches!(stanza.kind, StanzaType::Message(_))
            }
            Self::Recall | Self::Unbound { .. } => true,
            _ => false,
        }
    }

    /// Whether an offline account must be loaded from the store to handle this input.
    #[inline]
    pub fn needs_offline_account(&self) -> bool {
        match self {
            // `Confirmed` needs the account too: a client may confirm messages that the account's
            // previous node delivered, and the message log must record that.
            Self::Bind(_) | Self::Sent { .. } | Self::Confirmed { .. } => true,
            Self::Registered(sessions) => !sessions.is_empty(),
            Self::Received(stanza, ingress) => match stanza.kind {
                StanzaType::Message(MessageType::Error) => false,
                // XEP-0163 §4.3: PEP notifications go only to online resources.
                StanzaType::Message(MessageType::Headline) => {
                    !stanza.has("event", ns::PUBSUB_EVENT)
                }
                StanzaType::Message(_) => true,
                StanzaType::Presence(_) if is_departure(stanza) => true,
                // XEP-0163 §4.3.4: a contact who logs in gets the last items, also of an account that is offline.
                StanzaType::Presence(PresenceType::Available) => {
                    is_from_foreign_client(stanza) && stanza.has("c", ns::CAPS)
                }
                StanzaType::Presence(kind) => {
                    !matches!(kind, PresenceType::Unavailable | PresenceType::Error)
                }
                StanzaType::Iq(kind) => {
                    kind.is_request()
                        || is_privileged_answer(stanza)
                        || is_handover(*ingress)
                        || is_notification_answer(stanza)
                        || RoomUpdate::concerns_offline_account(stanza)
                }
            },
            // The ended session's undelivered stanzas must be rerouted, even if that means loading the account again.
            Self::Unbound { undelivered, .. } => !undelivered.is_empty(),
            Self::Refused { batch, .. } => !batch.is_empty(),
            Self::Probed { .. }
            | Self::Detached { .. }
            | Self::Connected(..)
            | Self::Suspend(_)
            | Self::Recall
            | Self::Expired(_)
            | Self::RepeatPresence(_)
            | Self::GroupsChanged
            | Self::RoomsTimerExpired
            | Self::DeadlinePassed
            | Self::SessionsLost(_) => false,
        }
    }

    /// Whether this input is a reason to create the account of a directory's user who has not logged in yet.
    pub fn creates_account(&self) -> bool {
        use MessageType::{Chat, Normal};
        let Self::Received(stanza, _) = self else {
            return false;
        };
        match stanza.kind {
            StanzaType::Message(Chat | Normal) | StanzaType::Presence(PresenceType::Subscribe) => {
                true
            }
            StanzaType::Iq(IqType::Get) => stanza.has("vCard", "vcard-temp"),
            StanzaType::Iq(IqType::Result) => RoomUpdate::concerns_offline_account(stanza),
            _ => false,
        }
    }

    /// Approximate size of the input's stanza in memory, in bytes; 0 for inputs without a stanza.
    pub fn size(&self) -> usize {
        match self {
            Self::Sent { stanza, .. } | Self::Received(stanza, _) => stanza.size(),
            _ => 0,
        }
    }

    /// This input's share of the in-flight messages metric: 1 for an inbound message, otherwise 0.
    /// A message from the account's own client is counted only once it has been handled.
    pub fn messages(&self) -> i64 {
        match self {
            Self::Received(stanza, _) => messages(stanza.kind),
            _ => 0,
        }
    }

    /// A copy of a stanza input, to answer it if the account panics. Cheap, because stanzas share their payload.
    #[inline]
    pub fn clone_if_stanza(&self) -> Option<Self> {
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

    /// Whether this input is a stanza that should bounce because it has waited too long: it arrived
    /// before the cutoff time `before`, and may be answered with an error.
    pub fn is_overdue(&self, permit: Option<&FlowControlPermit>, before: Instant) -> bool {
        self.may_be_refused() && permit.is_some_and(|permit| permit.since() < before)
    }

    /// Whether this input is a headline, such as a pubsub notification. It needs no store, and its refusal would reach nobody.
    pub(crate) fn is_headline(&self) -> bool {
        matches!(self, Self::Received(it, _) if it.kind == StanzaType::Message(MessageType::Headline))
    }

    /// Whether this input may be refused with an error when the account's queue is full.
    ///
    /// An IQ reply may not, because its request gets no other (RFC 6120 §8.2.3). Nor may a bounced message, whose
    /// sender would never learn of the failure. Each sender's flow-control limit bounds how many of these are queued.
    pub fn may_be_refused(&self) -> bool {
        match self {
            Self::Bind(_) | Self::Probed { .. } => true,
            Self::Sent { stanza, .. } | Self::Received(stanza, _) => match stanza.kind {
                StanzaType::Iq(kind) => kind.is_request(),
                StanzaType::Message(_) => !stanza.is_error(),
                StanzaType::Presence(_) => !is_reload_notice(stanza),
            },
            _ => false,
        }
    }
}

/// Whether the stanza is unavailable presence from one of the account's own resources to its bare JID. A node sends
/// this to report a session that was lost when the account's previous node crashed.
pub(super) fn is_departure(stanza: &Stanza) -> bool {
    let (Some(from), Some(to), StanzaType::Presence(PresenceType::Unavailable)) =
        (&stanza.from, &stanza.to, stanza.kind)
    else {
        return false;
    };
    from.is_full() && !to.is_full() && from.bare_str() == to.bare_str()
}

/// Whether a client on another domain sent the stanza to the account's bare JID.
#[inline]
pub(super) fn is_from_foreign_client(stanza: &Stanza) -> bool {
    let addresses = stanza.from.as_ref().zip(stanza.to.as_ref());
    addresses
        .is_some_and(|(from, to)| from.is_full() && to.is_bare() && from.domain() != to.domain())
}

/// Returns 1 for a message and 0 for other stanzas.
pub fn messages(kind: StanzaType) -> i64 {
    match kind {
        StanzaType::Message(_) => 1,
        StanzaType::Presence(_) | StanzaType::Iq(_) => 0,
    }
}
