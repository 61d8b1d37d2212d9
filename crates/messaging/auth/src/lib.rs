//! Accounts, credentials and the SASL mechanisms as state machines.
//!
//! A connection authenticates through a [`SaslLogin`]:
//!
//! 1. [`Authenticator::offer`] returns the mechanisms for the stream features (RFC 6120 §6.4.1, XEP-0440).
//!    [`Authenticator::begin`] creates the login once TLS is established or skipped.
//! 2. [`Authenticator::step`] takes the login and the client's request, and returns the login with a [`LoginReply`]:
//!    at once, or as a future if it needs the store or password hashing.
//! 3. [`LoginReply::Success`] ends the login. After [`LoginReply::Failure`] the client may retry, within the stream's
//!    retry limit, unless the reply closes the stream.
//!
//! [`ClientRegistry`] records SASL2 clients (XEP-0388) and issues their tokens.
//!
//! [`SaslExchange`] is one SASL exchange without I/O; each mechanism has a file of its own.

mod account_error;
mod accounts;
mod anonymous;
mod authenticator;
mod clients;
mod config;
mod decoy;
pub mod directory;
mod exchange;
mod external;
mod failed_logins;
mod grants;
pub mod groups;
mod hashed_token;
mod hashing;
mod host_records;
mod identity;
pub mod imported;
mod links;
mod login;
mod login_tokens;
mod mechanism;
mod metrics;
mod notifier;
mod oauth;
mod offer;
mod origin;
mod password;
mod plain;
mod revocation;
mod sasl2;
mod sasl_failure;
mod saslprep;
pub mod scram;
mod signup;
mod status;
mod stored_keys;
#[cfg(test)]
mod tests;
mod upgrade;
mod withheld_scram;

pub use account_error::{AccountError, HostLimit};
pub use accounts::{
    AccountManager, AccountQuotas, AccountReferenceLocations, DeferredRemoval, NewAccount,
};
pub use authenticator::{Authenticator, AuthenticatorDependencies, LoginStepResult};
pub use clients::{ClientRegistry, KnownClient, RevokeClientAccessResult};
pub use config::{
    AuthConfig, AuthConfigError, ClientRecordsConfig, FastConfig, HostAuthConfig, MaxScramMechanism,
};
pub use exchange::{
    PasswordCheck, SaslContext, SaslEntropy, SaslExchange, SaslFailure, SaslStepOutcome,
    SaslSuccess, ScramKeyLookupResult, ScramKeyRequest,
};
pub use failed_logins::{FailedLogin, FailedLogins};
pub use grants::{PushRegistration, StoredInvitation};
pub use hashing::{PasswordHashingError, PasswordHashingPool};
pub use host_records::{HostMessage, HostMessageKind, HostRecords, NameReservation};
pub use identity::ClaimedIdentity;
pub use links::{AccountInvitation, PasswordReset};
pub use login::{LoginOrigin, LoginReply, LoginRequest, SaslLogin};
pub use mechanism::SaslMechanism;
pub use metrics::{LoginMetricGuard, LoginTransport, MechanismLabel, SaslProfile};
pub use notifier::{ChangeListener, ChangeNotifier};
pub use offer::{ChannelBinding, SaslOffer, TlsAuthCapabilities, TlsAuthDetails};
pub use origin::OriginCondition;
pub use password::{PasswordError, ScramSalts, derive, verify};
pub use revocation::PasswordChanger;
pub use rookery_storage::access::AccountBan;
pub use saslprep::{SaslprepError, SaslprepMode, saslprep};
pub use signup::{
    NewAccounts, RegistrationInvitation, Signup, SignupError, SignupNotices, SignupPolicy,
    UserInvitation,
};
pub use status::AccountStatus;
pub use stored_keys::InvalidScramKeys;
pub use withheld_scram::{ScramHashes, WithheldScram};
