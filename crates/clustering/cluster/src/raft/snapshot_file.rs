//! Snapshot files: a sequence of [`SnapshotChunk`]s, each with its length and checksum.
//!
//! A file is written under a temporary name, and renamed once it is complete and synced. Only the newest is kept.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use rookery_routing::snapshot::SnapshotDecodeError;
use rookery_wire::raft::snapshot_chunk::Chunk;
use rookery_wire::raft::{SnapshotChunk, SnapshotHeader};

/// Maximum size of a chunk.
pub(crate) const MAX_CHUNK_BYTES: usize = 64 << 20;

const EXTENSION: &str = "snapshot";

/// Why a snapshot cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotFileError {
    /// A file cannot be read or written.
    #[error("cannot read or write the Raft snapshot {path}: {source}")]
    Io {
        /// Path of the file or directory that could not be accessed.
        path: String,
        /// The I/O error.
        source: io::Error,
    },
    /// The file is truncated or corrupt.
    #[error("the Raft snapshot {0} is damaged")]
    Damaged(String),
    /// The snapshot is missing, and the log has been purged.
    #[error("the Raft snapshot in {0} is missing: remove the directory to join as a new member")]
    Missing(String),
    /// The content is not a valid routing table.
    #[error("invalid routing table snapshot: {0}")]
    Table(#[from] SnapshotDecodeError),
}

/// Reads the chunks of a snapshot file.
#[derive(Debug)]
pub(crate) struct SnapshotFileReader {
    path: PathBuf,
    file: BufReader<File>,
    frames: u64,
}

/// Writes the chunks of a snapshot file.
#[derive(Debug)]
pub(crate) struct SnapshotFileWriter {
    path: PathBuf,
    file: BufWriter<File>,
}

// === impl SnapshotFileReader ===

impl SnapshotFileReader {
    pub(crate) fn open(path: &Path) -> Result<Self, SnapshotFileError> {
        let file = File::open(path).map_err(|source| io_error(path, source))?;
        Ok(Self {
            path: path.to_owned(),
            file: BufReader::with_capacity(1 << 18, file),
            frames: 0,
        })
    }

    /// Reads the header, which is the first chunk.
    pub(crate) fn header(&mut self) -> Result<SnapshotHeader, SnapshotFileError> {
        match self.chunk()? {
            Chunk::Header(header) => Ok(header),
            Chunk::Frame(_) | Chunk::End(_) => Err(self.damaged()),
        }
    }

    /// Reads the next frame of the routing table; `None` at the end of the snapshot.
    pub(crate) fn frame(&mut self) -> Result<Option<Bytes>, SnapshotFileError> {
        match self.chunk()? {
            Chunk::Frame(frame) => {
                self.frames += 1;
                Ok(Some(frame))
            }
            Chunk::End(frames) if frames == self.frames => Ok(None),
            Chunk::End(_) | Chunk::Header(_) => Err(self.damaged()),
        }
    }

    fn chunk(&mut self) -> Result<Chunk, SnapshotFileError> {
        let length = u32::from_le_bytes(self.read_four_bytes()?);
        let checksum = u32::from_le_bytes(self.read_four_bytes()?);
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > MAX_CHUNK_BYTES {
            return Err(self.damaged());
        }
        let mut body = vec![0; length];
        self.read(&mut body)?;
        if crc32fast::hash(&body) != checksum {
            return Err(self.damaged());
        }
        let piece = SnapshotChunk::decode(Bytes::from(body)).ok();
        piece
            .and_then(|piece| piece.chunk)
            .ok_or_else(|| self.damaged())
    }

    fn read_four_bytes(&mut self) -> Result<[u8; 4], SnapshotFileError> {
        let mut bytes = [0; 4];
        self.read(&mut bytes)?;
        Ok(bytes)
    }

    fn read(&mut self, into: &mut [u8]) -> Result<(), SnapshotFileError> {
        self.file
            .read_exact(into)
            .map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => self.damaged(),
                _ => io_error(&self.path, error),
            })
    }

    fn damaged(&self) -> SnapshotFileError {
        SnapshotFileError::Damaged(self.path.display().to_string())
    }
}

// === impl SnapshotFileWriter ===

