//! Converts between the gateway's SIP messages and those of the SIP library.

use rsipstack::sip::headers::make_header;
use rsipstack::sip::{
    Header, Headers, Host, HostWithPort, Method, Request, Response, StatusCode, Uri, Version,
};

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

/// Formats a received URI as text. Works around `rsipstack`, which does not decode percent escapes
/// in the user name but would escape them again when printing.
fn from_uri(mut uri: Uri) -> String {
    if let Some(auth) = uri.auth.take() {
        let address = format!("{}@{}", auth.user, uri.host_with_port.host);
        uri.host_with_port.host = Host::Domain(address.into());
    }
    uri.to_string()
}

/// Builds a URI that `rsipstack` prints exactly as `text`, by putting all of `text` in the host
/// field. `None` if `text` could break the SIP request line.
fn to_uri(text: String) -> Option<Uri> {
    let is_one_word = text.contains(':') && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_one_word.then(|| Uri {
        scheme: None,
        host_with_port: HostWithPort {
            host: Host::Domain(text.into()),
            port: None,
        },
        ..Uri::default()
    })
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
        uri: from_uri(request.uri.clone()),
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
            if rookery_cpim::HeaderValue::parse(header.value())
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
