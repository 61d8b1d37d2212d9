//! The strict reader: quick-xml tokenises, and this module adds the checks that it omits.
//!
//! quick-xml checks that end tags match and that references and markup are terminated. It does not check
//! characters, names, attributes, `]]>`, what references mean, namespaces, or that the document is
//! complete: all of that happens here and in [`XmlStartTag`].

use memchr::{memchr, memmem};
use quick_xml::Reader as Tokenizer;
use quick_xml::errors::{Error, IllFormedError};
use quick_xml::events::{BytesStart, Event};

use crate::chars::{begins_declaration, has_controls_in_xml};
use crate::error::XmlError;
use crate::escape::{is_usual_reference, split_reference};
use crate::limits::XmlLimits;
use crate::namespaces::{NamespaceScope, StreamNamespaces};
use crate::tag::{AttributeParser, XmlStartTag};

/// Reads exactly one element, token by token.
pub(crate) struct StrictXmlReader<'a> {
    text: &'a str,
    tokenizer: Tokenizer<&'a [u8]>,
    limits: XmlLimits,
    /// Whether the input contains tabs or line ends.
    has_controls: bool,
    /// Number of open elements.
    depth: usize,
    /// Byte offset at which the last token began.
    start: usize,
    position: usize,
    /// The top-level element has ended.
    complete: bool,
    /// The last start tag was that of an empty element, so the next token is its end.
    is_self_closing: bool,
    /// Whether the XML read so far has legal but rare syntax, such as CDATA, that some clients
    /// reject. [`write_normalised`](crate::write_normalised) removes such syntax.
    pub(crate) is_unusual: bool,
    pub(crate) scope: NamespaceScope<'a>,
}

/// One token of XML: a tag, text, or the end of the input.
#[derive(Debug)]
pub(crate) enum XmlReaderToken<'a> {
    /// A start tag. [`StrictXmlReader::advance`] stores its name and attributes in the
    /// [`XmlStartTag`] that the caller passed.
    Start,
    /// An end tag, or the end of an empty element.
    End,
    /// Character data as written: line ends are not normalised.
    Text(&'a str),
    /// The character of a resolved reference.
    Character(char),
    /// The end of the input, after a complete element.
    Eof,
}

impl<'a> StrictXmlReader<'a> {
    /// Checks the size, encoding and characters of the input, and creates a reader at its start.
    #[inline]
    pub(crate) fn new(
        bytes: &'a [u8],
        namespaces: &'a StreamNamespaces,
        limits: &XmlLimits,
    ) -> Result<Self, XmlError> {
        let (text, has_controls) = checked_text(bytes, limits)?;
        Self::of_text(text, has_controls, namespaces, limits)
    }

    /// Creates a reader for text that has already passed [`checked_text`].
    #[inline]
    pub(crate) fn of_text(
        text: &'a str,
        has_controls: bool,
        namespaces: &'a StreamNamespaces,
        limits: &XmlLimits,
    ) -> Result<Self, XmlError> {
        // Reject anything before the first tag here. quick-xml would skip a byte order mark, but in
        // XMPP that counts as text (RFC 6120 §11.6).
        if !text.starts_with('<') {
            return Err(XmlError::NotWellFormed("expected a tag"));
        }
        Ok(Self {
            text,
            tokenizer: Tokenizer::from_str(text),
            limits: *limits,
            has_controls,
            depth: 0,
            start: 0,
            position: 0,
            complete: false,
            is_self_closing: false,
            is_unusual: false,
            scope: NamespaceScope::new(namespaces),
        })
    }

    /// The number of elements that are open after the last token.
    pub(crate) fn depth(&self) -> usize {
        self.depth
    }

    /// The byte at which the last token began.
    pub(crate) fn start(&self) -> usize {
        self.start
    }

    /// The byte after the last token.
    pub(crate) fn position(&self) -> usize {
        self.position
    }

