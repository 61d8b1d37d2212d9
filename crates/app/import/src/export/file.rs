//! Writes an XML document piece by piece.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rookery_xml::{Element, escape_attribute};

/// A new file that only its owner can read.
///
/// COMPAT: it has no whitespace between elements, which ejabberd would take for an offline message.
pub(super) struct XmlFile {
    out: BufWriter<File>,
    open: Vec<&'static str>,
}

impl XmlFile {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let mut out = BufWriter::new(
            File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(path)?,
        );
        out.write_all(b"<?xml version='1.0' encoding='UTF-8'?>\n")?;
        Ok(Self {
            out,
            open: Vec::new(),
        })
    }

    /// Writes a start tag.
    pub(super) fn open(
        &mut self,
        name: &'static str,
        attributes: &[(&str, &str)],
    ) -> io::Result<()> {
        self.open.push(name);
        let mut tag = format!("<{name}").into_bytes();
        for (name, value) in attributes {
            write!(tag, " {name}='")?;
            escape_attribute(value, &mut tag);
            tag.push(b'\'');
        }
        tag.push(b'>');
        self.out.write_all(&tag)
    }

    /// Ends the innermost open element.
    pub(super) fn close(&mut self) -> io::Result<()> {
        self.open
            .pop()
            .map_or(Ok(()), |name| write!(self.out, "</{name}>"))
    }

    pub(super) fn element(&mut self, element: &Element) -> io::Result<()> {
        self.out.write_all(&element.to_bytes(""))
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        while !self.open.is_empty() {
            self.close()?;
        }
        self.out.flush()
    }
}
