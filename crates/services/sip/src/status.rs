//! Maps SIP responses to and from stanza errors (RFC 7247 §7).

use rookery_cpim::{SipMappingError, UriScheme, jid_to_uri, uri_to_jid};
use rookery_stanza::{Condition, Jid, StanzaError};

use crate::message::{SipHeaders, SipResponse};

/// Maximum length of the text that is copied between a stanza error and a SIP reason phrase.
const MAX_TEXT_CHARACTERS: usize = 120;

/// Converts a SIP failure response to the stanza error for the XMPP sender (RFC 7247 §7.2).
pub(crate) fn to_stanza_error(response: &SipResponse) -> StanzaError {
    let condition = match response.status {
        301 | 410 => Condition::Gone,
        380 | 406 | 415 | 416 | 421 | 482 | 483 | 488 | 505 | 606 => Condition::NotAcceptable,
        401 => Condition::NotAuthorized,
        403 => Condition::Forbidden,
        404 | 481 | 484 | 485 | 604 => Condition::ItemNotFound,
        405 | 420 | 439 | 501 => Condition::FeatureNotImplemented,
        407 => Condition::RegistrationRequired,
        408 | 504 => Condition::RemoteServerTimeout,
        413 | 414 | 440 | 489 | 513 => Condition::PolicyViolation,
        423 => Condition::ResourceConstraint,
        491 => Condition::UnexpectedRequest,
        502 => Condition::RemoteServerNotFound,
        430 | 480 | 486 | 487 | 600.. => Condition::RecipientUnavailable,
        ..400 => Condition::Redirect,
        400..500 => Condition::BadRequest,
        500..600 => Condition::InternalServerError,
    };
    let contact = response.list("Contact").first().copied();
    // Only `gone` and `redirect` can hold an address (RFC 6120 §8.3.3), and 380 maps to neither.
    let contact =
        contact.filter(|_| (300..400).contains(&response.status) && response.status != 380);
    let new_address =
        contact.and_then(|it| uri_to_jid(rookery_cpim::HeaderValue::parse(it).value).ok());
    let text = format!("SIP {} {}", response.status, shorten(&response.reason));
    StanzaError {
        address: new_address.map(|jid| to_xmpp_uri(&jid).into()),
        ..StanzaError::new(condition).with_text(text.trim_end().to_owned())
    }
}

/// The `xmpp:` URI of a user (RFC 5122 §2.2).
fn to_xmpp_uri(jid: &Jid) -> String {
    let reserved = const {
        &percent_encoding::NON_ALPHANUMERIC
            .remove(b'.')
            .remove(b'-')
            .remove(b'_')
    };
    let encode = |part| percent_encoding::utf8_percent_encode(part, reserved);
    format!(
        "xmpp:{}@{}",
        encode(jid.local().unwrap_or_default()),
        encode(jid.domain())
    )
}

/// Converts a stanza error to the SIP response for the sender (RFC 7247 §7.1). Where the RFC
/// distinguishes full and bare JIDs, this uses the code for bare JIDs: the gateway sends only to
/// those.
pub(crate) fn from_stanza_error(error: &StanzaError) -> SipResponse {
    let new_address = error.address.as_deref().and_then(Jid::from_uri);
    let new_address =
        new_address.and_then(|jid| jid_to_uri(jid.bare().as_jid(), UriScheme::Sip).ok());
    let status = match error.condition {
        Condition::Gone if new_address.is_some() => 301,
        Condition::Redirect => 302,
        Condition::BadRequest
        | Condition::Conflict
        | Condition::JidMalformed
        | Condition::SubscriptionRequired
        | Condition::UndefinedCondition
        | Condition::UnexpectedRequest => 400,
        Condition::NotAuthorized => 401,
        // RFC 7247 suggests 403 for the first three. But after a proxy's digest challenge, linphone takes 403 for a
        // wrong password. And 503 would make the proxy stop using this server (§7.1, note 5).
        Condition::NotAllowed
        | Condition::PolicyViolation
        | Condition::ServiceUnavailable
        | Condition::RemoteServerNotFound => 404,
        Condition::RegistrationRequired => 407,
        Condition::RemoteServerTimeout => 408,
        Condition::Gone => 410,
        Condition::InternalServerError | Condition::ResourceConstraint => 500,
        Condition::FeatureNotImplemented => 501,
        Condition::RecipientUnavailable => 600,
        Condition::Forbidden => 603,
        Condition::ItemNotFound => 604,
        Condition::NotAcceptable => 606,
    };
    let response =
        SipResponse::because(status, &shorten(error.text.as_deref().unwrap_or_default()));
    match new_address.filter(|_| status < 400) {
        Some(uri) => response.with("Contact", format!("<{uri}>")),
        None => response,
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARACTERS).collect()
}

