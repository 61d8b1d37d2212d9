//! Converts between the gateway's SIP messages and those of the SIP library.

use std::net::SocketAddr;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rookery_cpim::{HeaderValue, split_list};
use rsipstack::sip::headers::make_header;
use rsipstack::sip::{
    Header, Headers, Host, HostWithPort, Method, Request, Response, StatusCode, Uri, Version,
};
use rsipstack::transaction::key::{TransactionKey, TransactionRole};

use crate::message::{SipHeader, SipHeaders, SipMethod, SipRequest, SipResponse};

fn from_headers(headers: &Headers) -> Vec<SipHeader> {
    let convert = |header: &Header| SipHeader {
        name: header.name().to_owned(),
        value: header.value().to_owned(),
    };
    headers.iter().map(convert).collect()
}

fn to_headers(headers: Vec<SipHeader>) -> Vec<Header> {
    headers
        .into_iter()
        .map(|it| make_header(&it.name, it.value))
        .collect()
}

/// Builds a URI that `rsipstack` prints exactly as `text`, by putting all of `text` in the host field.
pub(super) fn verbatim_uri(text: String) -> Uri {
    Uri {
        scheme: None,
        host_with_port: HostWithPort {
            host: Host::Domain(text.into()),
            port: None,
        },
        ..Uri::default()
    }
}

/// Converts the URI of a request to send. `None` if `text` could break the SIP request line.
fn to_uri(text: String) -> Option<Uri> {
    let is_one_word = text.contains(':') && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_one_word.then(|| verbatim_uri(text))
}

/// Rewrites the headers that identify a transaction in their plainest form, because `rsipstack` cannot parse many valid
/// ones. `Via` names `peer`, so the library sends its responses there, and resolves no name.
fn key_headers(headers: &Headers, peer: SocketAddr) -> Vec<Header> {
    let parameter = |value: &str, name| {
        let found = HeaderValue::parse(value).parameter(name);
        found
            .map(|it| format!(";{name}={}", utf8_percent_encode(it, NON_ALPHANUMERIC)))
            .unwrap_or_default()
    };
    let rewrite = |header: &Header| match header {
        Header::Via(_) => {
            let branch = parameter(split_list(header.value()).next()?, "branch");
            let peer = HostWithPort::from(peer);
            Some(make_header("Via", format!("SIP/2.0/UDP {peer}{branch}")))
        }
        Header::From(_) => {
            let tag = parameter(header.value(), "tag");
            Some(make_header("From", format!("<sip:invalid>{tag}")))
        }
        Header::CallId(_) | Header::CSeq(_) => Some(header.clone()),
        _ => None,
    };
    headers.iter().filter_map(rewrite).collect()
}

/// Reduces a request to what the library needs to run its transaction.
pub(super) fn key_request(request: &Request, peer: SocketAddr) -> Request {
    Request {
        method: request.method,
        uri: Uri::default(),
        version: Version::V2,
        headers: key_headers(&request.headers, peer).into(),
        body: Vec::new(),
    }
}

/// The id of a request's transaction; `None` if a part of it is missing.
pub(super) fn transaction_key(
    request: &Request,
    peer: SocketAddr,
    role: TransactionRole,
) -> Option<TransactionKey> {
    TransactionKey::from_request(&key_request(request, peer), role).ok()
}

/// Prepares a received response for the library, which finds its transaction by the first header of each name.
pub(super) fn with_key_headers(mut response: Response, peer: SocketAddr) -> Response {
    let mut headers = key_headers(&response.headers, peer);
    headers.extend(response.headers);
    response.headers = headers.into();
    response
}

