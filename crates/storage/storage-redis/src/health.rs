//! Periodic health check of the Redis servers.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use redis::Pipeline;
use redis::aio::MultiplexedConnection;
use rookery_storage::StoreError;
use tokio::sync::Notify;

use crate::config::{RedisConfig, RedisDurability};
use crate::connect::{self, RedisConnector};
use crate::failure::{self, RedisFailure};
use crate::metrics::{RedisBackendLabel, RedisMetrics};
use crate::preflight::{self, RedisHealthReport};
use crate::reply;
use crate::route::{RedisServerConnections, RedisSlotRouter};

/// Check interval while the servers are healthy.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Check interval while a server is unhealthy.
const UNHEALTHY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Result of the latest health check of the Redis servers.
#[derive(Debug)]
pub(crate) struct RedisHealth {
    fault: Mutex<Option<String>>,
    warned: Mutex<Vec<String>>,
    metrics: RedisMetrics,
    ended: Notify,
}

// === impl RedisHealth ===

impl RedisHealth {
    pub(crate) fn new(metrics: RedisMetrics) -> Arc<Self> {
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
    pub(crate) fn stop(&self) {
        self.ended.notify_one();
    }

    fn record_report(&self, findings: RedisHealthReport) {
        let RedisHealthReport {
            mut faults,
            warnings,
            bytes,
            ..
        } = findings;
        let fault = (!faults.is_empty()).then(|| {
            faults.dedup();
            faults.join("; ")
        });
        self.metrics
            .gauges
            .up
            .of(RedisBackendLabel::Redis)
            .set(i64::from(fault.is_none()));
        if fault.is_none() {
            self.metrics
                .gauges
                .bytes
                .of(RedisBackendLabel::Redis)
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
                tracing::error!(
                    fault,
                    "Redis is unusable; if that lasts 30 seconds, this node is marked not ready"
                );
            } else {
                tracing::info!("the Redis store is ready");
            }
            *known = fault;
        }
    }
}

/// Checks all servers periodically.
pub(crate) async fn watch(
    dialer: Arc<RedisConnector>,
    routes: Arc<RedisSlotRouter>,
    health: Arc<RedisHealth>,
) {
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
pub(crate) async fn check_all(
    dialer: &RedisConnector,
    routes: &Arc<RedisSlotRouter>,
    health: &RedisHealth,
) {
    let mut findings = RedisHealthReport::default();
    match routes.all().await {
        Ok(servers) => {
            for server in servers {
                let found = check_server(dialer, &server).await;
                findings.bytes += found.bytes;
                findings.faults.extend(found.faults);
                findings.unsafe_settings.extend(found.unsafe_settings);
                for warning in found.warnings {
                    if !findings.warnings.contains(&warning) {
                        findings.warnings.push(warning);
                    }
                }
            }
        }
        Err(failure) => findings.faults.push(unreachable(failure)),
    }
    *dialer.unsafe_setting.lock() = findings.unsafe_setting();
    health.record_report(findings);
}

/// Checks one server.
async fn check_server(
    dialer: &RedisConnector,
    server: &RedisServerConnections,
) -> RedisHealthReport {
    let findings = match server.read_connection(dialer).await {
        Ok(mut connection) => query_health(&mut connection, dialer.config()).await,
        Err(failure) => Err(failure),
    };
    let findings = findings.unwrap_or_else(|failure| RedisHealthReport {
        faults: vec![unreachable(failure)],
        ..RedisHealthReport::default()
    });
    if !findings.faults.is_empty() {
        // The fault may be due to a failover, so make the read connection reconnect to the current primary.
        server.reads.request_reconnect();
    }
    findings
}

/// Checks the server at the other end of a connection.
pub(crate) async fn query_health(
    connection: &mut MultiplexedConnection,
    config: &RedisConfig,
) -> Result<RedisHealthReport, RedisFailure> {
    let mut pipe = Pipeline::new();
    pipe.cmd("INFO");
    // Send a `WAIT` or `WAITAOF` that returns at once, to check that the Redis user is allowed to run it.
    let wait = match config.durability {
        RedisDurability::Reply => None,
        RedisDurability::Wait | RedisDurability::WaitMemory => {
            pipe.cmd("WAIT").arg(0).arg(1);
            Some("WAIT")
        }
        RedisDurability::WaitAof => {
            pipe.cmd("WAITAOF").arg(0).arg(0).arg(1);
            Some("WAITAOF")
        }
    };
    if config.durability.needs_disk() {
        pipe.cmd("CONFIG").arg("GET").arg("*appendfsync*");
    }
    let mut answers = connect::send(connection, &pipe).await?.into_iter();
    let info = answers.next().unwrap_or_default();
    if let Some(failure) = failure::first_error(std::slice::from_ref(&info)) {
        return Err(failure);
    }
    let info = reply::text(info).map_err(RedisFailure::Permanent)?;
    if preflight::role(&info) != Some("master") {
        // A primary that is demoted to a replica may keep its clients connected, so force a reconnect.
        return Err(RedisFailure::ConnectionLost(
            "the server is no longer a primary".to_owned(),
        ));
    }
    let mut findings = preflight::check_info(&info, config);
    match (wait, failure::first_error(answers.next().as_slice())) {
        // Report a rejected `WAIT` or `WAITAOF` only if no other fault was found, because that
        // fault may be the cause: for example, Redis is too old to have the command.
        (Some(wait), Some(RedisFailure::Permanent(why))) if findings.faults.is_empty() => {
            findings.add_refused_command(wait, &why);
        }
        (_, Some(failure)) if findings.faults.is_empty() => return Err(failure),
        _ => {}
    }
    if let Some(answer) = answers.next() {
        let refusal = failure::first_error(std::slice::from_ref(&answer));
        if let Some(failure) = refusal.filter(RedisFailure::is_transient) {
            return Err(failure);
        }
        let pairs = reply::pairs(answer).unwrap_or_default().into_iter();
        let texts =
            pairs.filter_map(|(name, value)| reply::text(name).ok().zip(reply::text(value).ok()));
        findings.check_fsync_policy(&texts.collect());
    }
    Ok(findings)
}

fn unreachable(failure: RedisFailure) -> String {
    let why = failure.into_error();
    format!("no usable Redis server: {why}; check store.redis.urls, user, password_file and tls")
}
