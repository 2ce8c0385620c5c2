//! Creates the client for a [`Call`], one invocation of a command, from its flags and environment variables. Most
//! commands call [`Call::connect`]. Those that use a second cluster too, such as `make-mirror`, call
//! [`Call::cluster_config`] for it.

use crate::command::{Call, is_etcd_program, without_carriage_return};
use crate::exit::Exit;
use crate::flag::{Flag, Value};
use client::{Client, Config, EtcdError, Tls};
use go::path_error_text;
use std::os::unix::fs::FileTypeExt as _;
use std::time::Duration;
use tokio::runtime::Handle;

/// The shortest keep-alive interval, as in grpc-go's client. A server closes a connection that sends pings more often
/// than its `--grpc-keepalive-min-time` allows (5 s by default).
const KEEP_ALIVE_MIN: Duration = Duration::from_secs(10);

/// Default maximum size of a request in etcd's Go client, in bytes.
const REQUEST_MAX: usize = 2 << 20;

/// Valid environment variables that do not belong to a flag.
const OTHER_VARIABLES: [&str; 3] = ["ETCDCTL_API", "ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"];

/// The cause of a timeout if the member has replied that it is cut off.
const NO_QUORUM_FOR_LOGIN: &str = "the member has no quorum, so it cannot check a password. Start the other members, or use a \
    client certificate instead of --user. To keep its data without one, stop the member, and copy its data directory";

const NO_RESPONSE_TO_LOGIN: &str = "the login got no response within --dial-timeout. Check the network, and that the member has \
    a quorum, without which it cannot check a password";

/// Flags whose values are never printed.
const SECRETS: [&str; 3] = ["auth-jwt-token", "password", "user"];

