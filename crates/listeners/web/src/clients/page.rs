//! Serves the bundled web client, an unmodified converse.js.

use std::collections::HashMap;
use std::io;
use std::sync::LazyLock;

use actix_web::http::{StatusCode, header};
use actix_web::{HttpResponse, web};

use super::{HttpHandlerContext, plain};

/// The gzip-compressed files of converse.js. `crates/listeners/web/page/update` builds this archive from its package.
const CONVERSE: &[u8] = include_bytes!("../../page/converse.tar");

const INDEX: &str = include_str!("../../page/index.html");
const START: &str = include_str!("../../page/page.js");
const ELEMENTS: &str = include_str!("../../page/elements.js");

/// Maximum number of upload origins in the Content-Security-Policy, so that the header fits the buffers of proxies.
const MAX_UPLOAD_ORIGINS: usize = 16;

/// The parts of the bundled web client's page that depend on the configuration.
#[derive(Debug)]
pub(super) struct WebClientPage {
    /// The Content-Security-Policy: the page reaches only this server and its upload URLs.
    policy: String,
    script: String,
}

/// The contents of each file in the converse.js archive, by path.
static FILES: LazyLock<HashMap<String, &'static [u8]>> = LazyLock::new(|| {
    index(CONVERSE).unwrap_or_else(|error| {
        tracing::error!(%error, "cannot read the bundled converse.js archive; the built-in chat page will not load");
        HashMap::new()
    })
});

impl WebClientPage {
    pub(super) fn new(host: &str, upload_urls: &[String]) -> Self {
        let mut origins = Vec::new();
        for origin in upload_urls.iter().filter_map(|url| origin(url)) {
            if origins.len() < MAX_UPLOAD_ORIGINS && !origins.contains(&origin) {
                origins.push(origin);
            }
        }
        let sources = [vec!["'self' data: blob:".to_owned()], origins.clone()].concat();
        let sources = sources.join(" ");
        let settings = serde_json::json!({ "host": host, "uploadOrigins": origins });
        Self {
            policy: format!(
                "default-src 'self'; connect-src {sources}; img-src {sources}; media-src {sources}; font-src 'self' data:; \
                 script-src 'self' 'wasm-unsafe-eval'; style-src 'self' 'unsafe-inline'; worker-src 'self' blob:; \
                 object-src 'none'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
            ),
            script: START.replace("__SETTINGS__", &settings.to_string()),
        }
    }
}

/// The origin of a URL as browsers write it; `None` if a Content-Security-Policy cannot contain it.
fn origin(url: &str) -> Option<String> {
    let origin = reqwest::Url::parse(url).ok()?.origin();
    let origin = origin.is_tuple().then(|| origin.ascii_serialization())?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-.:/".contains(&byte);
    origin.bytes().all(is_allowed).then_some(origin)
}

fn index(archive: &'static [u8]) -> io::Result<HashMap<String, &'static [u8]>> {
    let mut files = HashMap::new();
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        let start = usize::try_from(entry.raw_file_position()).map_err(io::Error::other)?;
        let size = usize::try_from(entry.size()).map_err(io::Error::other)?;
        let bytes = archive.get(start..start + size).unwrap_or_default();
        files.insert(entry.path()?.to_string_lossy().into_owned(), bytes);
    }
    Ok(files)
}

pub(super) async fn index_html(clients: web::Data<HttpHandlerContext>) -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/html; charset=utf-8")
        .insert_header((
            header::CONTENT_SECURITY_POLICY,
            clients.page.policy.as_str(),
        ))
        .insert_header((header::X_DNS_PREFETCH_CONTROL, "off"))
        .insert_header((header::REFERRER_POLICY, "no-referrer"))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .body(INDEX)
}

pub(super) async fn page_js(clients: web::Data<HttpHandlerContext>) -> HttpResponse {
    script(clients.page.script.clone())
}

pub(super) async fn elements_js() -> HttpResponse {
    script(ELEMENTS.to_owned())
}

fn script(script: String) -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/javascript; charset=utf-8")
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .body(script)
}

pub(super) async fn client(path: web::Path<String>) -> HttpResponse {
    let Some(bytes) = FILES.get(path.as_str()) else {
        return plain(StatusCode::NOT_FOUND, "there is no such file");
    };
    let ending = path.rsplit('.').next().unwrap_or_default();
    let content_type = match ending {
        "css" => "text/css; charset=utf-8",
        "ico" => "image/x-icon",
        "js" => "text/javascript; charset=utf-8",
        "json" => "application/json",
        "mp3" => "audio/mpeg",
        "ogg" => "audio/ogg",
        "png" => "image/png",
        "svg" => "image/svg+xml",
        "ttf" => "font/ttf",
        "wasm" => "application/wasm",
        "woff" => "font/woff",
        "woff2" => "font/woff2",
        _ => "application/octet-stream",
    };
    HttpResponse::Ok()
        .content_type(content_type)
        .insert_header((header::CONTENT_ENCODING, "gzip"))
        .insert_header((header::CACHE_CONTROL, "max-age=86400"))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .body(*bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_security_policy_allows_only_this_server_and_its_upload_origins() {
        let urls = [
            "https://files.example/chat",
            "https://files.example:443",
            "https://müller.example:5443",
            "https://*.example",
            "not a URL; img-src *",
        ];
        let policy = WebClientPage::new("a.example", &urls.map(str::to_owned)).policy;
        let sources =
            "'self' data: blob: https://files.example https://xn--mller-kva.example:5443;";
        for directive in ["connect-src", "img-src", "media-src"] {
            assert!(
                policy.contains(&format!("{directive} {sources}")),
                "{policy}"
            );
        }
        assert!(!policy.contains('*'), "{policy}");
    }

    #[test]
    fn every_asset_that_the_page_references_is_bundled() {
        for named in INDEX
            .split('"')
            .filter_map(|part| part.strip_prefix("converse/"))
        {
            assert!(FILES.contains_key(named), "{named}");
        }
        assert!(FILES.len() > 100);
    }
}
