//! The processors for which packages are built, and the build of the program for them.
//!
//! The program is static: it needs no shared library, so it runs on every Linux system, whatever C library that has.

use super::text;
use crate::{root, shell};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;

/// A processor, for which the system is always Linux.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Platform {
    /// The name in etcd's archives, in Debian's packages and in container images.
    pub arch: &'static str,
    /// The name in Rust, in GCC and in Python's wheels.
    pub cpu: &'static str,
}

/// The role of a profile, which tells the compiler how often each branch runs.
#[derive(Debug, Clone, Copy)]
pub enum Profile<'a> {
    None,
    /// The program writes one when it exits.
    Collect,
    Use(&'a Path),
}

const PLATFORMS: [Platform; 2] =
    [Platform { arch: "amd64", cpu: "x86_64" }, Platform { arch: "arm64", cpu: "aarch64" }];

impl FromStr for Platform {
    type Err = String;

    fn from_str(arch: &str) -> Result<Self, String> {
        let found = PLATFORMS.iter().find(|platform| platform.arch == arch);
        let names = PLATFORMS.map(|platform| platform.arch).join(" or ");
        found.copied().ok_or_else(|| format!("unknown processor: use {names}"))
    }
}

impl Platform {
    /// Returns the processor of this machine.
    pub fn host() -> Result<Self> {
        let cpu = std::env::consts::ARCH;
        let found = PLATFORMS.iter().find(|platform| platform.cpu == cpu);
        found.copied().with_context(|| {
            format!("there are no packages for the processor {cpu}: add it to PLATFORMS")
        })
    }

    pub fn is_host(self) -> bool {
        self.cpu == std::env::consts::ARCH
    }

    /// Returns Rust's name for the processor and the system.
    pub fn target(self) -> String {
        format!("{}-unknown-linux-gnu", self.cpu)
    }

    fn gcc(self) -> String {
        if self.is_host() { "cc".to_owned() } else { format!("{}-linux-gnu-gcc", self.cpu) }
    }

    /// Returns a command that runs a program for this processor, under emulation if this machine has another one.
    pub fn command(self, program: &Path) -> Command {
        if self.is_host() {
            return Command::new(program);
        }
        let mut emulator = Command::new(format!("qemu-{}-static", self.cpu));
        emulator.arg(program);
        emulator
    }

    /// Returns the word after `label` in the output of `program --version`.
    pub fn reported_version(self, program: &Path, label: &str) -> Result<String> {
        let mut command = self.command(program);
        command.arg("--version");
        let output = shell::read(command)?;
        let version = output.lines().find_map(|line| line.strip_prefix(label)?.split(' ').next());
        let missing = || format!("`{} --version` has no line `{label}`", program.display());
        version.map(str::to_owned).with_context(missing)
    }

    /// Returns an error with the remedy if a part of the toolchain is missing.
    pub fn check_tools(self) -> Result<()> {
        let rustc = std::env::var("RUSTC").unwrap_or_else(|_| "rustc".into());
        let target = self.target();
        let library = ["--print", "target-libdir", "--target", &target];
        let library = shell::read(shell::command(&rustc, &library))?;
        ensure!(
            Path::new(&library).is_dir(),
            "Rust's standard library for {target} is missing: run `rustup target add {target}`, or \
             set RUSTC to a compiler that has it"
        );
        if self.is_host() {
            return check_libc(&self.gcc(), "libc6-dev or glibc-static");
        }
        let cpu = self.cpu.replace('_', "-");
        check_tool(&self.gcc(), &format!("gcc-{cpu}-linux-gnu"))?;
        check_libc(&self.gcc(), &format!("libc6-dev-{}-cross", self.arch))?;
        check_tool(&format!("qemu-{}-static", self.cpu), "qemu-user-static")
    }

