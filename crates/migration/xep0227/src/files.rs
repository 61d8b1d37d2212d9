//! The files of an export, and XInclude within them.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;
use rookery_xml::Element;

use crate::document::{Child, Document};

/// How far into a file its root element may start.
const HEAD_BYTES: u64 = 64 << 10;

/// Opens each file at most once, and none outside the export. The default has no files.
#[derive(Default)]
pub(crate) struct Files {
    /// The canonical directory of the export.
    root: Option<PathBuf>,
    opened: HashSet<PathBuf>,
}

/// The start tag of a file's root element.
pub(crate) fn root_tag(path: &Path) -> Option<Element> {
    let file = path.is_file().then(|| File::open(path).ok())??;
    let mut input = BufReader::new(file.take(HEAD_BYTES));
    let head = input.fill_buf().ok()?;
    let head = head.strip_prefix("\u{feff}".as_bytes()).unwrap_or(head);
    // Other formats, such as SQL dumps, may quote XML.
    if !head.trim_ascii_start().starts_with(b"<") {
        return None;
    }
    match Document::new("", input).next_child() {
        Ok(Child::Tag(tag)) => tag.ok(),
        _ => None,
    }
}

impl Files {
    /// Also returns the source file, or the sorted XML files of the source directory.
    pub(crate) fn of(source: &Path) -> io::Result<(Self, Vec<PathBuf>)> {
        let mut root = source.canonicalize()?;
        let mut paths = Vec::new();
        if root.is_dir() {
            paths = fs::read_dir(&root)?
                .map(|it| Ok(it?.path()))
                .collect::<io::Result<_>>()?;
            paths.retain(|it: &PathBuf| {
                it.extension()
                    .is_some_and(|it| it.eq_ignore_ascii_case("xml"))
            });
            paths.sort();
        } else {
            paths.push(root.clone());
            root.pop();
        }
        Ok((
            Self {
                root: Some(root),
                opened: HashSet::new(),
            },
            paths,
        ))
    }

    /// The canonical path of a regular file inside the export.
    pub(crate) fn confine(&self, path: &Path) -> io::Result<PathBuf> {
        let path = path.canonicalize()?;
        if self.root.as_ref().is_some_and(|it| path.starts_with(it)) && path.is_file() {
            Ok(path)
        } else {
            Err(io::Error::other("not a regular file inside the export"))
        }
    }

    /// Finds the file that `including` refers to.
    pub(crate) fn resolve(&self, including: &str, href: &str) -> Option<PathBuf> {
        let root = self.root.as_ref()?;
        let base = root.join(Path::new(including).parent()?);
        let decoded = percent_decode_str(href).decode_utf8_lossy();
        let mut candidates = vec![base.join(&*decoded), base.join(href)];
        // COMPAT: M-Link's paths start at its working directory, so they include the export's own directory.
        if !href.contains("..") && !href.contains("://") {
            let tails = href
                .match_indices('/')
                .take(16)
                .filter_map(|(at, _)| href.get(at + 1..));
            candidates.extend([href].into_iter().chain(tails).map(|it| root.join(it)));
        }
        candidates.iter().find_map(|it| self.confine(it).ok())
    }

    /// Notes that a canonical path is read. Returns false if it has been read before.
    pub(crate) fn claim(&mut self, path: &Path) -> bool {
        self.opened.insert(path.to_owned())
    }

    /// The path within the export.
    pub(crate) fn name(&self, path: &Path) -> String {
        let inner = self.root.as_ref().and_then(|it| path.strip_prefix(it).ok());
        inner.unwrap_or(path).to_string_lossy().into()
    }
}
