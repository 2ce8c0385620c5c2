//! Runs the load generator against a member with TLS and users.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use testkit::certificates::Authority;

const BENCHMARK: &str = env!("CARGO_BIN_EXE_quorate-benchmark");

struct Member(Child);

impl Drop for Member {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

#[test]
fn loads_run_with_the_user_of_a_certificate_or_a_password() {
    let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca"));
    std::fs::write(folder.path().join("ca.crt"), authority.pem()).unwrap();
    for name in ["root", "stranger"] {
        let _ = authority.sign(name, &["127.0.0.1"]).write(folder.path(), name);
    }
    let address = testkit::ports::free_address();
    let quorate = |words: &str| {
        let mut command = Command::new(Path::new(BENCHMARK).with_file_name("quorate"));
        command.current_dir(&folder).args(words.split(' ')).stdout(Stdio::null());
        command
    };
    let flags = format!(
        "--listen-client-urls=http://{address},https://{address} --advertise-client-urls=https://{address} \
         --listen-peer-urls=http://127.0.0.1:0 --unsafe-no-fsync --log-level=error \
         --client-cert-auth --cert-file=root.crt --key-file=root.key --trusted-ca-file=ca.crt"
    );
    let _member = Member(quorate(&flags).spawn().unwrap());
    for words in ["user add root:secret", "auth enable"] {
        let words =
            format!("{words} --endpoints={address} --dial-timeout=60s --command-timeout=60s");
        assert!(quorate(&words).arg0("etcdctl").status().unwrap().success());
    }
    let run = |words: String| {
        let mut command = Command::new(BENCHMARK);
        command.current_dir(&folder).args(words.split(' ')).args([
            "--total=6",
            "--conns=2",
            "--clients=3",
        ]);
        let output = command.arg(format!("--endpoints={address}")).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let (root, stranger) = (
        "--cacert=ca.crt --cert=root.crt --key=root.key",
        "--cert=stranger.crt --key=stranger.key",
    );
    let with_password = format!("{stranger} --insecure-skip-tls-verify --user=root:secret");
    for flags in [root, &with_password] {
        for load in [
            "put --val-size=1000000",
            "list --keys=100 --val-size=15000",
            "stm --stm-locker=lock-rpc",
        ] {
            let text = run(format!("{load} {flags}"));
            assert!(
                text.contains("Requests/sec") && !text.contains("Error"),
                "{load} {flags}: {text}"
            );
        }
    }
    for (flags, error) in [
        (format!("{stranger} --cacert=ca.crt"), "permission denied"),
        (format!("{root} --user=root:wrong"), "--user root: etcdserver: authentication failed"),
        (stranger.to_owned(), "--cacert"),
        // The third endpoint gets a connection despite `--conns=2`.
        (format!("{root} --endpoints={address},{address},unix://none"), "connecting to unix"),
    ] {
        let text = run(format!("put {flags}"));
        assert!(text.contains(error), "{flags}: {text}");
    }
}
