//! The TLS flags of the gRPC proxy, for connections to members and from clients.

use cli::{Call, Exit};
use net::{Acceptor, PortKind, Security, TlsOptions, Version};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

/// Converts the value of a flag to a path. An empty value means that the flag is not set.
fn file(text: &str) -> Option<PathBuf> {
    Some(text).filter(|text| !text.is_empty()).map(PathBuf::from)
}

/// Parses the TLS flags for connections to members.
pub(super) fn member_options(call: &Call) -> Result<TlsOptions, Exit> {
    check_no_common_name(call.text("cert"))?;
    Ok(TlsOptions {
        cert_file: file(call.text("cert")),
        key_file: file(call.text("key")),
        trusted_ca_file: file(call.text("cacert")),
        insecure_skip_verify: call.switch("insecure-skip-tls-verify"),
        ..TlsOptions::default()
    })
}

/// Returns true if the proxy uses TLS for endpoints without a scheme. It does if `--cert`, `--key`, `--cacert` or
/// `--insecure-skip-tls-verify` is set.
pub(super) fn uses_tls(member_options: &TlsOptions) -> bool {
    let TlsOptions { trusted_ca_file, insecure_skip_verify, .. } = member_options;
    !member_options.lacks_cert_and_key() || trusted_ca_file.is_some() || *insecure_skip_verify
}

/// Parses the TLS flags for connections from clients. With `--auto-tls` and without `--cert-file`, uses a self-signed
/// certificate in the data directory. Without any certificate, clients connect without TLS.
pub(super) fn client_security(call: &Call) -> Result<Security, Exit> {
    let failed = |error: net::Error| Exit::from_error(&error);
    let mut options = TlsOptions {
        cert_file: file(call.text("cert-file")),
        key_file: file(call.text("key-file")),
        trusted_ca_file: file(call.text("trusted-ca-file")),
        client_cert_auth: !call.text("trusted-ca-file").is_empty(),
        crl_file: file(call.text("client-crl-file")),
        cipher_suites: call.list("listen-cipher-suites").to_vec(),
        min_version: version(call, "tls-min-version")?.unwrap_or_default(),
        max_version: version(call, "tls-max-version")?,
        ..TlsOptions::default()
    };
    if options.max_version.is_some_and(|max| options.min_version > max) {
        options.max_version = None;
        // Manual (settings): The server ignores this setting.
        // Remedy: Remove it, or correct its name.
        tracing::warn!(
            setting = "--tls-max-version",
            reason = "it is below --tls-min-version: correct one of the two flags",
            "setting has no effect"
        );
    }
    if call.switch("auto-tls") && options.cert_file.is_none() {
        let folder = PathBuf::from(call.text("data-dir")).join("fixtures").join("proxy");
        let hosts = [call.text("listen-addr").to_owned()];
        let years = u32::try_from(call.number("self-signed-cert-validity")).unwrap_or(u32::MAX);
        let generated = net::self_signed(&folder, &hosts, years).map_err(failed)?;
        (options.cert_file, options.key_file) = (generated.cert_file, generated.key_file);
    }
    // If neither a certificate nor a key is set, the proxy would serve all clients without TLS, although
    // `--trusted-ca-file` requests that their certificates are verified.
    if options.lacks_cert_and_key() && options.trusted_ca_file.is_some() {
        return Err(Exit::error(
            "--trusted-ca-file needs a certificate of the proxy: add --cert-file and --key-file, or --auto-tls",
        ));
    }
    // Compat: etcd's proxy starts even if `--client-crl-file` has no effect, so this is only a warning.
    if options.crl_file.is_some() && !options.requests_client_certificates() {
        tracing::warn!(
            setting = "--client-crl-file",
            reason = "revoked certificates are not rejected, because the proxy requests no certificates: set \
                      --cert-file, --key-file and --trusted-ca-file",
            "setting has no effect"
        );
    }
    // A certificate or a key selects TLS. `Acceptor::new` returns an error if only one of the two is set.
    if !options.lacks_cert_and_key() {
        let acceptor = Acceptor::new(&options, PortKind::Client).map_err(failed)?;
        return Ok(Security::Tls(Arc::new(acceptor)));
    }
    Ok(Security::Plain)
}

/// Rejects a proxy that would let unverified clients on other machines use its certificate for members: they would
/// bypass the members' check of certificates. `bound_address` is that of the open port, so it has no host name.
pub(super) fn check_clients_are_verified(call: &Call, bound_address: &str) -> Result<(), Exit> {
    let is_local = bound_address
        .parse()
        .is_ok_and(|address: SocketAddr| address.ip().to_canonical().is_loopback());
    let verifies_clients = !call.text("trusted-ca-file").is_empty();
    if call.text("cert").is_empty()
        || is_local
        || verifies_clients
        || call.switch("allow-clients-without-cert")
    {
        return Ok(());
    }
    Err(Exit::error(format!(
        "--cert would give everyone who reaches {} access to the members: add --trusted-ca-file with \
         --cert-file and --key-file, or use a loopback address in --listen-addr; if the cluster requires a login, or \
         a firewall protects the proxy, add --allow-clients-without-cert",
        call.text("listen-addr")
    )))
}

/// Parses a flag with a TLS version. Returns `None` if its value is empty.
fn version(call: &Call, flag: &str) -> Result<Option<Version>, Exit> {
    let parsed = Version::parse(call.text(flag));
    parsed.map_err(|reason| Exit::error(format!("{flag} is invalid: {reason}")))
}

/// Rejects the certificate that the proxy presents to members if it has a common name: members would authenticate every
/// client of the proxy as the user with that name. `cert` is the path of the file, or empty for no certificate.
fn check_no_common_name(cert: &str) -> Result<(), Exit> {
    if cert.is_empty() {
        return Ok(());
    }
    match net::common_name(cert.as_ref()) {
        Ok(name) if name.is_empty() => Ok(()),
        Ok(_) => Err(Exit::error(format!(
            "--cert {cert}: cert has non empty Common Name: members would authenticate every client as that \
             user; use a certificate without a Common Name, such as that of `quorateutl cluster-key proxy`"
        ))),
        Err(error) => Err(Exit::error(format!("--cert: {error}"))),
    }
}
