//! Serves the pages behind invitation and password-reset links.

use std::net::IpAddr;
use std::time::Duration;

use actix_web::http::{Method, StatusCode, header};
use actix_web::{HttpRequest, HttpResponse, web};
use parking_lot::Mutex;
use rookery_admin::AdminResult;
use rookery_admin::landing::{self, LandingPage, LandingRequest, LinkKind};
use rookery_lifecycle::IpRateLimiter;
use tokio::time::Instant;

use super::{HttpHandlerContext, ReceivedOverHttps, RequestOrigin, plain};
use crate::administration::{AdminApi, read_body, text_pairs};
use crate::shares::Share;

const MAX_FORM_BYTES: usize = 16 << 10;
/// Requests that one address may make within [`WINDOW`].
const MAX_REQUESTS: u32 = 60;
const WINDOW: Duration = Duration::from_secs(60);
const MAX_TRACKED_ADDRESSES: usize = 16_384;

pub(super) struct LandingPages {
    api: AdminApi,
    limiter: Mutex<IpRateLimiter>,
}

impl LandingPages {
    pub(super) fn new(api: AdminApi) -> Self {
        Self {
            api,
            limiter: Mutex::new(IpRateLimiter::new(
                MAX_REQUESTS,
                WINDOW,
                MAX_TRACKED_ADDRESSES,
            )),
        }
    }

    async fn respond(&self, request: LandingRequest) -> Option<LandingPage> {
        let permit = self.api.shares.admit(Share::Links).ok()?;
        let work = |operations| landing::respond(operations, request);
        self.api.run_admitted(permit, work).await.ok()
    }
}

pub(super) fn routes(routes: &mut web::ServiceConfig) {
    for kind in [LinkKind::Invitation, LinkKind::PasswordReset] {
        let handler = move |clients, http, payload| handle_request(kind, clients, http, payload);
        routes.service(
            web::resource(kind.path())
                .get(handler)
                .head(handler)
                .post(handler),
        );
    }
    routes.route("/account/style.css", web::get().to(style));
}

async fn style() -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/css; charset=utf-8")
        .body(landing::STYLE)
}

async fn handle_request(
    kind: LinkKind,
    clients: web::Data<HttpHandlerContext>,
    http: HttpRequest,
    payload: web::Payload,
) -> HttpResponse {
    let has_tls = http.conn_data::<ReceivedOverHttps>().is_some();
    let RequestOrigin { client, is_https } = clients.origin(http.head(), has_tls);
    if !is_https && !client.is_loopback() {
        return plain(StatusCode::FORBIDDEN, super::HTTPS_REQUIRED);
    }
    if !clients.landing.limiter.lock().admit(client, Instant::now()) {
        return plain(
            StatusCode::TOO_MANY_REQUESTS,
            "too many requests from your address; try again in a minute",
        );
    }
    let Ok(request) = read(kind, client, &http, payload).await else {
        return plain(
            StatusCode::BAD_REQUEST,
            "the form is too large or incomplete",
        );
    };
    let page = clients
        .landing
        .respond(request)
        .await
        .unwrap_or_else(landing::unavailable);
    HttpResponse::build(
        StatusCode::from_u16(page.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
    )
    .content_type("text/html; charset=utf-8")
    .insert_header((
        header::CONTENT_SECURITY_POLICY,
        landing::CONTENT_SECURITY_POLICY,
    ))
    .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
    .insert_header((header::REFERRER_POLICY, "no-referrer"))
    .insert_header((header::CACHE_CONTROL, "no-store"))
    .body(page.html)
}

async fn read(
    kind: LinkKind,
    from: IpAddr,
    http: &HttpRequest,
    payload: web::Payload,
) -> AdminResult<LandingRequest> {
    let body = read_body(payload, MAX_FORM_BYTES).await?;
    let form = (http.method() == Method::POST).then(|| text_pairs(&String::from_utf8_lossy(&body)));
    Ok(LandingRequest {
        kind,
        query: text_pairs(http.query_string())?,
        form: form.transpose()?,
        from,
    })
}
