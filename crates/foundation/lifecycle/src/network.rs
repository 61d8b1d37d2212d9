//! Groups client IP addresses into the networks that rate and connection limits apply to.

use std::net::IpAddr;

/// An IPv4 address or an IPv6 /64 prefix. The holder of one IPv6 address can use every address of its /64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ClientIpPrefix {
    /// An IPv4 address, including an IPv4-mapped IPv6 address.
    V4(u32),
    /// The /64 prefix of an IPv6 address.
    V6(u64),
}

// === impl ClientIpPrefix ===

impl ClientIpPrefix {
    /// The network of an address.
    pub fn of(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(address) => Self::V4(address.to_bits()),
            IpAddr::V6(address) => {
                // The upper 64 bits always fit into a `u64`.
                Self::V6(u64::try_from(address.to_bits() >> 64).unwrap_or_default())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(text: &str) -> ClientIpPrefix {
        ClientIpPrefix::of(text.parse().unwrap())
    }

    #[test]
    fn ipv6_addresses_are_grouped_by_64_bit_prefix() {
        assert_eq!(network("2001:db8:0:1::1"), network("2001:db8:0:1:ffff::2"));
        assert_ne!(network("2001:db8:0:1::1"), network("2001:db8:0:2::1"));
    }

    #[test]
    fn ipv4_mapped_address_counts_as_its_ipv4_address() {
        assert_eq!(network("::ffff:192.0.2.1"), network("192.0.2.1"));
        assert_ne!(network("192.0.2.1"), network("192.0.2.2"));
    }
}
