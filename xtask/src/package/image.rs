//! Builds the container image, as an archive that `podman load` and `docker load` accept.
//!
//! `packaging/Containerfile` describes the image. This module follows its instructions, and container engines can build
//! the same image from it. It starts from scratch, so that it can be built without an engine and without a download.
//! The tests of the image include this module.

use serde_json::{Map, Value, json};
use std::fs;
use std::io::{Error, Read as _, Result};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The name under which engines list the image.
const NAME: &str = "quorate:latest";

/// Names of the program in `/usr/local/bin` of the image. All are links to the same file.
const LINKS: [&str; 5] = ["etcdctl", "etcdutl", "quoratectl", "quorateutl", "quorate-container"];

/// Folders that all users can write to, as the image also runs without root permissions.
const FOLDERS: [&str; 3] = ["data", "tmp", "var/lib/etcd"];

/// Libraries that the C library before 2.34 loads to resolve names.
const RESOLVER: [&str; 3] = ["libnss_dns.so.2", "libnss_files.so.2", "libresolv.so.2"];

/// The licences of the files that are copied from this machine, on Debian and Ubuntu.
const LICENCES: [&str; 2] =
    ["/usr/share/doc/ca-certificates/copyright", "/usr/share/doc/libc6/copyright"];

/// The certificates of public authorities on Debian and Ubuntu, without those that only this machine trusts.
const AUTHORITIES: &str = "/usr/share/ca-certificates/mozilla";

/// Creates the folder `image` in an unpacked archive: all files of the image except for the program, with the
/// libraries that the program needs, from this machine.
pub fn add_files(tree: &Path, packaging: &Path) -> Result<()> {
    fs::copy(packaging.join("Containerfile"), tree.join("Containerfile"))?;
    let root = tree.join("image");
    run(Command::new("cp").arg("-a").arg(packaging.join("image")).arg(&root))?;
    let bin = root.join("usr/local/bin");
    fs::create_dir_all(&bin)?;
    for name in LINKS {
        symlink("etcd", bin.join(name))?;
    }
    // Lines are `name => path (address)`, or `path (address)` for the loader. There are none for a static program, for
    // which `ldd` can fail.
    let listed = Command::new("ldd").arg(tree.join("bin/quorate")).output()?;
    let listed = String::from_utf8_lossy(&listed.stdout);
    let words = listed.split_whitespace().filter(|word| word.starts_with('/'));
    let mut files: Vec<PathBuf> = words.map(PathBuf::from).collect();
    let libc = files.iter().find(|file| file.ends_with("libc.so.6")).and_then(|file| file.parent());
    let resolver: Vec<PathBuf> =
        libc.into_iter().flat_map(|folder| RESOLVER.map(|name| folder.join(name))).collect();
    files.extend(resolver);
    files.extend(LICENCES.map(PathBuf::from));
    for file in files.iter().filter(|file| file.exists()) {
        let copy = root.join(file.strip_prefix("/").unwrap_or(file));
        fs::create_dir_all(copy.parent().unwrap_or(&root))?;
        fs::copy(file, copy)?;
    }
    fs::create_dir_all(root.join("etc/ssl/certs"))?;
    fs::write(root.join("etc/ssl/certs/ca-certificates.crt"), authorities()?)?;
    // The permissions of the copied files depend on the machine, because git does not store all of them.
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(&root))?;
    for folder in FOLDERS {
        let folder = root.join(folder);
        fs::create_dir_all(&folder)?;
        fs::set_permissions(&folder, fs::Permissions::from_mode(0o1777))?;
    }
    Ok(())
}

/// Returns the certificates of public authorities, or an empty text if this machine does not have them. Users can then
/// mount a file with certificates.
fn authorities() -> Result<String> {
    let Ok(entries) = fs::read_dir(AUTHORITIES) else { return Ok(String::new()) };
    let mut files: Vec<PathBuf> = entries.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    files.sort();
    let texts = files.iter().map(fs::read_to_string).collect::<Result<Vec<_>>>()?;
    Ok(texts.concat())
}

