//! Maps message stanzas to and from SIP MESSAGE requests, SIP's "pager mode" (RFC 7572). No I/O.

use rookery_cpim::{
    CPIM, CpimObject, HeaderValue, LocalisedText, MimeEntity, SipMappingError, UriScheme,
    is_secured, jid_to_uri, unwrap_secured, wrap_secured,
};
use rookery_stanza::{BareJid, Jid, MessageType, Stanza, StanzaDedupId, ns};
use rookery_xml::Element;
use sha2::{Digest, Sha256};

use crate::config::SipBodyContentType;
use crate::message::{SipHeaders, SipMethod, SipRequest, SipResponse, random_id, to_token};

/// The content types that a MESSAGE request may have.
pub(crate) const ACCEPT: &str =
    "text/plain, message/cpim, multipart/signed, application/pkcs7-mime";

/// The names and namespaces of message payloads that SIP cannot carry: room invitations, calls,
/// file links and encrypted text.
const UNMAPPABLE_CONTENT: [(&str, &str); 6] = [
    ("x", "jabber:x:conference"),
    ("propose", "urn:xmpp:jingle-message:0"),
    ("x", "jabber:x:oob"),
    ("encryption", "urn:xmpp:eme:0"),
    ("encrypted", "eu.siacs.conversations.axolotl"),
    ("encrypted", "urn:xmpp:omemo:2"),
];

/// Maximum number of CPIM and multipart layers around a status report.
const MAX_REPORT_DEPTH: usize = 3;

/// Whether a message has something that SIP can carry. Chat states and receipts, for example, do not.
pub(crate) fn has_content(message: &Stanza) -> bool {
    let is_text = |it: &Element| it.is("body", ns::CLIENT) && !it.text().is_empty();
    message.has("e2e", ns::E2E) || message.children().is_ok_and(|it| it.iter().any(is_text))
}

/// Whether a message has a payload that SIP cannot carry but the recipient is meant to see, such as
/// a room invitation.
pub(crate) fn has_unmappable_content(message: &Stanza) -> bool {
    UNMAPPABLE_CONTENT
        .iter()
        .any(|(name, namespace)| message.has(name, namespace))
}

/// Converts a message stanza to a SIP MESSAGE request (RFC 7572 §4).
pub(crate) fn to_request(
    message: &Stanza,
    format: SipBodyContentType,
    send_resource: bool,
) -> Result<SipRequest, SipMappingError> {
    let (Some(from), Some(to)) = (&message.from, &message.to) else {
        return Err(SipMappingError::Address);
    };
    let account = from.bare();
    let from = if send_resource {
        from
    } else {
        account.as_jid()
    };
    // Address the bare JID. A SIP user's XMPP resource is only an id from a presence document, and
    // SIP cannot route to it.
    let uri = jid_to_uri(to.bare().as_jid(), UriScheme::Sip)?;
    let children = message.children().unwrap_or_default();
    let text =
        |name| LocalisedText::preferred(&LocalisedText::all(&children, name, ns::CLIENT)).cloned();
    let body = text("body");
    let entity = match (unwrap_secured(message)?, format) {
        (Some(secured), _) => secured,
        // Use `sip:` addresses in the CPIM body: the SIP client linphone refuses the `im:`
        // addresses that RFC 3922 specifies.
        (None, SipBodyContentType::Cpim) => {
            CpimObject::from_message(message, UriScheme::Sip)?.to_entity()
        }
        (None, SipBodyContentType::Text) => {
            MimeEntity::plain_text(body.as_ref().map_or("", |it| &it.text))
        }
    };
    let language = body.as_ref().and_then(|it| it.language.as_deref());
    let mut request = SipRequest::new(SipMethod::Message, uri.clone(), 1)
        .with(
            "From",
            format!(
                "<{}>;tag={}",
                jid_to_uri(from, UriScheme::Sip)?,
                random_id()
            ),
        )
        .with("To", format!("<{uri}>"))
        .with(
            "Call-ID",
            call_id(text("thread").as_ref().map(|it| &*it.text)),
        )
        .with_language(language.or(message.lang.as_deref()));
    if let Some(subject) = text("subject").filter(|it| !it.text.trim().is_empty()) {
        request = request.with("Subject", subject.text.trim());
    }
    Ok(request
        .with_stanza_id(message.id.as_deref())
        .with_body(entity))
}

