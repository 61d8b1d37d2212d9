//! The metadata that a feature declares: standards and service discovery entries.

use rookery_stanza::payload::data_form::DataForm;

use crate::Feature;
use crate::host::VirtualHost;
use crate::registry::FeatureRegistry;

/// How much of a standard is implemented, in the words of DOAP's `xmpp:status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SupportStatus {
    /// All parts of the standard that apply to a server are implemented.
    Complete,
    /// Only part of the standard is implemented; the standard's note has the details.
    Partial,
}

/// A standard that a feature implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportedStandard {
    /// The document number, such as `RFC 6121` or `XEP-0199`.
    pub document: &'static str,
    /// The title of the document.
    pub title: &'static str,
    /// The version of the XEP that the implementation follows; empty for an RFC.
    pub version: &'static str,
    /// Whether the standard is implemented completely or in part.
    pub status: SupportStatus,
    /// A remark for the support table, such as which parts are not implemented. May be empty.
    pub note: &'static str,
}

/// A service discovery identity (XEP-0030 §3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DiscoIdentity {
    /// The identity's category, such as `server` or `account`.
    pub category: &'static str,
    /// The identity's type, such as `im` or `registered`.
    pub kind: &'static str,
    /// A human-readable name.
    pub name: &'static str,
}

/// Builds an optional data form that extends a host's disco#info (XEP-0128).
pub type HostDiscoFormBuilder = fn(&VirtualHost) -> Option<DataForm>;

/// A feature's metadata, from which all its service discovery entries and protocol documentation are generated.
#[derive(Clone, Copy, Debug)]
pub struct FeatureSpec {
    /// The feature's name, which must be unique.
    pub name: &'static str,
    /// The path of the feature's source file or directory, relative to the repository root.
    pub source: &'static str,
    /// The standards that the feature implements.
    pub standards: &'static [SupportedStandard],
    /// The disco identities that the feature adds to every host.
    pub host_identities: &'static [DiscoIdentity],
    /// Returns additional disco identities that depend on the host's settings.
    pub conditional_host_identities: fn(&VirtualHost) -> &'static [DiscoIdentity],
    /// The disco features that the feature adds to every host.
    pub host_features: &'static [&'static str],
    /// Returns additional disco features that depend on the host's settings.
    pub conditional_host_features: fn(&VirtualHost) -> &'static [&'static str],
    /// Data forms that extend a host's disco#info (XEP-0128). Each must have a different `FORM_TYPE`.
    pub host_forms: &'static [HostDiscoFormBuilder],
    /// The disco identities that the feature adds to every account.
    pub account_identities: &'static [DiscoIdentity],
    /// The disco features that the feature adds to every account.
    pub account_features: &'static [&'static str],
    /// Returns additional disco features for accounts, which depend on the settings of their host.
    pub conditional_account_features: fn(&VirtualHost) -> &'static [&'static str],
}

// === impl FeatureSpec ===

impl FeatureSpec {
    /// An empty spec, for use with struct update syntax.
    pub const EMPTY: Self = Self {
        name: "",
        source: "",
        standards: &[],
        host_identities: &[],
        conditional_host_identities: |_| &[],
        host_features: &[],
        conditional_host_features: |_| &[],
        host_forms: &[],
        account_identities: &[],
        account_features: &[],
        conditional_account_features: |_| &[],
    };
}

/// A `FeatureSpec` can be installed by itself, as a feature without handlers. That advertises a
/// protocol that another crate implements.
impl Feature for FeatureSpec {
    fn spec(&self) -> FeatureSpec {
        *self
    }

    fn install(self: Box<Self>, _registry: &mut FeatureRegistry) {}
}
