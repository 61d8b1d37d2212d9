//! Forwarded HTTP Extension (RFC 7239): finds the client address and scheme of a proxied request.
//!
//! Each proxy appends one entry to the header. A client can forge every entry that no trusted proxy has appended.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use actix_web::dev::RequestHead;
use rookery_lifecycle::AddressRange;

/// Client address and scheme of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestOrigin {
    pub(crate) client: IpAddr,
    /// Whether the client used HTTPS, according to trusted proxies.
    pub(super) is_https: bool,
}

/// One proxy's entry in the forwarding headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ProxyHop {
    /// The address that the proxy received the request from, if it is given.
    client: Option<IpAddr>,
    is_https: bool,
}

/// The forwarding headers of a request, each with all its values joined in order.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ForwardingHeaders<'a> {
    /// The value of the `Forwarded` header.
    pub(super) forwarded: &'a str,
    /// The value of the `X-Forwarded-For` header.
    pub(super) forwarded_for: &'a str,
    /// The value of the `X-Forwarded-Proto` header.
    pub(super) forwarded_proto: &'a str,
}

// === impl RequestOrigin ===

impl RequestOrigin {
    /// Determines the origin of a request from its peer and its headers.
    pub(crate) fn of_request(head: &RequestHead, is_https: bool, trusted: &[AddressRange]) -> Self {
        let all = |name: &str| {
            let values = head.headers().get_all(name);
            let values: Vec<&str> = values.filter_map(|value| value.to_str().ok()).collect();
            values.join(",")
        };
        let forwarded = all("forwarded");
        let (forwarded_for, forwarded_proto) = (all("x-forwarded-for"), all("x-forwarded-proto"));
        let headers = ForwardingHeaders {
            forwarded: &forwarded,
            forwarded_for: &forwarded_for,
            forwarded_proto: &forwarded_proto,
        };
        let peer = head.peer_addr.map(|address| address.ip());
        let peer = peer.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        Self::of(peer, is_https, headers, trusted)
    }

    /// Determines the origin of a request from `peer`, following trusted proxies.
    pub(super) fn of(
        peer: IpAddr,
        is_https: bool,
        headers: ForwardingHeaders<'_>,
        trusted: &[AddressRange],
    ) -> Self {
        let is_trusted = |address: IpAddr| trusted.iter().any(|range| range.contains(address));
        let mut origin = Self {
            client: peer.to_canonical(),
            is_https,
        };
        let Some(mut hops) = headers.hops() else {
            return origin;
        };
        while is_trusted(origin.client)
            && let Some(hop) = hops.pop()
        {
            origin.is_https = hop.is_https;
            match hop.client {
                Some(client) => origin.client = client.to_canonical(),
                None => break,
            }
        }
        origin
    }
}

// === impl ForwardingHeaders ===

impl ForwardingHeaders<'_> {
    /// Returns the proxy hops, ending with the one nearest to this server.
    ///
    /// Returns `None` if `Forwarded` and `X-Forwarded-*` disagree about that last hop. Most proxies
    /// write only one of these headers, so the other may have been forged by the client.
    fn hops(self) -> Option<Vec<ProxyHop>> {
        let older = self.x_forwarded_hops();
        if self.forwarded.trim().is_empty() {
            return Some(older);
        }
        let hops: Vec<ProxyHop> = split(self.forwarded, ',').map(ProxyHop::read).collect();
        (older.is_empty() || older.last() == hops.last()).then_some(hops)
    }

    /// Parses the hops from the `X-Forwarded-*` headers.
    fn x_forwarded_hops(self) -> Vec<ProxyHop> {
        let protocols: Vec<&str> = self.forwarded_proto.split(',').map(str::trim).collect();
        let clients: Vec<&str> = self.forwarded_for.split(',').map(str::trim).collect();
        let count = clients.len();
        let hop = |(at, client): (usize, &str)| {
            // Pair `X-Forwarded-Proto` entries with `X-Forwarded-For` entries from the end. Many
            // proxies write only one protocol, which then applies to all hops.
            let from_end = count - at;
            let protocol = protocols.len().checked_sub(from_end);
            let protocol = protocol
                .and_then(|at| protocols.get(at))
                .or(protocols.first());
            ProxyHop {
                client: parse_node(client),
                is_https: protocol.is_some_and(|it| it.eq_ignore_ascii_case("https")),
            }
        };
        let is_said = |hop: &ProxyHop| hop.client.is_some() || hop.is_https;
        clients
            .into_iter()
            .enumerate()
            .map(hop)
            .filter(is_said)
            .collect()
    }
}

// === impl ProxyHop ===

