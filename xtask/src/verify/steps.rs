//! The steps that check a release, by their batches.

use super::step::{Batch, Requirement, Step};
use crate::fuzz;
use anyhow::Result;

const COMMITTED: Requirement = Requirement {
    test: r#"[ -z "$(git status --porcelain)" ]"#,
    description: "all changes committed",
};
const ROOT: Requirement = Requirement { test: r#"[ "$(id -u)" = 0 ]"#, description: "root rights" };
const RAM_DISK: Requirement = Requirement {
    test: r#"[ "$(df --output=avail --block-size=1GB /dev/shm | tail -n 1)" -ge 10 ]"#,
    description: "10 GB of free space in /dev/shm",
};
const ROBUSTNESS_SUITE: Requirement = Requirement {
    test: r#"[ -n "$QUORATE_ROBUSTNESS_SUITE" ]"#,
    description: "QUORATE_ROBUSTNESS_SUITE (tests/tester/README.md)",
};
const MACOS_TOOLS: Requirement = Requirement {
    test: r#"PATH="${MACOS_TOOLS:+$MACOS_TOOLS:}$PATH"; command -v zig
        [ -d "$(rustc --print target-libdir --target aarch64-apple-darwin)" ]"#,
    description: "Zig, and Rust's target for macOS (scripts/check-macos)",
};
const ARM64_EMULATOR: Requirement = Requirement {
    test: "command -v qemu-aarch64-static",
    description: "the emulator for arm64 (packaging/releasing.md)",
};
const ARM64_FILES: Requirement = Requirement {
    test: r#"ls "$FILES"/quorate-v*-arm64.tar.gz"#,
    description: "the files of `cargo xtask release amd64 arm64`",
};
const PROFILE: Requirement = Requirement {
    test: r#"ls "$FILES"/quorate-v*-$ARCH.profdata"#,
    description: "a release that was built with a profile (packaging/releasing.md)",
};
/// The commands of a step with this requirement also get the program as `QUORATE_EARLIER_BIN`.
pub const PREVIOUS_RELEASE: Requirement = Requirement {
    test: r#"cd "$PREVIOUS"; sha256sum --check --strict SHA256SUMS"#,
    description: "the previous release from scripts/build-previous-release",
};

const PEERS: &str = "cargo xtask peers";
const HOST_TOOLS: &str = "scripts/prepare hosts";
const BENCHMARK: &str = r#"cargo build --release -p quorate-benchmark; install target/release/quorate-benchmark "$BIN""#;

/// The start of a command that runs tests with the step's program, except for those that need the debug build.
const TEST: &str = r#"./test --server "$QUORATE_BIN""#;

/// The start of a command that tests etcd instead of Quorate.
const WITH_ETCD: &str = r#"QUORATE_SUBJECT="$PWD/target/peers/etcd-3.7.5/etcd""#;

/// Returns all steps. In each batch, those that find most faults in the least time come first.
pub fn all(scale: f64) -> Result<Vec<Step>> {
    let batches = [
        (Some(Batch::Searches), searches(scale)?),
        (Some(Batch::Builds), builds(scale)),
        (Some(Batch::Core), core(scale)),
        (Some(Batch::Endurance), endurance()),
        (Some(Batch::Deployments), deployments(scale)),
        (Some(Batch::Hosts), hosts()),
        (None, repetitions()),
    ];
    let steps = batches
        .into_iter()
        .flat_map(|(batch, steps)| steps.into_iter().map(move |step| Step { batch, ..step }));
    Ok(steps.collect())
}

/// Returns the part of a long amount that belongs to `scale`, as a whole number above 0.
fn part(long: u32, scale: f64) -> f64 {
    (f64::from(long) * scale / super::LONG_SCALE).ceil()
}

/// Returns the command for one of the test programs that `./test --all` leaves out. Their tests need the whole machine.
/// `test_options` are arguments of the test program.
fn alone(package: &str, program_and_filters: &str, test_options: &str) -> String {
    format!(
        "./test -p quorate-{package} --test {program_and_filters} -- --test-threads=1 --nocapture {test_options}"
    )
}

fn searches(scale: f64) -> Result<Vec<Step>> {
    let mut fuzz = Step::long("fuzz", "no mutated input breaks a parser");
    for target in fuzz::targets()? {
        fuzz = fuzz.run(format!("cargo xtask fuzz {target} {}", part(600, scale)));
    }
    let planted = Step::new("planted-bugs", "the tests find every bug in tests/planted")
        .run("QUORATE_SCALE=1 cargo xtask mutants --known");
    Ok(simulators().into_iter().chain([fuzz, planted]).collect())
}

fn simulators() -> Vec<Step> {
    let worlds = [
        ("raft", "seeds::", "raft and the log keep every invariant"),
        (
            "servers",
            "servers::histories",
            "histories are linearizable, and no watch misses an event",
        ),
        (
            "surroundings",
            "surroundings::",
            "writes and leases meet their deadlines on slow links and disks",
        ),
        (
            "storage",
            "storage::",
            "quotas, hanging stores and older members cause no wrong response",
        ),
        (
            "outages",
            "outages::",
            "clusters serve despite slow snapshots, stopped members and a hanging store",
        ),
        ("torn", "torn::", "a crash in the write of several membership changes splits no cluster"),
        ("leases", "leases::", "a replaced leader confirms no renewal that a follower forwards"),
        ("mishaps", "mishaps::", "lost disks, clones and restores merge no histories"),
        ("damage", "damage::", "members with damaged and full disks heal without a command"),
        ("mixed", "mixed::", "mishaps and damage together lose only the writes that they must"),
    ];
    Vec::from(worlds.map(|(name, filter, shows)| {
        Step::long(&format!("simulated-{name}"), shows)
            .build("cargo test --profile simulation -p quorate-sim --test sim --no-run")
            .run(format!(
                "cargo test --profile simulation -p quorate-sim --test sim {filter} -- --nocapture"
            ))
    }))
}

/// Returns the command that moves the members of a Patroni from a version of etcd.
fn move_patroni(version: &str, flags: &str) -> String {
    let etcd = format!("target/peers/etcd-{version}/etcd");
    format!(
        r#"/usr/bin/python3 tests/interop/patroni.py --move-from {etcd} {flags} "$QUORATE_BIN""#
    )
}

/// Returns the steps that need other builds of the sources than the release.
fn builds(scale: f64) -> Vec<Step> {
    vec![
        Step::new("static", "the formatters, linters and type checkers find nothing")
            .build("scripts/prepare test")
            .run("cargo xtask check --no-test"),
        Step::new("budget", "frequent operations take the recorded numbers of instructions")
            .run("cargo xtask budget"),
        Step::with_fail_points(
            "doctor",
            "clients work after \"well\", and writes continue after a permitted stop",
        )
        .run(alone("process", "doctor_verdicts", "")),
        Step::with_fail_points(
            "hours",
            "eight clusters, some mixed with etcd, lose nothing under the tester's faults",
        )
        .build(PEERS)
        .run(format!(r#"tests/tester/hours "$STATE" {}"#, part(3600, scale).max(60.0))),
        // This build is linked dynamically, so the test can shift its clocks.
        Step::with_fail_points("year", "three prepared clusters stay well and restorable for a year")
            .run(format!(
                "QUORATE_SCALE={} ./test -p quorate-process --test process production::year -- --nocapture",
                if scale < 1.0 { scale } else { super::LONG_SCALE }
            )),
        Step::with_fail_points("robustness", "etcd's robustness suite passes")
            .require(ROBUSTNESS_SUITE)
            .run(format!(r#"tests/tester/robustness "$STATE" {}"#, part(20, scale))),
        Step::new("macos", "the program compiles for macOS")
            .require(MACOS_TOOLS)
            .run("scripts/check-macos"),
        Step::new("start", "`./start` serves a put on port 2379")
            .run("./start --version; scripts/smoke"),
    ]
}

fn core(scale: f64) -> Vec<Step> {
    // From three minutes on, the load also checks the sizes of the files and the memory.
    let load_seconds = (40.0 * scale).clamp(10.0, 600.0);
    vec![
        Step::new("packages", "all packages of a processor contain the same program")
            .reading_files()
            .require(PROFILE)
            .run(r#"scripts/compare-packages "$FILES""#),
        Step::with_server("upgrade", "an upgrade from the previous release under load loses nothing")
            .require(PREVIOUS_RELEASE)
            .run(alone("process", "failover an_upgrade", "")),
        Step::with_server(
            "never-worse",
            "on generated bad days, a healthy majority serves each client in time",
        )
        .require(PREVIOUS_RELEASE)
        .run("scripts/bad-days generated"),
        Step::new("clusters", "the tests with servers pass at their full sizes")
            .packaged()
            .reading_manual()
            .run(format!("{TEST} -p quorate-process"))
            .run(format!(
                "{TEST} --clusters --exclude quorate-process --exclude quorate-tour --exclude embedding"
            )),
        Step::new("crates", "the tests without servers, and the simulators, pass at their full sizes")
            .reading_manual()
            .run("./test --no-clusters --exclude xtask"),
        Step::new("manual", "the commands, programs and links in the manual work")
            .packaged()
            .reading_manual()
            .run(format!("{TEST} -p xtask -p quorate-tour -p embedding"))
            .run(alone("process", "never_worse the_manual", ""))
            .run(alone("kubernetes", "long helm::the_commands_of_the_manual", ""))
            .repeat("./test -p quorate -p quorate-commands release:: testing_programs::"),
        Step::new(
            "debian",
            "in a bare system, the package upgrades the previous one, serves, and is removed without its data",
        )
        .reading_files()
        .require(ROOT)
        .require(PREVIOUS_RELEASE)
        .build("scripts/prepare debootstrap")
        .run(r#"scripts/try-package "$FILES"/quorate_*_$ARCH.deb "$PREVIOUS"/quorate_*.deb"#),
        Step::long("largest-kubernetes", "on a RAM disk, the released program carries the load of 130,000 nodes")
            .reading_files()
            .require(RAM_DISK)
            .require(PREVIOUS_RELEASE)
            .build(BENCHMARK)
            .run(format!(
                r#"TMPDIR=/dev/shm scripts/judge-largest-kubernetes "$QUORATE_BIN" "$QUORATE_EARLIER_BIN" "$BIN/quorate-benchmark" {load_seconds:.0}"#
            )),
    ]
}

/// Returns the steps with more faults and more data than the tests of `clusters` have.
fn endurance() -> Vec<Step> {
    vec![
        Step::with_server(
            "growth",
            "the cost of every operation is measured beside etcd, at two sizes",
        )
        .build(PEERS)
        .run(r#"cargo xtask bench growth --runs 1 --ours "$QUORATE_BIN""#),
        Step::with_server("rights", "every form of request is permitted or rejected as in etcd")
            .run("./test -p quorate-differential rights::"),
        Step::with_server(
            "bad-machine",
            "etcd's Go client does not notice a member that half works",
        )
        .require(PREVIOUS_RELEASE)
        .run("scripts/bad-days named")
        .run(alone("kubernetes", "long cut_off_member::", "")),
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
        .require(PREVIOUS_RELEASE)
        .run(alone("process", "failover", "--skip an_upgrade"))
        .repeat(alone("process", "failover an_upgrade", "")),
        Step::with_server(
            "leadership",
            "a change of the leader fails no call, and a good leader stays",
        )
        .run(alone("process", "leadership", "")),
        Step::with_server(
            "worst-day",
            "random procedures keep the data and settings of a prepared cluster",
        )
        .run("./test -p quorate-process production::sequences"),
        large_cluster(),
    ]
}

fn large_cluster() -> Step {
    let mut large = Step::with_server(
        "large-cluster",
        "large stores do their daily work; the long size needs 65 GB of disk space",
    );
    for (subject, setup) in [("", "3x0.5"), (WITH_ETCD, "3x0.5"), ("", "3x5"), (WITH_ETCD, "3x5")] {
        large = large.run(format!(
            "QUORATE_LARGE_STORE={setup} {subject} ./test -p quorate-process --test large_cluster measure -- --nocapture"
        ));
    }
    large.run(alone("process", "large_cluster compare", ""))
}

fn deployments(scale: f64) -> Vec<Step> {
    let on_node = |script: &str, folder: &str| {
        format!(
            r#"QUORATE_IMAGE=$(ls "$FILES"/*-$ARCH-image.tar) tests/kubernetes/{script} "${{TMPDIR:-/tmp}}/{folder}""#
        )
    };
    vec![
        Step::with_server(
            "kubernetes",
            "the oldest tested Kubernetes runs, and a control plane survives a full store",
        )
        .run("QUORATE_KUBERNETES=1.29.4 ./test -p quorate-kubernetes control_plane::")
        .run(alone("kubernetes", "long full_store::", "")),
        Step::with_server("kubernetes-backup", "a control plane continues from the continuous backup")
            .run(alone("kubernetes", "long continuous_backup::", "")),
        Step::with_server(
            "kubernetes-revisions",
            "a client of the API server stays correct through a restore, a forced start and moves",
        )
        .build(PEERS)
        .run(alone("kubernetes", "long revisions::", "")),
        Step::with_server("kubernetes-tenants", "three API servers follow docs/tenants.md, and Prometheus raises one alert")
            .build(PEERS)
            .run(alone("kubernetes", "long tenants::", "")),
        Step::with_server("kubernetes-neighbour", "an API server fails no request beside each excess of other tenants")
            .build(PEERS)
            .run(alone("kubernetes", "long neighbour::", "")),
        Step::with_server(
            "kubernetes-benchmark",
            "2,000 pods start on 100 nodes; it prints the costs next to etcd",
        )
        .run(alone("kubernetes", "long benchmark::", "")),
        Step::with_server(
            "helm",
            "Helm and the real controllers install, upgrade, scale and restore the chart",
        )
        .run(alone("kubernetes", "long helm::", "--skip helm::the_commands_of_the_manual"))
        .repeat(alone("kubernetes", "long helm::the_commands_of_the_manual", "")),
        Step::with_server(
            "patroni",
            "Patroni keeps its primary through rolling restarts, and through a move from etcd",
        )
        .build("scripts/prepare patroni")
        .build(PEERS)
        .run(r#"/usr/bin/python3 tests/interop/patroni_prepared.py "$QUORATE_BIN""#)
        .run(r#"/usr/bin/python3 tests/interop/patroni.py --force "$QUORATE_BIN""#)
        .run(format!(
            r#"/usr/bin/python3 tests/interop/patroni.py --restarts "$QUORATE_BIN" {}"#,
            part(10, scale)
        ))
        .run(move_patroni("3.4.23", ""))
        .run(move_patroni("3.5.1", "--patroni target/peers/patroni"))
        .run(move_patroni("3.4.23", "--patroni target/peers/patroni --users")),
        Step::long("real-node", "in real pods, upgrades, scaling, a lost volume and a restore lose no write")
            .reading_files()
            .require(ROOT)
            .require(PREVIOUS_RELEASE)
            .build(HOST_TOOLS)
            .run(on_node("on-real-node", "quorate-real-node")),
        Step::new("bitnami", "the chart takes over etcd with Bitnami's layout, returns it, and loses no write")
            .reading_files()
            .require(ROOT)
            .build(HOST_TOOLS)
            .build(PEERS)
            .run(on_node("from-bitnami", "quorate-bitnami")),
        Step::new("arm64", "under emulation, the archive for arm64 serves a put and opens released data")
            .reading_files()
            .require(ARM64_FILES)
            .require(ARM64_EMULATOR)
            .run(r#"scripts/try-arm64 "$FILES"/quorate-v*-arm64.tar.gz"#),
        Step::new("release", "a new clone builds the same files for this processor")
            .reading_files()
            .require(PROFILE)
            .run(
                r#"clone=$(mktemp -d); trap 'rm -rf "$clone"' EXIT; git clone --quiet . "$clone"; cd "$clone"
                cargo xtask release --profile "$FILES"/quorate-v*-$ARCH.profdata
                cd "$FILES"; sha256sum --check --strict "$clone/target/package/release/SHA256SUMS""#,
            )
            .repeat(format!("{TEST} -p quorate-process")),
    ]
}

/// Returns the steps that follow the manual on real hosts.
fn hosts() -> Vec<Step> {
    let on_hosts = |scenario: &str, shows: &'static str| {
        Step::new(scenario, shows)
            .reading_files()
            .reading_manual()
            .require(ROOT)
            .build(HOST_TOOLS)
            .build(PEERS)
            .run(format!(r#"tests/hosts/run {scenario} "$FILES""#))
    };
    vec![
        on_hosts("migrating", "under systemd, etcd 3.4 moves, survives lost hosts, and returns"),
        on_hosts(
            "production",
            "a prepared cluster survives its procedures, also if only ssh is open",
        ),
        on_hosts("package-upgrade", "a prepared cluster of the previous release upgrades with apt")
            .require(PREVIOUS_RELEASE),
        on_hosts(
            "kubeadm",
            "under kubeadm, etcd 3.6 moves, survives an upgrade and lost nodes, and returns",
        ),
        on_hosts("kubeadm-joins", "nodes of a control plane are reset and join ten times"),
    ]
}

/// Returns the steps without a batch. Below their long sizes, they would repeat `clusters`, or CI.
fn repetitions() -> Vec<Step> {
    vec![
        Step::with_server("kill", "`kill -9` under load loses no acknowledged write")
            .run("./test -p quorate-process kill::"),
        Step::with_server(
            "random-operations",
            "random operations have the same results as in etcd",
        )
        .run("QUORATE_DIFF_SEED=100000 ./test -p quorate-differential random::"),
        Step::with_server(
            "learner",
            "a learner in a cluster of etcd applies random requests as the others do",
        )
        .run("QUORATE_LEARNER_SEED=50000 ./test -p quorate-interop learner::"),
        Step::with_server("pasts", "clusters of etcd with random pasts move in and back")
            .run("QUORATE_PASTS_AT_ONCE=8 ./test -p quorate-interop pasts:: -- --nocapture")
            .run("./test -p quorate-interop moving_in::"),
        Step::with_server(
            "large-lists",
            "concurrent lists of 100 MB get their responses, and block no other client",
        )
        .run("./test -p quorate-process lists::"),
        Step::with_fail_points(
            "backup",
            "after faults, a restore equals a model, or fails with the cause",
        )
        .run("./test -p quorate-process backups::faults")
        .run(alone("kubernetes", "long continuous_backup::", "")),
        Step::new("clean-clone", "the README's commands work in a clean clone")
            .reading_manual()
            .require(COMMITTED)
            .run(r#"rm -rf "$STATE/clone"; git clone --quiet . "$STATE/clone""#)
            .run(r#"cd "$STATE/clone"; ./start --version; scripts/smoke"#)
            .run(r#"cd "$STATE/clone"; ./test; ./test --all"#)
            .run(r#"rm -rf "$STATE/clone""#),
    ]
}
