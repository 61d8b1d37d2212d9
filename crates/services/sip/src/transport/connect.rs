//! Chooses among the addresses of a SIP proxy.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rsipstack::sip::headers::make_header;
use rsipstack::sip::{Method, Request, Version};
use tokio::time::{sleep, timeout};

use super::convert::verbatim_uri;
use crate::message::random_id;

/// Delay between the attempts on a proxy's addresses (Happy Eyeballs, RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Maximum number of a proxy's addresses that are tried.
const MAX_ATTEMPTS: u32 = 16;

/// Runs overlapping attempts, each with its own time limit. Returns the first success, or the last error.
pub(super) async fn first_success<T>(
    attempts: Vec<impl Future<Output = io::Result<T>>>,
    limit: Duration,
) -> io::Result<T> {
    let mut running = FuturesUnordered::new();
    for (index, attempt) in (0..MAX_ATTEMPTS).zip(attempts) {
        running.push(async move {
            sleep(ATTEMPT_DELAY * index).await;
            timeout(limit, attempt).await?
        });
    }
    let mut outcome = Err(io::Error::other(
        "it cannot reach any address that the gateway listens on",
    ));
    while outcome.is_err()
        && let Some(next) = running.next().await
    {
        outcome = next;
    }
    outcome
}

/// Builds an OPTIONS request over UDP that the proxy answers itself (RFC 3261 §16.3).
pub(super) fn probe_request(local: SocketAddr, proxy: SocketAddr) -> Request {
    let id = random_id();
    let headers = [
        (
            "Via",
            format!("SIP/2.0/UDP {local};rport;branch=z9hG4bK{id}"),
        ),
        ("From", format!("<sip:{local}>;tag={id}")),
        ("To", format!("<sip:{proxy}>")),
        ("Call-ID", id),
        ("CSeq", "1 OPTIONS".to_owned()),
        ("Max-Forwards", "0".to_owned()),
        ("Content-Length", "0".to_owned()),
    ];
    Request {
        method: Method::Options,
        uri: verbatim_uri(format!("sip:{proxy}")),
        version: Version::V2,
        headers: Vec::from(headers.map(|(name, value)| make_header(name, value))).into(),
        body: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_and_refusing_addresses_do_not_hide_the_others() {
        let attempt = |milliseconds: Option<u64>| async move {
            let milliseconds = milliseconds.ok_or(io::ErrorKind::ConnectionRefused)?;
            sleep(Duration::from_millis(milliseconds)).await;
            Ok(milliseconds)
        };
        for (delays, expected) in [
            ([Some(60_000), None, Some(4900)], Some(4900)),
            ([Some(100), Some(1), None], Some(100)),
            ([Some(4000), Some(1), None], Some(1)),
            ([Some(60_000), None, None], None),
        ] {
            let outcome =
                first_success(Vec::from(delays.map(attempt)), Duration::from_secs(5)).await;
            assert_eq!(outcome.ok(), expected);
        }
    }
}
