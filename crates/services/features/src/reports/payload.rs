//! Parses `<report/>`, and builds the messages that forward it.

use rookery_stanza::{BareJid, Jid, MessageType, Stanza, ns};
use rookery_xml::{Element, XML_NAMESPACE};

use super::{AbuseReportsConfig, BLOCKING, LEGACY_NAMESPACE, NAMESPACE};

/// COMPAT: the namespace of the `<jid/>` element in which Prosody puts the reported address, inside
/// `<report/>`.
const ADDRESS: &str = "urn:xmpp:jid:0";

/// Maximum length of a reason or a language tag.
const MAX_REASON_BYTES: usize = 256;

/// Maximum length of a stanza id.
const MAX_ID_BYTES: usize = 3071;

/// Finds the report among these elements, and converts one of version 0 to the current form.
pub(crate) fn find_report(elements: Vec<&Element>) -> Option<Element> {
    let is_report = |it: &&Element| it.is("report", NAMESPACE) || it.is("report", LEGACY_NAMESPACE);
    let report = elements.into_iter().find(is_report)?.clone();
    if report.namespace() == NAMESPACE {
        return Some(report);
    }
    // In version 0 the reason is an optional child.
    let reason = match report.child("spam", LEGACY_NAMESPACE) {
        Some(_) => "urn:xmpp:reporting:spam",
        None => "urn:xmpp:reporting:abuse",
    };
    let report = report.with_namespace_replaced(LEGACY_NAMESPACE, NAMESPACE);
    Some(report.with_attribute("reason", reason))
}

/// Extracts the reported address and the report from the children of another server's message.
pub(super) fn report_in(children: &[Element]) -> Option<(Jid, Element)> {
    if let Some(block) = children.iter().find(|it| it.is("block", BLOCKING)) {
        let item = block.child("item", BLOCKING)?;
        let reported = Jid::parse(item.attribute("jid")?).ok()?;
        return Some((reported, find_report(item.children().collect())?));
    }
    let report = find_report(children.iter().collect())?;
    let reported = Jid::parse(report.child("jid", ADDRESS)?.text().trim()).ok()?;
    Some((reported, report))
}

/// The ids of the messages that a report names.
pub(super) fn stanza_ids(report: &Element) -> impl Iterator<Item = (&str, Option<Jid>)> {
    let ids = report.children();
    let ids = ids.filter(|it| it.is("stanza-id", ns::STANZA_ID));
    ids.filter_map(|it| {
        let id = it.attribute("id").filter(|id| !id.is_empty())?;
        Some((id, it.attribute("by").and_then(|by| Jid::parse(by).ok())))
    })
}

impl AbuseReportsConfig {
    /// Builds the messages that forward a report, one for each configured operator address.
    pub(super) fn messages(
        &self,
        reporter: &BareJid,
        reported: &Jid,
        report: &Element,
    ) -> Vec<Stanza> {
        let to = (self.forward_to.iter()).filter_map(|text| Jid::parse(text).ok());
        to.map(|to| message(reporter, &to, reported, report))
            .collect()
    }

    /// Returns a copy of the report that is truncated to the configured limits. No stanza id in it names `hidden`.
    pub(super) fn bounded(
        &self,
        report: &Element,
        reported: &Jid,
        hidden: Option<&BareJid>,
    ) -> Element {
        let reason = report.attribute("reason").unwrap_or_default();
        let mut bounded = Element::new("report", NAMESPACE)
            .with_attribute("reason", truncate(reason, MAX_REASON_BYTES).to_owned());
        for (id, by) in stanza_ids(report).take(self.max_stanza_ids) {
            // COMPAT: Conversations omits `by`, which XEP-0359 requires. The example in §6 has the reported address.
            let by = by.filter(|by| hidden.is_none_or(|it| it.as_str() != by.bare_str()));
            let by = by.as_ref().map_or(reported.bare_str(), Jid::as_str);
            bounded.push(
                Element::new("stanza-id", ns::STANZA_ID)
                    .with_attribute("by", by.to_owned())
                    .with_attribute("id", truncate(id, MAX_ID_BYTES).to_owned()),
            );
        }
        if let Some(written) = report.child("text", NAMESPACE) {
            let text = written.text();
            let mut text =
                Element::new("text", NAMESPACE).with_text(truncate(&text, self.max_text_bytes));
            if let Some(lang) = written.attribute_ns("lang", XML_NAMESPACE) {
                let lang = truncate(lang, MAX_REASON_BYTES).to_owned();
                text.set_attribute_ns("lang", XML_NAMESPACE, lang);
            }
            bounded.push(text);
        }
        bounded
    }
}

/// Truncates a text to at most `bytes`, at a character boundary.
pub(super) fn truncate(text: &str, bytes: usize) -> &str {
    let end = (0..=bytes.min(text.len())).rev();
    let whole = end.into_iter().find(|at| text.is_char_boundary(*at));
    text.get(..whole.unwrap_or_default()).unwrap_or_default()
}

/// Builds the message for an operator: a human-readable body and the reported item.
pub(super) fn message(reporter: &BareJid, to: &Jid, reported: &Jid, report: &Element) -> Stanza {
    let reason = report.attribute("reason").unwrap_or_default();
    let mut words = format!("{reporter} reports {reported}: {reason}");
    if let Some(text) = report.child("text", NAMESPACE) {
        words.push_str("\n\n");
        words.push_str(text.text().trim());
    }
    let item = Element::new("item", BLOCKING)
        .with_attribute("jid", reported.to_string())
        .with_child(report.clone());
    Stanza::message(MessageType::Normal)
        .with_from(reporter.to_jid())
        .with_to(to.clone())
        .with_payload(Element::new("body", ns::CLIENT).with_text(words))
        .with_payload(Element::new("block", BLOCKING).with_child(item))
}
