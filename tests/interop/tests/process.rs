//! A third-party client as a child process, driven through its standard input and output.

use std::io::{ErrorKind, Read, Write};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use tokio::time::Instant;

/// How long to wait for expected output or for the process to exit.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(60);

/// A running child process. It is killed when it is dropped.
pub(crate) struct ChildProcess {
    child: Child,
    stdin: Option<ChildStdin>,
    output: Receiver<Vec<u8>>,
    /// All output so far, from both stdout and stderr.
    seen: String,
    /// Offset in the output of the end of the last match.
    looked: usize,
}

// === impl ChildProcess ===

impl ChildProcess {
    /// Starts a program of the Debian package of the same name.
    pub(crate) fn start(command: &mut Command) -> Self {
        let (mut reader, writer) = std::io::pipe().unwrap();
        command
            .stdin(Stdio::piped())
            .stdout(writer.try_clone().unwrap())
            .stderr(writer);
        let started = command.spawn();
        let name = command.get_program().to_string_lossy().into_owned();
        // Drop the command's copy of the pipe's write end. Otherwise the reader would never see the
        // end of the output.
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = started.unwrap_or_else(|error| match error.kind() {
            ErrorKind::NotFound => {
                panic!("{name} is not installed: `make test-interop` installs it")
            }
            _ => panic!("{name} does not start: {error}"),
        });
        let (sender, output) = channel();
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(read @ 1..) = reader.read(&mut buffer) {
                if sender.send(buffer[..read].to_vec()).is_err() {
                    break;
                }
            }
        });
        let stdin = child.stdin.take();
        Self {
            child,
            stdin,
            output,
            seen: String::new(),
            looked: 0,
        }
    }

    /// Writes to the process's standard input.
    pub(crate) fn write(&mut self, text: &str) {
        let stdin = self.stdin.as_mut().unwrap();
        stdin.write_all(text.as_bytes()).unwrap();
        stdin.flush().unwrap();
    }

    /// Waits until this text appears in the output after the previous match.
    pub(crate) fn until(&mut self, text: &str) {
        let deadline = Instant::now() + OUTPUT_TIMEOUT;
        loop {
            let mut found = self.seen.match_indices(text);
            if let Some((at, _)) = found.find(|(at, _)| *at >= self.looked) {
                self.looked = at + text.len();
                return;
            }
            assert!(
                self.read(deadline),
                "{text:?} not found in the output:\n{}",
                self.seen
            );
        }
    }

    /// Closes standard input, waits for the process to exit, and returns its status and output.
    pub(crate) fn end(mut self) -> (ExitStatus, String) {
        self.stdin = None;
        let deadline = Instant::now() + OUTPUT_TIMEOUT;
        while self.read(deadline) {}
        assert!(
            Instant::now() < deadline,
            "the process did not exit; output:\n{}",
            self.seen
        );
        let status = self.child.wait().unwrap();
        (status, std::mem::take(&mut self.seen))
    }

    /// Waits for more output. Returns false at the end of the output or on timeout.
    fn read(&mut self, deadline: Instant) -> bool {
        let timeout = deadline.saturating_duration_since(Instant::now());
        match self.output.recv_timeout(timeout) {
            Ok(bytes) => {
                self.seen.push_str(&String::from_utf8_lossy(&bytes));
                true
            }
            Err(_) => false,
        }
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
