//! Names the feature for which a chain was rejected although it leads to a trusted root. Go accepts most of these
//! chains, and "unknown authority" would be the wrong cause.
//!
//! This file only chooses the text of an error, and never accepts a certificate. `docs/tls.md` lists the texts.

use super::ChainBuilder;
use crate::certificate::Certificate;
use crate::rsa::check_public;
use webpki::EndEntityCert;

impl ChainBuilder<'_> {
    /// Returns an unsupported feature of the chain from `leaf` to `root`, or `None` if there is no such chain or feature.
    pub(super) fn unsupported(&self, root: &Certificate, leaf: &Certificate) -> Option<String> {
        let chain = self.chain_by_names(root, leaf)?;
        // Start at the root, so that a foreign chain with the same names remains unknown.
        for (subject, issuer) in chain.iter().zip(&chain[1..]).rev() {
            if let Err(reason) = check_public(&issuer.key_algorithm, &issuer.key) {
                return Some(format!("CA {:?}: {reason}", issuer.common_name));
            }
            if has_sha1_signature(subject) {
                return Some(describe(subject, "is signed with SHA-1", "sign it with SHA-256"));
            }
            if !self.has_signed(issuer, subject) {
                return None;
            }
        }
        let intermediates = chain.len() - 2;
        if !leaf.is_v3 || leaf.is_authority() {
            let kind = if leaf.is_v3 { "is marked as a CA" } else { "has X.509 version 1" };
            let issuer = match intermediates {
                0 => "a CA with name constraints",
                _ => "an intermediate CA",
            };
            let feature = format!("{kind} and is signed by {issuer}");
            return Some(describe(leaf, &feature, "issue it with basicConstraints=CA:false"));
        }
        if intermediates > INTERMEDIATES_MAX {
            let feature = format!("has more than {INTERMEDIATES_MAX} intermediate CAs");
            return Some(describe(leaf, &feature, "use a shorter chain"));
        }
        chain[..=intermediates].iter().copied().find_map(unreadable).or_else(|| {
            let issuer = chain[1..].iter().find(|issuer| issuer.has_unsupported_constraints)?;
            let feature = "has name constraints for other names than DNS names and IP addresses";
            Some(describe(issuer, feature, "use a CA without them"))
        })
    }

    /// Returns the certificates from `leaf` to `root`, without verifying signatures.
    fn chain_by_names<'a>(
        &'a self,
        root: &'a Certificate,
        leaf: &'a Certificate,
    ) -> Option<Vec<&'a Certificate>> {
        let mut chain = vec![leaf];
        // The limit ends loops, and bounds the number of signatures to verify.
        for _ in 0..2 * INTERMEDIATES_MAX {
            let issuer = &chain.last()?.issuer;
            if *issuer == root.subject {
                chain.push(root);
                return Some(chain);
            }
            let mut candidates = self.intermediates.iter();
            chain.push(candidates.find(|ca| ca.subject == *issuer && ca.is_authority())?);
        }
        None
    }
}

/// Returns the reason for which `webpki` cannot parse a certificate.
fn unreadable(certificate: &Certificate) -> Option<String> {
    Some(match EndEntityCert::try_from(&certificate.der).err()? {
        webpki::Error::UnsupportedCriticalExtension => describe(
            certificate,
            "has a critical extension such as certificatePolicies",
            "issue it without marking that extension as critical",
        ),
        error => {
            describe(certificate, &format!("has an unusual encoding ({error:?})"), "issue it again")
        }
    })
}

fn has_sha1_signature(certificate: &Certificate) -> bool {
    SHA1_SIGNATURES.iter().any(|id| certificate.signature_algorithm.starts_with(id))
}

fn describe(certificate: &Certificate, feature: &str, remedy: &str) -> String {
    format!("certificate {:?} {feature}, which is not supported: {remedy}", certificate.common_name)
}

/// The limit of `webpki`.
const INTERMEDIATES_MAX: usize = 6;

/// The identifiers of RSA and of ECDSA with SHA-1 in DER (RFC 3279, 2.2).
const SHA1_SIGNATURES: [&[u8]; 2] = [
    &[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 5],
    &[6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1],
];
