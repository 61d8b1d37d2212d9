//! Discovering Alternative XMPP Connection Methods (XEP-0156): the host-meta documents that web clients fetch first.

use actix_web::http::header;
use actix_web::{HttpRequest, HttpResponse, web};
use rookery_xml::Element;
use serde_json::json;

use super::{BOSH_PATH, HttpHandlerContext, HttpTransportKind, WEBSOCKET_PATH};

/// The namespace of the XML host-meta document (RFC 6415 §3.1).
const XRD: &str = "http://docs.oasis-open.org/ns/xri/xrd-1.0";

/// Returns the link relation and URL of each enabled connection method.
fn links(clients: &HttpHandlerContext, request: &HttpRequest) -> Vec<(&'static str, String)> {
    let base = clients.base_url(request);
    let mut links = Vec::new();
    if clients.offers(HttpTransportKind::Websocket) {
        let base = base.replacen("http", "ws", 1);
        links.push((
            "urn:xmpp:alt-connections:websocket",
            format!("{base}{WEBSOCKET_PATH}"),
        ));
    }
    if clients.offers(HttpTransportKind::Bosh) {
        links.push((
            "urn:xmpp:alt-connections:xbosh",
            format!("{base}{BOSH_PATH}"),
        ));
    }
    links
}

pub(super) async fn xml(
    clients: web::Data<HttpHandlerContext>,
    request: HttpRequest,
) -> HttpResponse {
    let links = links(&clients, &request).into_iter();
    let document = links.fold(Element::new("XRD", XRD), |document, (relation, address)| {
        let link = Element::new("Link", XRD).with_attribute("rel", relation);
        document.with_child(link.with_attribute("href", address))
    });
    let mut text = b"<?xml version='1.0' encoding='utf-8'?>\n".to_vec();
    document.write("", &mut text);
    answer("application/xrd+xml; charset=utf-8", text)
}

pub(super) async fn json(
    clients: web::Data<HttpHandlerContext>,
    request: HttpRequest,
) -> HttpResponse {
    let links = links(&clients, &request).into_iter();
    let links = links.map(|(relation, address)| json!({ "rel": relation, "href": address }));
    let document = json!({ "links": links.collect::<Vec<_>>() });
    answer(
        "application/json; charset=utf-8",
        document.to_string().into_bytes(),
    )
}

/// Builds a host-meta response that clients of any origin may read (XEP-0156, "Implementation Notes").
fn answer(content_type: &'static str, text: Vec<u8>) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(content_type)
        .insert_header((header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"))
        .body(text)
}
