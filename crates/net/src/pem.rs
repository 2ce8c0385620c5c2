//! Parses PEM files with certificates, keys or revocation lists, including slightly damaged files.
//!
//! The parser accepts input that Go's `encoding/pem` skips or rejects: blocks that are joined without a
//! line break, missing line breaks, and indentation. A DER file is treated as one block.
//!
//! As in Go, text on the lines between blocks is ignored, and text such as `#` before `-----BEGIN` on the same line
//! disables that block. Unlike in Go, a damaged block is an error and is not skipped.
//!
//! The libraries would change results: `pem` trusts a CA that `#` disables, and `rustls-pki-types` rejects joined blocks.
//!
//! Invariant: no error and no debug output contains text of the file other than the types of its blocks, because the
//! file may be a private key.

use crate::der::element;
use crate::text::decode_text_lossy;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use std::fmt;

/// A block of a PEM file.
pub struct PemBlock {
    /// Its type, such as `CERTIFICATE`; empty if the file is in DER.
    pub label: String,
    /// Its content in DER. Empty if the block is encrypted or has invalid base64. For an unencrypted certificate, key
    /// or CRL, `pem_blocks` rejects invalid base64 with an error instead.
    pub der: Vec<u8>,
    /// Whether the content is encrypted with a password.
    pub is_encrypted: bool,
}

impl fmt::Debug for PemBlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PemBlock").field("label", &self.label).finish_non_exhaustive()
    }
}

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// Returns the blocks of a file. The list is empty if the file has none.
///
/// # Errors
/// If a block is damaged. The message has the line number of the block, but not its text.
pub fn pem_blocks(file: &[u8]) -> Result<Vec<PemBlock>, String> {
    let text = decode_text_lossy(file);
    let mut blocks = Vec::new();
    let mut rest = &*text;
    while let Some((before, after)) = rest.split_once(BEGIN) {
        if !starts_line(before) {
            rest = after;
            continue;
        }
        let line = 1 + count_line_breaks(&text[..text.len() - rest.len() + before.len()]);
        let (label, after) = after
            .split_once(DASHES)
            .filter(|(label, _)| is_label(label))
            .ok_or_else(|| format!("line {line} is damaged: it must be {BEGIN}<type>{DASHES}"))?;
        let end = format!("-----END {label}{DASHES}");
        let (body, after) =
            after.split_once(&end).filter(|(body, _)| !body.contains(BEGIN)).ok_or_else(|| {
                format!("the {label} that starts in line {line} has no end: {end} is missing")
            })?;
        let is_encrypted = label.starts_with("ENCRYPTED") || body.contains("ENCRYPTED");
        // Only certificates, keys and CRLs must be valid base64. Other blocks, such as a PGP signature, can have any
        // content, because only their type is used.
        let must_be_base64 = ["CERTIFICATE", "KEY", "CRL"].iter().any(|kind| label.ends_with(kind));
        let der = if is_encrypted { None } else { decode_body(body) };
        let der =
            der.or_else(|| (is_encrypted || !must_be_base64).then(Vec::new)).ok_or_else(|| {
                format!("the {label} that starts in line {line} is damaged: it is not valid base64")
            })?;
        blocks.push(PemBlock { label: label.to_owned(), der, is_encrypted });
        rest = after;
    }
    if blocks.is_empty() && is_der(file) {
        blocks.push(PemBlock { label: String::new(), der: file.to_vec(), is_encrypted: false });
    }
    Ok(blocks)
}

/// Describes what a file contains instead of the expected block, for an error message. `blocks` are the blocks of
/// `file`.
pub(crate) fn describe_content(file: &[u8], blocks: &[PemBlock]) -> String {
    match blocks {
        [] if file.trim_ascii().is_empty() => "the file is empty".to_owned(),
        [] => format!("no line of the file starts with {BEGIN}<type>{DASHES}"),
        [only] if only.label.is_empty() && is_pkcs12(&only.der) => {
            "it is a PKCS#12 file: convert it with `openssl pkcs12 -nodes -in FILE`".to_owned()
        }
        [only] if only.label.is_empty() => "the file contains DER data of another type".to_owned(),
        blocks => {
            let labels: Vec<&str> = blocks.iter().map(|block| &*block.label).collect();
            format!("the file has only: {}", labels.join(", "))
        }
    }
}

/// Returns true if a DER file is a PKCS#12 archive: its first element is the version, which is 3. In DER, that is the
/// tag INTEGER (2), the length 1 and the value 3.
pub(crate) fn is_pkcs12(der: &[u8]) -> bool {
    element(der).is_some_and(|(inside, _)| inside.starts_with(&[2, 1, 3]))
}

/// Returns true if a block starts a line, apart from indentation.
///
/// `before` is the text between the previous block, or the start of the file, and this block. It is empty if two blocks
/// are joined without a line break, so the second block is accepted too.
///
/// Compat: Go ignores a block that does not start a line, so that `#` before a certificate disables it.
fn starts_line(before: &str) -> bool {
    let line = before.rsplit('\n').next().unwrap_or_default();
    // In files that were joined, a byte-order mark can precede any block.
    line.chars().all(|c| c.is_whitespace() || c == '\u{feff}')
}

/// Returns true if a text can be a block type. Without this check, damaged dashes could make a part of the
/// key appear as the type.
fn is_label(text: &str) -> bool {
    text.len() <= 40 && text.chars().all(|c| matches!(c, 'A'..='Z' | '0'..='9' | ' '))
}

fn count_line_breaks(text: &str) -> usize {
    text.bytes().filter(|byte| *byte == b'\n').count()
}

