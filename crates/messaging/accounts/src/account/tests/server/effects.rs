//! Feeds inputs to the test server's accounts, and performs their effects.

use super::*;

impl TestServer {
    pub(super) fn handle(&mut self, jid: &BareJid, input: AccountInput) {
        if !self.accounts.contains_key(jid) {
            if !input.needs_offline_account() {
                if let AccountInput::Received(stanza, _) = input {
                    self.settle(stanza.kind, RoutingOutcome::Dropped);
                }
                return;
            }
            self.homes += 1;
            let home = AccountActorState::new(Account::new(jid.clone(), self.homes));
            self.accounts.insert(jid.clone(), home);
            if !self.load(jid) {
                self.accounts.remove(jid);
                return self.refuse_input(input);
            }
        }
        self.work(
            jid,
            Some((input, InputSourceAndPermit::default())),
            EffectsAwaitingStoreWrite::new(),
        );
        let home = &self.accounts[jid].account;
        if home.is_idle() && !home.is_stored() {
            self.accounts.remove(jid);
        }
    }

    fn entities(&self) -> StoreAndMessageLog {
        StoreAndMessageLog {
            store: Arc::<MemoryStore>::clone(&self.store),
            log: Arc::<MemoryMessageLog>::clone(&self.log),
        }
    }

    /// Loads the account. Returns `false` if the store fails.
    fn load(&mut self, jid: &BareJid) -> bool {
        let kinds = self.rules.features.data_kinds();
        let entities = self.entities();
        let found = open_account(&entities, jid, WriteFencingToken::NONE, kinds);
        let (stored, owed_summary) = match found.now_or_never().unwrap() {
            Ok((OpenForWritingResult::Found(state, tail), owed_summary)) => {
                let kept = self.rules.features.load_account_data(&state.data).unwrap();
                (Some((state, kept, tail)), owed_summary)
            }
            Ok(_) => (None, UnackedMessageSummary::default()),
            Err(_) => return false,
        };
        self.accounts
            .get_mut(jid)
            .unwrap()
            .loaded(stored, owed_summary);
        true
    }

    pub(super) fn work(
        &mut self,
        jid: &BareJid,
        mut first: Option<QueuedInput>,
        steps: EffectsAwaitingStoreWrite,
    ) {
        let home = self.accounts.get_mut(jid).unwrap();
        let mut turn = home
            .scheduler
            .begin(steps, false)
            .expect("the store answers at once");
        while let Some((home, cx)) = self.home(jid)
            && let Some((input, cause)) = home.next(&turn, &mut first)
        {
            let (messages, waiting) = (input.messages(), home.queue.messages());
            let mut step = AccountInputOutcome::default();
            let held = turn.steps.len();
            let handled = home.handle(&mut turn, input, &cause, &cx, &mut step);
            handled.expect("no panic");
            let held = turn.steps[held..].iter();
            let held: i64 = held.map(|(step, _)| step.messages()).sum();
            let again = home.queue.messages() - waiting;
            assert_eq!(
                messages,
                step.messages() + held + again,
                "message count changed: {step:?}"
            );
            self.perform_all(jid, step);
        }
        match self.accounts.get_mut(jid).unwrap().end(turn, first) {
            AccountSchedulerAction::Write(steps) => self.write(jid, steps),
            AccountSchedulerAction::Open if self.load(jid) => {
                self.work(jid, None, EffectsAwaitingStoreWrite::new());
            }
            AccountSchedulerAction::Open => self.not_loaded(jid),
            AccountSchedulerAction::Wait
            | AccountSchedulerAction::Leave
            | AccountSchedulerAction::Idle => {}
        }
    }

    fn not_loaded(&mut self, jid: &BareJid) {
        let (home, cx) = self.home(jid).unwrap();
        let (refused, handled) = home.load_failed(&cx);
        for (input, _) in refused {
            self.refuse_input(input);
        }
        for effect in handled.into_iter().flat_map(|(effects, _)| effects.0) {
            self.perform(jid, effect);
        }
    }

    fn home(&mut self, jid: &BareJid) -> Option<(&mut AccountActorState, AccountInputContext<'_>)> {
        let cx = AccountInputContext {
            env: &self.rules,
            now: self.now,
            must_be_durable: self.promised,
            is_only_home: self.is_only_home,
        };
        Some((self.accounts.get_mut(jid)?, cx))
    }

    fn perform_all(&mut self, account: &BareJid, step: AccountInputOutcome) {
        for effect in step.effects.0 {
            self.perform(account, effect);
        }
    }

