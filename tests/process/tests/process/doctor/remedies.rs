//! Each finding of the doctor ends when its remedy is followed. `remedies.yaml` has the table, and describes its steps.

use quorate_process::{
    Cluster, MemberFault, Options, Program, Server, TIMEOUT, free_address, subject,
};
use saphyr::{LoadableYamlNode as _, Yaml};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime};
use tempfile::TempDir;
use testkit::certificates::{Authority, params};
use tokio::task::block_in_place;

/// Other tests make the machine slow, and restarts cause elections.
const DOCTOR: &str =
    "quoratectl doctor -w json --threshold elections=99,sync-seconds=9,round-trip-seconds=9";

struct Row {
    check: String,
    text: String,
    trouble: String,
    remedy: String,
    elsewhere: String,
    is_variant: bool,
}

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect(path)
}

fn rows() -> Vec<Row> {
    let text = read("tests/process/doctor/remedies.yaml");
    let documents = Yaml::load_from_str(&text).expect("the table is YAML");
    let rows = documents[0].as_sequence().expect("the table is a list").iter().map(|row| {
        let field =
            |name| row.as_mapping_get(name).and_then(Yaml::as_str).unwrap_or_default().to_owned();
        let [check, text, trouble, remedy, elsewhere] =
            ["check", "text", "trouble", "remedy", "elsewhere"].map(field);
        Row {
            check,
            text,
            trouble,
            remedy,
            elsewhere,
            is_variant: row.as_mapping_get("variant").is_some(),
        }
    });
    rows.collect()
}

/// A process that is killed when this value is dropped.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

/// The members and files of one row.
struct Scene {
    background: Vec<Background>,
    cluster: Cluster,
    folder: TempDir,
    authority: Authority,
    free_addresses: [String; 3],
    doctor_flags: String,
    /// The finding that the trouble has caused.
    finding: Value,
}

fn options(flags: &[&str]) -> Options {
    let options = Options { with_failpoints: true, ..Options::default() };
    let common = ["--unsafe-no-fsync", "--bcrypt-cost=4", "--strict-reconfig-check=false"];
    common.iter().chain(flags).copied().fold(options, Options::flag)
}

impl Scene {
    fn new() -> Self {
        let (folder, authority) =
            (tempfile::tempdir().expect("the folder can be created"), Authority::new("ca"));
        for name in ["quorate", "quoratectl", "quorateutl"] {
            std::os::unix::fs::symlink(subject().path, folder.path().join(name))
                .expect("the link can be created");
        }
        fs::write(folder.path().join("ca.crt"), authority.pem()).expect("the folder exists");
        Self {
            background: Vec::new(),
            cluster: Cluster::with_members(Vec::new()),
            folder,
            authority,
            free_addresses: std::array::from_fn(|_| free_address().to_string()),
            doctor_flags: "--endpoints=$CLIENT0".to_owned(),
            finding: Value::Null,
        }
    }

    fn expand(&self, line: &str) -> String {
        let mut line = line.replace("$DIR", &self.folder.path().display().to_string());
        for (index, address) in self.free_addresses.iter().enumerate() {
            line = line.replace(&format!("$FREE{index}"), address);
        }
        for (index, member) in self.cluster.members.iter().enumerate() {
            for (name, value) in [
                ("CLIENT", member.client_address().to_string()),
                ("PEER", member.peer_url()),
                ("LISTEN", member.peer_address().to_string()),
                ("HOME", member.folder().display().to_string()),
                ("DATA", member.data_dir().display().to_string()),
            ] {
                line = line.replace(&format!("${name}{index}"), &value);
            }
        }
        line
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell
            .args([
                "-c",
                &self.expand(&format!(
                    "ctl() {{ quoratectl --endpoints=$CLIENT0 \"$@\"; }}; {script}"
                )),
            ])
            .current_dir(&self.folder)
            .env("PATH", format!("{}:/usr/bin:/bin", self.folder.path().display()));
        shell
    }

