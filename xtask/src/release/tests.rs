//! Installs the archive and the wheel in the documented way, and starts a server. Both contain the debug build, which
//! takes less time than a release build.

use super::{etcd_archive, etcd_archives, wheel, write_checksums};
use crate::package::{Files, Platform, SBOM};
use crate::{root, shell};
use rustix::process::{Pid, Signal, kill_process_group};
use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A shell script with the processes that it has started. They are killed when it is dropped.
struct Script(Child);

impl Drop for Script {
    fn drop(&mut self) {
        // Ignore errors: all processes may have exited already.
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        drop(self.0.wait());
    }
}

/// Runs a script in `folder`, and returns its output. Servers and clients in it use free ports.
fn run(script: &str, folder: &Path) -> String {
    let ports = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port is free"));
    let [client, peer] =
        ports.map(|port| format!("http://{}", port.local_addr().expect("it is bound")));
    let output = folder.join("output");
    let file = File::create(&output).expect("the file can be created");
    let mut command = Command::new("sh");
    command.args(["-euc", script]).current_dir(folder).process_group(0).stdin(Stdio::null());
    command.stdout(file.try_clone().expect("the handle can be duplicated")).stderr(file);
    command.env("ETCDCTL_ENDPOINTS", &client).env("ETCD_LISTEN_CLIENT_URLS", &client);
    command.env("ETCD_ADVERTISE_CLIENT_URLS", client).env("ETCD_LISTEN_PEER_URLS", &peer);
    command.env("ETCD_INITIAL_ADVERTISE_PEER_URLS", &peer);
    command.env("ETCD_INITIAL_CLUSTER", format!("default={peer}"));
    let mut script = Script(command.spawn().expect("the shell starts"));
    let status = script.0.wait().expect("the exit status can be read");
    let text = fs::read_to_string(output).expect("the output is UTF-8");
    assert!(status.success(), "{status}: {text}");
    text
}

/// Returns the server that the tests use, and builds it if it is missing.
fn program() -> PathBuf {
    if let Some(program) = std::env::var_os("QUORATE_BIN") {
        return program.into();
    }
    let program = root().join("target/debug/quorate");
    if !program.exists() {
        let build = ["build", "--package", "quorate", "--target-dir", "target"];
        shell::run(shell::cargo(&build)).expect("the server can be built");
    }
    program
}

/// Creates the files of the archive below `home`. The program has no symbols, which would take longest to compress.
fn files(home: &Path) -> Files {
    let stripped = home.join("quorate");
    let mut strip = Command::new("strip");
    strip.arg("-o").arg(&stripped).arg(program());
    assert!(strip.status().expect("strip starts").success());
    let platform = Platform::host().expect("there are packages for this processor");
    Files::create(home, platform, &stripped).expect("the files can be created")
}

/// Returns the commands in docs/installing.md that start a server from the archive.
fn documented_commands() -> String {
    let page = fs::read_to_string(root().join("docs/installing.md")).expect("the page exists");
    let start = page.find("\ntar ").expect("the page has commands for the archive") + 1;
    let end = page[start..].find("```").expect("the block has an end");
    page[start..start + end].to_owned()
}

#[test]
fn three_lines_lead_from_the_archive_to_the_first_put_in_five_seconds() {
    let home = tempfile::tempdir().expect("a temporary directory can be created");
    let files = files(home.path());
    let name = files.name().expect("the files have a name");
    let sbom = fs::read(files.folder.join(SBOM)).expect("the archive lists its libraries");
    let sbom: serde_json::Value = serde_json::from_slice(&sbom).expect("the list is JSON");
    assert_eq!(sbom["metadata"]["component"]["version"], files.version);
    let downloads = home.path().join("user/target/package/release");
    fs::create_dir_all(&downloads).expect("the directory can be created");
    files.archive(&downloads, &name, &[]).expect("the archive can be created");
    let commands = documented_commands();
    assert_eq!(commands.lines().count(), 3, "{commands}");
    let commands = commands.replace("amd64", files.platform.arch);
    let started = Instant::now();
    assert_eq!(run(&commands, &home.path().join("user")), "OK\n");
    assert!(started.elapsed() < Duration::from_secs(5), "it takes {:?}", started.elapsed());
}

#[test]
fn the_wheel_installs_all_programs_into_an_environment() {
    let home = tempfile::tempdir().expect("a temporary directory can be created");
    let wheel = wheel::build(&files(home.path()), home.path()).expect("the wheel can be built");
    let install = "
        mkdir 'my project' && cd 'my project'
        python3 -m venv --without-pip env
        python3 -m pip --disable-pip-version-check --python env/bin/python \\
            install --quiet --no-index --root-user-action=ignore WHEEL
        test -s env/share/doc/quorate/CHANGELOG.md
        test -s env/share/doc/quorate/upgrading.md
        test -s env/share/doc/quorate/README.md
        env/bin/etcd >log 2>&1 &
        env/bin/etcdctl put greeting hello
        ln -s env/bin/quoratectl linked
        ./linked get greeting --print-value-only
        for name in etcdutl quorateutl; do env/bin/$name version | head -n 1; done
        env/bin/quorate --version | head -n 1";
    let output = run(&install.replace("WHEEL", &wheel.display().to_string()), home.path());
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!(lines[..2], ["OK", "hello"], "{output}");
    let starts = ["etcdutl version: 3.", "quorateutl version: ", "etcd Version: 3."];
    assert!(
        starts.iter().zip(&lines[2..]).all(|(start, line)| line.starts_with(start)),
        "{output}"
    );
    assert_eq!(lines.len(), 5, "{output}");
}

