//! What peer messages weigh.

use rookery_delivery::{Delivery, Envelope, FromSession, Notice, PeerMessage, Stanzas, ToSession};
use rookery_stanza::Kind;

/// About how many bytes of memory a peer message takes besides its stanzas.
const MESSAGE: usize = 200;

/// How full a queue may be for a peer message: so many times what is allowed. What can be answered with an error is refused first,
/// and other stanzas when there is far too much. The rest is bounded by the sessions that there are.
pub(super) fn patience(envelope: &Envelope) -> Option<usize> {
    match &envelope.message {
        PeerMessage::Stanzas(Stanzas::One(stanza, _)) | PeerMessage::ForService(stanza, _)
            if stanza.kind.is_answerable() =>
        {
            Some(1)
        }
        // Without its error a sender takes its stanza for delivered. The sender's credit bounds errors and answers.
        PeerMessage::Stanzas(Stanzas::One(stanza, _))
            if envelope.permit.is_some() && !matches!(stanza.kind, Kind::Presence(_)) =>
        {
            None
        }
        // Answers and presence would be lost. The credit of their session bounds them.
        PeerMessage::FromSession(_, FromSession::Submit(batch)) => {
            let is_answerable = batch.iter().all(|sent| sent.stanza.kind.is_answerable());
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
        PeerMessage::ForService(stanza, _) | PeerMessage::Notice(Notice::BlockList(stanza)) => {
            stanza.size()
        }
        PeerMessage::FromSession(_, said) => match said {
            FromSession::Submit(batch) => batch.iter().map(|sent| sent.stanza.size()).sum(),
            FromSession::Unbind(batch)
            | FromSession::Detached(batch)
            | FromSession::Refused(_, batch) => deliveries(batch),
            FromSession::Confirmed(rows) => size_of_val(&**rows),
            FromSession::Bind(_)
            | FromSession::Connected(_)
            | FromSession::Queued(_)
            | FromSession::Suspend => 0,
        },
        PeerMessage::ToSession(_, ToSession::Deliver(batch)) => deliveries(batch),
        PeerMessage::ToSession(_, ToSession::State(state)) => state.len(),
        PeerMessage::Register(_, sessions) => sessions.iter().map(|it| it.state.len()).sum(),
        _ => 0,
    };
    MESSAGE + content
}

/// How many stanzas a peer message has; one for several recipients is one.
pub(super) fn stanzas(message: &PeerMessage) -> u64 {
    let count = match message {
        PeerMessage::Stanzas(Stanzas::One(..) | Stanzas::Many(..))
        | PeerMessage::ForService(..) => 1,
        PeerMessage::FromSession(_, FromSession::Submit(batch)) => batch.len(),
        PeerMessage::FromSession(
            _,
            FromSession::Unbind(batch)
            | FromSession::Detached(batch)
            | FromSession::Refused(_, batch),
        )
        | PeerMessage::ToSession(_, ToSession::Deliver(batch)) => batch.len(),
        _ => 0,
    };
    u64::try_from(count).unwrap_or(u64::MAX)
}

fn deliveries(batch: &[Delivery]) -> usize {
    batch.iter().map(|delivery| delivery.stanza.size()).sum()
}
