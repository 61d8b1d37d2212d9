//! Runs operations: checks the caller's access and the request's text, and writes the audit log.

use std::sync::Arc;

use bytes::Bytes;
use rookery_telemetry::MetricRegistry;
use serde_json::Value;

use crate::access::AdminCaller;
use crate::audit;
use crate::error::{AdminError, AdminResult};
use crate::metrics::AdminMetrics;
use crate::node_queries;
use crate::operation::{AnyOperation, JsonFields, Operation, OperationSpec, to_fields};
use crate::services::{AdminServices, OperationContext};

/// Runs administrative operations. Cheap to clone.
#[derive(Clone, Debug)]
pub struct AdminOperations {
    pub(crate) services: Arc<AdminServices>,
    pub(crate) metrics: AdminMetrics,
}

impl AdminOperations {
    /// Creates the executor and registers its metrics.
    pub fn new(services: AdminServices, registry: &MetricRegistry) -> Self {
        Self {
            services: Arc::new(services),
            metrics: AdminMetrics::register(registry),
        }
    }

    /// Checks the caller's access, and runs an operation. The answer includes the field `answer`.
    pub async fn perform(
        &self,
        caller: &AdminCaller,
        operation: AnyOperation,
        mut fields: JsonFields,
    ) -> AdminResult<JsonFields> {
        let (spec, services) = (&operation.spec, &*self.services);
        let cx = OperationContext { services, caller };
        let checked = authorize(&cx, spec, &mut fields).and_then(|()| check_text(&fields));
        let subject = audit::subject(operation, &fields);
        let result = match checked {
            Ok(()) => (operation.run)(&cx, fields).await,
            Err(error) => Err(error),
        };
        audit::write(services, caller, spec, &subject, &result);
        self.metrics.count(operation, result.as_ref().err());
        result
    }

    /// Runs an operation as the server's own user.
    pub async fn call<O: Operation + 'static>(&self, request: O) -> AdminResult<O::Answer> {
        let (caller, fields) = (AdminCaller::local(), to_fields(&request)?);
        let answer = self
            .perform(&caller, AnyOperation::of::<O>(), fields)
            .await?;
        Ok(serde_json::from_value(Value::Object(answer))?)
    }

    /// The id of the node that runs the operations; `None` without a running server.
    pub fn node_id(&self) -> Option<u64> {
        self.services.node.as_ref().map(|it| it.id)
    }

    /// The server's time, in Unix milliseconds.
    pub fn now(&self) -> u64 {
        self.services.now()
    }

    /// Answers the request of another node's operation. The answer is empty if the request is unknown.
    pub fn answer_node(&self, request: &[u8]) -> Bytes {
        node_queries::answer(&self.services, request)
            .unwrap_or_default()
            .into()
    }
}

/// Checks the caller's role and host. Limits a request without a host to the caller's.
fn authorize(
    cx: &OperationContext<'_>,
    spec: &OperationSpec,
    fields: &mut JsonFields,
) -> AdminResult<()> {
    let AdminCaller {
        name, role, host, ..
    } = cx.caller;
    if !cx.caller.may_use(spec) {
        let reason = match host {
            Some(host) if spec.host_field.is_none() => {
                format!(
                    "this concerns the whole server, but the token of {name} is valid only for {host}"
                )
            }
            _ => format!(
                "this needs the role {}; {name} has the role {role}",
                spec.role_names()
            ),
        };
        return Err(AdminError::Forbidden { reason });
    }
    let (Some(host), Some(field)) = (host, spec.host_field) else {
        return Ok(());
    };
    let check =
        |value: Option<&Value>| cx.check_host(value.and_then(Value::as_str).unwrap_or_default());
    match fields.get(field) {
        None | Some(Value::Null) => drop(fields.insert(field.to_owned(), host.as_str().into())),
        Some(Value::Array(users)) => users.iter().try_for_each(|user| check(user.get("jid")))?,
        value => check(value)?,
    }
    Ok(())
}

/// Refuses text that no stanza and no store can hold, such as a NUL character.
fn check_text(fields: &JsonFields) -> AdminResult<()> {
    let is_invalid = |value: &Value| {
        value
            .as_str()
            .is_some_and(|text| !rookery_xml::is_xml_text(text))
    };
    let has_invalid =
        |value: &Value| is_invalid(value) || value.as_array().into_iter().flatten().any(is_invalid);
    match fields.iter().find(|(_, value)| has_invalid(value)) {
        Some((name, _)) => Err(AdminError::invalid(
            name,
            "must not contain control characters",
        )),
        None => Ok(()),
    }
}
