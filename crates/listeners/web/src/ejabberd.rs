//! Serves ejabberd's HTTP API at `/api`.
//!
//! A browser can send its requests from any site. So there is no cookie, no CORS header, and no challenge that would
//! make the browser remember a password. A query may hold a password, and is never logged.

use std::sync::Arc;

use actix_web::http::{Method, header};
use actix_web::{HttpRequest, HttpResponse, web};
use data_encoding::BASE64;
use futures_util::{StreamExt as _, stream};
use rookery_admin::{AdminCaller, AdminError, ErrorCode, MAX_BODY_BYTES};
use rookery_ejabberd_api::{Arguments, Chunk, CommandError, CommandResult, Endpoint, Remainder};

use crate::administration::{
    AdminApi, AdminDenialReason, credentials, json_response, log_refusal, read_body,
};
use crate::shares::RequestPermit;

/// A request that counts against its caller's share until its last chunk is read.
#[derive(Clone)]
struct AdmittedRequest {
    api: web::Data<AdminApi>,
    http: HttpRequest,
    permit: Arc<RequestPermit>,
}

/// Registers the route of the API.
pub(crate) fn routes(config: &mut web::ServiceConfig) {
    config.service(web::resource(["/api", "/api/{path:.*}"]).to(handle_request));
}

async fn handle_request(
    api: web::Data<AdminApi>,
    http: HttpRequest,
    payload: web::Payload,
) -> HttpResponse {
    respond(api, http, payload).await.unwrap_or_else(|error| {
        let mut response = json_response(error.status(), &error.body());
        if error.cause() == Some(ErrorCode::Busy) {
            let seconds = header::HeaderValue::from_static("1");
            response.headers_mut().insert(header::RETRY_AFTER, seconds);
        }
        response
    })
}

async fn respond(
    api: web::Data<AdminApi>,
    http: HttpRequest,
    payload: web::Payload,
) -> CommandResult<HttpResponse> {
    let ejabberd = api.ejabberd.as_ref().ok_or_else(CommandError::disabled)?;
    let endpoint = ejabberd.endpoint(http.match_info().query("path"))?;
    let caller =
        authenticate(&api, &http).inspect_err(|_| api.log_denial(&http, Some(endpoint.name())))?;
    let read = async {
        let permit = Arc::new(api.admit(&http, &caller)?);
        CommandResult::Ok((permit, read_arguments(&endpoint, &http, payload).await?))
    };
    let (permit, arguments) = read.await.inspect_err(|error| {
        log_refusal(
            &caller,
            endpoint.name(),
            error.cause().unwrap_or(ErrorCode::InvalidField),
        );
    })?;
    let run = |operations| async move { Ok(endpoint.run(operations, caller, arguments).await) };
    let Chunk { json, rest } = api.run_admitted(Arc::clone(&permit), run).await??;
    let mut response = HttpResponse::Ok();
    response
        .content_type("application/json")
        .insert_header((header::CACHE_CONTROL, "no-store"));
    if rest.is_none() {
        return Ok(response.body(json));
    }
    let request = AdmittedRequest { api, http, permit };
    let rest = stream::try_unfold(rest, move |rest| request.clone().next_chunk(rest));
    Ok(response.streaming(stream::iter([Ok(json.into())]).chain(rest)))
}

impl AdmittedRequest {
    /// Reads the next page of a list. An error aborts the response, so a client cannot take a part for the whole.
    async fn next_chunk(
        self,
        rest: Option<Remainder>,
    ) -> CommandResult<Option<(web::Bytes, Option<Remainder>)>> {
        let Some(rest) = rest else { return Ok(None) };
        // The token may have been revoked meanwhile.
        authenticate(&self.api, &self.http)?;
        let read = |_| async { Ok(rest.read().await) };
        let Chunk { json, rest } = self.api.run_admitted(self.permit, read).await??;
        Ok(Some((json.into(), rest)))
    }
}

/// Accepts a bearer token, or a token as the password of any user (RFC 7617).
fn authenticate(api: &AdminApi, http: &HttpRequest) -> CommandResult<AdminCaller> {
    let basic =
        credentials(http, "basic").map(|it| BASE64.decode(it.as_bytes()).unwrap_or_default());
    let password = basic.as_deref().map(|pair| {
        let pair = str::from_utf8(pair).ok().and_then(|it| it.split_once(':'));
        pair.map_or("", |(_, password)| password)
    });
    let caller = api.authenticate(http, password.or_else(|| credentials(http, "bearer")));
    caller.map_err(|denial| match denial.reason {
        AdminDenialReason::NoToken => AdminError::Forbidden {
            reason: denial.text.to_owned(),
        }
        .into(),
        _ => CommandError::unauthenticated(denial.text),
    })
}

async fn read_arguments(
    endpoint: &Endpoint,
    http: &HttpRequest,
    payload: web::Payload,
) -> CommandResult<Arguments> {
    match *http.method() {
        Method::GET => endpoint.parse_query(http.query_string()),
        Method::POST => endpoint.parse_body(&read_body(payload, MAX_BODY_BYTES).await?),
        _ => Err(CommandError::wrong_method()),
    }
}