/// Adds a request's source address to its first `Via` (RFC 3261 §18.2.1, RFC 3581 §4). `None` if it has none.
pub(super) fn record_source(request: &mut Request, source: SocketAddr) -> Option<()> {
    let header = request
        .headers
        .iter_mut()
        .find(|it| matches!(it, Header::Via(_)))?;
    let hops: Vec<_> = split_list(header.value()).collect();
    let (first, others) = hops.split_first()?;
    let first = HeaderValue::parse(first);
    let mut needs_received = !first.value.ends_with(&format!(" {source}"));
    let mut parts = vec![first.value.to_owned()];
    for parameter in first.parameters() {
        let name = parameter.split('=').next()?.trim();
        if name.eq_ignore_ascii_case("rport") {
            needs_received = true;
            parts.push(format!("rport={}", source.port()));
        } else if !name.eq_ignore_ascii_case("received") {
            parts.push(parameter.to_owned());
        }
    }
    parts.extend(needs_received.then(|| format!("received={}", source.ip())));
    let mut value = parts.join(";");
    value.extend(others.iter().flat_map(|hop| [", ", hop]));
    *header = make_header("Via", value);
    Some(())
}

/// Converts a received request; `None` if the gateway does not handle its method.
pub(super) fn from_request(request: &Request) -> Option<SipRequest> {
    let method = match request.method {
        Method::Message => SipMethod::Message,
        Method::Subscribe => SipMethod::Subscribe,
        Method::Notify => SipMethod::Notify,
        _ => return None,
    };
    Some(SipRequest {
        method: method.into(),
        uri: request.uri.to_string(),
        headers: from_headers(&request.headers),
        body: request.body.clone(),
        branch_suffix: String::new(),
    })
}

/// Converts a request to send; `None` if its URI is invalid.
pub(super) fn to_request(request: SipRequest, via: String) -> Option<Request> {
    let method = match request.method() {
        SipMethod::Message => Method::Message,
        SipMethod::Subscribe => Method::Subscribe,
        SipMethod::Notify => Method::Notify,
    };
    let length = request.body.len();
    let request = request
        .with("Max-Forwards", 70)
        .with("Content-Length", length);
    let mut headers = Headers::from(to_headers(request.headers));
    headers.push_front(make_header("Via", via));
    Some(Request {
        method,
        uri: to_uri(request.uri)?,
        version: Version::V2,
        headers,
        body: request.body,
    })
}

pub(super) fn from_response(response: &Response) -> SipResponse {
    let reason = response
        .wire_reason
        .as_deref()
        .unwrap_or(response.status_code.text());
    SipResponse {
        status: response.status_code.code().into(),
        reason: reason.to_owned(),
        headers: from_headers(&response.headers),
    }
}

/// Builds the response to `request` (RFC 3261 §8.2.6). `tag` is added to a `To` header that has none.
pub(super) fn to_response(request: &Request, response: SipResponse, tag: &str) -> Response {
    let code = u16::try_from(response.status).unwrap_or(500);
    let starts_dialog = response.is_success() && request.method == Method::Subscribe;
    let has_to = response.text("To").is_some();
    let copied = request.headers.iter().filter_map(|header| match header {
        Header::To(_) if has_to => None,
        Header::To(_)
            if HeaderValue::parse(header.value())
                .parameter("tag")
                .is_none() =>
        {
            Some(make_header("To", format!("{};tag={tag}", header.value())))
        }
        Header::Via(_) | Header::From(_) | Header::To(_) | Header::CallId(_) | Header::CSeq(_) => {
            Some(header.clone())
        }
        // Copy `Record-Route` into the response to a NOTIFY too, because a NOTIFY can also start a
        // dialog (RFC 6665 §4.4.1).
        Header::RecordRoute(_) if starts_dialog || request.method == Method::Notify => {
            Some(header.clone())
        }
        _ => None,
    });
    let mut headers = Headers::from(copied.collect::<Vec<_>>());
    let SipResponse {
        reason,
        headers: own,
        ..
    } = response.with("Content-Length", 0);
    headers.extend(to_headers(own));
    Response {
        status_code: if reason.is_empty() {
            code.into()
        } else {
            StatusCode::Other(code, reason)
        },
        wire_reason: None,
        version: Version::V2,
        headers,
        body: Vec::new(),
    }
}
