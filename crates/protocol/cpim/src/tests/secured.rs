//! RFC 3923 §8.

use rookery_stanza::{MessageType, Stanza};

use super::stanza;
use crate::{MimeEntity, SipMappingError, unwrap_secured, wrap_secured};

const SIGNED_TYPE: &str = "multipart/signed; boundary=\"b\"; protocol=application/pkcs7-signature";
const SIGNED_PART: &str =
    "--b\r\nContent-Type: message/cpim\r\n\r\nFrom: <im:a@b>\r\n\r\n\r\n]]> a\nb\r\n--b\r\n";

fn unwrap_text(text: &str) -> Result<Option<MimeEntity>, SipMappingError> {
    unwrap_secured(&stanza(&format!(
        "<message><e2e xmlns='urn:ietf:params:xml:ns:xmpp-e2e'>{text}</e2e></message>"
    )))
}

/// Wraps an entity, sends it through XML, and unwraps it.
fn round_trip(entity: MimeEntity) -> MimeEntity {
    let mut xml = Vec::new();
    Stanza::message(MessageType::Normal)
        .with_payload(wrap_secured(entity).unwrap())
        .write(&mut xml);
    unwrap_secured(&stanza(str::from_utf8(&xml).unwrap()))
        .unwrap()
        .unwrap()
}

#[test]
fn unwrapping_restores_the_line_ends_that_xml_has_changed() {
    let text = "\n <![CDATA[\r\nMIME-Version: 1.0\r\nContent-Type: multipart/signed;\r\n boundary=b\r\n\r\n--b\r\n<a>\r\n--b--\r\n]]> ";
    let entity = unwrap_text(text).unwrap().unwrap();
    assert_eq!(
        entity.to_bytes(),
        b"Content-Type: multipart/signed; boundary=b\r\n\r\n--b\r\n<a>\r\n--b--\r\n"
    );
}

#[test]
fn a_signed_object_passes_byte_for_byte() {
    let content =
        format!("{SIGNED_PART}Content-Type: application/pkcs7-signature\r\n\r\nQUJD\r\n--b--\r\n");
    let entity = MimeEntity::new(SIGNED_TYPE, content.into_bytes());
    assert_eq!(round_trip(entity.clone()), entity);
}

#[test]
fn binary_cms_data_becomes_base64_and_the_signed_part_stays() {
    let encrypted = round_trip(MimeEntity::new(
        "application/pkcs7-mime",
        vec![0x30, 0x82, 0],
    ));
    assert_eq!(encrypted.to_bytes(), b"Content-Type: application/pkcs7-mime\r\nContent-Transfer-Encoding: base64\r\n\r\nMIIA\r\n");
    let signature = b"Content-Type: application/pkcs7-signature\r\nContent-Transfer-Encoding: binary\r\n\r\n\x30\x82\0\r\n--b--";
    let signed = round_trip(MimeEntity::new(
        SIGNED_TYPE,
        [SIGNED_PART.as_bytes(), signature].concat(),
    ));
    let signature = "Content-Type: application/pkcs7-signature\r\nContent-Transfer-Encoding: base64\r\n\r\nMIIA\r\n\r\n--b--";
    assert_eq!(
        String::from_utf8(signed.content).unwrap(),
        format!("{SIGNED_PART}{signature}")
    );
}

#[test]
fn base64_without_headers_is_an_encrypted_object() {
    let entity = unwrap_text("\nMIIA\nAA==\n").unwrap().unwrap();
    assert!(entity.content_type().is("application/pkcs7-mime"));
    assert_eq!(entity.content, b"MIIA\r\nAA==\r\n");
}

#[test]
fn the_wrapper_cannot_carry_other_content_or_headers() {
    assert_eq!(
        unwrap_text("Content-Type: application/sdp\n\nv=0"),
        Err(SipMappingError::ContentType)
    );
    let entity = unwrap_text("Content-Type: multipart/signed\nRoute: &lt;sip:c.example>\n\nx")
        .unwrap()
        .unwrap();
    assert_eq!(entity.headers().count(), 1);
    assert!(unwrap_text("Content-Type: multipart/signed;&#13;Route: x\n\nx").is_err());
}
