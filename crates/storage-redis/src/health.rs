//! Has the servers judged again and again, and says what came of it.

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
use crate::preflight::{self, Findings};
use crate::reply;
use crate::route::{Routes, Server};

/// How often servers are judged.
const PERIOD: Duration = Duration::from_secs(5);
/// How soon again while they are not fit.
const SOON: Duration = Duration::from_secs(1);

/// What is known of the servers.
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
            fault: Mutex::new(Some("nobody has asked the servers yet".to_owned())),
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

    /// Has the watch end.
    pub(crate) fn end(&self) {
        self.ended.notify_one();
    }

    fn note(&self, findings: Findings) {
        let Findings {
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

/// Judges all servers, from time to time.
pub(crate) async fn watch(dialer: Arc<Dialer>, routes: Arc<Routes>, health: Arc<Health>) {
    loop {
        let pause = if health.check().is_ok() { PERIOD } else { SOON };
        tokio::select! {
            () = tokio::time::sleep(pause) => look(&dialer, &routes, &health).await,
            () = health.ended.notified() => return,
        }
    }
}

/// Judges all servers once.
pub(crate) async fn look(dialer: &Dialer, routes: &Arc<Routes>, health: &Health) {
    let mut findings = Findings::default();
    match routes.all().await {
        Ok(servers) => {
            for server in servers {
                let found = judge(dialer, &server).await;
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

/// Judges one server.
async fn judge(dialer: &Dialer, server: &Server) -> Findings {
    let findings = ask(dialer, server).await;
    let findings = findings.unwrap_or_else(|failure| Findings {
        faults: vec![unreachable(failure)],
        ..Findings::default()
    });
    if !findings.faults.is_empty() {
        // Perhaps another one is the primary by now.
        server.reads.renew();
    }
    findings
}

async fn ask(dialer: &Dialer, server: &Server) -> Result<Findings, Failure> {
    let config = dialer.config();
    let mut connection = server.reading(dialer).await?;
    let mut pipe = Pipeline::new();
    pipe.cmd("INFO");
    // Whether it may be asked to wait.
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
        // Whoever makes it a replica may leave its clients connected.
        return Err(Failure::Lost("it is no primary any more".to_owned()));
    }
    let mut findings = preflight::judge(&info, config);
    match (wait, failure::among(answers.next().as_slice())) {
        // An old server has no such command, and its version is named already.
        (Some(wait), Some(Failure::Refused(why))) if findings.faults.is_empty() => {
            findings.refuses(wait, &why);
        }
        (_, Some(failure)) if findings.faults.is_empty() => return Err(failure),
        _ => {}
    }
    if config.durability == Durability::WaitAof {
        // Who may not ask for that does not learn it.
        let policy = answers.next().and_then(|answer| reply::pairs(answer).ok());
        let policy = policy.and_then(|policy| reply::text(policy.into_iter().next()?.1).ok());
        findings.sync(policy.as_deref());
    }
    Ok(findings)
}

fn unreachable(failure: Failure) -> String {
    let why = failure.into_error();
    format!(
        "no server can be used: {why}; look after store.redis.urls, user, password_file and tls"
    )
}
