//! One of the two servers. Sends it the steps of a program, and removes from its responses the ids and terms that
//! differ between servers.

use crate::permitted::mask;
use crate::revisions::{CONTACTED, resolve};
use crate::session::{ROOT, Session};
use crate::watches::{Items, Stream};
use crate::{Request, Response, Step};
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, RangeRequest, RangeResponse, ResponseHeader,
    StatusRequest,
};
use api::v3electionpb::election_client::ElectionClient;
use api::v3electionpb::{LeaderRequest, LeaderResponse};
use process::fold;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Status};

/// Response timeout. etcd's own timeout for a proposal is 7 s.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// The result of a step.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum StepResult {
    Unary(Box<Response>),
    /// The messages of a range stream, and the error at its end.
    RangeStream(Vec<RangeResponse>, Option<(Code, String)>),
    Renewed(Option<LeaseKeepAliveResponse>),
    Leader(Option<LeaderResponse>),
    Rejected(Code, String),
    Created(Items),
    Settled(BTreeMap<u8, BTreeMap<i64, Items>>),
    Nothing,
    /// Timeout or connection error. This is always a failure, even if the other server has the same result.
    Lost(String),
}

/// The ids of a server, with its term at the time of connection, and the log index from which its entries are counted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity {
    cluster: u64,
    member: u64,
    term: u64,
    index: u64,
}

/// A server with its session and its watch streams.
#[derive(Debug)]
pub(crate) struct Server {
    session: Session,
    identity: Identity,
    streams: BTreeMap<u8, Stream>,
    /// Whether a request may have been denied since the last status. Only etcd gives such a request an entry.
    may_lack_entries: bool,
}

/// Parts of the errors that a denied request can have. An alarm takes precedence over the permissions.
const DENIALS: [&str; 5] =
    ["permission denied", "user name", "auth store is old", "space exceeded", "corrupt cluster"];

impl Server {
    /// Connects to a server. Also returns the revision of its store.
    pub(crate) async fn connect(channel: Channel) -> (Self, i64) {
        let session = Session::new(channel);
        let response = Request::Status(StatusRequest {}).send(session.user_channel()).await;
        let Ok(Response::Status(status)) = response else { panic!("no status: {response:?}") };
        let header = status.header.expect("the status has a header");
        let identity = Identity {
            cluster: header.cluster_id,
            member: header.member_id,
            term: header.raft_term,
            index: status.raft_index,
        };
        (
            Self { session, identity, streams: BTreeMap::new(), may_lack_entries: false },
            header.revision,
        )
    }

    /// Runs a step. `revision` is the current revision of the store.
    pub(crate) async fn send(&mut self, step: &Step, revision: i64) -> StepResult {
        let step = resolve(step, revision, self.identity.member);
        let result = tokio::time::timeout(RESPONSE_TIMEOUT, self.run_step(step, revision)).await;
        result.unwrap_or_else(|_elapsed| {
            StepResult::Lost(format!("no response within {RESPONSE_TIMEOUT:?}"))
        })
    }

    async fn run_step(&mut self, step: Step, revision: i64) -> StepResult {
        match step {
            Step::Unary(request) => match request.send(self.session.user_channel()).await {
                Ok(mut response) => {
                    if let Response::Status(status) = &response
                        && std::mem::take(&mut self.may_lack_entries)
                    {
                        self.identity.index = status.raft_index;
                    }
                    self.identity.replace_ids(&mut response);
                    mask(&mut response);
                    StepResult::Unary(Box::new(response))
                }
                Err(status) => {
                    self.may_lack_entries |=
                        DENIALS.iter().any(|text| status.message().contains(text));
                    rejected(&status)
                }
            },
            Step::RangeStream(request) => self.range_stream(request).await,
            Step::KeepAlive(request) => self.renew_once(request).await,
            Step::Observe(request) => self.observe(request).await,
            Step::Watch(stream, request) => {
                let stream = match self.streams.entry(stream) {
                    std::collections::btree_map::Entry::Occupied(open) => open.into_mut(),
                    std::collections::btree_map::Entry::Vacant(entry) => {
                        match Stream::open(self.session.user_channel()).await {
                            Ok(stream) => entry.insert(stream),
                            Err(status) => return rejected(&status),
                        }
                    }
                };
                match stream.send(request, revision).await {
                    Ok(items) => StepResult::Created(items),
                    Err(status) => rejected(&status),
                }
            }
            Step::Switch(user, log_in) => match self.session.switch(user, log_in).await {
                Ok(()) => StepResult::Nothing,
                Err(status) => rejected(&status),
            },
            Step::Close(stream) => {
                self.streams.remove(&stream);
                StepResult::Nothing
            }
            Step::Settle => {
                for (number, stream) in &mut self.streams {
                    if let Err(status) = stream.settle(revision).await {
                        return StepResult::Lost(format!("watch stream {number}: {status}"));
                    }
                }
                let received =
                    |(&number, stream): (&u8, &Stream)| (number, stream.received().clone());
                StepResult::Settled(self.streams.iter().map(received).collect())
            }
        }
    }

