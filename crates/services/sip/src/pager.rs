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

/// Whether a message has something that SIP can carry. Chat states and receipts, for example, do not.
pub(crate) fn has_content(message: &Stanza) -> bool {
    message.has("body", ns::CLIENT) || message.has("e2e", ns::E2E)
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
) -> Result<SipRequest, SipMappingError> {
    let (Some(from), Some(to)) = (&message.from, &message.to) else {
        return Err(SipMappingError::Address);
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
    let is_report =
        |it: HeaderValue<'_>| it.is("application/im-iscomposing+xml") || it.is("message/imdn+xml");
    let wraps_report =
        || CpimObject::parse(&request.body).is_ok_and(|it| is_report(it.content.content_type()));
    let content_type = request.header("Content-Type");
    content_type.is_some_and(|it| is_report(it) || it.is(CPIM) && wraps_report())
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
        CpimObject::parse(&entity.content)?.to_message()?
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
