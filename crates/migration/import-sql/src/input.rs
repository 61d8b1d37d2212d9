//! Buffered input that counts lines and bounds the collected text.

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, Read};

use memchr::memchr;
use rookery_import_stream::{MAX_RECORD_BYTES, Sink};

const BUFFER_BYTES: usize = 128 << 10;

/// How many bytes of a source are read.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) done: Cell<u64>,
    pub(crate) total: u64,
}

/// Adds the bytes that it reads to a [`Progress`].
pub(crate) struct Counted<'a, R>(pub(crate) R, pub(crate) &'a Progress);

/// A byte stream. An I/O error ends it, and is kept in `error`.
pub(crate) struct Input<'a> {
    reader: BufReader<Box<dyn Read + 'a>>,
    progress: &'a Progress,
    reported: u64,
    /// The taken bytes. It stops growing soon after [`MAX_RECORD_BYTES`].
    pub(crate) text: Vec<u8>,
    pub(crate) line: u64,
    pub(crate) error: Option<io::Error>,
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.done.update(|done| done + count as u64);
        Ok(count)
    }
}

impl<'a> Input<'a> {
    pub(crate) fn new(reader: impl Read + 'a, progress: &'a Progress) -> Self {
        Self {
            reader: BufReader::with_capacity(BUFFER_BYTES, Box::new(reader)),
            progress,
            reported: 0,
            text: Vec::new(),
            line: 1,
            error: None,
        }
    }

    pub(crate) fn report_progress(&mut self, sink: &mut dyn Sink) {
        let done = self.progress.done.get();
        if std::mem::replace(&mut self.reported, done) != done {
            sink.progress(done, self.progress.total.max(done));
        }
    }

    pub(crate) fn peek(&mut self) -> Option<u8> {
        if self.reader.buffer().is_empty() && self.error.is_none() {
            self.error = self.reader.fill_buf().err();
        }
        self.reader.buffer().first().copied()
    }

    pub(crate) fn skip(&mut self) -> Option<u8> {
        let byte = self.peek()?;
        self.reader.consume(1);
        self.line += u64::from(byte == b'\n');
        Some(byte)
    }

    pub(crate) fn skip_if(&mut self, byte: u8) -> bool {
        self.peek() == Some(byte) && self.skip().is_some()
    }

    pub(crate) fn push(&mut self, byte: u8) {
        if self.text.len() <= MAX_RECORD_BYTES {
            self.text.push(byte);
        }
    }

    /// Takes the bytes before the position that `find` returns. It must stop at a line feed.
    pub(crate) fn take_until(&mut self, find: impl Fn(&[u8]) -> Option<usize>) {
        while self.peek().is_some() {
            let buffer = self.reader.buffer();
            let found = find(buffer);
            let count = found.unwrap_or(buffer.len());
            if self.text.len() <= MAX_RECORD_BYTES {
                self.text.extend_from_slice(buffer.split_at(count).0);
            }
            self.reader.consume(count);
            if found.is_some() {
                break;
            }
        }
    }

    /// Takes the rest of the line, without its ending. Returns whether it has one.
    pub(crate) fn take_line(&mut self) -> bool {
        self.take_until(|it| memchr(b'\n', it));
        self.text.pop_if(|it| *it == b'\r');
        self.skip().is_some()
    }
}