    /// Switches to root with a new token, if there are users. Returns the previous user.
    pub(crate) async fn switch_to_root(&mut self) -> u8 {
        let user = self.session.user();
        if self.session.has_users() {
            // While authentication is disabled, the server issues no token, and none is needed.
            drop(self.session.switch(ROOT, true).await);
        }
        user
    }

    /// Switches back to a previous user.
    pub(crate) async fn switch_back(&mut self, user: u8) {
        drop(self.session.switch(user, false).await);
    }

    /// Returns the highest start revision of all watchers.
    pub(crate) fn max_start_revision(&self) -> i64 {
        self.streams.values().map(Stream::max_start_revision).max().unwrap_or(0)
    }

    /// Returns true if all watchers must catch up before this step, because it would change the events that they
    /// receive.
    pub(crate) fn needs_settle(&self, step: &Step) -> bool {
        match step {
            Step::Unary(Request::Compact(_)) | Step::Close(_) => {
                self.streams.values().any(Stream::affected_by_compaction)
            }
            Step::Watch(stream, request) => {
                let cancels = matches!(
                    request.request_union,
                    Some(api::etcdserverpb::watch_request::RequestUnion::CancelRequest(_))
                );
                cancels && self.streams.contains_key(stream)
            }
            _ => false,
        }
    }

    async fn range_stream(&mut self, request: RangeRequest) -> StepResult {
        let client = KvClient::new(self.session.user_channel());
        let mut client = client.max_decoding_message_size(usize::MAX);
        let mut messages = Vec::new();
        let mut stream = match client.range_stream(request).await {
            Ok(stream) => stream.into_inner(),
            Err(status) => return rejected(&status),
        };
        loop {
            match stream.message().await {
                Ok(Some(message)) => {
                    let mut message = message.range_response.unwrap_or_default();
                    self.identity.replace_in_header(message.header.as_mut());
                    messages.push(message);
                }
                Ok(None) => return StepResult::RangeStream(messages, None),
                Err(status) => {
                    let error = (status.code(), fold(status.message()).into_owned());
                    return StepResult::RangeStream(messages, Some(error));
                }
            }
        }
    }

    async fn renew_once(&mut self, request: LeaseKeepAliveRequest) -> StepResult {
        let mut client = LeaseClient::new(self.session.user_channel());
        let requests = futures_util::stream::iter([request]);
        let call = async { client.lease_keep_alive(requests).await?.into_inner().message().await };
        match call.await {
            Ok(mut renewal) => {
                self.identity.replace_in_header(
                    renewal.as_mut().and_then(|renewal| renewal.header.as_mut()),
                );
                StepResult::Renewed(renewal)
            }
            Err(status) => rejected(&status),
        }
    }

    async fn observe(&mut self, request: LeaderRequest) -> StepResult {
        let mut client = ElectionClient::new(self.session.user_channel());
        let call = async { client.observe(request).await?.into_inner().message().await };
        match call.await {
            Ok(mut received) => {
                self.identity.replace_in_header(
                    received.as_mut().and_then(|received| received.header.as_mut()),
                );
                StepResult::Leader(received)
            }
            Err(status) => rejected(&status),
        }
    }
}

impl StepResult {
    /// Returns the store's revision from the response header.
    pub(crate) fn revision(&mut self) -> Option<i64> {
        match self {
            StepResult::Unary(response) => response.header_mut().map(|header| header.revision),
            StepResult::Leader(Some(received)) => received.header.map(|header| header.revision),
            _ => None,
        }
    }
}

impl Identity {
    /// Replaces the values that identify this server, so that responses of two servers can be compared.
    fn replace_ids(self, response: &mut Response) {
        self.replace_in_header(response.header_mut());
        match response {
            Response::Status(status) => {
                self.replace_member(&mut status.leader);
                self.replace_term(&mut status.raft_term);
                status.raft_index = status.raft_index.wrapping_sub(self.index);
                status.raft_applied_index = status.raft_applied_index.wrapping_sub(self.index);
                for error in &mut status.errors {
                    *error = fold(error).replace(&self.member.to_string(), "ME");
                }
            }
            Response::Alarm(alarm) => {
                alarm.alarms.iter_mut().for_each(|alarm| self.replace_member(&mut alarm.member_id));
            }
            Response::Members(members) => {
                members.members.iter_mut().for_each(|member| self.replace_member(&mut member.id));
            }
            _ => {}
        }
    }

    /// Unexpected ids and terms are not replaced, so they are reported as a difference.
    fn replace_in_header(self, header: Option<&mut ResponseHeader>) {
        let Some(header) = header else { return };
        if header.cluster_id == self.cluster {
            header.cluster_id = 1;
        }
        self.replace_member(&mut header.member_id);
        self.replace_term(&mut header.raft_term);
    }

    fn replace_member(self, id: &mut u64) {
        if *id == self.member {
            *id = CONTACTED;
        }
    }

    fn replace_term(self, term: &mut u64) {
        if *term == self.term {
            *term = 1;
        }
    }
}

fn rejected(status: &Status) -> StepResult {
    // Only an error of the client, such as a broken connection, has a source.
    if let Some(cause) = std::error::Error::source(status) {
        return StepResult::Lost(format!("{status:?}: {cause}"));
    }
    StepResult::Rejected(status.code(), fold(status.message()).into_owned())
}
