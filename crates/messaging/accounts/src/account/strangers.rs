//! Asks the policy for first contacts about a stanza, and carries out its decision.

use rookery_delivery::MessageFate;
use rookery_extension::{FeatureAction, StrangerRefusal};
use rookery_stanza::{Stanza, StanzaError, StanzaType};

use super::effect::AccountInputOutcome;
use super::{Account, AccountExistence, AccountInputContext};

impl Account {
    /// Checks a stanza that the account sends.
    pub(super) fn check_first_contact(
        &mut self,
        stanza: &Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) -> Result<(), Box<StanzaError>> {
        if let Some(policy) = cx.env.features.stranger_policy() {
            let actions = policy.sent(stanza, &cx.env.hosts, self.view(cx))?;
            let is_first_message =
                !actions.is_empty() && matches!(stanza.kind, StanzaType::Message(_));
            self.remember_stranger(actions, cx, step);
            if let Some(to) = stanza.to.as_ref().filter(|_| is_first_message) {
                self.contacts().stop_holding(to, step);
            }
        }
        Ok(())
    }

    /// Checks a stanza for the account.
    pub(super) fn check_stranger(
        &mut self,
        stanza: &mut Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) -> Result<(), StrangerRefusal> {
        if let Some(policy) = cx.env.features.stranger_policy() {
            let actions = policy.received(stanza, &cx.env.hosts, self.view(cx))?;
            self.remember_stranger(actions, cx, step);
        }
        Ok(())
    }

    pub(super) fn refuse_stranger(
        &mut self,
        stanza: Stanza,
        refusal: StrangerRefusal,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let out = step.next_effects();
        let reason = "the recipient's filter for strangers";
        out.trace(&stanza, MessageFate::Filtered, reason, cx);
        match refusal {
            StrangerRefusal::Ignore => out.ignore(&stanza),
            StrangerRefusal::Hold(error) if self.existence == AccountExistence::Stored => {
                self.contacts().hold(stanza, *error, cx, step);
            }
            StrangerRefusal::Bounce(error) | StrangerRefusal::Hold(error) => {
                out.bounce(stanza, *error);
            }
        }
    }

    #[inline]
    fn remember_stranger(
        &mut self,
        mut actions: Vec<FeatureAction>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if actions.is_empty() {
            return;
        }
        // An anonymous account has no records.
        let is_stored = self.existence == AccountExistence::Stored;
        actions.retain(|it| is_stored || !matches!(it, FeatureAction::Store(_)));
        self.run_orders(actions, None, cx, step);
    }
}
