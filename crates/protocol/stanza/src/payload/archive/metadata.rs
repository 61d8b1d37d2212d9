//! Archive metadata (XEP-0313 §5).

use crate::{date, ns};
use rookery_xml::Element;

/// The reply to an archive metadata request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveMetadata {
    /// The first and last message; `None` if the archive is empty.
    pub extent: Option<FirstAndLastMessage>,
}

/// The first and last message of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstAndLastMessage {
    /// The oldest message.
    pub start: ArchivedMessageIdAndTime,
    /// The newest message.
    pub end: ArchivedMessageIdAndTime,
}

/// The id and time of an archived message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedMessageIdAndTime {
    /// The archive id of the message.
    pub id: Box<str>,
    /// When the message was received, in unix milliseconds.
    pub timestamp: i64,
}

/// Why a `<metadata/>` element is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveMetadataError {
    /// The element has the wrong name or namespace.
    #[error("expected a MAM <metadata/> element")]
    OtherElement,
    /// Only one of `<start/>` and `<end/>` is present.
    #[error("in archive metadata, <start/> and <end/> must both be present")]
    OneEnd,
    /// `<start/>` or `<end/>` lacks a valid id or timestamp.
    #[error("<{0}/> in archive metadata needs an id and a timestamp")]
    BadEnd(&'static str),
}

impl ArchiveMetadata {
    /// The name of the `<metadata/>` element, which both the request and the reply use.
    pub const NAME: &'static str = "metadata";

    /// The `<metadata/>` element.
    pub fn to_element(&self) -> Element {
        let metadata = Element::new(Self::NAME, ns::ARCHIVE);
        match &self.extent {
            None => metadata,
            Some(FirstAndLastMessage { start, end }) => metadata
                .with_child(start.to_element("start"))
                .with_child(end.to_element("end")),
        }
    }

    /// Parses a `<metadata/>` element.
    ///
    /// # Errors
    /// See [`ArchiveMetadataError`].
    pub fn parse(element: &Element) -> Result<Self, ArchiveMetadataError> {
        if !element.is(Self::NAME, ns::ARCHIVE) {
            return Err(ArchiveMetadataError::OtherElement);
        }
        let extent = match (
            ArchivedMessageIdAndTime::of(element, "start")?,
            ArchivedMessageIdAndTime::of(element, "end")?,
        ) {
            (Some(start), Some(end)) => Some(FirstAndLastMessage { start, end }),
            (None, None) => None,
            (Some(_), None) | (None, Some(_)) => return Err(ArchiveMetadataError::OneEnd),
        };
        Ok(Self { extent })
    }
}

impl ArchivedMessageIdAndTime {
    fn to_element(&self, name: &'static str) -> Element {
        Element::new(name, ns::ARCHIVE)
            .with_attribute("id", self.id.to_string())
            .with_attribute("timestamp", date::format(self.timestamp))
    }

    fn of(metadata: &Element, name: &'static str) -> Result<Option<Self>, ArchiveMetadataError> {
        let Some(element) = metadata.child(name, ns::ARCHIVE) else {
            return Ok(None);
        };
        let timestamp = element.attribute("timestamp").and_then(date::parse);
        match (element.attribute("id"), timestamp) {
            (Some(id), Some(timestamp)) => Ok(Some(Self {
                id: id.into(),
                timestamp,
            })),
            _ => Err(ArchiveMetadataError::BadEnd(name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn example_of_s5_reads_and_writes() {
        let xml = "<metadata xmlns='urn:xmpp:mam:2'><start id='YWxwaGEg' timestamp='2008-08-22T21:09:04Z'/>\
            <end id='b21lZ2Eg' timestamp='2020-04-20T14:34:21Z'/></metadata>";
        let mark = |id: &str, timestamp| ArchivedMessageIdAndTime {
            id: id.into(),
            timestamp,
        };
        let metadata = ArchiveMetadata {
            extent: Some(FirstAndLastMessage {
                start: mark("YWxwaGEg", 1_219_439_344_000),
                end: mark("b21lZ2Eg", 1_587_393_261_000),
            }),
        };
        assert_eq!(metadata.to_element().to_bytes(""), xml.as_bytes());
        assert_eq!(
            ArchiveMetadata::parse(&Element::parse_str(xml).unwrap()),
            Ok(metadata)
        );
    }

    #[test]
    fn empty_archive_metadata_has_no_start_or_end_s5() {
        let xml = "<metadata xmlns='urn:xmpp:mam:2'/>";
        assert_eq!(
            ArchiveMetadata::default().to_element().to_bytes(""),
            xml.as_bytes()
        );
        assert_eq!(
            ArchiveMetadata::parse(&Element::parse_str(xml).unwrap()),
            Ok(ArchiveMetadata::default())
        );
    }

    #[test]
    fn invalid_metadata_is_rejected() {
        let parse = |content: &str| {
            let xml = format!("<metadata xmlns='urn:xmpp:mam:2'>{content}</metadata>");
            ArchiveMetadata::parse(&Element::parse_str(&xml).unwrap())
        };
        let start = "<start id='1' timestamp='2008-08-22T21:09:04Z'/>";
        assert_eq!(parse(start), Err(ArchiveMetadataError::OneEnd));
        assert_eq!(
            parse("<start id='1'/>"),
            Err(ArchiveMetadataError::BadEnd("start"))
        );
        assert_eq!(
            parse(&format!("{start}<end id='1' timestamp='now'/>")),
            Err(ArchiveMetadataError::BadEnd("end"))
        );
    }

    proptest! {
        #[test]
        fn metadata_round_trips(ids in ("[ -~]{0,20}", "[ -~]{0,20}"), times in (0_i64..4_000_000_000_000, 0_i64..4_000_000_000_000)) {
            let start = ArchivedMessageIdAndTime { id: ids.0.into(), timestamp: times.0 };
            let end = ArchivedMessageIdAndTime { id: ids.1.into(), timestamp: times.1 };
            let metadata = ArchiveMetadata { extent: Some(FirstAndLastMessage { start, end }) };
            prop_assert_eq!(ArchiveMetadata::parse(&metadata.to_element()), Ok(metadata));
        }
    }
}
