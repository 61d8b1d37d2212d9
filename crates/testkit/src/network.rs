//! A private network for a test (Linux). Each node has a network namespace, and can be partitioned from the other
//! nodes and the store while its clients still reach it. Packets are dropped silently.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::process::{Command, Stdio, id};

use crate::ports::next_number;

/// The last byte of the test clients' IP address in each test network.
const CLIENTS: u8 = 254;
const STORE: u8 = 253;

/// A private network for one test. It is removed when it is dropped.
#[derive(Debug)]
pub struct NamespacedTestNetwork {
    /// The prefix of the names of this network's namespaces and links.
    name: String,
    /// The first three bytes of this network's addresses, within the test range 198.18.0.0/15
    /// (RFC 2544).
    part: [u8; 3],
    nodes: u8,
}

// === impl NamespacedTestNetwork ===

impl NamespacedTestNetwork {
    /// A network without nodes.
    ///
    /// # Errors
    /// When it cannot be created; this needs root.
    pub fn new() -> io::Result<Self> {
        let number = next_number("networks", 0..512)?;
        let [high, low] = number.to_be_bytes();
        let part = [198, 18 + high, low];
        let network = Self {
            name: format!("rk{}x{number}", id()),
            part,
            nodes: 0,
        };
        let (name, [clients, store]) = (&network.name, [CLIENTS, STORE].map(|it| network.at(it)));
        ip(&format!("netns add {name}"))
            .map_err(|error| io::Error::other(format!("a private network needs root: {error}")))?;
        ip(&format!("-n {name} link add bridge type bridge"))?;
        ip(&format!("-n {name} link set bridge up"))?;
        ip(&format!(
            "link add {name} type veth peer name test netns {name}"
        ))?;
        ip(&format!("-n {name} link set test master bridge up"))?;
        ip(&format!("addr add {clients}/24 dev {name}"))?;
        ip(&format!("addr add {store}/24 dev {name}"))?;
        ip(&format!("link set {name} up"))?;
        Ok(network)
    }

    fn at(&self, last: u8) -> IpAddr {
        let [a, b, c] = self.part;
        Ipv4Addr::new(a, b, c, last).into()
    }

    /// The store's address.
    pub(crate) fn store(&self) -> IpAddr {
        self.at(STORE)
    }

    fn namespace(&self, node: u8) -> String {
        format!("{}n{node}", self.name)
    }

    /// Adds a node. Returns its address, and the command prefix that runs a process in its namespace.
    pub(crate) fn connect(&mut self) -> io::Result<(IpAddr, Vec<String>)> {
        self.nodes += 1;
        let (node, hub) = (self.nodes, &self.name);
        let (name, address) = (self.namespace(node), self.at(node));
        ip(&format!("netns add {name}"))?;
        ip(&format!("-n {name} link set lo up"))?;
        ip(&format!(
            "-n {hub} link add node{node} type veth peer name net netns {name}"
        ))?;
        ip(&format!("-n {hub} link set node{node} master bridge up"))?;
        ip(&format!("-n {name} addr add {address}/24 dev net"))?;
        ip(&format!("-n {name} link set net up"))?;
        let under = ["ip", "netns", "exec", &name].map(str::to_owned);
        Ok((address, under.into()))
    }

    /// Partitions a node (counted from 0) from all others, and optionally from the store.
    ///
    /// # Errors
    /// When the `ip` command fails.
    pub fn cut_off(&self, node: usize, from_store: bool) -> io::Result<()> {
        self.block("add", node, from_store)
    }

    /// Heals a node's partition.
    ///
    /// # Errors
    /// When the `ip` command fails.
    pub fn rejoin(&self, node: usize, from_store: bool) -> io::Result<()> {
        self.block("del", node, from_store)
    }

    fn block(&self, verb: &str, node: usize, from_store: bool) -> io::Result<()> {
        let node = u8::try_from(node + 1).map_err(io::Error::other)?;
        let others = (1..=self.nodes).filter(|other| *other != node);
        for other in others.chain(from_store.then_some(STORE)) {
            let (name, other) = (self.namespace(node), self.at(other));
            ip(&format!("-n {name} route {verb} blackhole {other}/32"))?;
        }
        Ok(())
    }
}

impl Drop for NamespacedTestNetwork {
    fn drop(&mut self) {
        // Deleting a namespace also deletes its links and their peers.
        for node in 1..=self.nodes {
            drop(ip(&format!("netns del {}", self.namespace(node))));
        }
        drop(ip(&format!("netns del {}", self.name)));
    }
}

fn ip(words: &str) -> io::Result<()> {
    let mut command = Command::new("ip");
    let output = command
        .args(words.split(' '))
        .stdin(Stdio::null())
        .output()?;
    if output.status.success() {
        return Ok(());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("ip {words}: {error}")))
}
