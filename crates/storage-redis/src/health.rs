//! Periodic health check of the Redis servers.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use redis::Pipeline;
use rookery_storage::StoreError;
use tokio::sync::Notify;

use crate::config::Durability;
use crate::dial::{self, Dialer};
use crate::failure::{self, Failure};
use crate::metrics::{Backend, Metrics};
use crate::preflight::{self, HealthReport};
use crate::reply;
use crate::route::{Routes, Server};

/// Check interval while the servers are healthy.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Check interval while a server is unhealthy.
const UNHEALTHY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Result of the latest health check of the Redis servers.
#[derive(Debug)]
pub(crate) struct Health {
    fault: Mutex<Option<String>>,
    warned: Mutex<Vec<String>>,
    metrics: Metrics,
    ended: Notify,
}

// === impl Health ===

impl Health {
    pub(crate) fn new(metrics: Metrics) -> Arc<Self> {
        Arc::new(Self {
            fault: Mutex::new(Some(
                "the Redis servers have not been checked yet".to_owned(),
            )),
            warned: Mutex::default(),
            metrics,
            ended: Notify::new(),
        })
    }

    pub(crate) fn check(&self) -> Result<(), StoreError> {
        match &*self.fault.lock() {
            None => Ok(()),
            Some(fault) => Err(StoreError::Unavailable(fault.clone())),
        }
    }

    /// Stops the periodic check.
    pub(crate) fn end(&self) {
        self.ended.notify_one();
    }

    fn note(&self, findings: HealthReport) {
        let HealthReport {
            mut faults,
            warnings,
            bytes,
        } = findings;
        let fault = (!faults.is_empty()).then(|| {
            faults.dedup();
            faults.join("; ")
        });
        self.metrics
            .gauges
            .up
            .of(Backend::Redis)
            .set(i64::from(fault.is_none()));
        if fault.is_none() {
            self.metrics
                .gauges
                .bytes
                .of(Backend::Redis)
                .set(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
        for warning in warnings {
            let mut warned = self.warned.lock();
            if !warned.contains(&warning) {
                tracing::warn!("{warning}");
                warned.push(warning);
            }
        }
        let mut known = self.fault.lock();
        if *known != fault {
            if let Some(fault) = &fault {
                tracing::error!(fault, "the store in Redis is not ready");
            } else {
                tracing::info!("the store in Redis is ready");
            }
            *known = fault;
        }
    }
}

/// Checks all servers periodically.
pub(crate) async fn watch(dialer: Arc<Dialer>, routes: Arc<Routes>, health: Arc<Health>) {
    loop {
        let pause = if health.check().is_ok() {
            CHECK_INTERVAL
        } else {
            UNHEALTHY_CHECK_INTERVAL
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => check_all(&dialer, &routes, &health).await,
            () = health.ended.notified() => return,
        }
    }
}

/// Checks all servers once.
pub(crate) async fn check_all(dialer: &Dialer, routes: &Arc<Routes>, health: &Health) {
    let mut findings = HealthReport::default();
    match routes.all().await {
        Ok(servers) => {
            for server in servers {
                let found = check_server(dialer, &server).await;
                findings.bytes += found.bytes;
                findings.faults.extend(found.faults);
                for warning in found.warnings {
                    if !findings.warnings.contains(&warning) {
                        findings.warnings.push(warning);
                    }
                }
            }
        }
        Err(failure) => findings.faults.push(unreachable(failure)),
    }
    health.note(findings);
}

/// Checks one server.
async fn check_server(dialer: &Dialer, server: &Server) -> HealthReport {
    let findings = ask(dialer, server).await;
    let findings = findings.unwrap_or_else(|failure| HealthReport {
        faults: vec![unreachable(failure)],
        ..HealthReport::default()
    });
    if !findings.faults.is_empty() {
        // A failover may have happened: reconnect.
        server.reads.renew();
    }
    findings
}

async fn ask(dialer: &Dialer, server: &Server) -> Result<HealthReport, Failure> {
    let config = dialer.config();
    let mut connection = server.reading(dialer).await?;
    let mut pipe = Pipeline::new();
    pipe.cmd("INFO");
    // Check that the user may run the wait command.
    let wait = match config.durability {
        Durability::Reply => None,
        Durability::Wait | Durability::WaitMemory => {
            pipe.cmd("WAIT").arg(0).arg(1);
            Some("WAIT")
        }
        Durability::WaitAof => {
            pipe.cmd("WAITAOF").arg(0).arg(0).arg(1);
            pipe.cmd("CONFIG").arg("GET").arg("appendfsync");
            Some("WAITAOF")
        }
    };
    let mut answers = dial::send(&mut connection, &pipe).await?.into_iter();
    let info = answers.next().unwrap_or_default();
    if let Some(failure) = failure::among(std::slice::from_ref(&info)) {
        return Err(failure);
    }
    let info = reply::text(info).map_err(Failure::Refused)?;
    if preflight::role(&info) != Some("master") {
        // A primary that is demoted to a replica may keep its clients connected.
        return Err(Failure::Lost(
            "the server is no longer a primary".to_owned(),
        ));
    }
    let mut findings = preflight::check_info(&info, config);
    match (wait, failure::among(answers.next().as_slice())) {
        // An old server lacks the wait command, but then its version is already reported as a fault.
        (Some(wait), Some(Failure::Refused(why))) if findings.faults.is_empty() => {
            findings.refuses(wait, &why);
        }
        (_, Some(failure)) if findings.faults.is_empty() => return Err(failure),
        _ => {}
    }
    if config.durability == Durability::WaitAof {
        // The `appendfsync` policy stays unknown if the Redis user may not run `CONFIG GET`.
        let policy = answers.next().and_then(|answer| reply::pairs(answer).ok());
        let policy = policy.and_then(|policy| reply::text(policy.into_iter().next()?.1).ok());
        findings.sync(policy.as_deref());
    }
    Ok(findings)
}

fn unreachable(failure: Failure) -> String {
    let why = failure.into_error();
    format!("no usable Redis server: {why}; check store.redis.urls, user, password_file and tls")
}
