//! Tells an administrator's trace of the outcomes that no session sees.

use std::fmt::Display;

use rookery_delivery::MessageFate;
use rookery_extension::FilterVerdict;
use rookery_stanza::{Stanza, StanzaType};

use super::effect::{AccountEffect, AccountEffects};
use super::{Account, AccountInputContext};
use crate::labels::RoutingOutcome;

impl Account {
    /// Runs the filters on a stanza for the account, and records the rule that stops it.
    pub(super) fn filter_inbound(
        &self,
        stanza: &mut Stanza,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) -> FilterVerdict {
        let (verdict, rule) = cx.env.features.filter_inbound(stanza, self.view(cx));
        if !matches!(verdict, FilterVerdict::Pass) {
            out.trace(
                stanza,
                MessageFate::Filtered,
                format_args!("{rule} of the recipient"),
                cx,
            );
        }
        verdict
    }
}

impl AccountEffects {
    /// Records the fate of a message, or the answer of a push service, while any account is traced.
    #[inline]
    pub(super) fn trace(
        &mut self,
        stanza: &Stanza,
        fate: MessageFate,
        reason: impl Display,
        cx: &AccountInputContext<'_>,
    ) {
        let is_answer = matches!(fate, MessageFate::PushTaken | MessageFate::PushRefused);
        if cx.env.traces.is_active() && (is_answer || matches!(stanza.kind, StanzaType::Message(_)))
        {
            self.push(AccountEffect::Trace(Box::new((
                stanza.clone(),
                fate,
                reason.to_string(),
            ))));
        }
    }

    /// Counts the outcome of a message in the log, and records it if no session has the message.
    pub(super) fn settled_as_logged(
        &mut self,
        message: &Stanza,
        outcome: RoutingOutcome,
        is_owed: bool,
        cx: &AccountInputContext<'_>,
    ) {
        self.settled(message.kind, outcome);
        if outcome == RoutingOutcome::Offline {
            let reason = if is_owed {
                "it waits for a client"
            } else {
                "only in the archive"
            };
            self.trace(message, MessageFate::Stored, reason, cx);
        }
    }

    /// Drops a stanza, and records why.
    pub(super) fn drop_because(
        &mut self,
        stanza: &Stanza,
        reason: &str,
        cx: &AccountInputContext<'_>,
    ) {
        self.trace(stanza, MessageFate::Dropped, reason, cx);
        self.ignore(stanza);
    }
}
