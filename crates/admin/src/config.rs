//! `[admin]`: access to the administration API.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::AdminTokenConfig;

/// `[admin]`: access to the administration API. The server's own user connects through a local socket, as
/// `rookery user` and other commands do. Others use HTTP on `[listener.ops]` with a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AdminConfig {
    /// The socket; only the server's own user, and root, can use it. A path has at most 107 bytes.
    /// The default is `admin.sock` in `data_dir`.
    pub socket: Option<PathBuf>,
    /// The bearer tokens that the administration API accepts.
    pub token: Vec<AdminTokenConfig>,
}
