//! Splits an XML stream into frames (the stream header, each stanza, the closing tag) without
//! parsing them.
//!
//! The scanner reads each byte once, however the network splits the stream. It follows just enough
//! of the grammar (tags, quotes, CDATA) to find the boundaries in well-formed XML. In malformed XML
//! a boundary may be wrong, but the parser then rejects the frame. Comments, processing
//! instructions, document types and input that would grow without bound are rejected here, as they
//! arrive.

use memchr::{memchr, memchr2, memchr3};
use smallvec::SmallVec;

use crate::chars::{begins_declaration, is_space};
use crate::error::XmlError;
use crate::limits::XmlLimits;
use crate::names::may_begin_name;

/// A complete frame at the start of the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScannedFrame {
    /// The stream header: the XML declaration, if any, and the stream's start tag. It is also
    /// reported if the peer sends a second start tag without a stream restart.
    Header {
        /// Length of the stream header in bytes.
        len: usize,
    },
    /// A stanza or other first-level element of the stream.
    Stanza {
        /// Length of the element in bytes.
        len: usize,
    },
    /// White space between first-level elements, or before the header; there may be more to come.
    Whitespace {
        /// Length of the white space in bytes.
        len: usize,
    },
    /// The end tag of the stream.
    End {
        /// Length of the end tag in bytes.
        len: usize,
    },
}

/// Finds the boundaries in one stream, and keeps its position between reads.
#[derive(Debug)]
pub struct FrameScanner {
    limits: XmlLimits,
    phase: ScannerPhase,
    state: ScannerState,
    /// Number of buffer bytes scanned. The current frame begins at 0.
    position: usize,
    /// The names of the open elements in the frame, as spans of the buffer.
    open: SmallVec<[ByteSpan; 4]>,
    /// Where the tag that is being read begins.
    tag_start: usize,
    /// The stream element's name as the header wrote it, to compare with the end tag.
    root: SmallVec<[u8; 24]>,
}

/// A byte range of the current frame.
#[derive(Clone, Copy, Debug)]
struct ByteSpan {
    start: usize,
    end: usize,
}

/// Whether the stream is before its header, open, or past its end tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScannerPhase {
    Header,
    Open,
    Closed,
}

/// The scanner's position in the grammar.
#[derive(Clone, Copy, Debug)]
enum ScannerState {
    /// Outside of markup.
    Text,
    /// After `<`.
    Markup,
    /// In a start tag, outside of quotes.
    StartTag,
    /// In an attribute value with this quote.
    Quoted(u8),
    /// In an end tag.
    EndTag,
    /// After `<!`, which begins a CDATA section, a comment or a DTD declaration.
    Bang,
    Dash,
    /// Inside the opening `<![CDATA[`; holds the bytes of it that are still expected.
    Section(&'static [u8]),
    Declaration(&'static [u8]),
    /// In a CDATA section.
    CData,
}

impl FrameScanner {
    /// A scanner that expects a stream header.
    pub fn new(limits: &XmlLimits) -> Self {
        Self {
            limits: *limits,
            phase: ScannerPhase::Header,
            state: ScannerState::Text,
            position: 0,
            open: SmallVec::new(),
            tag_start: 0,
            root: SmallVec::new(),
        }
    }

    /// Resets the scanner to expect a new stream header, as after STARTTLS and SASL (RFC 6120
    /// §4.3.3).
    pub fn restart(&mut self) {
        *self = Self::new(&self.limits);
    }

    /// Gives up on the partly scanned stanza, for example an oversized one. The caller discards its bytes with an
    /// [`ElementSkipper`](crate::ElementSkipper).
    pub fn abandon_frame(&mut self) {
        self.state = ScannerState::Text;
        self.position = 0;
        self.open = SmallVec::new();
    }

    /// The XML limits that the scanner currently enforces.
    pub fn limits(&self) -> &XmlLimits {
        &self.limits
    }

    /// Changes the limits, for example after the peer has authenticated.
    pub fn set_limits(&mut self, limits: &XmlLimits) {
        self.limits = *limits;
    }

    /// Looks for the next frame in `buffered`, which holds all unconsumed input. The caller removes the bytes of a
    /// frame before the next call. `None` means that more bytes are needed.
    ///
    /// # Errors
    /// Fails on an invalid start of a frame, restricted XML, or a frame that exceeds the limits. Do not use the
    /// scanner again before [`restart`](Self::restart) or [`abandon_frame`](Self::abandon_frame).
    pub fn scan(&mut self, buffered: &[u8]) -> Result<Option<ScannedFrame>, XmlError> {
        if self.position == 0 {
            let len = buffered.iter().take_while(|&&b| is_space(b)).count();
            if len > 0 {
                return Ok(Some(ScannedFrame::Whitespace { len }));
            }
        }
        // Never scan past the maximum frame size, so that the outcome does not depend on how the input was split.
        let window = buffered
            .get(..self.limits.max_stanza_bytes)
            .unwrap_or(buffered);
        while let Some(rest) = window.get(self.position..)
            && let Some(&next) = rest.first()
        {
            if let Some(frame) = self.step(next, rest, window)? {
                self.position = 0;
                self.state = ScannerState::Text;
                return Ok(Some(frame));
            }
        }
        if buffered.len() > window.len() {
            Err(XmlError::TooLarge)
        } else {
            Ok(None)
        }
    }

    /// Advances the scanner by one byte of markup, or skips ahead over bytes that cannot end the
    /// frame, such as text. Returns the frame if it is now complete.
    fn step(
        &mut self,
        next: u8,
        rest: &[u8],
        window: &[u8],
    ) -> Result<Option<ScannedFrame>, XmlError> {
        match self.state {
            ScannerState::Text => self.text(next, rest)?,
            ScannerState::Markup => self.markup(next)?,
            ScannerState::StartTag => match self.skip_to(memchr3(b'>', b'\'', b'"', rest), rest) {
                Some(b'>') => return self.start_tag_end(window),
                Some(quote) => self.state = ScannerState::Quoted(quote),
                None => {}
            },
            ScannerState::Quoted(quote) => match self.skip_to(memchr2(quote, b'<', rest), rest) {
                Some(b'<') => return Err(XmlError::NotWellFormed("'<' in an attribute value")),
                Some(_) => self.state = ScannerState::StartTag,
                None => {}
            },
            ScannerState::EndTag => match self.skip_to(memchr2(b'>', b'<', rest), rest) {
                Some(b'<') => return Err(XmlError::NotWellFormed("'<' in an end tag")),
                Some(_) => return self.end_tag_end(window),
                None => {}
            },
            ScannerState::Bang => self.bang(next)?,
            ScannerState::Dash if next == b'-' => return Err(XmlError::Restricted("comment")),
            ScannerState::Dash => {
                return Err(XmlError::NotWellFormed(
                    "'<!-' that does not start a comment",
                ));
            }
            ScannerState::Section(expected) => self.section(next, expected)?,
            ScannerState::Declaration(expected) => {
                self.declaration(next, expected, rest, window)?;
            }
            ScannerState::CData => {
                let end = self.skip_to(memchr(b'>', rest), rest).is_some();
                if end && self.scanned_bytes(window).ends_with(b"]]>") {
                    self.state = ScannerState::Text;
                }
            }
        }
        Ok(None)
    }

    /// Moves past the byte at offset `found` in `rest` and returns that byte. For `None`, moves to the end of `rest`.
    fn skip_to(&mut self, found: Option<usize>, rest: &[u8]) -> Option<u8> {
        self.position += found.map_or(rest.len(), |at| at + 1);
        found.and_then(|at| rest.get(at)).copied()
    }

    fn scanned_bytes<'b>(&self, window: &'b [u8]) -> &'b [u8] {
        window.get(..self.position).unwrap_or(window)
    }

