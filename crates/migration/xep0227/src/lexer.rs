//! Splits a document into tokens without validating them, so that damage stays inside its element.

use std::io::{self, BufRead};

use rookery_import_stream::MAX_RECORD_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Token {
    Start,
    End,
    Empty,
    /// Character data or a CDATA section.
    Text,
    /// A comment, a processing instruction or a declaration. Declared entities are therefore never expanded.
    Ignored,
    Eof,
}

pub(crate) struct Lexer<'a> {
    input: Box<dyn BufRead + 'a>,
    /// The current token, cut off beyond [`MAX_RECORD_BYTES`].
    pub(crate) text: Vec<u8>,
    /// The line on which the current token ends.
    pub(crate) line: u64,
    /// The number of bytes consumed.
    pub(crate) position: u64,
}

impl<'a> Lexer<'a> {
    pub(crate) fn new(input: impl BufRead + 'a) -> Self {
        Self {
            input: Box::new(input),
            text: Vec::new(),
            line: 1,
            position: 0,
        }
    }

    pub(crate) fn next_token(&mut self) -> io::Result<Token> {
        self.text.clear();
        if !self.accept(b'<')? {
            self.take_until(|byte| byte == b'<')?;
            return Ok(if self.text.is_empty() {
                Token::Eof
            } else {
                Token::Text
            });
        }
        if self.accept(b'?')? {
            self.take_section(b'?', 1)?;
        } else if !self.accept(b'!')? {
            self.take_tag(false)?;
            return Ok(match self.text.as_slice() {
                [_, b'/', .., b'>'] => Token::End,
                [.., b'/', b'>'] => Token::Empty,
                [_, b'/', ..] => Token::Text,
                _ => Token::Start,
            });
        } else if self.accept(b'-')? {
            self.take_section(b'-', 2)?;
        } else if self.accept(b'[')? {
            self.take_section(b']', 2)?;
            return Ok(Token::Text);
        } else {
            self.take_tag(true)?;
        }
        Ok(Token::Ignored)
    }

    /// The qualified name in the current tag.
    pub(crate) fn name(&self) -> &[u8] {
        let mut words = self
            .text
            .split(|it| matches!(it, b'<' | b'/' | b'>') || it.is_ascii_whitespace());
        words.find(|it| !it.is_empty()).unwrap_or_default()
    }

    /// A `<` ends a damaged tag, even in quotes: only a declaration may quote it.
    fn take_tag(&mut self, is_declaration: bool) -> io::Result<()> {
        let mut quote = None;
        self.take_until(|byte| {
            match (quote, byte) {
                (None, b'<' | b'>') => return true,
                (Some(_), b'<') => return !is_declaration,
                (None, b'\'' | b'"') => quote = Some(byte),
                _ if quote == Some(byte) => quote = None,
                _ => {}
            }
            false
        })?;
        self.accept(b'>').map(drop)
    }

    /// Consumes up to a `>` that follows `count` times `closer`.
    fn take_section(&mut self, closer: u8, count: usize) -> io::Result<()> {
        let mut seen = 0;
        self.take_until(|byte| {
            let is_end = byte == b'>' && seen >= count;
            seen = if byte == closer { seen + 1 } else { 0 };
            is_end
        })?;
        self.accept(b'>').map(drop)
    }

    fn accept(&mut self, byte: u8) -> io::Result<bool> {
        let is_next = self.input.fill_buf()?.first() == Some(&byte);
        if is_next {
            self.text.push(byte);
            self.position += 1;
            self.input.consume(1);
        }
        Ok(is_next)
    }

    fn take_until(&mut self, mut is_end: impl FnMut(u8) -> bool) -> io::Result<()> {
        loop {
            let buffer = self.input.fill_buf()?;
            let end = buffer.iter().position(|&byte| {
                self.line += u64::from(byte == b'\n');
                is_end(byte)
            });
            let length = end.unwrap_or(buffer.len());
            if self.text.len() <= MAX_RECORD_BYTES {
                self.text.extend_from_slice(buffer.split_at(length).0);
            }
            self.position += length as u64;
            self.input.consume(length);
            if end.is_some() || length == 0 {
                return Ok(());
            }
        }
    }
}
