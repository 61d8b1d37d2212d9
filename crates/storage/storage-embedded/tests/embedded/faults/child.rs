//! Runs an ignored test of this binary as a child process.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

use rookery_storage_embedded::{EmbeddedDurability, EmbeddedStoreConfig};

/// Environment variable with the path of the child's store.
const STORE_VAR: &str = "ROOKERY_TEST_STORE";
/// Environment variable that disables syncing in the child.
const UNSYNCED_VAR: &str = "ROOKERY_TEST_UNSYNCED";

/// The command that runs one ignored test of this binary on the store at `store`.
pub(crate) fn command(test: &str, store: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args([
            "--exact",
            &format!("faults::{test}"),
            "--ignored",
            "--nocapture",
        ])
        .env(STORE_VAR, store);
    command
}

/// Makes the child confirm writes without syncing them.
pub(crate) fn without_sync(command: &mut Command) -> &mut Command {
    command.env(UNSYNCED_VAR, "1")
}

/// In the child: the path of the store. `None` if the ignored tests are run by hand.
pub(crate) fn store() -> Option<PathBuf> {
    std::env::var_os(STORE_VAR).map(PathBuf::from)
}

/// In the child: the configuration of the store.
pub(crate) fn config() -> EmbeddedStoreConfig {
    let unsynced = std::env::var_os(UNSYNCED_VAR).is_some();
    let durability = if unsynced {
        EmbeddedDurability::Unsynced
    } else {
        EmbeddedDurability::Synced
    };
    EmbeddedStoreConfig {
        durability,
        ..EmbeddedStoreConfig::default()
    }
}

/// A child process whose output is read until the test kills it.
pub(crate) struct KillableChild {
    child: Child,
    lines: BufReader<ChildStdout>,
}

impl KillableChild {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap());
        Self { child, lines }
    }

    /// Waits for this many lines, kills the child with `SIGKILL`, and returns all its output
    /// except an incomplete last line.
    pub(crate) fn kill_after(mut self, lines: usize) -> String {
        let mut text = String::new();
        for _ in 0..lines {
            let read = self.lines.read_line(&mut text).unwrap();
            assert!(read > 0, "the child ended by itself:\n{text}");
        }
        self.child.kill().unwrap();
        while self.lines.read_line(&mut text).unwrap() > 0 {}
        self.child.wait().unwrap();
        text.rsplit_once('\n')
            .map(|(whole, _)| whole.to_owned())
            .unwrap_or_default()
    }
}
