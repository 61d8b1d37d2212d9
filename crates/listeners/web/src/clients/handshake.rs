//! WebSocket handshake (RFC 7395 §3.1). After it, the socket is handed over to the client connection.

use std::convert::Infallible;

use actix_codec::Framed;
use actix_http::body::BodySize;
use actix_http::error::DispatchError;
use actix_http::h1::{Codec, Message};
use actix_http::{Request, Response, ws};
use actix_web::http::{StatusCode, header};
use actix_web::{HttpResponse, web};
use bytes::Bytes;
use futures_util::SinkExt;

use super::connection::{HttpConnection, ReceivedOverHttps};
use super::websocket::WebSocketFraming;
use super::{
    AdmittedHttpClient, HttpError, HttpHandlerContext, HttpTransportKind, UpgradedConnection,
    WEBSOCKET_PATH,
};

/// The name of the WebSocket subprotocol (RFC 7395 §5.1).
const PROTOCOL: &str = "xmpp";

/// Answers a request that lacks the WebSocket upgrade.
pub(super) async fn upgrade_required() -> HttpResponse {
    let text = "this endpoint requires a WebSocket upgrade";
    HttpResponse::build(StatusCode::UPGRADE_REQUIRED)
        .insert_header((header::UPGRADE, "websocket"))
        .content_type("text/plain; charset=utf-8")
        .body(text)
}

/// Handles an HTTP upgrade request.
pub(super) async fn upgrade(
    clients: web::Data<HttpHandlerContext>,
    request: Request,
    framed: Framed<HttpConnection, Codec>,
) -> Result<(), Infallible> {
    let done = match validate_and_admit(&clients, &request).await {
        Ok((response, place)) => open(&clients, framed, response, place).await,
        Err(refused) => refuse(framed, refused).await,
    };
    if let Err(error) = done {
        tracing::debug!(%error, "client disconnected during the WebSocket handshake");
    }
    Ok(())
}

/// Validates the handshake and admits the client. Returns the response and the client's connection slot.
async fn validate_and_admit(
    clients: &HttpHandlerContext,
    request: &Request,
) -> Result<(Response<()>, Box<dyn AdmittedHttpClient>), HttpError> {
    let head = request.head();
    let path = head.uri.path();
    if path.strip_suffix('/').unwrap_or(path) != WEBSOCKET_PATH
        || !clients.offers(HttpTransportKind::Websocket)
    {
        return Err(HttpError(
            StatusCode::NOT_FOUND,
            "there is no WebSocket endpoint at this path",
        ));
    }
    let Ok(mut response) = ws::handshake(head) else {
        let text = "invalid WebSocket handshake (RFC 6455)";
        return Err(HttpError(StatusCode::BAD_REQUEST, text));
    };
    let mut named = head
        .headers()
        .get_all(header::SEC_WEBSOCKET_PROTOCOL)
        .peekable();
    if named.peek().is_some() {
        let mut names = named.filter_map(|names| names.to_str().ok());
        if !names.any(|names| names.split(',').any(|name| name.trim() == PROTOCOL)) {
            return Err(HttpError(
                StatusCode::BAD_REQUEST,
                "the subprotocol must be xmpp",
            ));
        }
        response.insert_header((header::SEC_WEBSOCKET_PROTOCOL, PROTOCOL));
    }
    let is_https = request.conn_data::<ReceivedOverHttps>().is_some();
    let place = clients
        .admit(HttpTransportKind::Websocket, head, is_https)
        .await?;
    response.insert_header((header::CACHE_CONTROL, "no-store"));
    let response = response.message_body(()).map_err(|_| {
        let text = "cannot build the response to the WebSocket handshake";
        HttpError(StatusCode::INTERNAL_SERVER_ERROR, text)
    })?;
    Ok((response, place))
}

async fn open(
    clients: &HttpHandlerContext,
    mut framed: Framed<HttpConnection, Codec>,
    response: Response<()>,
    place: Box<dyn AdmittedHttpClient>,
) -> Result<(), DispatchError> {
    framed
        .send(Message::Item((response, BodySize::None)))
        .await?;
    let parts = framed.into_parts();
    let mut received = parts.read_buf;
    let (socket, tls) = parts.io.into_parts(&mut received)?;
    place.upgrade(UpgradedConnection {
        socket,
        tls,
        subprotocol: Box::new(WebSocketFraming::new(
            clients.limits.get().max_stanza_bytes,
            received,
        )),
    });
    Ok(())
}

async fn refuse(
    mut framed: Framed<HttpConnection, Codec>,
    HttpError(status, text): HttpError,
) -> Result<(), DispatchError> {
    let mut response = Response::build(status);
    response.insert_header((header::CONTENT_TYPE, "text/plain; charset=utf-8"));
    response.force_close();
    let Ok(response) = response.message_body(()) else {
        return Ok(());
    };
    let length = BodySize::Sized(text.len() as u64);
    let text = Bytes::from_static(text.as_bytes());
    for message in [
        Message::Item((response, length)),
        Message::Chunk(Some(text)),
        Message::Chunk(None),
    ] {
        framed.send(message).await?;
    }
    SinkExt::<Message<(Response<()>, BodySize)>>::close(&mut framed).await?;
    Ok(())
}
