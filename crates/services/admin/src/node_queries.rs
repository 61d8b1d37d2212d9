//! Asks every node of a cluster for state that only it has, such as its sessions.
//!
//! Queries and rows travel as JSON. A node that does not know a query counts as missing.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{AdminError, AdminResult};
use crate::operations::NODE_QUERIES;
use crate::services::{AdminServices, LocalNode};

/// The part of an operation that runs on every node.
pub(crate) trait NodeQuery: Serialize + DeserializeOwned {
    type Row: Serialize + DeserializeOwned;
    const NAME: &'static str;

    /// Answers for this node. The number of rows must be bounded.
    fn answer(&self, node: &LocalNode, now: u64) -> Vec<Self::Row>;
}

/// A query whose request and rows are JSON.
pub(crate) struct AnyNodeQuery {
    name: &'static str,
    answer: fn(Value, &LocalNode, u64) -> serde_json::Result<Vec<u8>>,
}

/// The rows of all nodes that answered.
pub(crate) struct NodeRows<Row> {
    pub(crate) rows: Vec<Row>,
    pub(crate) missing_nodes: Vec<u64>,
}

impl AnyNodeQuery {
    pub(crate) const fn of<Q: NodeQuery>() -> Self {
        Self {
            name: Q::NAME,
            answer: |query, node, now| {
                serde_json::to_vec(&serde_json::from_value::<Q>(query)?.answer(node, now))
            },
        }
    }
}

impl<Row> NodeRows<Row> {
    /// Returns the rows, or fails if a node did not answer.
    pub(crate) fn complete(self) -> AdminResult<Vec<Row>> {
        match self.missing_nodes.first() {
            None => Ok(self.rows),
            Some(node) => Err(AdminError::node_missing(*node)),
        }
    }
}

impl AdminServices {
    /// Runs a query on this node and on all others.
    pub(crate) async fn on_all_nodes<Q: NodeQuery>(
        &self,
        query: Q,
    ) -> AdminResult<NodeRows<Q::Row>> {
        let (mut rows, mut missing_nodes) = (query.answer(self.node()?, self.now()), Vec::new());
        if let Some(cluster) = &self.cluster {
            let request = serde_json::to_vec(&(Q::NAME, query))?;
            for (node, answer) in cluster.ask_other_nodes(request.into()).await {
                match answer.and_then(|it| serde_json::from_slice::<Vec<Q::Row>>(&it).ok()) {
                    Some(more) => rows.extend(more),
                    None => missing_nodes.push(node),
                }
            }
        }
        Ok(NodeRows {
            rows,
            missing_nodes,
        })
    }
}

/// Answers the query of another node.
pub(crate) fn answer(services: &AdminServices, request: &[u8]) -> Option<Vec<u8>> {
    let (name, query): (String, Value) = serde_json::from_slice(request).ok()?;
    let known = NODE_QUERIES.iter().find(|it| it.name == name)?;
    (known.answer)(query, services.node.as_ref()?, services.now()).ok()
}
