//! `rookery check probe`: uses the server as a client would, again and again, and exports the results to Prometheus.

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use rookery_bench::BenchError;
use rookery_bench::check::{LoginCheckCredentials, ProbeClient};
use rookery_lifecycle::Clock;
use rookery_stanza::date;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{MissedTickBehavior, timeout};

use super::addresses::look_up;
use super::metrics::request_failure;
use super::probe_metrics::{ProbeMetrics, Step};
use super::{CheckClientArgs, failed};
use crate::exit::CliError;
use crate::output;

/// The server deletes the probe's file after this time.
const FILE_LIFETIME_MS: i64 = 5 * 60_000;

#[derive(Debug, Args)]
pub(crate) struct ProbeArgs {
    /// The public client address; by default the first account's domain on port 5222, or 5223 with --direct-tls
    #[arg(value_name = "HOST:PORT")]
    server: Option<String>,
    /// Keep probing until SIGTERM, and serve the metrics on this address, such as 0.0.0.0:9280
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// The time between two rounds
    #[arg(long, value_name = "SECONDS", default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=3600))]
    interval: u64,
    /// The time that each step may take
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    timeout: u64,
    /// Post in this existing room, instead of creating one
    #[arg(long, value_name = "JID")]
    room: Option<String>,
    /// Leave out the steps of services that the server does not have
    #[arg(long, value_enum, value_name = "STEP", value_delimiter = ',')]
    skip: Vec<OptionalStep>,
    #[command(flatten)]
    client: CheckClientArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OptionalStep {
    Room,
    Upload,
}

struct Probe {
    args: ProbeArgs,
    server: String,
    accounts: [LoginCheckCredentials; 2],
    http: reqwest::Client,
    clock: Clock,
}

/// The duration of each step of a round that has passed, or its error.
type Round = Vec<(Step, Result<Duration, String>)>;

pub(super) async fn run(args: ProbeArgs) -> Result<String, CliError> {
    let accounts: [_; 2] = args.client.accounts()?;
    if (&accounts[0].user, &accounts[0].domain) == (&accounts[1].user, &accounts[1].domain) {
        return Err(CliError::Usage(
            "the first two accounts must differ".to_owned(),
        ));
    }
    let server = args.client.server(args.server.clone(), &accounts[0]);
    let (http, clock) = (http_client(args.client.ca.as_deref())?, Clock::system());
    let probe = Probe {
        args,
        server,
        accounts,
        http,
        clock,
    };
    match probe.args.listen {
        Some(address) => probe.serve(address).await,
        None => summary(&probe.round().await),
    }
}

fn summary(round: &Round) -> Result<String, CliError> {
    let failures = round
        .iter()
        .filter_map(|(step, it)| Some(format!("{step} fails: {}", it.as_ref().err()?)));
    let failures: Vec<_> = failures.collect();
    if !failures.is_empty() {
        return Err(CliError::Failed(failures.join("; ")));
    }
    let times = round
        .iter()
        .filter_map(|(step, it)| Some(format!("{step} in {} ms", it.as_ref().ok()?.as_millis())));
    Ok(format!(
        "all steps work: {}",
        times.collect::<Vec<_>>().join(", ")
    ))
}

/// A client that opens a new connection for each request, so that it verifies the current certificate.
fn http_client(ca: Option<&str>) -> Result<reqwest::Client, CliError> {
    let mut builder = reqwest::Client::builder()
        .no_proxy()
        .pool_max_idle_per_host(0);
    if let Some(path) = ca {
        let unusable = |error: &dyn std::fmt::Display| CliError::Usage(format!("{path}: {error}"));
        let pem = std::fs::read(path).map_err(|it| unusable(&it))?;
        builder = builder.tls_certs_merge(
            reqwest::Certificate::from_pem_bundle(&pem).map_err(|it| unusable(&it))?,
        );
    }
    builder.build().map_err(|error| request_failure(&error))
}

impl Probe {
    async fn serve(&self, address: SocketAddr) -> Result<String, CliError> {
        let failure = |error| CliError::Failed(format!("{address}: {error}"));
        let listener = TcpListener::bind(address).await.map_err(failure)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(failure)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(failure)?;
        let metrics = ProbeMetrics::new();
        let rounds = async {
            let mut interval = tokio::time::interval(Duration::from_secs(self.args.interval));
            interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut is_working = false;
            // A round that has begun is finished, so that it cleans up.
            while tokio::select! {
                _ = interval.tick() => true,
                _ = terminate.recv() => false,
                _ = interrupt.recv() => false,
            } {
                let round = self.round().await;
                metrics.record(&round, self.clock.unix_millis());
                let (summary, now) = (summary(&round), self.time(0));
                match &summary {
                    Ok(_) if is_working => {}
                    Ok(line) => output::print_error(&format!("{now} {line}")),
                    Err(error) => {
                        output::print_error(&format!("{now} {}", error.lines().join("; ")));
                    }
                }
                is_working = summary.is_ok();
            }
        };
        tokio::select! {
            () = rounds => {}
            () = metrics.serve(listener) => {}
        }
        Ok("the probe has stopped".to_owned())
    }

