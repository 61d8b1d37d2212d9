//! XEP-0401: Ad-hoc Account Invitation Generation.
//!
//! A user creates a link for a future contact. A subscription request with the link's token is approved
//! automatically and answered with a request in return (XEP-0379). If the host allows it, the invitee can also
//! register an account with the token (XEP-0445, `registration/invited.rs`).

mod command;
mod records;
#[cfg(test)]
mod tests;

use rookery_extension::{
    AccountView, Feature, FeatureAction, FeatureRegistry, FeatureSpec, FeatureStateUpdate,
    PresenceEvent, SessionEventHandler, SupportStatus, SupportedStandard,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::{BareJid, PresenceType, Stanza};
use rookery_storage::records::QuotaLimitedRecordStore;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::command::InviteCommand;
use self::records::{OpenInvitations, PendingSubscriptionToInviter};
use crate::FeaturesConfigError;

/// The element that holds a token (XEP-0379 §3.4).
pub(crate) const PREAUTH: &str = "preauth";
/// The namespace of `<preauth/>`.
pub(crate) const NAMESPACE: &str = rookery_auth::UserInvitation::NAMESPACE;

/// `[features.invitations]`: invitation links that users create (XEP-0401). Whether invitees may register an
/// account is set per host, by `invitations` in `[[host]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct InvitationsConfig {
    /// Days until an invitation expires.
    pub days: u32,
    /// Maximum number of open invitations per account.
    pub per_account: usize,
}

/// Creates and redeems invitations.
#[derive(Debug)]
pub struct InvitationsFeature {
    settings: ReloadableSettings<crate::FeaturesConfig>,
    records: QuotaLimitedRecordStore,
}

/// Approves subscription requests that carry an invitation token, and sends a newly registered
/// account's subscription request to its inviter.
struct InvitationEventHandler(QuotaLimitedRecordStore);

// === impl InvitationsConfig ===

impl Default for InvitationsConfig {
    fn default() -> Self {
        Self {
            days: 7,
            per_account: 50,
        }
    }
}

impl InvitationsConfig {
    pub(crate) fn validate(&self) -> Result<(), FeaturesConfigError> {
        if !(1..=3650).contains(&self.days) {
            let text = "must be from 1 to 3650";
            return Err(FeaturesConfigError::new("invitations.days", text));
        }
        FeaturesConfigError::at_least_one("invitations.per_account", self.per_account)
    }
}

// === impl InvitationsFeature ===

impl InvitationsFeature {
    pub(crate) fn new(
        settings: &ReloadableSettings<crate::FeaturesConfig>,
        records: &QuotaLimitedRecordStore,
    ) -> Self {
        Self {
            settings: settings.clone(),
            records: records.clone(),
        }
    }
}

impl Feature for InvitationsFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "invitations",
            source: "crates/services/features/src/invitations",
            standards: &[
                SupportedStandard {
                    document: "XEP-0401",
                    title: "Ad-hoc Account Invitation Generation",
                    version: "0.6.0",
                    status: SupportStatus::Partial,
                    note: "Users can invite contacts. Invitations to create an account come from `rookery invitation create`, not from an ad-hoc command. Users' invitations have a landing page with `abuse.signup.invitation_page`.",
                },
                SupportedStandard {
                    document: "XEP-0379",
                    title: "Pre-Authenticated Roster Subscription",
                    version: "0.3.3",
                    status: SupportStatus::Complete,
                    note: "The server approves subscription requests that carry a token which it issued. Clients can still issue and check their own tokens.",
                },
            ],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.account_data::<OpenInvitations>();
        registry.account_data::<PendingSubscriptionToInviter>();
        registry.session_events(InvitationEventHandler(self.records.clone()));
        registry.command(InviteCommand(*self));
    }
}

// === impl InvitationEventHandler ===

impl InvitationEventHandler {
    fn forget_inviter(&self, account: AccountView<'_>) -> Vec<FeatureAction> {
        vec![
            FeatureAction::UpdateState(FeatureStateUpdate::new(
                None::<PendingSubscriptionToInviter>,
            )),
            FeatureAction::Store(
                self.0
                    .update(account.jid, vec![PendingSubscriptionToInviter::removal()]),
            ),
        ]
    }
}

impl SessionEventHandler for InvitationEventHandler {
    /// Approves a subscription request that carries a valid invitation token. Deletes the
    /// invitation, because a token is valid for only one contact (XEP-0379 §3.5).
    fn on_subscription_request(
        &self,
        request: &Stanza,
        account: AccountView<'_>,
    ) -> Option<Vec<FeatureAction>> {
        let preauth = request.child(PREAUTH, NAMESPACE).ok()??;
        let open = account.feature_state.get::<OpenInvitations>()?;
        let invitation = open.find(preauth.attribute("token")?, account)?;
        Some(vec![
            FeatureAction::UpdateState(FeatureStateUpdate::new(open.without(invitation))),
            FeatureAction::Store(self.0.update(account.jid, vec![invitation.removal()])),
        ])
    }

    /// Sends a new account's subscription request to its inviter at initial presence (XEP-0401 §5.3.2).
    fn on_presence(
        &self,
        event: PresenceEvent<'_>,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let Some(PendingSubscriptionToInviter { inviter, token }) =
            account.feature_state.get().filter(|_| event.initial)
        else {
            return Vec::new();
        };
        let mut request = Stanza::presence(PresenceType::Subscribe)
            .with_from(account.jid.to_jid())
            .with_to(inviter.to_jid());
        request.append(token.clone());
        let mut orders = self.forget_inviter(account);
        orders.push(FeatureAction::Send(request));
        orders
    }

    fn on_account_removed(
        &self,
        somebody: &BareJid,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        match account.feature_state.get() {
            Some(PendingSubscriptionToInviter { inviter, .. }) if inviter == somebody => {
                self.forget_inviter(account)
            }
            _ => Vec::new(),
        }
    }
}
