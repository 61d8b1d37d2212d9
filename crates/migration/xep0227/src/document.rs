//! Streams a document: the caller either enters each element, or takes it whole.

use std::hash::{DefaultHasher, Hasher};
use std::io::{self, BufRead};

use rookery_import_stream::{MAX_RECORD_BYTES, Place, XML_LIMITS};
use rookery_xml::{Element, StreamNamespaces, XmlError, read_outline};

use crate::lexer::{Lexer, Token};

/// Bounds the memory of one parsed element, which is much larger than its shortest text.
const MAX_TAGS: usize = 200_000;

pub(crate) struct Document<'a> {
    name: &'a str,
    lexer: Lexer<'a>,
    token: Token,
    /// Whether the current token has to be read again, because it also ends an outer element.
    is_pending: bool,
    entered: Vec<Scope>,
    no_namespaces: StreamNamespaces,
    /// The text of the element that was last taken.
    raw: Vec<u8>,
}

struct Scope {
    name: u64,
    namespaces: StreamNamespaces,
}

/// The next part of an entered element.
pub(crate) enum Child {
    /// A start tag. The caller must enter or take its element.
    Tag(Result<Element, XmlError>),
    /// An end tag that matches no open element.
    SurplusEnd,
    /// The element ends because an outer one does.
    MissingEnd,
    End,
}

fn truncated() -> io::Error {
    io::Error::other("the file ends inside an element")
}

impl<'a> Document<'a> {
    pub(crate) fn new(name: &'a str, input: impl BufRead + 'a) -> Self {
        Self {
            name,
            lexer: Lexer::new(input),
            token: Token::Eof,
            is_pending: false,
            entered: Vec::new(),
            no_namespaces: StreamNamespaces::default(),
            raw: Vec::new(),
        }
    }

    pub(crate) fn place(&self) -> Place<'a> {
        Place {
            source: self.name,
            line: self.lexer.line,
        }
    }

    /// The number of bytes read since the last call.
    pub(crate) fn take_progress(&mut self) -> u64 {
        std::mem::take(&mut self.lexer.position)
    }

    /// The text of the current start tag or, once it is taken, of its element.
    pub(crate) fn raw(&self) -> &[u8] {
        &self.raw
    }

    pub(crate) fn next_child(&mut self) -> io::Result<Child> {
        loop {
            match self.advance()? {
                Token::Text | Token::Ignored => {}
                Token::Eof if self.entered.is_empty() => return Ok(Child::End),
                Token::Eof => return Err(truncated()),
                Token::End => return Ok(self.end_tag()),
                Token::Start | Token::Empty => {
                    self.raw.clone_from(&self.lexer.text);
                    if self.token == Token::Start && self.raw.pop_if(|it| *it == b'>').is_some() {
                        self.raw.extend_from_slice(b"/>");
                    }
                    return Ok(Child::Tag(self.parse()));
                }
            }
        }
    }

    /// Continues with the children of the current element.
    pub(crate) fn enter(&mut self) {
        let outer = self.namespaces();
        let tag = read_outline(&self.raw, outer, &XML_LIMITS).ok();
        let declared = tag
            .iter()
            .flat_map(|it| &it.declarations)
            .map(|it| (it.prefix, &*it.namespace));
        let default = declared.clone().find(|(prefix, _)| prefix.is_empty());
        let mut namespaces =
            StreamNamespaces::with_default(default.map_or(outer.default_namespace(), |it| it.1));
        for (prefix, namespace) in declared.chain(outer.prefixes()) {
            if !prefix.is_empty() && namespaces.namespace_of(prefix).is_none() {
                namespaces = namespaces.and_prefix(prefix, namespace);
            }
        }
        drop(tag);
        self.entered.push(Scope {
            name: self.name_hash(),
            namespaces,
        });
        if self.token == Token::Empty {
            (self.token, self.is_pending) = (Token::End, true);
        }
    }

    /// Reads the current element whole. The inner error concerns only this element.
    pub(crate) fn take(&mut self) -> io::Result<Result<Element, String>> {
        self.raw.clone_from(&self.lexer.text);
        let mut open = Vec::from_iter((self.token == Token::Start).then(|| self.name_hash()));
        let mut tags = 0;
        while !open.is_empty() {
            match self.advance()? {
                Token::Eof => return Err(truncated()),
                Token::Ignored => continue,
                Token::Start if open.len() == MAX_TAGS => {
                    return Err(io::Error::other("elements are nested too deeply"));
                }
                Token::Start => open.push(self.name_hash()),
                Token::End => {
                    let name = self.name_hash();
                    let mut innermost = open.iter().rev().take(XML_LIMITS.max_depth);
                    if let Some(unclosed) = innermost.position(|it| *it == name) {
                        open.truncate(open.len() - unclosed - 1);
                    } else if self.entered.iter().any(|it| it.name == name) {
                        self.is_pending = true;
                        return Ok(Err("an element has no end tag".into()));
                    }
                }
                Token::Empty | Token::Text => {}
            }
            tags += usize::from(self.token != Token::Text);
            if self.raw.len() <= MAX_RECORD_BYTES {
                self.raw.extend_from_slice(&self.lexer.text);
            }
        }
        if tags > MAX_TAGS || self.raw.len() > MAX_RECORD_BYTES {
            return Ok(Err("the element is too large".into()));
        }
        Ok(self.parse().map_err(|it| it.to_string()))
    }

    fn end_tag(&mut self) -> Child {
        let name = self.name_hash();
        if !self.entered.iter().any(|it| it.name == name) {
            return Child::SurplusEnd;
        }
        self.is_pending = self.entered.pop().is_some_and(|it| it.name != name);
        if self.is_pending {
            Child::MissingEnd
        } else {
            Child::End
        }
    }

    fn advance(&mut self) -> io::Result<Token> {
        if !std::mem::take(&mut self.is_pending) {
            self.token = self.lexer.next_token()?;
        }
        Ok(self.token)
    }

    fn parse(&self) -> Result<Element, XmlError> {
        Element::parse(&self.raw, self.namespaces(), &XML_LIMITS)
    }

    fn namespaces(&self) -> &StreamNamespaces {
        self.entered
            .last()
            .map_or(&self.no_namespaces, |it| &it.namespaces)
    }

    fn name_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write(self.lexer.name());
        hasher.finish()
    }
}
