//! XEP-0363, the part over HTTP: files are put where their slots are, and got from there by whoever knows the address.
//!
//! Anybody may have put anything there. So a browser shows nothing but pictures, sound, films and plain text, guesses nothing, and runs
//! nothing of it.

use std::rc::Rc;
use std::time::Duration;

use actix_web::http::header::{self, HeaderValue};
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder, web};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use rookery_files::{Claims, Files, Found, Part, PutError};
use serde::Deserialize;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::activity::Activity;
use super::{Clients, plain};

/// How long the next piece of a file may take.
const PIECE: Duration = Duration::from_secs(30);

/// What browsers may show, by the endings of names: none of it can do anything.
const SHOWN: &[(&str, &str)] = &[
    ("aac", "audio/aac"),
    ("apng", "image/apng"),
    ("avif", "image/avif"),
    ("bmp", "image/bmp"),
    ("flac", "audio/flac"),
    ("gif", "image/gif"),
    ("heic", "image/heic"),
    ("jpeg", "image/jpeg"),
    ("jpg", "image/jpeg"),
    ("jxl", "image/jxl"),
    ("m4a", "audio/mp4"),
    ("mkv", "video/x-matroska"),
    ("mov", "video/quicktime"),
    ("mp3", "audio/mpeg"),
    ("mp4", "video/mp4"),
    ("oga", "audio/ogg"),
    ("ogg", "audio/ogg"),
    ("ogv", "video/ogg"),
    ("opus", "audio/ogg"),
    ("png", "image/png"),
    ("txt", "text/plain; charset=utf-8"),
    ("wav", "audio/wav"),
    ("weba", "audio/webm"),
    ("webm", "video/webm"),
    ("webp", "image/webp"),
];

/// The query of an address that a file is put at.
#[derive(Deserialize)]
pub(super) struct Query {
    size: u64,
    until: u64,
    #[serde(default, rename = "type")]
    content_type: String,
    signature: String,
}

/// Where a file is: what the server made of it, and its name.
type Address = web::Path<(String, String)>;

