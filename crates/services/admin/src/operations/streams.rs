//! Lists and closes server-to-server streams.

use super::prelude::*;
use crate::error::ErrorCode;
use crate::streams::{FederationControl, MAX_LISTED_STREAMS, Stream};

/// List the server-to-server streams of all nodes, ordered by domain, at most 512.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListStreams {
    /// Only the streams with this remote domain.
    pub domain: Option<String>,
    /// Only the streams of the node with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
}

/// Server-to-server streams.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Streams {
    /// The streams, ordered by remote domain.
    pub streams: Vec<Stream>,
    /// The nodes that did not answer, whose streams are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<u64>,
}

impl Operation for ListStreams {
    type Answer = Streams;
    const SPEC: OperationSpec = OperationSpec::read(
        "list_streams",
        "streams",
        &[AdminRole::Operate, AdminRole::Viewer, AdminRole::Support],
    );

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Streams> {
        check_federation(cx)?;
        let NodeRows {
            rows: mut streams,
            missing_nodes,
        } = cx.on_all_nodes(self).await?;
        streams.sort();
        streams.truncate(MAX_LISTED_STREAMS);
        Ok(Streams {
            streams,
            missing_nodes,
        })
    }
}

impl NodeQuery for ListStreams {
    type Row = Stream;
    const NAME: &'static str = "list_streams";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<Stream> {
        let streams =
            federation(node, self.node).map(|it| it.list(node.id, self.domain.as_deref()));
        streams
            .into_iter()
            .flatten()
            .take(MAX_LISTED_STREAMS)
            .collect()
    }
}

/// Close all nodes' streams with a remote server once their queues are sent.
///
/// If that server was unreachable, the next stanza tries to connect again at once.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CloseStreams {
    /// The remote server's domain.
    pub domain: String,
    /// Only the streams of the node with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
}

/// Streams are being closed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClosedStreams {
    /// The number of streams.
    pub streams: usize,
    /// The nodes that did not answer, whose streams are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<u64>,
}

impl Operation for CloseStreams {
    type Answer = ClosedStreams;
    const SPEC: OperationSpec = OperationSpec::write("close_streams", "closed", OPERATORS);

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<ClosedStreams> {
        check_federation(cx)?;
        let NodeRows {
            rows,
            missing_nodes,
        } = cx.on_all_nodes(self).await?;
        Ok(ClosedStreams {
            streams: rows.into_iter().sum(),
            missing_nodes,
        })
    }
}

impl NodeQuery for CloseStreams {
    type Row = usize;
    const NAME: &'static str = "close_streams";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<usize> {
        vec![federation(node, self.node).map_or(0, |it| it.close(&self.domain))]
    }
}

/// The streams of this node, unless another node is wanted.
fn federation(node: &LocalNode, wanted: Option<u64>) -> Option<&dyn FederationControl> {
    node.streams
        .as_deref()
        .filter(|_| wanted.is_none_or(|id| id == node.id))
}

fn check_federation(cx: &OperationContext<'_>) -> AdminResult<()> {
    let off = || {
        ErrorCode::NotEnabled
            .refuse("no server with federation runs here: start it with federation.address set")
    };
    let node = cx.node.as_ref().filter(|it| it.streams.is_some());
    node.map(drop).ok_or_else(off)
}
