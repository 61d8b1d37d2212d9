//! HTTP side of file upload (XEP-0363): PUT to a slot, and GET for anyone who knows the URL.
//!
//! Uploads are untrusted. Response headers let a browser display only images, audio, video and plain text, and
//! forbid content sniffing and scripts.

use std::rc::Rc;
use std::time::Duration;

use actix_web::http::header::{self, HeaderValue};
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder, web};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use rookery_files::{ByteRange, FileTransferError, OpenedFile, SignedUploadParams, UploadManager};
use serde::Deserialize;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::activity::HttpConnectionActivity;
use super::{HttpHandlerContext, plain};

/// Timeout for the next chunk of an upload.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

/// File extensions that browsers may display inline, with their content types. None can contain active content.
const INLINE_TYPES: &[(&str, &str)] = &[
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

/// The query parameters of an upload URL.
#[derive(Deserialize)]
pub(super) struct UploadSlotQuery {
    size: u64,
    until: u64,
    #[serde(default, rename = "type")]
    content_type: String,
    signature: String,
    #[serde(default)]
    grant: String,
}

/// Path parameters of a file URL: the server-generated id and the file name.
type UploadPathParams = web::Path<(String, String)>;

/// The uploads in progress.
///
/// Each runs in its own task, because actix drops a handler when its connection is reset, and an upload has to remove
/// the parts that it has written.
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
            tracing::warn!(
                uploads,
                "uploads interrupted by the shutdown were not cleaned up in time; incomplete files may remain in the upload storage"
            );
        }
    }
}

