//! Checks objects against the OpenAPI schemas of a release of Kubernetes: fields that it does not know, missing ones, and
//! values of another type. `cargo xtask peers` installs the schemas.

use serde_json::Value;
use std::path::Path;

/// Returns the faults of an object for `release`, such as `1.30`.
pub fn faults(tools: &Path, release: &str, object: &Value) -> Vec<String> {
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    let kind = object["kind"].as_str().unwrap_or_default();
    let (folder, file, group, version) = match api_version.split_once('/') {
        Some((group, version)) => ("apis", format!("{group}/{version}.json"), group, version),
        None => ("api", format!("{api_version}.json"), "", api_version),
    };
    let path = tools.join("schemas").join(release).join(folder).join(file);
    let Ok(text) = std::fs::read(&path) else {
        return vec![format!("{kind}: there is no {api_version}")];
    };
    let document: Value = serde_json::from_slice(&text).expect("schemas are JSON");
    let schemas = &document["components"]["schemas"];
    let is_kind = |schema: &&Value| {
        let kinds = schema["x-kubernetes-group-version-kind"].as_array();
        kinds.is_some_and(|kinds| {
            kinds.iter().any(|its| {
                its["group"] == group && its["version"] == version && its["kind"] == kind
            })
        })
    };
    let schema = schemas.as_object().and_then(|schemas| schemas.values().find(is_kind));
    let Some(schema) = schema else { return vec![format!("{api_version} has no {kind}")] };
    let mut faults = Vec::new();
    check(schemas, schema, object, kind, &mut faults);
    faults
}

/// Adds the faults of `value`, which is at `path`. `strict` writes `null` for some fields that are not set.
fn check(schemas: &Value, schema: &Value, value: &Value, path: &str, faults: &mut Vec<String>) {
    if value.is_null() {
        return;
    }
    let base = schema["allOf"][0]["$ref"].as_str().or(schema["$ref"].as_str());
    if let Some(name) = base.and_then(|reference| reference.rsplit('/').next()) {
        return check(schemas, &schemas[name], value, path, faults);
    }
    let types: Vec<&str> = match schema["oneOf"].as_array() {
        Some(choices) => choices.iter().filter_map(|choice| choice["type"].as_str()).collect(),
        None => schema["type"].as_str().into_iter().collect(),
    };
    let has_type = |name: &&str| match *name {
        "string" => value.is_string(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "boolean" => value.is_boolean(),
        "array" => value.is_array(),
        _ => value.is_object(),
    };
    if !types.is_empty() && !types.iter().any(has_type) {
        return faults.push(format!("{path}: {value} is no {}", types.join(" or ")));
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        check(schemas, &schema["items"], item, &format!("{path}[{index}]"), faults);
    }
    let Some(fields) = value.as_object() else { return };
    for (name, field) in fields {
        let path = format!("{path}.{name}");
        match (schema["properties"].get(name), schema.get("additionalProperties")) {
            (Some(schema), _) | (None, Some(schema)) => {
                check(schemas, schema, field, &path, faults)
            }
            (None, None) if schema.get("properties").is_none() => {}
            (None, None) => faults.push(format!("{path} is unknown")),
        }
    }
    let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    for name in required.filter(|name| !fields.contains_key(*name)) {
        faults.push(format!("{path}.{name} is missing"));
    }
}
