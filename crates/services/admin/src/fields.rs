//! Describes the fields of a request for commands and forms, and converts their text to JSON.

use schemars::generate::SchemaSettings;
use serde_json::Value;

use crate::error::{AdminError, AdminResult};
use crate::operation::{AnyOperation, JsonFields};

/// The help text and the fields of an operation.
#[derive(Clone, Debug)]
pub struct RequestDescription {
    /// The first paragraph of the help text.
    pub summary: String,
    /// The whole help text.
    pub description: String,
    /// The fields, in the order of their declaration.
    pub fields: Vec<RequestField>,
}

/// A field of a request.
#[derive(Clone, Debug)]
pub struct RequestField {
    /// The field's name in JSON.
    pub name: String,
    /// The field's help text.
    pub description: String,
    /// The field's type.
    pub kind: RequestFieldKind,
    /// Whether every request must have the field.
    pub is_required: bool,
}

/// The type of a request's field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFieldKind {
    /// A string.
    Text,
    /// A string that must not be shown.
    Secret,
    /// A certificate or key, which must not be shown. A command reads it from a file.
    Pem,
    /// An integer that is not negative.
    Number,
    /// A boolean that is false by default.
    Switch,
    /// An array of strings.
    List,
    /// A structure that only JSON can express.
    Json,
}

impl AnyOperation {
    /// The JSON schema of the request, without references.
    pub(crate) fn inline_request_schema(self) -> Value {
        let settings = SchemaSettings::draft2020_12().with(|it| it.inline_subschemas = true);
        (self.request_schema)(&mut settings.into_generator()).to_value()
    }

    /// Describes the operation's request.
    pub fn describe(self) -> RequestDescription {
        let schema = self.inline_request_schema();
        let required = schema.get("required").and_then(Value::as_array);
        let properties = schema.get("properties").and_then(Value::as_object);
        let fields = properties
            .into_iter()
            .flatten()
            .map(|(name, field)| RequestField {
                name: name.clone(),
                description: description(field),
                kind: kind(field),
                is_required: required.is_some_and(|all| all.iter().any(|it| it == name)),
            });
        let description = description(&schema);
        RequestDescription {
            summary: description
                .split("\n\n")
                .next()
                .unwrap_or_default()
                .to_owned(),
            description,
            fields: fields.collect(),
        }
    }

    /// Converts the text of a query string, a form or a command line to a request's fields. A list has one pair for
    /// each item.
    pub fn fields_from_text(
        self,
        pairs: impl IntoIterator<Item = (String, String)>,
    ) -> AdminResult<JsonFields> {
        let known = self.describe().fields;
        let mut fields = JsonFields::new();
        for (name, text) in pairs {
            let kind = known.iter().find(|it| it.name == name).map(|it| it.kind);
            let invalid = |problem| AdminError::invalid(&name, problem);
            let value = match kind.ok_or_else(|| invalid("there is no such field"))? {
                RequestFieldKind::Text | RequestFieldKind::Secret | RequestFieldKind::Pem => {
                    Value::String(text)
                }
                RequestFieldKind::Number => text
                    .parse::<u64>()
                    .map_err(|_| invalid("must be a number"))?
                    .into(),
                RequestFieldKind::Switch => text
                    .parse::<bool>()
                    .map_err(|_| invalid("must be true or false"))?
                    .into(),
                RequestFieldKind::Json => {
                    serde_json::from_str(&text).map_err(|_| invalid("must be JSON"))?
                }
                RequestFieldKind::List => {
                    if let Value::Array(items) =
                        fields.entry(name).or_insert(Value::Array(Vec::new()))
                    {
                        items.push(text.into());
                    }
                    continue;
                }
            };
            if fields.contains_key(&name) {
                return Err(invalid("must be given only once"));
            }
            fields.insert(name, value);
        }
        Ok(fields)
    }
}

/// A doc comment with the lines of each paragraph joined.
fn description(schema: &Value) -> String {
    let text = schema
        .get("description")
        .and_then(Value::as_str)
        .unwrap_or_default();
    let paragraphs = text.split("\n\n").map(|it| it.replace('\n', " "));
    paragraphs.collect::<Vec<_>>().join("\n\n")
}

fn kind(schema: &Value) -> RequestFieldKind {
    // An optional field has the types `[TYPE, "null"]`.
    let name = schema.pointer("/type/0").or_else(|| schema.get("type"));
    let has = |pointer, value: &str| schema.pointer(pointer).is_some_and(|it| it == value);
    match name.and_then(Value::as_str) {
        Some("string") if has("/format", "password") => RequestFieldKind::Secret,
        Some("string") if has("/format", "pem") => RequestFieldKind::Pem,
        Some("string") => RequestFieldKind::Text,
        Some("integer") => RequestFieldKind::Number,
        Some("boolean") => RequestFieldKind::Switch,
        Some("array") if has("/items/type", "string") => RequestFieldKind::List,
        _ => RequestFieldKind::Json,
    }
}

/// Formats a value for one cell of a table.
pub fn to_text(value: &Value) -> String {
    let join = |items: Vec<String>| {
        if items.is_empty() {
            "-".to_owned()
        } else {
            items.join(", ")
        }
    };
    match value {
        Value::Null => "-".to_owned(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
        Value::Array(items) => join(items.iter().map(to_text).collect()),
        Value::Object(fields) => {
            let present = fields.iter().filter(|(_, value)| !value.is_null());
            join(
                present
                    .map(|(name, value)| format!("{name}: {}", to_text(value)))
                    .collect(),
            )
        }
    }
}
