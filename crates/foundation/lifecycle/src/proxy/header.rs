//! Parser for PROXY protocol headers, versions 1 and 2.
//!
//! Sections are those of HAProxy's `proxy-protocol.txt`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Maximum size of a version 1 header, including its CRLF (§2.1).
const MAX_V1_BYTES: usize = 107;
/// Maximum accepted size of a version 2 header. Proxies send at most 536 bytes (§2), unless they
/// add certificate details.
const MAX_V2_BYTES: usize = 4096;
/// The signature that starts a version 1 header (§2.1).
const V1: &[u8] = b"PROXY ";
/// The signature that starts a version 2 header (§2.2).
const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Size of the fixed part of a version 2 header: signature, version and command, family and protocol, length (§2.2).
const V2_START: usize = 16;
/// The TLV type of the checksum in a version 2 header (§2.2.3).
const CRC32C: u8 = 0x03;

/// The origin of a proxied connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionOrigin {
    /// A client with this address.
    Client(SocketAddr),
    /// The connection comes from the proxy itself, as for a health check, or the proxy does not
    /// know the client's address.
    Proxy,
}

/// Incremental parser for one header.
#[derive(Debug, Default)]
pub struct ProxyHeaderParser {
    seen: Vec<u8>,
}

/// The result of parsing one chunk of a connection's PROXY header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxyHeaderProgress {
    /// Number of bytes of the chunk that belong to the header.
    pub bytes: usize,
    /// The connection's origin, once the header is complete.
    pub source: Option<ConnectionOrigin>,
}

/// Why a connection's first bytes are not a valid PROXY header. The connection must be aborted (§2.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyHeaderError {
    /// The input starts with neither version's signature.
    #[error("the connection does not start with a PROXY header")]
    Missing,
    /// The header is longer than allowed.
    #[error("the PROXY header is too long")]
    TooLong,
    /// The header violates the format.
    #[error("the PROXY header is malformed")]
    Malformed,
    /// The header's checksum is wrong (§2.2.3).
    #[error("the checksum of the PROXY header is wrong")]
    Checksum,
}

// === impl ProxyHeaderParser ===

impl ProxyHeaderParser {
    /// Whether a PROXY header can start with this byte. XMPP, which starts with `<`, and TLS, which
    /// starts with byte 22, cannot be mistaken for one.
    pub fn can_begin_with(byte: u8) -> bool {
        [V1, V2].iter().any(|start| start.first() == Some(&byte))
    }

    /// Parses the next chunk of the connection.
    ///
    /// # Errors
    /// As soon as the input cannot be a valid header.
    pub fn read(&mut self, piece: &[u8]) -> Result<ProxyHeaderProgress, ProxyHeaderError> {
        for (before, byte) in piece.iter().enumerate() {
            self.seen.push(*byte);
            let source = self.complete()?;
            if source.is_some() {
                let bytes = before + 1;
                return Ok(ProxyHeaderProgress { bytes, source });
            }
        }
        Ok(ProxyHeaderProgress {
            bytes: piece.len(),
            source: None,
        })
    }

    /// The parsed origin, if the header is complete.
    fn complete(&self) -> Result<Option<ConnectionOrigin>, ProxyHeaderError> {
        let begins = |start: &[u8]| start.iter().zip(&self.seen).all(|(a, b)| a == b);
        if begins(V1) {
            self.parse_v1()
        } else if begins(V2) {
            self.parse_v2()
        } else {
            Err(ProxyHeaderError::Missing)
        }
    }

    /// Parses the buffered bytes as a version 1 text header (§2.1); `None` if it is incomplete.
    fn parse_v1(&self) -> Result<Option<ConnectionOrigin>, ProxyHeaderError> {
        match self.seen.strip_suffix(b"\r\n") {
            Some(line) => read_line(line).map(Some).ok_or(ProxyHeaderError::Malformed),
            None if self.seen.len() >= MAX_V1_BYTES => Err(ProxyHeaderError::TooLong),
            None => Ok(None),
        }
    }

