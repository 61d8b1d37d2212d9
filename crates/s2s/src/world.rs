//! What all streams with other servers share.

use std::fmt;
use std::sync::Arc;

use rookery_delivery::{Nodes, Notice, PeerMessage, ServiceInlet};
use rookery_lifecycle::{Clock, DrainSignal, Settings, TaskScope};
use rookery_tls::ServerTls;

use crate::admission::Admission;
use crate::config::Federation;
use crate::metrics::Metrics;
use crate::policy::Policy;
use crate::received::Streams;
use crate::repeats::Repeats;
use crate::resolver::Resolver;
use crate::two_way::TwoWay;

/// What it takes to reach another server.
pub(crate) struct Reach {
    pub(crate) stream: Settings<rookery_stream::Config>,
    pub(crate) policy: Arc<Policy>,
    pub(crate) resolver: Resolver,
    pub(crate) tls: ServerTls,
}

/// What all streams share.
pub(crate) struct World {
    pub(crate) reach: Reach,
    /// Where stanzas go.
    pub(crate) inlet: Arc<dyn ServiceInlet>,
    /// The other nodes, if there are any.
    pub(crate) nodes: Option<Arc<dyn Nodes>>,
    pub(crate) clock: Clock,
    pub(crate) scope: TaskScope,
    pub(crate) drain: DrainSignal,
    pub(crate) metrics: Metrics,
    pub(crate) settings: Settings<Federation>,
    pub(crate) admission: Arc<Admission>,
    /// Those of others that can be taken up again.
    pub(crate) streams: Streams,
    pub(crate) repeats: Repeats,
    /// Those that may carry our stanzas.
    pub(crate) two_way: TwoWay,
}

// === impl World ===

impl World {
    /// Sends a notice to the other nodes.
    pub(crate) fn notify_peers(&self, notice: &Notice) {
        let Some(nodes) = &self.nodes else { return };
        for node in nodes.others() {
            let message = PeerMessage::Notice(notice.clone());
            if nodes.post(node, message.into()).is_err() {
                tracing::debug!("a node does not hear what another one knows of a server");
            }
        }
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("World").finish_non_exhaustive()
    }
}
