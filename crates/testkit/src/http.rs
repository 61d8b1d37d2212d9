//! A raw HTTP client for single requests.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawHttpResponse {
    /// The status code, such as 200.
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    /// The body, without chunked encoding.
    pub body: Vec<u8>,
}

impl RawHttpResponse {
    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        let found = headers.find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.trim())
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Sends these bytes, and reads until the server closes the connection.
///
/// # Errors
/// The connection breaks, or the response is not HTTP.
pub async fn exchange(address: SocketAddr, request: &[u8]) -> io::Result<RawHttpResponse> {
    let mut socket = TcpStream::connect(address).await?;
    socket.write_all(request).await?;
    let mut answer = Vec::new();
    socket.read_to_end(&mut answer).await?;
    read(&answer)
}

/// Sends a request with this method, path and extra headers. Each header must end with CRLF.
///
/// # Errors
/// The connection breaks, or the response is not HTTP.
pub async fn request(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &[u8],
) -> io::Result<RawHttpResponse> {
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n"
    );
    exchange(address, &[head.as_bytes(), body].concat()).await
}

fn read(answer: &[u8]) -> io::Result<RawHttpResponse> {
    let none = || io::Error::other("not an HTTP response");
    let end = answer.windows(4).position(|it| it == b"\r\n\r\n");
    let end = end.ok_or_else(none)?;
    let (head, body) = answer.split_at(end);
    let head = String::from_utf8_lossy(head).into_owned();
    let status = head.split(' ').nth(1).and_then(|it| it.parse().ok());
    let answer = RawHttpResponse {
        status: status.ok_or_else(none)?,
        head,
        body: body.get(4..).unwrap_or_default().to_vec(),
    };
    let is_chunked = answer.header("transfer-encoding") == Some("chunked");
    Ok(if is_chunked {
        let body = decode_chunked(&answer.body).ok_or_else(none)?;
        RawHttpResponse { body, ..answer }
    } else {
        answer
    })
}

/// Decodes a chunked body.
fn decode_chunked(mut chunks: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let line = chunks.windows(2).position(|it| it == b"\r\n")?;
        let size =
            usize::from_str_radix(std::str::from_utf8(chunks.get(..line)?).ok()?, 16).ok()?;
        if size == 0 {
            return Some(body);
        }
        let start = line + 2;
        body.extend_from_slice(chunks.get(start..start + size)?);
        chunks = chunks.get(start + size + 2..)?;
    }
}