    /// Parses the buffered bytes as a version 2 binary header (§2.2); `None` if it is incomplete.
    fn parse_v2(&self) -> Result<Option<ConnectionOrigin>, ProxyHeaderError> {
        let Some(start) = self.seen.first_chunk::<V2_START>() else {
            return Ok(None);
        };
        let [.., command, family, high, low] = *start;
        let length = V2_START + usize::from(u16::from_be_bytes([high, low]));
        // Accept version 2 with LOCAL or PROXY, and only defined families and protocols.
        if !matches!(command, 0x20 | 0x21) || family >> 4 > 3 || family & 0xf > 2 {
            return Err(ProxyHeaderError::Malformed);
        }
        if length > MAX_V2_BYTES {
            return Err(ProxyHeaderError::TooLong);
        }
        if self.seen.len() < length {
            return Ok(None);
        }
        if command == 0x20 {
            // The command LOCAL means that the proxy itself made the connection. The rest of such a
            // header must be ignored.
            return Ok(Some(ConnectionOrigin::Proxy));
        }
        let rest = self.seen.get(V2_START..).unwrap_or_default();
        let (source, tlvs) = read_addresses(family, rest).ok_or(ProxyHeaderError::Malformed)?;
        self.check(tlvs)?;
        Ok(Some(source))
    }

    /// Skips the extension fields (TLVs) after the addresses, and verifies the checksum field if
    /// there is one (§2.2.3).
    fn check(&self, mut tlvs: &[u8]) -> Result<(), ProxyHeaderError> {
        while let Some((&[kind, high, low], rest)) = tlvs.split_first_chunk() {
            let length = usize::from(u16::from_be_bytes([high, low]));
            let (value, rest) = rest
                .split_at_checked(length)
                .ok_or(ProxyHeaderError::Malformed)?;
            if kind == CRC32C {
                let sum = value.try_into().map_err(|_| ProxyHeaderError::Malformed)?;
                let (before, after) = (self.seen.len() - rest.len() - length, rest);
                let before = self.seen.get(..before).unwrap_or_default();
                let zeroed = before.iter().chain(&[0; 4]).chain(after);
                if crc32c(zeroed.copied()) != u32::from_be_bytes(sum) {
                    return Err(ProxyHeaderError::Checksum);
                }
            }
            tlvs = rest;
        }
        Ok(())
    }
}

/// Parses a version 1 header line without its CRLF.
fn read_line(line: &[u8]) -> Option<ConnectionOrigin> {
    let line = std::str::from_utf8(line).ok()?.strip_prefix("PROXY ")?;
    if line == "UNKNOWN" || line.starts_with("UNKNOWN ") {
        return Some(ConnectionOrigin::Proxy);
    }
    let mut fields = line.split(' ');
    let mut next = || fields.next();
    let (family, source, destination) = (next()?, next()?, next()?);
    let (port, _) = (read_port(next()?)?, read_port(next()?)?);
    if next().is_some() {
        return None;
    }
    let address = |text: &str| match family {
        "TCP4" => text.parse::<Ipv4Addr>().ok().map(IpAddr::from),
        "TCP6" => text.parse::<Ipv6Addr>().ok().map(IpAddr::from),
        _ => None,
    };
    address(destination)?;
    Some(ConnectionOrigin::Client(SocketAddr::new(
        address(source)?,
        port,
    )))
}

/// Parses a decimal port without leading zeros (§2.1).
fn read_port(text: &str) -> Option<u16> {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    let is_short = text == "0" || !text.starts_with('0');
    (is_number && is_short).then(|| text.parse().ok())?
}

/// Parses the addresses in a version 2 header, and returns the bytes after them. For any protocol
/// but TCP over IP, the client's address counts as unknown (§2.2).
fn read_addresses(family: u8, rest: &[u8]) -> Option<(ConnectionOrigin, &[u8])> {
    match family {
        0x11 => {
            let (addresses, tlvs) = rest.split_first_chunk::<12>()?;
            let [a, b, c, d, _, _, _, _, high, low, _, _] = *addresses;
            let port = u16::from_be_bytes([high, low]);
            let client = SocketAddr::new(Ipv4Addr::new(a, b, c, d).into(), port);
            Some((ConnectionOrigin::Client(client), tlvs))
        }
        0x21 => {
            let (addresses, tlvs) = rest.split_first_chunk::<36>()?;
            let (source, rest) = addresses.split_first_chunk::<16>()?;
            let (_destination, ports) = rest.split_first_chunk::<16>()?;
            let port = u16::from_be_bytes(*ports.first_chunk()?);
            let client = SocketAddr::new(Ipv6Addr::from(*source).into(), port);
            Some((ConnectionOrigin::Client(client), tlvs))
        }
        0x12 => Some((ConnectionOrigin::Proxy, rest.get(12..)?)),
        0x22 => Some((ConnectionOrigin::Proxy, rest.get(36..)?)),
        0x31 | 0x32 => Some((ConnectionOrigin::Proxy, rest.get(216..)?)),
        // For other address families, the length of the addresses is unknown. Skip the extension fields (TLVs) too.
        _ => Some((ConnectionOrigin::Proxy, &[])),
    }
}

