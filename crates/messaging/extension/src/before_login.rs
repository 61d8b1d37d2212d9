//! The extension point for requests of clients that have not authenticated (XEP-0077).

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use rookery_stanza::StanzaError;
use rookery_xml::Element;

use crate::host::VirtualHost;
use crate::iq::IqMethod;

/// Answers IQ requests of one namespace on streams that are not authenticated yet.
///
/// Unauthenticated streams have strict limits and no JID. The server answers only stanzas that have such a handler.
pub trait PreLoginIqHandler: Send + Sync + 'static {
    /// The namespace of the IQ payloads that this handler answers.
    fn namespace(&self) -> &'static str;

    /// The stream feature that advertises the handler.
    fn stream_feature(&self) -> Element;

    /// Whether the handler is enabled for this host and stream. `secure` is true on an encrypted stream.
    fn is_enabled(&self, host: &VirtualHost, secure: bool) -> bool;

    /// Answers one request. `peer` is the client's socket address, which identifies its connection.
    fn handle(
        &self,
        method: IqMethod,
        payload: Element,
        host: &Arc<VirtualHost>,
        peer: SocketAddr,
    ) -> BoxFuture<'static, Result<Option<Element>, StanzaError>>;
}
