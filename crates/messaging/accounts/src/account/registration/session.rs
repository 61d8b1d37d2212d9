//! Converts a session to and from its protobuf record.

use std::borrow::Cow;

use rookery_delivery::SessionKey;
use rookery_extension::FeatureStateMap;
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{ClientId, Jid, Stanza};
use rookery_storage::record::RecordDecodeError;

use super::record::{
    AccountSessionRecord, FeatureStateRecord, PendingIqQueryRecord, PresenceRecord,
};
use crate::account::durable;
use crate::account::offline::Inbox;
use crate::account::session::AccountSession;

/// Serialises the state of a session, such as its presence, which the client does not resend when the account moves to
/// another node. `of_account` is the account's feature state.
pub(super) fn write(
    session: &AccountSession,
    of_account: &FeatureStateMap,
    pushes: u64,
) -> AccountSessionRecord {
    let dialogue = session.features.as_deref();
    let questions = dialogue.iter().flat_map(|it| &it.pending_queries);
    let question = |(id, tag): &(std::sync::Arc<str>, String)| PendingIqQueryRecord {
        id: id.to_string(),
        tag: tag.clone(),
    };
    AccountSessionRecord {
        client: session.client.map(|client| client.bytes().to_vec()),
        interested: session.interested,
        groups_version: session.groups_version,
        presence: session.presence.as_ref().map(|presence| PresenceRecord {
            xml: durable::write(&presence.stanza),
            priority: presence.priority.into(),
            sent_at: presence.sent_at,
        }),
        highest: session.highest_priority.into(),
        shared: session
            .directed_recipients
            .iter()
            .map(Jid::to_string)
            .collect(),
        detached: session.detached,
        inactive: session.client_state == ClientState::Inactive,
        topics: dialogue
            .iter()
            .flat_map(|it| &it.topics)
            .map(|topic| topic.clone().into_owned())
            .collect(),
        questions: questions.map(question).collect(),
        kept: dialogue.map_or_else(Vec::new, |it| FeatureStateRecord::all(&it.feature_state)),
        of_account: FeatureStateRecord::all(of_account),
        pushes,
        credential_version: session.credential_version,
        detached_at: session.detached_at,
        has_moved: session.has_moved || (session.suspended && !session.detached),
        is_internal: session.credential_version.is_none(),
        ..AccountSessionRecord::default()
    }
}

/// Restores a session, and returns it with its still serialised feature state.
pub(super) fn read(
    key: SessionKey,
    mut message: AccountSessionRecord,
) -> Result<(AccountSession, Vec<FeatureStateRecord>), RecordDecodeError> {
    let mut session = AccountSession::new(key);
    session.inbox = Inbox::take_from(&mut message)?;
    session.client = client(message.client)?;
    session.interested = message.interested;
    session.groups_version = message.groups_version;
    session.highest_priority = priority(message.highest)?;
    let shared = message.shared.iter().map(|jid| address(jid));
    session.directed_recipients = shared.collect::<Result<_, _>>()?;
    session.detached = message.detached;
    session.detached_at = message.detached_at;
    session.has_moved = message.has_moved;
    session.credential_version = message.credential_version;
    if message.inactive {
        session.client_state = ClientState::Inactive;
        session.attention.reports_state = true;
    }
    for topic in message.topics {
        session.features().follow(Cow::Owned(topic));
    }
    for question in message.questions {
        session
            .features()
            .record_query(question.id.into(), question.tag);
    }

    Ok((session, message.kept))
}

/// Decodes a session's last broadcast presence, its priority and its time.
pub(super) fn presence(
    message: &PresenceRecord,
) -> Result<(Stanza, i8, Option<u64>), RecordDecodeError> {
    Ok((
        stanza(message.xml.clone())?,
        priority(message.priority)?,
        message.sent_at,
    ))
}

pub(super) fn address(jid: &str) -> Result<Jid, RecordDecodeError> {
    Jid::parse(jid).map_err(|_| RecordDecodeError::Field("invalid JID"))
}

pub(in crate::account) fn stanza(xml: Vec<u8>) -> Result<Stanza, RecordDecodeError> {
    durable::read(xml).map_err(|_| RecordDecodeError::Field("invalid stanza"))
}

fn priority(priority: i32) -> Result<i8, RecordDecodeError> {
    i8::try_from(priority).map_err(|_| RecordDecodeError::Field("presence priority out of range"))
}

fn client(client: Option<Vec<u8>>) -> Result<Option<ClientId>, RecordDecodeError> {
    let bytes = client.map(<[u8; 16]>::try_from).transpose();
    let bytes = bytes.map_err(|_| RecordDecodeError::Field("invalid client id"))?;
    Ok(bytes.map(ClientId::new))
}

// === impl AccountSession ===

impl AccountSession {
    /// Restores the session's feature state.
    pub(super) fn restore_feature_state(&mut self, kept: FeatureStateMap) {
        if !kept.is_empty() {
            self.features().feature_state = kept;
        }
    }
}
