//! Homes that leave this node: what they have not begun goes back to its senders.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use rookery_accounts::{Cause, Input, Waiting};
use rookery_delivery::{Delivery, Permit, SessionId, Source};
use rookery_stanza::{BareJid, Kind};

use super::super::HomeShard;
use super::super::slots::Slots;
use super::Remote;
use crate::metrics::{HomeMove, Outcome};

/// What a session was not handed any more, and who sent it: it is not settled before the next home has it.
type Late = (Vec<Delivery>, Vec<Permit>);

// === impl Remote ===

impl Remote {
    pub(super) fn see_whether_it_leaves(&mut self, account: &BareJid, slots: &mut Slots) {
        if let Some(slot) = slots.of(account)
            && self.nodes.home(account).is_some()
        {
            slot.home.scheduler.is_leaving = true;
            self.leaving.insert(account.clone());
        }
    }

    /// The nodes are others now: accounts without a session may belong elsewhere.
    pub(in crate::shard) fn nodes_changed(&mut self, slots: &mut Slots) {
        let mut leaving = Vec::new();
        for slot in slots.watched() {
            let account = slot.home.account.jid();
            let is_idle = slot.home.account.is_idle() && account.local().is_some();
            if is_idle && self.nodes.home(account).is_some() {
                leaving.push(account.clone());
            }
        }
        for account in leaving {
            self.see_whether_it_leaves(&account, slots);
        }
    }

    /// Tells other nodes what they get back.
    pub(in crate::shard) fn send_back(&mut self) {
        self.returns.post(&*self.nodes);
    }
}

// === impl HomeShard ===

impl HomeShard {
    /// Something came from another node for an account whose home is elsewhere.
    pub(super) fn give_back(&mut self, account: &BareJid, cause: &Cause) {
        if let Some(remote) = &mut self.remote {
            (remote.returns).give_back(account, cause.source, cause.permit.clone());
        }
    }

    /// A node wants back what has not begun of its peer messages about an account.
    pub(super) fn recalled(&mut self, account: &BareJid, cause: Cause) {
        if let Some(remote) = &mut self.remote {
            remote.see_whether_it_leaves(account, &mut self.slots);
        }
        // A home that gathers may wait for that node to register its sessions, which that node does after the answer.
        if self.slots.of(account).is_some_and(|it| !it.is_gathering()) {
            return self.enter(account, Input::Recall, cause);
        }
        self.answer_recall(account, cause.source);
    }

    /// Gives back what the sender of a recall has waiting here, and answers it.
    pub(in crate::shard) fn answer_recall(&mut self, account: &BareJid, recall: Source) {
        if let (Source::Node { node, .. }, Some(slot)) = (recall, self.slots.of(account)) {
            for (input, cause) in slot.home.waiting.take_from(node) {
                self.give_back_unbegun(account, &input, &cause);
            }
        }
        if let Some(remote) = &mut self.remote {
            remote.returns.answer_recall(account, recall);
        }
    }

    /// What waited for a home here goes back.
    pub(super) fn give_back_unbegun(&mut self, account: &BareJid, input: &Input, cause: &Cause) {
        if let Input::Bind(bind) = input {
            self.sessions.binding.remove(&bind.session);
        }
        if let Input::Received(stanza, _) = input
            && let Kind::Message(_) = stanza.kind
        {
            self.metrics.settle(stanza.kind, Outcome::Node);
        }
        self.give_back(account, cause);
    }

    /// The home of an account has moved, as the routing table says.
    pub(in crate::shard) fn moved(&mut self, account: &BareJid) {
        if let Some(remote) = &mut self.remote {
            remote.see_whether_it_leaves(account, &mut self.slots);
        }
        self.follow_home(account);
        self.look_after_leaving();
    }

    /// A later home has opened the log of an account.
    pub(in crate::shard) fn fenced(&mut self, account: &BareJid, epoch: u64) {
        if let Some(slot) = self.slots.of(account) {
            slot.shared().fenced_by = epoch;
        }
        if let Some(remote) = &mut self.remote {
            remote.leaving.insert(account.clone());
        }
    }

    /// Has those homes leave that have nothing under way any more.
    pub(super) fn look_after_leaving(&mut self) {
        let leaving = self
            .remote
            .as_mut()
            .map(|it| std::mem::take(&mut it.leaving));
        for account in leaving.unwrap_or_default() {
            if !self.leave(&account)
                && let Some(remote) = &mut self.remote
            {
                remote.leaving.insert(account);
            }
        }
    }

