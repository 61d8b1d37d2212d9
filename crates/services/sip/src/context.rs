//! The state that all parts of a running gateway share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rookery_delivery::{
    ClusterPeerRouting, FlowControlPermit, NodeId, RoutedPayload, RoutedStanzas, ServiceStanzaSink,
};
use rookery_homes::ServiceActors;
use rookery_lifecycle::{Clock, DomainSet, TaskScope};
use rookery_stanza::{BareJid, Stanza, StanzaDedupId};

use crate::config::SipConfig;
use crate::home::{SipDomainActorInput, SipDomainState};
use crate::inbound::InFlightSipMessages;
use crate::metrics::SipMetrics;
use crate::outbound::SipSendQueues;
use crate::transport::{SipEndpoint, SipProxy};

/// The state that all parts of a running gateway share.
pub(crate) struct SipGatewayContext {
    pub(crate) config: SipConfig,
    /// The XMPP domains whose users may use the gateway.
    pub(crate) hosts: DomainSet,
    /// The proxy of each SIP domain.
    pub(crate) proxies: BTreeMap<BareJid, SipProxy>,
    pub(crate) endpoint: Arc<SipEndpoint>,
    pub(crate) homes: Arc<ServiceActors<SipDomainState>>,
    pub(crate) outbound: SipSendQueues,
    pub(crate) bounces: InFlightSipMessages,
    pub(crate) router: Arc<dyn ServiceStanzaSink>,
    pub(crate) nodes: Option<Arc<dyn ClusterPeerRouting>>,
    /// One task for each SIP transaction in progress.
    pub(crate) tasks: TaskScope,
    /// Whether the node is draining. A draining node answers the SIP proxy's `OPTIONS` health
    /// checks with 503, but still handles other requests.
    pub(crate) is_draining: AtomicBool,
    pub(crate) clock: Clock,
    pub(crate) metrics: SipMetrics,
}

impl SipGatewayContext {
    /// The other cluster node that handles this SIP domain; `None` if this node handles it.
    pub(crate) fn other_home(&self, domain: &BareJid) -> Option<NodeId> {
        self.nodes.as_ref()?.home(domain)
    }

    /// Whether the SIP proxy should keep sending requests to this node: false while it drains or
    /// stops.
    pub(crate) fn is_in_service(&self) -> bool {
        !self.is_draining.load(Ordering::Relaxed) && !self.homes.is_stopping()
    }

    /// Sends an event to a SIP domain's actor. Does nothing if another node handles the domain, or
    /// if this node is stopping.
    pub(crate) fn send_event(self: &Arc<Self>, domain: &BareJid, event: SipDomainActorInput) {
        if self.other_home(domain).is_none() && !self.homes.is_stopping() {
            self.homes.deliver_event(self, domain.clone(), event);
        }
    }

    /// Routes a stanza to an XMPP user. Waits while the server is overloaded.
    pub(crate) async fn route(
        &self,
        stanza: Stanza,
        dedup_id: Option<StanzaDedupId>,
        permit: Option<FlowControlPermit>,
    ) {
        let content = RoutedPayload::One(stanza, dedup_id);
        let batch = vec![RoutedStanzas { content, permit }];
        if let Some(accepted) = self.router.submit_with_backpressure(batch) {
            accepted.await;
        }
    }
}