/// Generates a unique Call-ID that starts with the message's `<thread/>` id.
///
/// RFC 7572 §4 gives all messages of a thread the same Call-ID. But the SIP client linphone treats
/// the Call-ID as a message id, and would silently drop all messages after the first.
fn call_id(thread: Option<&str>) -> String {
    format!(
        "{}.{}",
        thread.and_then(to_token).unwrap_or_else(random_id),
        random_id()
    )
}

/// If `response` refuses a message's body format `sent`, returns the format to retry with.
pub(crate) fn fallback_format(
    sent: SipBodyContentType,
    response: &SipResponse,
) -> Option<SipBodyContentType> {
    let accepts_cpim = || {
        response
            .list("Accept")
            .iter()
            .any(|it| HeaderValue::parse(it).is(CPIM))
    };
    match (sent, response.status) {
        (SipBodyContentType::Cpim, 415 | 488) => Some(SipBodyContentType::Text),
        (SipBodyContentType::Text, 415) if accepts_cpim() => Some(SipBodyContentType::Cpim),
        _ => None,
    }
}

/// Whether a MESSAGE request is only a typing notification (RFC 3994) or a delivery report (RFC 5438).
pub(crate) fn is_status_report(request: &SipRequest) -> bool {
    request.header("Content-Type").is_some_and(is_report_type)
        || request
            .entity()
            .is_ok_and(|it| has_only_reports(&it, MAX_REPORT_DEPTH))
}

fn is_report_type(content_type: HeaderValue<'_>) -> bool {
    content_type.is("application/im-iscomposing+xml") || content_type.is("message/imdn+xml")
}

/// Looks for reports inside CPIM, and inside the multipart bodies that aggregate them (RFC 5438 §8.3).
fn has_only_reports(entity: &MimeEntity, depth: usize) -> bool {
    let is_report = |inner: &MimeEntity| depth > 0 && has_only_reports(inner, depth - 1);
    if entity.content_type().is(CPIM) {
        return CpimObject::parse(&entity.content).is_ok_and(|it| is_report(&it.content));
    }
    is_report_type(entity.content_type())
        || entity
            .parts()
            .is_some_and(|parts| !parts.is_empty() && parts.iter().all(is_report))
}

/// Converts a SIP MESSAGE request to a message stanza (RFC 7572 §5).
///
/// `from` and `to` replace the addresses in a CPIM body, which the proxy has not authenticated.
pub(crate) fn to_message(
    request: &SipRequest,
    from: Jid,
    to: &BareJid,
) -> Result<Stanza, SipMappingError> {
    let child = |name, text: &str| Element::new(name, ns::CLIENT).with_text(text);
    let normal = |payload| Stanza::message(MessageType::Normal).with_payload(payload);
    let entity = request.entity()?;
    let subject = request.text("Subject").filter(|it| !it.is_empty());
    if entity.content.is_empty() && subject.is_none() {
        return Err(SipMappingError::Malformed("Empty Message"));
    }
    let mut message = if is_secured(&entity) {
        normal(wrap_secured(entity)?)
    } else if entity.content_type().is(CPIM) {
        CpimObject::parse(&entity.content)?.to_message_between(from.clone(), to.to_jid())?
    } else {
        normal(child("body", entity.text("text/plain")?))
    };
    if let Some(subject) = subject.filter(|_| !message.has("subject", ns::CLIENT)) {
        message.append(child("subject", subject));
    }
    message.append(child("thread", request.text("Call-ID").unwrap_or_default()));
    let id = request.transaction_id().map(str::to_owned);
    message.id = Some(
        id.unwrap_or_else(|| format!("{:016x}", dedup_id(request).session))
            .into(),
    );
    message.lang = request.language().map(Into::into);
    Ok(message.with_from(from).with_to(to.to_jid()))
}

