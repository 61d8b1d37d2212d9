//! `[admin]`: access to the administration API.

use std::path::PathBuf;

use rookery_stanza::BareJid;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};

use crate::access::AdminTokenConfig;

/// `[admin]`: access to the administration API. The server's own user connects through a local socket, as
/// `rookery user` and other commands do. Others use HTTP on `[listener.ops]` with a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AdminConfig {
    /// The socket; only the server's own user, and root, can use it. A path has at most 107 bytes.
    /// The default is `admin.sock` in `data_dir`.
    pub socket: Option<PathBuf>,
    /// The accounts that may administer their own host from an XMPP client (XEP-0133), with the role `admin`. Remove an
    /// account from this list before you delete it, or the next user of its name becomes an administrator.
    #[schemars(extend("x-reload" = true))]
    pub accounts: Vec<String>,
    /// The bearer tokens that the administration API accepts.
    pub token: Vec<AdminTokenConfig>,
    /// ejabberd's HTTP API at `/api` on `[listener.ops]`, for backends that were written for ejabberd.
    pub ejabberd_api: EjabberdApiConfig,
}

/// `[admin.ejabberd_api]`: ejabberd's HTTP API at `/api` on `[listener.ops]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EjabberdApiConfig {
    /// Whether `/api` is served. It takes the tokens of the administration API.
    pub enabled: bool,
    /// The API version, 0 to 3, of a request whose path names none. ejabberd used 0 until 23.10, and its newest version
    /// since 24.02.
    #[serde(deserialize_with = "api_version")]
    #[schemars(range(max = EjabberdApiConfig::NEWEST_VERSION))]
    pub default_version: u8,
}

impl EjabberdApiConfig {
    /// The newest version of the API.
    pub const NEWEST_VERSION: u8 = 3;
}

fn api_version<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
    let newest = EjabberdApiConfig::NEWEST_VERSION;
    let version = Some(u8::deserialize(deserializer)?).filter(|it| *it <= newest);
    version.ok_or_else(|| de::Error::custom(format!("must be from 0 to {newest}")))
}

/// An entry of `admin.accounts` that is not the JID of an account.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("admin.accounts must list accounts, such as \"alice@example.org\", but has \"{0}\"")]
pub struct InvalidAdminAccount(String);

impl AdminConfig {
    /// Parses the setting `accounts`.
    ///
    /// # Errors
    /// The first invalid entry.
    pub fn parse_accounts(&self) -> Result<Vec<BareJid>, InvalidAdminAccount> {
        let parse = |text: &String| {
            let account = BareJid::parse(text).ok().filter(|it| it.local().is_some());
            account.ok_or_else(|| InvalidAdminAccount(text.clone()))
        };
        self.accounts.iter().map(parse).collect()
    }
}
