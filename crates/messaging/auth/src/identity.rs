//! Authentication and authorization identities (RFC 6120 §6.3.7, §6.3.8).

use rookery_stanza::BareJid;
use rookery_stream::SaslCondition;

use crate::saslprep::{SaslprepMode, saslprep};

/// The user name that a client claims in SASL, and the account that this name refers to on the stream's host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimedIdentity {
    name: Box<str>,
    account: Option<BareJid>,
}

// === impl ClaimedIdentity ===

impl ClaimedIdentity {
    /// Creates the claimed identity for a client that logs in to `host` with the user name `name`.
    ///
    /// The name is the localpart (RFC 6120 §6.3.7). It is normalised first with SASLprep, in "query" mode
    /// (RFC 5802 §5.1), and then by the rules for localparts.
    ///
    /// A name that is not a valid localpart is treated as an account that does not exist.
    pub fn user(name: &str, host: &str) -> Self {
        let account = saslprep(name, SaslprepMode::Query)
            .ok()
            .and_then(|name| BareJid::from_parts(Some(&name), host).ok());
        Self {
            name: name.into(),
            account,
        }
    }

    /// Creates the claimed identity of a client that sends no user name, such as one that logs in with a certificate.
    pub(crate) fn from_account(account: BareJid) -> Self {
        Self {
            name: account.local().unwrap_or_default().into(),
            account: Some(account),
        }
    }

    /// The claimed account, or `None` if the user name is not a valid localpart.
    pub fn account(&self) -> Option<&BareJid> {
        self.account.as_ref()
    }

    /// The user name from which the fake SCRAM salt of an unknown account is derived.
    ///
    /// All spellings that can reach one account get the same salt. An invalid name is used as received.
    pub(crate) fn name(&self) -> String {
        self.account
            .clone()
            .map(folded)
            .as_ref()
            .and_then(BareJid::local)
            .unwrap_or(&self.name)
            .to_owned()
    }

    /// Checks that the authorization identity is absent or the client's own. An empty one counts as absent
    /// (RFC 6120 §6.6).
    pub(crate) fn authorize(&self, authzid: Option<&str>) -> Result<(), SaslCondition> {
        match authzid {
            None | Some("") => Ok(()),
            Some(authzid)
                if self.account.clone().map(folded)
                    == Some(folded(authorization_identity(authzid)?)) =>
            {
                Ok(())
            }
            Some(_) => Err(SaslCondition::InvalidAuthzid),
        }
    }
}

/// The spelling by RFC 6122, which `straße` and `strasse` share.
pub(crate) fn folded(account: BareJid) -> BareJid {
    account.nodeprep_form().unwrap_or(account)
}

/// Reads an authorization identity, which is a bare JID with a localpart (RFC 6120 §6.3.8).
pub(crate) fn authorization_identity(text: &str) -> Result<BareJid, SaslCondition> {
    BareJid::parse(text)
        .ok()
        .filter(|jid| jid.local().is_some())
        .ok_or(SaslCondition::InvalidAuthzid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_prepared_before_it_is_compared() {
        let claim = ClaimedIdentity::user("JULIET", "example.com");
        assert_eq!(claim.account().unwrap().as_str(), "juliet@example.com");
        assert_eq!(claim.authorize(Some("Juliet@Example.com")), Ok(()));
    }

    #[test]
    fn invalid_localpart_matches_no_account() {
        for name in ["", "a b", "a@b", "a/b", "\u{7}", &"x".repeat(2000)] {
            assert_eq!(
                ClaimedIdentity::user(name, "example.com").account(),
                None,
                "{name:?}"
            );
        }
    }

    #[test]
    fn an_authorization_identity_is_a_bare_jid_and_ones_own_as_rfc_6120_s6_3_8_demands() {
        let claim = ClaimedIdentity::user("juliet", "example.com");
        assert_eq!(claim.authorize(None), Ok(()));
        assert_eq!(claim.authorize(Some("")), Ok(()));
        for refused in [
            "romeo@example.com",
            "juliet@example.net",
            "juliet@example.com/balcony",
            "juliet",
            "example.com",
            "@",
        ] {
            let refusal = Err(SaslCondition::InvalidAuthzid);
            assert_eq!(claim.authorize(Some(refused)), refusal, "{refused}");
        }
        let nobody = ClaimedIdentity::user("a b", "example.com");
        assert!(nobody.authorize(Some("juliet@example.com")).is_err());
    }
}
