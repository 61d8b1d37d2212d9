//! Receives SIP messages: reads the listeners, admits or refuses each request, and sends its response.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rookery_lifecycle::{TaskSpawnError, handle_accept};
use rookery_stanza::BareJid;
use rsipstack::sip::{Method, Request, SipMessage};
use rsipstack::transaction::TransactionReceiver;
use rsipstack::transaction::key::TransactionRole;
use rsipstack::transaction::transaction::Transaction;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::framing::{MAX_MESSAGE_BYTES, parse_datagram};
use super::parser::ParsedSipMessage;
use super::stream::SipConnectionHandle;
use super::{ReceivedSipMessage, SipEndpoint, SipListeners, convert, udp_connection};
use crate::config::SipTransport;
use crate::context::SipGatewayContext;
use crate::message::{SipHeaders, SipMethod, SipRequest, SipResponse, random_id};
use crate::metrics::{SipRefusalReason, SipRequestDirection, SipResponseClass};
use crate::order::{InboundMessageSequencer, MessageSequenceGuard};
use crate::{inbound, pager, status};

const ALLOW: &str = "MESSAGE, SUBSCRIBE, NOTIFY, OPTIONS";

/// The `To` tag of responses that are sent without a SIP transaction. It is constant, because a
/// retransmitted request must get the same tag (RFC 3261 §8.2.7).
const STATELESS_TAG: &str = "rookery";

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A request that has passed all checks.
struct AdmittedRequest {
    /// The sender's SIP domain.
    domain: BareJid,
    original: Request,
    request: SipRequest,
}

/// Starts the tasks that serve the listeners.
pub(crate) fn serve(
    context: &Arc<SipGatewayContext>,
    listeners: SipListeners,
) -> Result<(), TaskSpawnError> {
    let endpoint = &context.endpoint;
    let (scope, library) = (&endpoint.scope, Arc::clone(&endpoint.transactions));
    scope.spawn("timers", async move { library.process_timer().await })?;
    scope.spawn(
        "admission",
        admit_all(
            Arc::clone(context),
            listeners.received,
            listeners.transactions,
        ),
    )?;
    for socket in &endpoint.udp {
        scope.spawn(
            "UDP",
            read_datagrams(Arc::clone(endpoint), Arc::clone(socket)),
        )?;
    }
    for (listener, transport) in listeners.streams {
        scope.spawn(
            "listener",
            accept_all(Arc::clone(endpoint), listener, transport),
        )?;
    }
    Ok(())
}

async fn read_datagrams(endpoint: Arc<SipEndpoint>, socket: Arc<UdpSocket>) {
    let Ok(connection) = udp_connection(&socket).await else {
        return;
    };
    let mut buffer = vec![0; MAX_MESSAGE_BYTES];
    while !endpoint.received.is_closed() {
        let Ok((length, source)) = socket.recv_from(&mut buffer).await else {
            continue;
        };
        let datagram = buffer.get(..length).unwrap_or_default();
        // Ignore datagrams from untrusted sources without responding, because the source address
        // may be forged. Also ignore blank datagrams, which are keep-alives.
        if !endpoint.admits(source) || datagram.iter().all(|it| matches!(it, b'\r' | b'\n' | 0)) {
            continue;
        }
        let Some(parsed) = parse_datagram(datagram) else {
            endpoint.metrics.count_refusal(SipRefusalReason::Malformed);
            continue;
        };
        let connection = connection.clone();
        // Ignore a send error: it means that the gateway has stopped, and this loop then ends
        // anyway.
        drop(
            endpoint
                .received
                .send(ReceivedSipMessage {
                    parsed,
                    connection,
                    source,
                })
                .await,
        );
    }
}

async fn accept_all(endpoint: Arc<SipEndpoint>, listener: TcpListener, transport: SipTransport) {
    while !endpoint.received.is_closed() {
        let accepted = handle_accept(listener.accept().await, "sip").await;
        let Some((socket, peer)) = accepted.filter(|(_, peer)| endpoint.admits(*peer)) else {
            continue;
        };
        let shared = Arc::clone(&endpoint);
        let task = async move {
            if let Err(error) = accept(&shared, socket, peer, transport).await {
                tracing::warn!(%peer, %error, "cannot accept a connection from a SIP proxy");
            }
        };
        if endpoint.scope.spawn("handshake", task).is_err() {
            endpoint.metrics.count_refusal(SipRefusalReason::Overload);
        }
    }
}

