//! The flags for TLS and users. Their doc comments are the text of `--help`.

use anyhow::{Context as _, Result, anyhow};
use client::{Config, Tls};
use net::{Address, Dialer};
use std::path::PathBuf;

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Credentials {
    /// File with the client's certificate
    #[arg(long, global = true)]
    cert: Option<PathBuf>,
    /// File with the key of --cert; `restart` reads the key with this name, by default foo
    #[arg(id = "key_file", long = "key", global = true)]
    pub(crate) key: Option<String>,
    /// File with the authorities that sign the servers' certificates
    #[arg(long, global = true)]
    cacert: Option<PathBuf>,
    /// Accept any certificate of a server
    #[arg(long, global = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    insecure_skip_tls_verify: Option<bool>,
    /// name:password, or only the name to be asked for the password
    #[arg(long, global = true)]
    user: Option<String>,
}

impl Credentials {
    /// Checks the flags, and asks for a missing password.
    pub(crate) fn complete(&mut self) -> Result<()> {
        anyhow::ensure!(self.cert.is_none() || self.key.is_some(), "--cert needs --key");
        if let Some(user) =
            self.user.as_mut().filter(|user| !user.is_empty() && !user.contains(':'))
        {
            let password = cli::Io::of_process().prompt_password("Password: ");
            let password = password
                .map_err(|_| anyhow!("cannot read the password: use --user name:password"))?;
            *user = format!("{user}:{password}");
        }
        Ok(())
    }

    pub(crate) fn name_and_password(&self) -> Option<(&str, &str)> {
        self.user.as_ref()?.split_once(':')
    }

    /// An endpoint without a scheme uses TLS if any flag for TLS is set.
    pub(crate) fn address(&self, endpoint: &str) -> Result<Address> {
        Address::parse_endpoint(endpoint, self.tls().is_some()).context("--endpoints")
    }

    pub(crate) fn dialer(&self) -> Result<Dialer> {
        Ok(Dialer::for_http2(&client::internal::tls_options(&self.client_config(&[])))?)
    }

    pub(crate) fn client_config(&self, endpoints: &[String]) -> Config {
        let mut config = Config::new(endpoints);
        if let Some(tls) = self.tls() {
            config = config.tls(tls);
        }
        if let Some((name, password)) = self.name_and_password() {
            config = config.user(name, password);
        }
        config
    }

    fn tls(&self) -> Option<Tls> {
        let mut tls = self.cacert.as_ref().map(|file| Tls::default().ca_file(file));
        if let (Some(cert), Some(key)) = (&self.cert, &self.key) {
            tls = Some(tls.unwrap_or_default().certificate(cert, key));
        }
        if self.insecure_skip_tls_verify == Some(true) {
            tls = Some(tls.unwrap_or_default().insecure_skip_verify());
        }
        tls
    }
}