/// Builds the SIP error response for a request that cannot be converted to a stanza. `accept` lists
/// the supported content types.
pub(crate) fn from_mapping_error(error: SipMappingError, accept: &str) -> SipResponse {
    match error {
        SipMappingError::Address => SipResponse::because(400, "Address Cannot Be Mapped To XMPP"),
        SipMappingError::Scheme => SipResponse::new(416),
        SipMappingError::ContentType => SipResponse::new(415)
            .with("Accept", accept)
            .with("Accept-Encoding", "identity"),
        SipMappingError::RequiredExtension => SipResponse::because(488, &error.to_string()),
        SipMappingError::Malformed(problem) => SipResponse::because(400, problem),
    }
}

/// Builds the SIP error response for a request whose `From` header has no usable address.
pub(crate) fn from_sender_error(error: SipMappingError) -> SipResponse {
    match error {
        SipMappingError::Scheme => SipResponse::new(416),
        _ => SipResponse::because(400, "Missing Or Invalid From Header"),
    }
}

/// Builds the stanza error for a stanza that cannot be converted to a SIP request.
pub(crate) fn unmappable_stanza(error: SipMappingError) -> StanzaError {
    let condition = match error {
        SipMappingError::Address | SipMappingError::Scheme => Condition::JidMalformed,
        _ => Condition::NotAcceptable,
    };
    StanzaError::new(condition).with_text(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_map_to_the_conditions_of_rfc7247_table_3() {
        let table = [
            ("redirect", &[300, 302, 305, 399][..]),
            ("gone", &[301, 410]),
            (
                "not-acceptable",
                &[380, 406, 415, 416, 421, 482, 483, 488, 505, 606],
            ),
            ("bad-request", &[400, 402, 493, 499]),
            ("not-authorized", &[401]),
            ("forbidden", &[403]),
            ("item-not-found", &[404, 481, 484, 485, 604]),
            ("feature-not-implemented", &[405, 420, 439, 501]),
            ("registration-required", &[407]),
            ("remote-server-timeout", &[408, 504]),
            ("policy-violation", &[413, 414, 440, 489, 513]),
            ("resource-constraint", &[423]),
            (
                "recipient-unavailable",
                &[430, 480, 486, 487, 600, 603, 699],
            ),
            ("unexpected-request", &[491]),
            ("internal-server-error", &[500, 503, 599]),
            ("remote-server-not-found", &[502]),
        ];
        for (condition, statuses) in table {
            for status in statuses {
                let error = to_stanza_error(&SipResponse::new(*status));
                assert_eq!(error.condition.as_str(), condition, "{status}");
            }
        }
    }

    #[test]
    fn only_a_redirection_gives_a_new_address() {
        let address = |status| {
            let response = SipResponse::new(status).with("Contact", "<sip:o'neil@new.example>;q=1");
            to_stanza_error(&response).address
        };
        assert_eq!(address(301).as_deref(), Some("xmpp:o%5C27neil@new.example"));
        assert_eq!(address(302), address(301));
        assert_eq!((address(380), address(410)), (None, None));
    }

    #[test]
    fn gone_is_301_with_a_new_address_and_410_without() {
        let mut error = StanzaError::new(Condition::Gone);
        assert_eq!(from_stanza_error(&error).status, 410);
        error.address = Some("xmpp:juliet@new.example/desk".into());
        let response = from_stanza_error(&error);
        assert_eq!(
            (response.status, response.text("Contact")),
            (301, Some("<sip:juliet@new.example>"))
        );
    }

    #[test]
    fn no_condition_becomes_403_or_503_and_no_text_becomes_a_header() {
        for condition in Condition::ALL {
            let response =
                from_stanza_error(&StanzaError::new(*condition).with_text("a\r\nVia: b"));
            assert!(
                response.status >= 300 && ![403, 503].contains(&response.status),
                "{condition:?}"
            );
            assert_eq!(response.reason, "a  Via: b");
        }
    }
}