    /// Builds the program without paths of this machine and without the time of day. `time` is that of the commit.
    pub fn build(self, time: &str, profile: Profile<'_>) -> Result<PathBuf> {
        self.check_tools()?;
        let target = root().join("target/package/build");
        let maps = [(cargo_home()?, "/cargo"), (target.clone(), "/build"), (root(), "/quorate")]
            .map(|(from, to)| format!("{}={to}", from.display()));
        let mut flags = Vec::from(maps.each_ref().map(|map| format!("--remap-path-prefix={map}")));
        let c_flags = maps.each_ref().map(|map| format!("-ffile-prefix-map={map}"));
        // The path is relative, as the compiler's arguments influence the names of symbols.
        let object = format!("target/package/build/static-{}.o", self.arch);
        fs::create_dir_all(&target)?;
        let compile = ["-O2", "-c", "-o", &object, "packaging/static.c"];
        shell::run(shell::command(&self.gcc(), &compile))?;

        let mut cargo = shell::cargo(&["rustc", "--release", "--locked", "--package", "quorate"]);
        cargo.args(["--bin", "quorate", "--config"]).arg(root().join("packaging/release.toml"));
        cargo.args(["--target", &self.target(), "--target-dir"]).arg(&target);
        cargo.args(["--", "-Ctarget-feature=+crt-static", &format!("-Clink-arg={object}")]);
        cargo.arg("-Clink-arg=-Wl,--wrap=dlsym");
        match profile {
            Profile::None => {}
            Profile::Collect => {
                flags.push("-Cprofile-generate".to_owned());
                cargo.env("QUORATE_TRAINING", "1");
            }
            Profile::Use(file) => flags.push(format!("-Cprofile-use={}", text(file)?)),
        }
        cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f")).env("CFLAGS", c_flags.join(" "));
        if !self.is_host() {
            let linker = format!("CARGO_TARGET_{}_LINKER", self.target().to_uppercase());
            cargo.env(linker.replace('-', "_"), self.gcc());
        }
        // C code that contains its build time uses this time.
        cargo.env("SOURCE_DATE_EPOCH", time);
        // `--version` shows the commit. Tags are excluded, because clones of one commit can have different ones.
        let describe = ["describe", "--always", "--dirty", "--abbrev=12", "--exclude=*"];
        cargo.env("QUORATE_COMMIT", shell::read(shell::command("git", &describe))?);
        shell::run(cargo)?;
        let program = target.join(self.target()).join("release/quorate");
        ensure!(is_static(&program)?, "{} needs shared libraries", program.display());
        Ok(program)
    }

    /// Returns the version of the C library that a program for this processor contains.
    pub fn libc_version(self) -> Result<String> {
        let macros = "echo '#include <features.h>' | \"$0\" -E -dM -";
        let macros = shell::read(shell::command("sh", &["-c", macros, &self.gcc()]))?;
        let number = |name: &str| {
            let mut lines = macros.lines().map(|line| line.split(' ').collect::<Vec<_>>());
            let line = lines.find(|words| words.get(1) == Some(&name));
            line.and_then(|words| Some(words.get(2)?.to_string()))
        };
        let version = number("__GLIBC__").zip(number("__GLIBC_MINOR__"));
        let (major, minor) = version.context("the C library is not glibc")?;
        Ok(format!("{major}.{minor}"))
    }
}

/// Returns an error with the name of the package if a program is missing.
fn check_tool(tool: &str, package: &str) -> Result<()> {
    let found = Command::new(tool).arg("--version").output();
    found.with_context(|| format!("{tool} is missing: install the package {package}"))?;
    Ok(())
}

/// Returns an error with the name of the package if a C compiler has no static C library.
fn check_libc(gcc: &str, package: &str) -> Result<()> {
    // The compiler prints the name without a folder if it does not find the file.
    let library = shell::read(shell::command(gcc, &["-print-file-name=libc.a"]))?;
    ensure!(
        Path::new(&library).is_absolute(),
        "{gcc} has no static C library: install the package {package}"
    );
    Ok(())
}

fn cargo_home() -> Result<PathBuf> {
    if let Some(folder) = std::env::var_os("CARGO_HOME") {
        return Ok(PathBuf::from(folder));
    }
    Ok(std::env::home_dir().context("HOME is not set")?.join(".cargo"))
}

/// Returns true if a program needs no shared library.
pub fn is_static(program: &Path) -> Result<bool> {
    let headers = shell::read(shell::command("readelf", &["-lW", &text(program)?]))?;
    Ok(!headers.contains("INTERP"))
}

#[cfg(test)]
mod tests {
    use super::{check_libc, check_tool};

    #[test]
    fn an_error_names_the_package_of_a_missing_tool_or_library() {
        let error = check_tool("no-linux-gnu-gcc", "gcc-no-linux-gnu").unwrap_err().to_string();
        assert_eq!(error, "no-linux-gnu-gcc is missing: install the package gcc-no-linux-gnu");

        check_libc("cc", "libc6-dev").unwrap();
        // Like a compiler that does not find the file, `echo` prints no path.
        let error = check_libc("echo", "libc6-dev-arm64-cross").unwrap_err();
        assert!(error.to_string().ends_with("install the package libc6-dev-arm64-cross"));
    }
}
