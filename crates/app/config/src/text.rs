//! Decodes user-written text: the configuration, account lists, and secrets in files or on standard input.
//! Only this module deals with the encodings and line endings of editors, spreadsheets and shells.

use std::io::{self, BufRead};

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// Why bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextDecodeError {
    /// The bytes are invalid in this encoding.
    #[error("line {line} is not in {encoding}")]
    Encoding {
        /// The first line that cannot be read, counted from 1.
        line: usize,
        /// The encoding that was tried.
        encoding: &'static str,
    },
    /// The caller asked for another encoding, but the text is valid UTF-8. Decoding it as requested
    /// would garble it.
    #[error("the text is in UTF-8, not in {0}")]
    Utf8(&'static str),
}

// === impl TextDecodeError ===

impl TextDecodeError {
    /// The first line that cannot be read.
    pub fn line(self) -> usize {
        match self {
            Self::Encoding { line, .. } => line,
            Self::Utf8(_) => 1,
        }
    }
}

/// Decodes bytes as text, and normalises line endings to `\n`.
///
/// A byte order mark decides the encoding. Without one, a zero in the first two bytes means UTF-16. Any other text is
/// decoded with the encoding in `named`, or as UTF-8 if that is `None`.
pub fn decode(bytes: &[u8], named: Option<&'static Encoding>) -> Result<String, TextDecodeError> {
    let (mut encoding, mark) = encoding(bytes);
    let bytes = bytes.get(mark..).unwrap_or_default();
    if let Some(named) = named
        && mark == 0
        && encoding == UTF_8
    {
        let is_utf8 = !bytes.is_ascii() && std::str::from_utf8(bytes).is_ok();
        if is_utf8 && named != UTF_8 {
            return Err(TextDecodeError::Utf8(named.name()));
        }
        encoding = named;
    }
    match encoding.decode_without_bom_handling_and_without_replacement(bytes) {
        Some(text) => Ok(normalize_line_endings(&text)),
        None => Err(TextDecodeError::Encoding {
            line: first_bad_line(bytes, encoding),
            encoding: encoding.name(),
        }),
    }
}

/// Reads and decodes the first line of the input. Does not read further, because that would block
/// on a pipe whose writer keeps it open.
pub fn first_line(from: &mut impl BufRead) -> io::Result<String> {
    let mut bytes = Vec::new();
    from.read_until(b'\n', &mut bytes)?;
    if encoding(&bytes).0 != UTF_8 {
        // In UTF-16, a `\n` byte may be half of another character, so read the whole input. That
        // cannot block, because UTF-16 text comes from files.
        from.read_to_end(&mut bytes)?;
    }
    let text = decode(&bytes, None)
        .map_err(|error| io::Error::other(format!("{error}; write it in UTF-8")))?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// Detects the encoding from the first bytes, and returns it with the length of the byte order mark.
fn encoding(bytes: &[u8]) -> (&'static Encoding, usize) {
    Encoding::for_bom(bytes).unwrap_or(match bytes {
        [0, letter, ..] if *letter != 0 => (UTF_16BE, 0),
        [letter, 0, ..] if *letter != 0 => (UTF_16LE, 0),
        _ => (UTF_8, 0),
    })
}

fn normalize_line_endings(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

fn first_bad_line(bytes: &[u8], encoding: &'static Encoding) -> usize {
    let (text, _) = encoding.decode_without_bom_handling(bytes);
    let good = text.split(char::REPLACEMENT_CHARACTER).next();
    let good = normalize_line_endings(good.unwrap_or_default());
    1 + good.matches('\n').count()
}

#[cfg(test)]
mod tests {
    use encoding_rs::WINDOWS_1252;

    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn marks_and_line_ends_of_all_systems_make_no_difference() {
        let text = "Grüße\n\nan 東京\n";
        let windows = text.replace('\n', "\r\n");
        let marked = format!("\u{feff}{windows}");
        for bytes in [
            text.as_bytes().to_vec(),
            text.replace('\n', "\r").into_bytes(),
            marked.clone().into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(&windows, u16::to_le_bytes),
            utf16(&windows, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes, None).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(b"", None).as_deref(), Ok(""));
    }

    #[test]
    fn a_code_page_is_never_guessed() {
        let (bytes, _, _) = WINDOWS_1252.encode("one\r\ntwo\r\nGrüße\r\n");
        let error = decode(&bytes, None).unwrap_err();
        assert_eq!(error.to_string(), "line 3 is not in UTF-8");
        let text = decode(&bytes, Some(WINDOWS_1252));
        assert_eq!(text.as_deref(), Ok("one\ntwo\nGrüße\n"));
    }

    #[test]
    fn a_wrong_name_does_not_garble_what_is_utf_8() {
        let error = decode("Grüße".as_bytes(), Some(WINDOWS_1252)).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the text is in UTF-8, not in windows-1252"
        );
        assert_eq!(decode(b"plain", Some(WINDOWS_1252)).as_deref(), Ok("plain"));
        let marked = "\u{feff}Grüße".as_bytes();
        assert_eq!(decode(marked, Some(WINDOWS_1252)).as_deref(), Ok("Grüße"));
    }

    #[test]
    fn half_a_letter_is_found() {
        let mut bytes = utf16("\u{feff}a\nb", u16::to_le_bytes);
        bytes.pop();
        let error = decode(&bytes, None).unwrap_err();
        assert_eq!(error.to_string(), "line 2 is not in UTF-16LE");
    }

    #[test]
    fn a_first_line_ends_in_any_way() {
        let line = |bytes: &[u8]| first_line(&mut &*bytes).unwrap();
        assert_eq!(line(b" a b \nc"), " a b ");
        assert_eq!(line(b"a\r\n"), "a");
        assert_eq!(line(b"a"), "a");
        assert_eq!(line(b""), "");
        assert_eq!(line("\u{feff}ä\n".as_bytes()), "ä");
        // In UTF-16, one byte of `Ċ` (U+010A) equals `\n`.
        assert_eq!(line(&utf16("\u{feff}Ċa\r\nb", u16::to_le_bytes)), "Ċa");
    }

    #[test]
    fn a_first_line_leaves_the_rest() {
        let mut from = &b"a\nb\n"[..];
        first_line(&mut from).unwrap();
        assert_eq!(from, b"b\n");
    }
}
