//! Serves the console of `rookery_admin` on the operations listener.

use actix_web::http::{Method, StatusCode, header};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder, web};
use rookery_admin::console::{
    self, CONTENT_SECURITY_POLICY, COOKIE, ConsoleRequest, ConsoleResponse, PATH,
};
use rookery_admin::{AdminError, AdminOperations, AdminResult};

use crate::administration::{self, AdminApi};

/// Maximum size of a form. It is read before the login is checked.
const MAX_FORM_BYTES: usize = 1 << 20;

/// Registers the routes of the console.
pub(crate) fn routes(config: &mut web::ServiceConfig) {
    config.service(web::redirect("/console", PATH)).route(
        &format!("{PATH}{{path:.*}}"),
        web::route().to(handle_request),
    );
}

async fn handle_request(
    api: web::Data<AdminApi>,
    http: HttpRequest,
    payload: web::Payload,
) -> HttpResponse {
    let response = respond(&api, &http, payload).await;
    match response.unwrap_or_else(|error| console::error_page(&error)) {
        ConsoleResponse::Content {
            status,
            content_type,
            body,
        } => {
            let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            protected(status).content_type(content_type).body(body)
        }
        ConsoleResponse::Redirect(location) => protected(StatusCode::SEE_OTHER)
            .insert_header((header::LOCATION, location))
            .finish(),
        ConsoleResponse::SetCookie { value, location } => {
            let removal = if value.is_empty() { "; Max-Age=0" } else { "" };
            // The listener has no TLS of its own, but a proxy may have.
            let is_secure = header_text(&http, "origin").is_some_and(|it| it.starts_with("https:"));
            let secure = if is_secure { "; Secure" } else { "" };
            let cookie = format!(
                "{COOKIE}={value}; Path={PATH}; HttpOnly; SameSite=Strict{secure}{removal}"
            );
            let mut response = protected(StatusCode::SEE_OTHER);
            response.insert_header((header::SET_COOKIE, cookie));
            response
                .insert_header((header::LOCATION, location))
                .finish()
        }
    }
}

async fn respond(
    api: &AdminApi,
    http: &HttpRequest,
    payload: web::Payload,
) -> AdminResult<ConsoleResponse> {
    let (path, is_post) = (
        http.match_info().query("path"),
        http.method() == Method::POST,
    );
    if let Some(file) = console::file(path) {
        return Ok(file);
    }
    // This also covers the login form, which has no CSRF value yet.
    if is_post && header_text(http, "sec-fetch-site").is_some_and(|it| it != "same-origin") {
        let reason = "the form is from another site".to_owned();
        return Err(AdminError::Forbidden { reason });
    }
    let pairs = if is_post {
        administration::text_pairs(&String::from_utf8_lossy(
            &administration::read_body(payload, MAX_FORM_BYTES).await?,
        ))?
    } else {
        administration::text_pairs(http.query_string())?
    };
    let cookies = header_text(http, "cookie").unwrap_or_default().split(';');
    let cookie = cookies
        .filter_map(|it| it.trim().split_once('='))
        .find(|(name, _)| *name == COOKIE);
    let request = ConsoleRequest {
        path: path.to_owned(),
        is_post,
        pairs,
        cookie: cookie.map(|(_, value)| value.to_owned()),
        from: api.client_address(http),
    };
    let tokens = api.tokens.clone();
    let caller = api
        .operations()
        .and_then(|it| console::caller(it, &tokens, &request));
    let work = |operations: AdminOperations| async move {
        Ok(console::respond(&operations, &tokens, request).await)
    };
    let response = match &caller {
        Some(caller) => api.run_as(caller, work).await?,
        None => api.run(work).await?,
    };
    if matches!(response, ConsoleResponse::Content { status: 401, .. }) {
        api.count_unknown_token();
    }
    Ok(response)
}

fn header_text<'a>(http: &'a HttpRequest, name: &str) -> Option<&'a str> {
    http.headers().get(name)?.to_str().ok()
}

fn protected(status: StatusCode) -> HttpResponseBuilder {
    let mut response = HttpResponse::build(status);
    response
        .insert_header((header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .insert_header((header::REFERRER_POLICY, "same-origin"))
        .insert_header((header::CACHE_CONTROL, "no-store"));
    response
}
