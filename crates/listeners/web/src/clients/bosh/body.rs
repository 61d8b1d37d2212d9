//! Reads the body of a BOSH request, with a size limit that is lower for clients that have not logged in.

use std::time::Duration;

use actix_web::http::header;
use actix_web::{HttpRequest, web};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use rookery_xml::{Element, StreamNamespaces, XmlLimits};
use tokio::time::timeout;

use super::super::HttpHandlerContext;
use super::super::admission::HttpLimitCounterGuard;
use super::super::metrics::HttpRejectionReason;
use super::super::translation::root_element;
use super::other_node;

/// Timeout for receiving the body of a BOSH request.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A complete request body.
pub(super) struct BoshRequestBody {
    /// The `<body/>` element.
    pub(super) bytes: Bytes,
    /// Guards that count a large body (over `stream.max_bytes_before_auth`) against the limits on
    /// concurrent large bodies: one per IP address, one in total.
    _permits: Option<[HttpLimitCounterGuard; 2]>,
}

/// Why the body of a BOSH request could not be read.
pub(super) enum BoshBodyError {
    /// The body is too large, arrived too slowly, or is incomplete.
    Invalid,
    /// The limit on concurrent large BOSH requests is reached, in total or for this IP address.
    Overloaded,
}

pub(super) async fn read(
    clients: &HttpHandlerContext,
    request: &HttpRequest,
    payload: web::Payload,
) -> Result<BoshRequestBody, BoshBodyError> {
    let body = timeout(READ_TIMEOUT, collect(clients, request, payload)).await;
    body.unwrap_or_else(|_| {
        clients
            .admission
            .count_rejection(HttpRejectionReason::Timeout);
        Err(BoshBodyError::Invalid)
    })
}

async fn collect(
    clients: &HttpHandlerContext,
    request: &HttpRequest,
    mut payload: web::Payload,
) -> Result<BoshRequestBody, BoshBodyError> {
    let too_large = || {
        clients
            .admission
            .count_rejection(HttpRejectionReason::BodyTooLarge);
        BoshBodyError::Invalid
    };
    let max_bytes = clients.bosh.max_request_bytes();
    let max_before_auth = clients.limits.get().max_bytes_before_auth;
    let announced = request.headers().get(header::CONTENT_LENGTH);
    let announced = announced.and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
    if announced.is_some_and(|length| length > max_bytes as u64) {
        return Err(too_large());
    }
    let (mut bytes, mut permits) = (BytesMut::new(), None);
    while let Some(chunk) = payload.next().await {
        bytes.extend_from_slice(&chunk.map_err(|_| BoshBodyError::Invalid)?);
        if bytes.len() > max_bytes {
            return Err(too_large());
        }
        if bytes.len() > max_before_auth && permits.is_none() {
            // Only a logged-in BOSH session may send a large body. A session on another cluster
            // node is assumed to be logged in, because this node cannot check. The limits on
            // concurrent large bodies still apply.
            let is_allowed = session_id(&bytes).is_some_and(|sid| {
                other_node(clients, &sid).is_some() || clients.bosh.is_authenticated(&sid)
            });
            if !is_allowed {
                return Err(too_large());
            }
            let client = clients.origin(request.head(), false).client;
            let acquired = clients.admission.large_body(client);
            permits = Some(acquired.ok_or(BoshBodyError::Overloaded)?);
        }
    }
    let bytes = bytes.freeze();
    Ok(BoshRequestBody {
        bytes: bytes.slice_ref(root_element(&bytes)),
        _permits: permits,
    })
}

/// The `sid` in the start tag of a request that may be incomplete.
pub(super) fn session_id(request: &[u8]) -> Option<String> {
    let request = root_element(request);
    let mut quote = None;
    let end = request.iter().position(|byte| {
        match (quote, *byte) {
            (None, b'"' | b'\'') => quote = Some(*byte),
            (Some(open), byte) if byte == open => quote = None,
            _ => {}
        }
        quote.is_none() && *byte == b'>'
    })?;
    let tag = request.get(..end)?;
    let empty = [tag.strip_suffix(b"/").unwrap_or(tag), b"/>"].concat();
    let element = Element::parse(&empty, &StreamNamespaces::default(), &XmlLimits::default());
    Some(element.ok()?.attribute("sid")?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_session_id_is_read_from_the_start_tag_only() {
        for (request, sid) in [
            ("<body sid='a'/>", Some("a")),
            (
                "<?xml version='1.0'?>\n<body to='>' sid=\"a\"><mess",
                Some("a"),
            ),
            ("<body><message sid='a'/>", None),
            ("<body sid='a", None),
        ] {
            assert_eq!(session_id(request.as_bytes()).as_deref(), sid, "{request}");
        }
    }
}
