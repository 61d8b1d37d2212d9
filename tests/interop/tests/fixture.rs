//! Test fixture: a server with two accounts, its CA, and an unrelated CA.

use std::net::SocketAddr;
use std::path::PathBuf;

use rookery_testkit::{Server, ServerOptions, TestCertificateAuthority, free_address};
use tempfile::TempDir;

pub(crate) const ROMEO: &str = "romeo@localhost";
pub(crate) const JULIET: &str = "juliet@localhost";

/// The secret of the component.
pub(crate) const SECRET: &str = "what-is-in-a-name";

/// A running server and a home directory for its clients.
pub(crate) struct InteropFixture {
    pub(crate) server: Server,
    /// The directory for a client's configuration and data.
    pub(crate) home: TempDir,
    /// The address of the component listener, which accepts `echo.localhost`.
    pub(crate) component: SocketAddr,
    /// The address of the HTTPS listener, if enabled.
    pub(crate) https: Option<SocketAddr>,
}

// === impl InteropFixture ===

impl InteropFixture {
    pub(crate) async fn start() -> Self {
        Self::with_https(None).await
    }

    pub(crate) async fn with_https(https: Option<SocketAddr>) -> Self {
        let extra = format!(
            "[[component]]\nname = \"echo.localhost\"\nsecret = \"{SECRET}\"\nrosters = \"both\"\nmessages = true\n\
             requests = [\"http://jabber.org/protocol/pubsub\"]\n"
        );
        Self::with_settings(https, extra).await
    }

    /// Starts a server that expects no component, and so stays healthy while none connects.
    pub(crate) async fn without_component() -> Self {
        Self::with_settings(None, String::new()).await
    }

    async fn with_settings(https: Option<SocketAddr>, extra: String) -> Self {
        let accounts = vec!["romeo".to_owned(), "juliet".to_owned()];
        let component = free_address().unwrap();
        let options = ServerOptions {
            accounts,
            component: (!extra.is_empty()).then_some(component),
            https,
            extra,
            ..ServerOptions::default()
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

    /// Waits until the metrics show one resumption. In a cluster, it must have happened on another node.
    pub(crate) async fn await_resumption(&self) {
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

    /// Creates a CA that did not sign the server's certificate, and returns its path.
    pub(crate) fn other_authority(&self) -> PathBuf {
        let path = self.home.path().join("other.pem");
        let other = TestCertificateAuthority::new("Somebody else").unwrap();
        std::fs::write(&path, other.pem()).unwrap();
        path
    }
}