    /// Reads the next token. A start tag goes into `tag`.
    #[inline]
    pub(crate) fn advance(
        &mut self,
        tag: &mut XmlStartTag<'a>,
    ) -> Result<XmlReaderToken<'a>, XmlError> {
        self.start = self.position;
        if std::mem::take(&mut self.is_self_closing) {
            return Ok(self.close());
        }
        let event = self.tokenizer.read_event().map_err(|error| {
            to_xml_error(&error, self.text.get(self.start..).unwrap_or_default())
        })?;
        self.position = usize::try_from(self.tokenizer.buffer_position()).unwrap_or(usize::MAX);
        let piece = self.text.get(self.start..self.position).unwrap_or_default();
        match event {
            Event::Start(found) => self.start_tag(&found, tag),
            Event::Empty(found) => {
                self.is_self_closing = true;
                self.start_tag(&found, tag)
            }
            Event::End(_) => {
                // White space between the name and the `>` of an end tag is legal, but unusual.
                self.is_unusual |= piece.bytes().nth_back(1).is_some_and(|b| b <= b' ');
                Ok(self.close())
            }
            Event::Eof if self.complete => Ok(XmlReaderToken::Eof),
            Event::Eof => Err(XmlError::NotWellFormed("unclosed element")),
            Event::Comment(_) => Err(XmlError::Restricted("comment")),
            Event::PI(_) | Event::Decl(_) => Err(XmlError::Restricted("processing instruction")),
            Event::DocType(_) => Err(XmlError::Restricted("document type")),
            _ if self.depth == 0 => Err(XmlError::NotWellFormed("text outside of the element")),
            Event::Text(_) => {
                self.is_unusual |= self.has_controls && memchr(b'\r', piece.as_bytes()).is_some();
                text(piece)
            }
            Event::CData(_) => {
                self.is_unusual = true;
                let inside = piece
                    .strip_prefix("<![CDATA[")
                    .and_then(|p| p.strip_suffix("]]>"));
                Ok(XmlReaderToken::Text(inside.unwrap_or_default()))
            }
            Event::GeneralRef(_) => {
                self.is_unusual |= !is_usual_reference(piece);
                Ok(XmlReaderToken::Character(split_reference(piece)?.0))
            }
        }
    }

    /// Checks a start tag or an empty-element tag (XML 1.0, productions 40 and 44), and stores it in `tag`.
    #[inline]
    fn start_tag(
        &mut self,
        found: &BytesStart<'_>,
        tag: &mut XmlStartTag<'a>,
    ) -> Result<XmlReaderToken<'a>, XmlError> {
        if self.complete {
            return Err(XmlError::NotWellFormed("more than one element"));
        }
        self.depth += 1;
        if self.depth > self.limits.depth() {
            return Err(XmlError::TooDeep);
        }
        // Borrow the tag from the input text, not from quick-xml's event, whose lifetime is too short.
        let begin = self.start + 1;
        let end = begin + found.len();
        let (name, rest) = self
            .text
            .get(begin..end)
            .and_then(|inside| inside.split_at_checked(found.name().0.len()))
            .unwrap_or_default();
        let attributes = AttributeParser::new(rest, end, self.has_controls);
        tag.read(name, attributes, self.depth, &mut self.scope, &self.limits)?;
        self.is_unusual |= tag.is_unusual;
        Ok(XmlReaderToken::Start)
    }

    /// Closes the innermost element. quick-xml has checked that one is open and that the end tag matches.
    fn close(&mut self) -> XmlReaderToken<'a> {
        self.depth = self.depth.saturating_sub(1);
        self.scope.leave(self.depth);
        self.complete = self.depth == 0;
        XmlReaderToken::End
    }
}

/// Checks character data, which must not contain `]]>` (XML 1.0, production 14).
fn text(piece: &str) -> Result<XmlReaderToken<'_>, XmlError> {
    let bytes = piece.as_bytes();
    if memchr(b'>', bytes).is_some() && memmem::find(bytes, b"]]>").is_some() {
        return Err(XmlError::NotWellFormed("']]>' in text"));
    }
    Ok(XmlReaderToken::Text(piece))
}

/// Converts a quick-xml error to an `XmlError`. `rest` is the input from the failed token on,
/// and shows whether the cause is XML that XMPP forbids, such as a comment.
fn to_xml_error(error: &Error, rest: &str) -> XmlError {
    let markup = rest.as_bytes().strip_prefix(b"<!");
    if let Some(&[b'-', b'-', ..]) = markup {
        return XmlError::Restricted("comment");
    }
    if markup
        .and_then(<[u8]>::first)
        .is_some_and(|&first| begins_declaration(first))
    {
        return XmlError::Restricted("document type");
    }
    XmlError::NotWellFormed(match error {
        Error::IllFormed(IllFormedError::MismatchedEndTag { .. }) => "mismatched end tag",
        Error::IllFormed(IllFormedError::UnmatchedEndTag(_)) => "end tag without a start tag",
        Error::IllFormed(IllFormedError::UnclosedReference) => {
            "'&' that does not start a reference"
        }
        Error::Syntax(_) => "unterminated markup",
        _ => "illegal markup",
    })
}

/// Checks that the input is within the size limit, is UTF-8 and has only legal XML characters. Also returns whether
/// it has tabs or line ends.
pub(crate) fn checked_text<'a>(
    bytes: &'a [u8],
    limits: &XmlLimits,
) -> Result<(&'a str, bool), XmlError> {
    if bytes.len() > limits.max_stanza_bytes {
        return Err(XmlError::TooLarge);
    }
    let text = std::str::from_utf8(bytes).map_err(|_| XmlError::NotUtf8)?;
    let has_controls =
        has_controls_in_xml(text).ok_or(XmlError::NotWellFormed("illegal character"))?;
    Ok((text, has_controls))
}
