//! Splits a `.list` file into items without parsing them.
//!
//! Prosody escapes the line feeds in strings, so no message can imitate the first or last line of an item. Splitting by
//! lines therefore also finds the next item after a damaged one.

use std::io::{self, BufRead, Read};
use std::sync::LazyLock;

use memchr::memmem::Finder;
use rookery_import_stream::MAX_RECORD_BYTES;
use rookery_stanza::date;

use crate::lua;
use crate::value::{Invalid, Value};

const FIRST_LINE: &[u8] = b"item({\n";
/// One tab indents the fields of the item itself.
static WHEN: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new("\n\t[\"when\"] = "));

pub(crate) struct ListReader<R> {
    input: R,
    lines: u64,
    item: Vec<u8>,
    /// The unconsumed part of the current line.
    line: Vec<u8>,
}

/// The text of an item, or of the damage between two items.
pub(crate) struct RawItem<'a> {
    pub(crate) line: u64,
    /// The text of an oversized item is cut off beyond [`MAX_RECORD_BYTES`].
    pub(crate) text: &'a [u8],
    /// Whether the file ends inside the item.
    pub(crate) is_truncated: bool,
}

/// Finds an item's time; without parsing the item if it has Prosody's layout.
pub(crate) fn find_time(text: &[u8]) -> Result<u64, Invalid> {
    let when = WHEN
        .find(text)
        .and_then(|at| text.get(at + WHEN.needle().len()..));
    match when.and_then(|it| lua::parse_prefix(it).ok()?.time()) {
        Some(time) => Ok(time),
        None => time(&lua::parse_item(text)?).ok_or("the message has no time"),
    }
}

/// An item's time. Items from before Prosody 0.10 have only a stamp.
pub(crate) fn time(item: &Value<'_>) -> Option<u64> {
    let stamp = || {
        date::parse(item.get("attr").get("stamp").as_str()?)?
            .try_into()
            .ok()
    };
    item.get("when").time().or_else(stamp)
}

impl<R: BufRead> ListReader<R> {
    pub(crate) fn new(input: R) -> Self {
        Self {
            input,
            lines: 0,
            item: Vec::new(),
            line: Vec::new(),
        }
    }

    pub(crate) fn next_item(&mut self) -> io::Result<Option<RawItem<'_>>> {
        self.item.clear();
        let (mut line, mut is_complete) = (0, false);
        while !is_complete && self.fill_line()? {
            if self.item.is_empty() {
                line = self.lines + 1;
            } else if self.line.starts_with(b"item(") {
                is_complete = true;
                break;
            }
            // After a failed write, the next item starts in the middle of a line.
            let part = self
                .line
                .strip_suffix(FIRST_LINE)
                .filter(|it| !it.is_empty());
            let part = part.unwrap_or(&self.line);
            let is_padding = self.item.is_empty() && part.trim_ascii().is_empty();
            if !is_padding && self.item.len() <= MAX_RECORD_BYTES {
                self.item.extend_from_slice(part);
            }
            is_complete = part.trim_ascii_end().ends_with(b"});");
            self.lines += u64::from(part.ends_with(b"\n"));
            self.line.drain(..part.len());
        }
        Ok((!self.item.is_empty()).then_some(RawItem {
            line,
            text: &self.item,
            is_truncated: !is_complete,
        }))
    }

    /// Returns false at the end of the file.
    fn fill_line(&mut self) -> io::Result<bool> {
        if self.line.is_empty() {
            let mut input = self.input.by_ref().take(MAX_RECORD_BYTES as u64 + 1);
            input.read_until(b'\n', &mut self.line)?;
            if self.line.len() > MAX_RECORD_BYTES && !self.line.ends_with(b"\n") {
                self.input.skip_until(b'\n')?;
                self.line.push(b'\n');
            }
        }
        Ok(!self.line.is_empty())
    }
}