#[test]
fn single_programs_can_be_extracted_from_the_archive_with_etcds_name() {
    let home = tempfile::tempdir().expect("a temporary directory can be created");
    let folder = home.path().join("quorate-v1.2.3-linux-amd64");
    fs::create_dir_all(folder.join("bin")).expect("the directory can be created");
    fs::write(folder.join("bin/quorate"), "program").expect("the file can be written");
    for name in ["etcd", "etcdctl"] {
        fs::hard_link(folder.join("bin/quorate"), folder.join(name)).expect("it can be linked");
    }
    let platform = "amd64".parse().expect("there are packages for this processor");
    let files = Files { platform, version: "1.2.3".into(), time: "0".into(), folder };
    let archive = etcd_archive(&files, home.path(), "1.2.3").expect("the archive can be created");
    assert!(archive.ends_with("etcd-v1.2.3-linux-amd64.tar.gz"));
    let extract = "tar xzf etcd-*.tar.gz etcd-v1.2.3-linux-amd64/etcdctl && cat etcd-*/etcdctl";
    assert_eq!(run(extract, home.path()), "program");
}

#[test]
fn the_version_in_the_settings_for_kubespray_names_an_archive_its_folder_and_its_checksum() {
    let home = tempfile::tempdir().expect("a temporary directory can be created");
    let files = files(home.path());
    let out = home.path().join("out");
    fs::create_dir(&out).expect("the directory can be created");
    etcd_archives(&files, &out).expect("the archives can be created");
    write_checksums(&out).expect("the checksums can be written");
    let page = fs::read_to_string(root().join("docs/installers.md")).expect("the page exists");
    let (_, rest) = page.split_once("`etcd_version: ").expect("the page has the setting");
    let (version, _) = rest.split_once('`').expect("the setting has an end");
    let [own, name] = [&*files.version, version]
        .map(|version| format!("etcd-v{version}-linux-{}", files.platform.arch));
    let install = format!(
        "LC_ALL=C sha256sum --check SHA256SUMS
        tar xzf {name}.tar.gz
        for program in etcd etcdctl etcdutl; do mv {name}/$program .; done
        rm -r {name}
        {{ ./etcd --version; ./etcdctl version; ./etcdutl version; }} | grep ^etcd"
    );
    let expected = format!(
        "{own}.tar.gz: OK\n{name}.tar.gz: OK\netcd Version: {version}\n\
         etcdctl version: {version}\netcdutl version: {version}\n"
    );
    assert_eq!(run(&install, &out), expected);
}

#[test]
fn packages_for_another_processor_name_it() {
    let home = tempfile::tempdir().expect("a temporary directory can be created");
    let mut files = files(home.path());
    files.platform = "arm64".parse().expect("there are packages for this processor");
    // The header of an ELF file for arm64, without a program.
    let mut header = [0; 64];
    header[..7].copy_from_slice(b"\x7fELF\x02\x01\x01");
    (header[16], header[18], header[20], header[52]) = (2, 183, 1, 64);
    fs::write(files.folder.join("bin/quorate"), header).expect("the file can be written");
    let out = home.path().join("out");
    fs::create_dir(&out).expect("the directory can be created");
    files.pack(&out).expect("the packages can be built");
    wheel::build(&files, &out).expect("the wheel can be built");
    let show = "
        dpkg-deb --field quorate_*_arm64.deb Architecture
        grep --text --only-matching '\"architecture\":\"[^\"]*\"' *-image.tar
        python3 -m zipfile --extract quorate-*_aarch64.whl wheel
        grep --no-filename ^Tag: wheel/*/WHEEL";
    let expected = "arm64\n\"architecture\":\"arm64\"\nTag: py3-none-manylinux2014_aarch64\n\
                    Tag: py3-none-manylinux_2_17_aarch64\nTag: py3-none-musllinux_1_1_aarch64\n";
    assert_eq!(run(show, &out), expected);
}

#[test]
fn packages_follow_the_conventions_of_debian_and_of_image_tools() {
    let home = tempfile::tempdir().expect("a temporary directory can be created");
    let source = r#"int main(void) { puts("Git SHA: quorate 1.2.3 (0123456789ab)"); }"#;
    run(&format!("echo '{source}' | cc -static -include stdio.h -o static -x c -"), home.path());
    let platform = Platform::host().expect("there are packages for this processor");
    let files = Files::create(home.path(), platform, &home.path().join("static"))
        .expect("the files can be created");
    shell::read({
        let mut manual = Command::new(program());
        manual.arg("files").arg(&files.folder);
        manual
    })
    .expect("the server writes its manual");
    files.pack(home.path()).expect("the packages can be built");
    let check = "
        set -x
        tar tf *-image.tar | grep -x manifest.json
        dpkg-deb --field *.deb Maintainer | grep ' <.*@.*>$'
        dpkg-deb --field *.deb Version | grep -x '1.2.3+[0-9]*'
        dpkg-deb --extract *.deb root
        test -s root/usr/share/doc/quorate/upgrading.md
        test -s root/usr/share/doc/quorate/README.md
        tar tf quorate-*-linux-*.tar.gz | grep /share/doc/quorate/README.md
        zgrep '^ -- .*>  ..., .* +0000$' root/usr/share/doc/quorate/changelog.gz
        grep '^glibc .*LGPL' root/usr/share/doc/quorate/copyright";
    run(check, home.path());
}

#[test]
fn a_release_has_no_unoptimized_package() {
    let manifest = include_str!("../../../Cargo.toml");
    let levels = manifest.split("\n[").find(|table| table.starts_with("profile.release.package]"));
    for name in levels.unwrap().lines().filter_map(|line| line.strip_suffix(".opt-level = 0")) {
        let release = include_str!("../../../packaging/release.toml");
        assert!(release.contains(&format!("\n{name} = ")), "packaging/release.toml lacks {name}");
    }
}
