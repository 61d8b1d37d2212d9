//! The definition of an operation, from which its HTTP route, its command and its console form derive.

use futures_util::future::BoxFuture;
use rookery_telemetry::MetricLabel;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::access::AdminRole;
use crate::error::{AdminError, AdminResult};
use crate::operations::ALL;
use crate::services::OperationContext;

/// The path prefix of all operations.
pub const PATH_PREFIX: &str = "/admin/v1/";

/// Maximum size of a request body, in bytes. It fits the largest account import with passwords of the maximum length.
pub const MAX_BODY_BYTES: usize = 4 << 20;

/// The fields of a request or an answer.
pub type JsonFields = Map<String, Value>;

/// An administrative operation. The type is its request, and its doc comments are the help texts.
///
/// An operation that returns a page has the request field `after`, and the answer field `next`.
pub trait Operation: Serialize + DeserializeOwned + JsonSchema + Send {
    /// The result, which is a JSON object.
    type Answer: Serialize + DeserializeOwned + JsonSchema;
    /// The operation's name, permissions and command.
    const SPEC: OperationSpec;

    /// Runs the operation. The caller's permissions are already checked.
    fn run(
        self,
        cx: &OperationContext<'_>,
    ) -> impl Future<Output = AdminResult<Self::Answer>> + Send;
}

/// The name, permissions and command of an operation.
#[derive(Clone, Copy, Debug)]
pub struct OperationSpec {
    /// The name in the URL path, the audit log and the metrics.
    pub name: &'static str,
    /// The value of the field `answer` on success.
    pub answer: &'static str,
    /// Whether the operation changes something. It then uses `POST`, and otherwise `GET`.
    pub is_mutating: bool,
    /// The roles that may use the operation, besides `admin`.
    pub roles: &'static [AdminRole],
    /// The request field with the JID that a token for one host is checked against. If the field is absent, it is set
    /// to the token's host. `None` if the operation concerns the whole server, which such a token may not use.
    pub host_field: Option<&'static str>,
    /// The group and name of the generated command. With an empty name, the group is the command. `None` if the command is written by hand.
    pub command: Option<[&'static str; 2]>,
    /// The line that reports success. `{field}` stands for a field of the answer or the request.
    pub message: Option<&'static str>,
}

impl OperationSpec {
    /// An operation that changes nothing.
    pub(crate) const fn read(
        name: &'static str,
        answer: &'static str,
        roles: &'static [AdminRole],
    ) -> Self {
        Self {
            name,
            answer,
            is_mutating: false,
            roles,
            host_field: None,
            command: None,
            message: None,
        }
    }

    /// An operation that changes something.
    pub(crate) const fn write(
        name: &'static str,
        answer: &'static str,
        roles: &'static [AdminRole],
    ) -> Self {
        Self {
            is_mutating: true,
            ..Self::read(name, answer, roles)
        }
    }

    pub(crate) const fn host_field(self, field: &'static str) -> Self {
        Self {
            host_field: Some(field),
            ..self
        }
    }

    pub(crate) const fn command(self, group: &'static str, name: &'static str) -> Self {
        Self {
            command: Some([group, name]),
            ..self
        }
    }

    pub(crate) const fn message(self, message: &'static str) -> Self {
        Self {
            message: Some(message),
            ..self
        }
    }

    /// The roles that may use the operation, as text: `viewer, support or admin`.
    pub fn role_names(&self) -> String {
        let roles: Vec<_> = self.roles.iter().map(AdminRole::to_string).collect();
        if roles.is_empty() {
            "admin".to_owned()
        } else {
            format!("{} or admin", roles.join(", "))
        }
    }

    /// Fills in the line that reports success, if the operation has one.
    pub fn success_message(&self, request: &JsonFields, answer: &JsonFields) -> Option<String> {
        // Every second part is the name of a field.
        let parts = self
            .message?
            .split(['{', '}'])
            .zip([false, true].into_iter().cycle());
        let text =
            |(part, is_field): (&str, bool)| match answer.get(part).or_else(|| request.get(part)) {
                Some(value) if is_field => crate::fields::to_text(value),
                _ => part.to_owned(),
            };
        Some(parts.map(text).collect())
    }
}

/// An operation whose request and answer are JSON.
#[derive(Clone, Copy, Debug)]
pub struct AnyOperation {
    /// The operation's name, permissions and command.
    pub spec: OperationSpec,
    pub(crate) request_schema: fn(&mut SchemaGenerator) -> Schema,
    pub(crate) answer_schema: fn(&mut SchemaGenerator) -> Schema,
    pub(crate) run:
        for<'a> fn(&'a OperationContext<'a>, JsonFields) -> BoxFuture<'a, AdminResult<JsonFields>>,
}

impl AnyOperation {
    /// Erases the types of an operation.
    pub const fn of<O: Operation + 'static>() -> Self {
        Self {
            spec: O::SPEC,
            request_schema: O::json_schema,
            answer_schema: SchemaGenerator::subschema_for::<O::Answer>,
            run: run::<O>,
        }
    }

    /// All operations.
    pub fn all() -> impl Iterator<Item = Self> {
        ALL.iter().copied()
    }

    /// Finds the operation with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|operation| operation.spec.name == name)
    }
}

impl MetricLabel for AnyOperation {
    const NAME: &'static str = "method";
    const VALUES: &'static [Self] = ALL;

    fn value(self) -> &'static str {
        self.spec.name
    }

    fn index(self) -> usize {
        Self::all()
            .position(|it| it.spec.name == self.spec.name)
            .unwrap_or_default()
    }
}

fn run<'a, O: Operation + 'static>(
    cx: &'a OperationContext<'a>,
    fields: JsonFields,
) -> BoxFuture<'a, AdminResult<JsonFields>> {
    Box::pin(async move {
        let request: O =
            serde_path_to_error::deserialize(Value::Object(fields)).map_err(|error| {
                let (path, problem) = (error.path().to_string(), error.inner().to_string());
                // The path of a missing field is that of its parent, so take its name from the message.
                let missing = problem
                    .strip_prefix("missing field `")
                    .and_then(|it| it.strip_suffix('`'));
                match missing {
                    Some(field) if path == "." => {
                        AdminError::invalid(field, "this field is required")
                    }
                    _ => AdminError::invalid(&path, problem),
                }
            })?;
        let mut answer = JsonFields::from_iter([("answer".to_owned(), O::SPEC.answer.into())]);
        answer.extend(to_fields(&request.run(cx).await?)?);
        Ok(answer)
    })
}

/// Converts a request or an answer to its JSON fields.
pub fn to_fields(value: &impl Serialize) -> serde_json::Result<JsonFields> {
    serde_json::from_value(serde_json::to_value(value)?)
}
