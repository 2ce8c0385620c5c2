//! The steps that check a release, and the programs that they build.

use crate::fuzz;
use anyhow::Result;

/// A group of shell commands, which run in the root of the checkout.
///
/// `$STATE` is a folder that is kept as long as the inputs are the same. `$BIN` has the programs of the builds.
#[derive(Default)]
pub struct Step {
    pub name: String,
    pub shows: &'static str,
    /// Without these, the step is skipped.
    pub requirements: Vec<Requirement>,
    /// Commands that run first, once for all steps that name them. `$INPUTS` is the hash of all inputs but the manual.
    pub builds: Vec<&'static str>,
    /// The program in `$BIN` that the tests start, instead of the debug build.
    pub server: Option<&'static str>,
    /// Each has its own pass.
    pub commands: Vec<String>,
    /// Whether the tests grow beyond their full size.
    pub is_long: bool,
    pub reads_manual: bool,
}

/// A condition that our scripts cannot establish.
pub struct Requirement {
    /// A shell command that succeeds if the condition holds.
    pub test: &'static str,
    pub description: &'static str,
}

const COMMITTED: Requirement = Requirement {
    test: r#"[ -z "$(git status --porcelain)" ]"#,
    description: "all changes committed",
};
const ROOT: Requirement = Requirement { test: r#"[ "$(id -u)" = 0 ]"#, description: "root rights" };
const RAM_DISK: Requirement = Requirement {
    test: r#"[ "$(df --output=avail --block-size=1GB /dev/shm | tail -n 1)" -ge 10 ]"#,
    description: "10 GB of free space in /dev/shm",
};
const REAL_NODE: Requirement = Requirement {
    test: r#"[ -n "$QUORATE_REAL_NODE" ]"#,
    description: "QUORATE_REAL_NODE (tests/README.md)",
};
const ROBUSTNESS_SUITE: Requirement = Requirement {
    test: r#"[ -n "$QUORATE_ROBUSTNESS_SUITE" ]"#,
    description: "QUORATE_ROBUSTNESS_SUITE (tests/tester/README.md)",
};
const ARM64_TOOLS: Requirement = Requirement {
    test: r#"command -v aarch64-linux-gnu-gcc; command -v qemu-aarch64-static
        [ -d "$("${RUSTC:-rustc}" --print target-libdir --target aarch64-unknown-linux-gnu)" ]"#,
    description: "the compilers and the emulator for arm64 (docs/installing.md)",
};

const MACOS_TOOLS: Requirement = Requirement {
    test: r#"PATH="${MACOS_TOOLS:+$MACOS_TOOLS:}$PATH"; command -v zig
        [ -d "$(rustc --print target-libdir --target aarch64-apple-darwin)" ]"#,
    description: "Zig, and Rust's target for macOS (scripts/check-macos)",
};

const PEERS: &str = "cargo xtask peers";
/// Cargo cannot reuse this build, because each training gives another profile. So the files are kept while they have the
/// checksums of a build from the same inputs and commit.
pub const RELEASE: &str = r#"out=target/package/release; sums="$BIN/release-$INPUTS-$(git rev-parse HEAD).sha256"; \
    (cd $out && sha256sum --check "$sums") || { cargo xtask release; cp $out/SHA256SUMS "$sums"; }"#;
const UNPACK: &str =
    r#"tar -xzf target/package/release/quorate-v*.tar.gz -C "$STATE" --strip-components=1"#;
const BENCHMARK: &str = r#"cargo build --release -p quorate -p quorate-benchmark; install target/release/quorate-benchmark "$BIN""#;
const GO_CLIENTS: &str = r#"CGO_ENABLED=0 go build -C tests/interop/go -mod=readonly -trimpath -buildvcs=false -o "$BIN/" ./day ./slowdisk"#;

/// The start of a command that tests etcd instead of Quorate.
const WITH_ETCD: &str = r#"QUORATE_SUBJECT="$PWD/target/peers/etcd-3.7.5/etcd""#;

impl Step {
    pub fn new(name: &str, shows: &'static str) -> Self {
        Self { name: name.to_owned(), shows, ..Self::default() }
    }

    fn long(name: &str, shows: &'static str) -> Self {
        Self { is_long: true, ..Self::new(name, shows) }
    }

    /// Returns a long test of the release build.
    fn with_server(name: &str, shows: &'static str) -> Self {
        Self { server: Some("quorate"), ..Self::long(name, shows) }
            .build(r#"cargo build --release -p quorate; install target/release/quorate "$BIN""#)
    }

    /// Like [`Self::with_server`]. The build does not stay in `target/release`, from where users install the server.
    fn with_fail_points(name: &str, shows: &'static str) -> Self {
        Self { server: Some("failpoints/quorate"), ..Self::long(name, shows) }.build(
            "cargo build --release -p quorate -p quorate-tester --features quorate/failpoints; \
             install -D target/release/quorate \"$BIN/failpoints/quorate\"; rm target/release/quorate",
        )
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

    /// Adds one of the test programs that `./test --all` leaves out. Their tests need the whole machine.
    fn run_alone(self, package: &str, program_and_filters: &str) -> Self {
        self.run(format!("./test -p quorate-{package} --test {program_and_filters} -- --test-threads=1 --nocapture"))
    }
}

/// Returns the steps of `verify`. Those that find most faults in the least time come first.
pub fn of_release(scale: f64) -> Result<Vec<Step>> {
    let mut fuzz = Step::long("fuzz", "no mutated input breaks a parser");
    for target in fuzz::targets()? {
        fuzz = fuzz.run(format!("cargo xtask fuzz {target} {}", part(600, scale)));
    }
    // It is last, because it can write new seeds, and packages need a committed tree.
    let planted = Step::new("planted-bugs", "the tests find every bug in tests/planted")
        .run("QUORATE_SCALE=1 cargo xtask mutants --known");
    let groups = [
        full_sizes(),
        simulators(),
        beside_etcd(),
        faults(scale),
        integrations(scale),
        packages(scale),
        vec![fuzz, planted],
    ];
    Ok(groups.into_iter().flatten().collect())
}

/// Returns the step that only `long` has. For a release, CI and the other steps show the same.
pub fn clean_clone() -> Step {
    let step = Step::new(
        "clean-clone",
        "the README's commands work in a clean clone; not part of `verify`",
    )
    .require(COMMITTED)
    .run(r#"rm -rf "$STATE/clone"; git clone --quiet . "$STATE/clone""#)
    .run(r#"cd "$STATE/clone"; ./start --version; scripts/smoke"#)
    .run(r#"cd "$STATE/clone"; ./test; ./test --all"#)
    .run(r#"rm -rf "$STATE/clone""#);
    Step { reads_manual: true, ..step }
}

/// Returns the part of a long amount that belongs to `scale`, as a whole number above 0.
fn part(long: u32, scale: f64) -> f64 {
    (f64::from(long) * scale / super::LONG_SCALE).ceil()
}

/// Returns the tests of `./test --all`, and the checks without a size.
fn full_sizes() -> Vec<Step> {
    let manual = Step::new("manual", "the commands, programs and links in the manual work")
        .run("./test -p xtask -p quorate-tour -p embedding")
        .run("./test -p quorate -p quorate-commands release:: testing_programs::")
        .run_alone("process", "never_worse the_manual")
        .run_alone("kubernetes", "long helm::the_commands_of_the_manual");
    vec![
        Step::new("static", "the formatters, linters and type checkers find nothing")
            .build("scripts/prepare test")
            .run("cargo xtask check --no-test"),
        Step::new("crates", "the tests without servers pass at their full sizes").run("./test --no-clusters --exclude xtask"),
        Step::new("clusters", "the tests with servers pass at their full sizes")
            .run("./test -p quorate-process")
            .run("./test --clusters --exclude quorate-process --exclude quorate-tour --exclude embedding"),
        Step { reads_manual: true, ..manual },
        Step::new("budget", "frequent operations take the recorded numbers of instructions").run("cargo xtask budget"),
    ]
}

fn simulators() -> Vec<Step> {
    let worlds = [
        ("raft", "seeds", "raft and the log keep every invariant"),
        (
            "servers",
            "servers histories",
            "histories are linearizable, and no watch misses an event",
        ),
        (
            "surroundings",
            "surroundings",
            "writes and leases meet their deadlines on slow links and disks",
        ),
        ("storage", "storage", "quotas, hanging stores and older members cause no wrong response"),
        (
            "outages",
            "outages",
            "clusters serve despite slow snapshots, stopped members and a hanging store",
        ),
        ("mishaps", "mishaps", "lost disks, clones and restores merge no histories"),
        ("damage", "damage", "members with damaged and full disks heal without a command"),
        ("mixed", "mixed", "mishaps and damage together lose only the writes that they must"),
    ];
    Vec::from(worlds.map(|(name, test, shows)| {
        Step::long(&format!("simulated-{name}"), shows)
            .build("cargo test --profile simulation -p quorate-sim --test '*' --no-run")
            .run(format!(
                "cargo test --profile simulation -p quorate-sim --test {test} -- --nocapture"
            ))
    }))
}

fn beside_etcd() -> Vec<Step> {
    let mut large = Step::with_server(
        "large-cluster",
        "large stores do their daily work; the long size needs 65 GB of disk space",
    );
    for (subject, setup) in [("", "3x0.5"), (WITH_ETCD, "3x0.5"), ("", "3x5"), (WITH_ETCD, "3x5")] {
        large = large.run(format!(
            "QUORATE_LARGE_STORE={setup} {subject} ./test -p quorate-process --test large_cluster measure -- --nocapture"
        ));
    }
    vec![
        Step::with_server(
            "never-worse",
            "on generated bad days, a healthy majority serves each client in time",
        )
        .build("scripts/prepare haproxy")
        .build(GO_CLIENTS)
        .run_alone("process", "never_worse generated_days"),
        Step::with_server(
            "random-operations",
            "random operations have the same results as in etcd",
        )
        .run("QUORATE_DIFF_SEED=100000 ./test -p quorate-differential random::"),
        Step::with_server("rights", "every form of request is permitted or rejected as in etcd")
            .run("./test -p quorate-differential rights::"),
        Step::with_server(
            "learner",
            "a learner in a cluster of etcd applies random requests as the others do",
        )
        .run("QUORATE_LEARNER_SEED=50000 ./test -p quorate-interop learner::"),
        Step::with_server(
            "member-among-etcds",
            "a member in clusters of etcd survives kills and disconnections",
        )
        .run("./test -p quorate-interop load::"),
        Step::with_server(
            "mixed-cluster",
            "in mixed clusters, each member leads, is killed, and keeps equal data",
        )
        .run("./test -p quorate-interop mixed::")
        .run("./test -p quorate-interop random_requests::"),
        Step::with_server(
            "moves",
            "directories of all versions of etcd migrate and return, also if an import is killed",
        )
        .run("./test -p quorate-interop imported::members")
        .run("./test -p quorate-interop imported::a_killed_import"),
        Step::with_server("pasts", "clusters of etcd with random pasts move in and back")
            .run("QUORATE_PASTS_AT_ONCE=8 ./test -p quorate-interop pasts:: -- --nocapture")
            .run("./test -p quorate-interop moving_in::"),
        Step::with_server(
            "large-lists",
            "concurrent lists of 100 MB get their responses, and block no other client",
        )
        .run("./test -p quorate-process lists::"),
        large.run_alone("process", "large_cluster compare"),
    ]
}

fn faults(scale: f64) -> Vec<Step> {
    vec![
        Step::with_server("kill", "`kill -9` under load loses no acknowledged write")
            .run("./test -p quorate-process kill::"),
        Step::with_server(
            "faults",
            "three members survive kills and a bad network; the same with etcd",
        )
        .run("./test -p quorate-tester short::a_busy_cluster")
        .run(format!("{WITH_ETCD} ./test -p quorate-tester short::a_busy_cluster")),
        Step::with_server(
            "slow-follower",
            "a follower catches up with a large store under load; the same with etcd",
        )
        .run("./test -p quorate-process catch_up::")
        .run(format!("{WITH_ETCD} ./test -p quorate-process catch_up::")),
        Step::with_server(
            "failover",
            "failovers and an upgrade lose nothing, and a briefly paused leader stays",
        )
        .run_alone("process", "failover"),
        Step::with_server(
            "leadership",
            "a change of the leader fails no call, and a good leader stays",
        )
        .run_alone("process", "leadership"),
        Step::with_server(
            "bad-machine",
            "etcd's Go client does not notice a member that half works",
        )
        .build("scripts/prepare haproxy")
        .build(GO_CLIENTS)
        .run_alone("process", "never_worse named_days")
        .run_alone("kubernetes", "long cut_off_member::"),
        Step::with_server(
            "worst-day",
            "random procedures keep the data and settings of a prepared cluster",
        )
        .run("./test -p quorate-process production::sequences"),
        Step::with_fail_points(
            "backup",
            "after faults, a restore equals a model, or fails with the cause",
        )
        .run("./test -p quorate-process backups::faults")
        .run_alone("kubernetes", "long continuous_backup::"),
        Step::with_fail_points(
            "doctor",
            "clients work after \"well\", and writes continue after a permitted stop",
        )
        .run_alone("process", "doctor_verdicts"),
        Step::with_fail_points(
            "hours",
            "eight clusters, some mixed with etcd, lose nothing under the tester's faults",
        )
        .build(PEERS)
        .run(format!(r#"tests/tester/hours "$STATE" {}"#, part(3600, scale).max(60.0))),
        Step::with_fail_points("robustness", "etcd's robustness suite passes")
            .require(ROBUSTNESS_SUITE)
            .run(format!(r#"tests/tester/robustness "$STATE" {}"#, part(20, scale))),
    ]
}

fn integrations(scale: f64) -> Vec<Step> {
    vec![
        Step::with_server(
            "kubernetes",
            "the oldest tested Kubernetes runs; Quorate replaces etcd below the newest, and back",
        )
        .run("QUORATE_KUBERNETES=1.29.4 ./test -p quorate-kubernetes control_plane::")
        .run_alone("kubernetes", "long replacement::")
        .run_alone("kubernetes", "long full_store::"),
        Step::with_server(
            "kubernetes-benchmark",
            "2,000 pods start on 100 nodes; it prints the costs next to etcd",
        )
        .run_alone("kubernetes", "long benchmark::"),
        Step::with_server(
            "helm",
            "Helm and the real controllers install, upgrade, scale and restore the chart",
        )
        .run_alone("kubernetes", "long helm::"),
        Step::with_server(
            "patroni",
            "Patroni keeps its primary through rolling restarts of the members",
        )
        .build("scripts/prepare patroni")
        .run(r#"/usr/bin/python3 tests/interop/patroni_prepared.py "$QUORATE_BIN""#)
        .run(format!(
            r#"/usr/bin/python3 tests/interop/patroni.py --restarts "$QUORATE_BIN" {}"#,
            part(10, scale)
        )),
    ]
}

fn packages(scale: f64) -> Vec<Step> {
    // From three minutes on, the load also checks the sizes of the files and the memory.
    let load_seconds = (40.0 * scale).clamp(10.0, 600.0);
    let on_node = |script: &str, folder: &str| {
        format!(
            r#"QUORATE_IMAGE=$(ls target/package/release/*-image.tar) tests/kubernetes/{script} "${{TMPDIR:-/tmp}}/{folder}""#
        )
    };
    vec![
        Step::new("macos", "the program compiles for macOS").require(MACOS_TOOLS).run("scripts/check-macos"),
        Step::new("start", "`./start` serves a put on port 2379").run("./start --version; scripts/smoke"),
        Step::new("release", "a clone builds the same release, and its static program passes the process tests")
            .require(COMMITTED)
            .build(RELEASE)
            .run(
                "rm -rf \"$STATE/clone\"; git clone --quiet . \"$STATE/clone\"; \
                 profile=$(find \"$PWD/target/package/release\" -name '*.profdata'); \
                 (cd \"$STATE/clone\"; cargo xtask release ${profile:+--profile \"$profile\"}); \
                 diff target/package/release/SHA256SUMS \"$STATE/clone/target/package/release\"; rm -rf \"$STATE/clone\"",
            )
            .run(format!(r#"{UNPACK}; QUORATE_BIN="$STATE/bin/quorate" ./test -p quorate-process"#)),
        Step::long("largest-kubernetes", "on a RAM disk, the released program carries the load of 130,000 nodes")
            .require(RAM_DISK)
            .require(COMMITTED)
            .build(BENCHMARK)
            .build(RELEASE)
            .run(format!(
                r#"{UNPACK}; TMPDIR=/dev/shm scripts/largest-kubernetes "$STATE/bin/quorate" "$BIN/quorate-benchmark" {load_seconds:.0}"#
            )),
        Step::new("debian", "in a bare system, the package serves, upgrades, and is removed without its data")
            .require(COMMITTED)
            .require(ROOT)
            .build("scripts/prepare debootstrap")
            .build(RELEASE)
            .run("scripts/try-package target/package/release/quorate_*.deb"),
        Step::with_server("real-node", "in real pods, upgrades, scaling, a lost volume and a restore lose no write")
            .require(REAL_NODE)
            .require(COMMITTED)
            .build(RELEASE)
            .run(on_node("on-real-node", "quorate-real-node")),
        Step::new("bitnami", "the chart takes over etcd with Bitnami's layout, returns it, and loses no write")
            .require(REAL_NODE)
            .require(COMMITTED)
            .build(PEERS)
            .build(RELEASE)
            .run(on_node("from-bitnami", "quorate-bitnami")),
        // It replaces the files of the release, so it comes after the steps that use them.
        Step::new("arm64", "under emulation, the archive for arm64 serves a put and opens released data")
            .require(ARM64_TOOLS)
            .build("cargo xtask release --dirty arm64")
            .run("scripts/try-arm64 target/package/release/quorate-v*-arm64.tar.gz"),
    ]
}
