//! [`Cluster`]: the demo's members, and the typed commands for them.

use super::link::{Link, Links};
use super::load;
use super::member::Member;
use anyhow::{Context as _, Result, bail, ensure};
use client::Client;
use nix::sys::signal::Signal;
use std::path::Path;
use std::time::{Duration, Instant};

const START_TIME: Duration = Duration::from_secs(60);
const WRITE_TIME: Duration = Duration::from_secs(2);

pub(super) const COMMANDS: &str =
    "  kill M     ends its process at once     stop M     ends it in order
  start M    starts it on its data        restart M  stops and starts it
  cut M      cuts it off from the others  heal [M]   repairs its network
  deafen M   blocks the data to it        mute M     blocks the data from it
  damage M   overwrites bytes in a file   slow M 50  delays its data by 50 ms
  log M      prints its last log lines    show, help, quit
M is a name such as m1, or leader, follower or all. Try: kill leader
get, put, del, ls, history, doctor and others run quoratectl. Try: ls /shop/";

pub(super) struct Cluster {
    members: Vec<Member>,
    links: Links,
    pub endpoints: String,
    pub client: Client,
}

impl Cluster {
    pub(super) async fn start(
        count: usize,
        program: &Path,
        flags: &[String],
        folder: &Path,
    ) -> Result<Self> {
        let mut members = (0..count)
            .map(|position| Member::new(position, program, folder))
            .collect::<Result<Vec<_>>>()?;
        let list = |item: fn(&Member) -> String| Vec::from_iter(members.iter().map(item)).join(",");
        let peers = list(|member| format!("{}=http://{}", member.name, member.relay_address));
        let endpoints = list(|member| member.client_url.clone());
        let links = Links::new(vec![Link::default(); count]);
        members.iter_mut().for_each(Member::release_ports);
        for member in &mut members {
            member.command.arg(format!("--initial-cluster={peers}")).args(flags);
            member.start(&links).await?;
        }
        let started = Instant::now();
        for position in 0..count {
            let header = loop {
                if let Ok(response) = members[position].client.get("/").await {
                    break response.header.unwrap_or_default();
                }
                for member in &mut members {
                    ensure!(
                        member.runs() && started.elapsed() < START_TIME,
                        "{} does not serve:\n{}",
                        member.name,
                        member.last_log_lines()
                    );
                }
            };
            links.send_modify(|links| links[position].member_id = header.member_id);
        }
        let config = client::Config::new([&endpoints]);
        let patient = config.clone().timeout(START_TIME).connect()?;
        for (key, value) in load::SAMPLES {
            patient.put(key, value).await?;
        }
        Ok(Self { members, links, endpoints, client: config.timeout(WRITE_TIME).connect()? })
    }

    /// Returns the output of a command.
    pub(super) async fn execute(&mut self, words: &[&str]) -> Result<String> {
        let (verb, target, delay) = match *words {
            [] | ["show" | "status"] => return Ok(self.show().await),
            ["help"] => return Ok(COMMANDS.to_owned()),
            ["heal"] => ("heal", "all", 0),
            ["slow", target, millis] => (
                "slow",
                target,
                millis.parse::<u16>().context("the delay is a number of milliseconds")?,
            ),
            [verb, target] if verb != "slow" => (verb, target, 0),
            _ => bail!("these are the commands:\n{COMMANDS}"),
        };
        let mut lines = Vec::new();
        for position in self.select(target).await? {
            let member = &mut self.members[position];
            let set_link = |is_deaf, is_mute| {
                let delay = Duration::from_millis(delay.into());
                self.links.send_modify(|links| {
                    links[position] = Link { is_deaf, is_mute, delay, ..links[position] }
                });
            };
            match verb {
                "kill" => member.stop(Signal::SIGKILL)?,
                "stop" => member.stop(Signal::SIGTERM)?,
                "start" => member.start(&self.links).await?,
                "restart" => {
                    member.stop(Signal::SIGTERM)?;
                    member.start(&self.links).await?;
                }
                "cut" | "silence" => set_link(true, true),
                "deafen" => set_link(true, false),
                "mute" => set_link(false, true),
                "heal" | "slow" => set_link(false, false),
                "damage" => lines.push(member.damage(load::VALUE.as_bytes()).await?),
                "log" => lines.push(member.last_log_lines()),
                _ => bail!("these are the commands:\n{COMMANDS}"),
            }
        }
        if lines.is_empty() {
            // Most elections have ended by then.
            tokio::time::sleep(Duration::from_millis(300)).await;
            lines.push(self.show().await);
        }
        Ok(lines.join("\n"))
    }

    async fn select(&mut self, word: &str) -> Result<Vec<usize>> {
        if word == "all" {
            return Ok((0..self.members.len()).collect());
        }
        for member in &mut self.members {
            let is_role = ["leader", "follower"].contains(&word);
            if member.name[1..] == *word.trim_start_matches('m')
                || (is_role && role(member).await == word)
            {
                return Ok(vec![member.position]);
            }
        }
        bail!("no member is {word:?} now:\n{}", self.show().await)
    }

    async fn show(&mut self) -> String {
        let mut lines = Vec::new();
        for member in &mut self.members {
            let role = role(member).await;
            let fault = match self.links.borrow()[member.position] {
                Link { is_deaf: true, is_mute: true, .. } => ", cut off",
                Link { is_deaf: true, .. } => ", deaf",
                Link { is_mute: true, .. } => ", mute",
                Link { delay: Duration::ZERO, .. } => "",
                Link { .. } => ", slow",
            };
            lines.push(format!("  {}  {}  {role}{fault}", member.name, member.client_url));
        }
        lines.join("\n")
    }
}

async fn role(member: &mut Member) -> &'static str {
    if !member.runs() {
        return "stopped";
    }
    match member.client.status().await {
        Ok(status) if status.leader == 0 => "no leader",
        Ok(status) if status.header.is_some_and(|header| header.member_id == status.leader) => {
            "leader"
        }
        Ok(_) => "follower",
        Err(_) => "no response",
    }
}
