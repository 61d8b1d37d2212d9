//! Accounts, credentials and the SASL mechanisms as state machines.
//!
//! A connection authenticates through a [`Login`]:
//!
//! 1. [`Authenticator::offer`] returns the mechanisms for the stream features (RFC 6120 §6.4.1, XEP-0440).
//!    [`Authenticator::begin`] creates the login once TLS is established or skipped.
//! 2. [`Authenticator::step`] takes the login and the client's request, and returns the login with a [`Reply`]:
//!    at once, or as a future if it needs the store or password hashing.
//! 3. [`Reply::Success`] ends the login. After [`Reply::Failure`] the client may retry, within the stream's retry
//!    limit, unless the reply closes the stream.
//!
//! [`Clients`] records SASL2 clients (XEP-0388) and issues their tokens.
//!
//! [`Exchange`] is one SASL exchange without I/O; each mechanism has a file of its own.

mod accounts;
mod anonymous;
mod authenticator;
mod clients;
mod config;
mod decoy;
mod exchange;
mod external;
mod hashed_token;
mod hashing;
mod identity;
mod login;
mod mechanism;
mod metrics;
mod offer;
mod password;
mod plain;
mod sasl2;
mod saslprep;
pub mod scram;
mod stored_keys;
#[cfg(test)]
mod tests;
mod upgrade;

pub use accounts::{AccountError, AccountLists, Accounts, NewAccount};
pub use authenticator::{Authenticator, Services, Step};
pub use clients::{Clients, KnownClient, Revocation};
pub use config::{ClientsConfig, Config, ConfigError, FastConfig, HostConfig, StrongestScram};
pub use exchange::{
    Context, Entropy, Exchange, Failure, FoundKeys, KeyRequest, Outcome, PasswordCheck, Success,
};
pub use hashing::{Hashing, HashingError};
pub use identity::Claim;
pub use login::{Login, Origin, Reply, Request};
pub use mechanism::Mechanism;
pub use metrics::{Authenticated, MechanismLabel, Profile, Transport};
pub use offer::{ChannelBinding, Offer, Protection, TlsFacts};
pub use password::{PasswordError, Salts, derive, verify};
pub use saslprep::{SaslprepError, StringUse, saslprep};
pub use stored_keys::InvalidScramKeys;