impl ProxyHop {
    /// Parses one element of a `Forwarded` header, such as `for=192.0.2.43;proto=https` (RFC 7239 §4).
    fn read(element: &str) -> Self {
        let mut hop = Self::default();
        for pair in split(element, ';') {
            let Some((name, value)) = pair.split_once('=') else {
                continue;
            };
            let value = unquoted(value.trim());
            match name.trim().to_ascii_lowercase().as_str() {
                "for" => hop.client = parse_node(&value),
                "proto" => hop.is_https = value.eq_ignore_ascii_case("https"),
                _ => {}
            }
        }
        hop
    }
}

/// Parses the IP address in a `for=` or `X-Forwarded-For` value, with or without a port (RFC 7239
/// §6). Returns `None` for `unknown` and for obfuscated identifiers.
fn parse_node(text: &str) -> Option<IpAddr> {
    if let Some(rest) = text.strip_prefix('[') {
        return rest.split(']').next()?.parse().ok();
    }
    let with_port = || Some(text.parse::<SocketAddr>().ok()?.ip());
    text.parse().ok().or_else(with_port)
}

/// Splits a list, ignoring separators inside quotes.
fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_between = move |c: char| {
        let was_escaped = std::mem::take(&mut is_escaped);
        match c {
            _ if was_escaped => false,
            '\\' if is_quoted => {
                is_escaped = true;
                false
            }
            '"' => {
                is_quoted = !is_quoted;
                false
            }
            c => c == separator && !is_quoted,
        }
    };
    text.split(is_between)
}

fn unquoted(value: &str) -> String {
    let inner = value.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let Some(inner) = inner else {
        return value.to_owned();
    };
    let mut is_escaped = false;
    let kept = inner.chars().filter(|c| {
        is_escaped = *c == '\\' && !is_escaped;
        !is_escaped
    });
    kept.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn origin(peer: &str, headers: ForwardingHeaders<'_>) -> (String, bool) {
        let trusted = ["10.0.0.0/8", "2001:db8::/32"].map(|range| range.parse().unwrap());
        let origin = RequestOrigin::of(ip(peer), false, headers, &trusted);
        (origin.client.to_string(), origin.is_https)
    }

    fn forwarded(text: &str) -> ForwardingHeaders<'_> {
        ForwardingHeaders {
            forwarded: text,
            ..ForwardingHeaders::default()
        }
    }

    #[test]
    fn forwarded_header_is_honoured_only_from_trusted_proxies_rfc7239_s8_1() {
        let header = forwarded("for=192.0.2.43;proto=https");
        assert_eq!(
            origin("198.51.100.7", header),
            ("198.51.100.7".to_owned(), false)
        );
        assert_eq!(origin("10.0.0.1", header), ("192.0.2.43".to_owned(), true));
    }

    #[test]
    fn forwarded_entries_forged_by_the_client_are_ignored_rfc7239_s8_1() {
        let header =
            forwarded("for=127.0.0.1, for=192.0.2.43;proto=http, for=10.1.1.1;proto=https");
        assert_eq!(origin("10.0.0.1", header), ("192.0.2.43".to_owned(), false));
    }

    #[test]
    fn addresses_are_read_with_quotes_and_ports_rfc7239_s6() {
        let read = |text| origin("10.0.0.1", forwarded(text)).0;
        assert_eq!(read("For=\"[2001:DB9::17]:4711\""), "2001:db9::17");
        assert_eq!(read("for=\"192.0.2.43:47011\";by=\"a,b;c\""), "192.0.2.43");
        assert_eq!(read("for=unknown"), "10.0.0.1");
        assert_eq!(read("for=_hidden"), "10.0.0.1");
        assert_eq!(read("for=\"\\192.0.2.43\""), "192.0.2.43");
    }

    #[test]
    fn conflicting_forwarding_headers_are_ignored() {
        let headers = |forwarded| ForwardingHeaders {
            forwarded,
            forwarded_for: "192.0.2.1",
            forwarded_proto: "https",
        };
        let invented = headers("for=203.0.113.9;proto=https");
        assert_eq!(origin("10.0.0.1", invented), ("10.0.0.1".to_owned(), false));
        let true_one = headers("for=192.0.2.1;proto=https");
        assert_eq!(origin("10.0.0.1", true_one), ("192.0.2.1".to_owned(), true));
    }

    #[test]
    fn x_forwarded_headers_are_supported() {
        let headers = ForwardingHeaders {
            forwarded_for: "203.0.113.9, 192.0.2.43, 10.1.1.1",
            forwarded_proto: "https",
            ..ForwardingHeaders::default()
        };
        assert_eq!(origin("10.0.0.1", headers), ("192.0.2.43".to_owned(), true));
        let nothing = ForwardingHeaders::default();
        assert_eq!(origin("10.0.0.1", nothing), ("10.0.0.1".to_owned(), false));
    }
}
