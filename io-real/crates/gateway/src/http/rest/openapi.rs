//! The OpenAPI document, derived from the table of routes and the Protobuf schema.

use std::sync::LazyLock;

use axum::http::Method;
use litemap::LiteMap;
use prost_types::FieldDescriptorProto;
use prost_types::field_descriptor_proto::{Label, Type};
use serde_json::{Map, Value, json};
use tigerchat_runtime::object;

use super::table::{ROUTES, Route};
use super::{JSON, batch};
use crate::schema::{self, Message};

/// The parts that no command describes.
const BASE: &str = include_str!("openapi.json");

pub(super) static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let (mut document, mut schemas): (Value, _) =
        (serde_json::from_str(BASE).expect("it is JSON"), Schemas::default());
    document["info"]["version"] = env!("CARGO_PKG_VERSION").into();
    for route in ROUTES {
        document["paths"][route.path][route.verb.as_str().to_lowercase()] = schemas.operation(route);
    }
    let mut message = schemas.object(schema::message("PublishRequest"), Direction::Request, |_| true);
    message["properties"]["as"] =
        object!({ "type": "string", "description": "The user that a server token acts for." });
    let list = object!({ "type": "array", "items": message, "minItems": 1, "maxItems": batch::MESSAGES_MAX });
    document["components"]["schemas"]["Batch"]["properties"]["messages"] = list;
    schemas.reference(schema::message("Error"), Direction::Reply);
    for (name, definition) in schemas.0 {
        document["components"]["schemas"][name] = definition;
    }
    let errors = document.as_object_mut().and_then(|members| members.remove("x-errors")).unwrap_or_default();
    let operations = document["paths"]
        .as_object_mut()
        .into_iter()
        .flat_map(Map::values_mut)
        .filter_map(Value::as_object_mut);
    for operation in operations.flat_map(Map::values_mut) {
        for (status, description) in errors.as_object().into_iter().flatten() {
            operation["responses"][status] =
                object!({ "$ref": "#/components/responses/Error", "description": description });
        }
    }
    document.to_string()
});

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Request,
    Reply,
}

