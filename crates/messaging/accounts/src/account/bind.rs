//! Binding and unbinding of resources (RFC 6120 §7).

use rookery_delivery::{
    BatchRejectReason, BindParams, ExceededLimit, SessionCloseReason, SessionDelivery, SessionId,
    SessionKey,
};
use rookery_stanza::{ClientId, Condition, Jid, StanzaError, StanzaErrorType, ns};

use super::effect::{AccountEffect, AccountEffects, AccountInputOutcome};
use super::push::Device;
use super::{Account, AccountExistence, AccountInputContext, ResourceBindRequest};
use crate::config::BindConflictPolicy;

/// A bind request that waits for the resource's current session to end.
#[derive(Debug)]
pub(super) struct PendingBind {
    pub(super) session: SessionId,
    pub(super) jid: Jid,
    pub(super) params: BindParams,
}

impl Account {
    /// Handles a request to bind a resource (RFC 6120 §7.6, §7.7).
    pub(super) fn bind(
        &mut self,
        bind: ResourceBindRequest,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (session, terms) = (bind.session, bind.params);
        // The bind request may be a duplicate, resent after the node that owned the account crashed.
        let is_known = self.sessions.get(session).is_some()
            || self
                .pending
                .iter()
                .any(|pending| pending.session == session);
        if is_known {
            return;
        }
        let out = step.next_effects();
        match self.choose_resource(bind, cx, out) {
            Ok((jid, None)) => self.add_bound_session(session, jid, terms, cx, step),
            Ok((jid, Some(old))) => {
                self.displace(old, SessionCloseReason::Conflict, out);
                // If two bind requests wait for the same resource, the later one wins and the earlier gets `conflict`.
                while let Some(at) = self.pending.iter().position(|pending| pending.jid == jid) {
                    let earlier = self.pending.swap_remove(at);
                    let error = Box::new(Condition::Conflict.into());
                    out.push(AccountEffect::Bound(earlier.session, Err(error)));
                }
                self.pending.push(PendingBind {
                    session,
                    jid,
                    params: terms,
                });
            }
            Err(error) => out.push(AccountEffect::Bound(session, Err(Box::new(error)))),
        }
    }

    /// Chooses the full JID for a binding client. Also returns any session that holds this JID and must end first.
    fn choose_resource(
        &mut self,
        bind: ResourceBindRequest,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) -> Result<(Jid, Option<SessionId>), StanzaError> {
        if self.refuses(&bind.params, cx.now) {
            return Err(Condition::NotAuthorized.into());
        }
        // The host may have been removed since the client authenticated.
        let host = self.host(cx).ok_or(Condition::NotAllowed)?;
        if !self.exists() {
            if !host.anonymous {
                return Err(Condition::NotAllowed.into());
            }
            self.existence = AccountExistence::Anonymous;
        }
        let config = cx.env.config.get();
        let random = |random: &str| {
            self.jid
                .with_resource(random)
                .map_err(|_| Condition::InternalServerError)
        };
        // RFC 6120 §7.7.2.1: a resource that is empty or invalid under RFC 7622 gets `bad-request`.
        let jid = match bind.resource.as_deref() {
            None => random(&bind.random)?,
            Some(resource) => self
                .jid
                .with_resource(resource)
                .map_err(|_| Condition::BadRequest)?,
        };
        let old = self.sessions.at(&jid);
        // The old session always gives up the resource if it belongs to the same client or has no
        // connection. The conflict policy (RFC 6120 §7.7.2.2) protects only connected sessions,
        // because a disconnected one loses nothing but the chance to resume.
        let gives_way = old.is_some_and(|old| {
            old.is_detached() || (old.client.is_some() && old.client == bind.params.client)
        });
        let old = old.map(|session| session.key.id);
        let (jid, old) = match (old, config.resource_conflict) {
            (Some(old), _) if gives_way => return Ok((jid, Some(old))),
            (None, _) => (jid, None),
            (Some(old), BindConflictPolicy::TerminateOld) => return Ok((jid, Some(old))),
            (Some(_), BindConflictPolicy::NewResource) => (random(&bind.random)?, None),
            (Some(_), BindConflictPolicy::DenyNew) => {
                // Refuse the new session with `conflict` (RFC 6120 §7.7.2.2).
                return Err(
                    StanzaError::new(Condition::Conflict).with_type(StanzaErrorType::Modify)
                );
            }
        };
        if self.sessions.len() + self.pending.len() >= config.sessions_per_account {
            out.push(AccountEffect::Limited(ExceededLimit::Sessions));
            return Err(Condition::ResourceConstraint.into()); // §7.6.2.1
        }
        Ok((jid, old))
    }

    fn add_bound_session(
        &mut self,
        session: SessionId,
        jid: Jid,
        terms: BindParams,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        self.with_contacts(cx, step, |it, step| it.end_directed(cx, step));
        if self.sessions.is_empty() {
            step.next_effects().push(AccountEffect::Online(true));
        }
        let key = SessionKey { jid, id: session };
        self.sessions.add(key.clone());
        if let Some(bound) = self.sessions.get_mut(session) {
            bound.client = terms.client;
            bound.credential_version = terms
                .connected_at
                .map(|_| self.access.version(terms.client));
            bound.inbox = self.owed.new_inbox();
            if terms.carbons {
                bound.features().follow(ns::CARBONS);
            }
        }
        if terms.archive && self.is_archived(cx) {
            step.summarize_log(key);
        } else {
            step.next_effects().bound(key, None);
        }
        if let Some(client) = terms.client {
            // End the earlier sessions of the same client (XEP-0386 §"Performing the bind").
            self.end_client(
                client,
                Some(session),
                SessionCloseReason::Conflict,
                step.next_effects(),
            );
        }
    }

