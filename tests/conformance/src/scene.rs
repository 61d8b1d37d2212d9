//! The parsed form of a scene.

/// A scripted stanza exchange and the server configuration that it needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scene {
    /// The file name without its extension.
    pub name: String,
    /// Server configuration, as TOML after the tables that the test kit writes.
    pub configuration: String,
    /// Environment variables for the server.
    pub environment: Vec<(String, String)>,
    /// Whether the scene tests per-node behaviour, and is therefore skipped on a cluster.
    pub one_node: bool,
    /// Localparts of the accounts that exist when the scene begins.
    pub accounts: Vec<String>,
    /// The steps, in order.
    pub steps: Vec<Step>,
}

/// One step of a scene.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The line of the script, counted from 1.
    pub line: usize,
    /// The name of the actor.
    pub actor: String,
    /// The action to perform or the event to expect.
    pub action: Action,
}

/// The initial state of an actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActorInitialState {
    /// An account without a connection.
    Account {
        /// Localpart of the account.
        local: String,
    },
    /// A client that is logged in.
    Client {
        /// Localpart of the account.
        local: String,
        /// The resource that the client binds.
        resource: String,
    },
    /// A new connection on which nothing has been sent.
    Connection {
        /// Whether the connection uses direct TLS (XEP-0368).
        tls: bool,
    },
    /// A direct TLS connection that presents a client certificate (XEP-0178).
    Certified(Certificate),
}

/// A client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// Whether the certificate is valid, forged or expired.
    pub validity: CertificateValidity,
    /// Localparts of the JIDs in the certificate.
    pub owners: Vec<String>,
}

/// The validity of a client certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateValidity {
    /// Issued by the CA that the server trusts.
    Good,
    /// Issued by an untrusted CA.
    Forged,
    /// Issued by the trusted CA, but expired.
    Expired,
}

/// How received elements are matched against a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MatchMode {
    /// The element must contain the pattern, and may contain more.
    Loosely,
    /// The element must contain the pattern and nothing else.
    Exactly,
    /// Like `Loosely`, but the elements may arrive in any order.
    InAnyOrder,
    /// The raw bytes of the element must contain the pattern.
    Verbatim,
}

/// An action that an actor performs, or an event that it expects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// `is juliet@localhost/balcony`: declares the actor, and logs in if the JID has a resource.
    Appear(ActorInitialState),
    /// `sends:` these bytes.
    Send(String),
    /// `receives:` these elements, and nothing before or between them.
    Receive(MatchMode, String),
    /// `receives nothing`: the previous steps caused no further stanzas for this client.
    ReceiveNothing,
    /// `takes whatever comes`: discards all stanzas that the previous steps caused for this client.
    TakeWhateverComes,
    /// `becomes available`: sends initial presence and waits for its echo.
    BecomeAvailable,
    /// `requests the roster`: discards the result; the client is now an interested resource (RFC 6121 §2.2).
    RequestRoster,
    /// `and romeo are friends`: each is subscribed to the other's presence.
    Befriend(String),
    /// `opens a stream`: sends a stream header, and receives the server's header and features.
    OpenStream,
    /// `starts tls` in an open stream.
    StartTls,
    /// `authenticates as juliet` in an open stream.
    Authenticate(String),
    /// `binds balcony` in an open stream.
    Bind(String),
    /// `'s stream ends`: the server closes its stream.
    StreamEnds,
    /// `'s stream ends with <conflict/>`: a stream error, then the end of the stream and of the connection.
    StreamEndsWith(String),
    /// `'s connection ends`: the connection closes without further data.
    ConnectionEnds,
    /// `'s handshake fails`: a TLS alert arrives, or the connection closes.
    HandshakeFails,
    /// `disconnects`: drops the connection, and waits until the server has noticed.
    Disconnect,
    /// `closes the stream`: the server must then close its stream and the connection.
    CloseStream,
    /// `logs in again`, with the same resource.
    LogInAgain,
}
