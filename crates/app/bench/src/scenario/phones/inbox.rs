//! Matches the stanzas that a device receives to the actions that caused them.

use tokio::time::Instant;

use super::RunContext;
use super::archive::{PageCheck, QUERY_ID, RecentMessages};
use super::mix::{Action, Device};
use super::tally::ActionId;
use crate::error::BenchError;
use crate::payload::BenchStanzaPayload;
use crate::session::BenchSession;
use crate::stanza;

/// The receiving side of a phone or desktop.
#[derive(Debug)]
pub(super) struct DeviceInbox {
    device: Device,
    recent: RecentMessages,
    /// The catch-up query in progress.
    catch_up: Option<(ActionId, PageCheck)>,
}

// === impl DeviceInbox ===

impl DeviceInbox {
    pub(super) fn new(device: Device) -> Self {
        Self {
            device,
            recent: RecentMessages::default(),
            catch_up: None,
        }
    }

    /// Returns a catch-up query to send, and expects its results.
    pub(super) fn start_catch_up(&mut self, id: ActionId) -> String {
        let (query, check) = self.recent.catch_up();
        self.catch_up = Some((id, check));
        query
    }

    pub(super) fn is_catching_up(&self) -> bool {
        self.catch_up.is_some()
    }

    /// Records all stanzas in the session's input buffer.
    pub(super) fn read(
        &mut self,
        context: &RunContext,
        session: &mut BenchSession,
    ) -> Result<(), BenchError> {
        let now = Instant::now();
        session.stanzas(|stanza| {
            if let Some(id) = self.identify(context, stanza)? {
                context.record_delivery(id, self.device, now);
            }
            Ok(())
        })
    }

    /// Returns the action that this stanza delivers, if any. Counts bounces and archive results.
    fn identify(
        &mut self,
        context: &RunContext,
        stanza: &[u8],
    ) -> Result<Option<ActionId>, BenchError> {
        if stanza.starts_with(b"<iq") {
            let is_response = stanza::attribute(stanza, "id") == Some(QUERY_ID);
            return Ok(self.catch_up.take_if(|_| is_response).map(|(id, check)| {
                context
                    .tally
                    .lock()
                    .counts(id.action)
                    .add(check.finish(stanza));
                id
            }));
        }
        let kind = stanza::attribute(stanza, "type");
        let (action, tag) = if stanza.starts_with(b"<presence") {
            (Action::Presence, "<status>")
        } else if kind == Some("groupchat") {
            (Action::RoomMessage, "<body>")
        } else {
            (Action::Chat, "<body>")
        };
        if kind == Some("error") {
            let id = stanza::attribute(stanza, "id").unwrap_or_default();
            let bounced = Action::ALL.into_iter().find(|it| id.starts_with(it.name()));
            context
                .tally
                .lock()
                .counts(bounced.unwrap_or(action))
                .refused += 1;
            return Ok(None);
        }
        let payload = BenchStanzaPayload::find(stanza, tag.as_bytes(), context.harness.run_id);
        let Some(BenchStanzaPayload { sender, number, .. }) = payload else {
            return Ok(None);
        };
        if let (Action::Chat, Device::Phone(account)) = (action, self.device) {
            if let Some((_, check)) = &mut self.catch_up
                && stanza::descendant(stanza, "<result ").is_some()
            {
                check.receive((sender != account).then_some(number));
                return Ok(None);
            }
            self.recent.push(number, stanza)?;
        }
        Ok(Some(ActionId {
            action,
            sender,
            number,
        }))
    }
}
