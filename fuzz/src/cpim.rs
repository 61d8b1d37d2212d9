//! Fuzz target for CPIM objects, PIDF documents, S/MIME entities and URIs. Accepted input must convert to well-formed
//! XMPP, and keep its meaning when it is converted back.

use rookery_cpim::{
    CpimObject, MimeEntity, PIDF, UriScheme, is_secured, jid_to_uri, parse_pidf, unwrap_secured,
    uri_to_jid, wrap_secured, write_pidf,
};
use rookery_stanza::{BareJid, MessageType, Stanza};

/// Parses the fuzzer's input as a URI, CPIM, PIDF and S/MIME, and checks the conversion of each that parses.
pub fn check(bytes: &[u8]) {
    if let Some(jid) = str::from_utf8(bytes)
        .ok()
        .and_then(|it| uri_to_jid(it).ok())
        && let Ok(uri) = jid_to_uri(&jid, UriScheme::Sip)
    {
        assert_eq!(uri_to_jid(&uri), Ok(jid), "{uri}");
    }
    if let Ok(object) = CpimObject::parse(bytes) {
        let stanzas = object
            .to_presences()
            .unwrap_or_default()
            .into_iter()
            .chain(object.to_message());
        stanzas.for_each(|stanza| drop(through_xml(&stanza)));
    }
    if let Ok(mut tuples) = parse_pidf(&MimeEntity::new(PIDF, bytes.to_vec()))
        && !tuples.is_empty()
    {
        let user = BareJid::from_prepared("romeo@b.example");
        for tuple in &tuples {
            through_xml(&tuple.to_stanza(&user));
        }
        tuples.sort_by_key(|it| it.availability);
        let again = write_pidf(&user, &tuples, UriScheme::Sip).and_then(|it| parse_pidf(&it));
        assert_eq!(again, Ok(tuples));
    }
    if let Some(entity) = MimeEntity::parse(bytes).ok().filter(is_secured)
        && let Ok(wrapper) = wrap_secured(entity)
    {
        let message = through_xml(&Stanza::message(MessageType::Normal).with_payload(wrapper));
        assert!(matches!(
            message.as_ref().map(unwrap_secured),
            Some(Ok(Some(_)))
        ));
    }
}

/// Writes a stanza, and checks that it can be parsed.
fn through_xml(stanza: &Stanza) -> Option<Stanza> {
    let mut xml = Vec::new();
    stanza.write(&mut xml);
    let parsed = Stanza::parse_trusted(xml.into());
    assert!(parsed.is_ok(), "{parsed:?}");
    parsed.ok()
}
