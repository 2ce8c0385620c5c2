//! Tests of the verification of certificate chains.

use super::*;
use rcgen::{
    BasicConstraints, ExtendedKeyUsagePurpose, IsCa, PKCS_ECDSA_P256_SHA256, SigningKey,
    date_time_ymd,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use testkit::Logs;
use testkit::certificates::{Authority, authority_params, params};
use tracing::Level;

fn der(pem: &str) -> Vec<u8> {
    CertificateDer::from_pem_slice(pem.as_bytes()).expect("the certificate is well-formed").to_vec()
}

fn verify(
    leaf: &[u8],
    presented: &[Vec<u8>],
    root: &[u8],
    purpose: Purpose,
) -> Result<(), CertificateError> {
    let roots = Roots::Listed(vec![Certificate::parse(root)?]);
    let presented: Vec<_> = presented.iter().map(|der| CertificateDer::from(&**der)).collect();
    let algorithms = default_provider().signature_verification_algorithms;
    let builder = ChainBuilder::new(&roots, &presented, algorithms, purpose, UnixTime::now())?;
    builder.run(&Certificate::parse(leaf)?)
}

/// Returns a DER element. The tag 0x30 is a sequence, and 0x03 is a bit string.
fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let [high, low] =
        u16::try_from(content.len()).expect("the length fits into two bytes").to_be_bytes();
    // DER requires the shortest encoding of the length.
    let head: &[u8] = match content.len() {
        0..0x80 => &[tag, low],
        0x80..0x100 => &[tag, 0x81, low],
        _ => &[tag, 0x82, high, low],
    };
    [head, content].concat()
}

/// Converts a certificate to version 1, which has no extensions, and signs it again.
fn as_version_1(der: &[u8], key: &impl SigningKey) -> Vec<u8> {
    let parsed = Certificate::parse(der).expect("the certificate is well-formed");
    let algorithm = element(0x30, &parsed.signature_algorithm);
    // Skip the tag and length of the signed part (3 or 4 bytes), and the version, which always has five bytes. Keep
    // the fields up to the public key, which the extensions follow.
    let head = if parsed.signed[1] == 0x82 { 4 } else { 3 };
    let fields = &parsed.signed[head + 5..];
    let mut windows = fields.windows(parsed.public_key_info.len());
    let key_at = windows.position(|window| window == parsed.public_key_info);
    let end =
        key_at.expect("the certificate contains its public key") + parsed.public_key_info.len();
    let signed = element(0x30, &fields[..end]);
    let signature = [&[0], &*key.sign(&signed).expect("the key can sign")].concat();
    let content = [signed, algorithm, element(0x03, &signature)].concat();
    element(0x30, &content)
}

#[test]
fn version_1_and_ca_leaf_certificates_are_accepted_as_in_go() {
    let root = Authority::new("root");
    let leaf = der(&root.sign("leaf", &[]).cert);
    assert_eq!(verify(&leaf, &[], root.der(), Purpose::Client), Ok(()));
    let old = as_version_1(&leaf, root.issuer().key());
    assert!(!Certificate::parse(&old).expect("the certificate is well-formed").is_v3);
    assert_eq!(verify(&old, &[], root.der(), Purpose::Client), Ok(()));
    let old_root = as_version_1(root.der(), root.issuer().key());
    assert_eq!(verify(&leaf, &[], &old_root, Purpose::Client), Ok(()));

    // A leaf that is also a CA certificate, and a leaf that is itself in the list of roots.
    let authority = root.intermediate(authority_params("authority"));
    assert_eq!(verify(authority.der(), &[], root.der(), Purpose::Server), Ok(()));
    assert_eq!(verify(&leaf, &[], &leaf, Purpose::Server), Ok(()));

    // An intermediate certificate must be marked as a CA certificate, which is impossible in version 1.
    let below = der(&authority.sign("below", &[]).cert);
    let presented = [authority.der().to_vec()];
    assert_eq!(verify(&below, &presented, root.der(), Purpose::Client), Ok(()));
    let old = [as_version_1(authority.der(), root.issuer().key())];
    let unknown = Err(CertificateError::UnknownIssuer);
    assert_eq!(verify(&below, &old, root.der(), Purpose::Client), unknown);
}

#[track_caller]
fn expect_cause(leaf: &[u8], intermediates: &[&Authority], root: &Authority, cause: &str) {
    let presented: Vec<_> = intermediates.iter().map(|ca| ca.der().to_vec()).collect();
    let text =
        certificate_text(&verify(leaf, &presented, root.der(), Purpose::Client).expect_err(cause));
    assert!(text.contains(cause), "{text}");
}

