//! The SASL mechanisms OAUTHBEARER (RFC 7628) and X-OAUTH2.

use rookery_stream::SaslCondition;
use zeroize::Zeroizing;

use crate::directory::Credential;
use crate::exchange::SaslFailure;
use crate::identity::{ClaimedIdentity, authorization_identity};
use crate::plain::SaslPlainMessage;

const MALFORMED: SaslCondition = SaslCondition::MalformedRequest;

/// Reads the client's first message (§3.1). `host` and `port` are not compared: behind SRV records and load balancers,
/// the server does not know which name the client has connected to.
pub(crate) fn parse(message: &[u8], host: &str) -> Result<Credential, SaslCondition> {
    let message = std::str::from_utf8(message).map_err(|_| MALFORMED)?;
    let (header, pairs) = message
        .strip_suffix("\u{1}\u{1}")
        .and_then(|it| it.split_once('\u{1}'))
        .ok_or(MALFORMED)?;
    let Some(("n" | "y", authzid)) = header.split_once(',') else {
        return Err(MALFORMED);
    };
    let mut values = pairs
        .split('\u{1}')
        .filter_map(|it| it.strip_prefix("auth="));
    let (Some(value), None) = (values.next(), values.next()) else {
        return Err(MALFORMED);
    };
    let (scheme, token) = value.split_once(' ').unwrap_or((value, ""));
    if !value.is_empty() && !scheme.eq_ignore_ascii_case("Bearer") {
        return Err(MALFORMED);
    }
    // Clients also leave out `a=`, or name only the user.
    let authzid = authzid.trim_end_matches(',');
    let authzid = authzid
        .strip_prefix("a=")
        .unwrap_or(authzid)
        .replace("=2C", ",")
        .replace("=3D", "=");
    let account = if authzid.contains('@') {
        Some(authorization_identity(&authzid)?).filter(|it| it.domain() == host)
    } else {
        ClaimedIdentity::user(&authzid, host).account().cloned()
    };
    if account.is_none() && !authzid.is_empty() {
        return Err(SaslCondition::InvalidAuthzid);
    }
    Ok(Credential {
        host: host.to_owned(),
        account,
        secret: Zeroizing::new(token.trim().to_owned()),
        is_token: true,
        address: None,
    })
}

/// Reads the message of X-OAUTH2. As on ejabberd, the user name may be a JID.
pub(crate) fn parse_login_token(message: &[u8], host: &str) -> Result<Credential, SaslFailure> {
    let message = SaslPlainMessage::parse(message)?;
    let name = message
        .authcid
        .split_once('@')
        .filter(|(_, domain)| domain.eq_ignore_ascii_case(host));
    let claim = ClaimedIdentity::user(name.map_or(&message.authcid, |(name, _)| name), host);
    // As on ejabberd, the authorization identity may also be the user's name, or have a resource.
    let authzid = message
        .authzid
        .as_deref()
        .filter(|it| **it != *message.authcid);
    claim.authorize(authzid.and_then(|it| it.split('/').next()))?;
    Ok(Credential {
        host: host.to_owned(),
        account: claim.account().cloned(),
        secret: message.password.0,
        is_token: true,
        address: None,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(message: &str) -> Result<String, SaslCondition> {
        let credential = parse(message.replace('|', "\u{1}").as_bytes(), "example.org")?;
        let account = credential
            .account
            .map(|it| it.to_string())
            .unwrap_or_default();
        Ok(format!("{account} {}", *credential.secret))
    }

    #[test]
    fn unknown_pairs_are_ignored_s3_1() {
        for (message, expected) in [
            ("n,,|auth=Bearer t||", " t"),
            (
                "y,a=Al=2Cx@example.org,|host=h|x=y|auth=bearer t|port=1||",
                "al,x@example.org t",
            ),
            ("n,al,|auth=Bearer t||", "al@example.org t"),
            ("n,,|auth=||", " "),
            ("n,,|auth=Bearer ||", " "),
        ] {
            assert_eq!(read(message).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn other_messages_are_refused() {
        for message in [
            "",
            "|",
            "n,,||",
            "n,,|auth=Bearer t|",
            "p=tls-exporter,,|auth=Bearer t||",
            "n,,|auth=Basic t||",
            "n,,|auth=Bearer t|auth=Bearer u||",
        ] {
            assert_eq!(read(message), Err(MALFORMED), "{message}");
        }
        assert_eq!(
            read("n,a=al@example.net,|auth=Bearer t||"),
            Err(SaslCondition::InvalidAuthzid)
        );
    }

    proptest! {
        #[test]
        fn no_message_names_an_account_of_another_host(authzid in "(a=)?[a-c@=,/é.]{0,6}(example.org)?", rest in "[a=| ]{0,6}") {
            if let Ok(text) = read(&format!("n,{authzid},|auth=Bearer t|{rest}|")) {
                prop_assert!(text == " t" || text.ends_with("@example.org t"));
            }
        }
    }
}
