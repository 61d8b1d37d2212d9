//! Exports an account's archive and offline messages, one page at a time.

use std::error::Error;
use std::ops::RangeInclusive;

use rookery_import_stream::Report;
use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::{BareJid, Stanza, StanzaType, StoredMessageId, ns};
use rookery_storage::backup::MessageLogExportStore;
use rookery_storage::message_log::MessageRow;
use rookery_xml::Element;

use super::ExportError;
use super::file::XmlFile;

/// Writes `<archive/>`, and then reads the pages with undelivered messages again for `<offline-messages/>`.
pub(super) async fn write(
    logs: &dyn MessageLogExportStore,
    owner: &BareJid,
    file: &mut XmlFile,
    report: &mut Report,
) -> Result<(), ExportError> {
    let (end, mut after) = (logs.last_row_id(owner).await?, None);
    // The cursors of the first and the last of those pages.
    let mut undelivered: Option<RangeInclusive<Option<StoredMessageId>>> = None;
    file.open("archive", &[("xmlns", "urn:xmpp:pie:0#mam")])?;
    while after < end {
        let page = logs.export_page(owner, after).await?;
        for id in &page.damaged {
            report.damaged(owner, format_args!("message {id} cannot be read"));
        }
        for row in page.rows.iter().map(|it| &it.row) {
            if row.purpose.is_owed() {
                undelivered = Some(undelivered.map_or(after, |it| *it.start())..=after);
            }
            if row.purpose.is_archived()
                && let Some(message) = message(row, owner, false, report)
            {
                file.element(&archived(row, owner, message))?;
                report.count("archived messages", 1);
            }
        }
        after = page.last().or(end);
    }
    file.close()?;
    let Some((mut after, last)) = undelivered.map(RangeInclusive::into_inner) else {
        return Ok(());
    };
    file.open("offline-messages", &[])?;
    while after <= last {
        let page = logs.export_page(owner, after).await?;
        for row in page
            .rows
            .iter()
            .map(|it| &it.row)
            .filter(|it| it.purpose.is_owed())
        {
            if let Some(message) = message(row, owner, true, report) {
                file.element(&message)?;
                report.count("offline messages", 1);
            }
        }
        after = page.last().or(end);
    }
    Ok(file.close()?)
}

fn delay(row: &MessageRow, owner: &BareJid) -> Element {
    DelayedDelivery::new(
        BareJid::from_prepared(owner.domain()),
        row.received.cast_signed(),
    )
    .to_element()
}

fn archived(row: &MessageRow, owner: &BareJid, message: Element) -> Element {
    let forwarded = Element::new("forwarded", "urn:xmpp:forward:0")
        .with_child(delay(row, owner))
        .with_child(message);
    Element::new("result", ns::ARCHIVE)
        .with_attribute("id", String::from(row.archive_id()))
        .with_child(forwarded)
}

/// The row's `<message/>`. An offline message gets what its delivery would add.
fn message(
    row: &MessageRow,
    owner: &BareJid,
    is_offline: bool,
    report: &mut Report,
) -> Option<Element> {
    let convert = || -> Result<_, Box<dyn Error>> {
        let mut stanza = Stanza::parse_trusted(row.payload.clone())?;
        if !matches!(stanza.kind, StanzaType::Message(_)) {
            return Ok(None);
        }
        stanza.to.get_or_insert_with(|| owner.to_jid());
        stanza.from.get_or_insert_with(|| owner.to_jid());
        if is_offline && row.purpose.is_archived() {
            row.add_stanza_id(&mut stanza, owner);
        }
        if is_offline && !stanza.has("delay", ns::DELAY) {
            stanza.append(delay(row, owner));
        }
        Ok(Some(stanza.to_element()?))
    };
    convert()
        .map_err(|error| report.damaged(owner, format_args!("message {}: {error}", row.id)))
        .ok()?
}
