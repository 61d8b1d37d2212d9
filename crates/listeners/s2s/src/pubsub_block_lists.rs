//! Carries the stanzas of the block lists that other servers publish by pubsub (XEP-0060).
//!
//! Only the cluster node that has the s2s stream to the publishing service subscribes. The replies may reach any node,
//! which forwards them to the others. A node that has missed a block list requests the list itself.

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::FederationBlockUpdate;
use rookery_stanza::{BareJid, Jid, Stanza};

use crate::context::S2sContext;

/// How often to check whether a block list needs to be requested.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Requests the block lists whenever they are due, until the node drains.
pub(crate) async fn refresh_loop(context: Arc<S2sContext>) {
    let mut drain = context.drain.clone();
    let Ok(own) = Jid::parse(context.connector.policy.name()) else {
        return;
    };
    let has_stream = |service: &Jid| {
        let nodes = context
            .nodes
            .as_ref()
            .zip(BareJid::parse(service.domain()).ok());
        nodes.is_none_or(|(nodes, domain)| nodes.home(&domain).is_none())
    };
    loop {
        for request in context.lists.due_requests(&own, has_stream) {
            context.send(Some(request));
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = drain.draining() => return,
        }
    }
}

/// Removes block list stanzas from an inbound batch, applies them and forwards them to the other nodes.
pub(crate) fn extract_block_list_stanzas(context: &S2sContext, stanzas: &mut Vec<Stanza>) {
    let own = context.connector.policy.name();
    stanzas.retain(|stanza| {
        let is_for_server = stanza.to.as_ref().is_some_and(|to| to.as_str() == own);
        let Some(requests) = is_for_server
            .then(|| context.lists.apply_stanza(stanza))
            .flatten()
        else {
            return true;
        };
        // The next page may reach another node, which must have this one by then.
        context.notify_peers(&FederationBlockUpdate::BlockList(stanza.clone()));
        for request in requests {
            context.send(Some(request));
        }
        false
    });
}
