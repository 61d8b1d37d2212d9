//! The extension point for requests of clients that have not authenticated (XEP-0077).

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use rookery_stanza::StanzaError;
use rookery_xml::Element;

use crate::host::Host;
use crate::iq::IqMethod;

/// Answers IQ requests of one namespace on streams that are not authenticated yet.
///
/// Such streams have strict limits and no JID. No other stanza is answered on them.
pub trait BeforeLogin: Send + Sync + 'static {
    /// The namespace of the payloads.
    fn namespace(&self) -> &'static str;

    /// The stream feature that advertises the handler.
    fn announcement(&self) -> Element;

    /// Whether this host accepts such requests. `secure` is true on an encrypted stream.
    fn is_open(&self, host: &Host, secure: bool) -> bool;

    /// Answers one request. `peer` is the client's address, which names its connection.
    fn handle(
        &self,
        method: IqMethod,
        payload: Element,
        host: &Arc<Host>,
        peer: SocketAddr,
    ) -> BoxFuture<'static, Result<Option<Element>, StanzaError>>;
}
