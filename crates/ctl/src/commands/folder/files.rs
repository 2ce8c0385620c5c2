//! [`File`]: a file that a host needs, from the folder or from the operator's variables.

use super::remote::Remote;
use crate::Exit;
use crate::progress::Progress;
use aws_lc_rs::digest::{Context, SHA256};
use doctor::folder::{Folder, Host};
use std::io::{self, Cursor, Read};
use std::path::PathBuf;

/// `host.sh` has the places and the owners of these two files.
const BUCKET_VARIABLES: &str = "bucket.env";
const BUCKET_DROP_IN: &str = "bucket.conf";

#[derive(Clone)]
pub(super) struct File {
    pub name: String,
    source: Source,
}

#[derive(Clone)]
enum Source {
    Path(PathBuf),
    Text(String),
}

/// Returns the files of a host's folder, in the order in which they are installed.
pub(super) fn of_host(folder: &Folder, host: &Host) -> Vec<File> {
    let file = |name: String| {
        let source = Source::Path(folder.path.join(&host.name).join(&name));
        File { name, source }
    };
    folder.file_names(host).into_iter().map(file).collect()
}

/// Returns the files that give a member the operator's credentials for the bucket.
pub(super) fn of_bucket(folder: &Folder) -> Result<Vec<File>, Exit> {
    let invalid = |reason: &str| Exit::bad_args(format!("--bucket-credentials: {reason}"));
    if !folder.hosts.iter().any(Host::has_bucket) {
        return Err(invalid("no member has a bucket as its backup-to"));
    }
    let variables = backup::portable_variables().map_err(|error| invalid(&error.to_string()))?;
    let lines = variables.iter().map(|(name, value)| {
        format!("{name}=\"{}\"\n", value.replace('\\', r"\\").replace('"', "\\\""))
    });
    let path = format!("{}/{BUCKET_VARIABLES}", folder.config_dir).replace('%', "%%");
    let texts = [
        (BUCKET_VARIABLES, lines.collect()),
        (BUCKET_DROP_IN, format!("[Service]\nEnvironmentFile={path}\n")),
    ];
    Ok(texts.map(|(name, text)| File { name: name.to_owned(), source: Source::Text(text) }).into())
}

impl File {
    /// Returns the size and the content.
    fn open(&self) -> io::Result<(u64, Box<dyn Read + '_>)> {
        Ok(match &self.source {
            Source::Path(path) => {
                let file = std::fs::File::open(path)?;
                (file.metadata()?.len(), Box::new(file))
            }
            Source::Text(text) => (text.len() as u64, Box::new(Cursor::new(text))),
        })
    }

    fn digest(&self) -> io::Result<String> {
        let (mut content, mut context) = (self.open()?.1, Context::new(&SHA256));
        let mut buffer = vec![0; 1 << 16];
        while let size @ 1.. = content.read(&mut buffer)? {
            context.update(&buffer[..size]);
        }
        Ok(context.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
    }

    fn failed(&self, host: &Host, error: &io::Error) -> Exit {
        let reason = go::io_error_text(error);
        Exit::error(format!("cannot read {}/{} in the folder: {reason}", host.name, self.name))
    }

    /// Returns true if the host has this content.
    pub(super) async fn is_on(&self, remote: &mut Remote<'_>) -> Result<bool, Exit> {
        let own = self.digest().map_err(|error| self.failed(remote.host, &error))?;
        let words = ["digest", &self.name];
        Ok(remote.run(async |ssh| ssh.call_patiently(&words).await).await?.starts_with(&own))
    }

    async fn upload(&self, remote: &mut Remote<'_>) -> Result<(), Exit> {
        let (size, content) = self.open().map_err(|error| self.failed(remote.host, &error))?;
        let label = format!("{}: copying {}", remote.host.name, self.name);
        let content = Counted { content, progress: Progress::new(), label, size, done: 0 };
        remote.run(async |ssh| ssh.upload(&self.name, size, content).await).await
    }
}

/// Copies files. No file replaces its predecessor before all have arrived.
pub(super) async fn install(
    remote: &mut Remote<'_>,
    files: &[File],
    needs_restart: bool,
) -> Result<(), Exit> {
    for file in files {
        file.upload(remote).await?;
    }
    let mut words = vec!["install_received", if needs_restart { "true" } else { "false" }];
    words.extend(files.iter().map(|file| file.name.as_str()));
    remote.run(async |ssh| ssh.call(&words).await).await.map(drop)
}

/// Shows how much of a file has been read.
struct Counted<R> {
    content: R,
    progress: Progress,
    label: String,
    size: u64,
    done: u64,
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(buffer)?;
        self.done += count as u64;
        let Self { label, size, done, .. } = &*self;
        let text = format!("{label}: {} of {} MiB", done >> 20, size >> 20);
        self.progress.show(|| text);
        Ok(count)
    }
}
