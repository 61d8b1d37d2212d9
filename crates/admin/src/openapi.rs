//! The OpenAPI 3.1 document of the HTTP API, generated from the request and response types.

use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use crate::http::{AdminHttpOperation, PATH_PREFIX};
use crate::request::{Request, Response};

const ABOUT: &str = "\
The API that the `rookery` commands use, open to other tools too: on the server's local socket, `admin.sock` in its \
`data_dir`, without a token; on `[listener.ops]` with one of `[[admin.token]]`. Every response is an object \
whose `answer` field names the kind of `Response`.";

/// Builds the OpenAPI document.
pub fn document() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut generator = settings.into_generator();
    generator.subschema_for::<Request>();
    generator.subschema_for::<Response>();
    let mut schemas = generator.take_definitions(true);
    let requests = schemas.remove("Request").unwrap_or_default();
    let paths: Map<String, Value> = AdminHttpOperation::all()
        .map(|operation| {
            let path = format!("{PATH_PREFIX}{}", operation.name());
            (path, path_item(operation, fields(&requests, operation)))
        })
        .collect();
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Rookery's administration", "version": "1", "description": ABOUT },
        "security": [{ "token": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } }
        }
    })
}

/// Returns the JSON schema of one operation's request fields.
fn fields(requests: &Value, operation: AdminHttpOperation) -> Value {
    let all = requests.get("oneOf").and_then(Value::as_array);
    let is_it = |schema: &&Value| {
        let name = schema.pointer("/properties/operation/const");
        name.and_then(Value::as_str) == Some(operation.name())
    };
    let mut schema = all.and_then(|all| all.iter().find(is_it)).cloned();
    // Remove the `operation` field from the schema: over HTTP, the URL path names the operation.
    if let Some(properties) = schema.as_mut().and_then(|it| it.pointer_mut("/properties")) {
        properties.as_object_mut().map(|it| it.remove("operation"));
    }
    if let Some(Value::Array(required)) = schema.as_mut().and_then(|it| it.get_mut("required")) {
        required.retain(|name| name != "operation");
    }
    schema.unwrap_or_default()
}

fn path_item(operation: AdminHttpOperation, mut fields: Value) -> Value {
    let text = fields
        .as_object_mut()
        .and_then(|it| it.remove("description"));
    let answer = |text: &str| {
        let schema = json!({ "$ref": "#/components/schemas/Response" });
        json!({ "description": text, "content": { "application/json": { "schema": schema } } })
    };
    let mut described = json!({
        "operationId": operation.name(),
        "summary": text,
        "description": format!("Needs the role `{}`.", operation.role()),
        "responses": {
            "200": answer("Success."),
            "401": answer("`forbidden`: there is no token, or an unknown one."),
            "403": answer("`forbidden`: the token's role does not suffice."),
            "409": answer("`refused`: a retry will not help."),
            "428": answer("`unconfirmed`: repeat the request with `confirmed`."),
            "503": answer("`failed`: a retry may succeed."),
        }
    });
    let (method, key, value) = if operation.is_mutating() {
        let body =
            json!({ "required": true, "content": { "application/json": { "schema": fields } } });
        ("post", "requestBody", body)
    } else {
        ("get", "parameters", parameters(&fields))
    };
    if let Some(described) = described.as_object_mut() {
        described.insert(key.to_owned(), value);
    }
    json!({ method: described })
}

/// Converts the fields of a read-only operation to query parameters.
fn parameters(fields: &Value) -> Value {
    let required = fields.get("required").and_then(Value::as_array);
    let properties = fields.get("properties").and_then(Value::as_object);
    let parameter = |(name, schema): (&String, &Value)| {
        let is_required = required.is_some_and(|all| all.iter().any(|it| it == name));
        json!({ "name": name, "in": "query", "required": is_required, "schema": schema })
    };
    properties.into_iter().flatten().map(parameter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operation_is_described_with_its_fields() {
        let document = document();
        let at = |path: &str| {
            document
                .pointer(path)
                .unwrap_or_else(|| panic!("{path}: {document:#}"))
        };
        for operation in AdminHttpOperation::all() {
            let method = if operation.is_mutating() {
                "post"
            } else {
                "get"
            };
            let summary = at(&format!(
                "/paths/~1admin~1v1~1{}/{method}/summary",
                operation.name()
            ));
            assert!(
                summary.as_str().is_some_and(|text| text.contains('`')),
                "{summary}"
            );
        }
        let body = "post/requestBody/content/application~1json/schema";
        let drain = at(&format!("/paths/~1admin~1v1~1drain_node/{body}"));
        assert_eq!(drain["required"], json!(["node"]));
        let list = at("/paths/~1admin~1v1~1list_users/get/parameters");
        let is_required = |name: &str| {
            let mut all = list.as_array().into_iter().flatten();
            all.find(|it| it["name"] == name).map(|it| &it["required"])
        };
        assert_eq!(is_required("host"), Some(&json!(true)));
        assert_eq!(is_required("after"), Some(&json!(false)));
        at("/components/schemas/Cluster/properties/nodes");
    }
}
