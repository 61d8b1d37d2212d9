//! The subset of SOCKS5 (RFC 1928) that XEP-0065 §5.3.2 needs: no authentication, and CONNECT to a "domain" that is
//! the stream hash.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const VERSION: u8 = 5;
const NO_AUTHENTICATION: u8 = 0;
const NO_METHOD: u8 = 0xff;
const CONNECT: u8 = 1;
const DOMAIN: u8 = 3;

/// SOCKS5 reply codes (RFC 1928 §6).
const SUCCEEDED: u8 = 0;
const NOT_ALLOWED: u8 = 2;

/// Length of a SHA-1 hash in hexadecimal.
const HASH_LENGTH: usize = 40;

/// Reads the handshake and returns the stream hash. The caller replies with [`accepted`] or [`refuse`].
pub(crate) async fn read_request(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<String> {
    let bad = || io::Error::from(io::ErrorKind::InvalidData);
    let [version, methods] = read(socket).await?;
    if version != VERSION {
        return Err(bad());
    }
    let mut offered = vec![0; methods.into()];
    socket.read_exact(&mut offered).await?;
    if !offered.contains(&NO_AUTHENTICATION) {
        socket.write_all(&[VERSION, NO_METHOD]).await?;
        return Err(bad());
    }
    socket.write_all(&[VERSION, NO_AUTHENTICATION]).await?;
    let [version, command, _, kind, length] = read(socket).await?;
    let mut name = vec![0; length.into()];
    socket.read_exact(&mut name).await?;
    let _port: [u8; 2] = read(socket).await?;
    let is_hash = name.len() == HASH_LENGTH && name.iter().all(u8::is_ascii_hexdigit);
    if (version, command, kind) != (VERSION, CONNECT, DOMAIN) || !is_hash {
        refuse(socket, "").await?;
        return Err(bad());
    }
    String::from_utf8(name).map_err(|_| bad())
}

async fn read<const N: usize>(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    socket.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// The success reply, which echoes the stream hash (XEP-0065 §5.3.2).
pub(crate) fn accepted(stream: &str) -> Vec<u8> {
    answer(SUCCEEDED, stream)
}

/// Sends the "not allowed" reply.
pub(crate) async fn refuse(socket: &mut (impl AsyncWrite + Unpin), stream: &str) -> io::Result<()> {
    socket.write_all(&answer(NOT_ALLOWED, stream)).await
}

fn answer(outcome: u8, stream: &str) -> Vec<u8> {
    let length = u8::try_from(stream.len()).unwrap_or_default();
    let mut answer = vec![VERSION, outcome, 0, DOMAIN, length];
    answer.extend_from_slice(stream.as_bytes());
    answer.extend_from_slice(&[0, 0]);
    answer
}
