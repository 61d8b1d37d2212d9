//! The metadata that a feature declares: standards and service discovery entries.

use rookery_stanza::payload::data_form::Form;

use crate::Feature;
use crate::host::Host;
use crate::registry::Registry;

/// How much of a standard is implemented, in the words of DOAP's `xmpp:status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// All parts of the standard that apply to a server are implemented.
    Complete,
    /// Only part of the standard is implemented; the standard's note has the details.
    Partial,
}

/// A standard that a feature implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standard {
    /// The document number, such as `RFC 6121` or `XEP-0199`.
    pub document: &'static str,
    /// The title of the document.
    pub title: &'static str,
    /// The version of the XEP that the implementation follows; empty for an RFC.
    pub version: &'static str,
    /// Whether the standard is implemented completely or in part.
    pub status: Status,
    /// A remark for the support table, such as which parts are not implemented. May be empty.
    pub note: &'static str,
}

/// A service discovery identity (XEP-0030 §3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    /// The identity's category, such as `server` or `account`.
    pub category: &'static str,
    /// The identity's type, such as `im` or `registered`.
    pub kind: &'static str,
    /// A human-readable name.
    pub name: &'static str,
}

/// Builds an optional data form that extends a host's disco#info (XEP-0128).
pub type HostForm = fn(&Host) -> Option<Form>;

/// A feature's metadata, from which all its service discovery entries and protocol documentation are generated.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// The feature's name, which must be unique.
    pub name: &'static str,
    /// The path of the feature's source file or directory, relative to the repository root.
    pub source: &'static str,
    /// The standards that the feature implements.
    pub standards: &'static [Standard],
    /// The disco identities that the feature adds to every host.
    pub host_identities: &'static [Identity],
    /// Returns additional disco identities that depend on the host's settings.
    pub switched_host_identities: fn(&Host) -> &'static [Identity],
    /// The disco features that the feature adds to every host.
    pub host_features: &'static [&'static str],
    /// Returns additional disco features that depend on the host's settings.
    pub switched_host_features: fn(&Host) -> &'static [&'static str],
    /// Data forms that extend a host's disco#info (XEP-0128). Each must have a different `FORM_TYPE`.
    pub host_forms: &'static [HostForm],
    /// The disco identities that the feature adds to every account.
    pub account_identities: &'static [Identity],
    /// The disco features that the feature adds to every account.
    pub account_features: &'static [&'static str],
    /// Returns additional disco features for accounts, which depend on the settings of their host.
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

/// A bare spec is a feature without handlers. It declares a protocol that another crate implements.
impl Feature for Spec {
    fn spec(&self) -> Spec {
        *self
    }

    fn install(self: Box<Self>, _registry: &mut Registry) {}
}
