//! An HTTP service whose answers a test controls.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::authority::CertificateAndKey;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_UNREAD_REQUESTS: usize = 65_536;

/// An HTTP/1.1 service on loopback that passes each request to the test. It stops when it is dropped.
#[derive(Debug)]
pub struct MockHttpService {
    /// The service's URL, without a path.
    pub url: String,
    requests: mpsc::Receiver<MockHttpRequest>,
    responder: Arc<Responder>,
    _listener: JoinSet<()>,
}

/// A request to a [`MockHttpService`]. Dropping it unanswered closes its connection.
#[derive(Debug)]
pub struct MockHttpRequest {
    /// The headers, with lowercase names.
    pub headers: HashMap<String, String>,
    /// The body.
    pub body: Vec<u8>,
    reply: oneshot::Sender<String>,
}

#[derive(Debug)]
struct Responder {
    requests: mpsc::Sender<MockHttpRequest>,
    automatic: Mutex<Option<String>>,
}

impl MockHttpService {
    /// Starts a service, with HTTPS if it gets a certificate for `127.0.0.1`.
    pub async fn start(certificate: Option<CertificateAndKey>) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let tls = certificate
            .map(acceptor)
            .transpose()
            .map_err(io::Error::other)?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr()?);
        let (sender, requests) = mpsc::channel(MAX_UNREAD_REQUESTS);
        let responder = Arc::new(Responder {
            requests: sender,
            automatic: Mutex::default(),
        });
        let (shared, mut task) = (Arc::clone(&responder), JoinSet::new());
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                connections.spawn(Arc::clone(&shared).accept(socket, tls.clone()));
            }
        });
        Ok(Self {
            url,
            requests,
            responder,
            _listener: task,
        })
    }

    /// Sets the raw response to all later requests. With `None`, the test answers each one.
    pub fn answer_all(&self, response: Option<String>) {
        *self.responder.automatic.lock() = response;
    }

    /// Waits for the next request.
    pub async fn next(&mut self) -> io::Result<MockHttpRequest> {
        let request = tokio::time::timeout(REQUEST_TIMEOUT, self.requests.recv()).await?;
        request.ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }

    /// Whether a request waits to be read.
    pub fn has_request(&self) -> bool {
        !self.requests.is_empty()
    }
}

impl MockHttpRequest {
    /// Sends a raw response, unless one was sent already.
    pub fn answer(self, response: String) {
        drop(self.reply.send(response));
    }
}

impl Responder {
    async fn accept(self: Arc<Self>, socket: TcpStream, tls: Option<TlsAcceptor>) -> Option<()> {
        match tls {
            Some(tls) => self.serve(tls.accept(socket).await.ok()?).await,
            None => self.serve(socket).await,
        }
    }

    async fn serve(&self, stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
        let mut lines = BufReader::new(stream).lines();
        loop {
            lines.next_line().await.ok()??;
            let mut headers = HashMap::new();
            while let Some((name, value)) = lines.next_line().await.ok()??.split_once(": ") {
                headers.insert(name.to_lowercase(), value.to_owned());
            }
            let length = headers.get("content-length").and_then(|it| it.parse().ok());
            let mut body = vec![0; length.unwrap_or_default()];
            lines.get_mut().read_exact(&mut body).await.ok()?;
            let (reply, replied) = oneshot::channel();
            let automatic = self.automatic.lock().clone();
            self.requests
                .send(MockHttpRequest {
                    headers,
                    body,
                    reply,
                })
                .await
                .ok()?;
            let response = match automatic {
                Some(response) => response,
                None => replied.await.ok()?,
            };
            lines.get_mut().write_all(response.as_bytes()).await.ok()?;
            lines.get_mut().flush().await.ok()?;
        }
    }
}

fn acceptor(
    pem: CertificateAndKey,
) -> Result<TlsAcceptor, Box<dyn std::error::Error + Send + Sync>> {
    let chain = vec![CertificateDer::from_pem_slice(pem.certificate.as_bytes())?];
    let key = PrivateKeyDer::from_pem_slice(pem.key.as_bytes())?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    // Like most services, prefer HTTP/2. A client that offers it then fails here.
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config).into())
}
