//! Restores an account's existing sessions on the node that takes over the account.
//!
//! That node starts from the store, which has no session state. So the node that owns an account sends that state to
//! the session's node whenever it changes ([`Account::serialize_session`]), and the session's node passes it to the
//! next owner. A crash of the owner thus loses no state.
//!
//! `record` defines the format, with golden bytes; `session` converts a session to and from it.

mod record;
mod session;

use bytes::Bytes;
use rookery_delivery::{
    SessionCloseReason, SessionDelivery, SessionId, SessionKey, SessionRegistration,
};
use rookery_stanza::StoredMessageId;
use rookery_storage::StoreError;
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

use super::effect::{AccountEffect, AccountInputOutcome};
use super::{Account, AccountExistence, AccountInputContext};
pub(super) use record::{
    AccountSessionRecord, BacklogRecord, DeferredPushRecord, MessageLogIdRecord,
    UnstoredMessageRecord,
};
use record::{FeatureStateRecord, LegacyAccountRecord};
pub(super) use session::stanza;

/// Decodes the legacy record in which earlier versions saved all sessions of an account.
pub fn decode_legacy_sessions(known: &[u8]) -> Result<Vec<SessionRegistration>, StoreError> {
    let LegacyAccountRecord { sessions, kept } = LegacyAccountRecord::from_record(known)?;
    let read = |mut message: AccountSessionRecord| {
        let jid = session::address(&std::mem::take(&mut message.jid))?;
        let id = SessionId(std::mem::take(&mut message.id));
        let unconfirmed = std::mem::take(&mut message.unconfirmed);
        message.of_account.clone_from(&kept);
        Ok(SessionRegistration {
            key: SessionKey { jid, id },
            state: message.to_record().into(),
            unconfirmed: unconfirmed.into_iter().map(StoredMessageId::from).collect(),
            confirmed: Vec::new(),
            is_suspended: false,
        })
    };
    let read = sessions.into_iter().map(read);
    let read: Result<_, RecordDecodeError> = read.collect();
    read.map_err(|error| StoreError::Corrupt(format!("{}: {error}", LegacyAccountRecord::NAME)))
}

impl Account {
    /// Serialises the state of a session, and returns it with the ids of the messages that its client has not
    /// confirmed.
    pub fn serialize_session(&self, id: SessionId) -> Option<(Bytes, Vec<StoredMessageId>)> {
        let session = self.sessions.get(id)?;
        let mut message = session::write(session, &self.feature_state, self.iq_ids.0);
        session.inbox.write(&mut message);
        self.contacts.write(&mut message);
        let may_be_writing = session.suspended || self.records.deadline().is_some();
        self.rooms.write(id, may_be_writing, &mut message);
        let connected = (!session.is_detached()).then_some(&session.key.jid);
        self.push.write(connected, &mut message);
        message.move_confirmations = self
            .sessions
            .confirmed_during_moves()
            .map(Into::into)
            .collect();
        let unconfirmed = session.sent_rows().chain(self.rooms.unconfirmed(id));
        Some((message.to_record().into(), unconfirmed.collect()))
    }

    /// Whether deliveries to a session are paused because it is moving to another node.
    pub fn is_suspended(&self, id: SessionId) -> bool {
        self.sessions.get(id).is_some_and(|it| it.suspended)
    }

    /// Whether any session of the account is moving to another node, with deliveries to it paused.
    pub fn has_suspended(&self) -> bool {
        self.sessions.iter().any(|it| it.suspended)
    }

    /// Takes the stanzas that arrived for closing sessions and are waiting to be rerouted.
    pub fn take_held(&mut self) -> Vec<(SessionId, Vec<SessionDelivery>)> {
        let held = self.sessions.iter_mut().filter(|session| session.is_held());
        held.map(|session| (session.key.id, session.take_held()))
            .collect()
    }

