//! Answers ACME http-01 challenges (RFC 8555 §8.3).

use actix_web::http::StatusCode;
use actix_web::{HttpResponse, web};
use rookery_acme::AcmeChallenges;

use super::plain;

pub(super) async fn answer(
    challenges: web::Data<AcmeChallenges>,
    token: web::Path<String>,
) -> HttpResponse {
    match challenges.response(&token) {
        Some(proof) => HttpResponse::Ok()
            .content_type("application/octet-stream")
            .body(proof),
        None => plain(StatusCode::NOT_FOUND, "no such ACME challenge"),
    }
}