    async fn round(&self) -> Round {
        let mut round = Round::new();
        let Some([mut one, mut other]) = self.step(Step::Login, &mut round, self.log_in()).await
        else {
            return round;
        };
        let explain = |error| failed(&self.server, error);
        self.step(Step::Message, &mut round, async {
            one.send_to(&mut other).await.map_err(explain)
        })
        .await;
        if !self.args.skip.contains(&OptionalStep::Room) {
            let post = async { one.post(self.args.room.as_deref()).await.map_err(explain) };
            self.step(Step::Room, &mut round, post).await;
        }
        if !self.args.skip.contains(&OptionalStep::Upload) {
            self.step(Step::Upload, &mut round, self.upload(&mut other))
                .await;
        }
        // After a failed logout, the server ends the session when the connection closes.
        drop(
            timeout(self.timeout(), async {
                tokio::join!(one.log_out(), other.log_out())
            })
            .await,
        );
        round
    }

    async fn step<T>(
        &self,
        step: Step,
        round: &mut Round,
        work: impl Future<Output = Result<T, CliError>>,
    ) -> Option<T> {
        let began = self.clock.now();
        let result = timeout(self.timeout(), Box::pin(work)).await;
        let result = result.unwrap_or_else(|_| Err(failed(&self.server, BenchError::Timeout)));
        let outcome = result.as_ref().map(|_| self.clock.now() - began);
        round.push((step, outcome.map_err(|it| it.lines().join("; "))));
        result.ok()
    }

    async fn log_in(&self) -> Result<[ProbeClient; 2], CliError> {
        let (addresses, security) = (look_up(&self.server).await?, self.args.client.security());
        let [one, other] = self
            .accounts
            .each_ref()
            .map(|it| ProbeClient::log_in(it, &security, &addresses));
        let clients = tokio::try_join!(one, other);
        clients
            .map(Into::into)
            .map_err(|error| failed(&self.server, error))
    }

    async fn upload(&self, client: &mut ProbeClient) -> Result<(), CliError> {
        let content = self.time(0);
        let slot = client
            .request_slot(content.len(), &self.time(FILE_LIFETIME_MS))
            .await;
        let slot = slot.map_err(|error| failed(&self.server, error))?;
        let transfer = async {
            let mut put = self
                .http
                .put(&slot.put)
                .header("content-type", "text/plain");
            for (name, value) in &slot.headers {
                put = put.header(name, value);
            }
            put.body(content.clone()).send().await?.error_for_status()?;
            self.http
                .get(&slot.get)
                .send()
                .await?
                .error_for_status()?
                .bytes()
                .await
        };
        let fetched = transfer.await.map_err(|mut error| {
            // The rest of the URL gives access to the file.
            if let Some(url) = error.url_mut() {
                url.set_path("");
                url.set_query(None);
            }
            request_failure(&error)
        })?;
        if fetched != content.as_bytes() {
            return Err(CliError::Failed(
                "the fetched file differs from the uploaded one".to_owned(),
            ));
        }
        Ok(())
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(self.args.timeout)
    }

    fn time(&self, offset_ms: i64) -> String {
        date::format(i64::try_from(self.clock.unix_millis()).unwrap_or(0) + offset_ms)
    }
}
