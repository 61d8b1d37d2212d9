//! Runs the remaining parts of a change that has several, such as an announcement, in the background.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rookery_telemetry::{Gauge, MetricRegistry};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::Notify;

use super::session::ConsoleSession;
use crate::access::AdminCaller;
use crate::error::AdminError;
use crate::executor::AdminOperations;
use crate::node_queries::NodeQuery;
use crate::operation::{AnyOperation, JsonFields};
use crate::services::LocalNode;

const MAX_RUNNING: usize = 16;
/// Maximum running jobs of the tokens that are limited to one host.
const MAX_RUNNING_PER_HOST: usize = 2;
/// Maximum running and finished jobs. The oldest finished one is evicted.
const MAX_KEPT: usize = 32;
/// Maximum rows of a list in a job's answer. Further ones are only counted.
const MAX_ROWS: usize = 1000;
/// The attempts at one part outlast the time until a silent node is declared dead.
const MAX_ATTEMPTS: usize = 8;
const RETRY_DELAY: Duration = Duration::from_secs(4);

/// The progress of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Job {
    pub(super) id: String,
    pub(super) operation: String,
    pub(super) started_by: String,
    /// The host that the starting token is limited to.
    pub(super) host: Option<String>,
    pub(super) request: JsonFields,
    /// The sum of the answers so far. It has the field `next` until the last part is done.
    pub(super) answer: JsonFields,
    pub(super) omitted_rows: usize,
    pub(super) is_running: bool,
    pub(super) is_stopped: bool,
    pub(super) error: Option<String>,
}

/// The jobs of this node.
#[derive(Debug)]
pub(super) struct Jobs {
    all: Mutex<Vec<Arc<Mutex<Job>>>>,
    unstarted: Mutex<Vec<JobTask>>,
    added: Notify,
    running: Gauge,
}

#[derive(Debug)]
struct JobTask {
    job: Arc<Mutex<Job>>,
    session: ConsoleSession,
    operation: AnyOperation,
}

/// Finds jobs on any node, because a load balancer may send the browser to another one.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FindJobs {
    /// The job to return. Without it, all running jobs are returned, without their requests and answers.
    pub(super) id: Option<String>,
    /// Stops the job `id` after its current part.
    pub(super) stop: bool,
}

impl Job {
    pub(super) fn is_visible_to(&self, caller: &AdminCaller) -> bool {
        let may_use =
            AnyOperation::named(&self.operation).is_some_and(|it| caller.may_use(&it.spec));
        may_use && (caller.host.is_none() || caller.host == self.host)
    }

    fn next_request(&self) -> Option<JsonFields> {
        let next = self
            .answer
            .get("next")
            .filter(|it| it.is_string() && !self.is_stopped)?;
        let mut request = self.request.clone();
        request.insert("after".to_owned(), next.clone());
        Some(request)
    }

    /// Adds up the numbers of the parts' answers, and joins their lists.
    fn add_part(&mut self, part: JsonFields) {
        self.answer.shift_remove("next");
        for (name, value) in part {
            match (self.answer.entry(name).or_insert(Value::Null), value) {
                (Value::Number(sum), Value::Number(more)) => {
                    *sum = sum
                        .as_u64()
                        .into_iter()
                        .chain(more.as_u64())
                        .sum::<u64>()
                        .into();
                }
                (Value::Array(rows), Value::Array(more)) => {
                    rows.extend(more);
                    self.omitted_rows += rows.len().saturating_sub(MAX_ROWS);
                    rows.truncate(MAX_ROWS);
                }
                (known, value) => *known = value,
            }
        }
    }
}

impl Jobs {
    pub(super) fn new(registry: &MetricRegistry) -> Self {
        let help = "Announcements and other long changes that the console runs in the background; at most 16.";
        Self {
            all: Mutex::default(),
            unstarted: Mutex::default(),
            added: Notify::new(),
            running: registry.gauge("console_jobs", help),
        }
    }

