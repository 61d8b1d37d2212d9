//! Reads and writes PIDF presence documents (RFC 3863).
//!
//! RFC 8048 §6.2 embeds XMPP's `<show/>` element in the document unchanged, but SIP clients display
//! only rich presence (RPID) activities (RFC 4480). So this module writes and reads both.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use rookery_stanza::jid::enforce_resourcepart;
use rookery_stanza::{BareJid, ns};
use rookery_xml::{Element, escape_attribute, escape_text, is_xml_text};

use crate::charset::decode_xml;
use crate::{
    Availability, LocalisedText, MimeEntity, PresenceTuple, SipMappingError, UriScheme, jid_to_uri,
};

/// The media type of a PIDF document.
pub const PIDF: &str = "application/pidf+xml";

const NAMESPACE: &str = "urn:ietf:params:xml:ns:pidf";
/// The namespace of the provisional `<im/>` status (RFC 3922 §5.1.5).
const IM: &str = "urn:ietf:params:xml:ns:pidf:im";
const DATA_MODEL: &str = "urn:ietf:params:xml:ns:pidf:data-model";
const RPID: &str = "urn:ietf:params:xml:ns:pidf:rpid";

/// The prefix of every PIDF tuple id. It is needed because an XML id must not start with a digit
/// (RFC 8048 §6.2, note 2).
const ID_PREFIX: &str = "ID-";

/// The bytes that are escaped as `_XX` (hexadecimal) when an XMPP resource becomes a PIDF tuple id.
const RESERVED_IN_ID: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');

/// The highest XMPP presence priority. It maps to 1, the highest priority in PIDF.
const MAX_PRIORITY: u32 = 127;

/// Writes a PIDF document with one `<tuple/>` for each of a user's devices (RFC 3922 §6.3.1). A
/// user without devices gets one tuple with the status `closed` (§6.3.2). `contact` is the URI
/// scheme of each tuple's `<contact/>`.
///
/// # Errors
/// The user has no URI.
pub fn write_pidf(
    user: &BareJid,
    tuples: &[PresenceTuple],
    contact: UriScheme,
) -> Result<MimeEntity, SipMappingError> {
    let closed = [PresenceTuple::new(None, Availability::Unavailable)];
    let mut tuples: Vec<_> = if tuples.is_empty() { &closed } else { tuples }
        .iter()
        .collect();
    // Put the most available device first, because the SIP client baresip reads only the first
    // tuple.
    tuples.sort_by_key(|it| it.availability);
    let mut out = b"<?xml version='1.0' encoding='UTF-8'?>\n<presence xmlns='".to_vec();
    push(&mut out, &[NAMESPACE, "' entity='"]);
    escape_attribute(&jid_to_uri(user.as_jid(), UriScheme::Pres)?, &mut out);
    push(&mut out, &["'>"]);
    let contact = jid_to_uri(user.as_jid(), contact)?;
    for tuple in &tuples {
        write_tuple(tuple, &contact, &mut out);
    }
    let activity = tuples.first().and_then(|it| match it.availability {
        Availability::Away | Availability::ExtendedAway => Some("away"),
        Availability::DoNotDisturb => Some("busy"),
        Availability::Chat | Availability::Available | Availability::Unavailable => None,
    });
    if let Some(activity) = activity {
        // The namespace prefix must be `rpid`, because the SIP client baresip searches for that
        // text.
        push(
            &mut out,
            &[
                "<dm:person xmlns:dm='",
                DATA_MODEL,
                "' xmlns:rpid='",
                RPID,
                "' id='person'>",
            ],
        );
        push(
            &mut out,
            &[
                "<rpid:activities><rpid:",
                activity,
                "/></rpid:activities></dm:person>",
            ],
        );
    }
    push(&mut out, &["</presence>"]);
    Ok(MimeEntity::new("application/pidf+xml; charset=utf-8", out))
}

