//! Sends signals to processes.

use std::io;
use std::process::Command;
use std::time::Duration;

use tokio::time::Instant;

use crate::Server;

/// How long the threads of a process may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends a signal, such as `TERM`, to processes. It uses the shell's `kill`, because not every system has the program.
pub fn signal(name: &str, pids: impl IntoIterator<Item = u32>) -> io::Result<()> {
    let output = Command::new("sh")
        .args(["-c", "kill -s \"$0\" \"$@\"", name])
        .args(pids.into_iter().map(|pid| pid.to_string()))
        .output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr)))
}

impl Server {
    /// Sends a signal by its name. After `STOP`, waits until all threads have stopped.
    pub fn signal(&self, name: &str) -> io::Result<()> {
        signal(name, [self.pid()])?;
        // The kernel gives the signal to one thread. The others keep serving until that thread gets to run.
        let deadline = Instant::now() + STOP_TIMEOUT;
        while name == "STOP" && !self.is_stopped()? {
            if Instant::now() > deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
            std::thread::yield_now();
        }
        Ok(())
    }

    fn is_stopped(&self) -> io::Result<bool> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid()))?.flatten();
        let mut states = threads.flat_map(|it| std::fs::read_to_string(it.path().join("status")));
        Ok(states.all(|it| it.contains("State:\tT")))
    }
}
