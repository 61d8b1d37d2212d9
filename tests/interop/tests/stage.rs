//! A server with two people, and the two authorities that a client may trust.

use std::net::SocketAddr;
use std::path::PathBuf;

use rookery_testkit::{Authority, Options, Server, free_address};
use tempfile::TempDir;

pub(crate) const ROMEO: &str = "romeo@localhost";
pub(crate) const JULIET: &str = "juliet@localhost";

/// The secret of the component.
pub(crate) const SECRET: &str = "what-is-in-a-name";

/// A running server, and folders for its clients.
pub(crate) struct Stage {
    pub(crate) server: Server,
    /// Where a client keeps what it keeps.
    pub(crate) home: TempDir,
    /// Where components connect; `echo.localhost` is one.
    pub(crate) component: SocketAddr,
    /// Where clients connect that speak HTTP with TLS, if they can.
    pub(crate) https: Option<SocketAddr>,
}

// === impl Stage ===

impl Stage {
    pub(crate) async fn set() -> Self {
        Self::with_https(None).await
    }

    pub(crate) async fn with_https(https: Option<SocketAddr>) -> Self {
        let accounts = vec!["romeo".to_owned(), "juliet".to_owned()];
        let component = free_address().unwrap();
        let extra = format!(
            "[[component]]\nname = \"echo.localhost\"\nsecret = \"{SECRET}\"\nrosters = \"both\"\nmessages = true\n\
             requests = [\"http://jabber.org/protocol/pubsub\"]\n"
        );
        let options = Options {
            accounts,
            component: Some(component),
            https,
            extra,
            ..Options::default()
        };
        let server = Server::start_any(options).await.unwrap();
        let home = tempfile::tempdir().unwrap();
        Self {
            server,
            home,
            component,
            https,
        }
    }

    /// Waits until the server says so. On several nodes, its client came back to another one.
    pub(crate) async fn a_stream_was_resumed(&self) {
        let origin = if rookery_testkit::nodes() > 1 {
            "other_node"
        } else {
            "same_node"
        };
        let resumed = format!("rookery_sm_resumptions_total{{origin=\"{origin}\",result=\"ok\"}}");
        self.server.until_metric(&resumed, 1.0).await.unwrap();
    }

    /// The authority that signed the server's certificate.
    pub(crate) fn authority(&self) -> PathBuf {
        self.server.data().join("tls/ca.pem")
    }

    /// An authority that did not.
    pub(crate) fn other_authority(&self) -> PathBuf {
        let path = self.home.path().join("other.pem");
        let other = Authority::new("Somebody else").unwrap();
        std::fs::write(&path, other.pem()).unwrap();
        path
    }
}
