//! The baseline for `rookery bench`: a relay that forwards bytes without parsing them.
//!
//! `relay ADDRESS [CERTIFICATE KEY]` listens on the address, with direct TLS if it has a
//! certificate. The first eight bytes of a connection are its number, and what it sends from then
//! on goes to the other connection of its pair: 0 and 1, 2 and 3, and so on. If it begins with `#`, a
//! count and a newline, it goes to that many connections instead, starting with the sender, as in a room.
//! `rookery bench --mechanism none` uses this protocol.
#![expect(
    clippy::print_stdout,
    reason = "the parent process waits for this line"
)]

use std::cell::RefCell;
use std::collections::HashMap;
use std::error::Error;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::ready;

use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf, ReadHalf, WriteHalf,
    split,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::{LocalSet, spawn_local};
use tokio_rustls::TlsAcceptor;

/// Length of the number that each connection sends first, in bytes: seven digits and a newline.
const NUMBER: usize = 8;

trait AsyncByteStream: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> AsyncByteStream for T {}

type Connection = Box<dyn AsyncByteStream>;

/// State shared by all connections. They all run on one thread, to minimise the CPU cost.
struct Relay {
    tls: Option<TlsAcceptor>,
    /// Write halves of the connections that no sender has taken yet, by connection number.
    waiting: RefCell<HashMap<u32, WriteHalf<Connection>>>,
    arrived: Notify,
    /// One shared read buffer, so that an idle connection needs none.
    room: RefCell<Box<[u8]>>,
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let address = arguments.next().ok_or("no address to listen on")?;
    let tls = match (arguments.next(), arguments.next()) {
        (Some(certificate), Some(key)) => Some(acceptor(&certificate, &key)?),
        _ => None,
    };
    // Best effort: if the open-file limit cannot be raised, connections fail once this program runs out of descriptors.
    drop(rlimit::increase_nofile_limit(u64::MAX));
    let relay = Rc::new(Relay {
        tls,
        waiting: RefCell::default(),
        arrived: Notify::new(),
        room: RefCell::new(vec![0; 64 * 1024].into_boxed_slice()),
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    LocalSet::new().block_on(&runtime, listen(relay, address))?;
    Ok(())
}

fn acceptor(certificate: &str, key: &str) -> Result<TlsAcceptor, Box<dyn Error>> {
    let chain = CertificateDer::pem_file_iter(certificate)?.collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_file(key)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

async fn listen(relay: Rc<Relay>, address: String) -> io::Result<()> {
    let listener = TcpListener::bind(address).await?;
    println!("listening");
    loop {
        let (socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        // Ignore a connection's errors: the load generator counts the lost messages.
        spawn_local(carry(relay.clone(), socket));
    }
}

/// Forwards a connection's bytes to the other connection of its pair, or to its room.
async fn carry(relay: Rc<Relay>, socket: TcpStream) -> io::Result<()> {
    let mut connection: Connection = match &relay.tls {
        Some(tls) => Box::new(tls.accept(socket).await?),
        None => Box::new(socket),
    };
    let mut number = [0; NUMBER];
    connection.read_exact(&mut number).await?;
    let number = parse(&number)?;
    let (mut reader, writer) = split(connection);
    relay.waiting.borrow_mut().insert(number, writer);
    relay.arrived.notify_waiters();
    let mut bytes = relay.read(&mut reader).await?;
    let (first, count) = match bytes.strip_prefix(b"#").and_then(|it| it.get(..NUMBER)) {
        Some(count) => {
            let count = parse(count)?;
            bytes.drain(..=NUMBER);
            (number, count)
        }
        None if bytes.is_empty() => {
            relay.waiting.borrow_mut().remove(&number);
            return Ok(());
        }
        None => (number ^ 1, 1),
    };
    let mut recipients = Vec::new();
    for number in first..first + count {
        recipients.push(relay.take_writer(number).await);
    }
    loop {
        for recipient in &mut recipients {
            recipient.write_all(&bytes).await?;
            recipient.flush().await?;
        }
        bytes = relay.read(&mut reader).await?;
        if bytes.is_empty() {
            return Ok(());
        }
    }
}

fn parse(number: &[u8]) -> io::Result<u32> {
    let number = String::from_utf8_lossy(number).trim().parse();
    number.map_err(io::Error::other)
}

// === impl Relay ===

impl Relay {
    /// Reads the next chunk from a connection. Returns no bytes at the end of the stream.
    async fn read(&self, from: &mut ReadHalf<Connection>) -> io::Result<Vec<u8>> {
        poll_fn(|cx| {
            let mut room = self.room.borrow_mut();
            let mut buffer = ReadBuf::new(&mut room);
            ready!(Pin::new(&mut *from).poll_read(cx, &mut buffer))?;
            Ok(buffer.filled().to_vec()).into()
        })
        .await
    }

    /// Waits for the connection with this number, and returns its write half.
    async fn take_writer(&self, number: u32) -> WriteHalf<Connection> {
        loop {
            let arrived = self.arrived.notified();
            if let Some(partner) = self.waiting.borrow_mut().remove(&number) {
                return partner;
            }
            arrived.await;
        }
    }
}
