//! Parses the Lua literals that Prosody's `util.serialization` writes. Nothing is executed.

use std::borrow::Cow;

use rookery_import_stream::{MAX_DEPTH, MAX_RECORD_BYTES};

use crate::value::{Invalid, TableBuilder, Value};

/// Bounds the memory of one literal: a value is much larger than its shortest text.
pub(crate) const MAX_VALUES: usize = 500_000;
pub(crate) const TOO_LARGE: Invalid = "the record is too large";
const SYNTAX: Invalid = "not a complete Lua literal";

struct Parser<'a> {
    rest: &'a [u8],
    values: usize,
}

/// Parses a `.dat` file: `return {…};`.
pub(crate) fn parse_entry(text: &[u8]) -> Result<Value<'_>, Invalid> {
    parse(text, "return", "")
}

/// Parses an item of a `.list` file: `item({…});`.
pub(crate) fn parse_item(text: &[u8]) -> Result<Value<'_>, Invalid> {
    parse(text, "item(", ")")
}

/// Parses the value at the start of `text`.
pub(crate) fn parse_prefix(text: &[u8]) -> Result<Value<'_>, Invalid> {
    Parser {
        rest: text,
        values: 0,
    }
    .value(0)
}

fn parse<'a>(text: &'a [u8], before: &str, after: &str) -> Result<Value<'a>, Invalid> {
    if text.len() > MAX_RECORD_BYTES {
        return Err(TOO_LARGE);
    }
    let mut parser = Parser {
        rest: text,
        values: 0,
    };
    parser.require(before)?;
    let value = parser.value(0)?;
    parser.require(after)?;
    parser.accept(";");
    parser.skip_space();
    parser.rest.is_empty().then_some(value).ok_or(SYNTAX)
}

