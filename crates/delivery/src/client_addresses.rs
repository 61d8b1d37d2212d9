//! The IP addresses of the clients that are connected to this node.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_stanza::Jid;

/// The addresses of this node's client connections, by the full JID that each has bound. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ClientIpsByJid(Arc<Mutex<HashMap<Jid, SocketAddr>>>);

/// Keeps one connection in [`ClientIpsByJid`] until it is dropped.
#[derive(Debug)]
pub struct ClientIpRegistration {
    addresses: ClientIpsByJid,
    jid: Jid,
    peer: SocketAddr,
}

impl ClientIpsByJid {
    /// Records the connection of a session. It replaces an earlier connection with the same JID.
    pub fn insert(&self, jid: Jid, peer: SocketAddr) -> ClientIpRegistration {
        self.0.lock().insert(jid.clone(), peer);
        let addresses = self.clone();
        ClientIpRegistration {
            addresses,
            jid,
            peer,
        }
    }

    /// The IP address of the client that has bound `jid`, if it is connected to this node.
    pub fn get(&self, jid: &Jid) -> Option<IpAddr> {
        self.0.lock().get(jid).map(|peer| peer.ip().to_canonical())
    }
}

impl Drop for ClientIpRegistration {
    fn drop(&mut self) {
        let mut addresses = self.addresses.0.lock();
        if addresses.get(&self.jid) == Some(&self.peer) {
            addresses.remove(&self.jid);
        }
    }
}
