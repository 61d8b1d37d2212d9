//! Frame scanner: it finds the same frames and error however the input is split, and buffers within its limits.
//!
//! The first byte sets the size of the pieces. An odd value selects limits that are easy to reach.

use rookery_xml::{FrameScanner, ScannedFrame, XmlError, XmlLimits};

/// XML limits that are low enough for short fuzzer inputs to exceed them.
const SMALL_LIMITS: XmlLimits = XmlLimits {
    max_stanza_bytes: 160,
    max_depth: 4,
    max_attributes: 4,
    max_namespaces: 4,
    max_name_bytes: 12,
};

/// Each frame of a stream with its bytes, and the error that ended the stream.
type ScanResult = (Vec<(&'static str, Vec<u8>)>, Option<XmlError>);

/// Scans the fuzzer's input as an XML stream, and checks that the result does not depend on how it is split.
pub fn check(bytes: &[u8]) {
    let Some((&cut, stream)) = bytes.split_first() else {
        return;
    };
    let limits = if cut % 2 == 1 {
        SMALL_LIMITS
    } else {
        XmlLimits::default()
    };
    let whole = scan(&limits, &[stream]);
    let size = usize::from(cut / 2).max(1);
    let in_pieces = scan(&limits, &stream.chunks(size).collect::<Vec<_>>());
    assert_eq!(whole, in_pieces, "pieces of {size} bytes make a difference");
    let one_by_one = scan(&limits, &stream.chunks(1).collect::<Vec<_>>());
    assert_eq!(whole, one_by_one, "single bytes make a difference");
}

/// Scans a stream in these pieces. Omits whitespace between elements, whose frames depend on the splits.
fn scan(limits: &XmlLimits, pieces: &[&[u8]]) -> ScanResult {
    let mut scanner = FrameScanner::new(limits);
    let mut buffer = Vec::new();
    let mut frames = Vec::new();
    for piece in pieces {
        buffer.extend_from_slice(piece);
        loop {
            let (kind, len) = match scanner.scan(&buffer) {
                Ok(Some(ScannedFrame::Header { len })) => ("header", len),
                Ok(Some(ScannedFrame::Stanza { len })) => ("stanza", len),
                Ok(Some(ScannedFrame::Whitespace { len })) => ("", len),
                Ok(Some(ScannedFrame::End { len })) => ("end", len),
                Ok(None) => break,
                Err(error) => return (frames, Some(error)),
            };
            assert!(len > 0 && len <= buffer.len(), "a frame of {len} bytes");
            let frame: Vec<u8> = buffer.drain(..len).collect();
            if !kind.is_empty() {
                assert!(len <= limits.max_stanza_bytes, "a frame beyond the limit");
                frames.push((kind, frame));
            }
        }
        assert!(buffer.len() <= limits.max_stanza_bytes, "buffer too large");
    }
    (frames, None)
}