/// Derives a deduplication id from a SIP request. A duplicate gets the same id, even if the proxy
/// has resent it to another node.
pub(crate) fn dedup_id(request: &SipRequest) -> StanzaDedupId {
    let headers = ["From", "Call-ID", "CSeq"].map(|name| request.text(name));
    let mut hash = Sha256::new();
    for part in headers.into_iter().chain([request.transaction_id()]) {
        hash.update(part.unwrap_or_default());
        hash.update("\n");
    }
    let hash = hash.chain_update(&request.body).finalize();
    StanzaDedupId::of_content(hash.first_chunk().copied().map_or(0, u64::from_be_bytes), 0)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::Compression;
    use flate2::read::{DeflateEncoder, GzEncoder, ZlibEncoder};

    use super::*;

    const REPORT: &str = "Content-Type: message/imdn+xml\r\n\r\n<imdn/>";
    const TEXT: &str = "Content-Type: text/plain\r\n\r\nhi";

    fn cpim(inner: &str) -> String {
        format!("Content-Type: message/cpim\r\n\r\nFrom: <tel:1>\r\nTo: <sips:a@b>\r\n\r\n{inner}")
    }

    fn multipart(parts: &[&str]) -> String {
        let parts = parts.join("\r\n--b \r\n");
        format!("Content-Type: multipart/mixed; boundary=\"b\"\r\n\r\n--b\r\n{parts}\r\n--b--")
    }

    /// One request with this MIME entity for each content encoding, starting with `identity`.
    fn requests(entity: &str) -> [SipRequest; 4] {
        let entity = MimeEntity::parse(entity.as_bytes()).unwrap();
        let (bytes, level) = (entity.content.as_slice(), Compression::fast());
        let encoders: [(_, Box<dyn Read>); 4] = [
            ("identity", Box::new(bytes)),
            ("deflate", Box::new(ZlibEncoder::new(bytes, level))),
            ("deflate", Box::new(DeflateEncoder::new(bytes, level))),
            ("GZIP", Box::new(GzEncoder::new(bytes, level))),
        ];
        encoders.map(|(name, mut encoder)| {
            let mut request = SipRequest::default().with_body(entity.clone());
            request.body.clear();
            encoder.read_to_end(&mut request.body).unwrap();
            request.with("Content-Encoding", name)
        })
    }

    #[test]
    fn wrapped_and_compressed_reports_are_recognised_but_text_is_never_dropped() {
        for (entity, expected) in [
            (cpim(REPORT), true),
            (multipart(&[REPORT, &cpim(REPORT)]), true),
            (cpim(&multipart(&[REPORT, REPORT])), true),
            (cpim(TEXT), false),
            (multipart(&[REPORT, TEXT]), false),
            (multipart(&[REPORT, TEXT]).replace("--b--", ""), false),
            (cpim(&cpim(&cpim(&cpim(REPORT)))), false),
        ] {
            assert_eq!(
                requests(&entity).map(|it| is_status_report(&it)),
                [expected; 4],
                "{entity}"
            );
        }
    }

    #[test]
    fn compressed_text_is_read_up_to_a_limit_whatever_its_cpim_addresses() {
        let user = BareJid::parse("juliet@a.example").unwrap();
        for request in requests(&cpim(TEXT)) {
            let message = to_message(&request, user.to_jid(), &user).unwrap();
            assert!(message.payload().starts_with(b"<body>hi</body>"));
        }
        for request in &requests(&format!("{TEXT}{}", "x".repeat(70_000)))[1..] {
            assert_eq!(request.entity(), Err(SipMappingError::ContentType));
        }
    }
}
