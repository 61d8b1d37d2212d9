//! Passes the requester's [credential version](rookery_storage::access) to the upload service.
//!
//! A revocation is stored before the account's home ends the sessions. A slot that took its version from the store in
//! between would outlive them.

use rookery_extension::{AccountView, FilterVerdict, StanzaFilter};
use rookery_lifecycle::DomainSet;
use rookery_stanza::{Condition, Stanza};
use rookery_storage::AccountAccess;
use rookery_xml::Element;

use super::NAMESPACE;

const ATTRIBUTE: &str = "credential-version";

/// Writes the home's version into the slot requests to these domains, over any that the client has sent.
pub(super) struct VersionStamp(pub(super) DomainSet);

impl StanzaFilter for VersionStamp {
    fn outbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> FilterVerdict {
        if stanza.is_request() {
            self.stamp(stanza, account.access);
        }
        FilterVerdict::Pass
    }
}

impl VersionStamp {
    // Out of line, so that other stanzas do not pay for its stack frame.
    #[inline(never)]
    fn stamp(&self, iq: &mut Stanza, access: &AccountAccess) {
        if (iq.to.as_ref()).is_some_and(|to| self.0.contains(to.domain()))
            && let Ok(Some(request)) = iq.child("request", NAMESPACE)
        {
            iq.retain(|it| !it.is("request", NAMESPACE));
            iq.append(request.with_attribute(ATTRIBUTE, access.version(None).to_string()));
        }
    }
}

/// The version in a request; `None` if it comes from no session.
pub(super) fn stamped(request: &Element) -> Option<u64> {
    request.attribute(ATTRIBUTE)?.parse().ok()
}

/// The version of a new slot. Fails if the requesting session has been revoked.
pub(super) fn for_slot(stored: &AccountAccess, session: Option<u64>) -> Result<u64, Condition> {
    let version = stored
        .is_current(session, None)
        .then(|| stored.version(None));
    version.ok_or(Condition::NotAuthorized)
}

#[cfg(test)]
mod tests {
    use rookery_storage::access::Revocation;

    use super::*;
    use crate::fixture::TestHost;

    #[test]
    fn a_session_gets_no_slot_after_a_revocation_that_its_home_has_not_loaded() {
        let host = TestHost::new();
        let version_sent_to = |to| {
            let request = format!("<request xmlns='{NAMESPACE}' {ATTRIBUTE}='7'/>");
            let (_, iq) = host.outbound(&format!("<iq type='get' id='1' to='{to}'>{request}</iq>"));
            stamped(&iq.child("request", NAMESPACE).unwrap().unwrap())
        };
        let session = version_sent_to("upload.montague.lit");
        let mut stored = AccountAccess::INITIAL.clone();
        assert_eq!(for_slot(&stored, session), Ok(stored.version(None)));
        stored.revoke(Revocation { version: 7, at: 0 });
        assert_eq!(for_slot(&stored, session), Err(Condition::NotAuthorized));
        // Another server never learns the version.
        assert_eq!(version_sent_to("upload.capulet.lit"), Some(7));
    }
}
