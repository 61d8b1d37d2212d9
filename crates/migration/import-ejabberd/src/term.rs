//! Parses Erlang terms as `io_lib` and `erl_prettypr` print them. Errors never quote the input.

use std::borrow::Cow;

use memchr::memchr2;
use rookery_import_stream::{MAX_DEPTH, MAX_RECORD_BYTES};

/// Bounds the memory of a parsed term. An affiliation of a room takes eight.
const MAX_TERMS: usize = 2_000_000;

/// An Erlang term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Term<'a> {
    /// An atom.
    Atom(&'a str),
    /// A non-negative integer.
    Integer(u64),
    /// A binary or a string.
    Bytes(Cow<'a, [u8]>),
    /// A tuple.
    Tuple(Vec<Term<'a>>),
    /// A list, or a map as a list of pairs.
    List(Vec<Term<'a>>),
    /// A term that no imported field has, such as a float or a pid.
    Other,
}

struct Parser<'a> {
    rest: &'a [u8],
    remaining_terms: usize,
}

/// Parses one term, which may end with a dot.
pub fn parse_term(bytes: &[u8]) -> Result<Term<'_>, String> {
    let mut parser = Parser {
        rest: bytes,
        remaining_terms: MAX_TERMS,
    };
    let term = parser.term(MAX_DEPTH);
    if bytes.len() > MAX_RECORD_BYTES || parser.remaining_terms == 0 {
        return Err("the Erlang term is too large".to_owned());
    }
    term.filter(|_| matches!(parser.rest.trim_ascii(), b"" | b"."))
        .ok_or_else(|| "the Erlang term is malformed or nested too deeply".to_owned())
}

/// The error for a term of the wrong type.
pub(crate) fn expected(what: &str) -> String {
    format!("a term is not {what}")
}

impl Term<'_> {
    /// The text of a binary, string or atom.
    pub(crate) fn text(&self) -> Result<&str, String> {
        match self {
            Self::Atom(name) => Ok(name),
            Self::Bytes(bytes) => str::from_utf8(bytes).map_err(|_| expected("UTF-8")),
            Self::List(items) if items.is_empty() => Ok(""),
            _ => Err(expected("text")),
        }
    }

    pub(crate) fn string(&self) -> Result<String, String> {
        self.text().map(str::to_owned)
    }

    pub(crate) fn number(&self) -> Result<u64, String> {
        match self {
            Self::Integer(number) => Ok(*number),
            _ => Err(expected("a number")),
        }
    }

    pub(crate) fn is_true(&self) -> bool {
        matches!(self, Self::Atom("true"))
    }

    pub(crate) fn list(&self) -> Result<&[Self], String> {
        match self {
            Self::List(items) => Ok(items),
            _ => Err(expected("a list")),
        }
    }

    /// Converts each item of a list.
    pub(crate) fn each<T>(
        &self,
        convert: impl Fn(&Self) -> Result<T, String>,
    ) -> Result<Vec<T>, String> {
        self.list()?.iter().map(convert).collect()
    }

    /// The elements of a tuple; none for another term.
    pub(crate) fn elements(&self) -> &[Self] {
        match self {
            Self::Tuple(elements) => elements,
            _ => &[],
        }
    }

    /// The first `N` elements of a tuple. New versions of ejabberd append elements.
    pub(crate) fn tuple<const N: usize>(&self) -> Result<&[Self; N], String> {
        self.elements()
            .first_chunk()
            .ok_or_else(|| expected(&format!("a tuple of {N}")))
    }

    /// The value of a key in a list of pairs.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.list().ok()?.iter().find_map(|it| match it.elements() {
            [Self::Atom(name), value] if *name == key => Some(value),
            _ => None,
        })
    }

    /// The bare JID of a tuple that starts with a user and a server.
    pub(crate) fn bare_jid(&self) -> Result<String, String> {
        match self.elements() {
            [Self::Atom("jid"), _, _, _, user, server, _] | [user, server, ..] => {
                Ok(match user.text()? {
                    "" => server.string()?,
                    user => format!("{user}@{}", server.text()?),
                })
            }
            _ => self.string(),
        }
    }

    /// The JID of a `#jid{}` or a `{User, Server, Resource}`.
    pub(crate) fn jid(&self) -> Result<String, String> {
        match self.elements() {
            [_, _, .., resource] if !resource.text()?.is_empty() => {
                Ok(format!("{}/{}", self.bare_jid()?, resource.text()?))
            }
            _ => self.bare_jid(),
        }
    }

    /// The Unix microseconds of a `{Mega, Seconds, Micro}`.
    pub(crate) fn microseconds(&self) -> Result<u64, String> {
        self.tuple::<3>()?.iter().try_fold(0_u64, |sum, part| {
            Ok(sum.saturating_mul(1_000_000).saturating_add(part.number()?))
        })
    }

    /// An option's value in a data form.
    pub(crate) fn form_values(&self) -> Result<Vec<String>, String> {
        let value = |term: &Self| match term {
            Self::Atom("true") => Ok("1".to_owned()),
            Self::Atom("false") => Ok("0".to_owned()),
            Self::Integer(number) => Ok(number.to_string()),
            other => other.jid(),
        };
        self.list()
            .unwrap_or(std::slice::from_ref(self))
            .iter()
            .map(value)
            .collect()
    }
}

