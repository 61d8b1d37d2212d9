//! Runs the operations of a command, and builds its result form.

use rookery_auth::HostMessageKind;
use rookery_stanza::ns;
use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_xml::Element;
use serde_json::{Value, json};

use super::FORM_TYPE;
use super::commands::{
    ACCOUNT, ACCOUNTS, ANNOUNCEMENT, CommandAction, MAX_ITEMS, MOTD, PASSWORD, PASSWORD_AGAIN,
    UserSet, WELCOME,
};
use crate::access::AdminCaller;
use crate::error::{AdminError, AdminResult};
use crate::executor::AdminOperations;
use crate::fields::to_text;
use crate::operation::{AnyOperation, JsonFields};

/// Maximum JIDs in a result, so that it fits into a stanza.
const MAX_LISTED: usize = 1000;
/// Maximum accounts that one command changes.
const MAX_ACCOUNTS: usize = 100;

/// A request to run a command.
pub(super) struct CommandRun {
    pub(super) operations: AdminOperations,
    pub(super) caller: AdminCaller,
    pub(super) host: String,
    pub(super) form: DataForm,
}

impl CommandRun {
    /// Runs the command, and returns its result form, if it has one.
    pub(super) async fn execute(&self, action: CommandAction) -> AdminResult<Option<Element>> {
        match action {
            CommandAction::WithPassword(operation) => {
                let password = self.form.value(PASSWORD.name);
                if self
                    .form
                    .value(PASSWORD_AGAIN.name)
                    .is_some_and(|it| Some(it) != password)
                {
                    return Err(AdminError::invalid(
                        PASSWORD_AGAIN.name,
                        "differs from the password",
                    ));
                }
                self.call(
                    operation,
                    json!({ "jid": self.form.value(ACCOUNT.name), "password": password }),
                )
                .await?;
            }
            CommandAction::ForEach(operation) => self.for_each_account(operation).await?,
            CommandAction::Announce => {
                let body = self.values(ANNOUNCEMENT.name).join("\n");
                self.all_pages(
                    "announce",
                    json!({ "host": self.host, "body": body, "rate": 1000 }),
                    |_| true,
                )
                .await?;
            }
            CommandAction::SetMessage(kind) => self.set_message(kind).await?,
            CommandAction::DeleteMessage(kind) => {
                self.call("delete_motd", self.message_request(kind)).await?;
            }
            CommandAction::Roster => return self.roster().await.map(Some),
            CommandAction::LastLogin => return self.last_login().await.map(Some),
            CommandAction::Statistics => return self.statistics().await.map(Some),
            CommandAction::Count(users, field) => {
                return Ok(Some(result([(
                    field,
                    vec![self.count(users).await?.to_string()],
                )])));
            }
            CommandAction::List(users, field) => {
                return Ok(Some(result([(field, self.list(users).await?)])));
            }
        }
        Ok(None)
    }

    /// The lines of the message that a command edits (§4.25, §4.27).
    pub(super) async fn current_text(&self, action: CommandAction) -> AdminResult<Vec<String>> {
        let CommandAction::SetMessage(kind) = action else {
            return Ok(Vec::new());
        };
        let message = self.call("show_motd", self.message_request(kind)).await?;
        let body = message
            .get("body")
            .and_then(Value::as_str)
            .unwrap_or_default();
        Ok(body.lines().map(str::to_owned).collect())
    }

    /// Replaces the text of a message, and keeps its subject, for which the form has no field.
    async fn set_message(&self, kind: HostMessageKind) -> AdminResult<()> {
        let former = self.call("show_motd", self.message_request(kind)).await?;
        let welcome = kind == HostMessageKind::Welcome;
        let body = self
            .values(if welcome { WELCOME.name } else { MOTD.name })
            .join("\n");
        let request = json!({ "host": self.host, "welcome": welcome, "body": body, "subject": former.get("subject") });
        self.call("set_motd", request).await.map(drop)
    }

    fn message_request(&self, kind: HostMessageKind) -> Value {
        json!({ "host": self.host, "welcome": kind == HostMessageKind::Welcome })
    }

