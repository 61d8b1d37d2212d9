//! Rows, and the escaping of their values.

use std::borrow::Cow;
use std::ops::Range;

use data_encoding::HEXLOWER_PERMISSIVE;
use memchr::memchr2;
use rookery_import_stream::Place;

/// How the source writes a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Encoding {
    #[default]
    Null,
    Plain,
    Hex,
    /// PostgreSQL's `COPY`: backslashes.
    Copy,
    /// A standard string: doubled quotes.
    Standard,
    /// PostgreSQL's `E'…'`: both.
    Extended,
    /// Both, with MySQL's letters.
    MySql,
}

/// The position of a value in its row's bytes.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(crate) range: Range<usize>,
    pub(crate) encoding: Encoding,
}

/// The selected columns of one row.
#[derive(Debug)]
pub struct Row<'a> {
    /// Where the row is.
    pub place: Place<'a>,
    pub(crate) bytes: &'a [u8],
    pub(crate) fields: &'a [Field],
    /// The index in `fields` of each selected column.
    pub(crate) positions: &'a [Option<usize>],
}

/// A value that is not yet unescaped. `NULL` reads as empty.
#[derive(Clone, Copy, Debug, Default)]
pub struct Value<'a> {
    raw: &'a [u8],
    encoding: Encoding,
}

impl<'a> Row<'a> {
    /// The value at `index` of [`Selection::columns`](crate::Selection::columns); `NULL` if the table lacks the column.
    #[inline]
    pub fn get(&self, index: usize) -> Value<'a> {
        let position = self.positions.get(index).copied().flatten();
        match position.and_then(|it| self.fields.get(it)) {
            Some(field) if field.encoding != Encoding::Null => Value {
                raw: self.bytes.get(field.range.clone()).unwrap_or_default(),
                encoding: field.encoding,
            },
            _ => Value::default(),
        }
    }

    /// The first `N` selected values.
    pub fn values<const N: usize>(&self) -> [Value<'a>; N] {
        std::array::from_fn(|index| self.get(index))
    }
}

impl<'a> Value<'a> {
    /// Whether the value is `NULL`, or its column is missing.
    pub fn is_null(self) -> bool {
        self.encoding == Encoding::Null
    }

    /// The bytes as the source has them.
    pub fn raw(self) -> &'a [u8] {
        self.raw
    }

    /// The unescaped bytes.
    #[inline]
    pub fn bytes(self) -> Cow<'a, [u8]> {
        match self.encoding {
            Encoding::Null | Encoding::Plain => self.raw.into(),
            // The lexer has checked the digits.
            Encoding::Hex => HEXLOWER_PERMISSIVE
                .decode(self.raw)
                .unwrap_or_default()
                .into(),
            Encoding::Copy => self.unescape(b'\\', b'\\'),
            Encoding::Standard => self.unescape(b'\'', b'\''),
            Encoding::Extended | Encoding::MySql => self.unescape(b'\\', b'\''),
        }
    }

    /// The unescaped text.
    #[inline]
    pub fn text(self) -> Result<Cow<'a, str>, String> {
        let text = match self.bytes() {
            Cow::Borrowed(bytes) => str::from_utf8(bytes).ok().map(Cow::Borrowed),
            Cow::Owned(bytes) => String::from_utf8(bytes).ok().map(Cow::Owned),
        };
        text.ok_or_else(|| "a value is not UTF-8".to_owned())
    }

    /// The unescaped text, owned.
    pub fn string(self) -> Result<String, String> {
        self.text().map(Cow::into_owned)
    }

    /// The value as a whole number.
    pub fn number(self) -> Result<u64, String> {
        let append =
            |sum: u64, it: &u8| it.is_ascii_digit().then(|| sum * 10 + u64::from(it - b'0'));
        // 19 digits cannot overflow.
        let digits = Some(self.raw).filter(|it| (1..=19).contains(&it.len()));
        let number = digits.and_then(|it| it.iter().try_fold(0, append));
        number.ok_or_else(|| "a value is not a whole number".to_owned())
    }

    /// Whether the value is true, in the spelling of any database.
    pub fn is_true(self) -> bool {
        matches!(self.raw, b"1" | b"t" | b"true" | b"TRUE")
    }

    fn unescape(self, first: u8, second: u8) -> Cow<'a, [u8]> {
        if memchr2(first, second, self.raw).is_none() {
            return self.raw.into();
        }
        let (mut out, mut rest) = (Vec::with_capacity(self.raw.len()), self.raw);
        while let Some(at) = memchr2(first, second, rest) {
            let (plain, escape) = rest.split_at(at);
            out.extend_from_slice(plain);
            rest = escape.get(1..).unwrap_or_default();
            out.extend(escaped_byte(&mut rest, self.encoding == Encoding::MySql));
        }
        out.extend_from_slice(rest);
        out.into()
    }
}

/// Consumes the sequence that follows an escape character.
fn escaped_byte(rest: &mut &[u8], is_mysql: bool) -> Option<u8> {
    if !is_mysql && let Some(byte) = digits(rest, 8, 3) {
        return Some(byte);
    }
    Some(match (*rest.split_off_first()?, is_mysql) {
        (b'n', _) => b'\n',
        (b'r', _) => b'\r',
        (b't', _) => b'\t',
        (b'b', _) => 8,
        (b'0', true) => 0,
        (b'Z', true) => 26,
        (b'v', false) => 11,
        (b'f', false) => 12,
        (b'x', false) => digits(rest, 16, 2).unwrap_or(b'x'),
        (other, _) => other,
    })
}

fn digits(rest: &mut &[u8], radix: u32, max: usize) -> Option<u8> {
    let count = rest
        .iter()
        .take(max)
        .take_while(|it| char::from(**it).is_digit(radix))
        .count();
    u8::from_str_radix(str::from_utf8(rest.split_off(..count)?).ok()?, radix).ok()
}
