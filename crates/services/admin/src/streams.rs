//! Server-to-server streams, as operators see them.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of streams in one answer.
pub const MAX_LISTED_STREAMS: usize = 512;

/// Administration of server-to-server streams.
pub trait FederationControl: Send + Sync + fmt::Debug {
    /// Lists the streams with `domain`, or all streams, ordered by domain. `node` is this node's id.
    fn list(&self, node: u64, domain: Option<&str>) -> Vec<Stream>;

    /// Closes the streams with `domain`, and returns their number.
    fn close(&self, domain: &str) -> usize;
}

/// A server-to-server stream.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Stream {
    /// The remote domain; absent until it is authenticated.
    pub domain: Option<String>,
    /// The local domain.
    pub host: Option<String>,
    /// `in` if the stream carries the remote server's stanzas, `out` if it carries this server's.
    pub direction: Direction,
    /// The remote address; absent while it is being resolved.
    pub address: Option<String>,
    /// How many stanzas are queued or unacknowledged.
    pub waiting: usize,
    /// The id of the node that has the stream.
    #[serde(default)]
    pub node: u64,
}

/// The direction of a stream.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    /// The stream carries stanzas from the remote server.
    In,
    /// The stream carries stanzas to the remote server.
    Out,
}
