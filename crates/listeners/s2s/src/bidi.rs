//! XEP-0288: Bidirectional Server-to-Server Connections. Tracks the inbound streams that can carry our stanzas.

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

use crate::outbound::SendQueuedStanzasRequest;
use crate::pair::DomainPair;

pub(crate) const FEATURE: &str = "urn:xmpp:features:bidi";
pub(crate) const NAMESPACE: &str = "urn:xmpp:bidi";

/// Inbound bidirectional streams (XEP-0288) that are available for sending our stanzas, keyed by
/// remote domain. Each stream serves only one outbound queue at a time.
#[derive(Debug, Default)]
pub(crate) struct BidiStreams {
    free: Mutex<HashMap<String, Vec<BidiStream>>>,
    /// Notified when a stream is added.
    added: Notify,
}

/// An inbound stream on which this server may also send stanzas (XEP-0288).
#[derive(Clone, Debug)]
pub(crate) struct BidiStream {
    /// The id by which the stream can be resumed (XEP-0198), if it is resumable.
    pub(crate) id: Option<String>,
    /// The local domains that the stream may send for.
    pub(crate) local_domains: Vec<String>,
    /// Channel that asks the connection's task to send the stanzas of an outbound queue.
    pub(crate) send_requests: mpsc::Sender<SendQueuedStanzasRequest>,
}

// === impl BidiStreams ===

impl BidiStreams {
    /// Registers a bidirectional stream from `remote` as available for sending our stanzas.
    pub(crate) fn add(&self, remote: &str, carrier: BidiStream) {
        self.remove(remote, &carrier.send_requests);
        let mut free = self.free.lock();
        free.entry(remote.to_owned()).or_default().push(carrier);
        drop(free);
        self.added.notify_waiters();
    }

    /// Removes a bidirectional stream from the available ones, because it now carries our stanzas or has ended.
    pub(crate) fn remove(&self, remote: &str, orders: &mpsc::Sender<SendQueuedStanzasRequest>) {
        let mut free = self.free.lock();
        if let Some(carriers) = free.get_mut(remote) {
            let is_it = |it: &BidiStream| {
                it.send_requests.same_channel(orders) || it.send_requests.is_closed()
            };
            carriers.retain(|carrier| !is_it(carrier));
            if carriers.is_empty() {
                free.remove(remote);
            }
        }
    }

    /// Passes a request to send queued stanzas to an available bidirectional stream that is
    /// authenticated for `pair`. Returns the request as the error if there is no such stream.
    ///
    /// If `id` is given, only the stream with that resumption id qualifies.
    pub(crate) fn assign(
        &self,
        pair: &DomainPair,
        id: Option<&str>,
        mut order: SendQueuedStanzasRequest,
    ) -> Result<(), SendQueuedStanzasRequest> {
        let fits = |carrier: &BidiStream| {
            carrier.local_domains.contains(&pair.local) && carrier.matches_id(id)
        };
        loop {
            let mut free = self.free.lock();
            let carriers = free.get_mut(&pair.remote);
            let Some(carrier) = carriers.and_then(|all| {
                let at = all.iter().position(fits)?;
                Some(all.remove(at))
            }) else {
                return Err(order);
            };
            drop(free);
            match carrier.send_requests.try_send(order) {
                Ok(()) => return Ok(()),
                Err(refused) => order = refused.into_inner(),
            }
        }
    }

    /// Waits until a bidirectional stream from the domain `remote` can send our stanzas. If `id` is
    /// given, waits for the stream with that resumption id; otherwise waits for a newly added one.
    pub(crate) async fn free(&self, remote: &str, id: Option<&str>) {
        let mut counts = id.is_some();
        loop {
            let added = self.added.notified();
            let is_free = |all: &Vec<BidiStream>| all.iter().any(|carrier| carrier.matches_id(id));
            if counts && self.free.lock().get(remote).is_some_and(is_free) {
                return;
            }
            added.await;
            counts = true;
        }
    }
}

// === impl BidiStream ===

impl BidiStream {
    fn matches_id(&self, id: Option<&str>) -> bool {
        id.is_none() || self.id.as_deref() == id
    }
}
