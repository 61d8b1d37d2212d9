"""Writes the reference of the HTTP API as Markdown pages, from its OpenAPI document."""

import json
import posixpath
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]

INDEX = "docs/api/README.md"

#: The document has no tags, but lists related operations together. Each of these starts a run that belongs to an area.
AREAS = {
    "add_user": "Accounts",
    "list_reports": "Abuse and load",
    "log_out": "Logins and devices",
    "clear_history": "Messages",
    "list_devices": "Logins and devices",
    "export_user": "Accounts",
    "list_reserved_names": "Names and invitations",
    "create_reset_link": "Logins and devices",
    "list_sessions": "Sessions and traces",
    "find_messages": "Messages",
    "top": "Abuse and load",
    "list_contacts": "Contacts and groups",
    "show_vcard": "Profiles and files",
    "send_message": "Messages",
    "list_rooms": "Rooms",
    "list_pubsub_nodes": "PubSub",
    "list_hosts": "Hosts",
    "create_token": "Tokens and audit log",
    "node_health": "Nodes and federation",
}

EXAMPLE = """```sh
curl http://127.0.0.1:9091/admin/v1/add_user --header "Authorization: Bearer $TOKEN" \\
  --header 'Content-Type: application/json' --data '{"jid": "alice@example.org", "password": "correct horse"}'
```"""

#: Keywords of JSON Schema that become a note in the field's description.
NOTES = {"minimum": "Minimum", "maximum": "Maximum", "maxLength": "Maximum length", "default": "Default"}
#: With any other keyword, the reference would be incomplete.
KEYWORDS = {*NOTES, "type", "format", "description", "deprecated", "const", "enum", "oneOf", "items", "uniqueItems"}
KEYWORDS |= {"properties", "required", "additionalProperties"}


@dataclass(frozen=True)
class Operation:
    name: str
    route: str
    definition: Json


def escape(text: str) -> str:
    """Escapes the markup in a description, except for its code spans."""
    return re.sub(r"(`[^`]+`)|[\\`*_<>\[\]&~#]", lambda match: match[1] or "\\" + match[0], text)


def code(value: object) -> str:
    return f"`{value if isinstance(value, str) and value else json.dumps(value)}`"


