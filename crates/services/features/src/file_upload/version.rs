//! Passes the requester's [credential version](rookery_storage::access) to the upload service.
//!
//! A revocation is stored before the account's home ends the sessions. A slot that took its version from the store in
//! between would outlive them.

use rookery_extension::{AccountView, FilterVerdict, StanzaFilter};
use rookery_lifecycle::DomainSet;
use rookery_stanza::Stanza;
use rookery_xml::Element;

use super::NAMESPACE;

const ATTRIBUTE: &str = "credential-version";

/// Writes the home's version into the slot requests to these domains, over any that the client has sent.
pub(super) struct VersionStamp(pub(super) DomainSet);

impl StanzaFilter for VersionStamp {
    fn outbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> FilterVerdict {
        if stanza.is_request()
            && stanza
                .to
                .as_ref()
                .is_some_and(|to| self.0.contains(to.domain()))
            && let Ok(Some(request)) = stanza.child("request", NAMESPACE)
        {
            stanza.retain(|it| !it.is("request", NAMESPACE));
            stanza.append(
                request.with_attribute(ATTRIBUTE, account.access.version(None).to_string()),
            );
        }
        FilterVerdict::Pass
    }
}

/// The version in a request; `None` if it comes from no session.
pub(super) fn stamped(request: &Element) -> Option<u64> {
    request.attribute(ATTRIBUTE)?.parse().ok()
}
