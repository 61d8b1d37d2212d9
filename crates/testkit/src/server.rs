//! A separate server process for each test.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::authority::CertificateAndKey;
use crate::client::{Client, ClientError};
use crate::cluster::BackgroundClusterNodes;
use crate::ports::free_address;
use crate::programs;
use crate::transport::TestTlsConnector;

/// How long a server may take to start or stop.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A test's overrides of the default settings.
#[derive(Clone, Debug, Default)]
pub struct ServerOptions {
    /// Extra TOML, which is appended to the configuration file that the test kit generates.
    pub extra: String,
    /// The component listener's address, if any.
    pub component: Option<SocketAddr>,
    /// The HTTPS listener's address, if any.
    pub https: Option<SocketAddr>,
    /// The directory with another server's development certificates, which this server then uses
    /// too.
    pub authority: Option<PathBuf>,
    /// Accounts at `localhost` to make before the server starts.
    pub accounts: Vec<String>,
    /// The IP address that the server listens on; loopback by default.
    pub address: Option<IpAddr>,
    /// Environment variables for the process.
    pub environment: Vec<(String, String)>,
    /// The server's `data_dir`; by default a temporary directory.
    pub data: Option<PathBuf>,
    /// A wrapper command. It gets the server's command line as its last arguments, and must `exec` it.
    pub under: Vec<String>,
    /// The server binary, such as an earlier version; by default this workspace's.
    pub program: Option<PathBuf>,
}

/// A running server. It is killed when it is dropped.
#[derive(Debug)]
pub struct Server {
    child: Mutex<Child>,
    directory: TempDir,
    data: PathBuf,
    options: ServerOptions,
    pub(crate) others: Option<BackgroundClusterNodes>,
    /// Where clients connect with STARTTLS.
    pub c2s: SocketAddr,
    /// Where clients connect with TLS.
    pub c2s_tls: SocketAddr,
    /// Where clients connect with HTTP.
    pub http: SocketAddr,
    /// The address of the operations listener, which serves `/metrics` and `/readyz`.
    pub ops: SocketAddr,
}

impl ServerOptions {
    fn binary(&self) -> io::Result<PathBuf> {
        self.program.clone().map_or_else(programs::server, Ok)
    }
}

// === impl Server ===

impl Server {
    /// The password of every account that a test makes.
    pub const PASSWORD: &'static str = "r0m30-and-juliet";

    /// Starts a server on free ports of loopback, in a directory of its own, for the host `localhost`.
    pub async fn start(options: ServerOptions) -> io::Result<Self> {
        let directory = tempfile::tempdir()?;
        let at = |mut port: SocketAddr| {
            options
                .address
                .into_iter()
                .for_each(|address| port.set_ip(address));
            port
        };
        let [c2s, c2s_tls, http, relay, ops] = [(); 5].map(|()| free_address());
        let [c2s, c2s_tls, http, relay, ops] = [c2s?, c2s_tls?, http?, relay?, ops?].map(at);
        let data = options.data.clone();
        let data = data.unwrap_or_else(|| directory.path().join("data"));
        let tables = [
            ("c2s", c2s),
            ("c2s_tls", c2s_tls),
            ("http", http),
            ("relay", relay),
            ("ops", ops),
        ];
        let config = configuration(&data, tables, &options).map_err(io::Error::other)?;
        std::fs::write(directory.path().join("rookery.toml"), config)?;
        if let Some(authority) = &options.authority {
            share(authority, &data.join("tls"))?;
        }
        let accounts: Vec<_> = options
            .accounts
            .iter()
            .map(|user| format!("{user}@localhost"))
            .collect();
        import(directory.path(), &accounts, &options).await?;
        let child = Mutex::new(spawn(directory.path(), &options)?);
        let server = Self {
            child,
            directory,
            data,
            options,
            others: None,
            c2s,
            c2s_tls,
            http,
            ops,
        };
        server.ready().await?;
        Ok(server)
    }

    /// Kills the process as `kill -9` does.
    pub fn kill(&mut self) -> io::Result<ExitStatus> {
        let mut child = self.child();
        child.kill()?;
        child.wait()
    }