def table(header: list[str], rows: Iterable[list[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join(
        "| " + " | ".join(" ".join(cell.split()).replace("|", "\\|") for cell in line) + " |" for line in lines
    )


class Reference:
    def __init__(self, document: Json) -> None:
        self.document = document

    def areas(self) -> dict[str, list[Operation]]:
        areas: dict[str, list[Operation]] = {}
        starts, area = dict(AREAS), "Other"
        for path, methods in self.document["paths"].items():
            for method, definition in methods.items():
                name = definition["operationId"]
                area = starts.pop(name, area)
                areas.setdefault(area, []).append(Operation(name, f"{method.upper()} {path}", definition))
        if starts:
            raise ValueError(f"AREAS names operations that do not exist: {', '.join(starts)}")
        return areas

    def resolve(self, schema: Json) -> Json:
        """Returns one flat schema for a reference, an `allOf`, or the `anyOf` of a value and null."""
        schema = dict(schema)
        if reference := schema.pop("$ref", None):
            return self.resolve(self.document["components"]["schemas"][reference.rpartition("/")[2]]) | schema
        if choices := schema.pop("anyOf", None):
            (value,) = (self.resolve(choice) for choice in choices if choice != {"type": "null"})
            return value | schema | {"type": [value.get("type", "string"), "null"]}
        for part in map(self.resolve, schema.pop("allOf", [])):
            properties = schema.get("properties", {}) | part.get("properties", {})
            required = schema.get("required", []) + part.get("required", [])
            schema |= part | {"properties": properties, "required": required}
        if unknown := [keyword for keyword in schema if keyword not in KEYWORDS and not keyword.startswith("x-")]:
            raise ValueError(f"the API reference cannot show these keywords: {', '.join(unknown)}")
        return schema

    def type_name(self, schema: Json) -> str:
        types = schema.get("type", "string")
        name, *others = [types] if isinstance(types, str) else types
        if name == "array":
            name = f"array of {self.type_name(self.resolve(schema['items']))}"
        elif isinstance(values := schema.get("additionalProperties"), dict):
            name = f"map of {self.type_name(self.resolve(values))}"
        elif name == "string" and "format" in schema:
            name = f"string ({schema['format']})"
        return " or ".join([name, *others])

    def describe(self, schema: Json) -> str:
        parts = ["**Deprecated.**"] if schema.get("deprecated") else []
        parts.append(escape(schema.get("description", "")))
        values = self.resolve(schema.get("items", schema))
        if "const" in values:
            parts.append(f"Always {code(values['const'])}.")
        if "enum" in values:
            parts.append(f"One of {', '.join(map(code, values['enum']))}.")
        parts += [f"{code(choice['const'])}: {escape(choice['description'])}" for choice in values.get("oneOf", [])]
        parts += [f"{label}: {code(schema[keyword])}." for keyword, label in NOTES.items() if keyword in schema]
        return " ".join(parts)

    def fields(self, schema: Json, request: bool, prefix: str = "") -> Iterator[list[str]]:
        """Yields a row for each field, followed by the rows of the fields inside it."""
        for name, field in schema.get("properties", {}).items():
            field = self.resolve(field)
            required = name in schema.get("required", [])
            if not request:
                # These only tell a client how to parse an answer.
                field = {keyword: value for keyword, value in field.items() if keyword not in NOTES}
            kind = self.type_name(field)
            if request and required:
                kind += ", **required**"
            elif not (request or required or kind.endswith("null")):
                kind += ", optional"
            yield [code(prefix + name), kind, self.describe(field)]
            while "items" in field:
                name, field = f"{name}[]", self.resolve(field["items"])
            yield from self.fields(field, request, f"{prefix}{name}.")

    def operation(self, operation: Operation) -> Iterator[str]:
        definition = operation.definition
        yield f"## {code(operation.name)}"
        yield f"```text\n{operation.route}\n```"
        if definition.get("deprecated"):
            yield "**Deprecated.**"
        yield escape(definition["description"])
        if parameters := definition.get("parameters"):
            query = {
                "properties": {parameter["name"]: parameter["schema"] for parameter in parameters},
                "required": [parameter["name"] for parameter in parameters if parameter["required"]],
            }
            yield table(["query parameter", "type", "description"], self.fields(query, request=True))
        if "requestBody" in definition and (rows := list(self.fields(self.body(definition["requestBody"]), True))):
            yield table(["request field", "type", "description"], rows)
        answer = self.body(definition["responses"]["200"])
        yield table(["response field", "type", "description"], self.fields(answer, request=False))

    def body(self, message: Json) -> Json:
        return self.resolve(message["content"]["application/json"]["schema"])

    def errors(self) -> Iterator[str]:
        components = self.document["components"]
        yield "## Errors"
        yield "Every operation can answer with these statuses."
        statuses = ([status, escape(each["description"])] for status, each in components["responses"].items())
        yield table(["status", "`answer` and meaning"], statuses)
        yield "The body of an error has a `code`, and the fields of its `answer`."
        for variant in components["schemas"]["AdminError"]["oneOf"]:
            yield f"{code(variant['properties']['answer']['const'])}: {escape(variant['description'])}"
            yield table(["response field", "type", "description"], list(self.fields(variant, request=False))[1:])
        yield "### Error codes"
        codes = components["schemas"]["ErrorCode"]["oneOf"]
        yield table(["code", "meaning"], ([code(each["const"]), escape(each["description"])] for each in codes))

    def index(self, file: str) -> Iterator[str]:
        yield "# HTTP API"
        yield escape(self.document["info"]["description"])
        yield "Send the token as `Authorization: Bearer TOKEN`, and the request fields as one JSON object:"
        yield EXAMPLE
        yield (
            "[Integrate your backend](../operations/backend.md) has more "
            "examples, and [Administration](../operations/administration.md) explains the roles. These pages are "
            f"generated from the [OpenAPI file]({posixpath.relpath(file, posixpath.dirname(INDEX))})."
        )
        yield "## Operations"
        rows = []
        for area, operations in self.areas().items():
            links = (f"[{code(operation.name)}]({file_name(area)}#{operation.name})" for operation in operations)
            rows.append([f"[{area}]({file_name(area)})", ", ".join(links)])
        yield table(["area", "operations"], rows)
        yield from self.errors()

    def area(self, title: str, operations: list[Operation]) -> Iterator[str]:
        yield f"# {title}"
        yield "Bodies are JSON. All operations of the [HTTP API](README.md) have the same [errors](README.md#errors)."
        rows = ([f"[{code(each.name)}](#{each.name})", escape(each.definition["summary"])] for each in operations)
        yield table(["operation", "purpose"], rows)
        for operation in operations:
            yield from self.operation(operation)


def file_name(area: str) -> str:
    return area.lower().replace(" ", "-") + ".md"


def pages(document: Json, file: str) -> dict[str, str]:
    """Returns the text of each page by its path. `file` is the path of the document itself."""
    reference = Reference(document)
    blocks = {INDEX: reference.index(file)}
    for area, operations in reference.areas().items():
        blocks[posixpath.join(posixpath.dirname(INDEX), file_name(area))] = reference.area(area, operations)
    return {path: "\n\n".join(page) + "\n" for path, page in blocks.items()}
