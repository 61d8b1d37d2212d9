//! A node that drains and undrains repeatedly, so that tests run while accounts and rooms move
//! between nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::server::Server;

/// The pause after each drain or undrain command.
const PAUSE: Duration = Duration::from_millis(300);

/// Drains a node and undrains it until this is dropped.
#[derive(Debug)]
pub(crate) struct NodeDrainLoop {
    node: Arc<Server>,
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

// === impl NodeDrainLoop ===

impl NodeDrainLoop {
    #[expect(clippy::disallowed_methods, reason = "it runs commands, which block")]
    pub(crate) fn start(node: Server) -> Self {
        let ends = Arc::new(AtomicBool::new(false));
        let node = Arc::new(node);
        let (moving, ended) = (node.clone(), ends.clone());
        let thread = std::thread::spawn(move || {
            for command in ["drain", "undrain"].iter().cycle() {
                if ended.load(Ordering::Relaxed) {
                    break;
                }
                // A failed command is retried in the next cycle.
                drop(moving.command(&["node", command]));
                std::thread::sleep(PAUSE);
            }
        });
        Self {
            node,
            ends,
            thread: Some(thread),
        }
    }
}

impl Drop for NodeDrainLoop {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        // Kill the node instead of letting it finish a drain. The other nodes may be gone, and the
        // drain would then block this thread until it times out.
        drop(self.node.child().kill());
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}
