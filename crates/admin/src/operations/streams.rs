//! Lists and closes server-to-server streams.

use super::prelude::*;
use crate::streams::{FederationControl, MAX_LISTED_STREAMS, Stream};

/// List this node's server-to-server streams, ordered by domain, at most 512.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListStreams {
    /// Only the streams with this remote domain.
    pub domain: Option<String>,
}

/// Server-to-server streams.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Streams {
    /// The streams, ordered by remote domain.
    pub streams: Vec<Stream>,
}

impl Operation for ListStreams {
    type Answer = Streams;
    const SPEC: OperationSpec = OperationSpec::read(
        "list_streams",
        "streams",
        &[AdminRole::Operate, AdminRole::Viewer, AdminRole::Support],
    );

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Streams> {
        let mut streams = federation(cx)?.list(self.domain.as_deref());
        streams.truncate(MAX_LISTED_STREAMS);
        Ok(Streams { streams })
    }
}

/// Close this node's streams with a remote server once their queues are sent.
///
/// If that server was unreachable, the next stanza tries to connect again at once.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CloseStreams {
    /// The remote server's domain.
    pub domain: String,
}

/// Streams are being closed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClosedStreams {
    /// The number of streams.
    pub streams: usize,
}

impl Operation for CloseStreams {
    type Answer = ClosedStreams;
    const SPEC: OperationSpec = OperationSpec::write("close_streams", "closed", OPERATORS);

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<ClosedStreams> {
        let streams = federation(cx)?.close(&self.domain);
        Ok(ClosedStreams { streams })
    }
}

fn federation<'a>(cx: &'a OperationContext<'_>) -> AdminResult<&'a dyn FederationControl> {
    let off = || {
        AdminError::refused(
            "no server with federation runs here: start it with federation.address set",
        )
    };
    cx.streams.as_deref().ok_or_else(off)
}
