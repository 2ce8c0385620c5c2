//! Extracts the status and the server's explanation from an error of the library.

use super::variables::Variables;

const EXPLANATION_CHARS_MAX: usize = 400;

/// A failed request.
pub(super) struct Failure {
    /// `None` if there was no response.
    pub status: Option<u16>,
    /// The cause, without secrets.
    pub text: String,
}

impl Failure {
    /// Takes only the code and the message of a response. Its other parts quote the request with its credentials, and so
    /// can the query of a URL.
    pub(super) fn of(error: &object_store::Error, variables: &Variables) -> Self {
        let (whole, mut cause): (_, &dyn std::error::Error) = (error.to_string(), error);
        while let Some(source) = cause.source() {
            cause = source;
        }
        if whole.contains("/latest/api/token") {
            return Self { status: None, text: variables.no_credentials() };
        }
        let element = |start: &str| {
            whole.split_once(start)?.1.split('<').next().filter(|text| !text.is_empty())
        };
        let status =
            whole.split_once("status code: ").and_then(|(_, rest)| rest.get(..3)?.parse().ok());
        let text = match (status, element("<Code>"), element("<Message>")) {
            (Some(status), Some(code), Some(message)) => format!(
                "{status} {code}: {}",
                quick_xml::escape::unescape(message).unwrap_or(message.into())
            ),
            (Some(status), Some(code), None) => format!("{status} {code}"),
            (Some(status), None, _) => format!("status {status}"),
            (None, ..) => {
                cause.to_string().split(['<', '?', '\n']).next().unwrap_or_default().to_owned()
            }
        };
        let text = variables.hide_secrets(text).replace(char::is_control, " ");
        Self { status, text: text.chars().take(EXPLANATION_CHARS_MAX).collect() }
    }

    /// Returns true for the responses of servers that do not know the header `x-amz-checksum-sha256`.
    pub(super) fn may_reject_checksums(&self) -> bool {
        matches!(self.status, Some(400 | 501))
            && !self.text.contains("Digest")
            && !self.text.contains("Mismatch")
    }
}