/// Builds the image, and writes it to the file `archive`. `tree` is the folder of the release, to which [`add_files`]
/// has added the files of the image. `time` is in seconds since 1970.
pub fn build(tree: &Path, archive: &Path, time: &str) -> Result<()> {
    let work = archive.with_extension("build");
    if work.exists() {
        fs::remove_dir_all(&work)?;
    }
    let (root, layout) = (work.join("root"), work.join("layout"));
    let blobs = layout.join("blobs/sha256");
    fs::create_dir_all(&root)?;
    fs::create_dir_all(&blobs)?;
    let config = apply_instructions(&fs::read_to_string(tree.join("Containerfile"))?, tree, &root)?;

    let layer = work.join("layer.tar");
    pack(&root, &layer, time)?;
    let unpacked = digest(&layer)?;
    run(Command::new("gzip").arg(if cfg!(test) { "-1n" } else { "-n" }).arg(&layer))?;
    let (layer, layer_size) = store_blob(&work.join("layer.tar.gz"), &blobs)?;

    let write = |name: &str, value: &Value| fs::write(layout.join(name), format!("{value}\n"));
    let store_json = |value: &Value| {
        write("new", value)?;
        store_blob(&layout.join("new"), &blobs)
    };
    let date = run(Command::new("date").args(["-u", "+%FT%TZ", "-d", &format!("@{time}")]))?;
    let (config, config_size) = store_json(&json!({
        "architecture": processor(&tree.join("bin/quorate"))?,
        "os": "linux",
        "created": date.trim(),
        "config": config,
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{unpacked}")]},
        "history": [{"created": date.trim(), "created_by": "cargo xtask package"}],
    }))?;
    let part = |kind: &str, digest: &str, size: u64| {
        let kind = format!("application/vnd.oci.image.{kind}");
        json!({"mediaType": kind, "digest": format!("sha256:{digest}"), "size": size})
    };
    let (manifest, manifest_size) = store_json(&json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": part("config.v1+json", &config, config_size),
        "layers": [part("layer.v1.tar+gzip", &layer, layer_size)],
    }))?;
    let mut listed = part("manifest.v1+json", &manifest, manifest_size);
    listed["annotations"] = json!({
        "org.opencontainers.image.ref.name": NAME,
        "io.containerd.image.name": format!("docker.io/library/{NAME}"),
    });
    write("index.json", &json!({"schemaVersion": 2, "manifests": [listed]}))?;
    write("oci-layout", &json!({"imageLayoutVersion": "1.0.0"}))?;
    // Docker before version 25 reads this file instead of the others.
    let path = |digest: &str| format!("blobs/sha256/{digest}");
    let docker = json!([{"Config": path(&config), "RepoTags": [NAME], "Layers": [path(&layer)]}]);
    write("manifest.json", &docker)?;
    pack(&layout, archive, time)?;
    fs::remove_dir_all(&work)
}

/// Follows the instructions of a `Containerfile`: fills the root file system, and returns the settings of containers.
fn apply_instructions(instructions: &str, tree: &Path, root: &Path) -> Result<Value> {
    let inside = |path: &str| root.join(path.trim_start_matches('/'));
    let mut config = Map::new();
    for line in instructions.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        let names = || rest.split(' ');
        match (word, rest.split_once(' ')) {
            ("FROM", None) if rest == "scratch" => {}
            ("COPY", Some((from, to))) => {
                let (from, to) = (tree.join(from), inside(to));
                if from.is_dir() {
                    fs::create_dir_all(&to)?;
                }
                run(Command::new("cp").args(["-a", "--no-target-directory"]).arg(from).arg(to))?;
            }
            ("ENV", None) => drop(config.insert("Env".into(), json!([rest]))),
            ("WORKDIR", None) => drop(config.insert("WorkingDir".into(), rest.into())),
            ("EXPOSE", _) => {
                let ports = names().map(|port| (format!("{port}/tcp"), json!({})));
                config.insert("ExposedPorts".into(), ports.collect::<Map<_, _>>().into());
            }
            ("VOLUME", _) => {
                let volumes = names().map(|path| (path.to_owned(), json!({})));
                config.insert("Volumes".into(), volumes.collect::<Map<_, _>>().into());
            }
            ("ENTRYPOINT", _) => {
                config.insert("Entrypoint".into(), serde_json::from_str(rest)?);
            }
            _ => {
                return Err(Error::other(format!(
                    "Containerfile: unsupported instruction `{line}`"
                )));
            }
        }
    }
    Ok(config.into())
}

/// Packs the content of a folder, with the same bytes for the same files.
fn pack(folder: &Path, archive: &Path, time: &str) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "-cf"]).arg(archive);
    // With `.` as the argument, names would start with `./`, and some tools would not find `manifest.json`.
    let mut names: Vec<_> =
        fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect::<Result<_>>()?;
    names.sort();
    run(tar.arg(format!("--mtime=@{time}")).arg("-C").arg(folder).args(names))?;
    Ok(())
}

/// Moves a file to the image's blobs, which are named by their digest. Returns its digest and size.
fn store_blob(file: &Path, blobs: &Path) -> Result<(String, u64)> {
    let digest = digest(file)?;
    run(Command::new("mv").arg(file).arg(blobs.join(&digest)))?;
    let size = fs::metadata(blobs.join(&digest))?.len();
    Ok((digest, size))
}

fn digest(file: &Path) -> Result<String> {
    let line = run(Command::new("sha256sum").arg(file))?;
    Ok(line.split(' ').next().unwrap_or_default().to_owned())
}

/// Returns the name that container engines have for the processor of a program, which its ELF header contains.
pub fn processor(program: &Path) -> Result<&'static str> {
    let mut header = [0; 20];
    fs::File::open(program)?.read_exact(&mut header)?;
    match header[18] {
        62 => Ok("amd64"),
        183 => Ok("arm64"),
        other => Err(Error::other(format!("{}: unknown processor {other}", program.display()))),
    }
}

/// Runs a command and returns its output.
fn run(command: &mut Command) -> Result<String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|error| Error::other(format!("{name}: {error}")))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(Error::other(format!("{name} failed: {}", errors.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