    /// Repeats a script until `accept` returns a result for its success and its output.
    fn repeat<T>(&self, script: &str, accept: impl Fn(bool, &[u8]) -> Option<T>) -> T {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let ended = block_in_place(|| self.shell(script).output()).expect("the shell starts");
            if let Some(result) = accept(ended.status.success(), &ended.stdout) {
                return result;
            }
            let output =
                String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
            assert!(Instant::now() < deadline, "{script}: {output}");
        }
    }

    /// Repeats the doctor until `accept` returns a result for its success and the row's finding.
    fn examine<T>(&self, row: &Row, accept: impl Fn(bool, Option<&Value>) -> Option<T>) -> T {
        self.repeat(&format!("{DOCTOR} {}", self.doctor_flags), |is_well, output| {
            let report: Value = serde_json::from_slice(output).ok()?;
            let mut findings = report["findings"].as_array()?.iter();
            accept(
                is_well,
                findings.find(|finding| {
                    finding["check"] == *row.check && finding.to_string().contains(&row.text)
                }),
            )
        })
    }

    fn member(&mut self, index: &str) -> &mut Server {
        &mut self.cluster.members[number(index)]
    }

    /// Returns `None` if a requirement is missing, which is reported as a skip.
    async fn run(&mut self, steps: &str) -> Option<()> {
        for step in steps.lines() {
            println!("{step}");
            let step = self.expand(step);
            let words = Vec::from_iter(step.split(' '));
            if !self.change_cluster(&words).await? && !self.change_member(&words)? {
                self.act_as_user(&words);
            }
        }
        Some(())
    }

    /// Returns false for a step of another kind.
    async fn change_cluster(&mut self, words: &[&str]) -> Option<bool> {
        match words {
            ["start", programs, flags @ ..] => {
                let program = |name: &str| {
                    if name == "quorate" { Some(subject()) } else { Program::etcd(name) }
                };
                let programs = match programs.parse() {
                    Ok(count) => vec![subject(); count],
                    Err(_) => programs.split(',').map(program).collect::<Option<_>>()?,
                };
                self.cluster = Cluster::start_with_proxies(&programs, &options(flags)).await;
            }
            ["start-with-key", count] => {
                self.act_as_user(&["quorateutl cluster-key new key.pem && quorateutl cluster-key client key.pem root --out keyed"]);
                let options = Options {
                    client_schemes: vec!["https"],
                    peer_scheme: "https",
                    ..options(&["--cluster-key-file=key.pem"])
                };
                let copy_key = |member: &Server, _: &str| {
                    fs::copy(self.folder.path().join("key.pem"), member.folder().join("key.pem"))
                        .expect("the key exists");
                };
                self.cluster = block_in_place(|| {
                    Cluster::start_on(&vec![subject(); number(count)], &options, copy_key)
                });
                "--endpoints=https://$CLIENT0 --cacert=keyed/ca.crt --cert=keyed/root.crt --key=keyed/root.key".clone_into(&mut self.doctor_flags);
            }
            ["add-learner", flags @ ..] => {
                self.cluster.add_learner(&subject(), options(flags)).await
            }
            ["promote", index] => self.cluster.promote(number(index)).await,
            ["replace", index] => self.cluster.replace_member(number(index)).await,
            ["lead", index] => self.cluster.transfer_leadership(number(index)).await,
            ["cut", index] => self.cluster.set_fault(number(index), Some(MemberFault::Blocked)),
            ["lower-mtu", index] => {
                self.cluster.set_fault(number(index), Some(MemberFault::LargePacketsDropped))
            }
            ["delay", index] => self
                .cluster
                .set_fault(number(index), Some(MemberFault::Delayed(Duration::from_millis(100)))),
            ["heal"] => self.cluster.clear_faults(),
            _ => return Some(false),
        }
        Some(true)
    }

    /// Returns false for a step of another kind.
    fn change_member(&mut self, words: &[&str]) -> Option<bool> {
        match words {
            ["kill", index] => self.member(index).kill(),
            ["stop", index] => block_in_place(|| self.member(index).stop()),
            [verb @ ("spawn" | "restart"), index, flags @ ..] => {
                let member = self.member(index);
                if member.runs() {
                    member.kill();
                }
                flags.iter().for_each(|flag| member.add_flag(flag));
                member.spawn();
                if *verb == "restart" {
                    block_in_place(|| member.wait_ready());
                }
            }
            ["unset", index, flag] => drop(self.member(index).take_flag(flag)),
            ["wrap", index, wrapper @ ..] => self.member(index).run_under(&wrapper.join(" ")),
            ["upgrade", index] => self.member(index).set_program(&subject()),
            ["failpoint", index, name, terms @ ..] => {
                let member = self.member(index);
                member.require_failpoints().then_some(())?;
                match terms {
                    [] => member.clear_failpoint(name).expect("the fail point is set"),
                    _ => member.set_failpoint(name, terms[0]).expect("the fail point exists"),
                }
            }
            _ => return Some(false),
        }
        Some(true)
    }

    fn act_as_user(&mut self, words: &[&str]) {
        match words {
            ["doctor", flags @ ..] => self.doctor_flags = flags.join(" "),
            ["follow"] => self.repeat(
                self.finding["command"].as_str().expect("the finding has a command"),
                |is_good, _| is_good.then_some(()),
            ),
            ["issue", name, days] => {
                let (mut params, days) = (
                    params(name, &["127.0.0.1"]),
                    days.parse::<u64>().expect("the days are a number"),
                );
                params.not_after = (SystemTime::now() + Duration::from_hours(24 * days)
                    - Duration::from_mins(1))
                .into();
                let _paths = self
                    .authority
                    .sign_with(params, &rcgen::PKCS_ECDSA_P256_SHA256)
                    .write(self.folder.path(), name);
            }
            ["background", script @ ..] => {
                let child = self
                    .shell(&format!("exec {}", script.join(" ")))
                    .stdout(Stdio::null())
                    .stderr(Stdio::null())
                    .spawn();
                self.background.push(Background(child.expect("the shell starts")));
            }
            ["end-background"] => self.background.clear(),
            script => self.repeat(&script.join(" "), |is_good, _| is_good.then_some(())),
        }
    }
}

