//! HTTP mapping of requests and responses: `GET /admin/v1/OPERATION?FIELD=...` for read-only operations, and `POST
//! /admin/v1/OPERATION` with the fields as a JSON object for mutating ones.

use rookery_telemetry::MetricLabel;
use serde_json::{Map, Value};

use crate::access::AdminRole;
use crate::metrics::AdminOperationKind;
use crate::request::{Request, Response};

/// The path prefix of all operations.
pub const PATH_PREFIX: &str = "/admin/v1/";

/// Maximum size of a request body, in bytes. It fits the largest account import with passwords of the maximum length.
pub const MAX_BODY_BYTES: usize = 4 << 20;

/// An administration operation, identified by the name in its URL path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdminHttpOperation(pub(crate) AdminOperationKind);

/// A request that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("cannot parse the administration request ({0}); see /admin/v1/openapi.json")]
pub struct InvalidAdminRequest(#[from] serde_json::Error);

// === impl AdminHttpOperation ===

impl AdminHttpOperation {
    /// All operations of the administration API.
    pub fn all() -> impl Iterator<Item = Self> {
        AdminOperationKind::VALUES.iter().copied().map(Self)
    }

    /// Finds the operation with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|operation| operation.name() == name)
    }

    /// The operation's name, as used in its URL path.
    pub fn name(self) -> &'static str {
        self.0.value()
    }

    /// Whether the operation changes the server's state. Such operations use `POST`, and the others `GET`.
    pub fn is_mutating(self) -> bool {
        self.0.is_mutating()
    }

    /// The minimum role for this operation.
    pub fn role(self) -> AdminRole {
        self.0.role()
    }

    /// Builds this operation's request from its JSON fields.
    ///
    /// # Errors
    /// When the fields do not match the operation.
    pub fn request(self, mut fields: Map<String, Value>) -> Result<Request, InvalidAdminRequest> {
        let name = Value::String(self.name().to_owned());
        fields.insert("operation".to_owned(), name);
        Ok(serde_json::from_value(Value::Object(fields))?)
    }
}

// === impl Request ===

impl Request {
    /// Splits the request into its operation and its non-null JSON fields.
    ///
    /// # Errors
    /// Never, for the existing request types.
    pub(crate) fn parts(&self) -> serde_json::Result<(AdminHttpOperation, Map<String, Value>)> {
        let Value::Object(mut fields) = serde_json::to_value(self)? else {
            return Ok((AdminHttpOperation(AdminOperationKind::of(self)), Map::new()));
        };
        fields.retain(|name, value| name != "operation" && !value.is_null());
        Ok((AdminHttpOperation(AdminOperationKind::of(self)), fields))
    }
}

// === impl Response ===

impl Response {
    /// The HTTP status code.
    pub fn status(&self) -> u16 {
        match self {
            Self::Forbidden { .. } => 403,
            Self::Refused { .. } => 409,
            Self::Unconfirmed { .. } => 428,
            Self::Failed { .. } => 503,
            _ => 200,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::{NewUser, Secret};

    #[test]
    fn requests_round_trip_through_the_http_encoding() {
        let user = NewUser {
            jid: "juliet@example.com".to_owned(),
            password: Secret("r0m30".to_owned()),
        };
        let host = "example.com".to_owned();
        let requests = [
            Request::AddUser(user),
            Request::ListUsers { host, after: None },
            Request::ClusterStatus,
            Request::RemoveNode {
                node: 7,
                confirmed: true,
            },
            Request::TransferLeader { to: None },
        ];
        for request in requests {
            let (operation, fields) = request.parts().unwrap();
            assert_eq!(AdminHttpOperation::named(operation.name()), Some(operation));
            assert_eq!(operation.request(fields).unwrap(), request);
        }
    }

    #[test]
    fn fields_of_another_operation_are_refused() {
        let drain = AdminHttpOperation::named("drain_node").unwrap();
        let fields = |text: &str| serde_json::from_str(text).unwrap();
        assert!(drain.request(fields(r#"{"node":7}"#)).is_ok());
        for wrong in ["{}", r#"{"node":"7"}"#, r#"{"node":7,"force":true}"#] {
            let error = drain.request(fields(wrong)).unwrap_err().to_string();
            assert!(error.contains("openapi.json"), "{error}");
        }
    }
}
