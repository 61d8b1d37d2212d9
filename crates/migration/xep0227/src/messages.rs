//! Offline and archived messages.

use rookery_import_stream::{
    Message, MessageHead, OfflineMessage, Place, ReadError, Record, Report, Sink, xml_text,
};
use rookery_stanza::date;
use rookery_xml::Element;

use crate::account::named;

const DELAY: &str = "urn:xmpp:delay";
const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

/// Parses a time of XEP-0082.
pub(crate) fn time(text: &str) -> Option<u64> {
    date::parse(text.trim())?.try_into().ok()
}

/// COMPAT: exporters leave stanzas in the namespace of the surrounding element.
pub(crate) fn client_stanza(stanza: Element) -> Element {
    let namespace = stanza.namespace().to_owned();
    stanza
        .with_namespace_replaced(&namespace, "jabber:client")
        .with_namespace_replaced("", "jabber:client")
}

/// Passes a `<result/>` of XEP-0313, whose text is `raw`.
pub(crate) fn archived(
    owner: &str,
    order: u64,
    result: &Element,
    raw: &[u8],
    place: Place<'_>,
    sink: &mut dyn Sink,
) -> Result<(), ReadError> {
    let part = |name| named(named(result, "forwarded").next()?, name).next();
    let time = part("delay").and_then(|it| time(it.attribute("stamp")?));
    let (Some(time), Some(message)) = (time, part("message")) else {
        sink.damaged(
            owner,
            place,
            &"an archive entry lacks its time or its message",
        );
        return Ok(());
    };
    let head = MessageHead {
        owner,
        order,
        time,
        raw,
        place,
    };
    sink.message(head, &mut || {
        Ok(Message {
            id: result.attribute("id").unwrap_or_default().to_owned(),
            xml: xml_text(&client_stanza(message.clone())),
            ..Message::default()
        })
    })
}

pub(crate) fn offline(message: Element, order: u64, report: &mut Report) -> Record {
    let mut message = client_stanza(message);
    let mut repaired = None;
    message.retain_children(|child| {
        let stamp = child
            .attribute("stamp")
            .filter(|_| child.is("delay", DELAY));
        let Some(time) = stamp.and_then(|it| java_time(it, report)) else {
            return true;
        };
        repaired = Some(child.clone().with_attribute("stamp", date::format(time)));
        false
    });
    // Openfire's store may have added a delay already, which is more exact than the exporter's.
    if let Some(delay) = repaired.filter(|_| message.child("delay", DELAY).is_none()) {
        message.push(delay);
    }
    Record::Offline(OfflineMessage {
        order,
        time: 0,
        xml: xml_text(&message),
    })
}

/// COMPAT: Openfire has written Java's `Thu Jan 21 14:17:35 CET 2016`.
fn java_time(text: &str, report: &mut Report) -> Option<i64> {
    let [_, month, day, clock, zone, year] = *text.splitn(6, ' ').collect::<Vec<_>>() else {
        return None;
    };
    let month = MONTHS.iter().position(|it| *it == month)? + 1;
    let offset = match zone {
        "UTC" | "GMT" | "WET" => "Z",
        "CET" | "BST" | "WEST" => "+01:00",
        "CEST" | "EET" => "+02:00",
        "EEST" | "MSK" => "+03:00",
        "JST" | "KST" => "+09:00",
        "EDT" => "-04:00",
        "EST" | "CDT" => "-05:00",
        "MDT" => "-06:00",
        "MST" | "PDT" => "-07:00",
        "PST" => "-08:00",
        _ => zone.strip_prefix("GMT").unwrap_or_else(|| {
            report.warn("some offline messages have an ambiguous time zone, which is read as UTC");
            "Z"
        }),
    };
    date::parse(&format!("{year}-{month:02}-{day}T{clock}{offset}"))
}
