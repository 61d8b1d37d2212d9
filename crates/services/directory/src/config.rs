//! `[[directory]]`: the settings of a directory.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::Url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::jwt::JwtConfig;
use crate::ldap::LdapConfig;

/// `[[directory]]`: a system of the provider that has users and checks their logins. A host chooses one with
/// `auth.directory`. Fill in `jwt`, or one of `ldap`, `http`, `program` and `keycloak`, or `jwt` and one of those. Changed
/// files are read again within ten seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct DirectoryConfig {
    /// The name by which hosts choose it. Under a new name, each account passes to the user who has its name then.
    pub name: String,
    /// A PEM file with the CAs, or the servers' own certificates, to trust instead of the system's CAs.
    pub ca: Option<PathBuf>,
    /// The URL of an HTTP proxy for the requests to a provider or an HTTP service, such as `http://proxy.example.org:3128`.
    pub proxy: Option<String>,
    /// A file with `USER:PASSWORD` for that proxy.
    pub proxy_auth_file: Option<PathBuf>,
    /// How long a server or program may take for one answer, in seconds. A new process has six times as long to start.
    pub timeout_seconds: u64,
    /// Maximum concurrent requests of one node for logins. Periodic checks get half as many more, and unknown recipients
    /// and groups a quarter each.
    pub concurrent_requests: usize,
    /// Maximum requests per second from one node. Further logins wait for up to ten seconds.
    pub requests_per_second: u32,
    /// Within this many seconds, a user who was disabled or removed is logged out, and changes of groups arrive.
    pub recheck_seconds: u64,
    /// A periodic check logs nobody out for a cause that applies to more than ten accounts and more than this share of the
    /// checked ones. 100 turns that protection off.
    pub max_revoked_percent: u8,
    /// Whether users may log in with passwords. Turn it off to take only tokens, and still look users up.
    pub passwords: bool,
    /// Whether to ask if a user exists. Turn it off for a program or service that cannot answer that; nobody is then
    /// logged out, and FAST tokens last `recheck_seconds`.
    pub lookups: bool,
    /// Whether the names in tokens, LDAP and Keycloak are escaped (XEP-0106), so that `o'brien` becomes `o\27brien`. Turn it
    /// off if they are escaped already.
    pub escape_names: bool,
    /// Tokens.
    pub jwt: JwtConfig,
    /// LDAP and Active Directory.
    pub ldap: LdapConfig,
    /// An HTTP service.
    pub http: HttpServiceConfig,
    /// An `extauth` program.
    pub program: ProgramConfig,
    /// Keycloak's list of users.
    pub keycloak: KeycloakConfig,
}

/// `[directory.http]`: a service that answers `check_password` and `user_exists` as for MongooseIM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HttpServiceConfig {
    /// The URL below which the two methods are.
    pub url: Option<String>,
    /// A file with `USER:PASSWORD` for Basic authentication.
    pub basic_auth_file: Option<PathBuf>,
    /// Whether the statuses 401, 403 and 404 mean `false`. Otherwise every status but 200 is an outage.
    pub refuses_by_status: bool,
}

/// `[directory.program]`: a program that speaks ejabberd's `extauth` protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProgramConfig {
    /// The program and its arguments. No shell reads them.
    pub command: Vec<String>,
}

/// `[directory.keycloak]`: looks users up in Keycloak's administration API, as the client `jwt.client_id`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct KeycloakConfig {
    /// The realm's URL in that API, such as `https://id.example.org/admin/realms/staff`.
    pub url: Option<String>,
}

/// A setting of a directory, or a file that it names, cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("directory.{key} {problem}")]
pub struct DirectoryConfigError {
    /// The key within `[[directory]]`.
    pub key: &'static str,
    /// The error message.
    pub problem: String,
}

impl Default for DirectoryConfig {
    fn default() -> Self {
        Self {
            name: String::new(),
            ca: None,
            proxy: None,
            proxy_auth_file: None,
            timeout_seconds: 5,
            concurrent_requests: 16,
            requests_per_second: 2000,
            recheck_seconds: 300,
            max_revoked_percent: 20,
            passwords: true,
            lookups: true,
            escape_names: true,
            jwt: JwtConfig::default(),
            ldap: LdapConfig::default(),
            http: HttpServiceConfig::default(),
            program: ProgramConfig::default(),
            keycloak: KeycloakConfig::default(),
        }
    }
}