impl<'a> Parser<'a> {
    fn value(&mut self, depth: usize) -> Result<Value<'a>, Invalid> {
        self.skip_space();
        match self.rest {
            [b'{', rest @ ..] => {
                self.rest = rest;
                self.table(depth + 1)
            }
            [quote @ (b'"' | b'\''), rest @ ..] => {
                self.rest = rest;
                self.string(*quote).map(Value::String).ok_or(SYNTAX)
            }
            // Infinity is written as `(1/0)`.
            [b'(', rest @ ..] => {
                self.rest = rest;
                let dividend = self.number()?;
                self.require("/0)")?;
                Ok(Value::Number(dividend * f64::INFINITY))
            }
            [b'0'..=b'9' | b'-', ..] => self.number().map(Value::Number),
            _ => match self.name() {
                b"true" => Ok(Value::Boolean(true)),
                b"false" => Ok(Value::Boolean(false)),
                b"nil" => Ok(Value::Nil),
                _ => Err(SYNTAX),
            },
        }
    }

    fn table(&mut self, depth: usize) -> Result<Value<'a>, Invalid> {
        if depth > MAX_DEPTH {
            return Err("tables are nested too deeply");
        }
        let mut table = TableBuilder::default();
        while !self.accept("}") {
            self.values += 1;
            if self.values > MAX_VALUES {
                return Err(TOO_LARGE);
            }
            match self.key(depth)? {
                Some(key) => table.insert(key, self.value(depth)?)?,
                None => table.push(self.value(depth)?),
            }
            if !self.accept(";") && !self.accept(",") {
                self.require("}")?;
                break;
            }
        }
        Ok(table.finish())
    }

    fn key(&mut self, depth: usize) -> Result<Option<Value<'a>>, Invalid> {
        if self.accept("[") {
            let key = self.value(depth)?;
            self.require("]")?;
            self.require("=")?;
            return Ok(Some(key));
        }
        let start = self.rest;
        let name = self.name();
        if !name.is_empty() && self.accept("=") {
            return Ok(Some(Value::String(name.into())));
        }
        self.rest = start;
        Ok(None)
    }

    fn string(&mut self, quote: u8) -> Option<Cow<'a, [u8]>> {
        let mut unescaped = Vec::new();
        loop {
            let end = memchr::memchr3(quote, b'\\', b'\n', self.rest)?;
            let plain = self.rest.split_off(..end)?;
            match self.rest.split_off_first()? {
                b'\n' => return None,
                b'\\' => {
                    unescaped.extend_from_slice(plain);
                    unescaped.push(self.escape()?);
                }
                _ if unescaped.is_empty() => return Some(plain.into()),
                _ => {
                    unescaped.extend_from_slice(plain);
                    return Some(unescaped.into());
                }
            }
        }
    }

    fn escape(&mut self) -> Option<u8> {
        let digits = self
            .rest
            .iter()
            .take(3)
            .take_while(|it| it.is_ascii_digit())
            .count();
        if digits > 0 {
            return self.byte(digits, 10);
        }
        Some(match *self.rest.split_off_first()? {
            b'a' => 7,
            b'b' => 8,
            b't' => b'\t',
            b'n' => b'\n',
            b'v' => 11,
            b'f' => 12,
            b'r' => b'\r',
            b'x' => self.byte(2, 16)?,
            same @ (b'\\' | b'"' | b'\'' | b'\n') => same,
            _ => return None,
        })
    }

    fn byte(&mut self, digits: usize, radix: u32) -> Option<u8> {
        u8::from_str_radix(str::from_utf8(self.rest.split_off(..digits)?).ok()?, radix).ok()
    }

    fn number(&mut self) -> Result<f64, Invalid> {
        let text = self.take(|it| matches!(it, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E'));
        str::from_utf8(text)
            .ok()
            .and_then(|it| it.parse().ok())
            .ok_or(SYNTAX)
    }

    fn name(&mut self) -> &'a [u8] {
        self.take(|it| it.is_ascii_alphanumeric() || it == b'_')
    }

    fn take(&mut self, is_part: impl Fn(u8) -> bool) -> &'a [u8] {
        let length = self.rest.iter().take_while(|it| is_part(**it)).count();
        self.rest.split_off(..length).unwrap_or_default()
    }

    /// Skips white space, and the line comments of files that an operator has edited.
    fn skip_space(&mut self) {
        self.rest = self.rest.trim_ascii_start();
        while self.rest.starts_with(b"--") && !self.rest.starts_with(b"--[[") {
            self.take(|it| it != b'\n');
            self.rest = self.rest.trim_ascii_start();
        }
    }

    #[inline]
    fn accept(&mut self, token: &str) -> bool {
        self.skip_space();
        let rest = self.rest.strip_prefix(token.as_bytes());
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    #[inline]
    fn require(&mut self, token: &str) -> Result<(), Invalid> {
        self.accept(token).then_some(()).ok_or(SYNTAX)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn values() -> impl Strategy<Value = Value<'static>> {
        let scalar = prop_oneof![
            any::<bool>().prop_map(Value::Boolean),
            (-1e18..1e18).prop_map(Value::Number),
            vec(any::<u8>(), 0..9).prop_map(|it| Value::String(it.into())),
        ];
        scalar.prop_recursive(3, 12, 3, |inner| {
            (
                vec(inner.clone(), 0..3),
                btree_map(any::<char>(), inner, 0..3),
            )
                .prop_map(|(array, fields)| {
                    let fields = fields
                        .into_iter()
                        .map(|(key, it)| (key.to_string().into(), it));
                    Value::Table {
                        array,
                        fields: fields.collect(),
                    }
                })
        })
    }

    fn quoted(bytes: &[u8]) -> String {
        let parts = bytes.iter().map(|&byte| match byte {
            b' '..=b'~' | b'\n' | b'\r' | b'\t' => byte.escape_ascii().to_string(),
            _ => format!("\\{byte:03}"),
        });
        format!("\"{}\"", parts.collect::<String>())
    }

    fn written(value: &Value<'_>) -> String {
        match value {
            Value::Nil => "nil".into(),
            Value::Boolean(it) => it.to_string(),
            Value::Number(it) => format!("{it:?}"),
            Value::String(it) => quoted(it),
            Value::Table { array, fields } => {
                let fields = fields
                    .iter()
                    .rev()
                    .map(|(key, it)| format!("[{}] = {}", quoted(key.as_bytes()), written(it)));
                let entries: Vec<_> = array.iter().map(written).chain(fields).collect();
                format!("{{{}}}", entries.join(";\n"))
            }
        }
    }

    proptest! {
        #[test]
        fn values_round_trip_and_truncations_fail(value in values(), cut: prop::sample::Index) {
            let text = format!("item({})", written(&value)).into_bytes();
            prop_assert_eq!(parse_item(&text), Ok(value));
            prop_assert!(parse_item(&text[..cut.index(text.len())]).is_err());
        }
    }

    #[test]
    fn older_spellings_mean_the_same() {
        let old = b"return { [2] = '\\13\\\n', [1] = 1e4, a = 1, a = (1/0), b = nil } -- edited";
        let new = br#"return { 10000.0; "\r\x0a"; ["a"] = 1e999; };"#;
        assert_eq!(parse_entry(old).unwrap(), parse_entry(new).unwrap());
    }

    #[test]
    fn code_and_unbounded_literals_are_refused() {
        let (deep, deep_keys) = ("{".repeat(100_000), "{[".repeat(100_000));
        for text in [
            "os.exit()",
            "{} print(1)",
            "{1 + 1}",
            "'\\256'",
            &deep,
            &deep_keys,
        ] {
            assert!(parse_entry(format!("return {text}").as_bytes()).is_err());
        }
        let mut parser = Parser {
            rest: b"{1, 2}",
            values: MAX_VALUES - 1,
        };
        assert_eq!(parser.value(0), Err(TOO_LARGE));
    }
}
