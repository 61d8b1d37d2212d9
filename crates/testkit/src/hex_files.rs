//! Converts data directories of earlier Rookery versions to and from a hex dump that can be
//! committed as a test fixture.
//!
//! Each file starts with a line that has its path and size. Each following line has a hexadecimal
//! offset and up to 64 bytes; zeros are left out.

use std::fmt::Write as _;
use std::path::Path;
use std::{fs, io};

const LINE_BYTES: usize = 64;

/// Recreates the files of the hex dump `text` in `folder`.
pub fn unpack(text: &str, folder: &Path) -> io::Result<()> {
    let mut files: Vec<(&str, Vec<u8>)> = Vec::new();
    for line in text.lines() {
        let malformed = || io::Error::other(format!("malformed line: {line}"));
        let (first, second) = line.split_once(' ').ok_or_else(malformed)?;
        let Ok(offset) = usize::from_str_radix(first, 16) else {
            files.push((first, vec![0; second.parse().map_err(io::Error::other)?]));
            continue;
        };
        let (_, bytes) = files.last_mut().ok_or_else(malformed)?;
        for (byte, digits) in bytes
            .iter_mut()
            .skip(offset)
            .zip(second.as_bytes().chunks(2))
        {
            *byte = u8::from_str_radix(&String::from_utf8_lossy(digits), 16)
                .map_err(io::Error::other)?;
        }
    }
    for (name, bytes) in files {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap_or(folder))?;
        fs::write(path, bytes)?;
    }
    Ok(())
}

/// Returns the hex dump of the file or directory tree `name` in `folder`.
pub fn pack(folder: &Path, name: &Path) -> io::Result<String> {
    let path = folder.join(name);
    if path.is_dir() {
        let entries = fs::read_dir(path)?;
        return entries
            .map(|entry| pack(folder, &name.join(entry?.file_name())))
            .collect();
    }
    let bytes = fs::read(path)?;
    let mut text = format!("{} {}\n", name.display(), bytes.len());
    let lines = bytes.chunks(LINE_BYTES).enumerate();
    for (number, line) in lines.filter(|(_, line)| line.iter().any(|byte| *byte != 0)) {
        write!(text, "{:x} ", number * LINE_BYTES).map_err(io::Error::other)?;
        for byte in line {
            write!(text, "{byte:02x}").map_err(io::Error::other)?;
        }
        text.push('\n');
    }
    Ok(text)
}
