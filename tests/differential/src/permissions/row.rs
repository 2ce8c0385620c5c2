//! A row of the permission matrix: a method, its requests, and how its responses are compared.

use bytes::Bytes;
use prost::Message;
use std::fmt::Debug;

/// A method with its requests.
pub(crate) struct Row {
    /// `/package.Service/Method`.
    pub path: &'static str,
    pub requests: Vec<RequestMessages>,
    /// Formats a response.
    pub format_message: Box<dyn Fn(&Bytes) -> String + Send + Sync>,
    /// Returns true for the last expected response of a stream that stays open.
    pub is_last: fn(&str) -> bool,
    /// Requests of root that restore the previous state for the next caller.
    pub undo: Vec<Undo>,
    /// Whether to send the `undo` requests after an error too, because the call may have changed something before it
    /// failed.
    pub undo_always: bool,
}

/// Path and message of a request that undoes a change.
pub(crate) type Undo = (&'static str, Bytes);

/// The messages of one call.
pub(crate) struct RequestMessages {
    /// The messages as text, for reports.
    pub text: String,
    pub messages: Vec<Bytes>,
}

/// Fields in which two correct servers can differ, with the reasons.
const MASKED: &[(&str, &str)] = &[
    ("cluster_id", "the id is computed from the members' ports"),
    ("member_id", "the id is computed from the member's ports"),
    ("leader", "the leader's id is computed from its ports"),
    ("raft_term", "the number of elections is random"),
    ("raft_index", "servers add entries of their own, such as their versions"),
    ("raft_applied_index", "servers add entries of their own, such as their versions"),
    ("db_size", "the servers have different file formats"),
    ("db_size_in_use", "the servers have different file formats"),
];

impl Row {
    /// Creates a row for a method with a single request message.
    pub(crate) fn new<Q: Message + Debug, A: Message + Default + Debug + 'static>(
        path: &'static str,
        requests: impl IntoIterator<Item = Q>,
    ) -> Self {
        Self::masked(path, requests, |_: &mut A| {})
    }

    /// Like [`Row::new`], with a function that replaces random values in responses.
    pub(crate) fn masked<Q: Message + Debug, A: Message + Default + Debug + 'static>(
        path: &'static str,
        requests: impl IntoIterator<Item = Q>,
        mask: fn(&mut A),
    ) -> Self {
        Self::stream(path, requests.into_iter().map(|message| vec![message]), mask, |_| false)
    }

    /// Creates a row for a method with several request messages, or with a response stream that stays open.
    pub(crate) fn stream<Q: Message + Debug, A: Message + Default + Debug + 'static>(
        path: &'static str,
        requests: impl IntoIterator<Item = Vec<Q>>,
        mask: fn(&mut A),
        is_last: fn(&str) -> bool,
    ) -> Self {
        let format_message = move |bytes: &Bytes| {
            let mut response = A::decode(&**bytes).expect("the response has the type of the row");
            mask(&mut response);
            mask_fields(format!("{response:?}"))
        };
        let requests = requests.into_iter().map(RequestMessages::new).collect();
        Self {
            path,
            requests,
            format_message: Box::new(format_message),
            is_last,
            undo: Vec::new(),
            undo_always: false,
        }
    }

    /// Returns the name of the method, without its service.
    pub(crate) fn method(&self) -> &'static str {
        self.path.rsplit('/').next().unwrap_or(self.path)
    }

    /// Adds requests that undo a successful call.
    pub(crate) fn undone_by(mut self, undo: impl IntoIterator<Item = Undo>) -> Self {
        self.undo.extend(undo);
        self
    }

    /// Adds requests that undo a call, whether it succeeded or not.
    pub(crate) fn always_undone_by(mut self, undo: impl IntoIterator<Item = Undo>) -> Self {
        self.undo_always = true;
        self.undone_by(undo)
    }
}

impl RequestMessages {
    fn new<Q: Message + Debug>(messages: Vec<Q>) -> Self {
        let text = format!("{:?}", Messages(&messages));
        Self { text, messages: messages.iter().map(encoded::<Q>).collect() }
    }
}

/// Encodes a message.
pub(crate) fn encoded<Q: Message>(message: &Q) -> Bytes {
    message.encode_to_vec().into()
}

/// Formats a single message without the brackets of a list.
struct Messages<'a, Q>(&'a [Q]);

impl<Q: Debug> Debug for Messages<'_, Q> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            [one] => one.fmt(f),
            several => several.fmt(f),
        }
    }
}

/// Replaces the values of masked fields.
fn mask_fields(mut text: String) -> String {
    for (field, _) in MASKED {
        let mut position = 0;
        while let Some(offset) = text[position..].find(&format!("{field}: ")) {
            let start = position + offset + field.len() + 2;
            let digits = text[start..].bytes().take_while(u8::is_ascii_digit).count();
            text.replace_range(start..start + digits, "_");
            position = start;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_fields_are_masked() {
        let text = "member_id: 12, revision: 3, leader: 12, member_id: 7 }";
        let expected = "member_id: _, revision: 3, leader: _, member_id: _ }";
        assert_eq!(mask_fields(text.to_owned()), expected);
    }
}
