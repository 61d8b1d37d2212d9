//! Splits the bytes of a connection into the frames of a stream (RFC 6120 §4.1).

use bytes::{Buf, Bytes, BytesMut};
use rookery_xml::{ElementSkipper, FrameScanner, XmlError, XmlLimits};

/// The largest oversized element that is skipped without ending the stream, in bytes. A larger one ends the stream.
const MAX_SKIPPED_BYTES: usize = 16 * 1024 * 1024;

/// A top-level part of an XML stream: its header, an element, white space or its end tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamFrame {
    /// The start tag of the stream, with the XML declaration if there was one.
    Header(Bytes),
    /// A first-level element, complete.
    Element(Bytes),
    /// White space between first-level elements (RFC 6120 §11.7).
    Whitespace,
    /// The end tag of the stream.
    End,
}

/// The next item of an XML stream: a frame, or an element that was skipped for exceeding a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrameOrSkippedElement {
    /// A frame within the limits.
    Frame(StreamFrame),
    /// A first-level element that exceeded a limit and was discarded.
    Skipped {
        /// The start of the discarded element, up to the stanza size limit.
        head: Bytes,
        /// The limit that the element exceeded.
        cause: XmlError,
    },
}

/// An element that exceeded a limit and is being discarded.
#[derive(Debug)]
struct SkippedElement {
    skipper: ElementSkipper,
    head: Bytes,
    cause: XmlError,
    skipped_bytes: usize,
}

/// Splits received bytes into frames.
///
/// Each frame is copied, so that a retained stanza does not keep a read buffer alive. Only an incomplete frame is
/// buffered; otherwise no memory is held.
#[derive(Debug)]
pub struct StreamFramer {
    scanner: FrameScanner,
    buffer: BytesMut,
    /// Total size of the frames returned since the count was reset. It is a saturating `u32`, to save memory.
    taken: u32,
    /// Whether an XML error has occurred. All later input is dropped.
    broken: bool,
    skipping: Option<Box<SkippedElement>>,
}

// === impl StreamFramer ===

impl StreamFramer {
    /// Creates a framer that expects a stream header first.
    pub fn new(limits: &XmlLimits) -> Self {
        Self {
            scanner: FrameScanner::new(limits),
            buffer: BytesMut::new(),
            taken: 0,
            broken: false,
            skipping: None,
        }
    }

    /// Appends received bytes to the buffer. After an XML error they are dropped.
    pub fn push(&mut self, bytes: &[u8]) {
        if !self.broken {
            self.buffer.extend_from_slice(bytes);
        }
    }