impl Call {
    /// Returns the flags that an environment variable can set: those that the command inherits from its parent
    /// commands, such as `--endpoints`. `self.path` is the chain of commands from the program to this command.
    fn shared_flags(&self) -> Vec<&'static Flag> {
        let parents = self.path.iter().take(self.path.len() - 1);
        let mut shared: Vec<_> =
            parents.flat_map(|parent| parent.flags).filter(|flag| flag.is_shared).collect();
        shared.sort_by_key(|flag| flag.name);
        shared
    }

    /// Returns the flags whose variables are ignored, because the command line sets the same flag or one that replaces
    /// it.
    fn overridden(&self, shared: &[&'static Flag]) -> Vec<&'static str> {
        let names = shared.iter().map(|flag| flag.name);
        let mut overridden: Vec<&str> = names.filter(|name| self.is_set(name)).collect();
        if self.is_set("endpoints") {
            overridden.push("discovery-srv");
        }
        if self.is_set("user") {
            overridden.push("auth-jwt-token");
        }
        if self.is_set("auth-jwt-token") || self.text("user").contains(':') {
            overridden.extend(["user", "password"]);
        }
        overridden
    }

    /// Sets flags from their environment variables, for example `--endpoints` from `ETCDCTL_ENDPOINTS`. Call it only
    /// once: a second call would treat the flags that the first one has set as part of the command line.
    fn read_variables(&mut self) -> Result<(), Exit> {
        if let Some(variable) = self.non_utf8_variables.first() {
            return Err(Exit::bad_args(format!("the variable {variable} is not valid UTF-8")));
        }
        if self.variable("ETCDCTL_API") == "2" {
            self.io.print_error("Note: ETCDCTL_API=2 has no effect: this command uses the v3 API");
        }
        let shared = self.shared_flags();
        // Compat: under the name `etcdctl`, no variable is overridden. As in etcdctl, it is then an error to set both a
        // flag and its own variable, and other variables apply even if they replace a flag on the command line.
        let overridden =
            if is_etcd_program(self.program) { Vec::new() } else { self.overridden(&shared) };
        for (variable, value) in std::mem::take(&mut self.env) {
            if variable.starts_with("ETCDCTL_") && !OTHER_VARIABLES.contains(&&*variable) {
                let text = without_carriage_return(&value);
                match shared.iter().find(|flag| variable_name(flag) == variable) {
                    Some(flag) if overridden.contains(&flag.name) => {}
                    Some(flag) if self.flags.is_set(flag.name) => {
                        let text = "conflicting environment variable is shadowed by corresponding \
                                    command-line flag (either unset environment variable or disable flag)";
                        return Err(Exit::error(format!("{text}: {variable}")));
                    }
                    Some(_) if text.is_empty() => {}
                    Some(flag) => {
                        // Compat: an invalid value is ignored, as in etcdctl, but with a message.
                        if let Err(why) = self.flags.set(flag.name, text) {
                            self.io.print_error(&format!(
                                "Note: the variable {variable} is ignored: {why}"
                            ));
                        }
                    }
                    None => {
                        self.io
                            .print_error(&format!("Note: the variable {variable} has no effect"));
                    }
                }
            }
            self.env.push((variable, value));
        }
        Ok(())
    }

    /// Prints the shared flags to stderr in the form of variables, with secrets hidden, for `--debug`.
    fn print_settings(&mut self) {
        for flag in self.shared_flags() {
            let value = match self.flags.value(flag.name) {
                Value::Text(text) if SECRETS.contains(&flag.name) && !text.is_empty() => {
                    "***".into()
                }
                value => value.to_string(),
            };
            self.io.print_error(&format!("{}={value}", variable_name(flag)));
        }
    }

    /// Returns the client configuration from all flags and variables. This also sets the output format, and can prompt
    /// for a password.
    pub fn prepare_config(&mut self) -> Result<Config, Exit> {
        self.read_variables()?;
        if self.switch("debug") {
            self.print_settings();
        }
        let endpoints = self.endpoints()?;
        let names = ["cert", "key", "cacert"];
        if let Some(empty) =
            names.iter().find(|name| self.is_set(name) && self.text(name).is_empty())
        {
            return Err(Exit::bad_args(format!("empty string is passed to --{empty} option")));
        }
        let user = self.credentials("user", "password", "Password: ")?;
        self.read_format()?;
        let tls = self.tls()?;
        self.cluster_config(endpoints, tls, user, self.text("auth-jwt-token"))
    }

    /// Returns the TLS settings from the shared flags, or `None` if no flag requires TLS.
    pub fn tls(&self) -> Result<Option<Tls>, Exit> {
        let files = ["cert", "key", "cacert"].map(|flag| self.text(flag));
        let tls = tls(files, self.switch("insecure-transport"))?;
        if self.switch("insecure-skip-tls-verify") {
            return Ok(Some(tls.unwrap_or_default().insecure_skip_verify()));
        }
        Ok(tls)
    }

    /// Returns the client configuration for the given cluster, with the timeouts and limits from the flags.
    pub fn cluster_config(
        &self,
        endpoints: Vec<String>,
        tls: Option<Tls>,
        user: Option<(String, String)>,
        token: &str,
    ) -> Result<Config, Exit> {
        if endpoints.is_empty() {
            return Err(Exit::bad_connection("etcdclient: no available endpoints"));
        }
        // Zero and negative values select the default.
        let bytes_or = |flag, default| match usize::try_from(self.number(flag)) {
            Ok(0) | Err(_) => default,
            Ok(bytes) => bytes,
        };
        let mut config = Config::new(endpoints)
            .connect_timeout(self.dial_timeout())
            .timeout(self.duration("command-timeout"))
            .keep_alive(
                self.duration("keepalive-time").max(KEEP_ALIVE_MIN),
                self.duration("keepalive-timeout"),
            )
            .limits(
                bytes_or("max-request-bytes", REQUEST_MAX),
                bytes_or("max-recv-bytes", usize::MAX),
            );
        if let Some(tls) = tls {
            config = config.tls(tls);
        }
        // With a token, the client does not log in.
        if !token.is_empty() {
            config = config.token(token);
        } else if let Some((name, password)) = user {
            config = config.user(name, password);
        }
        Ok(self.with_proxy(config))
    }

    /// Applies the variables `HTTPS_PROXY` and `NO_PROXY`.
    pub fn with_proxy(&self, config: Config) -> Config {
        let either = |names: [&str; 2]| {
            names.into_iter().map(|name| self.variable(name)).find(|value| !value.is_empty())
        };
        match either(["HTTPS_PROXY", "https_proxy"]) {
            Some(url) => {
                config.http_proxy(url, either(["NO_PROXY", "no_proxy"]).unwrap_or_default())
            }
            None => config,
        }
    }

    /// Returns the time limit for connecting and logging in. As in etcdctl, `--dial-timeout=0` means no limit.
    pub fn dial_timeout(&self) -> Duration {
        let timeout = self.duration("dial-timeout");
        if timeout.is_zero() { Duration::MAX } else { timeout }
    }

    /// Returns the endpoints from the flags, or from DNS.
    pub fn endpoints(&self) -> Result<Vec<String>, Exit> {
        let (domain, suffix) = (self.text("discovery-srv"), self.text("discovery-srv-name"));
        if !domain.is_empty() {
            let found = crate::discover(domain, suffix, self.switch("insecure-discovery"));
            let found = tokio::task::block_in_place(|| Handle::current().block_on(found));
            // 128 is the exit code for invalid arguments.
            return found.map_err(|exit| exit.with_code(128));
        }
        // Scripts that join names with commas can produce empty endpoints.
        let endpoints = self.list("endpoints").iter().map(|endpoint| endpoint.trim().to_owned());
        Ok(endpoints.filter(|endpoint| !endpoint.is_empty()).collect())
    }

    /// Returns the user and the password, and prompts for a missing password. The user flag can be `name:password` if
    /// the password flag is empty. Compat: as in etcdctl, returns `None` if the name or the password is empty.
    pub fn credentials(
        &mut self,
        user_flag: &str,
        password_flag: &str,
        prompt: &str,
    ) -> Result<Option<(String, String)>, Exit> {
        let (user, flag_password) =
            (self.text(user_flag).to_owned(), self.text(password_flag).to_owned());
        let (name, password) = match (user.split_once(':'), flag_password) {
            _ if user.is_empty() => return Ok(None),
            (Some((name, inline_password)), flag_password) if flag_password.is_empty() => {
                (name.to_owned(), inline_password.to_owned())
            }
            (None, flag_password) if flag_password.is_empty() && !self.can_prompt => {
                return Err(Exit::bad_args("the password is missing"));
            }
            (None, flag_password) if flag_password.is_empty() => {
                let typed = self.io.prompt_password(prompt)?;
                // Store the password, so that a second call with the same flags does not prompt again. `auth init`
                // makes such a call, and so does `diff --with`, which logs in to both clusters as the same user.
                self.flags.set(password_flag, &typed).map_err(Exit::error)?;
                (user, typed)
            }
            (_, flag_password) => (user, flag_password),
        };
        Ok((!name.is_empty() && !password.is_empty()).then_some((name, password)))
    }

    /// Connects with the configuration from the flags.
    pub async fn connect(&mut self) -> Result<Client, Exit> {
        let config = self.prepare_config()?;
        self.connect_prepared(config).await
    }

    /// Connects with the result of `prepare_config`.
    ///
    /// A secret of Kubernetes often ends with a line break, which `--root-password-file` ignores but `auth init` keeps.
    /// So `quoratectl` tries such a password in both forms.
    pub async fn connect_prepared(&self, config: Config) -> Result<Client, Exit> {
        let password = self.text("password");
        let line = password.trim_end_matches(['\r', '\n']);
        let has_second_form = line != password && !is_etcd_program(self.program);
        match self.connect_with(config.clone()).await {
            Err(exit) if has_second_form && exit.text.contains(EtcdError::AuthFailed.text()) => {
                self.connect_with(config.user(self.text("user"), line)).await
            }
            connected => connected,
        }
    }

    /// Connects, and logs in if there is a user.
    pub async fn connect_with(&self, config: Config) -> Result<Client, Exit> {
        let client = config.connect().map_err(Exit::from)?;
        let login = client::internal::log_in_within(&client, self.dial_timeout()).await;
        login.map(|()| client).map_err(login_exit)
    }
}

/// Converts the error of a login. A timeout always gets a cause, because it would look like a fault of the network.
fn login_exit(error: client::Error) -> Exit {
    let is_timeout = matches!(error, client::Error::TimedOut { .. });
    // 2 is the exit code for a failed connection.
    let mut exit = Exit::from(error).with_code(2);
    match &exit.cause {
        Some(cause) if cause.contains(api::NOT_EXECUTED) => {
            exit.cause = Some(NO_QUORUM_FOR_LOGIN.to_owned());
        }
        None if is_timeout => exit.cause = Some(NO_RESPONSE_TO_LOGIN.to_owned()),
        _ => {}
    }
    exit
}

/// Returns the name of the variable that sets a flag.
fn variable_name(flag: &Flag) -> String {
    format!("ETCDCTL_{}", flag.name.to_uppercase().replace('-', "_"))
}

/// Returns the TLS settings, or `None` if no flag requires TLS.
pub fn tls([cert, key, cacert]: [&str; 3], allows_plaintext: bool) -> Result<Option<Tls>, Exit> {
    if [cert, key, cacert].iter().all(|file| file.is_empty()) && allows_plaintext {
        return Ok(None);
    }
    if cert.is_empty() != key.is_empty() {
        let text = format!("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]");
        return Err(Exit::bad_args(text));
    }
    // The client reads the files later. They are opened here only to report an unreadable file as
    // an invalid argument. A named pipe is not opened, because its content is lost when it is closed.
    let is_pipe = |file| std::fs::metadata(file).is_ok_and(|found| found.file_type().is_fifo());
    for file in [cert, key, cacert].into_iter().filter(|file| !file.is_empty() && !is_pipe(*file)) {
        std::fs::File::open(file)
            .map_err(|error| Exit::bad_args(path_error_text("open", file.as_ref(), &error)))?;
    }
    let mut tls = Tls::default();
    if !cert.is_empty() {
        tls = tls.certificate(cert, key);
    }
    if !cacert.is_empty() {
        tls = tls.ca_file(cacert);
    }
    Ok(Some(tls))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_pipe_is_left_for_the_client_to_open() {
        let folder = tempfile::tempdir().unwrap();
        let pipe = folder.path().join("ca").display().to_string();
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        // The pipe has no writer, so an attempt to open it would block.
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        std::thread::spawn(move || sender.send(tls(["", "", &pipe], false).is_ok()));
        assert_eq!(receiver.recv_timeout(Duration::from_secs(10)), Ok(true));
    }
}