fn write_tuple(tuple: &PresenceTuple, contact: &str, out: &mut Vec<u8>) {
    let id = tuple_id(tuple.resource.as_deref().unwrap_or_default());
    let basic = if tuple.is_open() { "open" } else { "closed" };
    push(
        out,
        &["<tuple id='", &id, "'><status><basic>", basic, "</basic>"],
    );
    if let Some(show) = tuple.availability.show() {
        push(out, &["<show xmlns='", ns::CLIENT, "'>", show, "</show>"]);
    }
    push(out, &["</status><contact"]);
    if let Some(priority) = tuple.priority {
        let thousandths = (u32::from(priority) * 1000 / MAX_PRIORITY).min(1000);
        let priority = format!("{}.{:03}", thousandths / 1000, thousandths % 1000);
        push(out, &[" priority='", &priority, "'"]);
    }
    push(out, &[">"]);
    escape_text(contact, out);
    push(out, &["</contact>"]);
    for note in &tuple.notes {
        push(out, &["<note"]);
        if let Some(language) = &note.language {
            push(out, &[" xml:lang='", language, "'"]);
        }
        push(out, &[">"]);
        escape_text(&note.text, out);
        push(out, &["</note>"]);
    }
    push(out, &["</tuple>"]);
}

fn push(out: &mut Vec<u8>, markup: &[&str]) {
    out.extend(markup.iter().flat_map(|it| it.bytes()));
}

fn tuple_id(resource: &str) -> String {
    let encoded = utf8_percent_encode(resource, RESERVED_IN_ID).to_string();
    format!("{ID_PREFIX}{}", encoded.replace('%', "_"))
}

/// Parses a PIDF document into its tuples, one per device (RFC 3922 §5.2).
///
/// A document without tuples means that the user is offline, and yields one unavailable tuple
/// without a resource (§6.3.2). If such a document has a `<note/>`, it yields no tuple (§5.2.11).
///
/// # Errors
/// The entity is not a well-formed PIDF document in a known charset.
pub fn parse_pidf(entity: &MimeEntity) -> Result<Vec<PresenceTuple>, SipMappingError> {
    let malformed = SipMappingError::Malformed("the body is not a PIDF document");
    let content_type = entity.content_type();
    if !content_type.is(PIDF) || entity.is_encoded() {
        return Err(SipMappingError::ContentType);
    }
    let text = decode_xml(&entity.content, content_type.parameter("charset"))?;
    // Some SIP clients send the terminator of a C string.
    let text = without_comments(text.trim_end_matches('\0'));
    let text = text.filter(|it| is_xml_text(it)).ok_or(malformed)?;
    let root = Element::parse_str(text.trim_start_matches('\u{feff}').trim()).ok();
    let root = root
        .filter(|it| it.is("presence", NAMESPACE))
        .ok_or(malformed)?;
    let user = parse_persons(&root);
    let mut tuples: Vec<PresenceTuple> = Vec::new();
    for element in root.children().filter(|it| it.is("tuple", NAMESPACE)) {
        let tuple = parse_tuple(element, &user)?;
        if tuples.iter().all(|it| it.resource != tuple.resource) {
            tuples.push(tuple);
        }
    }
    if tuples.is_empty() && root.child("note", NAMESPACE).is_none() {
        tuples.push(PresenceTuple::new(None, Availability::Unavailable));
    }
    Ok(tuples)
}

/// Reads the activity and the notes that apply to tuples without their own. A presence server that merges the
/// documents of several devices keeps the `<person/>` of each.
fn parse_persons(root: &Element) -> PresenceTuple {
    let persons = root.children().filter(|it| it.is("person", DATA_MODEL));
    let details: Vec<_> = persons.flat_map(Element::children).collect();
    let activities = details.iter().filter(|it| it.is("activities", RPID));
    let availability = activities
        .flat_map(|it| it.children())
        .find_map(|it| from_activity(it.name()));
    let mut notes = LocalisedText::all(details, "note", DATA_MODEL);
    notes.extend(LocalisedText::all(root.children(), "note", NAMESPACE));
    PresenceTuple::new(None, availability.unwrap_or(Availability::Available)).with_notes(notes)
}

