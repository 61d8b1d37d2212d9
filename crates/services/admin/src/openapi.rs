//! The OpenAPI 3.1 document of the HTTP API, generated from the operations.

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use crate::error::ErrorResponse;
use crate::operation::{AnyOperation, JsonFields, PATH_PREFIX};

const ABOUT: &str = "\
The API that the `rookery` commands and the console use. It is served on the local socket `admin.sock` in `data_dir`, \
without a token, and on `[listener.ops]`, with a token from `rookery token create` or `[[admin.token]]`. \
Every response is an object whose field \
`answer` names its kind. If a response has the field `next`, repeat the request with that value as `after`. \
Every error has a stable `code`.";

const ERRORS: [(&str, &str); 10] = [
    ("400", "`refused`: a field is missing or invalid."),
    (
        "401",
        "`forbidden`: the token is missing, unknown or expired.",
    ),
    (
        "403",
        "`forbidden`: the token has another role, or is for another host.",
    ),
    (
        "404",
        "`refused`: this version of the server has no such operation.",
    ),
    ("405", "`refused`: the operation needs another method."),
    ("409", "`refused`: a retry will not help."),
    ("413", "`refused`: the request's body is too large."),
    ("428", "`unconfirmed`: repeat the request with `confirmed`."),
    (
        "429",
        "`busy`: nothing was done; repeat the request after `Retry-After` seconds.",
    ),
    ("503", "`failed`: a retry may succeed."),
];

/// Builds the OpenAPI document.
pub fn document() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut generator = settings.into_generator();
    let error = generator.subschema_for::<ErrorResponse<'_>>().to_value();
    let errors = ERRORS.map(|(status, text)| (status.to_owned(), response(text, error.clone())));
    let path = |it: AnyOperation| {
        (
            format!("{PATH_PREFIX}{}", it.spec.name),
            path_item(it, &mut generator),
        )
    };
    let paths: JsonFields = AnyOperation::all().map(path).collect();
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Rookery's administration", "version": "1", "description": ABOUT },
        "security": [{ "token": [] }],
        "paths": paths,
        "components": {
            "schemas": generator.take_definitions(true),
            "responses": JsonFields::from_iter(errors),
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } }
        }
    })
}

fn response(description: &str, schema: Value) -> Value {
    json!({ "description": description, "content": { "application/json": { "schema": schema } } })
}

fn path_item(operation: AnyOperation, generator: &mut SchemaGenerator) -> Value {
    let (spec, request) = (operation.spec, operation.describe());
    let kind =
        json!({ "required": ["answer"], "properties": { "answer": { "const": spec.answer } } });
    let answer = json!({ "allOf": [kind, (operation.answer_schema)(generator)] });
    let mut responses = JsonFields::from_iter([("200".to_owned(), response("Success.", answer))]);
    responses.extend(ERRORS.map(|(status, _)| {
        (
            status.to_owned(),
            json!({ "$ref": format!("#/components/responses/{status}") }),
        )
    }));
    let mut schema = operation.inline_request_schema();
    let (method, key, input) = if spec.is_mutating {
        schema
            .as_object_mut()
            .map(|it| it.shift_remove("description"));
        (
            "post",
            "requestBody",
            json!({ "required": !request.fields.is_empty(), "content": { "application/json": { "schema": schema } } }),
        )
    } else {
        let parameters = request.fields.iter().map(|field| {
            let mut schema = schema.pointer(&format!("/properties/{}", field.name)).cloned().unwrap_or_default();
            // A query string has no null.
            if let (Some(kind), Some(fields)) = (schema.pointer("/type/0").cloned(), schema.as_object_mut()) {
                fields.insert("type".to_owned(), kind);
            }
            json!({ "name": field.name, "in": "query", "required": field.is_required, "schema": schema })
        });
        ("get", "parameters", parameters.collect())
    };
    let hosts = if spec.host_field.is_some() {
        ""
    } else {
        " A token for one host may not use it."
    };
    json!({ method: {
        "operationId": spec.name,
        "summary": request.summary,
        "description": format!("{}\n\nNeeds the role {}.{hosts}", request.description, spec.role_names()),
        key: input,
        "responses": responses,
    }})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_described_with_their_fields() {
        let document = document();
        let at = |path: &str| document.pointer(path).unwrap_or_else(|| panic!("{path}"));
        let body = "post/requestBody/content/application~1json/schema";
        assert_eq!(
            at(&format!("/paths/~1admin~1v1~1drain_node/{body}"))["required"],
            json!(["node"])
        );
        let list = at("/paths/~1admin~1v1~1list_users/get/parameters");
        assert_eq!(
            (&list[0]["name"], &list[0]["required"]),
            (&json!("host"), &json!(true))
        );
        assert_eq!(
            (&list[1]["schema"]["type"], &list[1]["required"]),
            (&json!("string"), &json!(false))
        );
        at("/components/schemas/Cluster/properties/nodes");
    }
}
