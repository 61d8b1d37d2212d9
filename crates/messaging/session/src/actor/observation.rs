//! Reports a session's stanzas to its account's trace, and its errors to the traffic ranking.

use rookery_delivery::{MessageFate, Sender, SessionDelivery, Usage};
use rookery_stanza::{Jid, Stanza, StanzaError, StanzaType, StoredMessageId};

use super::{SessionActor, SessionConnectionState};

impl SessionActor {
    pub(super) fn observe_input(&self, stanzas: &[Stanza]) {
        let traces = self.shared.registry.traces();
        if traces.is_active()
            && let Some(key) = self.session.key()
        {
            traces.record(
                &key.jid,
                true,
                &mut stanzas.iter(),
                self.shared.clock.unix_millis(),
            );
        }
    }

    pub(super) fn observe_output(&self, batch: &[SessionDelivery]) {
        let (shared, traces) = (&self.shared, self.shared.registry.traces());
        let errors = batch.iter().filter(|it| it.stanza.is_error()).count();
        if (errors > 0 || traces.is_active())
            && let Some(key) = self.session.key()
        {
            let is_connected = matches!(self.attachment, SessionConnectionState::Connected(_));
            traces.record_deliveries(&key.jid, batch, is_connected, shared.clock.unix_millis());
            if errors > 0 {
                let sender = Sender::Client(key.jid.bare(), shared.registry.address(&key.jid));
                shared
                    .metrics
                    .shared
                    .traffic
                    .record(sender, Usage::errors(errors));
            }
        }
    }

    pub(super) fn observe_confirmation(&self, session: &Jid, rows: &[StoredMessageId]) {
        let traces = self.shared.registry.traces();
        if traces.is_active() {
            let fate = self
                .managed
                .as_ref()
                .map_or(MessageFate::Written, |_| MessageFate::Confirmed);
            traces.record_confirmation(session, rows, fate, self.shared.clock.unix_millis());
        }
    }

    pub(crate) fn observe_failed_check(&self, stanza: &Stanza, error: &StanzaError) {
        let (traces, clock) = (self.shared.registry.traces(), &self.shared.clock);
        if traces.is_active() && matches!(stanza.kind, StanzaType::Message(_)) {
            traces.record_fate(
                stanza,
                MessageFate::Filtered,
                "the webhook check",
                clock.unix_millis(),
            );
            traces.record_refusal(stanza, error, clock);
        }
    }
}