impl SnapshotFileWriter {
    pub(crate) fn create(path: &Path) -> Result<Self, SnapshotFileError> {
        let file = File::create(path).map_err(|source| io_error(path, source))?;
        Ok(Self {
            path: path.to_owned(),
            file: BufWriter::with_capacity(1 << 18, file),
        })
    }

    pub(crate) fn chunk(&mut self, chunk: Chunk) -> Result<(), SnapshotFileError> {
        let body = SnapshotChunk { chunk: Some(chunk) }.encode_to_vec();
        let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes();
        let checksum = crc32fast::hash(&body).to_le_bytes();
        for bytes in [&length[..], &checksum, &body] {
            let written = self.file.write_all(bytes);
            written.map_err(|source| io_error(&self.path, source))?;
        }
        Ok(())
    }

    /// Flushes and syncs the file.
    pub(crate) fn finish(mut self) -> Result<(), SnapshotFileError> {
        let flushed = self.file.flush();
        let synced = flushed.and_then(|()| self.file.get_ref().sync_all());
        synced.map_err(|source| io_error(&self.path, source))
    }
}

/// Writes a snapshot file, and deletes older snapshots.
pub(crate) fn write(
    directory: &Path,
    header: &SnapshotHeader,
    frames: impl Iterator<Item = Vec<u8>>,
) -> Result<PathBuf, SnapshotFileError> {
    let path = directory.join("outgoing");
    let mut writer = SnapshotFileWriter::create(&path)?;
    writer.chunk(Chunk::Header(header.clone()))?;
    let mut count = 0;
    for frame in frames {
        writer.chunk(Chunk::Frame(frame.into()))?;
        count += 1;
    }
    writer.chunk(Chunk::End(count))?;
    writer.finish()?;
    move_into_place(&path, directory, &header.id)
}

/// Renames a complete file into place, and deletes older snapshots.
pub(crate) fn move_into_place(
    from: &Path,
    directory: &Path,
    id: &str,
) -> Result<PathBuf, SnapshotFileError> {
    let path = directory.join(format!("{id}.{EXTENSION}"));
    let moved = fs::rename(from, &path).and_then(|()| File::open(directory)?.sync_all());
    moved.map_err(|source| io_error(&path, source))?;
    for old in snapshot_paths(directory)? {
        if old < path {
            fs::remove_file(&old).map_err(|source| io_error(&old, source))?;
        }
    }
    Ok(path)
}

/// Opens the newest snapshot in a directory. The reader stays valid if a newer snapshot replaces the file.
pub(crate) fn newest(
    directory: &Path,
) -> Result<Option<(PathBuf, SnapshotFileReader)>, SnapshotFileError> {
    loop {
        let Some(path) = snapshot_paths(directory)?.into_iter().max() else {
            return Ok(None);
        };
        match SnapshotFileReader::open(&path) {
            Err(SnapshotFileError::Io { source, .. })
                if source.kind() == io::ErrorKind::NotFound => {}
            reader => return Ok(Some((path, reader?))),
        }
    }
}

fn snapshot_paths(directory: &Path) -> Result<Vec<PathBuf>, SnapshotFileError> {
    let read = || -> io::Result<Vec<PathBuf>> {
        let files = fs::read_dir(directory)?.map(|file| Ok(file?.path()));
        files.collect()
    };
    let mut files = read().map_err(|source| io_error(directory, source))?;
    files.retain(|path| path.extension().is_some_and(|ending| ending == EXTENSION));
    Ok(files)
}

fn io_error(path: &Path, source: io::Error) -> SnapshotFileError {
    let path = path.display().to_string();
    SnapshotFileError::Io { path, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_snapshot_is_readable_while_it_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let write_one = |number: u64| {
            let header = SnapshotHeader {
                id: format!("{number:020}"),
                ..SnapshotHeader::default()
            };
            write(directory.path(), &header, std::iter::empty()).unwrap();
        };
        write_one(0);
        std::thread::scope(|scope| {
            let writing = scope.spawn(|| (1..100).for_each(write_one));
            while !writing.is_finished() {
                let (_, mut reader) = newest(directory.path()).unwrap().unwrap();
                reader.header().unwrap();
            }
        });
    }
}
