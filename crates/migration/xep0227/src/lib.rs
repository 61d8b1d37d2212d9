//! Reads exports in the format of XEP-0227, as ejabberd, Prosody, Openfire and M-Link write it.
//!
//! An export is one file or a directory of files. Only one record is in memory at a time. Entities are not expanded,
//! and XInclude reaches only the files below the export's directory.

mod account;
mod credentials;
mod document;
mod files;
mod lexer;
mod messages;
mod pep;
mod reader;
#[cfg(test)]
mod tests;

use std::path::Path;

use rookery_import_stream::{ReadError, Sink};

use crate::document::Document;
use crate::files::Files;
use crate::reader::{Parent, Reader};

const LIMITS_WARNING: &str = "XEP-0227 holds no rooms, pubsub services, shared groups, push registrations or uploaded \
    files. ejabberd also leaves out archives and PEP (OMEMO keys), and Prosody block lists and offline messages. To \
    move these, import the server's database, dump or data directory";
const OPENFIRE_REFUSAL: &str = "the export is in Openfire's own format, which names no host; export again with the \
    XEP-0227 option of the User Import Export plugin";

/// A file's root element, in the order of reading: a file that may include others comes before them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RootKind {
    ServerData,
    Host,
    Openfire,
    Other,
}

/// Whether `path` is an export, or a directory with one. Also true for Openfire's own format, which [`read`] refuses.
pub fn is_export(path: &Path) -> bool {
    Files::of(path).is_ok_and(|(files, paths)| {
        paths
            .iter()
            .any(|it| root_kind(&files, it) < RootKind::Other)
    })
}

/// Reads a file and the files that it includes, or all XML files of a directory.
pub fn read(path: &Path, sink: &mut dyn Sink) -> Result<(), ReadError> {
    let (files, paths) = Files::of(path).map_err(|error| ReadError::io(path.display(), &error))?;
    let mut paths: Vec<_> = paths
        .into_iter()
        .map(|it| (root_kind(&files, &it), it))
        .collect();
    paths.sort();
    match paths.first() {
        Some((RootKind::ServerData | RootKind::Host, _)) => sink.report().warn(LIMITS_WARNING),
        Some((RootKind::Openfire, _)) => return Err(ReadError::Refused(OPENFIRE_REFUSAL.into())),
        _ => {
            return Err(ReadError::Refused(format!(
                "{} is not a XEP-0227 export",
                path.display()
            )));
        }
    }
    let sizes = paths
        .iter()
        .filter_map(|(_, it)| Some(it.metadata().ok()?.len()));
    let mut reader = Reader::new(files, sizes.sum(), sink);
    paths
        .iter()
        .try_for_each(|(_, path)| reader.main_file(path))
}

/// Reads a document in memory, for tests and fuzzing. It can include no files.
pub fn read_bytes(bytes: &[u8], sink: &mut dyn Sink) -> Result<(), ReadError> {
    let mut reader = Reader::new(Files::default(), bytes.len() as u64, sink);
    reader.document(Document::new("export", bytes), Parent::Export)
}

fn root_kind(files: &Files, path: &Path) -> RootKind {
    let tag = files.confine(path).ok().and_then(|it| files::root_tag(&it));
    match tag.as_ref().map(reader::qualified_name) {
        Some(("server-data", reader::PIE)) => RootKind::ServerData,
        Some(("host", reader::PIE)) => RootKind::Host,
        Some(("Openfire" | "Wildfire", _)) => RootKind::Openfire,
        _ => RootKind::Other,
    }
}
