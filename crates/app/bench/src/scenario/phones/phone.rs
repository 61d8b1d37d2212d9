//! The device that performs an account's actions.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::{Instant, sleep_until};

use super::inbox::DeviceInbox;
use super::mix::{self, Action, Device};
use super::tally::ActionId;
use super::{PHONE_RESOURCE, RunContext};
use crate::accounts;
use crate::error::BenchError;
use crate::pacing::Pacer;
use crate::payload::{self, BenchStanzaPayload};
use crate::session::BenchSession;

/// The length of a message body or status text.
const TEXT_BYTES: usize = 100;

pub(super) struct Phone {
    context: Arc<RunContext>,
    account: u32,
    session: BenchSession,
    pacer: Pacer,
    inbox: DeviceInbox,
    /// The full JID of the chat partner's phone.
    partner: String,
    room: String,
    /// The number of actions started.
    step: u64,
    /// A resumption that waits for the server's acks, so that the phone has nothing to resend.
    resumption: Option<ActionId>,
}

// === impl Phone ===

impl Phone {
    pub(super) fn new(
        context: Arc<RunContext>,
        account: u32,
        session: BenchSession,
        pacer: Pacer,
        room: String,
    ) -> Self {
        let options = context.harness.options();
        let partner = accounts::jid(options, mix::chat_partner(options, account));
        Self {
            context,
            account,
            session,
            pacer,
            inbox: DeviceInbox::new(Device::Phone(account)),
            partner: format!("{partner}/{PHONE_RESOURCE}"),
            room,
            step: 0,
            resumption: None,
        }
    }

    pub(super) async fn run(mut self) -> Result<BenchSession, BenchError> {
        let context = Arc::clone(&self.context);
        let completions = context.tally.lock().completions(self.account);
        let mut is_active = true;
        loop {
            self.inbox.read(&context, &mut self.session)?;
            let now = Instant::now();
            if is_active && self.is_finished(now) {
                is_active = false;
                context.active_phones.fetch_sub(1, Ordering::AcqRel);
            }
            if context.is_over(now) {
                context.late.lock().add(&self.pacer.late);
                return Ok(self.session);
            }
            while self.resumption.is_none()
                && let Some(at) = self.pacer.take(now, self.in_flight())
            {
                self.start_action(at);
            }
            self.session.flush().await?;
            let wake_at = match self.resumption {
                Some(id) if self.session.unacknowledged() == 0 && !self.inbox.is_catching_up() => {
                    Box::pin(self.resume(id)).await?;
                    continue;
                }
                Some(_) => context.window.wake_at(now),
                None => self.pacer.wake_at(now),
            };
            tokio::select! {
                filled = self.session.fill() => filled?,
                () = completions.notified() => {}
                () = sleep_until(wake_at) => {}
            }
        }
    }

    fn in_flight(&self) -> u64 {
        self.context.tally.lock().in_flight(self.account)
    }

    /// Whether the last action has been delivered and acknowledged.
    fn is_finished(&self, now: Instant) -> bool {
        self.pacer.is_finished(now) && self.in_flight() == 0 && self.session.unacknowledged() == 0
    }

    fn start_action(&mut self, at: Instant) {
        let action = Action::at(self.account, self.step);
        self.step += 1;
        let id = self.context.tally.lock().start(action, self.account, at);
        let message = |kind, to| {
            let (name, run, number) = (action.name(), self.context.harness.run_id, id.number);
            let body = self.text(id, at);
            format!(
                "<message type='{kind}' to='{to}' id='{name}-{run}-{number}'><body>{body}</body></message>"
            )
        };
        let stanza = match action {
            Action::Chat => message("chat", &self.partner),
            Action::RoomMessage => message("groupchat", &self.room),
            Action::Presence => format!(
                "<presence><status>{}</status></presence>",
                self.text(id, at)
            ),
            Action::CatchUp => self.inbox.start_catch_up(id),
            Action::Resumption => {
                self.resumption = Some(id);
                return;
            }
        };
        self.session.queue(&stanza);
    }

    /// The body or status text that identifies an action.
    fn text(&self, id: ActionId, at: Instant) -> String {
        let harness = &self.context.harness;
        let payload = BenchStanzaPayload {
            run_id: harness.run_id,
            sender: id.sender,
            number: id.number,
            nanoseconds: harness.nanoseconds(at),
        };
        let mut text = Vec::with_capacity(TEXT_BYTES);
        payload.write(&mut text);
        text.extend([b'x'; TEXT_BYTES - payload::LENGTH]);
        String::from_utf8(text).unwrap_or_default()
    }

    /// Drops the connection, and resumes the stream on a new one (XEP-0198 §5).
    async fn resume(&mut self, id: ActionId) -> Result<(), BenchError> {
        let login = &self.context.harness.login;
        let node = login.options.node(self.account);
        self.session.disconnect();
        self.session = login.resume(node, self.account, &self.session).await?;
        self.resumption = None;
        let now = Instant::now();
        self.pacer.unblock(now);
        self.context
            .record_delivery(id, Device::Phone(self.account), now);
        Ok(())
    }
}