impl DirectoryConfig {
    /// Checks the settings, but not the files that they name.
    pub fn validate(&self) -> Result<(), DirectoryConfigError> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        require(
            !self.name.is_empty() && self.name.chars().all(is_plain),
            "name",
            "must consist of letters, digits and - _ .",
        )?;
        require(
            (1..=60).contains(&self.timeout_seconds),
            "timeout_seconds",
            "must be from 1 to 60",
        )?;
        require(
            (1..=1024).contains(&self.concurrent_requests),
            "concurrent_requests",
            "must be from 1 to 1024",
        )?;
        require(
            self.requests_per_second > 0,
            "requests_per_second",
            "must be at least 1",
        )?;
        require(
            (1..=86_400).contains(&self.recheck_seconds),
            "recheck_seconds",
            "must be from 1 to 86400",
        )?;
        require(
            self.max_revoked_percent <= 100,
            "max_revoked_percent",
            "must be at most 100",
        )?;
        require(
            self.proxy.is_some() || self.proxy_auth_file.is_none(),
            "proxy_auth_file",
            "needs proxy",
        )?;
        check_url("proxy", self.proxy.as_deref())?;
        self.validate_adapters()
    }

    fn validate_adapters(&self) -> Result<(), DirectoryConfigError> {
        let (has_ldap, has_http) = (
            self.ldap != LdapConfig::default(),
            self.http != HttpServiceConfig::default(),
        );
        let sources = [
            has_ldap,
            has_http,
            !self.program.command.is_empty(),
            self.keycloak.url.is_some(),
        ]
        .into_iter()
        .filter(|it| *it)
        .count();
        require(
            sources <= 1,
            "name",
            "has several of ldap, http, program and keycloak; keep one",
        )?;
        require(
            sources == 1 || self.takes_tokens(),
            "name",
            "needs one of [directory.jwt], [directory.ldap], [directory.http] and [directory.program]",
        )?;
        require(
            self.passwords || self.takes_tokens(),
            "passwords",
            "must be true without [directory.jwt]",
        )?;
        require(
            !has_http || self.http.url.is_some(),
            "http.url",
            "is missing",
        )?;
        require(
            self.keycloak.url.is_none()
                || self.jwt.issuer.is_some() && self.jwt.client_id.is_some(),
            "keycloak.url",
            "needs jwt.issuer and jwt.client_id",
        )?;
        require(
            self.keycloak.url.is_none() || self.jwt.other_issuers.is_empty(),
            "keycloak.url",
            "conflicts with jwt.other_issuers, whose users Keycloak does not know",
        )?;
        require(
            self.escape_names || !self.jwt.any_domain,
            "jwt.any_domain",
            "needs escape_names",
        )?;
        check_url("http.url", self.http.url.as_deref())?;
        check_url("keycloak.url", self.keycloak.url.as_deref())?;
        if has_ldap {
            self.ldap.validate()?;
        }
        if self.takes_tokens() {
            self.validate_token_provider()?;
        }
        Ok(())
    }

    fn validate_token_provider(&self) -> Result<(), DirectoryConfigError> {
        self.jwt.validate()?;
        // The provider's answers admit users (OpenID Connect Discovery §3, RFC 7662 §4).
        let keycloak = self.keycloak.url.iter().map(|it| ("keycloak.url", it));
        for (key, url) in self.jwt.provider_urls().chain(keycloak) {
            require(
                is_protected(url, self.proxy.is_none()),
                key,
                "must be an https:// URL; http:// works only on loopback, without a proxy",
            )?;
        }
        Ok(())
    }

    /// Whether `jwt` is filled in.
    pub fn takes_tokens(&self) -> bool {
        self.jwt != JwtConfig::default()
    }

    /// The vCard fields that are filled from tokens; `None` if the directory takes no tokens.
    pub fn token_fields(&self) -> Option<Vec<&'static str>> {
        self.takes_tokens()
            .then(|| self.jwt.publish.iter().map(|it| it.vcard_field()).collect())
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds)
    }

    pub(crate) fn recheck(&self) -> Duration {
        Duration::from_secs(self.recheck_seconds)
    }
}

pub(crate) fn invalid(key: &'static str, problem: impl std::fmt::Display) -> DirectoryConfigError {
    DirectoryConfigError {
        key,
        problem: problem.to_string(),
    }
}

pub(crate) fn require(
    is_valid: bool,
    key: &'static str,
    problem: &str,
) -> Result<(), DirectoryConfigError> {
    is_valid.then_some(()).ok_or_else(|| invalid(key, problem))
}

/// Whether a URL uses TLS, or is on loopback where that suffices.
pub(crate) fn is_protected(url: &str, allows_loopback: bool) -> bool {
    let is_loopback = |host: &str| {
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host == "localhost" || address.is_ok_and(|it| it.to_canonical().is_loopback())
    };
    Url::parse(url).is_ok_and(|it| {
        it.scheme() == "https" || allows_loopback && it.host_str().is_some_and(is_loopback)
    })
}

/// URLs appear in logs, so they must not carry secrets.
pub(crate) fn check_url(key: &'static str, url: Option<&str>) -> Result<(), DirectoryConfigError> {
    let is_plain = |url: Url| {
        matches!(url.scheme(), "http" | "https")
            && !url.authority().contains('@')
            && url.query().or(url.fragment()).is_none()
    };
    require(
        url.is_none_or(|it| Url::parse(it).is_ok_and(is_plain)),
        key,
        "must be an https:// or http:// URL without a user, password or query",
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_provider_needs_tls_unless_it_is_on_this_machine() {
        for key in [
            "jwt.issuer",
            "jwt.other_issuers",
            "jwt.jwks_url",
            "jwt.introspection_url",
            "keycloak.url",
        ] {
            for (url, proxy, is_valid) in [
                ("https://id.example", Some("http://proxy.example"), true),
                ("http://localhost:8080", None, true),
                ("http://127.0.0.2", None, true),
                ("http://[::1]:8080", None, true),
                ("http://localhost:8080", Some("http://proxy.example"), false),
                ("HTTP://id.example", None, false),
                ("http://localhost.example", None, false),
                ("http://10.0.0.1", None, false),
            ] {
                let jwt = json!({"issuer": "https://main.example", "audience": ["chat"], "client_id": "a", "client_secret_file": "a"});
                let mut settings = json!({"name": "a", "proxy": proxy, "jwt": jwt});
                let (table, field) = key.split_once('.').unwrap();
                settings[table][field] = if field == "other_issuers" {
                    json!([url])
                } else {
                    json!(url)
                };
                let config: DirectoryConfig = serde_json::from_value(settings).unwrap();
                let refused = config.validate().err().map(|it| it.key);
                assert_eq!(refused, (!is_valid).then_some(key), "{url} {proxy:?}");
            }
        }
    }
}
