//! The SASL mechanism EXTERNAL: authentication by client certificate (RFC 4422 Appendix A, XEP-0178).

use rookery_stanza::BareJid;
use rookery_stream::SaslCondition;

use crate::identity::authorization_identity;
use crate::offer::TlsAuthDetails;

/// Selects the account among the certificate's identities at `host` (XEP-0178 §"Client-to-Server Recommendation",
/// steps 10 and 11). The caller must check that it exists.
pub(crate) fn account(
    message: &[u8],
    host: &str,
    tls: &TlsAuthDetails,
) -> Result<BareJid, SaslCondition> {
    let authzid = std::str::from_utf8(message).map_err(|_| SaslCondition::MalformedRequest)?;
    if authzid.contains('\0') {
        return Err(SaslCondition::MalformedRequest);
    }
    let mut identities = tls.identities_at(host);
    if !authzid.is_empty() {
        let wanted = authorization_identity(authzid)?;
        let named = identities.any(|identity| *identity == wanted);
        return if named {
            Ok(wanted)
        } else {
            Err(SaslCondition::InvalidAuthzid)
        };
    }
    match (identities.next(), identities.next()) {
        (Some(only), None) => Ok(only.clone()),
        // The certificate names several accounts, and the client sent no authorization identity to choose one.
        (Some(_), Some(_)) => Err(SaslCondition::InvalidAuthzid),
        (None, _) => Err(SaslCondition::NotAuthorized),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(identities: &[&str]) -> TlsAuthDetails {
        let identities = identities
            .iter()
            .map(|jid| BareJid::parse(jid).unwrap())
            .collect();
        TlsAuthDetails {
            identities,
            ..TlsAuthDetails::default()
        }
    }

    #[test]
    fn only_jid_in_the_certificate_is_the_default_identity() {
        let tls = named(&["juliet@example.com", "juliet@example.net"]);
        let juliet = account(b"", "example.com", &tls).unwrap();
        assert_eq!(juliet.as_str(), "juliet@example.com");
        assert_eq!(
            account(b"Juliet@example.com", "example.com", &tls),
            Ok(juliet)
        );
    }

    #[test]
    fn certificate_with_several_jids_requires_an_authzid() {
        let tls = named(&["juliet@example.com", "nurse@example.com"]);
        assert_eq!(
            account(b"", "example.com", &tls),
            Err(SaslCondition::InvalidAuthzid)
        );
        assert_eq!(
            account(b"nurse@example.com", "example.com", &tls)
                .unwrap()
                .local(),
            Some("nurse")
        );
    }

    #[test]
    fn authzid_that_is_not_in_the_certificate_is_rejected() {
        let tls = named(&["juliet@example.com"]);
        for authzid in [
            "romeo@example.com",
            "juliet@example.com/balcony",
            "juliet",
            "\u{7f}@@",
        ] {
            let refused = account(authzid.as_bytes(), "example.com", &tls);
            assert_eq!(refused, Err(SaslCondition::InvalidAuthzid), "{authzid}");
        }
        assert_eq!(
            account(b"", "example.net", &tls),
            Err(SaslCondition::NotAuthorized)
        );
        assert_eq!(
            account(b"a\0b", "example.com", &tls),
            Err(SaslCondition::MalformedRequest)
        );
        assert_eq!(
            account(b"\xFF", "example.com", &tls),
            Err(SaslCondition::MalformedRequest)
        );
    }
}