    async fn last_login(&self) -> AdminResult<Element> {
        let jids = self.accounts(1)?;
        let user = self
            .call("show_user", json!({ "jid": jids.first() }))
            .await?;
        Ok(result([
            (ACCOUNTS.name, jids),
            ("lastlogin", texts(user.get("last_login"))),
        ]))
    }

    async fn count(&self, users: UserSet) -> AdminResult<u64> {
        let mut count = 0;
        let add = |_: &str| {
            count += 1;
            true
        };
        self.visit(users, add).await?;
        Ok(count)
    }

    async fn list(&self, users: UserSet) -> AdminResult<Vec<String>> {
        let limit = self
            .form
            .value(MAX_ITEMS.name)
            .and_then(|it| it.parse().ok());
        let (limit, mut jids) = (limit.unwrap_or(MAX_LISTED).clamp(1, MAX_LISTED), Vec::new());
        let add = |jid: &str| {
            jids.push(jid.to_owned());
            jids.len() < limit
        };
        self.visit(users, add).await?;
        Ok(jids)
    }

    async fn roster(&self) -> AdminResult<Element> {
        let jids = self.accounts(1)?;
        let page = self
            .call(
                "list_contacts",
                json!({ "jid": jids.first(), "limit": MAX_LISTED }),
            )
            .await?;
        let items = rows(&page, "contacts").map(|contact| {
            let mut item = Element::new("item", ns::ROSTER);
            for (attribute, field) in [
                ("jid", "contact"),
                ("name", "name"),
                ("subscription", "subscription"),
            ] {
                if let Some(value) = contact.get(field).and_then(Value::as_str) {
                    item.set_attribute(attribute, value.to_owned());
                }
            }
            let groups = texts(contact.get("groups")).into_iter();
            groups
                .map(|it| Element::new("group", ns::ROSTER).with_text(it))
                .fold(item, Element::with_child)
        });
        let roster = items.fold(Element::new("query", ns::ROSTER), Element::with_child);
        Ok(result([(ACCOUNTS.name, jids)]).with_child(roster))
    }

    /// Runs an operation for each listed account. Changes nothing if one of them is unknown or of another host.
    async fn for_each_account(&self, operation: &str) -> AdminResult<()> {
        let jids = self.accounts(MAX_ACCOUNTS)?;
        // Only a session has a resource (§4.5), and an anonymous one has no account.
        let is_for_sessions = operation == "disconnect";
        for jid in &jids {
            let answer = self
                .call("user_exists", json!({ "jid": bare(jid) }))
                .await?;
            if !is_for_sessions && answer.get("exists") != Some(&Value::Bool(true)) {
                return Err(AdminError::refused(format!(
                    "there is no account {}",
                    bare(jid)
                )));
            }
        }
        for jid in &jids {
            self.call(
                operation,
                json!({ "jid": if is_for_sessions { jid } else { bare(jid) } }),
            )
            .await?;
        }
        Ok(())
    }

    async fn statistics(&self) -> AdminResult<Element> {
        let request = json!({ "jid": self.form.value(ACCOUNT.name) });
        let user = self.call("show_user", request.clone()).await?;
        let sessions = self.call("list_sessions", request).await?;
        let column =
            |name| rows(&sessions, "sessions").filter_map(move |it| it.get(name)?.as_str());
        let addresses = column("address").filter_map(|it| it.parse::<std::net::SocketAddr>().ok());
        let resources = column("jid").filter_map(|it| it.split_once('/'));
        Ok(result([
            (
                "ipaddresses",
                addresses.map(|it| it.ip().to_string()).collect(),
            ),
            ("rostersize", texts(user.get("contacts"))),
            (
                "onlineresources",
                resources.map(|(_, resource)| resource.to_owned()).collect(),
            ),
        ]))
    }

