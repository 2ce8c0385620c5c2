//! The description of a step. `steps.rs` lists the steps.

/// A group of shell commands, which run in the root of the checkout, or of the clone of a release's commit.
///
/// They can use these variables:
/// - `$STATE` is a folder that is kept as long as the inputs are the same.
/// - `$BIN` has the programs of the builds.
/// - `$FILES` has the files of the release, and `$ARCH` is the name of this machine's processor in them.
/// - `$PREVIOUS` has the program, the Debian package and the image of the previous release.
#[derive(Default)]
pub struct Step {
    pub name: String,
    pub shows: &'static str,
    /// A step without a batch runs only if it is named.
    pub batch: Option<Batch>,
    /// Without these, the step is skipped.
    pub requirements: Vec<Requirement>,
    /// Commands that run first, once for all steps that name them.
    pub builds: Vec<&'static str>,
    pub server: Server,
    /// Each has its own pass.
    pub commands: Vec<String>,
    /// Commands whose tests another step runs too. They run only if this step is named.
    pub repetitions: Vec<String>,
    /// Whether the tests grow beyond their full size.
    pub is_long: bool,
    pub reads_manual: bool,
    /// Whether the commands use `$FILES`.
    pub reads_files: bool,
}

/// Steps that run together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Batch {
    Searches,
    Builds,
    /// The steps of `verify` without arguments.
    Core,
    Endurance,
    Deployments,
    Hosts,
}

impl Batch {
    /// All batches, in the order in which they run for a release.
    pub const ALL: [Self; 6] =
        [Self::Searches, Self::Builds, Self::Core, Self::Endurance, Self::Deployments, Self::Hosts];

    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// The program that the tests of a step start.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Server {
    #[default]
    Debug,
    /// The program in the archive of the release.
    Packaged,
    /// A program in `$BIN`.
    Built(&'static str),
}

/// A condition that the step cannot establish.
#[derive(PartialEq, Eq)]
pub struct Requirement {
    /// A shell command that succeeds if the condition holds.
    pub test: &'static str,
    pub description: &'static str,
}

impl Step {
    pub fn new(name: &str, shows: &'static str) -> Self {
        Self { name: name.to_owned(), shows, ..Self::default() }
    }

    pub fn long(name: &str, shows: &'static str) -> Self {
        Self { is_long: true, ..Self::new(name, shows) }
    }

    /// Returns a long test of the packaged program.
    pub fn with_server(name: &str, shows: &'static str) -> Self {
        Self::long(name, shows).packaged()
    }

    /// Returns a long test of a release build with fail points. The build does not stay in `target/release`, from where
    /// users install the server.
    pub fn with_fail_points(name: &str, shows: &'static str) -> Self {
        Self { server: Server::Built("failpoints/quorate"), ..Self::long(name, shows) }.build(
            "cargo build --release -p quorate -p quorate-tester --features quorate/failpoints; \
             install -D target/release/quorate \"$BIN/failpoints/quorate\"; rm target/release/quorate",
        )
    }

    pub fn packaged(self) -> Self {
        Self { server: Server::Packaged, ..self }
    }

    pub fn reading_files(self) -> Self {
        Self { reads_files: true, ..self.packaged() }
    }

    pub fn reading_manual(self) -> Self {
        Self { reads_manual: true, ..self }
    }

    pub fn require(mut self, requirement: Requirement) -> Self {
        self.requirements.push(requirement);
        self
    }

    pub fn build(mut self, command: &'static str) -> Self {
        self.builds.push(command);
        self
    }

    pub fn run(mut self, command: impl Into<String>) -> Self {
        self.commands.push(command.into());
        self
    }

    pub fn repeat(mut self, command: impl Into<String>) -> Self {
        self.repetitions.push(command.into());
        self
    }

    pub fn needs_release(&self) -> bool {
        self.server == Server::Packaged
    }

    /// Returns the step with its repetitions.
    pub fn complete(mut self) -> Self {
        self.commands.append(&mut self.repetitions);
        self
    }

    /// Returns the step with a release build of the checkout, if it needs only the program of a release.
    pub fn with_build_of_checkout(self) -> Self {
        if !self.needs_release() || self.reads_files {
            return self;
        }
        Self { server: Server::Built("quorate"), ..self }
            .build(r#"cargo build --release -p quorate; install target/release/quorate "$BIN""#)
    }
}