fn parse_tuple(tuple: &Element, user: &PresenceTuple) -> Result<PresenceTuple, SipMappingError> {
    let status = tuple.child("status", NAMESPACE);
    let text = |name, namespace| Some(status?.child(name, namespace)?.text());
    // Any `<basic/>` status other than `open` counts as offline. The SIP client baresip sends `?`
    // until its user chooses a status.
    let availability = if text("basic", NAMESPACE).is_some_and(|it| it.trim() == "open") {
        let show = text("show", ns::CLIENT).and_then(|it| Availability::from_show(&it));
        show.or_else(|| from_activity(text("im", IM)?.trim()))
            .unwrap_or(user.availability)
    } else {
        Availability::Unavailable
    };
    let mut notes = LocalisedText::all(tuple.children(), "note", NAMESPACE);
    if notes.is_empty() {
        notes.clone_from(&user.notes);
    }
    let contact = tuple.child("contact", NAMESPACE);
    let parsed = PresenceTuple {
        priority: contact.and_then(|it| parse_priority(it.attribute("priority")?)),
        ..PresenceTuple::new(
            resource(tuple.attribute("id").unwrap_or_default())?,
            availability,
        )
    };
    Ok(parsed.with_notes(notes))
}

/// Maps a rich presence (RPID) activity (RFC 4480 §3.2) or an `<im/>` status to an availability.
fn from_activity(activity: &str) -> Option<Availability> {
    match activity {
        "busy" | "on-the-phone" | "meeting" | "presentation" | "appointment" | "steering" => {
            Some(Availability::DoNotDisturb)
        }
        "away" | "meal" | "breakfast" | "lunch" | "dinner" | "in-transit" | "sleeping" => {
            Some(Availability::Away)
        }
        "vacation" | "holiday" | "travel" | "permanent-absence" => Some(Availability::ExtendedAway),
        other => Availability::from_show(other),
    }
}

/// Converts a PIDF tuple id to an XMPP resource. An id in this gateway's own format (`ID-` and an
/// escaped resource) is decoded; any other id is used as it is.
fn resource(id: &str) -> Result<Option<String>, SipMappingError> {
    let encoded = id
        .strip_prefix(ID_PREFIX)
        .unwrap_or_default()
        .replace('_', "%");
    let decoded = percent_decode_str(&encoded).decode_utf8().ok();
    let decoded = decoded.filter(|it| tuple_id(it) == id);
    let resource = Some(decoded.as_deref().unwrap_or(id)).filter(|it| !it.is_empty());
    let resource = resource.map(enforce_resourcepart).transpose();
    resource.map_err(|_| SipMappingError::Malformed("a tuple id is not a valid XMPP resource"))
}

/// Converts a PIDF priority (0 to 1) to an XMPP priority (0 to 127), as in RFC 3922 §5.2.13.
fn parse_priority(text: &str) -> Option<u8> {
    let (whole, fraction) = text.trim().split_once('.').unwrap_or((text.trim(), ""));
    let thousandths: u32 = format!("{whole}{fraction:0<3.3}").parse().ok()?;
    let priority = match thousandths {
        0..1000 => (thousandths * MAX_PRIORITY)
            .div_ceil(1000)
            .min(MAX_PRIORITY - 1),
        1000 => MAX_PRIORITY,
        _ => return None,
    };
    u8::try_from(priority).ok()
}

/// Removes the XML declaration, processing instructions and comments, which the XMPP parser refuses. `None` if one
/// of them, or a CDATA section, has no end.
fn without_comments(document: &str) -> Option<String> {
    let mut kept = String::with_capacity(document.len());
    let mut rest = document;
    while let Some((before, after)) = rest.split_once('<') {
        kept.push_str(before);
        rest = if let Some(comment) = after.strip_prefix("!--") {
            comment.split_once("-->")?.1
        } else if let Some(instruction) = after.strip_prefix('?') {
            instruction.split_once("?>")?.1
        } else if after.starts_with("![CDATA[") {
            let (section, after) = after.split_once("]]>")?;
            kept.extend(["<", section, "]]>"]);
            after
        } else {
            kept.push('<');
            after
        };
    }
    Some(kept + rest)
}
