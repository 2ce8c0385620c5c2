//! Converts connection errors to the texts of Go's `crypto/tls` and `crypto/x509`, which users know from logs, and
//! etcd's tests check.

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, OtherError};
use std::io;
use std::sync::Arc;

/// Replaces the text of a TLS error by Go's text. Other errors remain unchanged.
pub(crate) fn to_go_error(error: io::Error) -> io::Error {
    match rustls_error(&error) {
        Some(cause) => io::Error::new(error.kind(), WithGoText(cause.clone())),
        None => error,
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{}", text(.0))]
struct WithGoText(Error);

/// Returns true if a handshake has failed because one side has rejected the other's certificate.
#[must_use]
pub fn is_certificate_error(error: &io::Error) -> bool {
    use AlertDescription as Alert;
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(WithGoText(Error::InvalidCertificate(_))) => true,
        Some(WithGoText(Error::AlertReceived(alert))) => matches!(
            alert,
            Alert::BadCertificate
                | Alert::UnsupportedCertificate
                | Alert::CertificateRevoked
                | Alert::CertificateExpired
                | Alert::CertificateUnknown
                | Alert::CertificateRequired
                | Alert::UnknownCA
        ),
        _ => false,
    }
}

/// Returns the rustls error inside an I/O error.
fn rustls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Returns Go's text for an error.
fn text(error: &Error) -> String {
    match error {
        Error::AlertReceived(alert) => format!("remote error: tls: {}", alert_text(*alert)),
        Error::InvalidCertificate(reason) => certificate_text(reason),
        Error::NoCertificatesPresented => "tls: client didn't provide a certificate".to_owned(),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "tls: first record does not look like a TLS handshake".to_owned()
        }
        Error::PeerIncompatible(reason) => format!("tls: incompatible peer: {reason:?}"),
        other => format!("tls: {other}"),
    }
}

/// Returns Go's error text for a rejected certificate.
pub(crate) fn certificate_text(error: &CertificateError) -> String {
    let unverified = |text: &str| format!("tls: failed to verify certificate: x509: {text}");
    match error {
        // `allowed_cns` or `allowed_hostnames` rejected the client. A wrong server name is `NotValidForNameContext`.
        CertificateError::NotValidForName => "client certificate authentication failed".to_owned(),
        CertificateError::NotValidForNameContext { expected, presented } => {
            let host = expected.to_str();
            if presented.is_empty() && host.parse::<std::net::IpAddr>().is_ok() {
                return unverified(&format!(
                    "cannot validate certificate for {host} because it doesn't contain any IP SANs"
                ));
            }
            if presented.is_empty() {
                return unverified(&format!(
                    "certificate is not valid for any names, but wanted to match {host}"
                ));
            }
            let valid = presented.join(", ");
            unverified(&format!("certificate is valid for {valid}, not {host}"))
        }
        CertificateError::UnknownIssuer => unverified("certificate signed by unknown authority"),
        CertificateError::ExpiredContext { time, not_after } => unverified(&format!(
            "certificate has expired or is not yet valid: current time {} is after {}",
            rfc3339(*time),
            rfc3339(*not_after)
        )),
        CertificateError::NotValidYetContext { time, not_before } => unverified(&format!(
            "certificate has expired or is not yet valid: current time {} is before {}",
            rfc3339(*time),
            rfc3339(*not_before)
        )),
        CertificateError::InvalidPurpose => {
            unverified("certificate specifies an incompatible key usage")
        }
        CertificateError::UnhandledCriticalExtension => unverified("unhandled critical extension"),
        CertificateError::BadEncoding => {
            "tls: failed to parse certificate: x509: malformed certificate".to_owned()
        }
        CertificateError::BadSignature => {
            "tls: invalid signature by the certificate's key".to_owned()
        }
        CertificateError::Other(OtherError(reason)) => unverified(&reason.to_string()),
        other => format!("tls: {other}"),
    }
}

/// Returns an error for a cause that rustls has no variant for.
pub(crate) fn other_error(reason: String) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(io::Error::other(reason))))
}

/// Formats a list like Go's `%q`.
pub(crate) fn quoted(list: &[String]) -> String {
    let each: Vec<_> = list.iter().map(go::quote).collect();
    format!("[{}]", each.join(" "))
}

