//! Finds the end of an element that exceeds the limits, in constant memory.
//!
//! The skipper counts tags and does not compare their names. That is enough because the element is discarded.

use crate::error::XmlError;

/// Consumes one element, from its first `<`, across any number of reads.
#[derive(Debug, Default)]
pub struct ElementSkipper {
    state: SkipperState,
    /// Number of open elements.
    depth: usize,
}

#[derive(Clone, Copy, Debug, Default)]
enum SkipperState {
    #[default]
    Text,
    /// The skipper has just read the `<` that begins a tag or CDATA section.
    Markup,
    /// In a start tag, outside of quotes.
    StartTag {
        after_slash: bool,
    },
    /// In an attribute value with this quote.
    Quoted(u8),
    EndTag,
    /// After `<!`, with the rest of `[CDATA[` still to come.
    Section(&'static [u8]),
    /// In a CDATA section. Holds the number of consecutive `]` just read, to detect the closing
    /// `]]>`.
    CData(u8),
}

impl ElementSkipper {
    /// Consumes `bytes`. If the element ends in them, returns how many belong to it; otherwise returns `None`.
    ///
    /// # Errors
    /// Restricted XML (RFC 6120 §11.1), or an end tag without a start tag.
    pub fn skip(&mut self, bytes: &[u8]) -> Result<Option<usize>, XmlError> {
        for (at, &byte) in bytes.iter().enumerate() {
            self.state = self.next_state(byte)?;
            if self.depth == 0 && matches!(self.state, SkipperState::Text) {
                return Ok(Some(at + 1));
            }
        }
        Ok(None)
    }

    fn next_state(&mut self, byte: u8) -> Result<SkipperState, XmlError> {
        Ok(match (self.state, byte) {
            (SkipperState::Text, b'<') => SkipperState::Markup,
            (SkipperState::Markup, b'/') => SkipperState::EndTag,
            (SkipperState::Markup, b'!') => SkipperState::Section(b"[CDATA["),
            (SkipperState::Markup, b'?') => {
                return Err(XmlError::Restricted("processing instruction"));
            }
            (SkipperState::StartTag { after_slash }, b'>') => {
                self.depth += usize::from(!after_slash);
                SkipperState::Text
            }
            (SkipperState::StartTag { .. }, b'\'' | b'"') => SkipperState::Quoted(byte),
            (SkipperState::Markup | SkipperState::StartTag { .. }, _) => SkipperState::StartTag {
                after_slash: byte == b'/',
            },
            (SkipperState::Quoted(quote), _) if byte == quote => {
                SkipperState::StartTag { after_slash: false }
            }
            (SkipperState::EndTag, b'>') => {
                let unopened = XmlError::NotWellFormed("mismatched end tag");
                self.depth = self.depth.checked_sub(1).ok_or(unopened)?;
                SkipperState::Text
            }
            (SkipperState::Section([last]), _) if byte == *last => SkipperState::CData(0),
            (SkipperState::Section([next, rest @ ..]), _) if byte == *next => {
                SkipperState::Section(rest)
            }
            (SkipperState::Section(_), _) => {
                return Err(XmlError::Restricted("comment or document type"));
            }
            (SkipperState::CData(2), b'>') => SkipperState::Text,
            (SkipperState::CData(brackets), b']') => SkipperState::CData(2.min(brackets + 1)),
            (SkipperState::CData(_), _) => SkipperState::CData(0),
            (state @ (SkipperState::Text | SkipperState::Quoted(_) | SkipperState::EndTag), _) => {
                state
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn element_end_is_found_however_the_input_is_split() {
        for element in [
            "<a/>",
            "<a b='/>' c=\"'>\"/>",
            "<a b='/'><a><a /></a >x > y/></a>",
            "<a><![CDATA[</a>]]]><![CDATA[]>]]></a>",
        ] {
            let input = format!("{element}<next/>");
            for split in 0..element.len() {
                let (first, second) = input.as_bytes().split_at(split);
                let mut skipper = ElementSkipper::default();
                assert_eq!(skipper.skip(first), Ok(None), "{element}");
                let rest = element.len() - split;
                assert_eq!(skipper.skip(second), Ok(Some(rest)), "{element}");
            }
        }
    }

    #[test]
    fn restricted_xml_and_stray_end_tags_are_refused() {
        for input in ["<a><!-- --></a>", "<a><?b?></a>", "</a>"] {
            assert!(ElementSkipper::default().skip(input.as_bytes()).is_err());
        }
    }
}
