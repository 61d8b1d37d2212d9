//! The error of account management.

use rookery_stanza::jid::JidError;
use rookery_storage::StoreError;

use crate::directory::{DirectoryError, Refusal};
use crate::groups::{MAX_GROUPS, MAX_MEMBERS, MAX_MEMBERSHIPS};
use crate::hashing::PasswordHashingError;
use crate::links::MAX_INVITATIONS;
use crate::password::PasswordError;
use crate::stored_keys::InvalidScramKeys;

/// Why an account operation failed.
#[derive(Debug, thiserror::Error)]
pub enum AccountError {
    /// The text is not a valid JID (RFC 7622).
    #[error("invalid account JID: {0}")]
    Address(#[from] JidError),
    /// The JID is a bare domain.
    #[error("invalid account JID: it has no localpart (expected user@domain)")]
    NoLocalpart,
    /// The JID's domain is not one of this server's hosts.
    #[error(
        "the host {0} is not served here; add it to the configuration, or with `rookery host add`"
    )]
    UnknownHost(String),
    /// The password cannot be used.
    #[error(transparent)]
    Password(#[from] PasswordError),
    /// The imported password looks like SCRAM keys but is malformed.
    #[error(transparent)]
    Keys(#[from] InvalidScramKeys),
    /// An account with this JID already exists.
    #[error("the account exists already")]
    Exists,
    /// The name is reserved.
    #[error("the name is reserved; `rookery name release` frees it")]
    Reserved,
    /// The invitation or password reset cannot be used.
    #[error("this link is unknown, was used, or has expired")]
    InvalidLink,
    /// The host takes no more accounts, or its records have reached their size limit.
    #[error(transparent)]
    HostFull(#[from] HostLimit),
    /// No account with this JID exists.
    #[error("there is no such account")]
    NoSuchAccount,
    /// The account and its password belong to a directory.
    #[error(
        "the accounts and passwords of this host come from a directory, except for the names in auth.local_accounts"
    )]
    External,
    /// The account belongs to no directory.
    #[error("this account does not come from a directory")]
    NotExternal,
    /// The directory has given the name to another person.
    #[error(
        "the account belongs to an earlier user of this name; `rookery user delete` erases it, and `rookery auth link --replace` hands it over"
    )]
    Replaced,
    /// The directory does not admit the user.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The directory failed. The details are not for tenants.
    #[error("the host's directory is unavailable")]
    Directory(#[from] DirectoryError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The password could not be hashed.
    #[error(transparent)]
    Hashing(#[from] PasswordHashingError),
    /// No random bytes are available for a salt.
    #[error("no random bytes available for a salt: {0}")]
    Randomness(getrandom::Error),
}

/// The limit that a host has reached.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum HostLimit {
    /// A host that is not active takes no accounts.
    #[error("the host is suspended or being erased, so it takes no new accounts")]
    Closed,
    /// The host's quota of accounts.
    #[error("the host has reached its quota of accounts ({0}); `rookery host quota` changes it")]
    Accounts(u64),
    /// The maximum number of open invitations.
    #[error(
        "the host has reached the limit of {MAX_INVITATIONS} open invitations; `rookery invitation revoke` ends one"
    )]
    Invitations,
    /// The maximum size of the host's records.
    #[error("the host's list of reserved names is full; `rookery name release` frees one")]
    ReservedNames,
    /// The number or size of the shared groups.
    #[error(
        "a host has at most {MAX_GROUPS} groups, with {MAX_MEMBERS} members each and {MAX_MEMBERSHIPS} in all, and large groups can see only a few hundred others"
    )]
    Groups,
}