/// Decodes the base64 of a block, and skips header lines (`Name: value`). Returns `None` if it is invalid or empty.
fn decode_body(body: &str) -> Option<Vec<u8>> {
    let data = body.lines().filter(|line| !line.contains(':')).flat_map(str::chars);
    let data: String = data.filter(|c| !c.is_whitespace()).collect();
    BASE64_STANDARD.decode(data).ok().filter(|der| !der.is_empty())
}

/// Returns true if a file is a single DER element from start to end.
fn is_der(file: &[u8]) -> bool {
    // 0x30 is the tag of a SEQUENCE.
    file.first() == Some(&0x30) && element(file).is_some_and(|(_, rest)| rest.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::certificates::Authority;

    fn parse(file: &str) -> Vec<(String, Vec<u8>)> {
        let blocks = pem_blocks(file.as_bytes()).unwrap_or_else(|error| panic!("{file}: {error}"));
        blocks.into_iter().map(|block| (block.label, block.der)).collect()
    }

    #[test]
    fn blocks_are_parsed_regardless_of_whitespace_and_surrounding_text() {
        let ca = Authority::new("ca");
        let pair = ca.sign("leaf", &[]);
        let clean = parse(&format!("{}{}", ca.pem(), pair.key));
        assert_eq!(clean[0].1, ca.der());
        let joined = format!("{}{}", ca.pem().trim_end(), pair.key);
        for file in [
            joined.clone(),
            joined.replace('\n', ""),
            joined.replace('\n', "\r\n"),
            joined.replace('\n', " "),
            format!(" 0 s:CN=ca\nBag Attributes: \u{e9}\n\n{}\n", joined.replace('\n', "\n    ")),
            format!("\u{feff}{}\n\u{feff}{}", ca.pem(), pair.key),
        ] {
            assert_eq!(parse(&file), clean, "{file}");
        }
        let der = pem_blocks(ca.der()).expect("valid DER");
        assert_eq!((&*der[0].label, &*der[0].der), ("", ca.der()));
        assert_eq!(parse("no certificate"), []);
        let latin_1 = [b"# Z\xfcrich\n", joined.as_bytes()].concat();
        assert_eq!(pem_blocks(&latin_1).expect("only a comment is malformed").len(), 2);
    }

    #[test]
    fn disabled_blocks_are_skipped_and_other_types_need_no_valid_base64() {
        let (first, second) = (Authority::new("first"), Authority::new("second"));
        let disabled = format!("#{}{}", first.pem(), second.pem());
        assert_eq!(parse(&disabled), [("CERTIFICATE".to_owned(), second.der().to_vec())]);
        let all_lines_disabled = first.pem().replace("\n", "\n#");
        assert_eq!(parse(&format!("#{all_lines_disabled}\n{}", second.pem())).len(), 1);
        let signature =
            "-----BEGIN PGP SIGNATURE-----\n\niQ=\n=ab1?\n-----END PGP SIGNATURE-----\n";
        assert_eq!(parse(&format!("{}{signature}", first.pem()))[0].1, first.der());
    }

    #[test]
    fn errors_have_the_position_and_no_text_of_the_file() {
        let key = Authority::new("ca").sign("leaf", &[]).key;
        // The loop puts two lines before each damaged key, so the key starts in line 3.
        let secret = key.lines().nth(1).expect("the key has a base64 line");
        for (file, want) in [
            (
                key.replace("KEY-----\n", "KEY---\n"),
                "line 3 is damaged: it must be -----BEGIN <type>-----",
            ),
            (key.replace('\n', "\\n"), "the PRIVATE KEY that starts in line 3 is damaged"),
            (key.replace("-----END", "--END"), "the PRIVATE KEY that starts in line 3 has no end"),
            (
                key.replacen('M', "?", 2),
                "the PRIVATE KEY that starts in line 3 is damaged: it is not valid base64",
            ),
        ] {
            let error = pem_blocks(format!("a\nb\n{file}{key}").as_bytes()).expect_err(want);
            assert!(error.starts_with(want) && !error.contains(secret), "{error}");
        }
        // The text up to the next five dashes is short enough for a type, so it is rejected only for its characters.
        let short = "-----BEGIN PRIVATE KEY---\nMIIBsecret\n-----END PRIVATE KEY-----\n";
        let error = pem_blocks(short.as_bytes()).expect_err("the first line is damaged");
        assert_eq!(error, "line 1 is damaged: it must be -----BEGIN <type>-----");
        let blocks = pem_blocks(key.as_bytes()).expect("the key is valid PEM");
        assert_eq!(format!("{blocks:?}"), "[PemBlock { label: \"PRIVATE KEY\", .. }]");
    }

    #[test]
    fn files_without_a_usable_block_are_described_by_their_content() {
        let check = |file: &[u8], want: &str| {
            let blocks = pem_blocks(file).expect("the file has no damaged block");
            let text = describe_content(file, &blocks);
            assert!(text.contains(want), "{text}");
        };
        check(b" \n", "the file is empty");
        let no_block = "no line of the file starts with -----BEGIN <type>-----";
        check("\u{2014}--BEGIN CERTIFICATE\u{2014}--\n".as_bytes(), no_block);
        check(b"#-----BEGIN CERTIFICATE-----\n#MIIB\n#-----END CERTIFICATE-----\n", no_block);
        check(b"MIIB", no_block);
        check(&[0x30, 4, 2, 1, 3, 0], "PKCS#12");
        check(&[0x30, 0], "DER data of another type");
        // The length byte 0x80 (indefinite length) is not valid in DER.
        check(&[0x30, 0x80, 0, 0], no_block);
        check(b"-----BEGIN PKCS7-----\nMIIB\n-----END PKCS7-----", "only: PKCS7");
    }
}
