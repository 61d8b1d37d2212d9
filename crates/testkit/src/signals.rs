//! Sends signals to a server process.

use std::io;
use std::process::Command;
use std::time::Duration;

use tokio::time::Instant;

use crate::Server;

/// How long the threads of a process may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

impl Server {
    /// Sends a signal by its name. After `STOP`, waits until all threads have stopped.
    pub fn signal(&self, name: &str) -> io::Result<()> {
        let pid = self.pid().to_string();
        if !Command::new("kill")
            .args(["-s", name, &pid])
            .status()?
            .success()
        {
            return Err(io::Error::other("kill failed"));
        }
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