    /// Closes all sessions of a client, except the session `but`.
    pub(super) fn end_client(
        &mut self,
        client: ClientId,
        but: Option<SessionId>,
        reason: SessionCloseReason,
        out: &mut AccountEffects,
    ) {
        let others = self.sessions.iter().filter_map(|session| {
            let is_other = session.client == Some(client) && Some(session.key.id) != but;
            is_other.then_some(session.key.id)
        });
        for old in others.collect::<Vec<_>>() {
            self.displace(old, reason, out);
        }
    }

    /// Closes all sessions except the one with the JID `but`, and refuses logins that have not bound a resource yet.
    pub(super) fn end_others(
        &mut self,
        but: Option<&Jid>,
        reason: SessionCloseReason,
        out: &mut AccountEffects,
    ) {
        let others = self.sessions.iter();
        let others = others.filter(|session| Some(&session.key.jid) != but);
        for old in others.map(|session| session.key.id).collect::<Vec<_>>() {
            self.displace(old, reason, out);
        }
        for pending in std::mem::take(&mut self.pending) {
            let error = Box::new(Condition::NotAuthorized.into());
            out.push(AccountEffect::Bound(pending.session, Err(error)));
        }
        out.push(AccountEffect::Reload);
    }

    /// Closes a session and stops delivering to it.
    pub(super) fn displace(
        &mut self,
        old: SessionId,
        reason: SessionCloseReason,
        out: &mut AccountEffects,
    ) {
        match self.sessions.get_mut(old) {
            Some(session) => session.close(reason, out),
            None => out.push(AccountEffect::Close(old, reason)),
        }
    }

    /// Stops delivering to a session that has ended but whose unbind is still queued. This keeps it from being chosen
    /// as the recipient of offline messages, for example.
    pub fn expect_end(&mut self, id: SessionId) {
        if let Some(session) = self.sessions.get_mut(id) {
            session.hold();
        }
    }

    /// Handles the end of a session: notifies contacts (RFC 6121 §4.5.2), passes the resource to a waiting bind, and
    /// reroutes undelivered stanzas.
    pub(super) fn unbound(
        &mut self,
        key: &SessionKey,
        undelivered: Vec<SessionDelivery>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let mut ended = self.sessions.remove(key.id);
        let mut returned = undelivered;
        // Free the resource even if the session is unknown here. It may have been bound while the account was on a node
        // that has since crashed.
        step.next_effects().push(AccountEffect::Forget(key.id));
        if let Some(session) = &mut ended {
            returned.extend(session.take_undelivered());
        }
        self.note_returned(ended.as_ref(), &returned, cx);
        if let Some(session) = &mut ended {
            self.note_expiry(session, cx, step);
            self.with_contacts(cx, step, |it, step| it.gone_offline(session, cx, step));
            if self.sessions.is_empty() {
                step.next_effects().push(AccountEffect::Online(false));
            }
            let is_lost = returned.is_empty() && session.sent_rows().next().is_some();
            self.offline().release_rows(session, step);
            if is_lost {
                self.note_lost_session(cx);
            }
            self.bind_next_pending(&key.jid, cx, step);
        }
        self.reroute_all(returned, ended.as_ref(), cx, step);
        self.notify_devices(ended.as_ref(), cx, step);
        self.push.forget_device(Device::key_of(key.id));
        self.store_room_positions(step);
    }

    /// Gives a resource that became free to the session that waits for it, unless the account was removed or
    /// the login revoked in the meantime.
    fn bind_next_pending(
        &mut self,
        jid: &Jid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let Some(at) = self.pending.iter().position(|pending| pending.jid == *jid) else {
            return;
        };
        let next = self.pending.swap_remove(at);
        if self.exists() && !self.refuses(&next.params, cx.now) {
            self.add_bound_session(next.session, next.jid, next.params, cx, step);
        } else {
            let error = Box::new(Condition::NotAllowed.into());
            step.next_effects()
                .push(AccountEffect::Bound(next.session, Err(error)));
        }
    }

    /// Handles a batch of stanzas that a session could not accept, and stops delivering to that session.
    ///
    /// The batch is rerouted only when the session unbinds, so that the older stanzas in its queue go first.
    pub(super) fn refused(
        &mut self,
        id: SessionId,
        why: BatchRejectReason,
        batch: Vec<SessionDelivery>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let Some(session) = self.sessions.get_mut(id) else {
            self.note_returned(None, &batch, cx);
            return self.reroute_all(batch, None, cx, step);
        };
        if !session.is_held() {
            step.next_effects().push(AccountEffect::Expire(id));
        }
        session.hold_rejected(batch, step.next_effects());
        if why == BatchRejectReason::Busy {
            step.next_effects()
                .push(AccountEffect::Close(id, SessionCloseReason::SlowConsumer));
        }
    }

    /// Forcibly unbinds a session that was told to close and has not unbound in time.
    pub(super) fn expired(
        &mut self,
        id: SessionId,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if let Some(session) = self.sessions.get(id) {
            let key = session.key.clone();
            self.unbound(&key, Vec::new(), cx, step);
        }
    }
}
