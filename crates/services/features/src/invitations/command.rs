//! XEP-0401 §5.1: the ad-hoc command that creates an invitation link.

use data_encoding::BASE32_NOPAD;
use futures_util::FutureExt;
use percent_encoding::{CONTROLS, utf8_percent_encode};
use rookery_auth::{RegistrationInvitation, UserInvitation};
use rookery_extension::{
    AdHocCommand, FeatureAction, FeatureStateUpdate, IqAnswer, IqAnswerWithActions, IqContext,
    VirtualHost,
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
        let link = link(&account, &invitation, context.host);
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

/// Builds the result form with the links that the user shares.
fn link(account: &BareJid, invitation: &ContactInvitation, host: &VirtualHost) -> DataForm {
    let (inviter, token) = (account.clone(), invitation.token.clone());
    let page = host.http_url.as_ref();
    let page = page
        .filter(|_| host.abuse.signup.invitation_page)
        .map(|base| {
            let host = utf8_percent_encode(account.domain(), CONTROLS);
            format!(
                "{base}{}?for={host}&token={token}",
                RegistrationInvitation::PAGE
            )
        });
    let uri = UserInvitation { inviter, token }.uri(host.invitations);
    let expires = date::format(i64::try_from(invitation.expires).unwrap_or(i64::MAX));
    let text = |name| FormField::new(name).with_type(FormFieldType::TextSingle);
    let mut form = DataForm::of_kind(FormType::Result, "urn:xmpp:invite#invitation")
        .with_field(text("uri").with_label("Link").with_value(uri));
    if let Some(page) = page {
        form = form.with_field(text("landing-url").with_label("Web page").with_value(page));
    }
    form.with_field(text("expire").with_label("Valid until").with_value(expires))
}
