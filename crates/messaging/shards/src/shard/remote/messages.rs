//! Converts the inputs of an account to messages for the node that owns the account, and back.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use rookery_accounts::{AccountInput, InputSourceAndPermit, ResourceBindRequest, messages};
use rookery_delivery::{
    ClientStanza, FlowControlPermit, NodeId, PeerEnvelope, PeerMessage, RoutedPayload, SessionId,
    SessionKey, SessionToAccountMessage, StanzaSourceNode,
};
use rookery_stanza::{BareJid, Condition, Jid, StanzaType};

use super::super::sessions::BindingSession;
use super::AccountInputDestination;
use super::AccountToNodeRouter;
use super::homes::AccountOnOtherNode;
use super::returned::input_of;
use crate::metrics::{FullQueueLabel, SessionStateLabel};

// === impl AccountToNodeRouter: peer messages to other nodes ===

impl AccountToNodeRouter<'_> {
    /// Sends a stanza or event to the other node that owns the account.
    pub(super) fn send_to_home(
        &mut self,
        node: NodeId,
        account: &BareJid,
        input: AccountInput,
        permit: Option<FlowControlPermit>,
    ) {
        // The receiving node identifies the session by its id alone, so the bare JID can stand in
        // for the session's full JID.
        let jid = account.to_jid();
        let by = |id: SessionId| SessionKey { jid, id };
        let (session, from_session) = match input {
            AccountInput::Received(stanza, ingress) => {
                let message = PeerMessage::Stanzas(RoutedPayload::One(stanza, ingress));
                return self.post(node, [account], message, permit);
            }
            AccountInput::Probed { from } => {
                let probe = RoutedPayload::Probe(from, vec![account.to_jid()]);
                return self.post(node, [account], PeerMessage::Stanzas(probe), permit);
            }
            AccountInput::Sent {
                session,
                stanza,
                ingress,
            } => {
                let sent = self.with_ingress_id(ClientStanza { stanza, ingress });
                (session, SessionToAccountMessage::Submit(vec![sent]))
            }
            AccountInput::Bind(bind) => return self.send_bind(node, account, bind, permit),
            AccountInput::Unbound {
                session,
                mut undelivered,
            } => {
                undelivered.extend(self.end_session(account, session.id));
                (session, SessionToAccountMessage::Unbind(undelivered))
            }
            AccountInput::Detached { session, waiting } => {
                let sessions = &mut self.local.sessions;
                sessions.cancel_move(session, SessionStateLabel::Detached);
                (by(session), SessionToAccountMessage::Detached(waiting))
            }
            AccountInput::Connected(session, state) => {
                self.local.sessions.cancel_move(session, state.into());
                (by(session), SessionToAccountMessage::Connected(state))
            }
            AccountInput::Suspend(session) => (by(session), SessionToAccountMessage::Suspend),
            AccountInput::Confirmed { session, rows } => {
                self.local.sessions.record_confirmed(session, &rows);
                (by(session), SessionToAccountMessage::Confirmed(rows))
            }
            AccountInput::Refused {
                session,
                why,
                batch,
            } => (by(session), SessionToAccountMessage::Refused(why, batch)),
            // These events arise on the node that owns the account, and are never sent to another
            // node.
            AccountInput::Registered(_)
            | AccountInput::Recall
            | AccountInput::Expired(_)
            | AccountInput::RepeatPresence(_)
            | AccountInput::GroupsChanged
            | AccountInput::RoomsTimerExpired
            | AccountInput::DeadlinePassed
            | AccountInput::SessionsLost(_) => return,
        };
        let message = PeerMessage::FromSession(session, from_session);
        self.post(node, [account], message, permit);
    }

    fn send_bind(
        &mut self,
        node: NodeId,
        account: &BareJid,
        bind: ResourceBindRequest,
        permit: Option<FlowControlPermit>,
    ) {
        let resource = bind.resource.as_ref().unwrap_or(&bind.random);
        let Ok(jid) = account.with_resource(resource) else {
            // An invalid resource gets `bad-request` (RFC 6120 §7.7.2.1).
            let input = AccountInput::Bind(bind);
            return self.local.refuse(input, Condition::BadRequest, None);
        };
        let id = bind.session;
        let bind = SessionToAccountMessage::Bind(bind.params);
        let message = PeerMessage::FromSession(SessionKey { jid, id }, bind);
        self.post(node, [account], message, permit);
    }

    /// Gives a client's message or presence a deduplication id. It is resent if the node that owns the
    /// sender's account crashes while handling it.
    fn with_ingress_id(&mut self, mut sent: ClientStanza) -> ClientStanza {
        if let (StanzaType::Message(_) | StanzaType::Presence(_), None, Some(remote)) =
            (sent.stanza.kind, sent.ingress, &mut self.local.remote)
        {
            sent.ingress = Some(remote.ingress.next_id());
        }
        sent
    }

    /// Sends a message to another node, and records its sequence number in the outbox of each
    /// account in `about`. If such an account moves, the message can then be resent in order.
    pub(super) fn post(
        &mut self,
        node: NodeId,
        about: impl IntoIterator<Item = impl Borrow<BareJid>>,
        message: PeerMessage,
        permit: Option<FlowControlPermit>,
    ) {
        let permit = match &message {
            PeerMessage::FromSession(session, SessionToAccountMessage::Submit(_)) => {
                let account = session.jid.bare();
                let remote = self.local.remote.as_mut();
                if let Some(remote) = remote {
                    let new = || AccountOnOtherNode::new(node);
                    remote.homes.entry(account.clone()).or_insert_with(new);
                }
                self.count_sent(&account, permit)
            }
            _ => permit,
        };
        let Some(remote) = &mut self.local.remote else {
            return;
        };
        let stanzas = stanzas(&message);
        let envelope = PeerEnvelope {
            permit,
            ..message.into()
        };
        match remote.nodes.post(node, envelope) {
            Ok(number) => {
                for account in about {
                    if let Some(home) = remote.homes.get_mut(account.borrow()) {
                        home.outbox.posted(number);
                    } else {
                        let mut home = AccountOnOtherNode::new(node);
                        home.outbox.posted(number);
                        remote.homes.insert(account.borrow().clone(), home);
                    }
                }
                self.local.metrics.count_forwarded(stanzas);
            }
            Err(envelope) => self.not_posted(node, *envelope),
        }
    }

    /// Reroutes or refuses a peer message that was rejected because its node is down or its queue is full.
    fn not_posted(&mut self, node: NodeId, envelope: PeerEnvelope) {
        for (account, input, cause) in self.inputs_of(envelope) {
            if self.location(&account, StanzaSourceNode::Here)
                != AccountInputDestination::OnNode(node)
            {
                self.route_input(&account, input, cause);
                continue;
            }
            self.local
                .metrics
                .rejected
                .of(FullQueueLabel::Node)
                .increment();
            match &input {
                AccountInput::Sent { stanza, .. } | AccountInput::Received(stanza, _)
                    if !stanza.kind.gets_error_reply() =>
                {
                    self.local
                        .dispatcher
                        .count_dropped(&RoutedPayload::One(stanza.clone(), None));
                }
                _ => self
                    .local
                    .refuse(input, Condition::ResourceConstraint, cause.permit.as_ref()),
            }
        }
    }
}

