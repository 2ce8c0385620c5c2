//! The settings of a member that is embedded in another program. Each setting is a flag of the standalone server, and
//! has the same name.

use crate::error::Error;
use crate::member::Member;
use serve::config::{Action, Flag, FlagError, ServerSettings, check, parse, redact_args};
use serve::member::Opened;
use std::fmt;
use std::path::{Path, PathBuf};

/// The configuration of a member. By default, it opens no port, and is the only member of its cluster.
///
/// ```no_run
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// // The first of three members. The others have the same `cluster`, and their own names and URLs.
/// let member = quorate::Config::new("data/a")
///     .name("a")
///     .client_url("http://10.0.0.1:2379")
///     .peer_url("http://10.0.0.1:2380")
///     .cluster([("a", "http://10.0.0.1:2380"), ("b", "http://10.0.0.2:2380"), ("c", "http://10.0.0.3:2380")])
///     .start()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "start it"]
pub struct Config {
    flags: Vec<String>,
    /// The data directory, exactly as the caller passed it. It replaces the value parsed from the flags, because a path
    /// need not be valid UTF-8.
    data_dir: PathBuf,
}

impl fmt::Debug for Config {
    /// Hides secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flags = redact_args(self.flags.iter().map(Into::into));
        f.debug_struct("Config").field("flags", &flags).finish_non_exhaustive()
    }
}

impl Config {
    /// Creates the configuration of a member with its files in this folder. If the folder has data, the member
    /// continues with it.
    pub fn new(folder: impl AsRef<Path>) -> Config {
        Config { flags: Vec::new(), data_dir: folder.as_ref().to_owned() }
    }

    /// Sets the name of the member in its cluster.
    pub fn name(self, name: impl AsRef<str>) -> Config {
        self.set("name", name)
    }

    /// Accepts clients at this URL, and advertises it to them. To advertise a different URL, [`set`](Config::set)
    /// `listen-client-urls` and `advertise-client-urls` instead.
    pub fn client_url(self, url: impl AsRef<str>) -> Config {
        self.set("listen-client-urls", &url).set("advertise-client-urls", url)
    }

    /// Accepts other members at this URL, and advertises it to them. To advertise a different URL,
    /// [`set`](Config::set) `listen-peer-urls` and `initial-advertise-peer-urls` instead.
    pub fn peer_url(self, url: impl AsRef<str>) -> Config {
        self.set("listen-peer-urls", &url).set("initial-advertise-peer-urls", url)
    }

    /// Sets the names and peer URLs of all members of a new cluster, including this one.
    pub fn cluster<'a>(self, members: impl IntoIterator<Item = (&'a str, &'a str)>) -> Config {
        let members = members.into_iter().map(|(name, url)| format!("{name}={url}"));
        self.set("initial-cluster", members.collect::<Vec<_>>().join(","))
    }

    /// Joins an existing cluster, to which this member was added, for example with `etcdctl member add`. Then
    /// [`cluster`](Config::cluster) must list all members of that cluster.
    pub fn join(self) -> Config {
        self.set("initial-cluster-state", "existing")
    }

    /// Sets any setting of the server by the name of its flag, without the leading `--`. `quorate --help` lists the
    /// flags. [`start`](Config::start) reports an unknown flag or an invalid value. If `config-file` is set, the file
    /// replaces all other settings, including the data directory.
    pub fn set(mut self, flag: impl AsRef<str>, value: impl AsRef<str>) -> Config {
        let flag = flag.as_ref();
        if flag == "data-dir" {
            self.data_dir = value.as_ref().into();
        }
        self.flags.push(format!("--{flag}={}", value.as_ref()));
        self
    }

    fn check(self) -> Result<ServerSettings, Error> {
        // The flag subjects the directory to the server's checks.
        let data_dir = format!("--data-dir={}", self.data_dir.display());
        // `[]`: an embedded member ignores environment variables.
        let action = parse([data_dir].into_iter().chain(self.flags), []).map_err(Error::setting)?;
        let Action::Run(raw) = action else {
            // The caller has set `help` or `version`, which are flags but not settings. Both are reported as `help`.
            return Err(Error::setting(FlagError::Unknown("help".to_owned())));
        };
        let mut checked = check(&raw).map_err(Error::setting)?;
        // With a configuration file, the server ignores all other flags, so the file sets the
        // directory.
        if raw.file().is_none() {
            checked.config.data_dir = self.data_dir;
        }
        // The defaults of these flags are URLs on which a server listens. A member in a program
        // opens no port by default.
        if !raw.has(Flag::ListenClientUrls) {
            checked.client_urls.clear();
            checked.config.advertise_client_urls.clear();
        }
        if !raw.has(Flag::ListenPeerUrls) {
            checked.peer_urls.clear();
        }
        Ok(checked)
    }

    /// Starts the member. It serves requests once a quorum of its cluster runs. Calls of its
    /// [`client`](Member::client) wait until then.
    ///
    /// # Errors
    /// [`Error`] if a setting is invalid, or the start fails, for example because a port is in use.
    pub async fn start(self) -> Result<Member, Error> {
        // `Opened` is a member whose ports are open, but which has not started yet.
        let opened = Opened::open(self.check()?).await.map_err(Error::start)?;
        let mut member = opened.start().await.map_err(Error::start)?;
        member.serve();
        Ok(Member(member))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_setting() {
        let assert_error = |config: Config, want: &str| {
            assert_eq!(config.check().expect_err(want).to_string(), want);
        };
        assert_error(
            Config::new("d").set("colour", "red"),
            "flag provided but not defined: -colour",
        );
        assert_error(Config::new("d").set("help", ""), "flag provided but not defined: -help");
        assert_error(
            Config::new("d").set("max-wals", "x"),
            "invalid value \"x\" for flag -max-wals: parse error",
        );
        let checked =
            Config::new("d").check().expect("a data directory is the only required setting");
        assert!(checked.client_urls.is_empty() && checked.peer_urls.is_empty());
        let both = Config::new("d").client_url("http://127.0.0.1:1").peer_url("http://127.0.0.1:2");
        let both =
            both.cluster([("default", "http://127.0.0.1:2")]).check().expect("the URLs are valid");
        assert_eq!((both.client_urls.len(), both.peer_urls.len()), (1, 1));
    }

    #[test]
    fn later_settings_override_earlier_ones_and_debug_output_omits_passwords() {
        let config =
            Config::new("a").set("data-dir", "b").join().set("discovery-password", "secret");
        assert!(!format!("{config:?}").contains("secret"), "{config:?}");
        let config = config.check().expect("the settings are valid").config;
        assert_eq!((config.data_dir, config.bootstrap.new_cluster), (PathBuf::from("b"), false));
    }

    #[test]
    fn only_listen_urls_set_in_the_configuration_file_are_used() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path().join("quorate.yml");
        let urls = |text: &str| {
            std::fs::write(&path, text).expect("the configuration file is writable");
            let config = Config::new("d").set("config-file", path.to_string_lossy());
            let settings = config.check().expect("the file is valid");
            (settings.client_urls.len(), settings.peer_urls.len())
        };
        assert_eq!(urls("name: a\n"), (0, 0));
        let client_urls =
            "listen-client-urls: http://127.0.0.1:1\nadvertise-client-urls: http://127.0.0.1:1\n";
        assert_eq!(urls(client_urls), (1, 0));
        assert_eq!(urls("listen-peer-urls: http://127.0.0.1:2\n"), (0, 1));
    }
}