    /// Runs the account's pending store operations (`steps`) synchronously, then performs the
    /// actions that waited for them.
    fn write(&mut self, jid: &BareJid, mut steps: EffectsAwaitingStoreWrite) {
        let mut job = AccountStoreJob::new(jid.clone(), self.accounts[jid].account.epoch());
        let is_full = self.full.as_ref() == Some(jid);
        for (write, _) in steps.iter_mut().flat_map(|(step, _)| &mut step.writes) {
            match write.change {
                AccountStoreOperation::Append(_) if is_full => continue,
                AccountStoreOperation::Read(_) => self.reads += 1,
                _ => {}
            }
            let account = &mut self.accounts.get_mut(jid).unwrap().account;
            job.add(&mut write.change, &mut account.writer);
        }
        let answers = job.run(&self.entities(), None).now_or_never();
        let (home, _) = self.home(jid).unwrap();
        home.scheduler.start_job(1, steps, true);
        home.scheduler
            .answered(1, answers.expect("the store is synchronous"));
        while let Some((home, cx)) = self.home(jid)
            && let Some(done) = home.scheduler.take_done()
        {
            let count = |steps: &EffectsAwaitingStoreWrite| {
                steps.iter().map(|(step, _)| step.messages()).sum::<i64>()
            };
            let (messages, fenced) = (
                count(&done.steps) + count(&done.unblocked),
                done.answer.fenced,
            );
            let ActionsAfterStoreReply {
                steps,
                mut turn,
                has_panicked: is_broken,
            } = home.continue_after_job(done, &cx);
            assert!(!is_broken);
            assert_eq!(messages, count(&steps), "message count changed: {steps:?}");
            for (mut step, cause) in steps {
                let (home, _) = self.home(jid).unwrap();
                home.hold(&mut turn, &mut step, &cause);
                self.perform_all(jid, step);
            }
            if let Some(epoch) = fenced {
                // The store rejected the write because the test simulated a takeover by another node. Adopt that node's
                // fencing token (epoch), so that this account instance can play the new owner.
                let (home, _) = self.home(jid).unwrap();
                home.account.begin_epoch(epoch);
                home.scheduler.is_fenced = false;
            }
            self.work(jid, None, turn.steps);
        }
    }

    pub(super) fn refuse_input(&mut self, input: AccountInput) {
        let error = StanzaError::from(Condition::ResourceConstraint);
        match input {
            // As a shard does, return it straight to the session, past the account's queue and filters.
            AccountInput::Sent {
                session,
                mut stanza,
                ..
            } => {
                if let StanzaType::Message(_) = stanza.kind {
                    self.ledger.accepted += 1;
                }
                stanza.to.get_or_insert_with(|| jid("example.com"));
                let account = session.jid.bare();
                let returned = AccountEffect::Return(
                    session.id,
                    stanza.with_from(session.jid),
                    Box::new(error),
                );
                self.perform(&account, returned);
            }
            AccountInput::Received(stanza, _) => self.bounce(&stanza, &error),
            AccountInput::Bind(bind) => drop(self.bound.insert(bind.session.0, Err(error))),
            _ => {}
        }
    }

    fn perform(&mut self, account: &BareJid, effect: AccountEffect) {
        match effect {
            AccountEffect::Deliver(session, delivery) => self.deliver(account, session, delivery),
            AccountEffect::Route(stanza) | AccountEffect::SendSessionPresence(stanza, _) => {
                self.route(stanza, None);
            }
            AccountEffect::Forward(stanza, ingress) => self.route(stanza, Some(ingress)),
            // Ignore a failure to record the confirmation: the messages are then delivered again.
            AccountEffect::Confirm(rows) => {
                drop(self.log.confirm(account, rows).now_or_never().unwrap());
            }
            AccountEffect::FanOut { stanza, to } => {
                for to in to {
                    let stanza = stanza.clone().with_to(to.clone());
                    self.todo
                        .push_back((to.bare(), AccountInput::Received(stanza, None)));
                }
            }
            AccountEffect::Probe { from, to } => {
                let probe = |to: &Jid| (to.bare(), AccountInput::Probed { from: from.clone() });
                self.todo.extend(to.iter().map(probe));
            }
            AccountEffect::Bounce(stanza, error) => self.bounce(&stanza, &error),
            AccountEffect::BounceUnknownAccount(message) => {
                self.bounce(&message, &Condition::ServiceUnavailable.into());
            }
            AccountEffect::Return(session, stanza, error) => {
                if let Some(reply) = self.error_reply(&stanza, &error) {
                    self.settle(reply.kind, RoutingOutcome::Local);
                    self.deliver(account, session, reply.into());
                }
            }
            AccountEffect::AnswerLater(..)
            | AccountEffect::Results(..)
            | AccountEffect::NotificationsAbandoned(_)
            | AccountEffect::Redo(_) => panic!("unexpected deferred work"),
            AccountEffect::Accepted => self.ledger.accepted += 1,
            AccountEffect::Settled(kind, outcome) => self.settle(kind, outcome),
            AccountEffect::Unreadable => panic!("everything stored can be read"),
            AccountEffect::ArchiveCopyLost(_) => self.uncopied += 1,
            AccountEffect::Bound(session, answer) => self.answer_bind(session, answer),
            AccountEffect::StartRoomsTimer => self.transcript.push("rooms timer".to_owned()),
            AccountEffect::Trace(_) => panic!("no account is traced"),
            AccountEffect::Reload => self.transcript.push("reloaded".to_owned()),
            AccountEffect::Close(session, why) => {
                self.transcript.push(format!("{}: {why:?}", session.0));
                self.closed.insert(session.0);
            }
            AccountEffect::End(_) => {
                let (bound, _) = self.accounts[account].account.session_ids();
                self.closed.extend(bound.into_iter().map(|it| it.0));
            }
            AccountEffect::Forget(session) => {
                self.clients.retain(|_, client| client.session != session.0);
            }
            AccountEffect::State(..)
            | AccountEffect::Suspended(_)
            | AccountEffect::Expire(_)
            | AccountEffect::Online(_)
            | AccountEffect::Report(_)
            | AccountEffect::Limited(_) => {}
        }
    }