    /// Adds the sessions that were bound before this node took over the account. For a session that
    /// is already known, adds the messages that another node has delivered to it meanwhile.
    ///
    /// A session is closed if its saved state for a stanza filter cannot be decoded. Its client
    /// must then bind again.
    pub(super) fn register(
        &mut self,
        sessions: Vec<SessionRegistration>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let was_online = !self.sessions.is_empty();
        let (mut confirmed, mut registered) = (Vec::new(), Vec::new());
        for registration in sessions {
            let SessionRegistration {
                key,
                state,
                mut unconfirmed,
                confirmed: mut some,
                is_suspended,
            } = registration;
            registered.push(key.id);
            self.rooms.register(key.id, &mut unconfirmed);
            if self.sessions.get(key.id).is_none() {
                confirmed.extend(self.add_registered(key.clone(), &state, cx, step));
            }
            self.note_confirmed(key.id, &some, cx);
            self.rooms.confirm(key.id, &mut some, step);
            self.offline().register(key.id, unconfirmed, &some);
            confirmed.extend(some);
            if let Some(session) = self.sessions.get_mut(key.id) {
                session.has_moved |= session.suspended && !session.detached;
                session.suspended = is_suspended;
            }
        }
        if !was_online && !self.sessions.is_empty() {
            step.next_effects().push(AccountEffect::Online(true));
        }
        self.close_revoked(cx.now, step.next_effects());
        self.rooms.start_timer(step);
        self.offline()
            .finish_registration(!was_online, &registered, confirmed, step);
    }

    /// Adds a session that was bound before this node took over the account. Closes the session if the account no
    /// longer exists or the session's state is unreadable. Returns the confirmations that the state carries.
    fn add_registered(
        &mut self,
        key: SessionKey,
        state: &[u8],
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) -> Vec<StoredMessageId> {
        if !self.exists() && self.host(cx).is_some_and(|host| host.anonymous) {
            self.existence = AccountExistence::Anonymous;
        }
        let (id, mut end) = (
            key.id,
            (!self.exists()).then_some(SessionCloseReason::NotAuthorized),
        );
        let confirmed = self.restore_session(key.clone(), state, cx);
        if let Err(error) = &confirmed {
            tracing::error!(session = %key.jid, %error, "cannot decode a session's saved state after this node took over its account; the session is closed and the client must log in again");
            if self.sessions.get(id).is_none() {
                self.sessions.add(key);
            }
            end = Some(SessionCloseReason::Internal);
        }
        if let Some(session) = self.sessions.get(id).filter(|it| !it.is_active()) {
            step.next_effects()
                .push(AccountEffect::State(id, session.state()));
        }
        if let Some(reason) = end {
            self.displace(id, reason, step.next_effects());
        }
        confirmed.unwrap_or_default()
    }

    /// Adds a session from its serialised `state`, including its presence and the data that
    /// features keep for the session and the account. Returns the confirmations that it carries.
    fn restore_session(
        &mut self,
        key: SessionKey,
        state: &[u8],
        cx: &AccountInputContext<'_>,
    ) -> Result<Vec<StoredMessageId>, StoreError> {
        if state.is_empty() {
            // The account's previous node crashed before it sent any state for this session, so start with none.
            let id = key.id;
            self.sessions.add(key);
            if let Some(session) = self.sessions.get_mut(id) {
                session.credential_version = Some(self.access.version(None));
            }
            return Ok(Vec::new());
        }
        let (id, mut message) = (key.id, AccountSessionRecord::from_record(state)?);
        let corrupt =
            |error| StoreError::Corrupt(format!("{}: {error}", AccountSessionRecord::NAME));
        self.iq_ids.0 = self.iq_ids.0.max(message.pushes);
        self.contacts.restore(&message);
        self.rooms.restore(id, &message);
        self.push.restore(&mut message);
        let confirmed = std::mem::take(&mut message.move_confirmations);
        let of_account = std::mem::take(&mut message.of_account);

        let presence = message.presence.take();
        let presence = presence.as_ref().map(session::presence).transpose();
        let presence = presence.map_err(corrupt)?;
        let is_internal = message.is_internal;
        let (mut session, kept) = session::read(key, message).map_err(corrupt)?;
        if !is_internal {
            // A session that release 0.1.0 has bound has no version.
            let current = self.access.version(session.client);
            session.credential_version.get_or_insert(current);
        }
        session.has_restored_presence = presence.is_some();
        self.sessions.push(session);
        if let Some((stanza, priority, sent_at)) = presence {
            self.sessions.set_available(id, stanza, priority, sent_at);
        }
        let features = &cx.env.features;
        let of_account =
            features.restore_session_data(&FeatureStateRecord::read_all(of_account))?;
        self.feature_state.add_missing(of_account);
        let kept = features.restore_session_data(&FeatureStateRecord::read_all(kept))?;
        if let Some(session) = self.sessions.get_mut(id) {
            session.restore_feature_state(kept);
        }
        Ok(confirmed.into_iter().map(Into::into).collect())
    }
}
