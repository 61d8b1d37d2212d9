//! Fuzz target for PROXY protocol headers. The result must not depend on how the input is split, and an accepted header
//! must be version 1 or 2 and of bounded length.
//!
//! The first byte is the size of the pieces that the rest is split into.

use rookery_lifecycle::proxy::{ConnectionOrigin, ProxyHeaderError, ProxyHeaderParser};

/// Upper bound on the length of a header.
const MAX_HEADER_BYTES: usize = 4096;

/// Parses the fuzzer's input as the PROXY header at the start of a connection, and checks the result.
pub fn check(bytes: &[u8]) {
    let Some((&cut, stream)) = bytes.split_first() else {
        return;
    };
    let whole = read(&[stream]);
    let pieces: Vec<_> = stream.chunks(usize::from(cut).max(1)).collect();
    assert_eq!(whole, read(&pieces), "the result depends on the splits");
    let Some(&first) = stream.first() else {
        return;
    };
    if !ProxyHeaderParser::can_begin_with(first) {
        assert_eq!(whole, Err(ProxyHeaderError::Missing));
    }
    if let Ok((taken, source)) = whole {
        assert!(taken <= MAX_HEADER_BYTES, "{taken} bytes are taken");
        assert!(
            source.is_some() || taken == stream.len(),
            "an incomplete header left bytes unread"
        );
        let header = stream.get(..taken).unwrap_or_default();
        assert_eq!(read(&[header]), whole, "the result depends on later bytes");
    }
}

/// Reads a header from these pieces. Returns its length and the source that it names.
fn read(pieces: &[&[u8]]) -> Result<(usize, Option<ConnectionOrigin>), ProxyHeaderError> {
    let mut reader = ProxyHeaderParser::default();
    let mut bytes = 0;
    for piece in pieces {
        let taken = reader.read(piece)?;
        bytes += taken.bytes;
        if taken.source.is_some() {
            return Ok((bytes, taken.source));
        }
    }
    Ok((bytes, None))
}
