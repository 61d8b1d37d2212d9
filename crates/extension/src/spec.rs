//! The metadata that a feature declares: standards and service discovery entries.

use rookery_stanza::payload::data_form::Form;

use crate::Feature;
use crate::host::Host;
use crate::registry::Registry;

/// How much of a standard is implemented, in the words of DOAP's `xmpp:status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// Everything that concerns a server.
    Complete,
    /// A part; the note says which.
    Partial,
}

/// A standard that a feature implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standard {
    /// `RFC 6121` or `XEP-0199`.
    pub document: &'static str,
    /// Its title.
    pub title: &'static str,
    /// The version that was read; empty for an RFC.
    pub version: &'static str,
    /// How much of it.
    pub status: Status,
    /// What is left out, or empty.
    pub note: &'static str,
}

/// A service discovery identity (XEP-0030 §3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    /// Such as `server` or `account`.
    pub category: &'static str,
    /// Such as `im` or `registered`.
    pub kind: &'static str,
    /// A human-readable name.
    pub name: &'static str,
}

/// Builds an optional data form that extends a host's disco#info (XEP-0128).
pub type HostForm = fn(&Host) -> Option<Form>;

/// A feature's metadata, from which all its service discovery entries and protocol documentation are generated.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// The feature's name; no two features have the same.
    pub name: &'static str,
    /// The file or folder that it lives in, from the root of the repository.
    pub source: &'static str,
    /// The standards that it implements.
    pub standards: &'static [Standard],
    /// Identities of the host.
    pub host_identities: &'static [Identity],
    /// Further identities of hosts that allow them.
    pub switched_host_identities: fn(&Host) -> &'static [Identity],
    /// Features of the host.
    pub host_features: &'static [&'static str],
    /// Further features of hosts that allow them.
    pub switched_host_features: fn(&Host) -> &'static [&'static str],
    /// Forms about the host, each of a kind of its own.
    pub host_forms: &'static [HostForm],
    /// Identities of an account.
    pub account_identities: &'static [Identity],
    /// Features of an account.
    pub account_features: &'static [&'static str],
    /// Further features of the accounts of hosts that allow them.
    pub switched_account_features: fn(&Host) -> &'static [&'static str],
}

// === impl Spec ===

impl Spec {
    /// An empty spec, for use with struct update syntax.
    pub const EMPTY: Self = Self {
        name: "",
        source: "",
        standards: &[],
        host_identities: &[],
        switched_host_identities: |_| &[],
        host_features: &[],
        switched_host_features: |_| &[],
        host_forms: &[],
        account_identities: &[],
        account_features: &[],
        switched_account_features: |_| &[],
    };
}

/// A protocol that is built into another crate installs only its spec.
impl Feature for Spec {
    fn spec(&self) -> Spec {
        *self
    }

    fn install(self: Box<Self>, _registry: &mut Registry) {}
}