#[test]
fn unsupported_certificates_below_an_intermediate_ca_are_rejected_with_their_cause() {
    let root = Authority::new("root");
    let middle = root.intermediate(authority_params("middle"));
    let version_1 = as_version_1(&der(&middle.sign("leaf", &[]).cert), middle.issuer().key());
    let marked = middle.intermediate(authority_params("leaf")).der().to_vec();
    let mut with_policy = authority_params("policy");
    let policies = element(0x30, &element(0x30, &[6, 2, 42, 3]));
    with_policy.custom_extensions =
        vec![rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 32], policies)];
    with_policy.custom_extensions[0].set_criticality(true);
    let policy = root.intermediate(with_policy);
    for (leaf, issuer, cause) in [
        (version_1, &middle, r#""leaf" has X.509 version 1 and is signed by an intermediate CA"#),
        (marked, &middle, r#""leaf" is marked as a CA and is signed by an intermediate CA"#),
        (der(&policy.sign("leaf", &[]).cert), &policy, r#""policy" has a critical extension"#),
    ] {
        expect_cause(&leaf, &[issuer], &root, cause);
        expect_cause(&leaf, &[issuer], &Authority::new("root"), "unknown authority");
        expect_cause(&leaf, &[&root], &root, "unknown authority");
        // The remedy of the manual: trust the intermediate CA.
        assert_eq!(verify(&leaf, &[issuer.der().to_vec()], issuer.der(), Purpose::Client), Ok(()));
    }
}

#[test]
fn unsupported_name_constraints_are_reported() {
    let mut constrained = authority_params("root");
    constrained.name_constraints = Some(rcgen::NameConstraints {
        permitted_subtrees: vec![rcgen::GeneralSubtree::Rfc822Name("example.test".to_owned())],
        excluded_subtrees: Vec::new(),
    });
    let root = Authority::with_params(constrained, &PKCS_ECDSA_P256_SHA256);
    let mut leaf = params("leaf", &[]);
    leaf.subject_alt_names = vec![rcgen::SanType::Rfc822Name("a@example.test".try_into().unwrap())];
    let leaf = der(&root.sign_with(leaf, &PKCS_ECDSA_P256_SHA256).cert);
    expect_cause(&leaf, &[], &root, r#""root" has name constraints for other names"#);
    let version_1 = as_version_1(&leaf, root.issuer().key());
    expect_cause(&version_1, &[], &root, "is signed by a CA with name constraints");
}

#[test]
fn a_long_chain_is_reported() {
    let mut chain = vec![Authority::new("root")];
    for number in 0..7 {
        chain.push(chain[number].intermediate(authority_params(&number.to_string())));
    }
    let leaf = der(&chain[7].sign("leaf", &[]).cert);
    expect_cause(&leaf, &Vec::from_iter(&chain), &chain[0], "more than 6 intermediate CAs");
}

#[test]
fn wrong_signatures_and_too_many_candidate_issuers_are_rejected() {
    let root = Authority::new("root");
    let unknown = Err(CertificateError::UnknownIssuer);
    let mut leaf = der(&root.sign("leaf", &[]).cert);
    let end = leaf.len() - 1;
    leaf[end] ^= 1;
    assert_eq!(verify(&leaf, &[], root.der(), Purpose::Client), unknown);

    // All authorities have the same name, so each is a candidate for the issuer of the leaf and of every other
    // authority. The search must give up instead of trying all these chains.
    let root = Authority::new("one");
    let many: Vec<_> = (0..150).map(|_| Authority::new("one")).collect();
    let presented: Vec<_> = many.iter().map(|one| one.der().to_vec()).collect();
    let leaf = der(&many[149].sign("leaf", &[]).cert);
    assert_eq!(verify(&leaf, &presented, root.der(), Purpose::Client), unknown);
}

#[test]
fn roots_with_the_same_name_are_tried_one_after_the_other() {
    let (other, signer) = (Authority::new("root"), Authority::new("root"));
    let leaf = Certificate::parse(&der(&signer.sign("leaf", &[]).cert))
        .expect("the certificate is well-formed");
    let parse =
        |root: &Authority| Certificate::parse(root.der()).expect("the certificate is well-formed");
    let algorithms = default_provider().signature_verification_algorithms;
    let roots = [parse(&other), parse(&signer), parse(&other)];
    let roots = Roots::Listed(roots.into());
    let builder = ChainBuilder::new(&roots, &[], algorithms, Purpose::Client, UnixTime::now());
    assert_eq!(builder.expect("the presented chain is empty").run(&leaf), Ok(()));
}

#[test]
fn a_root_limits_the_number_of_intermediate_authorities() {
    for max in 0..3 {
        let mut constrained = authority_params("root");
        constrained.is_ca = IsCa::Ca(BasicConstraints::Constrained(max));
        let root = Authority::with_params(constrained, &PKCS_ECDSA_P256_SHA256);
        let first = root.intermediate(authority_params("first"));
        let second = first.intermediate(authority_params("second"));
        let presented = [first.der().to_vec(), second.der().to_vec()];
        let accepted = [&root, &first, &second].map(|issuer| {
            let leaf = der(&issuer.sign("leaf", &[]).cert);
            verify(&leaf, &presented, root.der(), Purpose::Client).is_ok()
        });
        assert_eq!(accepted, [true, max >= 1, max >= 2], "at most {max}");
    }
}

#[test]
fn an_authority_must_be_valid_and_permit_the_purpose() {
    let root = Authority::new("root");
    let mut for_servers = authority_params("middle");
    for_servers.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let mut expired = authority_params("middle");
    expired.not_after = date_time_ymd(2021, 1, 1);
    let mut early = authority_params("middle");
    early.not_before = date_time_ymd(2089, 1, 1);
    for (middle, accepted) in [
        (authority_params("middle"), [true, true]),
        (for_servers, [true, false]),
        (expired, [false, false]),
        (early, [false, false]),
    ] {
        // Verify the leaf twice: with `middle` as an intermediate CA, and with `middle` as the trusted root.
        let middle = root.intermediate(middle);
        let (leaf, presented) = (der(&middle.sign("leaf", &[]).cert), [middle.der().to_vec()]);
        let purposes = [Purpose::Server, Purpose::Client];
        let below = purposes.map(|purpose| verify(&leaf, &presented, root.der(), purpose));
        assert_eq!(below.map(|result| result.is_ok()), accepted);
        let trusted = purposes.map(|purpose| verify(&leaf, &[], middle.der(), purpose));
        assert_eq!(trusted.map(|result| result.is_ok()), accepted);
    }
}

#[test]
fn certificates_outside_their_validity_period_are_reported() {
    let root = Authority::new("root");
    let (mut expired, mut early) = (authority_params("middle"), authority_params("middle"));
    expired.not_after = date_time_ymd(2021, 1, 1);
    early.not_before = date_time_ymd(2089, 1, 1);
    let folder = tempfile::tempdir().expect("a temporary folder can be created");
    let path = folder.path().join("ca.crt");
    let logs = Logs::record("quorate_net");
    let errors = [authority_params("middle"), expired, early].map(|params| {
        let middle = root.intermediate(params);
        std::fs::write(&path, middle.pem()).expect("the folder is writable");
        Roots::parse(&path, &std::fs::read(&path).expect("the file exists"))
            .expect("the file contains a certificate");
        let logged = logs.take(Level::WARN).concat();
        let leaf = der(&middle.sign("leaf", &[]).cert);
        let result = verify(&leaf, &[middle.der().to_vec()], root.der(), Purpose::Server);
        let is_logged = logged.contains("a certificate cannot be used");
        assert_eq!(is_logged && logged.contains("ca.crt"), result.is_err(), "{logged}");
        result.err()
    });
    use CertificateError::{ExpiredContext, NotValidYetContext};
    let [None, Some(ExpiredContext { .. }), Some(NotValidYetContext { .. })] = errors else {
        panic!("unexpected errors: {errors:?}");
    };
}

#[test]
fn unknown_critical_extensions_are_rejected() {
    let root = Authority::new("root");
    let mut with_critical = params("strange", &[]);
    let mut extension = rcgen::CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
    let plain = extension.clone();
    extension.set_criticality(true);
    with_critical.custom_extensions = vec![extension];
    let of = |params| {
        let der = der(&root.sign_with(params, &PKCS_ECDSA_P256_SHA256).cert);
        valid(&Certificate::parse(&der).expect("the certificate is well-formed"), UnixTime::now())
    };
    assert_eq!(of(with_critical), Err(CertificateError::UnhandledCriticalExtension));
    let mut with_other = params("harmless", &[]);
    with_other.custom_extensions = vec![plain.clone()];
    assert_eq!(of(with_other), Ok(()));
    let mut twice = params("ambiguous", &[]);
    twice.custom_extensions = vec![plain; 2];
    let twice = der(&root.sign_with(twice, &PKCS_ECDSA_P256_SHA256).cert);
    let error = Certificate::parse(&twice).expect_err("the certificate has a duplicate extension");
    assert_eq!(error, CertificateError::BadEncoding);
}
