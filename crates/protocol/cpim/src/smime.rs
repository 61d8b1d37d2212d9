//! Moves signed and encrypted S/MIME objects out of and into the `<e2e/>` element (RFC 3923 §8).
//!
//! The signed or encrypted bytes are preserved. XML cannot carry them directly, so this module
//! restores the CRLF line ends that an XML parser has turned into LF, and encodes binary CMS data
//! as Base64.

use memchr::memmem::rfind;
use rookery_stanza::{Stanza, ns};
use rookery_xml::{Element, is_xml_text};

use crate::{MimeEntity, SipMappingError};

const SIGNED: &str = "multipart/signed";

/// Whether an entity is a signed or encrypted S/MIME object (RFC 8551 §3.2, §3.5.3).
pub fn is_secured(entity: &MimeEntity) -> bool {
    let types = [SIGNED, "application/pkcs7-mime", "application/x-pkcs7-mime"];
    types.iter().any(|it| entity.content_type().is(it))
}

/// The S/MIME object in a stanza's `<e2e/>` element; `None` if it has no such element.
///
/// # Errors
/// The element holds neither an S/MIME entity nor Base64.
pub fn unwrap_secured(stanza: &Stanza) -> Result<Option<MimeEntity>, SipMappingError> {
    let Ok(Some(wrapper)) = stanza.child("e2e", ns::E2E) else {
        return Ok(None);
    };
    let text = wrapper.text();
    let text = text.trim_start().trim_end_matches([' ', '\t']);
    // Restore the CRLF line ends that the XML parser has turned into LF. Skip this if the text
    // contains a CR: the sender then escaped its CRs, so the parser kept them.
    let text = if text.contains('\r') {
        text.to_owned()
    } else {
        text.replace('\n', "\r\n")
    };
    let is_base64 = |it: char| it.is_ascii_alphanumeric() || "+/= \t\r\n".contains(it);
    if !text.is_empty() && text.chars().all(is_base64) {
        // Bare Base64 is an encrypted object without MIME headers, as in RFC 3923 §3.3. Add the
        // headers.
        let content_type = "application/pkcs7-mime; smime-type=enveloped-data";
        let mut entity = MimeEntity::new(content_type, text.into_bytes());
        entity.mark_base64();
        return Ok(Some(entity));
    }
    let entity = Some(MimeEntity::parse(text.as_bytes())?).filter(is_secured);
    entity.ok_or(SipMappingError::ContentType).map(Some)
}

/// Wraps an S/MIME object in an `<e2e/>` element.
///
/// # Errors
/// The signed content is not text that XML can carry.
pub fn wrap_secured(mut entity: MimeEntity) -> Result<Element, SipMappingError> {
    if !entity.content_type().is(SIGNED) {
        entity.encode_base64();
    } else if !str::from_utf8(&entity.content).is_ok_and(is_xml_text) {
        entity.content = with_base64_signature(&entity).ok_or(SipMappingError::ContentType)?;
    }
    let text = String::from_utf8(entity.to_bytes()).ok();
    let text = text
        .filter(|it| is_xml_text(it))
        .ok_or(SipMappingError::ContentType)?;
    Ok(Element::new("e2e", ns::E2E).with_text(text))
}

/// Returns the content of a `multipart/signed` entity, with the signature part encoded as Base64.
fn with_base64_signature(entity: &MimeEntity) -> Option<Vec<u8>> {
    let delimiter = format!("\r\n--{}", entity.content_type().parameter("boundary")?);
    let (content, opening) = (&entity.content, format!("{delimiter}\r\n"));
    let (parts, end) =
        content.split_at_checked(rfind(content, format!("{delimiter}--").as_bytes())?)?;
    let (signed, signature) =
        parts.split_at_checked(rfind(parts, opening.as_bytes())? + opening.len())?;
    let mut signature = MimeEntity::parse(signature).ok()?;
    signature.encode_base64();
    Some([signed, &signature.to_bytes(), end].concat())
}
