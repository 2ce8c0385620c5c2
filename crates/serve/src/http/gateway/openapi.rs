//! The OpenAPI description of the gateway at `/v3/openapi.json`, for documentation tools and client
//! generators.

use crate::methods::Method;
use api::schema::{Field, Kind, MESSAGES, METHODS, Message};
use serde_json::{Map, Value, json};
use transcode::routes::ROUTES;

/// Returns the description of all routes.
pub(super) fn description() -> String {
    let paths = object(ROUTES.iter().filter_map(|(path, name)| route(path, name)).collect());
    let mut schemas =
        object(MESSAGES.iter().map(|message| (message.name.to_owned(), schema(message))).collect());
    schemas.insert(
        "error".to_owned(),
        json!({"type": "object", "properties": {
            "code": {"type": "integer", "description": "as in gRPC"},
            "message": {"type": "string"},
            "error": {"type": "string", "description": "equal to message; absent in the errors of streams"},
            "details": {"type": "array", "items": {"type": "object"}},
        }}),
    );
    let about = "Keys and values are in base64. 64-bit integers are strings. A streaming response is \
                 newline-delimited JSON: each line is an object with one message in its field result. If \
                 authentication is enabled, send the token from /v3/auth/authenticate in the header Authorization.";
    let description = json!({
        "openapi": "3.0.3",
        "info": {"title": "etcd v3", "version": api::version::VERSION, "description": about},
        "paths": paths,
        "components": {"schemas": schemas},
    });
    description.to_string()
}

/// Returns the full path of a route and its OpenAPI path item, or `None` if there is no gRPC method `name`.
fn route(path: &str, name: &str) -> Option<(String, Value)> {
    let method = METHODS.iter().find(|method| method.name == name)?;
    let (service, method_name) = name.rsplit_once('/')?;
    let service = service.rsplit('.').next().unwrap_or(service);
    let content = |schema: Value| json!({"application/json": {"schema": schema}});
    let request = reference(MESSAGES[method.request].name);
    let (mut success, mut error) = (reference(MESSAGES[method.response].name), reference("error"));
    if !Method::by_name(name)?.is_unary() {
        // Each line of a stream has a message or an error. An error before the start of the call is not wrapped.
        success = json!({"type": "object", "properties": {"result": success, "error": error}});
        error = json!({"anyOf": [{"type": "object", "properties": {"error": error}}, error]});
    }
    let post = json!({
        // The id must be unique. It is derived from the path, because some methods have two paths.
        "operationId": path.replace(['/', '-'], "_"),
        "summary": method_name,
        "tags": [service],
        "requestBody": {"required": true, "content": content(request)},
        "responses": {
            "200": {"description": "success", "content": content(success)},
            "default": {"description": "error", "content": content(error)},
        },
    });
    Some((format!("/v3/{path}"), json!({"post": post})))
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

fn schema(message: &Message) -> Value {
    let fields = message.fields.iter().map(|field| (field.name.to_owned(), property(field)));
    json!({"type": "object", "properties": object(fields.collect())})
}

/// Returns a JSON object. The argument is a `Vec`, because a generic iterator would make the compiler generate the code
/// that builds the map once for each caller.
fn object(fields: Vec<(String, Value)>) -> Map<String, Value> {
    fields.into_iter().collect()
}

fn property(field: &Field) -> Value {
    let element = match field.kind {
        Kind::Bool => json!({"type": "boolean"}),
        Kind::Int32 => json!({"type": "integer", "format": "int32"}),
        Kind::Uint32 => json!({"type": "integer", "format": "int64"}),
        Kind::Int64 => json!({"type": "string", "format": "int64"}),
        Kind::Uint64 => json!({"type": "string", "format": "uint64"}),
        Kind::Double => json!({"type": "number", "format": "double"}),
        Kind::String => json!({"type": "string"}),
        Kind::Bytes => json!({"type": "string", "format": "byte"}),
        Kind::Enum(values) => {
            json!({"type": "string", "enum": values.iter().map(|(_, name)| *name).collect::<Vec<_>>()})
        }
        Kind::Message(index) => reference(MESSAGES[index].name),
    };
    if field.repeated { json!({"type": "array", "items": element}) } else { element }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_route_is_described() {
        let description: Value =
            serde_json::from_str(&description()).expect("the description is valid JSON");
        assert_eq!(description["paths"].as_object().map(Map::len), Some(ROUTES.len()));
        let put = &description["paths"]["/v3/kv/put"]["post"]["requestBody"]["content"]["application/json"]
            ["schema"];
        let name = put["$ref"]
            .as_str()
            .and_then(|path| path.rsplit('/').next())
            .expect("the schema is a `$ref`");
        let key = &description["components"]["schemas"][name]["properties"]["key"];
        assert_eq!(*key, json!({"type": "string", "format": "byte"}));
        /// Checks that each `$ref` in `value` names an existing schema.
        fn check(value: &Value, schemas: &Value) {
            if let Some(path) = value["$ref"].as_str() {
                let name = path.rsplit('/').next().unwrap_or_default();
                assert!(schemas[name].is_object(), "{path}");
            }
            let inner = value.as_object().into_iter().flat_map(Map::values);
            inner
                .chain(value.as_array().into_iter().flatten())
                .for_each(|value| check(value, schemas));
        }
        check(&description, &description["components"]["schemas"]);
    }

    #[test]
    fn only_the_responses_of_streams_are_wrapped() {
        let description: Value =
            serde_json::from_str(&description()).expect("the description is valid JSON");
        let response = |path: &str, status: &str| {
            let responses = &description["paths"][path]["post"]["responses"];
            responses[status]["content"]["application/json"]["schema"].clone()
        };
        let error = reference("error");
        assert_eq!(response("/v3/kv/put", "200"), reference("etcdserverpb.PutResponse"));
        assert_eq!(response("/v3/kv/put", "default"), error);
        for (path, message) in [
            ("/v3/watch", "etcdserverpb.WatchResponse"),
            ("/v3/maintenance/snapshot", "etcdserverpb.SnapshotResponse"),
        ] {
            let line = json!({"result": reference(message), "error": error});
            assert_eq!(response(path, "200")["properties"], line, "{path}");
            let wrapped = json!({"type": "object", "properties": {"error": error}});
            assert_eq!(response(path, "default"), json!({"anyOf": [wrapped, error]}), "{path}");
        }
    }

    #[test]
    fn numbers_have_the_formats_of_openapi() {
        let check = |kind, json_type: &str, format: &str| {
            let name = "n";
            let field =
                Field { number: 1, name, json_name: name, kind, repeated: false, oneof: None };
            assert_eq!(property(&field), json!({"type": json_type, "format": format}));
        };
        check(Kind::Int32, "integer", "int32");
        // OpenAPI has no type for unsigned numbers of 32 bits.
        check(Kind::Uint32, "integer", "int64");
        check(Kind::Int64, "string", "int64");
        check(Kind::Uint64, "string", "uint64");
        check(Kind::Double, "number", "double");
    }
}
