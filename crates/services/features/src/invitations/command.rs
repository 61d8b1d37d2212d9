//! XEP-0401 §5.1: the ad-hoc command that creates an invitation link.

use data_encoding::BASE32_NOPAD;
use futures_util::FutureExt;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rookery_extension::{
    AdHocCommand, FeatureAction, FeatureStateUpdate, IqAnswer, IqAnswerWithActions, IqContext,
};
use rookery_stanza::payload::command::{AdHocCommandPayload, AdHocCommandStatus};
use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::{BareJid, Condition, StanzaError, date};

use super::InvitationsFeature;
use super::records::{ContactInvitation, OpenInvitations};

const MILLIS_OF_A_DAY: u64 = 24 * 60 * 60 * 1000;

/// Creates an invitation.
pub(super) struct InviteCommand(pub(super) InvitationsFeature);

impl AdHocCommand for InviteCommand {
    fn node(&self) -> &'static str {
        "urn:xmpp:invite#invite"
    }

    fn name(&self) -> &'static str {
        "Invite somebody"
    }

    fn execute(&self, command: AdHocCommandPayload, context: &IqContext<'_>) -> IqAnswer {
        let (account, now) = (context.account.jid.clone(), context.account.now);
        let known = context.account.feature_state.get::<OpenInvitations>();
        let (mut open, expired): (Vec<_>, Vec<_>) = (known.into_iter())
            .flat_map(|known| known.0.iter().cloned())
            .partition(|it| now < it.expires);
        let config = self.0.settings.snapshot();
        if open.len() >= config.invitations.per_account {
            let text = "you have reached the limit of open invitations";
            return IqAnswer::Now(Err(
                StanzaError::new(Condition::ResourceConstraint).with_text(text)
            ));
        }
        let Ok(token) = token() else {
            tracing::error!("invitation not created: no random bytes available");
            return IqAnswer::Now(Err(Condition::InternalServerError.into()));
        };
        let invitation = ContactInvitation {
            token,
            expires: now + u64::from(config.invitations.days) * MILLIS_OF_A_DAY,
            has_registered: false,
            credential_version: Some(context.account.access.version(None)),
        };
        let link = link(&account, &invitation, context.host.invitations);
        let mut writes: Vec<_> = expired.iter().map(ContactInvitation::removal).collect();
        writes.push(invitation.write());
        open.push(invitation);
        let records = self.0.records.clone();
        let fence = context.account.fence;
        let invited = async move {
            if let Err(error) = records.write(account, fence, writes).await {
                return IqAnswerWithActions::from(Err(error));
            }
            let answer = command.answer(AdHocCommandStatus::Completed, "1", [link.to_element()]);
            IqAnswerWithActions {
                before: vec![FeatureAction::UpdateState(FeatureStateUpdate::new(
                    OpenInvitations::of(open),
                ))],
                ..IqAnswerWithActions::from(Ok(Some(answer)))
            }
        };
        IqAnswer::Ordered(invited.boxed())
    }
}

/// Generates a token of 128 random bits in URL-safe characters (XEP-0379 §5.1).
fn token() -> Result<String, getrandom::Error> {
    let mut random = [0; 16];
    getrandom::fill(&mut random)?;
    Ok(BASE32_NOPAD.encode(&random))
}

/// Builds the result form with the link that the user shares.
fn link(account: &BareJid, invitation: &ContactInvitation, registers: bool) -> DataForm {
    // The localpart must be percent-encoded in an XMPP URI (RFC 5122 §2.7.2).
    let name = utf8_percent_encode(account.local().unwrap_or_default(), NON_ALPHANUMERIC);
    let (host, token) = (account.domain(), &invitation.token);
    let ibr = if registers { ";ibr=y" } else { "" };
    let uri = format!("xmpp:{name}@{host}?roster;preauth={token}{ibr}");
    let expires = date::format(i64::try_from(invitation.expires).unwrap_or(i64::MAX));
    let text = |name| FormField::new(name).with_type(FormFieldType::TextSingle);
    DataForm::of_kind(FormType::Result, "urn:xmpp:invite#invitation")
        .with_field(text("uri").with_label("Link").with_value(uri))
        .with_field(text("expire").with_label("Valid until").with_value(expires))
}
