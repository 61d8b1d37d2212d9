//! Errors that make a scene fail.

use rookery_testkit::ClientError;

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// A client's connection failed or timed out.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// An I/O error in the test setup.
    #[error(transparent)]
    Kit(#[from] std::io::Error),
    /// The script requests an action that is impossible in this state.
    #[error("{0}")]
    Script(String),
    /// The received event does not match the expected one.
    #[error("{because}\n  expected: {expected}\n  received: {received}")]
    Different {
        /// The pattern from the script.
        expected: String,
        /// The received event.
        received: String,
        /// The first difference.
        because: String,
    },
    /// An event arrived that the script does not expect.
    #[error("received what the scene does not mention: {0}")]
    Unexpected(String),
}

/// A step error with its position in the scene.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {actor}: {cause}")]
pub struct SceneFailure {
    /// The line of the script, or 0 for the check after the last step.
    pub line: usize,
    /// The actor of the failed step.
    pub actor: String,
    /// The cause.
    pub cause: StepError,
}
