//! Converts the details of a TLS session into the types of the stream and the authenticator.

use rookery_auth::ChannelBinding;
use rookery_stanza::BareJid;
use rookery_tls::{TlsSession, TlsSessionInfo};

/// Result of a TLS handshake. Computed once, because exporting keying material is expensive.
pub(crate) struct EstablishedTls {
    /// TLS details for the stream negotiation.
    pub(crate) for_stream: rookery_stream::StreamTlsDetails,
    /// TLS details for the authenticator.
    pub(crate) for_login: rookery_auth::TlsAuthDetails,
}

// === impl EstablishedTls ===

impl EstablishedTls {
    /// Collects the details of a session whose handshake is complete.
    pub(crate) fn from_session(tls: &TlsSession, info: TlsSessionInfo) -> Self {
        let for_login = rookery_auth::TlsAuthDetails {
            exporter: tls.export_channel_binding(),
            server_end_point: info.server_end_point,
            identities: accounts(&info.peer_addresses),
        };
        let bindings = for_login.protection().channel_bindings;
        Self {
            for_stream: rookery_stream::StreamTlsDetails {
                channel_bindings: bindings.iter().map(|one| one.name()).collect(),
                server_name: info.sni,
                client_addresses: info.peer_addresses,
            },
            for_login,
        }
    }
}

/// Extracts the TLS details that determine the SASL offer: channel binding types and certificate identities.
pub(crate) fn for_offer(
    tls: &rookery_stream::StreamTlsDetails,
) -> rookery_auth::TlsAuthCapabilities {
    rookery_auth::TlsAuthCapabilities {
        channel_bindings: tls
            .channel_bindings
            .iter()
            .filter_map(|name| ChannelBinding::named(name))
            .collect(),
        identities: accounts(&tls.client_addresses),
    }
}

fn accounts(addresses: &[String]) -> Vec<BareJid> {
    let parsed = addresses.iter().map(|address| BareJid::parse(address));
    parsed.filter_map(Result::ok).collect()
}