    pub(crate) fn child(&self) -> MutexGuard<'_, Child> {
        self.child.lock()
    }

    /// Sends SIGTERM, and waits for the process to exit.
    pub async fn terminate(&mut self) -> io::Result<ExitStatus> {
        self.signal("TERM")?;
        self.exited().await
    }

    /// Waits until the process has ended.
    pub async fn exited(&mut self) -> io::Result<ExitStatus> {
        self.ended().await
    }

    async fn ended(&self) -> io::Result<ExitStatus> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let ended = self.child().try_wait()?;
            if let Some(status) = ended {
                return Ok(status);
            }
            if Instant::now() > deadline {
                return Err(io::Error::other(format!(
                    "the server does not exit:\n{}",
                    self.log()
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Restarts an exited server on the same data directory, and waits until it is ready.
    pub async fn restart(&mut self) -> io::Result<()> {
        self.launch()?;
        self.ready().await
    }

    /// Restarts the process without waiting until it is ready.
    pub fn launch(&mut self) -> io::Result<()> {
        *self.child() = spawn(self.directory.path(), &self.options)?;
        Ok(())
    }

    /// Restarts the server with another binary: stops it gracefully, and starts `program` (by
    /// default this workspace's binary) on the same data directory.
    pub async fn replace(&self, program: Option<&Path>) -> io::Result<()> {
        self.signal("TERM")?;
        let status = self.ended().await?;
        if !status.success() {
            return Err(io::Error::other(format!("{status}:\n{}", self.log())));
        }
        let options = ServerOptions {
            program: program.map(Path::to_owned),
            ..self.options.clone()
        };
        *self.child() = spawn(self.directory.path(), &options)?;
        self.ready().await
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child().id()
    }

    /// The folder with the configuration.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The server's `data_dir`.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// TLS client settings that trust this server.
    pub fn trust(&self, alpn: &[&str]) -> io::Result<TestTlsConnector> {
        TestTlsConnector::pem_file(&self.data.join("tls/ca.pem"), alpn).map_err(io::Error::other)
    }

    /// TLS client settings that trust this server and present a client certificate.
    pub fn trust_with(&self, own: &CertificateAndKey) -> io::Result<TestTlsConnector> {
        let pem = std::fs::read(self.data.join("tls/ca.pem"))?;
        TestTlsConnector::pem_with(&pem, &[], own).map_err(io::Error::other)
    }

    /// Runs a `rookery` command against this server, with the binary that it first started with.
    pub fn command(&self, arguments: &[&str]) -> io::Result<std::process::Output> {
        let config = self.directory.path().join("rookery.toml");
        Command::new(self.options.binary()?)
            .args(arguments)
            .arg("--config")
            .arg(config)
            .output()
    }

    /// A client that is logged in with STARTTLS.
    pub async fn log_in(&self, user: &str, resource: &str) -> Result<Client, ClientError> {
        let trust = self.trust(&[])?;
        Client::log_in(
            self.c2s,
            &trust,
            user,
            "localhost",
            Self::PASSWORD,
            resource,
        )
        .await
    }

    /// The server's log output.
    pub fn log(&self) -> String {
        let log = |node: &Self| std::fs::read_to_string(node.directory.path().join("log"));
        self.nodes().filter_map(|node| log(node).ok()).collect()
    }

    /// Adds the end of this node's log to the output of a failed test.
    #[expect(
        clippy::print_stderr,
        reason = "the test harness captures only printed output"
    )]
    fn print_log_tail(&self) {
        const LINES: usize = 15;
        let log = std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
        eprintln!("log of the node at {}:", self.c2s);
        for line in log.lines().skip(log.lines().count().saturating_sub(LINES)) {
            eprintln!("  {line}");
        }
    }

    /// This node, and the other cluster nodes behind the same load balancer.
    fn nodes(&self) -> impl Iterator<Item = &Self> {
        let others = self.others.iter().flat_map(|others| &others.nodes);
        std::iter::once(self).chain(others)
    }

    /// Gets a page of the ops listener: status and body.
    pub async fn get(&self, path: &str) -> io::Result<(u16, String)> {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let mut socket = TcpStream::connect(self.ops).await?;
        let request =
            format!("GET {path} HTTP/1.0\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        socket.write_all(request.as_bytes()).await?;
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await?;
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
        let status = head
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok());
        let status = status.ok_or_else(|| io::Error::other("no HTTP status"))?;
        Ok((status, body.to_owned()))
    }

    /// Reads a metric from `/metrics`, summed over all nodes. A `name` with labels selects one
    /// series; a `name` without labels sums all series of the metric.
    pub async fn metric(&self, name: &str) -> io::Result<Option<f64>> {
        let mut body = String::new();
        for node in self.nodes() {
            body += &node.get("/metrics").await?.1;
        }
        let value = |line: &str| {
            let (series, value) = line.rsplit_once(' ')?;
            let labels = series.strip_prefix(name)?;
            let is_meant = labels.is_empty() || (labels.starts_with('{') && !name.contains('{'));
            is_meant.then(|| value.parse::<f64>().ok()).flatten()
        };
        Ok(body.lines().filter_map(value).reduce(|a, b| a + b))
    }

    /// Waits until a metric has this value. On timeout, the error reports the last value seen.
    pub async fn until_metric(&self, name: &str, value: f64) -> io::Result<()> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let last = self.metric(name).await?;
            if last.is_some_and(|last| (last - value).abs() < f64::EPSILON) {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(io::Error::other(format!("{name} is {last:?}, not {value}")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until `/readyz` succeeds.
    async fn ready(&self) -> io::Result<()> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            if let Ok((200, _)) = self.get("/readyz").await {
                return Ok(());
            }
            let ended = self.child().try_wait()?;
            if let Some(status) = ended {
                return Err(io::Error::other(format!(
                    "{status} at start:\n{}",
                    self.log()
                )));
            }
            if Instant::now() > deadline {
                return Err(io::Error::other(format!(
                    "not ready in time:\n{}",
                    self.log()
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let mut child = self.child();
        drop(child.kill());
        drop(child.wait());
        if std::thread::panicking() {
            self.print_log_tail();
        }
    }
}

/// The server's configuration, as TOML.
fn configuration(
    data: &Path,
    tables: [(&str, SocketAddr); 5],
    options: &ServerOptions,
) -> Result<String, std::fmt::Error> {
    let mut config = String::new();
    writeln!(config, "data_dir = {}", toml_string(data))?;
    let component = options.component.map(|address| ("component", address));
    for (listener, address) in tables.into_iter().chain(component) {
        writeln!(config, "[listener.{listener}]\naddress = [\"{address}\"]")?;
        if listener == "http" {
            writeln!(config, "page = true")?;
            if let Some(https) = options.https {
                writeln!(config, "tls_address = [\"{https}\"]")?;
            }
        }
    }
    config.push_str(&options.extra);
    if !options.extra.contains("[[host]]") {
        config.push_str("\n[[host]]\nname = \"localhost\"\n");
    }
    Ok(config)
}

/// Copies the files of a folder.
fn share(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir_all(to)?;
    for file in std::fs::read_dir(from)? {
        let file = file?;
        std::fs::copy(file.path(), to.join(file.file_name()))?;
    }
    Ok(())
}

async fn import(directory: &Path, accounts: &[String], options: &ServerOptions) -> io::Result<()> {
    if accounts.is_empty() {
        return Ok(());
    }
    let list = directory.join("accounts");
    let lines: Vec<_> = accounts
        .iter()
        .map(|jid| format!("{jid} {}", Server::PASSWORD))
        .collect();
    std::fs::write(&list, lines.join("\n"))?;
    let mut command = Command::new(options.binary()?);
    command
        .args(["user", "import"])
        .arg(&list)
        .arg("--config")
        .arg(directory.join("rookery.toml"))
        .envs(options.environment.iter().cloned());
    // Do not block the runtime: the test's other clients could time out.
    let output = tokio::task::spawn_blocking(move || command.output()).await??;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(
        String::from_utf8_lossy(&output.stderr).into_owned(),
    ))
}

fn spawn(directory: &Path, options: &ServerOptions) -> io::Result<Child> {
    let log = File::options()
        .create(true)
        .append(true)
        .open(directory.join("log"))?;
    let binary = options.binary()?;
    let mut words = options.under.iter().map(OsStr::new);
    let mut command = Command::new(words.next().unwrap_or(binary.as_ref()));
    if !options.under.is_empty() {
        command.args(words).arg(&binary);
    }
    command
        .arg("serve")
        .arg("--config")
        .arg(directory.join("rookery.toml"))
        // Turn off the shutdown grace period, which exists for load balancers that poll `/readyz`.
        // Tests poll `/readyz` too, and would otherwise trigger it.
        .env("ROOKERY_SHUTDOWN_GRACE_SECONDS", "0")
        .envs(
            options
                .environment
                .iter()
                .map(|(name, value)| (name, value)),
        )
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
}

/// A path as a basic string of TOML.
fn toml_string(path: &Path) -> String {
    let text = path.display().to_string();
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