    fn answer_bind(&mut self, session: SessionId, answer: Result<BoundResource, Box<StanzaError>>) {
        self.transcript.push(format!("{}: {answer:?}", session.0));
        if let Ok(BoundResource { jid, archive }) = &answer {
            (self.archives).extend(archive.clone().map(|archive| (session.0, archive)));
            let client = Client {
                session: session.0,
                ..Client::default()
            };
            self.clients.insert(jid.clone(), client);
        }
        self.bound.insert(
            session.0,
            answer.map(|bound| bound.jid).map_err(|error| *error),
        );
    }

    fn route(&mut self, stanza: Stanza, ingress: Option<StanzaDedupId>) {
        let to = stanza.to.as_ref().unwrap().bare();
        self.todo
            .push_back((to, AccountInput::Received(stanza, ingress)));
    }

    fn deliver(&mut self, account: &BareJid, session: SessionId, delivery: SessionDelivery) {
        let mut stanza = delivery.stanza.clone();
        stanza.retain(|name| !name.is("stanza-id", ns::STANZA_ID));
        let (_, transcript) = split_version(&write(&stanza));
        self.transcript.push(format!("{}: {transcript}", session.0));
        let client = self
            .clients
            .values_mut()
            .find(|client| client.session == session.0);
        let why = match client {
            Some(Client {
                refuses: None,
                received,
                ..
            }) => return received.push(delivery),
            Some(client) => client.refuses.unwrap(),
            None => BatchRejectReason::Gone,
        };
        let refused = AccountInput::Refused {
            session,
            why,
            batch: vec![delivery],
        };
        self.todo.push_back((account.clone(), refused));
    }

    pub(super) fn bounce(&mut self, stanza: &Stanza, error: &StanzaError) {
        if let Some(reply) = self.error_reply(stanza, error) {
            self.route(reply, None);
        }
    }

    fn error_reply(&mut self, stanza: &Stanza, error: &StanzaError) -> Option<Stanza> {
        let Some(reply) = stanza.error_reply(error) else {
            self.settle(stanza.kind, RoutingOutcome::Dropped);
            return None;
        };
        self.settle(stanza.kind, RoutingOutcome::Bounced);
        if let StanzaType::Message(_) = reply.kind {
            self.ledger.accepted += 1;
        }
        Some(reply)
    }

    pub(super) fn settle(&mut self, kind: StanzaType, outcome: RoutingOutcome) {
        use rookery_telemetry::MetricLabel;
        if let StanzaType::Message(_) = kind {
            *self.ledger.settled.entry(outcome.value()).or_default() += 1;
        }
    }

    /// Asserts that memory matches the store and that every message is accounted for.
    pub(super) fn check(&self) {
        let settled: i64 = self.ledger.settled.values().sum();
        let paused = self.accounts.values();
        let paused = paused.filter(|home| home.account.has_suspended());
        let waiting: i64 = paused.map(|home| home.queue.messages()).sum();
        assert_eq!(
            self.ledger.accepted,
            settled + waiting + self.ledger.lost,
            "the ledger: {:?}",
            self.ledger
        );
        if self.failing {
            return;
        }
        for (jid, home) in &self.accounts {
            let loaded = self.store.load_account(jid, &[]).now_or_never().unwrap();
            if let Some(stored) = loaded.unwrap() {
                assert_eq!(
                    home.account.contacts.roster().to_stored(),
                    stored.roster,
                    "the roster of {jid}"
                );
            }
        }
    }
}

#[test]
fn a_panic_of_the_state_machine_is_reported_and_contained() {
    let mut server = TestServer::new(&["romeo"]);
    server.login("romeo@example.com/orchard");
    let account = bare("romeo@example.com");
    let message = Stanza::message(rookery_stanza::MessageType::Chat).with_id("mistake");
    let input = AccountInput::Received(message.with_to(account.to_jid()), None);
    let (home, cx) = server.home(&account).unwrap();
    let mut turn = home
        .scheduler
        .begin(EffectsAwaitingStoreWrite::new(), false)
        .unwrap();
    let (cause, mut step) = (
        InputSourceAndPermit::default(),
        AccountInputOutcome::default(),
    );
    let handled = home.handle(&mut turn, input, &cause, &cx, &mut step);
    assert!(handled.is_err());
}
