//! Feeds inputs to the test server's accounts, and performs their effects.

use super::*;

impl TestServer {
    pub(super) fn handle(&mut self, jid: &BareJid, input: Input) {
        if !self.accounts.contains_key(jid) {
            if !input.concerns_absent() {
                if let Input::Received(stanza, _) = input {
                    self.settle(stanza.kind, Outcome::Dropped);
                }
                return;
            }
            self.homes += 1;
            let home = Home::new(Account::new(jid.clone(), self.homes));
            self.accounts.insert(jid.clone(), home);
            if !self.load(jid) {
                self.accounts.remove(jid);
                return self.refuse_input(input);
            }
        }
        self.work(jid, Some((input, Cause::default())), PendingSteps::new());
        let home = &self.accounts[jid].account;
        if home.is_idle() && !home.is_stored() {
            self.accounts.remove(jid);
        }
    }

    fn entities(&self) -> Entities {
        Entities {
            store: Arc::<MemoryStore>::clone(&self.store),
            log: Arc::<MemoryLog>::clone(&self.log),
        }
    }

    /// Loads the account. Returns `false` if the store fails.
    fn load(&mut self, jid: &BareJid) -> bool {
        let kinds = self.rules.features.data_kinds();
        let entities = self.entities();
        let found = open_account(&entities, jid, Fence::NONE, kinds);
        let (stored, owed_summary) = match found.now_or_never().unwrap() {
            Ok((Opening::Found(state, tail), owed_summary)) => {
                let kept = self.rules.features.keep(&state.data).unwrap();
                (Some((state, kept, tail)), owed_summary)
            }
            Ok(_) => (None, OwedSummary::default()),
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
        steps: PendingSteps,
    ) {
        let home = self.accounts.get_mut(jid).unwrap();
        let mut turn = home
            .scheduler
            .begin(steps, false)
            .expect("the store answers at once");
        while let Some((home, cx)) = self.home(jid)
            && let Some((input, cause)) = home.next(&turn, &mut first)
        {
            let (messages, waiting) = (input.messages(), home.waiting.messages());
            let mut step = Step::default();
            let held = turn.steps.len();
            let handled = home.handle(&mut turn, (input, &cause), &cx, &mut step);
            handled.expect("no panic");
            let held = turn.steps[held..].iter();
            let held: i64 = held.map(|(step, _)| step.messages()).sum();
            let again = home.waiting.messages() - waiting;
            assert_eq!(
                messages,
                step.messages() + held + again,
                "message count changed: {step:?}"
            );
            self.perform_all(jid, step);
        }
        match self.accounts.get_mut(jid).unwrap().end(turn, first) {
            NextAction::Write(steps) => self.write(jid, steps),
            NextAction::Open if self.load(jid) => self.work(jid, None, PendingSteps::new()),
            NextAction::Open => self.not_loaded(jid),
            NextAction::Wait | NextAction::Leave | NextAction::Rest => {}
        }
    }

    fn not_loaded(&mut self, jid: &BareJid) {
        let (home, cx) = self.home(jid).unwrap();
        let (refused, handled) = home.not_loaded(&cx);
        for (input, _) in refused {
            self.refuse_input(input);
        }
        for effect in handled.into_iter().flat_map(|(effects, _)| effects.0) {
            self.perform(jid, effect);
        }
    }

    fn home(&mut self, jid: &BareJid) -> Option<(&mut Home, Context<'_>)> {
        let cx = Context {
            rules: &self.rules,
            now: self.now,
            promised: self.promised,
            is_only_home: self.is_only_home,
        };
        Some((self.accounts.get_mut(jid)?, cx))
    }

    fn perform_all(&mut self, account: &BareJid, step: Step) {
        for effect in step.effects.0 {
            self.perform(account, effect);
        }
    }

    /// Performs the writes of these steps synchronously.
    fn write(&mut self, jid: &BareJid, mut steps: PendingSteps) {
        let mut job = Job::new(jid.clone(), self.accounts[jid].account.epoch());
        let is_full = self.full.as_ref() == Some(jid);
        for (write, _) in steps.iter_mut().flat_map(|(step, _)| &mut step.writes) {
            match write.change {
                Change::Append(_) if is_full => continue,
                Change::Read(_) => self.reads += 1,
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
            let count =
                |steps: &PendingSteps| steps.iter().map(|(step, _)| step.messages()).sum::<i64>();
            let (messages, fenced) = (
                count(&done.steps) + count(&done.unblocked),
                done.answer.fenced,
            );
            let Continuation {
                steps,
                mut turn,
                is_broken,
            } = home.go_on(done, &cx);
            assert!(!is_broken);
            assert_eq!(messages, count(&steps), "message count changed: {steps:?}");
            for (mut step, cause) in steps {
                let (home, _) = self.home(jid).unwrap();
                home.hold(&mut turn, &mut step, &cause);
                self.perform_all(jid, step);
            }
            if let Some(epoch) = fenced {
                // The fenced home continues in the role of its successor.
                let (home, _) = self.home(jid).unwrap();
                home.account.begin_epoch(epoch);
                home.scheduler.is_fenced = false;
            }
            self.work(jid, None, turn.steps);
        }
    }

    pub(super) fn refuse_input(&mut self, input: Input) {
        let (mut stanza, sent) = match input {
            Input::Sent {
                session, stanza, ..
            } => (stanza.with_from(session.jid), true),
            Input::Received(stanza, _) => (stanza, false),
            Input::Bind(bind) => {
                let error = Condition::ResourceConstraint.into();
                self.bound.insert(bind.session.0, Err(error));
                return;
            }
            _ => return,
        };
        if let (Kind::Message(_), true) = (stanza.kind, sent) {
            self.ledger.accepted += 1;
        }
        stanza.to.get_or_insert_with(|| jid("example.com"));
        self.bounce(&stanza, &Condition::ResourceConstraint.into());
    }

    fn perform(&mut self, account: &BareJid, effect: Effect) {
        match effect {
            Effect::Deliver(session, delivery) => self.deliver(account, session, delivery),
            Effect::Route(stanza) | Effect::Introduce(stanza, _) => self.route(stanza, None),
            Effect::PassOn(stanza, ingress) => self.route(stanza, Some(ingress)),
            // Rows whose confirmation fails are delivered again.
            Effect::Confirm(rows) => drop(self.log.confirm(account, rows).now_or_never().unwrap()),
            Effect::FanOut { stanza, to } => {
                for to in to {
                    let stanza = stanza.clone().with_to(to.clone());
                    self.todo
                        .push_back((to.bare(), Input::Received(stanza, None)));
                }
            }
            Effect::Probe { from, to } => {
                for to in to {
                    self.todo
                        .push_back((to.bare(), Input::Probed { from: from.clone() }));
                }
            }
            Effect::Bounce(stanza, error) => self.bounce(&stanza, &error),
            Effect::Unknown(message) => {
                self.bounce(&message, &Condition::ServiceUnavailable.into());
            }
            Effect::Return(session, stanza, error) => {
                if let Some(reply) = self.error_reply(&stanza, &error) {
                    self.settle(reply.kind, Outcome::Local);
                    self.deliver(account, session, reply.into());
                }
            }
            Effect::Later(..) | Effect::Results(..) | Effect::Again(_) => {
                panic!("unexpected deferred reply")
            }
            Effect::Accepted => self.ledger.accepted += 1,
            Effect::Settled(kind, outcome) => self.settle(kind, outcome),
            Effect::Unreadable => panic!("everything stored can be read"),
            Effect::Uncopied(_) => self.uncopied += 1,
            Effect::Bound(session, answer) => self.answer_bind(session, answer),
            Effect::Revoke => self.transcript.push("revoked".to_owned()),
            Effect::Close(session, why) => {
                self.transcript.push(format!("{}: {why:?}", session.0));
                self.closed.insert(session.0);
            }
            Effect::End(_) => {
                let (bound, _) = self.accounts[account].account.session_ids();
                self.closed
                    .extend(bound.into_iter().map(|session| session.0));
            }
            Effect::Forget(session) => {
                self.clients.retain(|_, client| client.session != session.0);
            }
            Effect::State(..)
            | Effect::Suspended(_)
            | Effect::Expire(_)
            | Effect::Online(_)
            | Effect::Limited(_) => {}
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

    fn route(&mut self, stanza: Stanza, ingress: Option<IngressId>) {
        let to = stanza.to.as_ref().unwrap().bare();
        self.todo.push_back((to, Input::Received(stanza, ingress)));
    }

    fn deliver(&mut self, account: &BareJid, session: SessionId, delivery: Delivery) {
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
            None => RejectReason::Gone,
        };
        let refused = Input::Refused {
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
            self.settle(stanza.kind, Outcome::Dropped);
            return None;
        };
        self.settle(stanza.kind, Outcome::Bounced);
        if let Kind::Message(_) = reply.kind {
            self.ledger.accepted += 1;
        }
        Some(reply)
    }

    pub(super) fn settle(&mut self, kind: Kind, outcome: Outcome) {
        use rookery_telemetry::Label;
        if let Kind::Message(_) = kind {
            *self.ledger.settled.entry(outcome.value()).or_default() += 1;
        }
    }

    /// Asserts that memory matches the store and that every message is accounted for.
    pub(super) fn check(&self) {
        let settled: i64 = self.ledger.settled.values().sum();
        let paused = self.accounts.values();
        let paused = paused.filter(|home| home.account.has_suspended());
        let waiting: i64 = paused.map(|home| home.waiting.messages()).sum();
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
                    home.account.roster.to_stored(),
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
    let input = Input::Received(message.with_to(account.to_jid()), None);
    let (home, cx) = server.home(&account).unwrap();
    let mut turn = home.scheduler.begin(PendingSteps::new(), false).unwrap();
    let (cause, mut step) = (Cause::default(), Step::default());
    let handled = home.handle(&mut turn, (input, &cause), &cx, &mut step);
    assert!(handled.is_err());
}