async fn accept(
    endpoint: &Arc<SipEndpoint>,
    socket: TcpStream,
    peer: SocketAddr,
    transport: SipTransport,
) -> io::Result<SipConnectionHandle> {
    match endpoint
        .tls
        .as_ref()
        .filter(|_| transport == SipTransport::Tls)
    {
        Some(tls) => {
            let (socket, _) = timeout(HANDSHAKE_TIMEOUT, tls.accept(socket, None, false)).await??;
            SipConnectionHandle::start(endpoint, socket, peer).await
        }
        None => SipConnectionHandle::start(endpoint, socket, peer).await,
    }
}

/// Checks each received SIP message, passes the accepted ones to `rsipstack`, and starts a task for
/// each new transaction.
async fn admit_all(
    context: Arc<SipGatewayContext>,
    mut received: mpsc::Receiver<ReceivedSipMessage>,
    mut transactions: TransactionReceiver,
) {
    let mut order = InboundMessageSequencer::default();
    while let Some(message) = received.recv().await {
        let source = message.source;
        let mut admitted = admit(&context, message).await;
        // Empty the transaction queue of `rsipstack` after each message, because that queue is
        // unbounded.
        while let Ok(mut transaction) = transactions.try_recv() {
            let task = admitted.take().map(
                |AdmittedRequest {
                     domain,
                     original,
                     request,
                 }| {
                    // The library has seen only the headers that identify the transaction.
                    (transaction.original, transaction.destination) =
                        (original, Some(source.into()));
                    let guard = request.conversation().map(|it| order.push(it));
                    respond(
                        Arc::clone(&context),
                        domain,
                        transaction,
                        request,
                        guard.unwrap_or_default(),
                    )
                },
            );
            if task.is_none_or(|task| context.tasks.spawn("request", task).is_err()) {
                // Drop the request without a response. The proxy then retransmits it or times out.
                context.metrics.count_refusal(SipRefusalReason::Overload);
            }
        }
    }
}

/// Passes a received SIP message to `rsipstack`, or refuses it.
async fn admit(
    context: &SipGatewayContext,
    received: ReceivedSipMessage,
) -> Option<AdmittedRequest> {
    let ReceivedSipMessage {
        parsed: ParsedSipMessage { message, refusal },
        connection,
        source,
    } = received;
    let malformed = || context.metrics.count_refusal(SipRefusalReason::Malformed);
    let (message, admitted) = match message {
        SipMessage::Request(request) if request.method == Method::Ack => return None,
        SipMessage::Request(mut original) => {
            if convert::record_source(&mut original, source).is_none() {
                malformed();
                return None;
            }
            match check(context, &original, refusal, source) {
                Ok((domain, request)) => (
                    convert::key_request(&original, source).into(),
                    Some(AdmittedRequest {
                        domain,
                        original,
                        request,
                    }),
                ),
                Err(refusal) => {
                    let response = convert::to_response(&original, refusal, STATELESS_TAG);
                    let sent = connection.send(response.into(), Some(&source.into())).await;
                    sent.unwrap_or_else(|_| tracing::debug!(%source, "cannot send a SIP response"));
                    return None;
                }
            }
        }
        // Accept a response even if its body was dropped as too large: the gateway never reads it.
        SipMessage::Response(response) => {
            (convert::with_key_headers(response, source).into(), None)
        }
    };
    let (library, source) = (&context.endpoint.transactions, source.into());
    let passed = library
        .on_received_message(message, connection, &source)
        .await;
    passed.inspect_err(|_| malformed()).ok().and(admitted)
}