// === impl AccountToNodeRouter: peer messages from other nodes ===

impl AccountToNodeRouter<'_> {
    /// Handles a peer message from another node.
    pub(in crate::shard) fn handle_peer_message(&mut self, from: NodeId, envelope: PeerEnvelope) {
        let is_over = |remote: &super::ShardClusterState| remote.down_nodes.contains(&from);
        if self.local.remote.as_deref().is_some_and(is_over) {
            return;
        }
        self.count_accepted(&envelope.message);
        let PeerEnvelope {
            message,
            permit,
            number,
            items,
        } = envelope;
        let cause = InputSourceAndPermit {
            permit,
            source: StanzaSourceNode::Node {
                node: from,
                number,
                item: 0,
            },
        };
        match message {
            PeerMessage::Stanzas(content) => {
                let probes = self.probes_after(&content, from);
                self.route_with_indices(content, cause, items.as_deref());
                for probe in probes {
                    self.local.dispatcher.send(probe, None);
                }
            }
            PeerMessage::FromSession(key, from_session) => {
                self.handle_from_session(key, from_session, cause);
            }
            PeerMessage::ToSession(key, to_session) => {
                self.handle_to_session(from, &key, to_session, cause.permit);
            }
            PeerMessage::Register(account, sessions) => self.register(from, &account, sessions),
            PeerMessage::AskToRegister(account) => self.asked_to_register(&account),
            PeerMessage::Recall(account) => self.recalled(&account, cause),
            PeerMessage::Returned(back) => self.handle_returned(from, &back),
            // These peer messages never reach this actor: the service router and the node-to-node
            // queues handle them earlier.
            PeerMessage::ForService(..) | PeerMessage::Notice(_) | PeerMessage::Flush => {}
            PeerMessage::CloseAccount(account, reason) => {
                self.close_account_anywhere(&account, reason, cause);
            }
        }
    }

    /// Counts the `<message/>` stanzas in a peer message as accepted.
    fn count_accepted(&self, message: &PeerMessage) {
        if let Some((kind, count)) = stanzas(message) {
            (0..messages(kind) * count).for_each(|_| self.local.metrics.count_accepted());
        }
    }

    /// Routes stanzas to accounts of this shard. A fan-out is sent once to each remote node.
    pub(in crate::shard) fn route_stanzas(
        &mut self,
        content: RoutedPayload,
        cause: InputSourceAndPermit,
    ) {
        self.route_with_indices(content, cause, None);
    }

    /// Routes stanzas to accounts of this worker thread. If these are only some of the recipients
    /// of a message from another node, `items` holds their indices in its full recipient list.
    fn route_with_indices(
        &mut self,
        content: RoutedPayload,
        cause: InputSourceAndPermit,
        items: Option<&[u32]>,
    ) {
        match content {
            RoutedPayload::One(stanza, ingress) => {
                if let Some(account) = stanza.to.as_ref().map(Jid::bare) {
                    self.route_input(&account, AccountInput::Received(stanza, ingress), cause);
                }
            }
            RoutedPayload::Many(stanza, to) => {
                let input = |to: Jid| AccountInput::Received(stanza.clone().with_to(to), None);
                let away = |to: Vec<Jid>| RoutedPayload::Many(stanza.clone(), to);
                self.fan_out(to, &cause, items, input, away);
            }
            RoutedPayload::Probe(from, to) => {
                let input = |_| AccountInput::Probed { from: from.clone() };
                let away = |to: Vec<Jid>| RoutedPayload::Probe(from.clone(), to);
                self.fan_out(to, &cause, items, input, away);
            }
        }
    }

    fn fan_out(
        &mut self,
        to: Vec<Jid>,
        cause: &InputSourceAndPermit,
        items: Option<&[u32]>,
        input: impl Fn(Jid) -> AccountInput,
        away: impl Fn(Vec<Jid>) -> RoutedPayload,
    ) {
        let mut nodes: BTreeMap<NodeId, Vec<Jid>> = BTreeMap::new();
        for (at, to) in (0..).zip(to) {
            let account = to.bare();
            let item = usize::try_from(at)
                .ok()
                .and_then(|at| items?.get(at).copied());
            let at = item.unwrap_or(at);
            match self.location(&account, cause.source) {
                AccountInputDestination::OnNode(node) => nodes.entry(node).or_default().push(to),
                _ => self.route_input(
                    &account,
                    input(to),
                    InputSourceAndPermit {
                        source: cause.source.item(at),
                        ..cause.clone()
                    },
                ),
            }
        }
        for (node, to) in nodes {
            let about: Vec<BareJid> = to.iter().map(Jid::bare).collect();
            let message = PeerMessage::Stanzas(away(to));
            self.post(node, &about, message, cause.permit.clone());
        }
    }

    /// Routes a client's batch of stanzas to the actor of its account, on this node or another.
    pub(in crate::shard) fn submit(
        &mut self,
        session: SessionKey,
        batch: impl IntoIterator<Item = ClientStanza>,
        mut cause: InputSourceAndPermit,
    ) {
        let account = session.jid.bare();
        if self.local.remote.is_some() && cause.source == StanzaSourceNode::Here {
            let remote = self.local.remote.as_ref();
            let is_behind = remote.is_some_and(|remote| remote.held_inputs.contains_key(&account));
            match self.location(&account, cause.source) {
                AccountInputDestination::OnNode(node) if !is_behind => {
                    let batch = batch.into_iter().map(|sent| self.with_ingress_id(sent));
                    let from_session = SessionToAccountMessage::Submit(batch.collect());
                    let message = PeerMessage::FromSession(session, from_session);
                    return self.post(node, [&account], message, cause.permit);
                }
                AccountInputDestination::Here if !is_behind => {
                    cause.permit = self.count_sent(&account, cause.permit);
                }
                _ => {}
            }
        }
        for (at, ClientStanza { stanza, ingress }) in (0..).zip(batch) {
            let session = session.clone();
            let input = AccountInput::Sent {
                session,
                stanza,
                ingress,
            };
            self.route_input(
                &account,
                input,
                InputSourceAndPermit {
                    source: cause.source.item(at),
                    ..cause.clone()
                },
            );
        }
    }

    /// Handles a message from a session on another node to the actor of its account.
    fn handle_from_session(
        &mut self,
        key: SessionKey,
        from_session: SessionToAccountMessage,
        cause: InputSourceAndPermit,
    ) {
        let account = key.jid.bare();
        match &from_session {
            SessionToAccountMessage::Queued(bytes) => {
                let remote_port = self
                    .local
                    .sessions
                    .ports
                    .get(&key.id)
                    .and_then(|port| port.remote_port.as_ref());
                return remote_port
                    .into_iter()
                    .for_each(|remote_port| remote_port.set_reported_queue(*bytes));
            }
            SessionToAccountMessage::Bind(_)
                if self.location(&account, cause.source) == AccountInputDestination::Here =>
            {
                self.expect_binding(&key, cause.source);
            }
            _ => {}
        }
        match from_session {
            SessionToAccountMessage::Submit(batch) => self.submit(key, batch, cause),
            from_session => {
                if let Some(input) = input_of(key, from_session) {
                    self.route_input(&account, input, cause);
                }
            }
        }
    }

    /// Records the pending bind of a remote session.
    fn expect_binding(&mut self, key: &SessionKey, source: StanzaSourceNode) {
        // After a node crash, a session that is already bound may resend its bind request. Do not answer it twice.
        let is_known = self.local.sessions.binding.contains_key(&key.id)
            || self.local.sessions.ports.contains_key(&key.id);
        if let (StanzaSourceNode::Node { node, .. }, false) = (source, is_known)
            && let Some(remote) = &self.local.remote
        {
            let remote_port = remote.remote_session(key, node);
            self.local
                .sessions
                .binding
                .insert(key.id, BindingSession::remote(remote_port));
        }
    }
}

/// The kind and number of the stanzas in a peer message, for the metrics. Excludes stanzas that
/// come straight from a client, because the client's account counts those.
fn stanzas(message: &PeerMessage) -> Option<(StanzaType, i64)> {
    match message {
        PeerMessage::Stanzas(RoutedPayload::One(stanza, _)) => Some((stanza.kind, 1)),
        PeerMessage::Stanzas(RoutedPayload::Many(stanza, to)) => {
            Some((stanza.kind, i64::try_from(to.len()).unwrap_or(i64::MAX)))
        }
        _ => None,
    }
}
