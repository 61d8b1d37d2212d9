//! One public TCP port of the Proxy Accept Socket Service (XEP-0003). Accepts incoming connections
//! (*callers*) one at a time, and relays each to the user who opened the port (its *owner*).

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_lifecycle::handle_accept;
use rookery_stanza::{BareJid, IqType, Jid, Stanza, StanzaType};
use rookery_xml::Element;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{NAMESPACE, ProxyAcceptSocketState, address_element};

/// How long the port's owner has to accept an incoming connection and to connect to the proxy.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a relayed connection stays open after one side has disconnected, so that the last bytes
/// can arrive.
const LINGER: Duration = Duration::from_secs(2);

/// The pause after an incoming connection was refused or timed out. It keeps remote hosts from
/// flooding the port's owner with IQ requests.
const REFUSAL_PAUSE: Duration = Duration::from_millis(200);

/// A public TCP port that a user, its owner, has opened through the service.
#[derive(Debug)]
pub(super) struct ProxyAcceptSocketPort {
    number: u16,
    pub(super) owner: Jid,
    /// The service's XMPP domain at which the user requested this TCP port.
    pub(super) domain: BareJid,
    is_oneshot: bool,
    closed: CancellationToken,
    expired: Notify,
    /// The pending IQ that asks the owner to accept an incoming connection: its id, and the channel
    /// that receives the answer (true to accept).
    awaited: Mutex<Option<(String, oneshot::Sender<bool>)>>,
}

impl ProxyAcceptSocketPort {
    pub(super) fn new(number: u16, owner: Jid, domain: BareJid, is_oneshot: bool) -> Self {
        Self {
            number,
            owner,
            domain,
            is_oneshot,
            closed: CancellationToken::new(),
            expired: Notify::new(),
            awaited: Mutex::default(),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        !self.closed.is_cancelled()
    }

    /// Stops listening. A transfer in progress continues.
    pub(super) fn close(&self) {
        self.closed.cancel();
    }

    /// Stops listening on this TCP port, and notifies the user who opened it.
    pub(super) fn expire_now(&self) {
        self.expired.notify_one();
    }

    /// Handles an IQ response in which the port's owner accepts or refuses an incoming TCP
    /// connection. Ignores a response that does not match the pending request.
    pub(super) fn handle_response(&self, response: &Stanza) {
        let is_answer = |(id, _): &mut (String, _)| {
            response.id.as_deref() == Some(id) && response.from.as_ref() == Some(&self.owner)
        };
        if let Some((_, answer)) = self.awaited.lock().take_if(is_answer) {
            // Ignore a send error: the waiting task has timed out and dropped the receiver.
            answer
                .send(response.kind == StanzaType::Iq(IqType::Result))
                .unwrap_or_default();
        }
    }

    fn request(&self, id: String, children: impl IntoIterator<Item = Element>) -> Stanza {
        let query = children
            .into_iter()
            .fold(Element::new("query", NAMESPACE), Element::with_child);
        let request = Stanza::iq(IqType::Set, id).with_payload(query);
        request
            .with_from(self.domain.to_jid())
            .with_to(self.owner.clone())
    }
}

/// Serves a port until it has closed and its last transfer has ended.
pub(super) async fn serve(
    state: Arc<ProxyAcceptSocketState>,
    port: Arc<ProxyAcceptSocketPort>,
    listener: TcpListener,
    lifetime: Duration,
) {
    let relay = &state.dependencies.relay;
    let mut closed = pin!(async {
        tokio::select! {
            () = port.closed.cancelled() => None,
            () = port.expired.notified() => Some("expire"),
            () = sleep(lifetime) => Some("expire"),
        }
    });
    let (reason, transfer) = loop {
        let sockets = tokio::select! {
            reason = &mut closed => break (reason, None),
            sockets = Box::pin(next_pair(&state, &port, &listener)) => sockets,
        };
        let mut transfer = Box::pin(relay.copy(sockets, LINGER));
        if port.is_oneshot {
            break (Some("oneshot"), Some(transfer));
        }
        tokio::select! {
            reason = &mut closed => break (reason, Some(transfer)),
            () = &mut transfer => {}
        }
    };
    drop(listener);
    port.close();
    if transfer.is_none() {
        state.ports.lock().remove(&port.number);
    }
    let notice = reason.map(|reason| {
        let flags = [reason, "close"].map(|name| Element::new(name, NAMESPACE));
        let proxy = state.address_element("proxy", port.number);
        port.request(
            format!("pass-close-{}", port.number),
            flags.into_iter().chain([proxy]),
        )
    });
    state.send(notice, None).await;
    if let Some(transfer) = transfer {
        transfer.await;
        state.ports.lock().remove(&port.number);
    }
}

/// Waits until the user who opened the port accepts an incoming TCP connection. Returns the two
/// connections to relay between: the incoming one and the user's.
async fn next_pair(
    state: &ProxyAcceptSocketState,
    port: &ProxyAcceptSocketPort,
    listener: &TcpListener,
) -> [TcpStream; 2] {
    loop {
        if let Some((caller, address)) = handle_accept(listener.accept().await, "pass").await
            && let Ok(Some(owner)) =
                timeout(CONNECT_TIMEOUT, connect_owner(state, port, address)).await
        {
            return [caller, owner];
        }
        sleep(REFUSAL_PAUSE).await;
    }
}

/// Asks the port's owner to accept a connection from `caller`, and waits for the owner to connect
/// to a second port (XEP-0003, "Incoming Connections").
async fn connect_owner(
    state: &ProxyAcceptSocketState,
    port: &ProxyAcceptSocketPort,
    caller: SocketAddr,
) -> Option<TcpStream> {
    let owner_address = owner_address(state, port).await?;
    let (number, listener) = state.bind(|_| true)?;
    let (id, (answer, answered)) = (
        format!("pass-{number}-{}", caller.port()),
        oneshot::channel(),
    );
    *port.awaited.lock() = Some((id.clone(), answer));
    let addresses = [
        address_element("client", caller),
        state.address_element("proxy", number),
    ];
    state.send(Some(port.request(id, addresses)), None).await;
    answered.await.ok().filter(|is_accepted| *is_accepted)?;
    loop {
        // XEP-0003 does not authenticate the owner's connection, so accept it only from the IP
        // address of the owner's XMPP client.
        let (socket, peer) = listener.accept().await.ok()?;
        if peer.ip().to_canonical() == owner_address {
            return Some(socket);
        }
    }
}

/// The IP address of the owner's XMPP connection, which may be on another node.
async fn owner_address(
    state: &ProxyAcceptSocketState,
    port: &ProxyAcceptSocketPort,
) -> Option<IpAddr> {
    if let Some(address) = state.dependencies.clients.address(&port.owner) {
        return Some(address);
    }
    let nodes = state.dependencies.nodes.as_ref()?;
    let mut sessions = nodes.sessions(&port.owner.bare()).into_iter();
    let (_, node) = sessions.find(|(session, _)| session.jid == port.owner)?;
    let answer = nodes
        .call_service(node, port.domain.as_str(), port.owner.to_string().into())
        .await?;
    str::from_utf8(&answer).ok()?.parse().ok()
}
