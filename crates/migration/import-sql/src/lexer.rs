//! The tokens of PostgreSQL's and MySQL's dumps.

use std::collections::VecDeque;

use memchr::memchr3;

use crate::input::Input;
use crate::row::{Encoding, Field};

/// The maximum length of an identifier or comment that is kept.
const MAX_NAME_BYTES: usize = 256;

/// A token. Its bytes are appended to the input's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Token {
    /// A keyword, an unquoted identifier or a number.
    Word,
    QuotedName,
    String(Encoding),
    Symbol(u8),
    Comment,
    /// A line for `psql`, without its backslash.
    Command,
    /// A string without its closing quote.
    Unclosed,
    End,
}

pub(crate) struct Lexer<'a> {
    pub(crate) input: Input<'a>,
    /// How strings without a prefix are escaped.
    pub(crate) strings: Encoding,
    /// Where the last token starts in the input's text.
    start: usize,
}

impl<'a> Lexer<'a> {
    pub(crate) fn new(input: Input<'a>) -> Self {
        Self {
            input,
            strings: Encoding::Standard,
            start: 0,
        }
    }

    /// The bytes of the last token.
    pub(crate) fn bytes(&self) -> &[u8] {
        self.input.text.get(self.start..).unwrap_or_default()
    }

    /// The beginning of the last token.
    pub(crate) fn name(&self) -> String {
        let bytes = self.bytes();
        String::from_utf8_lossy(bytes.get(..MAX_NAME_BYTES).unwrap_or(bytes)).into_owned()
    }

    /// Reads a token and forgets the earlier ones.
    pub(crate) fn next_alone(&mut self) -> Token {
        self.input.text.clear();
        self.next()
    }

    fn next(&mut self) -> Token {
        while self.input.peek().is_some_and(|it| it.is_ascii_whitespace()) {
            self.input.skip();
        }
        self.start = self.input.text.len();
        let is_mysql = self.strings == Encoding::MySql;
        match self.input.skip() {
            None => Token::End,
            Some(b'\'') => self.quoted(b'\'', self.strings),
            Some(b'"') => self.quoted(b'"', Encoding::Standard),
            Some(b'`') => self.quoted(b'`', Encoding::Standard),
            Some(b'-') if self.input.skip_if(b'-') => self.line(Token::Comment),
            Some(b'#') if is_mysql => self.line(Token::Comment),
            Some(b'\\') if !is_mysql => self.line(Token::Command),
            Some(b'/') if self.input.skip_if(b'*') => self.until(b"*/", Token::Comment),
            Some(b'$') if !is_mysql => self.dollar_quoted(),
            Some(first) if is_word(first) || first == b'-' => self.word(first),
            Some(symbol) => Token::Symbol(symbol),
        }
    }

    /// Reads the values of a row after its `(`, keeping at most `max`. Returns whether they are well-formed.
    pub(crate) fn tuple(&mut self, fields: &mut Vec<Field>, max: usize) -> bool {
        fields.clear();
        self.input.text.clear();
        while let Some(field) = self.value() {
            if fields.len() < max {
                fields.push(field);
            }
            match self.next() {
                Token::Symbol(b',') => {}
                token => return token == Token::Symbol(b')'),
            }
        }
        false
    }

    fn value(&mut self) -> Option<Field> {
        let mut token = self.next();
        // MySQL's introducers, such as `_binary`.
        if token == Token::Word && self.bytes().starts_with(b"_") {
            token = self.next();
        }
        let encoding = match token {
            Token::String(encoding) => encoding,
            Token::Word if self.bytes().eq_ignore_ascii_case(b"null") => Encoding::Null,
            Token::Word if self.bytes().starts_with(b"0x") => {
                self.start += 2;
                Encoding::Hex
            }
            Token::Word => Encoding::Plain,
            _ => return None,
        };
        let is_hex = |it: &[u8]| it.len().is_multiple_of(2) && it.iter().all(u8::is_ascii_hexdigit);
        (encoding != Encoding::Hex || is_hex(self.bytes())).then_some(Field {
            range: self.start..self.input.text.len(),
            encoding,
        })
    }

    fn line(&mut self, token: Token) -> Token {
        self.input.take_line();
        token
    }

    fn word(&mut self, first: u8) -> Token {
        let prefixed = match first.to_ascii_lowercase() {
            b'e' => Some(Encoding::Extended),
            b'x' => Some(Encoding::Hex),
            b'b' | b'n' => Some(self.strings),
            _ => None,
        };
        if let Some(encoding) = prefixed
            && self.input.skip_if(b'\'')
        {
            return self.quoted(b'\'', encoding);
        }
        let is_number = first.is_ascii_digit() || first == b'-';
        let is_part =
            |it: u8| is_word(it) || it == b'$' || is_number && matches!(it, b'.' | b'+' | b'-');
        self.input.push(first);
        self.input
            .take_until(|bytes| bytes.iter().position(|it| !is_part(*it)));
        Token::Word
    }

    fn quoted(&mut self, quote: u8, encoding: Encoding) -> Token {
        loop {
            self.input.take_until(|it| memchr3(quote, b'\\', b'\n', it));
            // mysqldump escapes line feeds, so a lost quote damages only one line.
            if self.strings == Encoding::MySql && self.input.peek() == Some(b'\n') {
                return Token::Unclosed;
            }
            let Some(byte) = self.input.skip() else {
                return Token::Unclosed;
            };
            if byte == quote && self.input.peek() != Some(quote) {
                return if quote == b'\'' {
                    Token::String(encoding)
                } else {
                    Token::QuotedName
                };
            }
            self.input.push(byte);
            if (byte == quote || byte == b'\\' && encoding != Encoding::Standard)
                && let Some(escaped) = self.input.skip()
            {
                self.input.push(escaped);
            }
        }
    }

    /// Reads the body of a function, which may contain statements.
    fn dollar_quoted(&mut self) -> Token {
        self.input
            .take_until(|bytes| bytes.iter().position(|it| !is_word(*it)));
        if !self.input.skip_if(b'$') {
            return Token::Symbol(b'$');
        }
        self.until(format!("${}$", self.name()).as_bytes(), Token::Symbol(b'$'))
    }

    pub(crate) fn until(&mut self, end: &[u8], token: Token) -> Token {
        let mut window = VecDeque::from(vec![0; end.len()]);
        while let Some(byte) = self.input.skip() {
            self.input.push(byte);
            window.pop_front();
            window.push_back(byte);
            if window == end {
                return token;
            }
        }
        Token::Unclosed
    }
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}
