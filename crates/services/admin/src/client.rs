//! Blocking HTTP/1.1 client for the local administration socket, used by the command line.
//! It implements only as much HTTP as the server uses.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use crate::error::AdminError;
use crate::operation::{JsonFields, OperationSpec, PATH_PREFIX};

/// Timeout of one request. It must cover the slowest request, an import of many accounts.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// A connection to the administration socket of a running server.
#[derive(Debug)]
pub struct AdminClient {
    path: PathBuf,
    stream: BufReader<UnixStream>,
}

/// Why a request could not be sent or got no response.
#[derive(Debug, thiserror::Error)]
pub enum AdminClientError {
    /// The socket belongs to another user.
    #[error(
        "the administration socket {} denies access to this user; run the command as the user that runs the server",
        .0.display()
    )]
    PermissionDenied(PathBuf),
    /// The server has not answered in time.
    #[error(
        "the server does not answer on its administration socket {}; check the server's log, and restart the server if it hangs",
        .0.display()
    )]
    Timeout(PathBuf),
    /// The server closed the connection: it is stopping, or has too many clients.
    #[error(
        "the server closed the connection to its administration socket {} without an answer; try again later",
        .0.display()
    )]
    Closed(PathBuf),
    /// The connection failed.
    #[error("the administration socket {} failed: {source}", path.display())]
    Io {
        /// The path of the socket.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// This version of the client cannot parse the server's response.
    #[error("cannot parse the server's response ({0}); use the same version of rookery")]
    InvalidResponse(#[from] serde_json::Error),
}

// === impl AdminClient ===

impl AdminClient {
    /// Connects to the socket at `path`; `None` if no server listens there.
    pub fn connect(path: &Path) -> Result<Option<Self>, AdminClientError> {
        let failed = |error| AdminClientError::from_io(path, error);
        let stream = match UnixStream::connect(path) {
            Ok(stream) => stream,
            Err(error) => {
                return match error.kind() {
                    // An invalid socket path also means that no server listens there.
                    io::ErrorKind::NotFound
                    | io::ErrorKind::NotADirectory
                    | io::ErrorKind::ConnectionRefused
                    | io::ErrorKind::InvalidInput => Ok(None),
                    _ => Err(failed(error)),
                };
            }
        };
        stream
            .set_read_timeout(Some(REQUEST_TIMEOUT))
            .map_err(failed)?;
        stream
            .set_write_timeout(Some(REQUEST_TIMEOUT))
            .map_err(failed)?;
        Ok(Some(Self {
            path: path.to_owned(),
            stream: BufReader::new(stream),
        }))
    }

    /// Sends a request, and waits for the operation's answer or error.
    pub fn request(
        &mut self,
        spec: &OperationSpec,
        fields: JsonFields,
    ) -> Result<Result<JsonFields, AdminError>, AdminClientError> {
        let message = encode_request(spec, fields)?;
        let exchanged = self.stream.get_mut().write_all(&message);
        let answer = exchanged.and_then(|()| read_response_body(&mut self.stream));
        let answer = answer.map_err(|error| AdminClientError::from_io(&self.path, error))?;
        let answer: JsonFields = serde_json::from_slice(&answer)?;
        if answer.get("answer").is_some_and(|kind| kind == spec.answer) {
            return Ok(Ok(answer));
        }
        Ok(Err(serde_json::from_value(Value::Object(answer))?))
    }
}

/// Encodes a request as HTTP.
fn encode_request(spec: &OperationSpec, mut fields: JsonFields) -> serde_json::Result<Vec<u8>> {
    fields.retain(|_, value| !value.is_null());
    let name = spec.name;
    if !spec.is_mutating {
        let query = serde_urlencoded::to_string(&fields).map_err(serde::ser::Error::custom)?;
        let head = format!("GET {PATH_PREFIX}{name}?{query} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        return Ok(head.into_bytes());
    }
    let body = serde_json::to_vec(&fields)?;
    let length = body.len();
    let head = format!(
        "POST {PATH_PREFIX}{name} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n"
    );
    Ok([head.into_bytes(), body].concat())
}

/// Reads a response body. The HTTP status code is ignored, because the body also says whether the request succeeded.
fn read_response_body(stream: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut length = 0;
    let mut line = String::new();
    loop {
        line.clear();
        if stream.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let Some((name, value)) = line.trim_end().split_once(':') else {
            if line.trim_end().is_empty() {
                break;
            }
            continue;
        };
        if name.eq_ignore_ascii_case("content-length") {
            length = value.trim().parse().map_err(io::Error::other)?;
        }
    }
    let mut body = Vec::new();
    stream.take(length).read_to_end(&mut body)?;
    Ok(body)
}

// === impl AdminClientError ===

impl AdminClientError {
    fn from_io(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::PermissionDenied => Self::PermissionDenied(path),
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Self::Timeout(path),
            io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => Self::Closed(path),
            _ => Self::Io { path, source },
        }
    }
}
