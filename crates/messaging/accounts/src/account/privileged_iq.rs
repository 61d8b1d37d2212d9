//! Returns the answer to a privileged IQ request to its component (XEP-0356, "Sending IQ Stanzas").
//!
//! The answer is addressed to the account, whose home may move or be unloaded before it arrives. So the home keeps no
//! state: the request's id carries the two ids that the component chose, and a signature against forged answers.

use std::fmt;

use data_encoding::BASE64URL_NOPAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use rookery_extension::{VirtualHost, wrap_privileged};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::{Condition, IqType, Jid, Stanza, StanzaError, StanzaType, ns};
use sha2::Sha256;

const ID_PREFIX: &str = "privileged:";
const SIGNATURE_BYTES: usize = 15;

/// The cluster-wide key that signs the ids of privileged IQ requests.
#[derive(Clone, Default)]
pub struct PrivilegedIqKey(pub ReloadableSettings<[u8; 32]>);

/// Whether the stanza claims to answer a privileged request.
#[inline]
pub(super) fn is_privileged_answer(stanza: &Stanza) -> bool {
    matches!(stanza.kind, StanzaType::Iq(IqType::Result | IqType::Error))
        && stanza
            .id
            .as_ref()
            .is_some_and(|id| id.starts_with(ID_PREFIX))
}

impl PrivilegedIqKey {
    /// The id with which `request`, which came in `wrapper`, goes to its addressee.
    pub(super) fn request_id(&self, wrapper: &Stanza, request: &Stanza) -> Option<String> {
        let (outer, inner) = (wrapper.id.as_deref()?, request.id.as_deref()?);
        let ids = format!("{}:{outer}{inner}", outer.len());
        let component = wrapper.from.as_ref()?.domain();
        let (account, to) = (request.from.as_ref()?, request.to.as_ref()?);
        // One signature for the addressee, and one for its server, which may send an error in its own name.
        let mut signatures = Vec::new();
        for addressee in [to.bare_str(), to.domain()] {
            let mac = self.mac(component, account, addressee, &ids)?;
            signatures.extend_from_slice(mac.finalize().into_bytes().get(..SIGNATURE_BYTES)?);
        }
        let signature = BASE64URL_NOPAD.encode(&signatures);
        Some(format!("{ID_PREFIX}{signature}:{ids}"))
    }

    /// Wraps an answer for the component of `host` that asked for it. `None` if no component did.
    pub(super) fn wrap_answer(&self, answer: &Stanza, host: &VirtualHost) -> Option<Stanza> {
        let (account, addressee) = (answer.to.as_ref()?, answer.from.as_ref()?);
        let (signature, ids) = answer
            .id
            .as_deref()?
            .strip_prefix(ID_PREFIX)?
            .split_once(':')?;
        let signature = BASE64URL_NOPAD.decode(signature.as_bytes()).ok();
        let signature = signature.filter(|it| it.len() == 2 * SIGNATURE_BYTES)?;
        let (of_addressee, of_server) = signature.split_at_checked(SIGNATURE_BYTES)?;
        let is_server_error = answer.is_error() && addressee.local().is_none();
        let signature = if is_server_error {
            of_server
        } else {
            of_addressee
        };
        let component = host.privileged.keys().find(|component| {
            let mac = self.mac(component, account, addressee.bare_str(), ids);
            mac.is_some_and(|it| it.verify_truncated_left(signature).is_ok())
        })?;
        let (length, ids) = ids.split_once(':')?;
        let (outer, inner) = ids.split_at_checked(length.parse().ok()?)?;
        let mut wrapper = Stanza::iq(IqType::Result, outer)
            .with_from(account.clone())
            .with_to(Jid::parse(component).ok()?)
            .with_payload(wrap_privileged(&answer.clone().with_id(inner)));
        if answer.is_error() {
            // COMPAT: the XEP leaves the wrapper's type open, and slixmpp notices a failure only by that type.
            let error = answer.child("error", ns::CLIENT).ok().flatten();
            let error = error.map_or(Condition::UndefinedCondition.into(), |it| {
                StanzaError::parse(&it)
            });
            wrapper.kind = answer.kind;
            wrapper.append(error.to_element());
        }
        Some(wrapper)
    }

    fn mac(
        &self,
        component: &str,
        account: &Jid,
        addressee: &str,
        ids: &str,
    ) -> Option<Hmac<Sha256>> {
        let mut mac = Hmac::<Sha256>::new_from_slice(self.0.get().as_slice()).ok()?;
        for part in [ID_PREFIX, component, account.as_str(), addressee, ids] {
            mac.update(part.as_bytes());
            mac.update(&[0]);
        }
        Some(mac)
    }
}

impl fmt::Debug for PrivilegedIqKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PrivilegedIqKey").finish_non_exhaustive()
    }
}
