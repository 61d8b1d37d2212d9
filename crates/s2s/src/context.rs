//! The context shared by all s2s streams.

use std::fmt;
use std::sync::Arc;

use rookery_delivery::{Nodes, Notice, PeerMessage, ServiceInlet};
use rookery_lifecycle::{Clock, DrainSignal, Settings, TaskScope};
use rookery_tls::ServerTls;

use crate::admission::Admission;
use crate::bidi::BidiStreams;
use crate::config::Federation;
use crate::duplicates::DuplicateFilter;
use crate::metrics::Metrics;
use crate::policy::Policy;
use crate::received::ResumableStreams;
use crate::resolver::Resolver;

/// Everything needed to connect to a remote server.
pub(crate) struct Connector {
    pub(crate) stream: Settings<rookery_stream::Config>,
    pub(crate) policy: Arc<Policy>,
    pub(crate) resolver: Resolver,
    pub(crate) tls: ServerTls,
}

/// The dependencies and state shared by all s2s streams.
pub(crate) struct S2sContext {
    pub(crate) connector: Connector,
    /// Receives inbound stanzas for routing.
    pub(crate) inlet: Arc<dyn ServiceInlet>,
    /// The other nodes of the cluster; `None` on a single node.
    pub(crate) nodes: Option<Arc<dyn Nodes>>,
    pub(crate) clock: Clock,
    pub(crate) scope: TaskScope,
    pub(crate) drain: DrainSignal,
    pub(crate) metrics: Metrics,
    pub(crate) settings: Settings<Federation>,
    pub(crate) admission: Arc<Admission>,
    /// The inbound streams that can be resumed.
    pub(crate) streams: ResumableStreams,
    pub(crate) repeats: DuplicateFilter,
    /// The inbound streams that can carry our stanzas.
    pub(crate) bidi_streams: BidiStreams,
}

// === impl S2sContext ===

impl S2sContext {
    /// Sends a federation notice (a suspension or a block list update) to the other cluster nodes.
    pub(crate) fn notify_peers(&self, notice: &Notice) {
        let Some(nodes) = &self.nodes else { return };
        for node in nodes.others() {
            let message = PeerMessage::Notice(notice.clone());
            if nodes.post(node, message.into()).is_err() {
                tracing::debug!("federation notice not sent to a cluster node");
            }
        }
    }
}

impl fmt::Debug for S2sContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S2sContext").finish_non_exhaustive()
    }
}
