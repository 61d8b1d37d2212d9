//! Ports for the servers that tests start.
//!
//! All test processes of a user draw from one sequence, so two of them never get the same port, even before its server
//! has bound it. The Python suites follow the same protocol (`tests/pykit`).

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};

use tokio::net::TcpSocket;

/// Below the ephemeral range, so that no outgoing connection takes a port before its server binds it.
const PORTS: Range<u16> = 10_000..30_000;
const MAX_ATTEMPTS: usize = 100;

/// Returns a loopback address with a free port.
pub fn free_address() -> io::Result<SocketAddr> {
    let mut last = io::Error::from(io::ErrorKind::AddrInUse);
    for _ in 0..MAX_ATTEMPTS {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, next_number("ports", PORTS)?));
        // The probe does not listen. A child process that inherits it for a moment then cannot block the server.
        let probe = TcpSocket::new_v4()?;
        probe.set_reuseaddr(true)?;
        match probe.bind(address) {
            Ok(()) => return Ok(address),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Draws the next number of a sequence that wraps around in `range`. A locked file holds it as decimal text.
pub(crate) fn next_number(sequence: &str, range: Range<u16>) -> io::Result<u16> {
    let path = std::env::temp_dir().join(format!("rookery-{sequence}-{}", user_id()?));
    let mut options = File::options();
    let file = options
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)?;
    file.lock()?;
    let stored = fs::read_to_string(&path)?.trim().parse().ok();
    let number = stored.filter(|it| range.contains(it)).unwrap_or_else(|| {
        let [low, high, ..] = RandomState::new().hash_one(0).to_le_bytes();
        range.start + u16::from_le_bytes([low, high]) % (range.end - range.start)
    });
    let next = Some(number + 1).filter(|it| range.contains(it));
    let text = next.unwrap_or(range.start).to_string();
    file.write_all_at(text.as_bytes(), 0)?;
    file.set_len(text.len() as u64)?;
    // A child process may have inherited the file, so closing it would not release the lock.
    file.unlock()?;
    Ok(number)
}

/// The user that this process runs as.
pub(crate) fn user_id() -> io::Result<u32> {
    Ok(tempfile::tempfile()?.metadata()?.uid())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::thread;

    use super::*;

    #[test]
    fn concurrent_callers_never_get_the_same_port() {
        let draw = || (0..50).map(|_| free_address().unwrap()).collect::<Vec<_>>();
        let threads = [(); 4].map(|()| thread::spawn(draw));
        let drawn = threads.into_iter().flat_map(|it| it.join().unwrap());
        assert_eq!(drawn.collect::<BTreeSet<_>>().len(), 200);
    }
}
