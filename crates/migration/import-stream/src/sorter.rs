//! External merge sort. Full buffers are written as sorted runs to one unnamed file in `TMPDIR`.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ReadError;

const BUFFER_BYTES: usize = 32 << 20;
/// The read buffers of all runs share [`BUFFER_BYTES`], within these bounds for each.
const RUN_BUFFER_BYTES: Range<usize> = 4096..256 << 10;

/// Sorts values by a group number, then by a number within the group. Values with equal keys keep their order.
#[derive(Debug)]
pub struct Sorter {
    capacity: usize,
    values: Vec<u8>,
    entries: Vec<Entry>,
    sorted: Sorted,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    group: u64,
    order: u64,
    start: usize,
    end: usize,
}

/// The sorted values, which can be read several times.
#[derive(Debug, Default)]
pub struct Sorted {
    file: Option<Arc<File>>,
    runs: Vec<Range<u64>>,
}

/// Merges the sorted runs.
#[derive(Debug)]
pub struct SortedReader {
    runs: Vec<BufReader<Run>>,
    heads: BinaryHeap<Reverse<Head>>,
    value: Vec<u8>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    group: u64,
    order: u64,
    run: usize,
    length: usize,
}

#[derive(Debug)]
struct Run {
    file: Arc<File>,
    unread: Range<u64>,
}

/// Decodes a value that a [`SortedReader`] has returned.
pub fn decode<'a, T: Deserialize<'a>>(value: &'a [u8]) -> Result<T, ReadError> {
    postcard::from_bytes(value).map_err(|error| failed(io::Error::other(error.to_string())))
}

fn failed(error: io::Error) -> ReadError {
    ReadError::Failed(format!(
        "cannot sort in {}: {error}; set TMPDIR to a directory with room for a copy of the source",
        std::env::temp_dir().display()
    ))
}

impl Default for Sorter {
    fn default() -> Self {
        Self {
            capacity: BUFFER_BYTES,
            values: Vec::new(),
            entries: Vec::new(),
            sorted: Sorted::default(),
        }
    }
}

impl Sorter {
    /// Adds a value, and returns its encoding.
    pub fn push(
        &mut self,
        group: u64,
        order: u64,
        value: &impl Serialize,
    ) -> Result<&[u8], ReadError> {
        if self.values.len() + size_of_val(self.entries.as_slice()) >= self.capacity {
            self.write_run().map_err(failed)?;
        }
        let start = self.values.len();
        self.values = postcard::to_extend(value, std::mem::take(&mut self.values))
            .map_err(|error| ReadError::Failed(format!("cannot encode a record: {error}")))?;
        self.entries.push(Entry {
            group,
            order,
            start,
            end: self.values.len(),
        });
        Ok(self.values.get(start..).unwrap_or_default())
    }

    /// Ends the input.
    pub fn finish(mut self) -> Result<Sorted, ReadError> {
        if !self.entries.is_empty() {
            self.write_run().map_err(failed)?;
        }
        Ok(self.sorted)
    }

    fn write_run(&mut self) -> io::Result<()> {
        let file = match &self.sorted.file {
            Some(file) => file,
            None => &*self.sorted.file.insert(Arc::new(tempfile::tempfile()?)),
        };
        let mut out = BufWriter::with_capacity(RUN_BUFFER_BYTES.end, &**file);
        let start = out.stream_position()?;
        self.entries.sort_unstable();
        for entry in self.entries.drain(..) {
            let value = self.values.get(entry.start..entry.end).unwrap_or_default();
            let head = [entry.group, entry.order, value.len() as u64];
            out.write_all(head.map(u64::to_le_bytes).as_flattened())?;
            out.write_all(value)?;
        }
        out.flush()?;
        self.sorted.runs.push(start..out.stream_position()?);
        self.values.clear();
        Ok(())
    }
}

impl Sorted {
    /// Starts at the first value.
    pub fn read(&self) -> Result<SortedReader, ReadError> {
        let bytes = (BUFFER_BYTES / self.runs.len().max(1))
            .clamp(RUN_BUFFER_BYTES.start, RUN_BUFFER_BYTES.end);
        let runs = self.runs.iter().filter_map(|range| {
            Some(BufReader::with_capacity(
                bytes,
                Run {
                    file: self.file.clone()?,
                    unread: range.clone(),
                },
            ))
        });
        let mut reader = SortedReader {
            runs: runs.collect(),
            heads: BinaryHeap::new(),
            value: Vec::new(),
        };
        for run in 0..self.runs.len() {
            reader.advance(run, 0).map_err(failed)?;
        }
        Ok(reader)
    }
}

impl SortedReader {
    /// The group of the next value; `None` at the end.
    pub fn group(&self) -> Option<u64> {
        self.heads.peek().map(|head| head.0.group)
    }

    /// The next value of `group`, for [`decode`]. Skips the values of lower groups.
    pub fn next_of(&mut self, group: u64) -> Result<Option<&[u8]>, ReadError> {
        while self.group().is_some_and(|next| next <= group)
            && let Some(Reverse(head)) = self.heads.pop()
        {
            self.advance(head.run, head.length).map_err(failed)?;
            if head.group == group {
                return Ok(Some(&self.value));
            }
        }
        Ok(None)
    }

    /// Reads a value of `length` bytes from a run, and the head that follows it.
    fn advance(&mut self, run: usize, length: usize) -> io::Result<()> {
        let Some(input) = self.runs.get_mut(run) else {
            return Ok(());
        };
        self.value.resize(length, 0);
        input.read_exact(&mut self.value)?;
        if !input.fill_buf()?.is_empty() {
            let mut head = [[0; 8]; 3];
            input.read_exact(head.as_flattened_mut())?;
            let [group, order, length] = head.map(u64::from_le_bytes);
            let length = length.try_into().map_err(io::Error::other)?;
            self.heads.push(Reverse(Head {
                group,
                order,
                run,
                length,
            }));
        }
        Ok(())
    }
}

impl Read for Run {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let unread = usize::try_from(self.unread.end - self.unread.start).unwrap_or(usize::MAX);
        let (buffer, _) = buffer.split_at_mut(unread.min(buffer.len()));
        let read = self.file.read_at(buffer, self.unread.start)?;
        self.unread.start += read as u64;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
            #[test]
            fn sorts_stably_across_runs_and_skips_groups(
                mut values in prop::collection::vec((0..6u64, 0..3u64, ".{0,9}"), 0..60),
                capacity in 1..900usize,
            ) {
                let mut sorter = Sorter { capacity, ..Sorter::default() };
                for value in &values {
                    sorter.push(value.0, value.1, value).unwrap();
                }
                let (mut reader, mut read) = (sorter.finish().unwrap().read().unwrap(), Vec::new());
                for group in [0, 1, 4, 5] {
                    while let Some(value) = reader.next_of(group).unwrap() {
                        read.push(decode::<(u64, u64, String)>(value).unwrap());
                    }
                }
                values.retain(|it| !(2..4).contains(&it.0));
                values.sort_by_key(|it| (it.0, it.1));
                prop_assert_eq!(read, values);
                prop_assert_eq!(reader.group(), None);
            }
    }
}