impl<'a> Parser<'a> {
    fn eat(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest
            .strip_prefix(token.as_bytes())
            .map(|rest| self.rest = rest)
            .is_some()
    }

    fn take(&mut self, max: usize, is_part: impl Fn(&u8) -> bool) -> Option<&'a str> {
        let count = self
            .rest
            .iter()
            .take(max)
            .take_while(|it| is_part(it))
            .count();
        str::from_utf8(self.rest.split_off(..count)?).ok()
    }

    fn digits(&mut self, radix: u32, max: usize) -> Option<u32> {
        u32::from_str_radix(self.take(max, |it| char::from(*it).is_digit(radix))?, radix).ok()
    }

    fn term(&mut self, depth: usize) -> Option<Term<'a>> {
        let depth = depth.checked_sub(1)?;
        self.remaining_terms = self.remaining_terms.checked_sub(1)?;
        if self.eat("<<") {
            self.binary().map(Term::Bytes)
        } else if self.eat("{") {
            self.sequence("}", |it| it.term(depth)).map(Term::Tuple)
        } else if self.eat("[") {
            self.sequence("]", |it| it.term(depth)).map(Term::List)
        } else if self.eat("#{") {
            let pair = |it: &mut Self| {
                Some(Term::Tuple(vec![
                    it.term(depth).filter(|_| it.eat("=>"))?,
                    it.term(depth)?,
                ]))
            };
            self.sequence("}", pair).map(Term::List)
        } else if self.eat("\"") {
            self.quoted(b'"').map(Term::Bytes)
        } else if self.eat("'") {
            Some(match self.quoted(b'\'')? {
                Cow::Borrowed(name) => str::from_utf8(name).map_or(Term::Other, Term::Atom),
                Cow::Owned(_) => Term::Other,
            })
        } else if self.eat("<") || self.eat("#") {
            self.take(usize::MAX, |it| {
                it.is_ascii_alphanumeric() || b"<._".contains(it)
            })?;
            self.eat(">").then_some(Term::Other)
        } else if self.rest.first()?.is_ascii_lowercase() {
            self.take(usize::MAX, |it| {
                it.is_ascii_alphanumeric() || b"_@".contains(it)
            })
            .map(Term::Atom)
        } else {
            let number = self
                .take(usize::MAX, |it| it.is_ascii_digit() || b"-+.e".contains(it))?
                .trim_end_matches('.');
            number
                .parse()
                .map(Term::Integer)
                .or_else(|_| number.parse::<f64>().map(|_| Term::Other))
                .ok()
        }
    }

    fn sequence(
        &mut self,
        end: &str,
        item: impl Fn(&mut Self) -> Option<Term<'a>>,
    ) -> Option<Vec<Term<'a>>> {
        let mut items = Vec::new();
        while !self.eat(end) {
            if !items.is_empty() && !self.eat(",") {
                return None;
            }
            items.push(item(self)?);
        }
        items.shrink_to_fit();
        Some(items)
    }

    fn binary(&mut self) -> Option<Cow<'a, [u8]>> {
        let (mut bytes, mut is_first) = (Cow::<[u8]>::default(), true);
        while !self.eat(">>") {
            if !std::mem::take(&mut is_first) && !self.eat(",") {
                return None;
            }
            if !self.eat("\"") {
                bytes.to_mut().push(self.digits(10, 3)?.try_into().ok()?);
                continue;
            }
            let mut text = self.quoted(b'"')?;
            if self.eat("/utf8") && str::from_utf8(&text).is_err() {
                // The file is in Latin-1.
                text = text
                    .iter()
                    .map(|it| char::from(*it))
                    .collect::<String>()
                    .into_bytes()
                    .into();
            }
            if bytes.is_empty() {
                bytes = text;
            } else {
                bytes.to_mut().extend_from_slice(&text);
            }
        }
        Some(bytes)
    }

    fn quoted(&mut self, quote: u8) -> Option<Cow<'a, [u8]>> {
        let mut text = Vec::new();
        loop {
            let plain = self.rest.split_off(..memchr2(quote, b'\\', self.rest)?)?;
            let is_end = *self.rest.split_off_first()? == quote;
            if is_end && text.is_empty() {
                return Some(plain.into());
            }
            text.extend_from_slice(plain);
            if is_end {
                return Some(text.into());
            }
            let code = self.escape()?;
            match u8::try_from(code) {
                Ok(byte) => text.push(byte),
                Err(_) => text.extend(char::from_u32(code)?.to_string().bytes()),
            }
        }
    }

    fn escape(&mut self) -> Option<u32> {
        if let Some(code) = self.digits(8, 3) {
            return Some(code);
        }
        Some(match *self.rest.split_off_first()? {
            b'x' if self.eat("{") => self.digits(16, 6).filter(|_| self.eat("}"))?,
            b'x' => self.digits(16, 2)?,
            b'b' => 8,
            b't' => 9,
            b'n' => 10,
            b'v' => 11,
            b'f' => 12,
            b'r' => 13,
            b'e' => 27,
            b's' => 32,
            b'd' => 127,
            other => other.into(),
        })
    }
}
