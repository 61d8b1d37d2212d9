//! A round-robin TCP load balancer in front of several nodes.

use std::io;
use std::net::{SocketAddr, TcpListener as Socket};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// A load balancer on loopback that runs until dropped. It has its own thread, because a test may
/// block its thread while it waits for a client.
#[derive(Debug)]
pub(crate) struct Balancer {
    pub(crate) address: SocketAddr,
    _stop: oneshot::Sender<()>,
}

// === impl Balancer ===

impl Balancer {
    /// Starts balancing across these addresses.
    pub(crate) fn start(backends: Vec<SocketAddr>) -> io::Result<Self> {
        let listener = Socket::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (stop, stopped) = oneshot::channel::<()>();
        std::thread::spawn(move || {
            runtime.block_on(async move {
                tokio::select! {
                    ended = accept_loop(listener, backends) => ended,
                    _ = stopped => Ok(()),
                }
            })
        });
        Ok(Self {
            address,
            _stop: stop,
        })
    }
}

async fn accept_loop(listener: Socket, backends: Vec<SocketAddr>) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    let mut connections = JoinSet::new();
    for address in backends.iter().cycle() {
        let (client, _) = listener.accept().await?;
        connections.spawn(proxy(client, *address));
        while connections.try_join_next().is_some() {}
    }
    Ok(())
}

/// Proxies one connection. An error on one side closes the other too.
async fn proxy(mut client: TcpStream, address: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(address).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