/// The uploads in progress.
///
/// Each runs in a task of its own, because actix drops a handler when its connection is reset, and an upload has to remove the
/// parts that it has written.
#[derive(Clone, Debug, Default)]
pub(super) struct UploadTasks {
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl UploadTasks {
    /// Aborts all uploads and waits for their cleanup.
    pub(super) async fn abort(&self, within: Duration) {
        self.stopping.cancel();
        self.tasks.close();
        if timeout(within, self.tasks.wait()).await.is_err() {
            let uploads = self.tasks.len();
            tracing::warn!(uploads, "aborted uploads may have left parts in the bucket");
        }
    }
}

/// Takes a file ("Upload").
pub(super) async fn put(
    clients: web::Data<Clients>,
    files: web::Data<Files>,
    address: Address,
    query: Result<web::Query<Query>, actix_web::Error>,
    request: HttpRequest,
    payload: web::Payload,
) -> HttpResponse {
    let Ok(web::Query(query)) = query else {
        return shared(plain(
            StatusCode::FORBIDDEN,
            "the address is not one of a slot",
        ));
    };
    let said = |name: header::HeaderName| {
        let value = request.headers().get(name)?;
        value.to_str().ok()
    };
    let length = said(header::CONTENT_LENGTH).and_then(|length| length.parse::<u64>().ok());
    if length != Some(query.size) {
        let text = "the file has to have the length that was announced, and to say so";
        return shared(plain(StatusCode::BAD_REQUEST, text));
    }
    let content_type = said(header::CONTENT_TYPE).unwrap_or_default();
    if !query.content_type.is_empty()
        && !content_type.is_empty()
        && !is_same_type(content_type, &query.content_type)
    {
        let text = "the file has another type than was announced";
        return shared(plain(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    let Query {
        size,
        until,
        content_type,
        signature,
    } = query;
    let claims = Claims {
        size,
        until,
        content_type,
        signature,
    };
    let UploadTasks { tasks, stopping } = &clients.uploads;
    let body =
        in_time(payload, Activity::of(&request)).take_until(stopping.clone().cancelled_owned());
    let upload = async move { files.receive(&address.0, &claims, Box::pin(body)).await };
    let received = tasks.spawn_local(upload).await;
    let (status, text) = match received.unwrap_or(Err(PutError::Unavailable)) {
        Err(PutError::Length) if stopping.is_cancelled() => status(&PutError::Unavailable),
        Err(error) => status(&error),
        Ok(()) => (StatusCode::CREATED, "it is there"),
    };
    shared(plain(status, text))
}

/// The response to a failed upload.
fn status(error: &PutError) -> (StatusCode, &'static str) {
    match error {
        PutError::NotAllowed => (StatusCode::FORBIDDEN, "the slot is over, or none"),
        PutError::Exists => (StatusCode::CONFLICT, "there is a file already"),
        PutError::Length | PutError::OutOfRange { .. } => {
            (StatusCode::BAD_REQUEST, "the file broke off")
        }
        PutError::Quota => (
            StatusCode::INSUFFICIENT_STORAGE,
            "you have no room for this file",
        ),
        PutError::Busy => (StatusCode::TOO_MANY_REQUESTS, "too many uploads at once"),
        PutError::Store(_) | PutError::Unavailable => {
            (StatusCode::SERVICE_UNAVAILABLE, "it cannot be kept now")
        }
    }
}

/// The pieces of a body, until one does not come in time. The stream is first polled once the slot is verified.
fn in_time(payload: web::Payload, activity: Rc<Activity>) -> impl Stream<Item = Result<Bytes, ()>> {
    futures_util::stream::unfold(Some(payload), move |payload| {
        activity.authenticate();
        async {
            let mut payload = payload?;
            match timeout(PIECE, payload.next()).await {
                Ok(Some(Ok(piece))) => Some((Ok(piece), Some(payload))),
                Ok(None) => None,
                Ok(Some(Err(_))) | Err(_) => Some((Err(()), None)),
            }
        }
    })
}

/// Whether two content types are the same but for their parameters.
fn is_same_type(one: &str, other: &str) -> bool {
    let essence = |text: &str| {
        text.split(';')
            .next()
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase()
    };
    essence(one) == essence(other)
}

/// Gives a file, or a part of it.
pub(super) async fn get(
    files: web::Data<Files>,
    address: Address,
    request: HttpRequest,
) -> HttpResponse {
    let range = request.headers().get(header::RANGE);
    let part = range.and_then(|range| part(range.to_str().ok()?));
    let wanted = part.unwrap_or(Part::Whole);
    let found = match files.find(&address.0, wanted).await {
        Ok(Some(found)) => found,
        Ok(None) => {
            return shared(plain(
                StatusCode::NOT_FOUND,
                "there is no such file (any more)",
            ));
        }
        Err(PutError::OutOfRange { size }) => return out_of_range(size),
        Err(error) => {
            tracing::error!(%error, "a file cannot be read");
            return shared(plain(
                StatusCode::SERVICE_UNAVAILABLE,
                "it cannot be read now",
            ));
        }
    };
    Activity::of(&request).authenticate();
    let Found {
        size, range, bytes, ..
    } = found;
    let mut response = HttpResponse::Ok();
    if part.is_some() {
        response.status(StatusCode::PARTIAL_CONTENT);
        let last = range.end.saturating_sub(1);
        let range = format!("bytes {}-{last}/{size}", range.start);
        response.insert_header((header::CONTENT_RANGE, range));
    }
    describe(&mut response, &address.1);
    response
        .insert_header((
            header::LAST_MODIFIED,
            header::HttpDate::from(found.modified),
        ))
        .no_chunking(range.end - range.start);
    if request.method() == Method::HEAD {
        // An empty body would say that the file is empty.
        return response.streaming(futures_util::stream::empty::<Result<Bytes, PutError>>());
    }
    response.streaming(bytes)
}

/// RFC 9110 §14.1.2: a part that is not there.
fn out_of_range(size: u64) -> HttpResponse {
    let mut response = HttpResponse::RangeNotSatisfiable();
    response.insert_header((header::CONTENT_RANGE, format!("bytes */{size}")));
    shared(response.finish())
}

/// What browsers are told of a file, so that none does harm.
fn describe(response: &mut HttpResponseBuilder, name: &str) {
    let ending = name
        .rsplit_once('.')
        .map(|(_, ending)| ending.to_ascii_lowercase());
    let shown = SHOWN
        .iter()
        .find(|(known, _)| ending.as_deref() == Some(*known));
    let (way, content_type) = match shown {
        Some((_, content_type)) => ("inline", *content_type),
        None => ("attachment", "application/octet-stream"),
    };
    let name = percent_decode_str(name).decode_utf8_lossy();
    // RFC 6266 §4.3: nothing that somebody has written stands for anything but itself.
    let name = utf8_percent_encode(&name, NON_ALPHANUMERIC);
    response
        .content_type(content_type)
        .insert_header((
            header::CONTENT_DISPOSITION,
            format!("{way}; filename*=UTF-8''{name}"),
        ))
        .insert_header((header::ACCEPT_RANGES, "bytes"))
        .insert_header((
            header::CACHE_CONTROL,
            "private, max-age=31536000, immutable",
        ))
        .insert_header((
            header::CONTENT_SECURITY_POLICY,
            "default-src 'none'; frame-ancestors 'none'; sandbox",
        ))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .insert_header(("Cross-Origin-Resource-Policy", "cross-origin"))
        .insert_header((header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"))
        .insert_header((
            header::ACCESS_CONTROL_EXPOSE_HEADERS,
            "Content-Length, Content-Range",
        ));
}

/// The one part that `Range` asks for. Several, or what cannot be read, get the whole file (RFC 9110 §14.2).
fn part(range: &str) -> Option<Part> {
    let (first, last) = range.strip_prefix("bytes=")?.trim().split_once('-')?;
    match (first.trim(), last.trim()) {
        ("", count) => Some(Part::Last(count.parse().ok()?)),
        (first, "") => Some(Part::From(first.parse().ok()?)),
        (first, last) => {
            let (first, last) = (first.parse().ok()?, last.parse().ok()?);
            (first <= last).then_some(Part::Between(first, last))
        }
    }
}

/// What a browser asks before it sends a file to another origin.
pub(super) async fn preflight() -> HttpResponse {
    let mut response = HttpResponse::NoContent();
    response
        .insert_header((
            header::ACCESS_CONTROL_ALLOW_METHODS,
            "OPTIONS, HEAD, GET, PUT",
        ))
        .insert_header((
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            "Authorization, Content-Type, Range",
        ))
        .insert_header((header::ACCESS_CONTROL_MAX_AGE, "86400"));
    shared(response.finish())
}

/// Scripts of any origin may read the answer.
fn shared(mut response: HttpResponse) -> HttpResponse {
    let headers = response.headers_mut();
    headers.insert(
        header::ACCESS_CONTROL_ALLOW_ORIGIN,
        HeaderValue::from_static("*"),
    );
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_part_is_read_and_everything_else_is_the_whole_rfc9110_s14() {
        assert_eq!(part("bytes=0-9"), Some(Part::Between(0, 9)));
        assert_eq!(part("bytes=10-"), Some(Part::From(10)));
        assert_eq!(part("bytes=-5"), Some(Part::Last(5)));
        for text in [
            "bytes=9-0",
            "bytes=0-1,3-4",
            "bytes=-",
            "lines=1-2",
            "bytes=a-b",
            "",
        ] {
            assert_eq!(part(text), None, "{text}");
        }
    }

    #[test]
    fn what_could_do_something_in_a_browser_is_saved_and_not_shown() {
        let described = |name| {
            let mut response = HttpResponse::Ok();
            describe(&mut response, name);
            let response = response.finish();
            let header = |name| {
                response
                    .headers()
                    .get(name)
                    .unwrap()
                    .to_str()
                    .unwrap()
                    .to_owned()
            };
            (
                header(header::CONTENT_TYPE),
                header(header::CONTENT_DISPOSITION),
            )
        };
        assert_eq!(
            described("cat.PNG"),
            (
                "image/png".to_owned(),
                "inline; filename*=UTF-8''cat%2EPNG".to_owned()
            )
        );
        for name in ["a.html", "a.svg", "a.xml", "a.js", "a", "a.png.html"] {
            assert!(described(name).1.starts_with("attachment;"), "{name}");
            assert_eq!(described(name).0, "application/octet-stream", "{name}");
        }
        let hostile = described("a\"; filename=\"b.html\r\nX: y.png").1;
        assert!(
            hostile
                .bytes()
                .all(|byte| byte.is_ascii_graphic() || byte == b' '),
            "{hostile}"
        );
        assert_eq!(hostile.matches(';').count(), 1, "{hostile}");
    }
}
