//! Users, tokens and TLS.

use crate::data::parallel;
use crate::lab::{Lab, PASSWORD};
use anyhow::{Result, ensure};
use client::Put;
use net::{Address, Dialer, TlsOptions};
use process::free_address;
use std::time::Duration;
use testkit::certificates::rcgen::{
    KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, SignatureAlgorithm,
};
use testkit::certificates::{Authority, authority_params, params};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

pub async fn many_users(lab: &Lab) -> Result<()> {
    lab.open("").await?;
    let add = async |number| lab.add_user(&format!("user{number}"), &format!("/k/{number}/")).await;
    parallel(lab.size, 8, &add).await?;
    let (app, root) = (lab.enable_auth().await?, lab.client());
    lab.constant("login").repeat(100).run(async |_| root.authenticate("app", PASSWORD).await).await;
    lab.constant("put").repeat(500).run(async |_| app.put("/k/a", "v").await).await;
    lab.constant("add-a-user").repeat(20).run(async |turn| add(lab.size + turn).await).await;
    lab.linear("list").repeat(5).command("ctl user list").await;
    if lab.is_ours() {
        lab.linear("doctor").command("ctl doctor").await;
    }
    lab.linear("restart").restart().await
}

pub async fn large_role(lab: &Lab) -> Result<()> {
    lab.open("").await?;
    let (app, root) = (lab.enable_auth().await?, lab.client());
    parallel(lab.size, 8, async |number| lab.permit("app", &format!("/p/{number}/")).await).await?;
    for user in (0..20).map(|number| format!("user{number}")) {
        root.user_add(&user, PASSWORD).await?;
        root.user_grant_role(&user, "app").await?;
    }
    lab.constant("get-prefix").repeat(500).run(async |_| app.get("/p/0/").prefix().await).await;
    lab.linear("grant")
        .repeat(20)
        .run(async |turn| lab.permit("app", &format!("/more/{turn}")).await)
        .await;
    lab.linear("show").repeat(5).command("ctl role get app").await;
    if lab.is_ours() {
        lab.fill(lab.size, |number| Put::new(format!("/p/{number}/key"), "v")).await?;
        lab.log_in("app")?;
        lab.linear("ls").command("ctl ls /p/").await;
    }
    Ok(())
}

pub async fn simple_tokens(lab: &Lab) -> Result<()> {
    tokens(lab, "").await
}

pub async fn rsa_tokens(lab: &Lab) -> Result<()> {
    lab.write("key", KeyPair::generate_for(&PKCS_RSA_SHA256)?.serialize_pem())?;
    tokens(lab, "--auth-token=jwt,priv-key=key,sign-method=RS256").await
}

pub async fn ecdsa_tokens(lab: &Lab) -> Result<()> {
    lab.write("key", KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_pem())?;
    tokens(lab, "--auth-token=jwt,priv-key=key,sign-method=ES256").await
}

async fn tokens(lab: &Lab, flags: &str) -> Result<()> {
    lab.open(flags).await?;
    let (app, root) = (lab.enable_auth().await?, lab.client());
    let login = async |_| root.authenticate("app", PASSWORD).await;
    parallel(lab.size, 4, &login).await?;
    lab.constant("login").repeat(100).run(login).await;
    lab.constant("get").repeat(500).run(async |_| app.get("/k/a").await).await;
    Ok(())
}

pub async fn rsa_handshakes(lab: &Lab) -> Result<()> {
    handshakes(lab, &PKCS_RSA_SHA256, lab.size, 0).await
}

pub async fn ecdsa_handshakes(lab: &Lab) -> Result<()> {
    handshakes(lab, &PKCS_ECDSA_P256_SHA256, lab.size, 0).await
}

pub async fn revoked_certificates(lab: &Lab) -> Result<()> {
    handshakes(lab, &PKCS_ECDSA_P256_SHA256, 0, lab.size as u64).await
}

/// Measures a new connection with a client certificate, at a second port of the member.
async fn handshakes(
    lab: &Lab,
    algorithm: &'static SignatureAlgorithm,
    open_connections: usize,
    revoked: u64,
) -> Result<()> {
    let authority = Authority::with_params(authority_params("growth"), algorithm);
    let certified = authority.sign_with(params("member", &["127.0.0.1"]), algorithm);
    let ((cert, key), secure) = (certified.write(lab.folder(), "member"), free_address());
    lab.write("ca.crt", authority.pem())?;
    let mut flags = format!(
        "--listen-client-urls=http://{},https://{secure} --cert-file=member.crt --key-file=member.key \
         --trusted-ca-file=ca.crt --client-cert-auth",
        lab.address
    );
    if revoked > 0 {
        lab.write(
            "crl",
            authority.revoke(&Vec::from_iter((1..=revoked).map(|n| certified.serial + n))),
        )?;
        flags += " --client-crl-file=crl";
    }
    lab.open(&flags).await?;
    let trusted_ca_file = Some(lab.folder().join("ca.crt"));
    let options = TlsOptions {
        cert_file: Some(cert),
        key_file: Some(key),
        trusted_ca_file,
        ..<_>::default()
    };
    let address = Address::parse(&format!("https://{secure}"))?;
    let mut connections = Vec::new();
    let mut open = async |_| {
        // A shared dialer could resume its session.
        let mut stream = Dialer::new(&options)?.connect(&address, Duration::from_secs(10)).await?;
        stream.write_all(b"GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n").await?;
        ensure!(stream.read(&mut [0; 1000]).await? > 0, "the member has closed the connection");
        connections.push(stream);
        Ok(())
    };
    for number in 0..open_connections {
        open(number).await?;
    }
    lab.constant("handshake").repeat(100).run(open).await;
    Ok(())
}
