//! Server addresses: `redis://host:port`, or `rediss://host:port` for TLS.

use std::fmt;
use std::net::Ipv6Addr;

const DEFAULT_PORT: u16 = 6379;

/// The address of a Redis server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RedisAddress {
    /// A host name, or an IP address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// Whether the server uses TLS.
    pub tls: bool,
}

/// Why a Redis URL is invalid. Each message is printed after the name of the setting, `store.redis.urls`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RedisAddressError {
    /// The scheme is neither `redis` nor `rediss`.
    #[error("must begin with redis:// or rediss://")]
    Scheme,
    /// The URL contains a user name or a password.
    #[error("must not contain a user or a password; use the settings user and password_file")]
    User,
    /// The URL has a path or a query.
    #[error("must not have a path or query; set the database number with store.redis.database")]
    Path,
    /// The host is missing or invalid.
    #[error("must name a host, as in redis://host:port")]
    Host,
    /// The port is invalid.
    #[error("must have a port between 1 and 65535")]
    Port,
}

// === impl RedisAddress ===

impl RedisAddress {
    /// Parses a server URL.
    ///
    /// # Errors
    /// If the URL is invalid.
    pub fn parse(url: &str) -> Result<Self, RedisAddressError> {
        let (tls, rest) = match (url.strip_prefix("redis://"), url.strip_prefix("rediss://")) {
            (Some(rest), _) => (false, rest),
            (_, Some(rest)) => (true, rest),
            _ => return Err(RedisAddressError::Scheme),
        };
        if rest.contains('@') {
            return Err(RedisAddressError::User);
        }
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if rest.contains(['/', '?', '#']) {
            return Err(RedisAddressError::Path);
        }
        let address = Self::of(rest, tls)?;
        // Only an IPv6 address may contain a colon. Anything else may be `user:password`, so reject it.
        if address.host.contains(':') && address.host.parse::<Ipv6Addr>().is_err() {
            return Err(RedisAddressError::Host);
        }
        Ok(address)
    }

    /// Parses `host:port`, where the port is optional.
    pub(crate) fn of(text: &str, tls: bool) -> Result<Self, RedisAddressError> {
        let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((host, "")) => (host, None),
            Some((host, port)) => (
                host,
                Some(port.strip_prefix(':').ok_or(RedisAddressError::Port)?),
            ),
            // An IPv6 address without brackets occurs only in Redis replies, which always include a port.
            None => match text.rsplit_once(':') {
                Some((host, port)) => (host, Some(port)),
                None => (text, None),
            },
        };
        if host.is_empty() {
            return Err(RedisAddressError::Host);
        }
        let port = match port.map(str::parse) {
            None => DEFAULT_PORT,
            Some(Ok(0) | Err(_)) => return Err(RedisAddressError::Port),
            Some(Ok(port)) => port,
        };
        Ok(Self {
            host: host.to_owned(),
            port,
            tls,
        })
    }
}

impl fmt::Display for RedisAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') {
            write!(f, "[{host}]:{port}")
        } else {
            write!(f, "{host}:{port}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_with_and_without_a_port() {
        for (url, host, port, tls) in [
            ("redis://localhost", "localhost", 6379, false),
            (
                "rediss://redis.example.net:6380/",
                "redis.example.net",
                6380,
                true,
            ),
            ("redis://[::1]:7000", "::1", 7000, false),
            ("redis://[::1]", "::1", 6379, false),
        ] {
            let address = RedisAddress::parse(url).unwrap();
            assert_eq!(
                (address.host.as_str(), address.port, address.tls),
                (host, port, tls)
            );
        }
        assert_eq!(
            RedisAddress::parse("redis://[::1]:7000")
                .unwrap()
                .to_string(),
            "[::1]:7000"
        );
    }

    #[test]
    fn invalid_redis_urls_give_specific_errors() {
        for (url, error) in [
            ("localhost:6379", RedisAddressError::Scheme),
            ("redis://user:secret@localhost", RedisAddressError::User),
            ("redis://localhost/3", RedisAddressError::Path),
            ("redis://localhost:0", RedisAddressError::Port),
            ("redis://localhost:70000", RedisAddressError::Port),
            ("redis://:6379", RedisAddressError::Host),
            ("redis://user:secret:6379", RedisAddressError::Host),
            ("redis://", RedisAddressError::Host),
        ] {
            assert_eq!(RedisAddress::parse(url), Err(error), "{url}");
        }
    }
}