/// Receives the PUT request of an upload (XEP-0363, "Upload").
pub(super) async fn put(
    clients: web::Data<HttpHandlerContext>,
    files: web::Data<UploadManager>,
    address: UploadPathParams,
    query: Result<web::Query<UploadSlotQuery>, actix_web::Error>,
    request: HttpRequest,
    payload: web::Payload,
) -> HttpResponse {
    let Ok(web::Query(query)) = query else {
        return with_cors(plain(
            StatusCode::FORBIDDEN,
            "the URL is not an upload slot",
        ));
    };
    let header_value = |name: header::HeaderName| {
        let value = request.headers().get(name)?;
        value.to_str().ok()
    };
    let length = header_value(header::CONTENT_LENGTH).and_then(|length| length.parse::<u64>().ok());
    if length != Some(query.size) {
        let text = "Content-Length must equal the size requested for the slot";
        return with_cors(plain(StatusCode::BAD_REQUEST, text));
    }
    let content_type = header_value(header::CONTENT_TYPE).unwrap_or_default();
    if !query.content_type.is_empty()
        && !content_type.is_empty()
        && !is_same_type(content_type, &query.content_type)
    {
        let text = "Content-Type differs from the type requested for the slot";
        return with_cors(plain(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    let UploadSlotQuery {
        size,
        until,
        content_type,
        signature,
        grant,
    } = query;
    let claims = SignedUploadParams {
        size,
        until,
        content_type,
        signature,
        grant,
    };
    let UploadTasks { tasks, stopping } = &clients.uploads;
    let body = chunks_with_timeout(payload, HttpConnectionActivity::of(&request))
        .take_until(stopping.clone().cancelled_owned());
    let upload = async move { files.receive(&address.0, &claims, Box::pin(body)).await };
    let received = tasks.spawn_local(upload).await;
    let (status, text) = match received.unwrap_or(Err(FileTransferError::Unavailable)) {
        Err(FileTransferError::Length) if stopping.is_cancelled() => {
            status(&FileTransferError::Unavailable)
        }
        Err(error) => status(&error),
        Ok(()) => (StatusCode::CREATED, "file stored"),
    };
    with_cors(plain(status, text))
}

/// The response to a failed upload.
fn status(error: &FileTransferError) -> (StatusCode, &'static str) {
    match error {
        FileTransferError::NotAllowed => (StatusCode::FORBIDDEN, "the slot is expired or invalid"),
        FileTransferError::Exists => (StatusCode::CONFLICT, "the file already exists"),
        FileTransferError::Length | FileTransferError::OutOfRange { .. } => {
            (StatusCode::BAD_REQUEST, "the upload is incomplete")
        }
        FileTransferError::Quota => (
            StatusCode::INSUFFICIENT_STORAGE,
            "the file exceeds your upload quota",
        ),
        FileTransferError::Busy => (StatusCode::TOO_MANY_REQUESTS, "too many uploads at once"),
        FileTransferError::Store(_) | FileTransferError::Unavailable => {
            (StatusCode::SERVICE_UNAVAILABLE, "file storage unavailable")
        }
    }
}

/// Streams an upload's body, with a timeout for each chunk.
///
/// The first read marks the connection as authenticated. That is safe because the body is read only
/// after the upload URL has been verified.
fn chunks_with_timeout(
    payload: web::Payload,
    activity: Rc<HttpConnectionActivity>,
) -> impl Stream<Item = Result<Bytes, ()>> {
    futures_util::stream::unfold(Some(payload), move |payload| {
        activity.mark_authenticated();
        async {
            let mut payload = payload?;
            match timeout(CHUNK_TIMEOUT, payload.next()).await {
                Ok(Some(Ok(piece))) => Some((Ok(piece), Some(payload))),
                Ok(None) => None,
                Ok(Some(Err(_))) | Err(_) => Some((Err(()), None)),
            }
        }
    })
}

/// Whether two content types are equal, ignoring parameters such as `charset`.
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

/// Serves a file or a byte range of it.
pub(super) async fn get(
    files: web::Data<UploadManager>,
    address: UploadPathParams,
    request: HttpRequest,
) -> HttpResponse {
    let (token, name) = &*address;
    if files.is_token(token) {
        download(&files, token, name, &request).await
    } else {
        old_url(files, request).await
    }
}

/// Serves an imported file under the URL that another server gave it. Gets all requests that match no route.
pub(super) async fn old_url(files: web::Data<UploadManager>, request: HttpRequest) -> HttpResponse {
    let (method, path) = (request.method(), request.path());
    if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(method) {
        return HttpResponse::NotFound().finish();
    }
    match files.resolve_old_url(path).await {
        Ok(Some(_)) if method == Method::OPTIONS => preflight().await,
        Ok(Some(token)) => {
            let name = path.rsplit('/').next().unwrap_or_default();
            download(
                &files,
                &token,
                &percent_decode_str(name).decode_utf8_lossy(),
                &request,
            )
            .await
        }
        Ok(None) => with_cors(HttpResponse::NotFound().finish()),
        Err(error) => {
            tracing::debug!(%error, "cannot search the store for an imported file");
            let (status, text) = status(&FileTransferError::Unavailable);
            with_cors(plain(status, text))
        }
    }
}

async fn download(
    files: &UploadManager,
    token: &str,
    name: &str,
    request: &HttpRequest,
) -> HttpResponse {
    let range = request.headers().get(header::RANGE);
    let part = range.and_then(|range| parse_range(range.to_str().ok()?));
    let wanted = part.unwrap_or(ByteRange::Whole);
    let found = match files.find(token, wanted).await {
        Ok(Some(found)) => found,
        Ok(None) => {
            return with_cors(plain(
                StatusCode::NOT_FOUND,
                "there is no such file (any more)",
            ));
        }
        Err(FileTransferError::OutOfRange { size }) => return out_of_range(size),
        Err(error) => {
            tracing::error!(%error, "cannot read an uploaded file; the download fails with HTTP status 503");
            return with_cors(plain(
                StatusCode::SERVICE_UNAVAILABLE,
                "file storage unavailable",
            ));
        }
    };
    HttpConnectionActivity::of(request).mark_authenticated();
    let OpenedFile {
        size, range, bytes, ..
    } = found;
    let mut response = HttpResponse::Ok();
    if part.is_some() {
        response.status(StatusCode::PARTIAL_CONTENT);
        let last = range.end.saturating_sub(1);
        let range = format!("bytes {}-{last}/{size}", range.start);
        response.insert_header((header::CONTENT_RANGE, range));
    }
    set_download_headers(&mut response, name);
    response
        .insert_header((
            header::LAST_MODIFIED,
            header::HttpDate::from(found.modified),
        ))
        .no_chunking(range.end - range.start);
    if request.method() == Method::HEAD {
        // Answer HEAD with an empty stream: with an empty body, actix would send `Content-Length: 0`.
        return response.streaming(futures_util::stream::empty::<
            Result<Bytes, FileTransferError>,
        >());
    }
    response.streaming(bytes)
}

/// Builds the response to an unsatisfiable range (RFC 9110 §14.1.2).
fn out_of_range(size: u64) -> HttpResponse {
    let mut response = HttpResponse::RangeNotSatisfiable();
    response.insert_header((header::CONTENT_RANGE, format!("bytes */{size}")));
    with_cors(response.finish())
}

/// Sets the content type, disposition and security headers of a download.
fn set_download_headers(response: &mut HttpResponseBuilder, name: &str) {
    let ending = name
        .rsplit_once('.')
        .map(|(_, ending)| ending.to_ascii_lowercase());
    let shown = INLINE_TYPES
        .iter()
        .find(|(known, _)| ending.as_deref() == Some(*known));
    let (disposition, content_type) = match shown {
        Some((_, content_type)) => ("inline", *content_type),
        None => ("attachment", "application/octet-stream"),
    };
    let name = percent_decode_str(name).decode_utf8_lossy();
    // RFC 6266 §4.3: percent-encode the user-supplied name, so that no character has a special meaning.
    let name = utf8_percent_encode(&name, NON_ALPHANUMERIC);
    response
        .content_type(content_type)
        .insert_header((
            header::CONTENT_DISPOSITION,
            format!("{disposition}; filename*=UTF-8''{name}"),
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

/// Parses a single byte range. Multiple or invalid ranges yield `None`, which serves the whole file (RFC 9110 §14.2).
fn parse_range(range: &str) -> Option<ByteRange> {
    let (first, last) = range.strip_prefix("bytes=")?.trim().split_once('-')?;
    match (first.trim(), last.trim()) {
        ("", count) => Some(ByteRange::Last(count.parse().ok()?)),
        (first, "") => Some(ByteRange::From(first.parse().ok()?)),
        (first, last) => {
            let (first, last) = (first.parse().ok()?, last.parse().ok()?);
            (first <= last).then_some(ByteRange::Between(first, last))
        }
    }
}

/// Answers a CORS preflight request.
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
    with_cors(response.finish())
}

/// Adds the CORS header that lets any origin read the response.
fn with_cors(mut response: HttpResponse) -> HttpResponse {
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
    fn single_byte_range_is_parsed_and_other_ranges_are_ignored_rfc9110_s14() {
        assert_eq!(parse_range("bytes=0-9"), Some(ByteRange::Between(0, 9)));
        assert_eq!(parse_range("bytes=10-"), Some(ByteRange::From(10)));
        assert_eq!(parse_range("bytes=-5"), Some(ByteRange::Last(5)));
        for text in [
            "bytes=9-0",
            "bytes=0-1,3-4",
            "bytes=-",
            "lines=1-2",
            "bytes=a-b",
            "",
        ] {
            assert_eq!(parse_range(text), None, "{text}");
        }
    }

    #[test]
    fn active_content_is_served_as_an_attachment() {
        let described = |name| {
            let mut response = HttpResponse::Ok();
            set_download_headers(&mut response, name);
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