    /// Whether an account is where it belongs now.
    fn leave(&mut self, account: &BareJid) -> bool {
        let there = self.remote.as_ref().and_then(|it| it.nodes.home(account));
        let epoch = self.epoch(account);
        let Some(place) = self.slots.find(account) else {
            return true;
        };
        let Some(slot) = self.slots.get_mut(place) else {
            return true;
        };
        if there.is_none() {
            let fenced_by = slot.shared().fenced_by;
            if !slot.may_leave() || epoch < fenced_by {
                return false;
            }
            // It was elsewhere for a while, and begins here again.
            self.part_with(account);
            return true;
        }
        slot.home.scheduler.is_leaving = true;
        let had = slot.home.account.take_had();
        if !had.is_empty() {
            self.confirm(account, had);
            return false;
        }
        if !slot.may_leave() {
            return false;
        }
        self.part_with(account);
        true
    }

    /// Lets a home go: its sessions here register with the next one.
    fn part_with(&mut self, account: &BareJid) {
        let Some(place) = self.slots.find(account) else {
            return;
        };
        let Some(slot) = self.slots.get_mut(place) else {
            return;
        };
        let (bound, _) = slot.home.account.session_ids();
        let states: Vec<_> = bound
            .into_iter()
            .filter_map(|id| Some((id, slot.home.account.state(id)?)))
            .collect();
        let (held, unnoted) = (slot.home.account.take_held(), slot.home.account.unnoted());
        let (mut waiting, sent) = (slot.home.waiting.take(), slot.shared().sent.clone());
        self.slots.remove(place);
        if !states.is_empty() {
            self.metrics.online(account.domain(), -1);
        }
        self.metrics.moves.of(HomeMove::Left).increment();
        let here = self.remote.as_ref().map(|it| it.sessions_here(account));
        let here = here.unwrap_or_default();
        let (mut sessions, mut late) = (Vec::new(), Vec::new());
        for (id, (state, rows)) in states {
            self.hand_over_to(id);
            if here.contains(&id) {
                self.sessions.keep_state(id, state, rows, &unnoted);
                sessions.push(id);
            } else {
                late.push(self.part_with_one_elsewhere(account, id, &state));
            }
        }
        late.extend(self.register_again(account, &mut waiting, &here, &mut sessions));
        // What sessions elsewhere were not handed any more is older than all that waited.
        let late = late.into_iter();
        let late = late.flat_map(|(batch, by)| self.sent_again(batch, Permit::of_all(by)));
        let mut own: VecDeque<Waiting> = late.collect();
        own.extend(self.give_back_all(account, waiting));
        self.register_and_send(account, (sessions, Vec::new()), sent, own);
        for (session, batch) in held {
            self.dispatcher.todo.undelivered(account, session, batch);
        }
    }

    /// A session that lives on another node, or does so by now: what it was not handed any more.
    fn part_with_one_elsewhere(&mut self, account: &BareJid, id: SessionId, state: &Bytes) -> Late {
        let Some(port) = self.sessions.ports.get_mut(&id) else {
            return Late::default();
        };
        let permits = std::mem::take(&mut port.permits);
        if port.is_here() {
            return (self.part_with_session(account, id), permits);
        }
        if let Some(far) = &port.far {
            // Its node says this to the next home.
            far.tell_state(state.clone(), None);
        }
        let rest = std::mem::take(&mut port.outgoing);
        self.sessions.ports.remove(&id);
        (rest, permits)
    }

    /// Sessions that have registered and were not taken up yet do so again with the next home. Returns what those were not handed
    /// any more that live elsewhere.
    fn register_again(
        &mut self,
        account: &BareJid,
        waiting: &mut VecDeque<Waiting>,
        here: &BTreeSet<SessionId>,
        sessions: &mut Vec<SessionId>,
    ) -> Vec<Late> {
        let mut late = Vec::new();
        waiting.retain(|(input, _)| {
            let Input::Registered(registered) = input else {
                return true;
            };
            for session in registered {
                let id = session.key.id;
                if !here.contains(&id) {
                    late.push(self.part_with_one_elsewhere(account, id, &session.state));
                } else if !sessions.contains(&id) {
                    let (state, rows) = (session.state.clone(), session.unconfirmed.clone());
                    self.sessions
                        .keep_state(id, state, rows, &session.confirmed);
                    sessions.push(id);
                }
            }
            false
        });
        late
    }

    /// What waited for a home goes back to the nodes that sent it. Returns what was sent from this node.
    fn give_back_all(
        &mut self,
        account: &BareJid,
        waiting: VecDeque<Waiting>,
    ) -> VecDeque<Waiting> {
        let mut own = VecDeque::new();
        for (input, mut cause) in waiting {
            if let (Input::Recall, Some(remote)) = (&input, &mut self.remote) {
                remote.returns.answer_recall(account, cause.source);
            } else if cause.source == Source::Here {
                if let Input::Sent { .. } = &input {
                    cause.permit = cause.permit.map(Permit::back);
                }
                own.push_back((input, cause));
            } else {
                self.give_back_unbegun(account, &input, &cause);
            }
        }
        own
    }
}