    /// The next complete frame; `None` until more bytes come.
    ///
    /// # Errors
    /// Fails if the XML is invalid or exceeds a limit. No further frame or error follows.
    pub fn next_frame(&mut self) -> Result<Option<StreamFrame>, XmlError> {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
            return Ok(None);
        }
        match self.scanner.scan(&self.buffer) {
            Ok(frame) => Ok(frame.map(|frame| self.take(frame))),
            Err(error) => Err(self.fail(error)),
        }
    }

    /// Like [`next_frame`](Self::next_frame), but discards an element that exceeds a limit and continues after it
    /// (RFC 6120 §13.12, rule 4). Use it only after the stream header.
    ///
    /// # Errors
    /// Fails if the XML is invalid, or the element is too long even to skip.
    pub fn next_or_skip(&mut self) -> Result<Option<FrameOrSkippedElement>, XmlError> {
        if let Some(skipping) = self.skipping.take() {
            return self.skip(skipping);
        }
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
            return Ok(None);
        }
        match self.scanner.scan(&self.buffer) {
            Ok(frame) => Ok(frame.map(|frame| FrameOrSkippedElement::Frame(self.take(frame)))),
            Err(cause) if cause.is_over_limit() => {
                self.scanner.abandon_frame();
                let head = self.buffer.get(..self.limits().max_stanza_bytes);
                self.skip(Box::new(SkippedElement {
                    skipper: ElementSkipper::default(),
                    head: Bytes::copy_from_slice(head.unwrap_or(&self.buffer)),
                    cause,
                    skipped_bytes: 0,
                }))
            }
            Err(error) => Err(self.fail(error)),
        }
    }

    fn skip(
        &mut self,
        mut skipping: Box<SkippedElement>,
    ) -> Result<Option<FrameOrSkippedElement>, XmlError> {
        let end = skipping.skipper.skip(&self.buffer);
        let end = end.map_err(|error| self.fail(error))?;
        let consumed = end.unwrap_or(self.buffer.len());
        self.buffer.advance(consumed);
        skipping.skipped_bytes += consumed;
        if skipping.skipped_bytes > MAX_SKIPPED_BYTES {
            return Err(self.fail(XmlError::TooLarge));
        }
        if end.is_none() {
            self.skipping = Some(skipping);
            return Ok(None);
        }
        let SkippedElement { head, cause, .. } = *skipping;
        Ok(Some(FrameOrSkippedElement::Skipped { head, cause }))
    }

    fn fail(&mut self, error: XmlError) -> XmlError {
        self.broken = true;
        self.buffer = BytesMut::new();
        error
    }

    /// Expects a new stream header from here on (RFC 6120 §4.3.3), and applies these limits.
    pub fn restart(&mut self, limits: &XmlLimits) {
        self.scanner = FrameScanner::new(limits);
    }

    /// Changes the limits without a stream restart, for use after the peer has authenticated.
    pub fn set_limits(&mut self, limits: &XmlLimits) {
        self.scanner.set_limits(limits);
    }

    /// The XML limits that currently apply.
    pub fn limits(&self) -> &XmlLimits {
        self.scanner.limits()
    }

    /// Number of buffered bytes that have not been returned as frames.
    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Drops leading white space from the buffer.
    pub fn skip_whitespace(&mut self) {
        let is_space = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
        self.buffer
            .advance(self.buffer.iter().take_while(is_space).count());
    }

    /// Total size of the frames returned since the start, or since [`reset_byte_count`](Self::reset_byte_count).
    pub fn taken(&self) -> usize {
        self.taken as usize
    }

    /// Resets the count of bytes that were returned as frames, which [`taken`](Self::taken) reports.
    pub fn reset_byte_count(&mut self) {
        self.taken = 0;
    }

    /// Copies a frame out of the buffer.
    fn take(&mut self, frame: rookery_xml::ScannedFrame) -> StreamFrame {
        use rookery_xml::ScannedFrame as Found;
        let copy = |len: usize| Bytes::copy_from_slice(self.buffer.get(..len).unwrap_or_default());
        let (frame, len) = match frame {
            Found::Header { len } => (StreamFrame::Header(copy(len)), len),
            Found::Stanza { len } => (StreamFrame::Element(copy(len)), len),
            Found::Whitespace { len } => (StreamFrame::Whitespace, len),
            Found::End { len } => (StreamFrame::End, len),
        };
        self.buffer.advance(len.min(self.buffer.len()));
        self.taken = self
            .taken
            .saturating_add(u32::try_from(len).unwrap_or(u32::MAX));
        frame
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "<s:s xmlns:s='http://etherx.jabber.org/streams' xmlns='jabber:client'>";

    fn frames(framing: &mut StreamFramer) -> Vec<StreamFrame> {
        std::iter::from_fn(|| framing.next_frame().unwrap()).collect()
    }

    #[test]
    fn one_read_yields_many_frames_and_frees_the_buffer() {
        let mut framing = StreamFramer::new(&XmlLimits::default());
        framing.push(format!("{HEADER}<a/> <b>x</b></s:s>").as_bytes());
        let [header, a, space, b, end] = &frames(&mut framing)[..] else {
            panic!("five frames")
        };
        assert_eq!(
            *header,
            StreamFrame::Header(Bytes::from_static(HEADER.as_bytes()))
        );
        assert_eq!(*a, StreamFrame::Element(Bytes::from_static(b"<a/>")));
        assert_eq!(*space, StreamFrame::Whitespace);
        assert_eq!(*b, StreamFrame::Element(Bytes::from_static(b"<b>x</b>")));
        assert_eq!(*end, StreamFrame::End);
        assert_eq!(framing.buffer.capacity(), 0);
        assert_eq!(framing.taken(), HEADER.len() + 4 + 1 + 8 + 6);
    }

    #[test]
    fn only_the_incomplete_frame_stays_buffered() {
        let mut framing = StreamFramer::new(&XmlLimits::default());
        framing.push(HEADER.as_bytes());
        framing.push(b"<a/><b>x</");
        assert_eq!(frames(&mut framing).len(), 2);
        assert_eq!(framing.buffered(), 6);
        framing.push(b"b>");
        assert_eq!(
            frames(&mut framing),
            [StreamFrame::Element(Bytes::from_static(b"<b>x</b>"))]
        );
    }

    #[test]
    fn skipping_buffers_nothing_and_has_a_bound() {
        let mut framing = StreamFramer::new(&XmlLimits::default());
        framing.push(HEADER.as_bytes());
        frames(&mut framing);
        framing.push(b"<a>");
        let chunk = vec![b'x'; MAX_SKIPPED_BYTES / 4];
        for _ in 0..3 {
            framing.push(&chunk);
            assert_eq!((framing.next_or_skip(), framing.buffered()), (Ok(None), 0));
        }
        framing.push(&chunk);
        assert_eq!(framing.next_or_skip(), Err(XmlError::TooLarge));
    }

    #[test]
    fn framing_discards_all_input_after_an_error() {
        let mut framing = StreamFramer::new(&XmlLimits::default());
        framing.push(HEADER.as_bytes());
        framing.push(b"<!-- no --><a/>");
        assert!(matches!(
            framing.next_frame(),
            Ok(Some(StreamFrame::Header(_)))
        ));
        assert!(matches!(framing.next_frame(), Err(XmlError::Restricted(_))));
        framing.push(b"<a/>");
        assert_eq!(framing.next_frame(), Ok(None));
        assert_eq!(framing.buffered(), 0);
    }
}
