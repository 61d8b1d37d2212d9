//! Maps invalid input from a peer to stream errors (RFC 6120 §4.9.3, §11).

use rookery_stanza::{StanzaParseError, StreamCondition, StreamError};
use rookery_xml::{Element, XmlError};

use crate::effect::StreamEndReason;
use crate::limit::StreamLimitKind;

/// The namespace of general-purpose application-specific error conditions (XEP-0182).
const ERRORS: &str = "urn:xmpp:errors";

/// A stream error to send to the client. If the client exceeded a limit, also says which one.
#[derive(Debug)]
pub(crate) struct StreamFailure {
    pub(crate) error: StreamError,
    limit: Option<StreamLimitKind>,
}

// === impl StreamFailure ===

impl StreamFailure {
    /// Builds the `policy-violation` error for an exceeded limit (RFC 6120 §4.9.3.14).
    pub(crate) fn exceeded(limit: StreamLimitKind, text: &'static str) -> Self {
        Self {
            error: StreamError::new(StreamCondition::PolicyViolation).with_text(text),
            limit: Some(limit),
        }
    }

    /// Converts the failure into the reason why the stream ends.
    pub(crate) fn ending(self) -> StreamEndReason {
        match self.limit {
            Some(limit) => StreamEndReason::Exceeded(limit, self.error),
            None => StreamEndReason::Error(self.error),
        }
    }
}

impl From<StreamError> for StreamFailure {
    fn from(error: StreamError) -> Self {
        Self { error, limit: None }
    }
}

impl From<StreamCondition> for StreamFailure {
    fn from(condition: StreamCondition) -> Self {
        StreamError::new(condition).into()
    }
}

impl From<XmlError> for StreamFailure {
    fn from(refused: XmlError) -> Self {
        Self {
            limit: StreamLimitKind::of(&refused),
            error: stream_error(refused),
        }
    }
}

/// Maps a stanza parse error to the stream error that it causes.
impl From<StanzaParseError> for StreamFailure {
    fn from(refused: StanzaParseError) -> Self {
        match refused {
            StanzaParseError::Xml(refused) => refused.into(),
            StanzaParseError::InvalidNamespace => StreamCondition::InvalidNamespace.into(),
            StanzaParseError::UnsupportedStanzaType => {
                StreamCondition::UnsupportedStanzaType.into()
            }
            StanzaParseError::InvalidFrom => StreamCondition::InvalidFrom.into(),
            StanzaParseError::Stanza(fault) => StreamError::new(StreamCondition::BadFormat)
                .with_text(fault.error.to_string())
                .into(),
        }
    }
}

/// Maps an XML error to the stream error for the peer.
pub fn stream_error(refused: XmlError) -> StreamError {
    use StreamCondition as Condition;
    let condition = match refused {
        // Malformed XML, or invalid use of namespaces (RFC 6120 §11.3).
        XmlError::NotWellFormed(_) | XmlError::UnboundPrefix | XmlError::BadNamespace(_) => {
            Condition::NotWellFormed
        }
        // Comments, processing instructions, DTDs and other XML that RFC 6120 §11.1 forbids.
        XmlError::Restricted(_) => Condition::RestrictedXml,
        // Any encoding other than valid UTF-8 (RFC 6120 §11.6, §4.9.3.22).
        XmlError::NotUtf8 | XmlError::UnsupportedEncoding => Condition::UnsupportedEncoding,
        // Well-formed XML that a stream must not contain (RFC 6120 §4.9.3.1).
        XmlError::TextBetweenStanzas | XmlError::EmptyStream => Condition::BadFormat,
        // Exceeding a size limit is a policy violation (RFC 6120 §13.12, §4.9.3.14).
        XmlError::TooLarge
        | XmlError::TooDeep
        | XmlError::TooManyAttributes
        | XmlError::TooManyNamespaces
        | XmlError::NameTooLong => Condition::PolicyViolation,
    };
    let error = StreamError::new(condition).with_text(refused.to_string());
    match refused {
        XmlError::TooLarge => error.with_application(Element::new("stanza-too-big", ERRORS)),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_xml_gets_the_condition_that_s4_9_3_names() {
        use StreamCondition as Condition;
        for (refused, condition) in [
            (XmlError::NotWellFormed("x"), Condition::NotWellFormed),
            (XmlError::UnboundPrefix, Condition::NotWellFormed),
            (XmlError::BadNamespace("x"), Condition::NotWellFormed),
            (XmlError::Restricted("x"), Condition::RestrictedXml),
            (XmlError::NotUtf8, Condition::UnsupportedEncoding),
            (
                XmlError::UnsupportedEncoding,
                Condition::UnsupportedEncoding,
            ),
            (XmlError::TextBetweenStanzas, Condition::BadFormat),
            (XmlError::EmptyStream, Condition::BadFormat),
            (XmlError::TooLarge, Condition::PolicyViolation),
            (XmlError::TooDeep, Condition::PolicyViolation),
            (XmlError::TooManyAttributes, Condition::PolicyViolation),
            (XmlError::TooManyNamespaces, Condition::PolicyViolation),
            (XmlError::NameTooLong, Condition::PolicyViolation),
        ] {
            assert_eq!(stream_error(refused).condition, condition, "{refused}");
        }
    }

    #[test]
    fn stream_failure_reports_the_exceeded_limit() {
        for (refused, limit) in [
            (XmlError::TooLarge, Some(StreamLimitKind::StanzaBytes)),
            (XmlError::TooDeep, Some(StreamLimitKind::Depth)),
            (
                XmlError::TooManyAttributes,
                Some(StreamLimitKind::Attributes),
            ),
            (
                XmlError::TooManyNamespaces,
                Some(StreamLimitKind::Namespaces),
            ),
            (XmlError::NameTooLong, Some(StreamLimitKind::NameBytes)),
            (XmlError::NotUtf8, None),
        ] {
            let ending = StreamFailure::from(refused).ending();
            let named = match ending {
                StreamEndReason::Exceeded(limit, _) => Some(limit),
                _ => None,
            };
            assert_eq!(named, limit, "{refused}");
        }
    }

    #[test]
    fn a_stanza_too_big_is_named_as_in_s4_9_3_14() {
        let error = stream_error(XmlError::TooLarge);
        assert!(
            error
                .application
                .is_some_and(|app| app.is("stanza-too-big", ERRORS))
        );
    }
}