/// Formats a time in UTC, in seconds.
fn rfc3339(time: UnixTime) -> String {
    let timestamp = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    let moment = x509_parser::time::ASN1Time::from_timestamp(timestamp);
    let Ok(moment) = moment.map(|moment| moment.to_datetime()) else {
        return format!("{timestamp} s since 1970");
    };
    let (date, time) = (moment.date(), moment.time());
    format!("{date}T{:02}:{:02}:{:02}Z", time.hour(), time.minute(), time.second())
}

/// Returns Go's text for an alert (RFC 8446, 6).
fn alert_text(alert: AlertDescription) -> String {
    let text = match alert {
        AlertDescription::CloseNotify => "close notify",
        AlertDescription::UnexpectedMessage => "unexpected message",
        AlertDescription::BadRecordMac => "bad record MAC",
        AlertDescription::RecordOverflow => "record overflow",
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::IllegalParameter => "illegal parameter",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::AccessDenied => "access denied",
        AlertDescription::DecodeError => "error decoding message",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::InsufficientSecurity => "insufficient security level",
        AlertDescription::InternalError => "internal error",
        AlertDescription::InappropriateFallback => "inappropriate fallback",
        AlertDescription::UserCanceled => "user canceled",
        AlertDescription::NoRenegotiation => "no renegotiation",
        AlertDescription::MissingExtension => "missing extension",
        AlertDescription::UnsupportedExtension => "unsupported extension",
        AlertDescription::UnrecognisedName => "unrecognized name",
        AlertDescription::CertificateRequired => "certificate required",
        AlertDescription::NoApplicationProtocol => "no application protocol",
        other => return format!("alert({})", u8::from(other)),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// The texts of Go's `alertText`.
    #[test]
    fn all_alerts_have_gos_texts() {
        for (code, want) in [
            (0, "close notify"),
            (10, "unexpected message"),
            (20, "bad record MAC"),
            (22, "record overflow"),
            (40, "handshake failure"),
            (42, "bad certificate"),
            (43, "unsupported certificate"),
            (44, "revoked certificate"),
            (45, "expired certificate"),
            (46, "unknown certificate"),
            (47, "illegal parameter"),
            (48, "unknown certificate authority"),
            (49, "access denied"),
            (50, "error decoding message"),
            (51, "error decrypting message"),
            (70, "protocol version not supported"),
            (71, "insufficient security level"),
            (80, "internal error"),
            (86, "inappropriate fallback"),
            (90, "user canceled"),
            (100, "no renegotiation"),
            (109, "missing extension"),
            (110, "unsupported extension"),
            (112, "unrecognized name"),
            (116, "certificate required"),
            (120, "no application protocol"),
            (200, "alert(200)"),
        ] {
            assert_eq!(alert_text(code.into()), want, "{code}");
        }
    }

    #[test]
    fn invalid_certificates_have_gos_texts() {
        let host = "a.test".try_into().expect("a host name");
        let unnamed =
            CertificateError::NotValidForNameContext { expected: host, presented: Vec::new() };
        let time = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let expired = CertificateError::ExpiredContext { time: time(u64::MAX), not_after: time(0) };
        for (error, want) in [
            (CertificateError::UnhandledCriticalExtension, "x509: unhandled critical extension"),
            (CertificateError::BadEncoding, "x509: malformed certificate"),
            (CertificateError::BadSignature, "tls: invalid signature by the certificate's key"),
            (other_error("too short".to_owned()), "x509: too short"),
            (CertificateError::Revoked, "tls: Revoked"),
            (unnamed, "certificate is not valid for any names, but wanted to match a.test"),
            (expired, "time 9223372036854775807 s since 1970 is after 1970-01-01T00:00:00Z"),
        ] {
            let text = certificate_text(&error);
            assert!(text.ends_with(want), "{text}");
        }
    }

    #[test]
    fn times_and_alerts_have_gos_format() {
        let at = UnixTime::since_unix_epoch(Duration::from_secs(1_767_366_245));
        assert_eq!(rfc3339(at), "2026-01-02T15:04:05Z");
        let alert = io::Error::other(Error::AlertReceived(AlertDescription::BadCertificate));
        assert_eq!(to_go_error(alert).to_string(), "remote error: tls: bad certificate");
        let other = to_go_error(io::Error::other("broken"));
        assert_eq!(other.to_string(), "broken");
    }
}