    /// Calls `visit` with the JID of each user, until it returns false.
    async fn visit(&self, users: UserSet, mut visit: impl FnMut(&str) -> bool) -> AdminResult<()> {
        let (operation, request, list) = match users {
            UserSet::Registered => ("list_users", json!({ "host": self.host }), "users"),
            UserSet::Banned => (
                "search_users",
                json!({ "host": self.host, "limit": MAX_LISTED }),
                "users",
            ),
            UserSet::Online | UserSet::Active | UserSet::Idle => (
                "list_sessions",
                json!({ "jid": self.host, "limit": MAX_LISTED }),
                "sessions",
            ),
        };
        // An account's sessions follow each other, also across pages. It is flagged if it is banned or connected.
        let (mut current, mut is_flagged, mut wants_more) = (String::new(), false, true);
        let mut add_row = |jid: &str, flag: bool| {
            if jid != current {
                let is_member = match users {
                    UserSet::Registered | UserSet::Online => true,
                    UserSet::Banned | UserSet::Active => is_flagged,
                    UserSet::Idle => !is_flagged,
                };
                if wants_more && is_member && !current.is_empty() {
                    wants_more = visit(&current);
                }
                (current, is_flagged) = (jid.to_owned(), false);
            }
            is_flagged |= flag;
            wants_more
        };
        let visit_page = |page: &JsonFields| {
            rows(page, list).all(|row| {
                let jid = row.get("jid").unwrap_or(row).as_str().unwrap_or_default();
                let flag = row.get("banned").or_else(|| row.get("connected"));
                add_row(bare(jid), flag == Some(&Value::Bool(true)))
            })
        };
        self.all_pages(operation, request, visit_page).await?;
        // Complete the last account.
        add_row("", false);
        Ok(())
    }

    /// Repeats an operation for each of its pages, until `visit` returns false.
    async fn all_pages(
        &self,
        operation: &str,
        mut request: Value,
        mut visit: impl FnMut(&JsonFields) -> bool,
    ) -> AdminResult<()> {
        loop {
            let page = self.call(operation, request.clone()).await?;
            let wants_more = visit(&page);
            match (
                page.get("next").filter(|_| wants_more),
                request.as_object_mut(),
            ) {
                (Some(next), Some(fields)) => drop(fields.insert("after".to_owned(), next.clone())),
                _ => return Ok(()),
            }
        }
    }

    async fn call(&self, name: &str, request: Value) -> AdminResult<JsonFields> {
        let operation = AnyOperation::named(name)
            .ok_or_else(|| AdminError::failed(format!("there is no operation {name}")))?;
        let answer = self
            .operations
            .perform(&self.caller, operation, serde_json::from_value(request)?)
            .await?;
        match answer.get("missing_nodes") {
            Some(nodes) => Err(AdminError::failed(format!(
                "these nodes did not answer: {}",
                to_text(nodes)
            ))),
            None => Ok(answer),
        }
    }

    fn values(&self, name: &str) -> Vec<String> {
        let values = self.form.field(name).into_iter().flat_map(|it| &it.values);
        values.map(ToString::to_string).collect()
    }

    fn accounts(&self, limit: usize) -> AdminResult<Vec<String>> {
        let jids = Some(self.values(ACCOUNTS.name)).filter(|it| it.len() <= limit);
        jids.ok_or_else(|| {
            AdminError::invalid(ACCOUNTS.name, format!("must have at most {limit} JIDs"))
        })
    }
}

fn bare(jid: &str) -> &str {
    jid.split_once('/').map_or(jid, |(bare, _)| bare)
}

fn rows<'a>(answer: &'a JsonFields, list: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    answer
        .get(list)
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
}

fn texts(value: Option<&Value>) -> Vec<String> {
    match value {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(items)) => items.iter().map(to_text).collect(),
        Some(value) => vec![to_text(value)],
    }
}

/// Builds a result form. In XEP-0133, the fields with several values have plural names.
fn result(fields: impl IntoIterator<Item = (&'static str, Vec<String>)>) -> Element {
    let fields = fields.into_iter().map(|(name, values)| {
        let kind = match name {
            _ if name.ends_with("jids") => FormFieldType::JidMulti,
            _ if name.ends_with('s') => FormFieldType::TextMulti,
            _ => FormFieldType::TextSingle,
        };
        FormField::new(name).with_type(kind).with_values(values)
    });
    fields
        .fold(
            DataForm::of_kind(FormType::Result, FORM_TYPE),
            DataForm::with_field,
        )
        .to_element()
}