    /// Continues a request after its first `answer`. Returns the job's id, or `None` if too many jobs run.
    pub(super) fn start(
        &self,
        session: &ConsoleSession,
        operation: AnyOperation,
        request: &JsonFields,
        answer: &JsonFields,
    ) -> Option<String> {
        let id = format!("{:016x}", getrandom::u64().ok()?);
        let (mut all, caller) = (self.all.lock(), &session.caller);
        let running = || all.iter().filter(|it| it.lock().is_running);
        let of_host = running().filter(|it| caller.host.is_some() && it.lock().host == caller.host);
        if running().count() >= MAX_RUNNING || of_host.count() >= MAX_RUNNING_PER_HOST {
            return None;
        }
        if all.len() >= MAX_KEPT {
            let finished = all.iter().position(|it| !it.lock().is_running)?;
            all.remove(finished);
        }
        let job = Arc::new(Mutex::new(Job {
            id: id.clone(),
            operation: operation.spec.name.to_owned(),
            started_by: caller.name.clone(),
            host: caller.host.clone(),
            request: request.clone(),
            answer: answer.clone(),
            is_running: true,
            ..Job::default()
        }));
        all.push(Arc::clone(&job));
        self.running.add(1);
        self.unstarted.lock().push(JobTask {
            job,
            session: session.clone(),
            operation,
        });
        self.added.notify_one();
        Some(id)
    }
}

impl JobTask {
    async fn run(self, operations: &AdminOperations) {
        let (next_request, mut attempt) = (|| self.job.lock().next_request(), 1);
        while let Some(request) = next_request() {
            let Some(caller) = self.session.current_caller(operations.services.now()) else {
                self.job.lock().error =
                    Some("The token that started this job is no longer valid.".to_owned());
                break;
            };
            match operations.perform(&caller, self.operation, request).await {
                Ok(part) => {
                    attempt = 1;
                    self.job.lock().add_part(part);
                }
                Err(AdminError::Busy { .. } | AdminError::Failed { .. })
                    if attempt < MAX_ATTEMPTS =>
                {
                    attempt += 1;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error) => {
                    self.job.lock().error = Some(error.to_string());
                    break;
                }
            }
        }
        self.job.lock().is_running = false;
    }
}

impl NodeQuery for FindJobs {
    type Row = Job;
    const NAME: &'static str = "find_jobs";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<Job> {
        let all = node.console.jobs.all.lock();
        let found = all.iter().filter_map(|job| {
            let mut job = job.lock();
            if self.id.as_ref() == Some(&job.id) {
                job.is_stopped |= self.stop;
                return Some(job.clone());
            }
            (self.id.is_none() && job.is_running).then(|| Job {
                request: JsonFields::new(),
                answer: JsonFields::new(),
                ..job.clone()
            })
        });
        found.collect()
    }
}

/// Runs this node's jobs until it is cancelled.
pub(super) async fn run(operations: &AdminOperations) {
    let mut tasks = FuturesUnordered::new();
    while let Ok(node) = operations.services.node() {
        let jobs = &node.console.jobs;
        tokio::select! {
            () = jobs.added.notified() => tasks.extend(jobs.unstarted.lock().drain(..).map(|it| it.run(operations))),
            Some(()) = tasks.next() => jobs.running.add(-1),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::to_fields;

    #[test]
    fn parts_add_up_until_one_has_no_cursor() {
        let (mut job, rows) = (Job::default(), vec![0; 600]);
        job.add_part(to_fields(&json!({ "users": 2, "rows": rows, "next": "bob" })).unwrap());
        assert_eq!(job.next_request().unwrap()["after"], "bob");
        job.add_part(to_fields(&json!({ "users": 3, "rows": rows })).unwrap());
        assert_eq!(
            (&job.answer["users"], job.omitted_rows, job.next_request()),
            (&json!(5), 200, None)
        );
    }

    #[test]
    fn one_host_cannot_take_all_slots() {
        let (jobs, empty) = (Jobs::new(&MetricRegistry::new()), JsonFields::new());
        let announce = AnyOperation::named("announce").unwrap();
        let started = |caller| {
            let session = ConsoleSession::of(caller);
            (0..99)
                .filter_map(|_| jobs.start(&session, announce, &empty, &empty))
                .count()
        };
        let tenant = AdminCaller {
            host: Some("localhost".to_owned()),
            ..AdminCaller::local()
        };
        assert_eq!(started(tenant), MAX_RUNNING_PER_HOST);
        assert_eq!(
            started(AdminCaller::local()),
            MAX_RUNNING - MAX_RUNNING_PER_HOST
        );
    }
}