/// The named schemas that have been referred to.
#[derive(Default)]
struct Schemas(LiteMap<&'static str, Value>);

fn described(mut schema: Value, description: Option<String>) -> Value {
    description.into_iter().for_each(|text| schema["description"] = text.into());
    schema
}

impl Schemas {
    fn operation(&mut self, route: &Route) -> Value {
        let (method, has_body) = (route.method(), !matches!(route.verb, Method::GET | Method::DELETE));
        let in_path = |name: &str| route.path.contains(&format!("{{{name}}}"));
        let is_free = |name: &str| {
            !in_path(name)
                && !matches!(name, "idempotency_key" | "floors")
                && route.fixed.is_none_or(|it| it.0 != name)
        };
        let shared = |name: &str| object!({ "$ref": format!("#/components/parameters/{name}") });
        let mut parameters = vec![shared("as")];
        for (field, comment) in method.request.fields() {
            let (name, place) = (field.name(), if in_path(field.name()) { "path" } else { "query" });
            if matches!(name, "idempotency_key" | "floors") || (name == "room" && in_path(name)) {
                parameters.push(shared(name));
            } else if in_path(name) || (is_free(name) && !has_body) {
                let schema = self.field(field, Direction::Reply);
                parameters.push(described(
                    object!({ "name": name, "in": place, "required": in_path(name), "schema": schema }),
                    comment,
                ));
            }
        }
        let mut success = json!({ "description": "Done.", "content": { JSON: { "schema": self.reference(method.reply, Direction::Reply) } } });
        if method.request.field("limit").is_some() {
            success["headers"]["Link"] = object!({ "$ref": "#/components/headers/Link" });
        }
        let id = if route.fixed == Some(("remove", "true")) { "unreact" } else { method.name };
        let mut operation = json!({ "operationId": id, "summary": method.summary, "parameters": parameters, "responses": { "200": success } });
        if route.creates {
            operation["responses"]["201"] = described(success, Some("Created.".into()));
        }
        let body = self.object(method.request, Direction::Request, is_free);
        if has_body && body["properties"].as_object().is_some_and(|properties| !properties.is_empty()) {
            operation["requestBody"] =
                json!({ "required": body["required"] != json!([]), "content": { JSON: { "schema": body } } });
        }
        described(operation, method.request.comment())
    }

    fn reference(&mut self, message: Message, direction: Direction) -> Value {
        let definition = described(self.object(message, direction, |_| true), message.comment());
        let name = match message.name() {
            // OpenAPI Generator makes a Go function `NewMember` for the schema `Member`.
            "NewMember" => "InitialMember",
            // `Batch` is that of messages.
            "Batch" => "RelayBatch",
            name => name,
        };
        self.0.insert(name, definition);
        object!({ "$ref": format!("#/components/schemas/{name}") })
    }

    fn object(&mut self, message: Message, direction: Direction, is_wanted: impl Fn(&str) -> bool) -> Value {
        let (mut properties, mut required) = (Map::new(), Vec::new());
        for (field, comment) in message.fields().filter(|(field, _)| is_wanted(field.name())) {
            let is_list = field.label() == Label::Repeated;
            let mut schema = self.field(field, direction);
            if is_list {
                schema = object!({ "type": "array", "items": schema });
            }
            // These lists are omitted when they are empty.
            let is_omitted = matches!(
                (message.name(), field.name()),
                (_, "reactions" | "ops" | "forks" | "mentions" | "regions" | "peers")
                    | ("RoomCreateRequest", "members")
                    | ("PublishRequest", "attachments")
                    | ("DeviceSetRequest", "key_packages")
                    | ("InboxRoom", "users")
                    | ("ExportPage", "inbox" | "threads")
                    | ("DeletionStatus", "rooms")
            );
            if !field.proto3_optional() && !is_omitted && (is_list || field.r#type() != Type::Message) {
                required.push(field.name());
            }
            properties.insert(field.name().into(), described(schema, comment));
        }
        object!({ "type": "object", "properties": properties, "required": required })
    }

    /// The schema of one value. Where JSON allows more than Protobuf, the field is named here.
    ///
    /// Each has one type, even if the edge accepts two, because generators turn a choice into a class of its own.
    fn field(&mut self, field: &FieldDescriptorProto, direction: Direction) -> Value {
        let one_of = |values: &[&str]| object!({ "type": "string", "enum": values });
        match (field.name(), field.r#type(), direction) {
            ("body" | "meta", Type::String, _) => json!({}),
            ("muted", Type::Uint32, _) => object!({ "type": "integer", "format": "int64", "minimum": 0 }),
            ("room", _, Direction::Request) => object!({ "$ref": "#/components/schemas/RoomName" }),
            ("role", _, Direction::Request) => one_of(&["owner", "moderator", "member", "reader", "banned"]),
            ("kind", _, Direction::Request) => one_of(&["private", "open"]),
            ("order", ..) => one_of(&["arrival", "merged"]),
            ("consistency", ..) => one_of(&["local", "linearizable"]),
            (name, Type::Message, _) => {
                let reference = self.reference(schema::message(field.type_name()), direction);
                if name == "last" { json!({ "oneOf": [{ "type": "null" }, reference] }) } else { reference }
            }
            (_, Type::Uint64, _) => object!({ "type": "string", "pattern": "^[0-9]+$" }),
            (_, Type::Uint32, _) => object!({ "type": "integer", "minimum": 0 }),
            (_, Type::Bool, _) => object!({ "type": "boolean" }),
            (_, Type::Bytes, _) => object!({ "type": "string", "pattern": "^[0-9a-f]*$" }),
            _ => object!({ "type": "string" }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_has_two_types_and_no_schema_the_name_of_a_go_constructor() {
        assert!(!DOCUMENT.contains(r#""type":["#) && !DOCUMENT.contains("schemas/New"));
        assert!(DOCUMENT.split(r#""oneOf":["#).skip(1).all(|rest| rest.starts_with(r#"{"type":"null"}"#)));
    }

    #[test]
    fn every_reference_resolves_and_every_route_is_described() {
        let document: Value = serde_json::from_str(&DOCUMENT).unwrap();
        for reference in DOCUMENT.split("\"$ref\":\"#").skip(1) {
            let pointer = reference.split('"').next().unwrap();
            assert!(document.pointer(pointer).is_some(), "{pointer}");
        }
        for path in [batch::PATH, super::super::events::PATH, super::super::cookie::PATH] {
            assert!(document["paths"][path].is_object(), "{path}");
        }
        assert!(document["components"]["schemas"]["Batch"]["properties"]["messages"].is_object());
        let publish = &document["paths"]["/v1/rooms/{room}/messages"]["post"];
        assert_eq!(publish["requestBody"]["content"][JSON]["schema"]["required"], json!(["body"]));
    }
}
