//! Conditions of a transaction, which compare a property or the value of a key.

use super::range_options;
use crate::IntoBytes;
use api::etcdserverpb::Compare as Message;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use bytes::Bytes;

/// The property of a key that is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyProperty {
    /// The number of puts since the key was created; 0 if the key does not exist.
    Version,
    /// The revision that created the key; 0 if the key does not exist.
    CreateRevision,
    /// The revision that last changed the key; 0 if the key does not exist.
    ModRevision,
    /// The lease to which the key is attached; 0 if there is none.
    Lease,
}

/// A condition without its operator. A method such as [`equal`](Compare::equal) completes it. The type parameter
/// selects the operand of these methods: a number for a [`KeyProperty`], and bytes for the value of a key.
///
/// ```
/// use quorate_client::Compare;
///
/// let unchanged = Compare::value("owner").equal("me");
/// let absent = Compare::version("owner").equal(0);
/// ```
#[derive(Debug, Clone)]
#[must_use = "a condition has no effect until it is passed to `Txn::when`"]
pub struct Compare<O = KeyProperty> {
    request: Message,
    property: O,
}

/// Marks a condition that compares the value of a key.
#[derive(Debug, Clone, Copy)]
pub struct Value;

fn condition<O>(key: impl IntoBytes, target: CompareTarget, property: O) -> Compare<O> {
    let (key, target) = (Bytes::from(key.into_bytes()), target.into());
    Compare { request: Message { key, target, ..Message::default() }, property }
}

impl Compare {
    /// Compares the number of puts since the key was created; 0 if the key does not exist.
    pub fn version(key: impl IntoBytes) -> Compare {
        condition(key, CompareTarget::Version, KeyProperty::Version)
    }

    /// Compares the revision that created the key; 0 if the key does not exist.
    pub fn create_revision(key: impl IntoBytes) -> Compare {
        condition(key, CompareTarget::Create, KeyProperty::CreateRevision)
    }

    /// Compares the revision that last changed the key; 0 if the key does not exist.
    pub fn mod_revision(key: impl IntoBytes) -> Compare {
        condition(key, CompareTarget::Mod, KeyProperty::ModRevision)
    }

    /// Compares the lease to which the key is attached; 0 if there is none.
    pub fn lease(key: impl IntoBytes) -> Compare {
        condition(key, CompareTarget::Lease, KeyProperty::Lease)
    }

    /// Compares the value of a key. The condition is false if the key does not exist.
    pub fn value(key: impl IntoBytes) -> Compare<Value> {
        condition(key, CompareTarget::Value, Value)
    }

    fn with_number(mut self, result: CompareResult, number: i64) -> Message {
        self.request.result = result.into();
        self.request.target_union = Some(match self.property {
            KeyProperty::Version => TargetUnion::Version(number),
            KeyProperty::CreateRevision => TargetUnion::CreateRevision(number),
            KeyProperty::ModRevision => TargetUnion::ModRevision(number),
            KeyProperty::Lease => TargetUnion::Lease(number),
        });
        self.request
    }

    /// True if the property is equal to `number`.
    pub fn equal(self, number: i64) -> Message {
        self.with_number(CompareResult::Equal, number)
    }

    /// True if the property is not equal to `number`.
    pub fn not_equal(self, number: i64) -> Message {
        self.with_number(CompareResult::NotEqual, number)
    }

    /// True if the property is greater than `number`.
    pub fn greater(self, number: i64) -> Message {
        self.with_number(CompareResult::Greater, number)
    }

    /// True if the property is less than `number`.
    pub fn less(self, number: i64) -> Message {
        self.with_number(CompareResult::Less, number)
    }
}

impl Compare<Value> {
    fn with_value(mut self, result: CompareResult, value: impl IntoBytes) -> Message {
        self.request.result = result.into();
        self.request.target_union = Some(TargetUnion::Value(value.into_bytes().into()));
        self.request
    }

    /// True if the value is equal to `value`.
    pub fn equal(self, value: impl IntoBytes) -> Message {
        self.with_value(CompareResult::Equal, value)
    }

    /// True if the value is not equal to `value`.
    pub fn not_equal(self, value: impl IntoBytes) -> Message {
        self.with_value(CompareResult::NotEqual, value)
    }

    /// True if the value is greater than `value`, compared byte by byte.
    pub fn greater(self, value: impl IntoBytes) -> Message {
        self.with_value(CompareResult::Greater, value)
    }

    /// True if the value is less than `value`, compared byte by byte.
    pub fn less(self, value: impl IntoBytes) -> Message {
        self.with_value(CompareResult::Less, value)
    }
}

/// These methods extend the condition from one key to a range. It must then be true for every existing key in the
/// range. A range without keys is treated like a key that does not exist.
impl<O> Compare<O> {
    range_options!();
}
