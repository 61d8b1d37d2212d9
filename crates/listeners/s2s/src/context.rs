//! The context shared by all s2s streams.

use std::fmt;
use std::sync::Arc;

use rookery_delivery::{
    ClusterPeerRouting, FederationBlockUpdate, Hooks, PeerMessage, RoutedPayload, RoutedStanzas,
    ServiceStanzaSink,
};
use rookery_lifecycle::{Clock, DrainSignal, ReloadableSettings, TaskScope};
use rookery_spam_lists::ListRegistry;
use rookery_stanza::Stanza;
use rookery_tls::S2sTls;

use crate::admission::InboundConnectionLimiter;
use crate::bidi::BidiStreams;
use crate::config::FederationConfig;
use crate::duplicates::DuplicateMessageFilter;
use crate::metrics::S2sMetrics;
use crate::policy::FederationPolicy;
use crate::received::ResumableS2sStreams;
use crate::resolver::S2sResolver;
use crate::webhook_checks::CheckQueues;

/// Everything needed to connect to a remote server.
pub(crate) struct S2sConnector {
    pub(crate) stream: ReloadableSettings<rookery_stream::ClientStreamConfig>,
    pub(crate) policy: Arc<FederationPolicy>,
    pub(crate) resolver: S2sResolver,
    pub(crate) tls: S2sTls,
}

/// The dependencies and state shared by all s2s streams.
pub(crate) struct S2sContext {
    pub(crate) connector: S2sConnector,
    /// Takes the stanzas received from remote servers, and routes them to their recipients.
    pub(crate) inlet: Arc<dyn ServiceStanzaSink>,
    /// The other nodes of the cluster; `None` on a single node.
    pub(crate) nodes: Option<Arc<dyn ClusterPeerRouting>>,
    pub(crate) lists: Arc<ListRegistry>,
    pub(crate) hooks: Hooks,
    pub(crate) checks: CheckQueues,
    pub(crate) clock: Clock,
    pub(crate) scope: TaskScope,
    pub(crate) drain: DrainSignal,
    pub(crate) metrics: S2sMetrics,
    pub(crate) settings: ReloadableSettings<FederationConfig>,
    pub(crate) admission: Arc<InboundConnectionLimiter>,
    /// The inbound streams that can be resumed.
    pub(crate) streams: ResumableS2sStreams,
    pub(crate) duplicates: DuplicateMessageFilter,
    /// The inbound streams that can carry our stanzas.
    pub(crate) bidi_streams: BidiStreams,
}

// === impl S2sContext ===

impl S2sContext {
    /// Routes a stanza of this server's own, such as an error reply, like any other.
    pub(crate) fn send(&self, stanza: Option<Stanza>) {
        let Some(stanza) = stanza else { return };
        let routed = RoutedStanzas {
            content: RoutedPayload::One(stanza, None),
            permit: None,
        };
        if let Some(passing) = self.inlet.submit_with_backpressure(vec![routed])
            && self.scope.spawn("s2s-answer", passing).is_err()
        {
            tracing::debug!("stanza to a remote server not sent: the node is stopping");
        }
    }

    /// Tells the other cluster nodes that a remote sender is temporarily blocked, or that a block list has changed.
    pub(crate) fn notify_peers(&self, notice: &FederationBlockUpdate) {
        let Some(nodes) = &self.nodes else { return };
        for node in nodes.others() {
            let message = PeerMessage::Notice(notice.clone());
            if nodes.post(node, message.into()).is_err() {
                tracing::debug!("cannot notify another node of a change in blocked senders");
            }
        }
    }
}

impl fmt::Debug for S2sContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S2sContext").finish_non_exhaustive()
    }
}