    /// Scans text up to the next `<`. Inside a stanza any text is allowed, but outside only white
    /// space.
    fn text(&mut self, next: u8, rest: &[u8]) -> Result<(), XmlError> {
        if !self.open.is_empty() {
            if self.skip_to(memchr(b'<', rest), rest).is_some() {
                self.begin_markup();
            }
            return Ok(());
        }
        self.position += 1;
        match (next, self.phase) {
            (b'<', _) => self.begin_markup(),
            // White space is allowed between the XML declaration and the stream header.
            _ if is_space(next) => {}
            (0x00 | 0xFE | 0xFF, ScannerPhase::Header) => {
                return Err(XmlError::UnsupportedEncoding);
            }
            // Text before the stream header is an error. That includes a UTF-8 byte order mark
            // (RFC 6120 §11.6).
            (_, ScannerPhase::Header) => {
                return Err(XmlError::NotWellFormed("text before the stream header"));
            }
            (_, ScannerPhase::Open) => return Err(XmlError::TextBetweenStanzas),
            (_, ScannerPhase::Closed) => {
                return Err(XmlError::NotWellFormed("text after the stream"));
            }
        }
        Ok(())
    }

    fn begin_markup(&mut self) {
        self.tag_start = self.position - 1;
        self.state = ScannerState::Markup;
    }

    /// Dispatches on the byte after `<`.
    fn markup(&mut self, next: u8) -> Result<(), XmlError> {
        self.position += 1;
        self.state = match next {
            b'!' => ScannerState::Bang,
            b'?' if self.phase == ScannerPhase::Header && self.position == 2 => {
                ScannerState::Declaration(b"xml")
            }
            b'?' => return Err(XmlError::Restricted("processing instruction")),
            _ if self.phase == ScannerPhase::Closed => {
                return Err(XmlError::NotWellFormed("element after the stream"));
            }
            b'/' if self.phase == ScannerPhase::Open => ScannerState::EndTag,
            0x00 if self.phase == ScannerPhase::Header => {
                return Err(XmlError::UnsupportedEncoding);
            }
            _ if !may_begin_name(next) => {
                return Err(XmlError::NotWellFormed("'<' that does not start a tag"));
            }
            _ if self.open.len() >= self.limits.depth() => return Err(XmlError::TooDeep),
            _ => ScannerState::StartTag,
        };
        Ok(())
    }

