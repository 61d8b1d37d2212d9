//! Combines the nodes' faults into one state for each service.

use rookery_telemetry::{MetricLabel as _, Service, ServiceHealth};

use super::prelude::*;
use crate::fields::to_text;

/// The state of a service. One with several causes has a row for each.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceState {
    /// `handshakes`, `logins`, `messages`, `rooms`, `uploads`, `federation`, `push`, `webhooks`, `directories`,
    /// `components` or `backups`.
    service: String,
    /// `ok`, `degraded`, or `unused` if the service is not set up.
    state: String,
    /// The cause, as in the metric `rookery_service_degraded`.
    cause: Option<String>,
    since: Option<Timestamp>,
    /// The nodes that have the fault.
    nodes: Vec<u64>,
    /// The cause in words, with the latest error.
    detail: Option<String>,
}

impl ServiceState {
    fn new(service: Service, state: &str) -> Self {
        Self {
            service: service.value().to_owned(),
            state: state.to_owned(),
            cause: None,
            since: None,
            nodes: Vec::new(),
            detail: None,
        }
    }

    /// The faults of one node.
    pub(super) fn of_node(node: &LocalNode) -> Vec<Self> {
        let faults = ServiceHealth::of(&node.metrics).degradations().into_iter();
        let states = faults.map(|it| Self {
            cause: Some(it.fault.cause().to_owned()),
            since: Some(Timestamp::rounded(it.since)),
            nodes: vec![node.id],
            detail: Some(format!("{}: {}", it.fault.text(), it.detail)),
            ..Self::new(it.fault.service(), "degraded")
        });
        states.collect()
    }

    /// Lists every service, with the faults of all nodes.
    pub(super) fn of_cluster(faults: impl Iterator<Item = Self>, unused: &[Service]) -> Vec<Self> {
        let mut rows: Vec<Self> = Vec::new();
        for fault in faults {
            match rows
                .iter_mut()
                .find(|it| (&it.service, &it.cause) == (&fault.service, &fault.cause))
            {
                Some(known) => {
                    known.since = known.since.min(fault.since);
                    known.nodes.extend(fault.nodes);
                }
                None => rows.push(fault),
            }
        }
        for service in Service::VALUES {
            if rows.iter().all(|it| it.service != service.value()) {
                rows.push(Self::new(
                    *service,
                    if unused.contains(service) {
                        "unused"
                    } else {
                        "ok"
                    },
                ));
            }
        }
        rows
    }

    /// Describes the fault, if the service has one.
    pub fn problem(&self) -> Option<String> {
        let (service, detail, since) = (
            &self.service,
            self.detail.as_ref()?,
            String::from(self.since?),
        );
        let nodes = to_text(&self.nodes.clone().into());
        let noun = if self.nodes.len() == 1 {
            "node"
        } else {
            "nodes"
        };
        Some(format!(
            "{service}: degraded on {noun} {nodes} since {since}: {detail}"
        ))
    }
}
