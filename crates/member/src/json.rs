//! Reads and writes JSON like Go (`encoding/json`), for the few types in this crate.
//!
//! The output has no spaces. `<`, `>`, `&`, U+2028 and U+2029 are escaped, so that the log and the store contain the
//! same bytes as with members of etcd. In the input, names of fields are case-insensitive, unknown fields are ignored,
//! and null leaves a field unchanged, except for a list, which becomes empty.

use go::quote_json;
use serde_core::Deserializer;
use serde_core::de::{IgnoredAny, MapAccess, Visitor};
use std::fmt;

/// Writes a list.
pub(crate) fn push_list<T>(
    out: &mut String,
    items: impl IntoIterator<Item = T>,
    mut push: impl FnMut(&mut String, T),
) {
    out.push('[');
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        push(out, item);
    }
    out.push(']');
}

/// Writes a list of strings. An empty list becomes null, because etcd has a nil slice in this case, which Go writes as
/// null.
pub(crate) fn push_strings(out: &mut String, strings: &[String]) {
    if strings.is_empty() {
        return out.push_str("null");
    }
    push_list(out, strings, |out, text| out.push_str(&quote_json(text)));
}

/// A type that is read from the fields of a JSON object.
pub(crate) trait Fields<'de>: Default {
    /// Reads the value of a field. `name` is in lower case. Returns `false` if the type has no such field; the caller
    /// must then skip the value in `map`.
    fn read_field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<bool, A::Error>;
}

/// Reads an object. Null is read as an object without fields.
pub(crate) fn read_object<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Fields<'de>,
{
    deserializer.deserialize_any(ObjectVisitor(std::marker::PhantomData))
}

struct ObjectVisitor<T>(std::marker::PhantomData<T>);

impl<'de, T: Fields<'de>> Visitor<'de> for ObjectVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_unit<E>(self) -> Result<T, E> {
        Ok(T::default())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<T, A::Error> {
        let mut object = T::default();
        while let Some(name) = map.next_key::<String>()? {
            if !object.read_field(&name.to_ascii_lowercase(), &mut map)? {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(object)
    }
}

/// Reads a value into `field`. Null leaves the field unchanged. Always returns `true` on success, so that
/// [`Fields::read_field`] can return the result directly.
pub(crate) fn read_value<'de, A, T>(map: &mut A, field: &mut T) -> Result<bool, A::Error>
where
    A: MapAccess<'de>,
    T: serde_core::Deserialize<'de>,
{
    if let Some(value) = map.next_value::<Option<T>>()? {
        *field = value;
    }
    Ok(true)
}

/// Reads a list of strings into `field`. Null is read as an empty list, and null within the list as an empty string.
/// Always returns `true` on success, so that [`Fields::read_field`] can return the result directly.
pub(crate) fn read_strings<'de, A: MapAccess<'de>>(
    map: &mut A,
    field: &mut Vec<String>,
) -> Result<bool, A::Error> {
    let strings = map.next_value::<Option<Vec<Option<String>>>>()?.unwrap_or_default();
    *field = strings.into_iter().map(Option::unwrap_or_default).collect();
    Ok(true)
}
