//! `demo`: a cluster on this machine with a load and the console, whose members fail on command.
//!
//! Invariant: it writes only to its own temporary folder, and no member outlives it.

mod cluster;
mod link;
mod load;
mod member;
mod quoratectl;
mod terminal;

pub use member::exit_with_parent;

use anyhow::{Context as _, Result, ensure};
use cluster::{COMMANDS, Cluster};
use ctl::{Call, Command, CommandLine, Exit, Flag, Io, QUORATECTL, block_on};
use parking_lot::Mutex;
use quoratectl::Quoratectl;
use std::io::{BufRead as _, BufReader, IsTerminal as _};
use std::sync::Arc;
use std::time::Duration;
use terminal::{is_in_background, print, typed_lines};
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
    tokio::spawn(load::hold_lock(cluster.client.clone()));
    let quoratectl = Quoratectl::new(&cluster.endpoints, folder.path())?;
    print(&format!(
        "Console:  {}\nClients:  export ETCDCTL_ENDPOINTS={}\nFiles:    {} (deleted at the end)\n\n{COMMANDS}\n\n",
        start_console(&cluster.endpoints)?,
        cluster.endpoints,
        folder.path().display()
    ))?;
    interact(&mut cluster, &quoratectl, &writes).await
}

async fn interact(
    cluster: &mut Cluster,
    quoratectl: &Quoratectl,
    writes: &Mutex<load::Writes>,
) -> Result<()> {
    let is_terminal = std::io::stdout().is_terminal() && std::io::stdin().is_terminal();
    let period = Duration::from_millis(if is_terminal { 200 } else { 2000 });
    let mut lines = typed_lines()?;
    let mut line = String::new();
    loop {
        let lowercase = line.to_lowercase();
        let words = Vec::from_iter(lowercase.split_whitespace());
        let result = match words[..] {
            ["quit" | "exit" | "q"] => return Ok(()),
            _ if Quoratectl::accepts(&line) => quoratectl.execute(&line).await,
            _ => {
                if matches!(words[..], [verb, _, ..] if verb != "log") {
                    writes.lock().longest_wait = Duration::ZERO;
                }
                cluster.execute(&words).await
            }
        };
        let output = result.unwrap_or_else(|error| format!("Error: {error:#}"));
        print(&format!("{output}\n"))?;
        let mut has_prompt = false;
        line = loop {
            if is_in_background(std::io::stdout()) {
                // The last lines of the terminal belong to the shell.
                has_prompt = false;
            } else if has_prompt {
                // Replaces the line above the prompt, and returns to the cursor.
                print(&format!("\x1b7\x1b[A\r\x1b[K{}\x1b8", writes.lock()))?;
            } else {
                print(&format!("{}\n{}", writes.lock(), if is_terminal { "> " } else { "" }))?;
                has_prompt = is_terminal;
            }
            match tokio::time::timeout(period, lines.recv()).await {
                Ok(Some(line)) => break line,
                Ok(None) => return Ok(()),
                Err(_) => {}
            }
        };
    }
}

/// Runs `quoratectl console` on a thread, and returns its URL.
fn start_console(endpoints: &str) -> Result<String> {
    let (output, writer) = std::io::pipe()?;
    let words = ["console", "--endpoints", endpoints].map(Vec::from).into();
    let line = CommandLine { program: QUORATECTL.name.to_owned(), words, env: Vec::new() };
    std::thread::spawn(move || QUORATECTL.run(line, Io { output: Box::new(writer), ..Io::none() }));
    Ok(BufReader::new(output).lines().next().context("the console does not start")??)
}
