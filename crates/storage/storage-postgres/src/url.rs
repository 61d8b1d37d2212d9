//! Splits a connection URL into the settings of each host, and applies the TLS policy: verified, or off.

use std::error::Error as _;
use std::net::IpAddr;
use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode};

/// A parsed connection URL.
#[derive(Clone)]
pub(crate) struct ConnectionUrl {
    /// One entry for each host. The client library could try several hosts, but would wait forever for a frozen one.
    pub(crate) hosts: Vec<Config>,
    /// The file named by `sslrootcert`.
    pub(crate) ca: Option<PathBuf>,
}

impl ConnectionUrl {
    /// Parses a URL in libpq's form. The error never quotes it, because it may contain a password.
    pub(crate) fn parse(url: &str) -> Result<Self, String> {
        let rest = url.strip_prefix("postgresql://");
        let rest = rest.or_else(|| url.strip_prefix("postgres://"));
        let rest = rest.ok_or("must be a URL that starts with postgresql://")?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        if database.contains('@') || authority.matches('@').count() > 1 {
            return Err("must have `/`, `?` and `@` in a user or password percent-encoded".into());
        }
        let (user, hosts) = authority.split_at(authority.find('@').map_or(0, |at| at + 1));

        let (mut uses_tls, mut ca, mut others) = (None, None, Vec::new());
        for parameter in query.split('&').filter(|it| !it.is_empty()) {
            match parameter.split_once('=').unwrap_or((parameter, "")) {
                ("sslmode", "disable") => uses_tls = Some(false),
                ("sslmode", "require" | "verify-ca" | "verify-full") => uses_tls = Some(true),
                ("sslmode", _) => return Err("must have sslmode verify-full or disable".into()),
                ("sslrootcert", "system") | ("target_session_attrs", _) => {}
                ("sslrootcert", path) => {
                    ca = Some(PathBuf::from(
                        &*percent_decode_str(path).decode_utf8_lossy(),
                    ));
                }
                ("sslcert" | "sslkey", _) => {
                    return Err("cannot name a client certificate: use [store.postgres.tls]".into());
                }
                _ => others.push(parameter),
            }
        }
        let query = others.join("&");
        let parse = |host| parse_host(&format!("postgresql://{user}{host}/{database}?{query}"));
        let mut hosts = hosts.split(',').map(parse).collect::<Result<Vec<_>, _>>()?;
        let uses_tls = uses_tls.unwrap_or_else(|| !hosts.iter().all(is_local));
        for host in &mut hosts {
            host.ssl_mode(if uses_tls {
                SslMode::Require
            } else {
                SslMode::Disable
            });
        }
        Ok(Self { hosts, ca })
    }

    pub(crate) fn has_password(&self) -> bool {
        self.hosts.iter().any(|host| host.get_password().is_some())
    }
}

/// The host and port, for messages.
pub(crate) fn host_name(config: &Config) -> String {
    let port = config.get_ports().first().unwrap_or(&5432);
    match config.get_hosts().first() {
        Some(Host::Tcp(name)) => format!("{name}:{port}"),
        Some(Host::Unix(path)) => path.display().to_string(),
        None => String::new(),
    }
}

fn parse_host(url: &str) -> Result<Config, String> {
    let config: Config = url.parse().map_err(|error: tokio_postgres::Error| {
        // An unknown option's name may be a part of a password that was not percent-encoded.
        let why = error.source().map(ToString::to_string).unwrap_or_default();
        if why.starts_with("invalid value") {
            format!("has an {why}")
        } else {
            "is malformed, or has a parameter that is not supported".to_owned()
        }
    })?;
    match config.get_hosts() {
        [Host::Tcp(name)] if name.is_empty() => Err("has an empty host name".to_owned()),
        [_] => Ok(config),
        _ => Err("must list its hosts before the database name".to_owned()),
    }
}

fn is_local(config: &Config) -> bool {
    let is_local = |host: &Host| match host {
        Host::Tcp(name) => {
            name == "localhost" || name.parse().is_ok_and(|it: IpAddr| it.is_loopback())
        }
        Host::Unix(_) => true,
    };
    config.get_hosts().iter().all(is_local)
        && config.get_hostaddrs().iter().all(IpAddr::is_loopback)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_host_gets_the_user_the_database_and_the_parameters() {
        let url =
            "postgres://me:p%40ss@one,[::1]:6432/chat?sslrootcert=%2Fca.pem&application_name=x";
        let url = ConnectionUrl::parse(url).unwrap();
        let names: Vec<_> = url.hosts.iter().map(host_name).collect();
        assert_eq!(names, ["one:5432", "::1:6432"]);
        assert_eq!(url.ca, Some("/ca.pem".into()));
        for host in &url.hosts {
            assert_eq!(
                (host.get_user(), host.get_dbname()),
                (Some("me"), Some("chat"))
            );
            assert_eq!(host.get_password(), Some(&b"p@ss"[..]));
            assert_eq!(host.get_application_name(), Some("x"));
        }
    }

    #[test]
    fn tls_is_required_unless_the_hosts_are_local_or_it_is_disabled() {
        for (rest, expected) in [
            ("db.example/x", SslMode::Require),
            ("localhost,db.example/x", SslMode::Require),
            ("localhost/x?hostaddr=192.0.2.1", SslMode::Require),
            ("localhost/x?sslmode=verify-full", SslMode::Require),
            ("db.example/x?sslmode=disable", SslMode::Disable),
            ("127.0.0.1,[::1]/x", SslMode::Disable),
            ("me@/x?host=/run/postgresql", SslMode::Disable),
        ] {
            let url = ConnectionUrl::parse(&format!("postgresql://{rest}")).unwrap();
            assert_eq!(url.hosts[0].get_ssl_mode(), expected, "{rest}");
        }
        for rest in [
            "h/x?sslmode=prefer",
            "h/x?sslkey=k",
            "h:port/x",
            "/x",
            "h/x?unknown=1",
        ] {
            let url = ConnectionUrl::parse(&format!("postgresql://{rest}"));
            assert!(url.is_err(), "{rest}");
        }
    }

    proptest! {
        #[test]
        fn an_error_never_quotes_the_password(before in "[a:/?@&=%,]{0,4}", after in "[a:/?@&=%,]{0,4}") {
            let url = format!("postgresql://me:{before}hunter2{after}@host/x");
            if let Err(error) = ConnectionUrl::parse(&url) {
                prop_assert!(!error.contains("hunter2"), "{}", error);
            }
        }
    }
}
