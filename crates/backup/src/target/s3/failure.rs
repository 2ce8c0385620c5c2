//! Extracts the status and the server's explanation from an error of the library, and finds failures that it overlooks.

use super::variables::Variables;

const EXPLANATION_CHARS_MAX: usize = 400;

/// The codes after which the clients of Amazon repeat a request, whatever its status is.
const TRANSIENT_CODES: [&str; 14] = [
    "BadDigest",
    "BandwidthLimitExceeded",
    "InternalError",
    "LimitExceededException",
    "PriorRequestNotComplete",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestThrottledException",
    "RequestTimeout",
    "RequestTimeoutException",
    "SlowDown",
    "ThrottledException",
    "Throttling",
    "ThrottlingException",
];

/// A failed request.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{text}")]
pub(super) struct Failure {
    /// `None` if there was no response.
    pub status: Option<u16>,
    /// The cause, without secrets.
    pub text: String,
    /// Whether the same request can succeed later.
    pub is_transient: bool,
}

impl Failure {
    /// Takes only the code and the message of a response. Its other parts quote the request with its credentials, and so
    /// can the query of a URL.
    pub(super) fn of(error: &object_store::Error, variables: &Variables) -> Self {
        let whole = error.to_string();
        let mut cause: &(dyn std::error::Error + 'static) = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        if let Some(failure) = cause.downcast_ref::<Self>() {
            return failure.clone();
        }
        if whole.contains("/latest/api/token") {
            return Self { status: None, text: variables.no_credentials(), is_transient: false };
        }
        let status =
            whole.split_once("status code: ").and_then(|(_, rest)| rest.get(..3)?.parse().ok());
        let text = match (status, element(&whole, "<Code>"), element(&whole, "<Message>")) {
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
        Self {
            status,
            text: text.chars().take(EXPLANATION_CHARS_MAX).collect(),
            is_transient: matches!(status, Some(408 | 429 | 500 | 502..=504)),
        }
    }

    /// Returns a failure if the body of a response has a transient code. The library looks only at the status.
    pub(super) fn of_transient_code(status: u16, body: &str) -> Option<Self> {
        let code = element(body, "<Code>").filter(|code| TRANSIENT_CODES.contains(code))?;
        Some(Self { status: Some(status), text: format!("{status} {code}"), is_transient: true })
    }

    /// Returns a failure unless the library can find all names from a successful response to a listing. It takes any page
    /// without a token for the last one, and any other XML for an empty listing.
    pub(super) fn of_listing(status: u16, body: &str) -> Option<Self> {
        // Servers differ in the name of the outermost element.
        let is_listing = body.contains("ListBucket") || body.contains("ListObjects");
        let is_truncated =
            element(body, "<IsTruncated>").is_some_and(|text| text.eq_ignore_ascii_case("true"));
        let text = if !is_listing || body.contains("<Error>") {
            "the response is no listing: check AWS_ENDPOINT_URL, and any proxy in front of the server"
        } else if is_truncated && element(body, "<NextContinuationToken>").is_none() {
            "the listing is incomplete, and has no continuation token: use a server that supports ListObjectsV2"
        } else {
            return None;
        };
        Some(Self { status: Some(status), text: text.to_owned(), is_transient: false })
    }

    /// Returns true for the responses of servers that do not know the header `x-amz-checksum-sha256`, or that require it.
    pub(super) fn may_concern_checksums(&self) -> bool {
        matches!(self.status, Some(400 | 501))
            && !self.is_transient
            && !self.text.contains("Digest")
            && !self.text.contains("Mismatch")
    }
}

/// Returns the text after the first tag `start`, unless it is empty.
fn element<'a>(xml: &'a str, start: &str) -> Option<&'a str> {
    xml.split_once(start)?.1.split('<').next().map(str::trim).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listing_that_ends_or_can_be_continued_is_accepted() {
        let listing = |elements| format!("<ListBucketResult>{elements}</ListBucketResult>");
        for elements in [
            "",
            "<IsTruncated>false</IsTruncated>",
            "<IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken>",
        ] {
            assert!(Failure::of_listing(200, &listing(elements)).is_none(), "{elements}");
        }
        for body in [
            listing("<IsTruncated>true</IsTruncated><NextMarker>a</NextMarker>"),
            listing("<IsTruncated>True</IsTruncated><NextContinuationToken/>"),
            listing(
                "<IsTruncated>true</IsTruncated><NextContinuationToken></NextContinuationToken>",
            ),
            "<Error><Message>s3:ListBucket is denied</Message></Error>".to_owned(),
            "<ListAllMyBucketsResult></ListAllMyBucketsResult>".to_owned(),
            "<html><body>Maintenance</body></html>".to_owned(),
        ] {
            assert!(Failure::of_listing(200, &body).is_some(), "{body}");
        }
    }
}
