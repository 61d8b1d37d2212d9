//! Creates the accounts that users register themselves, in a client or on an invitation's page.

mod invitation;
pub(crate) mod lookalikes;
mod notices;
mod tickets;

use std::net::IpAddr;
use std::time::Duration;

use rookery_abuse::{BrokenSignupRule, SignupRules};
use rookery_lifecycle::ClientIpPrefix;
use rookery_stanza::{BareJid, StanzaError};
use rookery_storage::StoreError;

pub use self::invitation::{RegistrationInvitation, UserInvitation};
pub use self::notices::{NewAccounts, SignupNotices};
use crate::account_error::AccountError;
use crate::accounts::{AccountManager, Claimant};

/// Counting reads all of a network's tickets. A higher limit is meant for a tool, so by default each node counts alone.
const MAX_SHARED_LIMIT: u32 = 1000;

/// The settings that apply to a host's sign-ups.
#[derive(Clone, Debug)]
pub struct SignupPolicy {
    /// The host's `[abuse.signup]`.
    pub rules: SignupRules,
    /// The normalised names that the configuration reserves.
    pub reserved_names: Vec<String>,
    /// How many accounts one network may register within `window`.
    pub accounts_per_address: u32,
    /// The period of `accounts_per_address`.
    pub window: Duration,
}

/// A user's request for an account.
#[derive(Debug)]
pub struct Signup<'a> {
    /// The wanted JID.
    pub account: BareJid,
    /// The client's IP address.
    pub address: IpAddr,
    /// The invitation that the client has presented.
    pub invitation: Option<&'a RegistrationInvitation>,
}

/// Why a user gets no account.
#[derive(Debug, thiserror::Error)]
pub enum SignupError {
    /// The name or the password breaks a rule.
    #[error(transparent)]
    Rule(#[from] BrokenSignupRule),
    /// The client's network has reached its limit.
    #[error("too many accounts were made from your address; try again later")]
    Limited,
    /// The provider's webhook has refused the account, or did not answer.
    #[error("the registration check has not allowed the account")]
    Check(Box<StanzaError>),
    /// The account cannot be created.
    #[error(transparent)]
    Account(#[from] AccountError),
}

impl From<StoreError> for SignupError {
    fn from(error: StoreError) -> Self {
        Self::Account(error.into())
    }
}

impl AccountManager {
    /// Creates an account if the host's rules allow it, stores its origin, and queues a notice. `admit` is the caller's
    /// own rate limit, which is charged only for an acceptable request.
    pub async fn sign_up(
        &self,
        policy: &SignupPolicy,
        signup: Signup<'_>,
        password: String,
        admit: impl FnOnce() -> bool,
    ) -> Result<BareJid, SignupError> {
        let (rules, address, invitation) = (&policy.rules, signup.address, signup.invitation);
        self.check_signup(policy, &signup, &password).await?;
        if !admit() {
            return Err(SignupError::Limited);
        }
        let records = self.host_records(signup.account.domain());
        let is_counted = match invitation {
            None => rules.shared_limit || policy.accounts_per_address <= MAX_SHARED_LIMIT,
            Some(RegistrationInvitation::User(_)) => rules.shared_limit,
            // An administrator decides how many invitations to create, and may invite a whole office.
            Some(RegistrationInvitation::Host(_)) => false,
        };
        let ticket = if is_counted {
            let (key, limit) = (network_key(address), policy.accounts_per_address);
            let ticket = records.take_ticket(&key, limit, policy.window).await?;
            Some(ticket.ok_or(SignupError::Limited)?)
        } else {
            None
        };
        let created = Box::pin(self.create_invited(signup.account, password, invitation)).await;
        // After a store error the account may exist.
        if let Some(ticket) = ticket
            && !matches!(created, Ok(_) | Err(AccountError::Store(_)))
        {
            records.return_ticket(&ticket).await;
        }
        let (account, inviter) = (
            created?,
            invitation.and_then(RegistrationInvitation::inviter),
        );
        let address = (rules.address_days > 0).then_some(address);
        if let Err(error) = self.record_origin(&account, inviter, address).await {
            tracing::warn!(%account, %error, "the account was created, but its inviter and address are not stored");
        }
        if !rules.notify.is_empty() {
            self.notifier().signups().push(&account, inviter);
        }
        Ok(account)
    }

    async fn check_signup(
        &self,
        policy: &SignupPolicy,
        signup: &Signup<'_>,
        password: &str,
    ) -> Result<(), SignupError> {
        let (rules, account) = (&policy.rules, &signup.account);
        let name = account.local().unwrap_or_default();
        if !signup.invitation.is_some_and(|it| it.assigns(name)) {
            rules.check_name(name)?;
            if rules.refuse_lookalikes {
                self.check_lookalikes(account, &policy.reserved_names)
                    .await?;
            }
        }
        rules.check_password(name, password)?;
        // A name that cannot be had must not use up the caller's limit.
        if signup.invitation.is_none() {
            self.prepare_name(account, Claimant::User).await?;
        }
        let check = (self.hooks()).check_registration(account.clone(), signup.address);
        check.await.map_err(SignupError::Check)
    }

    async fn create_invited(
        &self,
        account: BareJid,
        password: String,
        invitation: Option<&RegistrationInvitation>,
    ) -> Result<BareJid, AccountError> {
        match invitation {
            Some(RegistrationInvitation::Host(invitation)) => {
                let records = self.host_records(account.domain());
                records.redeem(invitation, account, password).await
            }
            Some(RegistrationInvitation::User(invitation)) => {
                invitation.redeem(self, account, password).await
            }
            None => {
                self.create_for(Claimant::User, account.as_str(), password)
                    .await
            }
        }
    }
}

fn network_key(address: IpAddr) -> String {
    match ClientIpPrefix::of(address) {
        ClientIpPrefix::V4(bits) => format!("ipv4 {bits}"),
        ClientIpPrefix::V6(bits) => format!("ipv6 {bits}"),
    }
}