    /// Dispatches on the byte after `<!`. Comments and declarations are restricted (RFC 6120 §11.1), CDATA is
    /// allowed, and anything else is not well-formed (§11.3).
    fn bang(&mut self, next: u8) -> Result<(), XmlError> {
        self.position += 1;
        self.state = match next {
            b'[' => ScannerState::Section(b"CDATA["),
            b'-' => ScannerState::Dash,
            _ if begins_declaration(next) => return Err(XmlError::Restricted("document type")),
            _ => return Err(XmlError::NotWellFormed("invalid markup after '<!'")),
        };
        Ok(())
    }

    /// `<![` may only begin `<![CDATA[`, and only inside of a stanza.
    fn section(&mut self, next: u8, expected: &'static [u8]) -> Result<(), XmlError> {
        self.position += 1;
        self.state = match expected.split_first() {
            Some((&first, rest)) if first == next && !rest.is_empty() => {
                ScannerState::Section(rest)
            }
            Some((&first, _)) if first == next && !self.open.is_empty() => ScannerState::CData,
            Some((&first, _)) if first == next && self.phase == ScannerPhase::Open => {
                return Err(XmlError::TextBetweenStanzas);
            }
            Some((&first, _)) if first == next => {
                return Err(XmlError::NotWellFormed("text outside of the stream"));
            }
            _ => {
                return Err(XmlError::NotWellFormed(
                    "'<![' that does not start a CDATA section",
                ));
            }
        };
        Ok(())
    }

    /// `<?` may only begin `<?xml ...?>`, at the very beginning of the stream.
    fn declaration(
        &mut self,
        next: u8,
        expected: &'static [u8],
        rest: &[u8],
        window: &[u8],
    ) -> Result<(), XmlError> {
        match expected.split_first() {
            Some((&first, left)) if first == next => {
                self.position += 1;
                self.state = ScannerState::Declaration(left);
            }
            None if self.position > b"<?xml".len() || is_space(next) => {
                let end = self.skip_to(memchr(b'>', rest), rest).is_some();
                if end && !self.scanned_bytes(window).ends_with(b"?>") {
                    return Err(XmlError::NotWellFormed("malformed XML declaration"));
                } else if end {
                    self.state = ScannerState::Text;
                }
            }
            _ => return Err(XmlError::Restricted("processing instruction")),
        }
        Ok(())
    }

    /// Handles the `>` of a start tag.
    fn start_tag_end(&mut self, window: &[u8]) -> Result<Option<ScannedFrame>, XmlError> {
        let len = self.position;
        let is_empty = self.scanned_bytes(window).ends_with(b"/>");
        self.state = ScannerState::Text;
        let name = self.name_at(window, self.tag_start + 1)?;
        if self.phase == ScannerPhase::Header {
            if is_empty {
                return Err(XmlError::EmptyStream);
            }
            self.root = name.of(window).into();
            self.phase = ScannerPhase::Open;
            return Ok(Some(ScannedFrame::Header { len }));
        }
        if !is_empty {
            // A top-level tag with the same name as the stream element is a second stream header.
            // Report it now. If it were scanned as a stanza, it would never end and would swallow
            // all later input.
            if self.open.is_empty() && name.of(window) == self.root.as_slice() {
                return Ok(Some(ScannedFrame::Header { len }));
            }
            self.open.push(name);
        }
        Ok(self.open.is_empty().then_some(ScannedFrame::Stanza { len }))
    }

    /// Handles the `>` of an end tag, which must match the innermost open element. Checking here, before the frame
    /// is complete, reports a mismatch while the peer is still connected.
    fn end_tag_end(&mut self, window: &[u8]) -> Result<Option<ScannedFrame>, XmlError> {
        let len = self.position;
        self.state = ScannerState::Text;
        let name = self.name_at(window, self.tag_start + 2)?;
        let Some(opened) = self.open.pop() else {
            if name.of(window) != self.root.as_slice() {
                return Err(XmlError::NotWellFormed("mismatched end tag"));
            }
            self.phase = ScannerPhase::Closed;
            return Ok(Some(ScannedFrame::End { len }));
        };
        if name.of(window) != opened.of(window) {
            return Err(XmlError::NotWellFormed("mismatched end tag"));
        }
        if self.open.is_empty() {
            // Free the memory that an unusually deep stanza allocated.
            self.open = SmallVec::new();
            return Ok(Some(ScannedFrame::Stanza { len }));
        }
        Ok(None)
    }

    /// Returns the span of the name at `start` in the tag that just ended.
    fn name_at(&self, window: &[u8], start: usize) -> Result<ByteSpan, XmlError> {
        let tag = window.get(start..self.position).unwrap_or_default();
        let ends = |&b: &u8| is_space(b) || matches!(b, b'>' | b'/');
        let len = tag.iter().position(ends).unwrap_or(tag.len());
        if len > self.limits.max_name_bytes {
            return Err(XmlError::NameTooLong);
        }
        Ok(ByteSpan {
            start,
            end: start + len,
        })
    }
}

impl ByteSpan {
    fn of(self, window: &[u8]) -> &[u8] {
        window.get(self.start..self.end).unwrap_or_default()
    }
}