/// Checks an incoming SIP request, and returns it with its sender's SIP domain. `Err` holds a response to
/// send at once, without a transaction: a refusal, or the answer to `OPTIONS`.
fn check(
    context: &SipGatewayContext,
    original: &Request,
    refusal: Option<u32>,
    source: SocketAddr,
) -> Result<(BareJid, SipRequest), SipResponse> {
    if let Some(status) = refusal {
        context.metrics.count_refusal(SipRefusalReason::Malformed);
        return Err(SipResponse::new(status));
    }
    let Some(request) = convert::from_request(original) else {
        return Err(match original.method {
            Method::Options if !context.is_in_service() => SipResponse::new(503),
            Method::Options => SipResponse::new(200)
                .with("Allow", ALLOW)
                .with("Accept", pager::ACCEPT)
                .with("Allow-Events", "presence"),
            Method::Cancel => SipResponse::new(481),
            _ => SipResponse::new(405).with("Allow", ALLOW),
        });
    };
    let checked = check_sender(context, &request, source).and_then(|domain| {
        check_form(context, original, &request, source)?;
        Ok(domain)
    });
    let domain = checked.inspect_err(|refusal| {
        context.metrics.count_request(
            SipRequestDirection::In,
            request.method(),
            SipResponseClass::of(refusal.status),
        );
    })?;
    Ok((domain, request))
}

/// Checks that the source address may send requests from the domain in the `From` header.
fn check_sender(
    context: &SipGatewayContext,
    request: &SipRequest,
    source: SocketAddr,
) -> Result<BareJid, SipResponse> {
    let from = request.jid("From").map_err(status::from_sender_error)?;
    let proxy = context.proxies.get_key_value(from.domain());
    let trusted = proxy.filter(|(_, proxy)| proxy.config.trusts(source.ip()));
    trusted.map(|(domain, _)| domain.clone()).ok_or_else(|| {
        context.metrics.count_refusal(SipRefusalReason::Untrusted);
        SipResponse::because(403, "Sender's Domain Not Allowed From This Proxy")
    })
}

/// Checks that a request is complete, needs no extension, and is within the rate limit.
fn check_form(
    context: &SipGatewayContext,
    original: &Request,
    request: &SipRequest,
    source: SocketAddr,
) -> Result<(), SipResponse> {
    let key = convert::transaction_key(original, source, TransactionRole::Server);
    let Some(key) = key.filter(|_| request.is_unambiguous()) else {
        context.metrics.count_refusal(SipRefusalReason::Malformed);
        return Err(SipResponse::new(400));
    };
    let required = request.list("Require").join(", ");
    if !required.is_empty() {
        return Err(SipResponse::new(420).with("Unsupported", required));
    }
    let library = &context.endpoint.transactions;
    let is_retransmission =
        library.transactions.contains_key(&key) || library.finished_transactions.contains_key(&key);
    if !is_retransmission && !context.endpoint.is_within_rate() {
        context.metrics.count_refusal(SipRefusalReason::Rate);
        return Err(SipResponse::new(503).with("Retry-After", 1));
    }
    Ok(())
}

async fn respond(
    context: Arc<SipGatewayContext>,
    domain: BareJid,
    mut transaction: Transaction,
    request: SipRequest,
    order: MessageSequenceGuard,
) {
    let Some(proxy) = context.proxies.get(&domain) else {
        return;
    };
    let answer = async {
        let contact = match request.method() {
            SipMethod::Message => return inbound::answer(&context, &domain, &request, order).await,
            SipMethod::Subscribe | SipMethod::Notify => {
                proxy.contact(request.text("To").unwrap_or_default()).await
            }
        };
        let Some(contact) = contact else {
            return SipResponse::because(500, "Cannot Connect To The Proxy");
        };
        let response = inbound::answer(&context, &domain, &request, order).await;
        if response.is_success() {
            response.with("Contact", contact)
        } else {
            response
        }
    };
    let response = tokio::select! {
        response = Box::pin(answer) => response,
        // Poll the transaction while the answer is pending, so that it discards retransmissions of
        // the request instead of queueing them.
        _ = Box::pin(transaction.receive()) => return,
    };
    context.metrics.count_request(
        SipRequestDirection::In,
        request.method(),
        SipResponseClass::of(response.status),
    );
    let response = convert::to_response(&transaction.original, response, &random_id());
    // Cache the response before sending it. `rsipstack` does so only after it has forgotten the transaction, and would
    // take a retransmission in between for a new request.
    let (finished, key) = (
        &context.endpoint.transactions.finished_transactions,
        transaction.key.clone(),
    );
    finished.insert(key.clone(), Some(response.clone().into()));
    if transaction.respond(response).await.is_err() {
        finished.remove(&key);
        tracing::debug!(%domain, "cannot send a SIP response");
    }
}
