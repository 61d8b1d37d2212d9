//! Errors that abort a benchmark.

use std::io;

use rookery_xml::XmlError;

/// Why a benchmark or check was aborted.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// Conflicting options.
    #[error("{0}")]
    Options(&'static str),
    /// The Tokio runtime of the benchmark could not be started.
    #[error("cannot start the benchmark's runtime: {0}")]
    Runtime(io::Error),
    /// A file cannot be read or written.
    #[error("{0}: {1}")]
    File(String, io::Error),
    /// The trusted CA certificates cannot be loaded, or TLS cannot be set up with the options.
    #[error("cannot set up TLS: {0}")]
    Tls(String),
    /// The connection could not be made, or broke.
    #[error("the connection to the server failed: {0}")]
    Connection(#[from] io::Error),
    /// The server closed the connection.
    #[error("the server closed the connection")]
    Closed,
    /// The server sent XML that is not allowed in a stream.
    #[error("the server sent invalid XML: {0}")]
    Xml(#[from] XmlError),
    /// The server did not answer in time.
    #[error("the server did not answer in time")]
    Timeout,
    /// The server does not offer the SASL mechanism that the options ask for.
    #[error("the server does not offer {0}")]
    NotOffered(&'static str),
    /// The server sent an unexpected response.
    #[error("unexpected response from the server: expected {0}, received {1}")]
    Unexpected(&'static str, String),
    /// The server answered a request that the scenario depends on with an error.
    #[error("the server refused {0}: {1}")]
    Refused(&'static str, String),
    /// Authentication failed.
    #[error(
        "{0} cannot log in: {1} (do the accounts exist? `rookery bench accounts | rookery user import -` \
         with the same options creates them)"
    )]
    Login(String, String),
    /// The server sent an invalid SCRAM message or signature (RFC 5802 §5).
    #[error("SCRAM authentication failed: {0}")]
    Scram(&'static str),
    /// The server's CPU time or memory cannot be read from `/proc`.
    #[error("cannot read the CPU time or memory of process {0}: {1}")]
    Process(u32, io::Error),
    /// A task of the load generator panicked or was cancelled.
    #[error("a task of the load generator failed: {0}")]
    Task(#[from] tokio::task::JoinError),
    /// The benchmark report could not be serialised as JSON.
    #[error("cannot write the benchmark report as JSON: {0}")]
    Report(#[from] serde_json::Error),
    /// The server lacks something that the scenario needs.
    #[error("{0}")]
    MissingPrerequisite(&'static str),
}