/// Computes CRC-32C (RFC 4960, Appendix B) without a lookup table, since headers are short and most have no checksum.
fn crc32c(bytes: impl Iterator<Item = u8>) -> u32 {
    let step = |sum: u32, _| (sum >> 1) ^ (0x82f6_3b78 & (sum & 1).wrapping_neg());
    !bytes.fold(!0, |sum, byte| (0..8).fold(sum ^ u32::from(byte), step))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(bytes: &[u8]) -> Result<ProxyHeaderProgress, ProxyHeaderError> {
        ProxyHeaderParser::default().read(bytes)
    }

    fn source(bytes: &[u8]) -> Result<Option<ConnectionOrigin>, ProxyHeaderError> {
        read(bytes).map(|taken| taken.source)
    }

    fn client(address: &str) -> ConnectionOrigin {
        ConnectionOrigin::Client(address.parse().unwrap())
    }

    fn block(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let length = u16::try_from(rest.len()).unwrap().to_be_bytes();
        [V2, &[command, family], &length, rest].concat()
    }

    const V4: &[u8] = &[192, 0, 2, 1, 198, 51, 100, 1, 0xdb, 0xfc, 0x14, 0x66];

    #[test]
    fn version_1_header_gives_the_client_address_s2_1() {
        let line = b"PROXY TCP4 192.0.2.1 198.51.100.1 56316 5222\r\n<?xml";
        let taken = read(line).unwrap();
        assert_eq!(taken.bytes, line.len() - 5, "what follows is the client's");
        assert_eq!(taken.source, Some(client("192.0.2.1:56316")));
        assert_eq!(
            source(b"PROXY TCP6 2001:db8::1 2001:DB8::2 0 65535\r\n"),
            Ok(Some(client("[2001:db8::1]:0")))
        );
    }

    #[test]
    fn unknown_protocol_falls_back_to_the_peer_address_s2_1() {
        for line in ["PROXY UNKNOWN\r\n", "PROXY UNKNOWN ffff::1 x \t y\r\n"] {
            assert_eq!(source(line.as_bytes()), Ok(Some(ConnectionOrigin::Proxy)));
        }
    }

    #[test]
    fn a_line_that_does_not_match_exactly_is_refused_s2_1() {
        for line in [
            "PROXY TCP4 192.0.2.1 198.51.100.1 56316\r\n",
            "PROXY TCP4 192.0.2.1 198.51.100.1 56316 5222 \r\n",
            "PROXY TCP4 192.0.2.1  198.51.100.1 56316 5222\r\n",
            "PROXY TCP4 192.0.2.01 198.51.100.1 56316 5222\r\n",
            "PROXY TCP4 192.0.2.1 198.51.100.1 056316 5222\r\n",
            "PROXY TCP4 192.0.2.1 198.51.100.1 +6316 5222\r\n",
            "PROXY TCP4 192.0.2.1 198.51.100.1 65536 5222\r\n",
            "PROXY TCP4 2001:db8::1 2001:db8::2 1 2\r\n",
            "PROXY TCP6 192.0.2.1 198.51.100.1 1 2\r\n",
            "PROXY TCP4 192.0.2.1 nobody 1 2\r\n",
            "PROXY UDP4 192.0.2.1 198.51.100.1 1 2\r\n",
            "PROXY TCP4 192.0.2.1 198.51.100.1 1 2\n\r\n",
            "PROXY UNKNOWNS\r\n",
            "PROXY \r\n",
        ] {
            let refused = source(line.as_bytes());
            assert_eq!(refused, Err(ProxyHeaderError::Malformed), "{line:?}");
        }
        assert_eq!(
            source(format!("PROXY UNKNOWN {}\r\n", "x".repeat(92)).as_bytes()),
            Err(ProxyHeaderError::TooLong)
        );
        assert_eq!(source(b"PROXY TCP4 192.0.2.1\n"), Ok(None), "not the end");
    }

    #[test]
    fn missing_header_is_detected_at_the_first_differing_byte_s2() {
        for garbage in ["<", "\u{16}", "GET", "PROXI", "\r\n\r\r", "proxy "] {
            let refused = source(garbage.as_bytes());
            assert_eq!(refused, Err(ProxyHeaderError::Missing), "{garbage:?}");
        }
        assert!(
            ProxyHeaderParser::can_begin_with(b'P') && ProxyHeaderParser::can_begin_with(b'\r')
        );
        assert!(!ProxyHeaderParser::can_begin_with(b'<') && !ProxyHeaderParser::can_begin_with(22));
    }

    #[test]
    fn version_2_header_gives_the_client_address_s2_2() {
        assert_eq!(
            source(&block(0x21, 0x11, V4)),
            Ok(Some(client("192.0.2.1:56316")))
        );
        let (one, two) = ("2001:db8::1".parse::<Ipv6Addr>(), "::1".parse::<Ipv6Addr>());
        let addresses = [
            &one.unwrap().octets()[..],
            &two.unwrap().octets(),
            &[0x14, 0x66, 0, 1],
        ];
        assert_eq!(
            source(&block(0x21, 0x21, &addresses.concat())),
            Ok(Some(client("[2001:db8::1]:5222")))
        );
    }

    #[test]
    fn local_command_and_other_families_fall_back_to_the_peer_address_s2_2() {
        for header in [
            block(0x20, 0x00, &[]),
            block(0x20, 0x11, &[1, 2, 3]),
            block(0x21, 0x00, &[1, 2, 3]),
            block(0x21, 0x12, V4),
            block(0x21, 0x31, &[0; 216]),
        ] {
            assert_eq!(
                source(&header),
                Ok(Some(ConnectionOrigin::Proxy)),
                "{header:x?}"
            );
        }
    }

    #[test]
    fn version_2_is_refused_where_it_violates_s2_2() {
        for header in [
            block(0x11, 0x11, V4),
            block(0x22, 0x11, V4),
            block(0x21, 0x41, V4),
            block(0x21, 0x13, V4),
            block(0x21, 0x11, &[0; 11]),
            block(0x21, 0x11, &[V4, &[4, 0, 9, 1]].concat()),
        ] {
            assert_eq!(
                source(&header),
                Err(ProxyHeaderError::Malformed),
                "{header:x?}"
            );
        }
        let long = block(0x21, 0x11, &[0; MAX_V2_BYTES]);
        assert_eq!(source(&long), Err(ProxyHeaderError::TooLong));
    }

    #[test]
    fn tlvs_are_skipped_and_the_checksum_is_verified_s2_2_3() {
        let alpn = [1, 0, 3, b'a', b'b', b'c'];
        let sum = [CRC32C, 0, 4, 0, 0, 0, 0];
        let mut header = block(0x21, 0x11, &[V4, &alpn, &sum, &alpn].concat());
        let right = crc32c(header.iter().copied()).to_be_bytes();
        let place = header.len() - alpn.len() - 4;
        assert_eq!(source(&header), Err(ProxyHeaderError::Checksum));
        header[place..place + 4].copy_from_slice(&right);
        assert_eq!(source(&header), Ok(Some(client("192.0.2.1:56316"))));
        header[16] ^= 1;
        assert_eq!(source(&header), Err(ProxyHeaderError::Checksum));
    }

    #[test]
    fn crc32c_of_the_check_string_is_known() {
        assert_eq!(crc32c(b"123456789".iter().copied()), 0xe306_9283);
    }

    proptest! {
        #[test]
        fn header_parses_the_same_however_the_input_is_split(
            version_2: bool, address: [u8; 4], port: u16,
            cuts in prop::collection::vec(1usize..60, 0..60), rest in prop::collection::vec(any::<u8>(), 0..20),
        ) {
            let expected = SocketAddr::new(Ipv4Addr::from(address).into(), port);
            let header = if version_2 {
                let port = port.to_be_bytes();
                block(0x21, 0x11, &[&address[..], &[127, 0, 0, 1], &port, &[0, 1]].concat())
            } else {
                format!("PROXY TCP4 {} 127.0.0.1 {port} 1\r\n", expected.ip()).into_bytes()
            };
            let all = [&header[..], &rest].concat();
            let mut reader = ProxyHeaderParser::default();
            let (mut at, mut cuts) = (0, cuts.into_iter());
            loop {
                let end = cuts.next().map_or(all.len(), |cut| all.len().min(at + cut));
                let taken = reader.read(&all[at..end]).unwrap();
                at += taken.bytes;
                if let Some(source) = taken.source {
                    prop_assert_eq!(source, ConnectionOrigin::Client(expected));
                    break;
                }
            }
            prop_assert_eq!(at, header.len());
        }

        #[test]
        fn any_bytes_are_read_or_refused(
            start in prop::sample::select(vec![V1, V2, b""]), rest in prop::collection::vec(any::<u8>(), 0..600),
        ) {
            let mut reader = ProxyHeaderParser::default();
            let all = [start, &rest].concat();
            if let Ok(taken) = reader.read(&all) {
                prop_assert!(taken.bytes <= all.len());
                prop_assert!(reader.seen.len() <= MAX_V2_BYTES);
            }
        }
    }
}
