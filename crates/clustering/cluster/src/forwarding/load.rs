//! Size estimates and queue limits of peer messages.

use rookery_delivery::{
    AccountToSessionMessage, FederationBlockUpdate, PeerEnvelope, PeerMessage, RoutedPayload,
    SessionDelivery, SessionToAccountMessage, is_reload_notice,
};
use rookery_stanza::StanzaType;
use rookery_stanza::payload::room_update::RoomUpdate;

/// About how many bytes of memory a peer message takes besides its stanzas.
const MESSAGE_OVERHEAD_BYTES: usize = 200;

/// How full the queue to a peer must be before this message is refused, as a multiple of the
/// configured queue limit.
///
/// The factor is 1 for stanzas that can be bounced, and 4 for other stanzas. `None` means that the
/// message is never refused, because the number of sessions already bounds such messages.
pub(super) fn limit_factor(envelope: &PeerEnvelope) -> Option<usize> {
    match &envelope.message {
        PeerMessage::Stanzas(RoutedPayload::One(stanza, _)) if is_reload_notice(stanza) => None,
        PeerMessage::Stanzas(RoutedPayload::One(stanza, _))
        | PeerMessage::ForService(stanza, _)
            if stanza.kind.gets_error_reply() =>
        {
            Some(1)
        }
        // Always queue error replies and IQ results, even if the queue is full: a sender that gets
        // no error assumes that its stanza was delivered. They cannot pile up, because each sender
        // has a limit on stanzas in flight.
        PeerMessage::Stanzas(RoutedPayload::One(stanza, _))
            if envelope.permit.is_some() && !matches!(stanza.kind, StanzaType::Presence(_)) =>
        {
            None
        }
        // A room's update is an IQ result too. Without it, no subscriber would be woken. The followers' budget bounds these.
        PeerMessage::Stanzas(RoutedPayload::Many(stanza, _))
            if envelope.permit.is_some() && RoomUpdate::concerns_offline_account(stanza) =>
        {
            None
        }
        // A full queue may refuse a client's batch only if every stanza in it can be bounced.
        // Responses and presence cannot be bounced, so refusing would lose them. They cannot pile
        // up, because each session has a limit on stanzas in flight.
        PeerMessage::FromSession(_, SessionToAccountMessage::Submit(batch)) => {
            let is_answerable = batch.iter().all(|sent| sent.stanza.kind.gets_error_reply());
            is_answerable.then_some(1)
        }
        PeerMessage::Stanzas(_) | PeerMessage::ForService(..) | PeerMessage::Notice(_) => Some(4),
        _ => None,
    }
}

/// About how many bytes of memory a peer message takes.
pub(super) fn bytes(message: &PeerMessage) -> usize {
    let content = match message {
        PeerMessage::Stanzas(content) => content.size(),
        PeerMessage::ForService(stanza, _)
        | PeerMessage::Notice(FederationBlockUpdate::BlockList(stanza)) => stanza.size(),
        PeerMessage::FromSession(_, said) => match said {
            SessionToAccountMessage::Submit(batch) => {
                batch.iter().map(|sent| sent.stanza.size()).sum()
            }
            SessionToAccountMessage::Unbind(batch)
            | SessionToAccountMessage::Detached(batch)
            | SessionToAccountMessage::Refused(_, batch) => deliveries(batch),
            SessionToAccountMessage::Confirmed(rows) => size_of_val(&**rows),
            SessionToAccountMessage::Bind(_)
            | SessionToAccountMessage::Connected(_)
            | SessionToAccountMessage::Queued(_)
            | SessionToAccountMessage::Suspend => 0,
        },
        PeerMessage::ToSession(_, AccountToSessionMessage::Deliver(batch)) => deliveries(batch),
        PeerMessage::ToSession(_, AccountToSessionMessage::State(state)) => state.len(),
        PeerMessage::Register(_, sessions) => sessions.iter().map(|it| it.state.len()).sum(),
        _ => 0,
    };
    MESSAGE_OVERHEAD_BYTES + content
}

/// Number of stanzas in a peer message. A fan-out counts as one.
pub(super) fn stanzas(message: &PeerMessage) -> u64 {
    let count = match message {
        PeerMessage::Stanzas(RoutedPayload::One(..) | RoutedPayload::Many(..))
        | PeerMessage::ForService(..) => 1,
        PeerMessage::FromSession(_, SessionToAccountMessage::Submit(batch)) => batch.len(),
        PeerMessage::FromSession(
            _,
            SessionToAccountMessage::Unbind(batch)
            | SessionToAccountMessage::Detached(batch)
            | SessionToAccountMessage::Refused(_, batch),
        )
        | PeerMessage::ToSession(_, AccountToSessionMessage::Deliver(batch)) => batch.len(),
        _ => 0,
    };
    u64::try_from(count).unwrap_or(u64::MAX)
}

fn deliveries(batch: &[SessionDelivery]) -> usize {
    batch.iter().map(|delivery| delivery.stanza.size()).sum()
}
