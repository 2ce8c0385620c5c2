//! `demo`: a cluster on this machine with a load and the console, whose members fail on command.
//!
//! Invariant: it writes only to its own temporary folder, and no member outlives it.

mod cluster;
mod link;
mod load;
mod member;

pub use member::exit_with_parent;

use anyhow::{Context as _, Result, ensure};
use cluster::{COMMANDS, Cluster};
use ctl::{Call, Command, CommandLine, Exit, Flag, Io, QUORATECTL, block_on};
use parking_lot::Mutex;
use std::io::{BufRead as _, BufReader, IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileTypeExt as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

pub static DEMO: Command = Command::leaf(
    |call| block_on(async { until_signal(call).await.map_err(|error| Exit::from_error(&*error)) }),
    "demo",
    "[-- flags of the members]",
    "Runs three members with a load and the console, and breaks them on command",
)
.details("It uses free ports of 127.0.0.1, and a temporary folder that it deletes at its end.")
.flags(&[
    Flag::number("members", "number of members, from 1 to 9").default("3"),
    Flag::text("program", "path of another server with etcd's flags"),
    Flag::switch("no-sync", "does not wait for the disk"),
]);

async fn until_signal(call: &Call) -> Result<()> {
    let (sender, mut signals) = mpsc::channel(1);
    for kind in
        [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup(), SignalKind::quit()]
    {
        let mut handler = signal(kind)?;
        let sender = sender.clone();
        tokio::spawn(async move { sender.send(handler.recv().await).await });
    }
    tokio::select! {
        result = demo(call) => result,
        _ = signals.recv() => Ok(()),
    }
}

async fn demo(call: &Call) -> Result<()> {
    let count = usize::try_from(call.number("members")).unwrap_or_default();
    ensure!((1..=9).contains(&count), "--members must be from 1 to 9");
    let folder = tempfile::Builder::new()
        .prefix("quorate-demo-")
        .tempdir()
        .context("set TMPDIR to a writable folder")?;
    let mut flags = vec![
        "--auto-compaction-retention=1h".to_owned(),
        format!("--unsafe-no-fsync={}", call.switch("no-sync")),
    ];
    let program = match call.text("program") {
        "" => {
            flags.push(format!("--backup-to={}", folder.path().join("backup").display()));
            flags.extend(["--backup-retention=1h", "--log-format=console"].map(str::to_owned));
            std::env::current_exe()?
        }
        path => std::path::absolute(path).context("--program")?,
    };
    flags.extend(call.args.iter().map(|word| String::from_utf8_lossy(word).into_owned()));
    let mut cluster = Cluster::start(count, &program, &flags, folder.path()).await?;
    let writes = Arc::<Mutex<load::Writes>>::default();
    tokio::spawn(load::write(cluster.client.clone(), Arc::clone(&writes)));
    tokio::spawn(load::check(cluster.client.clone(), Arc::clone(&writes)));
    print(&format!(
        "Console:  {}\nClients:  export ETCDCTL_ENDPOINTS={}\nFiles:    {} (deleted at the end)\n\n{COMMANDS}\n\n",
        start_console(&cluster.endpoints)?,
        cluster.endpoints,
        folder.path().display()
    ))?;
    interact(&mut cluster, &writes).await
}

async fn interact(cluster: &mut Cluster, writes: &Mutex<load::Writes>) -> Result<()> {
    let is_terminal = std::io::stdout().is_terminal() && std::io::stdin().is_terminal();
    let period = Duration::from_millis(if is_terminal { 200 } else { 2000 });
    let mut lines = typed_lines()?;
    let mut line = String::new();
    loop {
        let words = Vec::from_iter(line.split_whitespace());
        match words[..] {
            ["quit" | "exit" | "q"] => return Ok(()),
            [verb, _, ..] if verb != "log" => writes.lock().longest_wait = Duration::ZERO,
            _ => {}
        }
        let output =
            cluster.execute(&words).await.unwrap_or_else(|error| format!("Error: {error:#}"));
        print(&format!("{output}\n{}\n{}", writes.lock(), if is_terminal { "> " } else { "" }))?;
        line = loop {
            match tokio::time::timeout(period, lines.recv()).await {
                Ok(Some(line)) => break line.to_lowercase(),
                Ok(None) => return Ok(()),
                // Replaces the line above the prompt, and returns to the cursor.
                Err(_) if is_terminal => {
                    print(&format!("\x1b7\x1b[A\r\x1b[K{}\x1b8", writes.lock()))?
                }
                Err(_) => print(&format!("{}\n", writes.lock()))?,
            }
        };
    }
}

fn print(text: &str) -> std::io::Result<()> {
    let mut output = std::io::stdout();
    output.write_all(text.as_bytes())?;
    output.flush()
}

/// The channel closes at the end of the input, unless that is `/dev/null`, as in a container or in the background.
fn typed_lines() -> Result<mpsc::Receiver<String>> {
    let input = std::fs::File::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    let (sender, lines) = mpsc::channel(1);
    if input.metadata()?.file_type().is_char_device() && !input.is_terminal() {
        tokio::spawn(async move { sender.closed().await });
    } else {
        let mut typed = BufReader::new(input).split(b'\n').map_while(Result::ok);
        std::thread::spawn(move || {
            typed.try_for_each(|line| {
                sender.blocking_send(String::from_utf8_lossy(&line).into_owned())
            })
        });
    }
    Ok(lines)
}

/// Runs `quoratectl console` on a thread, and returns its URL.
fn start_console(endpoints: &str) -> Result<String> {
    let (output, writer) = std::io::pipe()?;
    let words = ["console", "--endpoints", endpoints].map(Vec::from).into();
    let line = CommandLine { program: QUORATECTL.name.to_owned(), words, env: Vec::new() };
    std::thread::spawn(move || QUORATECTL.run(line, Io { output: Box::new(writer), ..Io::none() }));
    Ok(BufReader::new(output).lines().next().context("the console does not start")??)
}
