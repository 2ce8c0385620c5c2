//! Finds out what runs on a host. It needs no quorum.

use super::TOKEN_SETTING;
use super::journal::{Hashes, hash};
use crate::texts::reason;
use api::etcdserverpb as pb;
use api::quoratepb::{FactsRequest, FactsResponse};
use client::Config;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use net::Address;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::time::timeout;

const CONNECT_TIME: Duration = Duration::from_millis(2500);
const RESPONSE_TIME: Duration = Duration::from_secs(3);

pub enum State {
    /// The host refuses connections.
    Refusing,
    /// The network does not lead to its port, so a member may run there.
    Unreachable,
    /// It accepts connections, but serves no call. A member does that until it has joined or founded its cluster.
    Waiting,
    /// It responds, but one side does not accept the other, for this reason.
    Unverified(String),
    Running(Box<Running>),
}

pub struct Running {
    pub status: pb::StatusResponse,
    /// The settings with which it was reached.
    pub access: Config,
    /// Empty without a leader.
    pub members: Vec<pb::Member>,
    /// Empty for etcd, and for releases that do not report them.
    pub(super) settings: Hashes,
    pub(super) generations: Vec<String>,
}

impl Running {
    #[must_use]
    pub fn reports_settings(&self) -> bool {
        !self.settings.is_empty()
    }

    /// Returns `None` if the member does not report its token.
    #[must_use]
    pub fn has_token(&self, token: &str) -> Option<bool> {
        self.settings.get(TOKEN_SETTING).map(|own| *own == hash(token))
    }
}

/// Returns the state at each URL. `accesses` are the ways to try.
pub async fn observe_all(urls: Vec<String>, accesses: &[Config]) -> Vec<(String, State)> {
    let states = join_all(urls.iter().map(|url| observe(url, accesses))).await;
    urls.into_iter().zip(states).collect()
}

async fn observe(url: &str, accesses: &[Config]) -> State {
    let mut attempts = FuturesUnordered::from_iter(accesses.iter().map(async |access| {
        shake_hands(url, access).await?;
        examine(access.clone().only(url)).await.map_err(|error| match reason(error) {
            reason if reason.contains(api::WAITS_FOR_RESTORE) => State::Waiting,
            reason => State::Unverified(reason),
        })
    }));
    let mut state = State::Refusing;
    while let Some(result) = attempts.next().await {
        match (result, &state) {
            (Ok(running), _) => return State::Running(Box::new(running)),
            (Err(State::Refusing), _)
            | (Err(State::Unreachable), State::Waiting)
            | (_, State::Unverified(_)) => {}
            (Err(found), _) => state = found,
        }
    }
    state
}

async fn shake_hands(url: &str, access: &Config) -> Result<(), State> {
    let dialer = client::internal::http1_dialer(access)
        .map_err(|error| State::Unverified(error.to_string()))?;
    let address = Address::parse(url).map_err(|error| State::Unverified(error.to_string()))?;
    match timeout(RESPONSE_TIME, dialer.connect(&address, CONNECT_TIME)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) if error.kind() == ErrorKind::InvalidData => {
            Err(State::Unverified(error.to_string()))
        }
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Err(State::Refusing),
        Ok(Err(_)) => Err(State::Unreachable),
        Err(_) => Err(State::Waiting),
    }
}

async fn examine(access: Config) -> client::Result<Running> {
    let client =
        access.clone().requires_leader(false).allow_old().timeout(RESPONSE_TIME).connect()?;
    let status = client.status().await?;
    let request = FactsRequest { only_backup: true, ..FactsRequest::default() };
    let found = match client.call::<_, FactsResponse>("/quoratepb.Doctor/Facts", &request).await {
        Err(error) if error.code() == client::Code::Unimplemented => FactsResponse::default(),
        facts => facts?,
    };
    let settings = found.setting_hashes.iter().filter_map(|setting| setting.split_once('='));
    let has_current_list = status.leader != 0 && !status.is_learner;
    Ok(Running {
        members: if has_current_list {
            client.member_list(false).await?.members
        } else {
            Vec::new()
        },
        status,
        access,
        settings: settings.map(|(key, hash)| (key.to_owned(), hash.to_owned())).collect(),
        generations: found.key_generations,
    })
}
