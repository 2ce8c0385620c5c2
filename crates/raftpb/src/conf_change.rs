//! Membership changes: the two versions that log entries can contain.
//!
//! Version 1 changes one node. Version 2 changes any number of nodes, and its field `transition` determines whether a
//! joint configuration is used (raft paper, section 6). Raft converts every change of version 1 to version 2.

use crate::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, EntryType,
};
use bytes::Bytes;
use prost::Message;
use std::fmt::Write;

/// A membership change of either version.
pub trait MembershipChange {
    /// Converts the change to version 2.
    fn to_v2(&self) -> ConfChangeV2;
    /// Returns the type and data of the log entry for this change.
    fn to_entry(&self) -> (EntryType, Bytes);
}

impl MembershipChange for ConfChange {
    fn to_v2(&self) -> ConfChangeV2 {
        ConfChangeV2 {
            transition: None,
            changes: vec![ConfChangeSingle {
                // Copy the raw number of the type. The accessor would turn an unknown type into the default type, and
                // the change would then not be rejected when it is applied.
                r#type: Some(self.r#type.unwrap_or_default()),
                node_id: Some(self.node_id()),
            }],
            context: self.context.clone(),
        }
    }

    fn to_entry(&self) -> (EntryType, Bytes) {
        (EntryType::EntryConfChange, self.encode_to_vec().into())
    }
}

impl MembershipChange for ConfChangeV2 {
    fn to_v2(&self) -> ConfChangeV2 {
        self.clone()
    }

    fn to_entry(&self) -> (EntryType, Bytes) {
        (EntryType::EntryConfChangeV2, self.encode_to_vec().into())
    }
}

impl ConfChangeV2 {
    /// Returns `None` if this change does not need a joint configuration. Otherwise, returns `Some(true)` if raft
    /// leaves the joint configuration automatically, and `Some(false)` if the application must propose that step.
    ///
    /// With the transition `Auto`, a single change needs no joint configuration, because the majorities of two sets
    /// that differ by one node always overlap.
    pub fn enter_joint(&self) -> Option<bool> {
        let transition = self.transition();
        if transition == ConfChangeTransition::Auto && self.changes.len() <= 1 {
            return None;
        }
        Some(transition != ConfChangeTransition::JointExplicit)
    }

    /// Returns true if this change exits a joint configuration: it has the transition `Auto`, and changes no node.
    pub fn leave_joint(&self) -> bool {
        self.transition() == ConfChangeTransition::Auto && self.changes.is_empty()
    }
}

/// A token that is not a valid change, in a text such as `v1 l2 r3 u4`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParseChangeError {
    /// The invalid token.
    pub token: String,
}

impl std::fmt::Display for ParseChangeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{:?} is not a valid change: expected v, l, r or u and a node id, such as v1",
            self.token
        )
    }
}

impl std::error::Error for ParseChangeError {}

/// Parses changes from a text such as `v1 l2 r3 u4`. Each token is a letter and a node id: `v` adds a voter, `l` adds a
/// learner, `r` removes the node, and `u` updates it.
///
/// # Errors
/// [`ParseChangeError`] with the first invalid token.
pub fn parse_changes(text: &str) -> Result<Vec<ConfChangeSingle>, ParseChangeError> {
    text.split_whitespace().map(parse_change).collect()
}

fn parse_change(token: &str) -> Result<ConfChangeSingle, ParseChangeError> {
    let error = || ParseChangeError { token: token.to_owned() };
    let kind = match token.as_bytes().first() {
        Some(b'v') => ConfChangeType::ConfChangeAddNode,
        Some(b'l') => ConfChangeType::ConfChangeAddLearnerNode,
        Some(b'r') => ConfChangeType::ConfChangeRemoveNode,
        Some(b'u') => ConfChangeType::ConfChangeUpdateNode,
        _ => return Err(error()),
    };
    let node_id: u64 = token[1..].parse().map_err(|_| error())?;
    Ok(ConfChangeSingle { r#type: Some(kind.into()), node_id: Some(node_id) })
}

/// Formats changes in the syntax of [`parse_changes`]. An unknown type is written as `unknown`, which cannot be parsed.
pub fn changes_to_string(changes: &[ConfChangeSingle]) -> String {
    let mut text = String::new();
    for (i, change) in changes.iter().enumerate() {
        let letter = match ConfChangeType::try_from(change.r#type.unwrap_or_default()) {
            Ok(ConfChangeType::ConfChangeAddNode) => "v",
            Ok(ConfChangeType::ConfChangeAddLearnerNode) => "l",
            Ok(ConfChangeType::ConfChangeRemoveNode) => "r",
            Ok(ConfChangeType::ConfChangeUpdateNode) => "u",
            Err(_) => "unknown",
        };
        let space = if i > 0 { " " } else { "" };
        write!(text, "{space}{letter}{}", change.node_id())
            .expect("writing to a `String` cannot fail");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(transition: ConfChangeTransition, changes: &str) -> ConfChangeV2 {
        ConfChangeV2 {
            transition: Some(transition.into()),
            changes: parse_changes(changes).expect("the test's changes parse"),
            context: None,
        }
    }

    #[test]
    fn several_changes_or_a_transition_other_than_auto_are_joint() {
        use ConfChangeTransition::{Auto, JointExplicit, JointImplicit};
        assert_eq!(change(Auto, "").enter_joint(), None);
        assert_eq!(change(Auto, "v1").enter_joint(), None);
        assert_eq!(change(Auto, "v1 r2").enter_joint(), Some(true));
        assert_eq!(change(JointImplicit, "v1").enter_joint(), Some(true));
        assert_eq!(change(JointExplicit, "v1").enter_joint(), Some(false));
        assert!(change(Auto, "").leave_joint());
        assert!(!change(Auto, "v1").leave_joint());
        assert!(!change(JointExplicit, "").leave_joint());
    }

    #[test]
    fn formatted_changes_can_be_parsed() {
        let text = "v1 l2 r3 u18446744073709551615";
        assert_eq!(changes_to_string(&parse_changes(text).expect("the changes parse")), text);
        for bad in ["v", "x1", "1", "v-1", "v1x"] {
            let error = parse_changes(&format!("v1 {bad} l2")).expect_err(bad);
            assert!(
                error.to_string().starts_with(&format!("{bad:?} is not a valid change")),
                "{error}"
            );
        }
        let unknown = ConfChangeSingle { r#type: Some(9), node_id: Some(1) };
        assert_eq!(changes_to_string(&[unknown]), "unknown1");
    }

    #[test]
    fn conversion_to_v2_keeps_the_change_and_its_context() {
        let kind = Some(ConfChangeType::ConfChangeRemoveNode.into());
        let context = Some(Bytes::from_static(b"a"));
        let v1 = ConfChange { r#type: kind, node_id: Some(3), context, ..<_>::default() };
        let v2 = v1.to_v2();
        assert_eq!(changes_to_string(&v2.changes), "r3");
        assert_eq!(v2.context, v1.context);
        assert_eq!(v2.to_v2(), v2);
    }
}
