//! Describes values as `get --decode` and `edit` treat them.

use super::bytes_of;
use serde_json::{Value, json};
use values::Decoder;

/// The number of values in a request. Each can be compressed, and grow to several megabytes.
const VALUES_MAX: usize = 100;
/// The same if the response has their texts. The page shows one value, or compares two.
const DECODED_VALUES_MAX: usize = 2;

/// The memory for each byte of an object that consists of short fields, while it is parsed.
const PARSED_FACTOR: usize = 32;

/// Returns an upper estimate of the bytes that [`describe`] needs. It parses one value at a time.
pub(super) fn memory_bytes(request: &Value) -> usize {
    let values = request["values"].as_array().into_iter().flatten();
    let lengths = values.flat_map(bytes_of).map(|value| values::plain_len(&value));
    PARSED_FACTOR * lengths.max().unwrap_or(0)
}

/// Returns a description of each of the `values`. Equal hidden values have the same number in all texts of a response.
pub(super) fn describe(request: &Value) -> Result<Value, String> {
    let values = request["values"].as_array().ok_or("values: specify a list")?;
    let has_texts = request["texts"] == true;
    let values_max = if has_texts { DECODED_VALUES_MAX } else { VALUES_MAX };
    if values.len() > values_max {
        return Err(format!("values: specify at most {values_max}"));
    }
    let mut decoder = Decoder::new(request["show_secrets"] == true);
    let description = |value: &Value| {
        let value = bytes_of(value)?;
        let object = values::parse(&value).map(|object| {
            let name = |field: &Value| field.as_str().unwrap_or_default().to_owned();
            json!({
                "api_version": name(&object["apiVersion"]),
                "kind": name(&object["kind"]),
                "name": name(&object["metadata"]["name"]),
                "namespace": name(&object["metadata"]["namespace"]),
                "is_secret": values::is_secret(&object),
                "is_terminating": has_texts && values::is_terminating(&value),
                "text": has_texts.then(|| decoder.decode(&value)),
            })
        });
        Ok(json!({
            "form": values::binary_form(&value),
            "encryption_key": values::encryption_key(&value),
            "object": object,
        }))
    };
    Ok(json!({ "values": values.iter().map(description).collect::<Result<Vec<_>, String>>()? }))
}
