//! A running command, and its access to the operations.

use std::sync::Arc;

use rookery_admin::{
    AdminCaller, AdminError, AdminOperations, AnyOperation, ErrorCode, JsonFields,
};
use rookery_stanza::date;
use serde_json::{Value, json};

use crate::arguments::Arguments;
use crate::commands::VcardLocks;
use crate::error::{CommandResult, Translate as _, UNKNOWN_HOST};

/// Maximum operations that one command runs at a time.
pub(crate) const CONCURRENT_OPERATIONS: usize = 8;

/// One request for a command.
pub(crate) struct Call {
    pub(crate) operations: AdminOperations,
    pub(crate) caller: AdminCaller,
    pub(crate) arguments: Arguments,
    pub(crate) version: u8,
    pub(crate) vcard_locks: Arc<VcardLocks>,
}

impl Call {
    /// Runs an operation as the caller.
    pub(crate) async fn perform(&self, name: &str, request: Value) -> CommandResult<Value> {
        let operation = AnyOperation::named(name)
            .ok_or_else(|| AdminError::failed(format!("there is no operation {name}")))?;
        let fields = match request {
            Value::Object(fields) => fields,
            _ => JsonFields::new(),
        };
        let answer = self
            .operations
            .perform(&self.caller, operation, fields)
            .await?;
        // ejabberd's results have no place to say that they are incomplete.
        if let Some(nodes) = answer.get("missing_nodes").filter(|it| it.get(0).is_some()) {
            return Err(AdminError::failed(format!("the nodes {nodes} do not answer")).into());
        }
        Ok(answer.into())
    }

    /// Fails unless the caller's role allows an operation, for a command that may turn out not to need it.
    pub(crate) async fn require(&self, name: &str) -> CommandResult<()> {
        if AnyOperation::named(name).is_some_and(|it| self.caller.may_use(&it.spec)) {
            return Ok(());
        }
        // The executor refuses it, and writes the audit line.
        self.perform(name, Value::Null).await.map(drop)
    }

    /// Fails unless the domain of a JID is a served host. Only there does a missing account mean that its data is gone.
    pub(crate) async fn check_host_of(&self, jid: &str) -> CommandResult<()> {
        let host = json!({ "host": jid.rsplit('@').next() });
        let listed = self.perform("list_hosts", host).await;
        listed
            .reword(ErrorCode::HostNotFound, UNKNOWN_HOST)
            .map(drop)
    }

    /// The time in Unix milliseconds.
    pub(crate) fn now(&self) -> i64 {
        i64::try_from(self.operations.now()).unwrap_or(i64::MAX)
    }

    /// The seconds since a time in an answer; 0 if it has none.
    pub(crate) fn seconds_since(&self, time: &str) -> i64 {
        date::parse(time).map_or(0, |it| (self.now() - it).max(0) / 1000)
    }
}

/// Reads the fields of an operation's answer. An absent field is null, empty or 0.
pub(crate) trait Fields {
    fn field(&self, name: &str) -> &Value;

    fn text(&self, name: &str) -> &str {
        self.field(name).as_str().unwrap_or_default()
    }

    fn number(&self, name: &str) -> i64 {
        self.field(name).as_i64().unwrap_or_default()
    }

    fn rows(&self, name: &str) -> &[Value] {
        self.field(name).as_array().map_or(&[], Vec::as_slice)
    }

    fn texts(&self, name: &str) -> Vec<&str> {
        self.rows(name).iter().filter_map(Value::as_str).collect()
    }
}

impl Fields for Value {
    fn field(&self, name: &str) -> &Value {
        self.get(name).unwrap_or(&Self::Null)
    }
}