fn number(word: &str) -> usize {
    word.parse().expect("the step has a number")
}

async fn follow(row: &Row) -> Option<()> {
    let mut scene = Scene::new();
    scene.run(&row.trouble).await?;
    scene.finding = scene.examine(row, |_, finding| finding.cloned());
    println!("{:#}", scene.finding);
    scene.run(&row.remedy).await?;
    // A finding also disappears if the doctor cannot examine the member, but that is a problem.
    scene.examine(row, |is_well, finding| (is_well && finding.is_none()).then_some(()));
    Some(())
}

macro_rules! tests {
    ($($check:ident)*) => {
        const TESTS: &[&str] = &[$(stringify!($check)),*];
        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $check() {
                let check = stringify!($check).replace('_', "-");
                for row in rows().iter().filter(|row| row.check == check && row.elsewhere.is_empty()) {
                    follow(row).await;
                }
            }
        )*
    };
}

tests! {
    audit_log authentication backup backup_key certificate client_certificate client_port clock cluster_key compaction connections
    damage disk_space divergence elections freeze handover initial_cluster learner limit member_down old_copies old_key
    open_ports other_cluster overload peer_connection quorum quota releases repairs settings shared_ca slow_disk slow_link stalled
    unexamined unknown_keys unreachable v2_keys voters
}

/// Returns the name of the check at each place in the doctor's source that adds a finding.
fn findings_in_source() -> Vec<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/doctor/src/checks");
    let mut checks = Vec::new();
    for file in fs::read_dir(folder).expect("the folder exists").flatten() {
        let source = fs::read_to_string(file.path()).expect("the folder has only files");
        let source = String::from_iter(source.split_whitespace());
        for call in ["checks.problem(", "checks.advice(", "checks.add("] {
            for arguments in source.split(call).skip(1) {
                let name = arguments.strip_prefix('"').and_then(|rest| rest.split('"').next());
                checks.push(name.expect("the name of a check is a literal").to_owned());
            }
        }
    }
    checks
}

#[test]
fn each_finding_has_a_row() {
    let mut missing_rows = BTreeMap::<String, i32>::new();
    for check in findings_in_source() {
        *missing_rows.entry(check).or_default() += 1;
    }
    for row in rows() {
        match row.elsewhere.split_once(' ') {
            Some((file, test)) => {
                assert!(read(&format!("../{file}")).contains(&format!("fn {test}(")), "{test}")
            }
            None => assert!(
                TESTS.contains(&&*row.check.replace('-', "_")),
                "{} is not in `tests!`",
                row.check
            ),
        }
        *missing_rows.entry(row.check).or_default() -= i32::from(!row.is_variant);
    }
    missing_rows.retain(|_, count| *count != 0);
    assert_eq!(missing_rows, BTreeMap::new(), "remedies.yaml needs one row for each finding");
}
