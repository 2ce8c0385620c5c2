//! Carries out the requests of a member that starts.

use super::coverage::Point;
use super::world::World;
use crate::seeds::Simulated as _;
use server::Fatal;
use server::simulated::{
    Admission, Caller, Change, ImageRefusal, ImageRequest, JoinedCluster, KnownCluster, Member,
    Neighbours, Refusal, StartReply,
};
use std::io;

/// The world, as host `from` reaches it.
pub(super) struct Surroundings<'a> {
    pub world: &'a mut World,
    pub from: usize,
    /// The members after the host has received a new id.
    pub admitted: Option<JoinedCluster>,
}

impl Surroundings<'_> {
    fn member(&self, url: &str) -> Option<&Member> {
        self.world.member(self.world.resolve(self.from, url)?)
    }

    fn leader(&self, url: &str) -> Option<usize> {
        let (member, leader) =
            (self.member(url)?, self.world.leader_of(self.world.resolve(self.from, url)?)?);
        (member.cluster() == self.world.member(leader)?.cluster()).then_some(leader)
    }

    fn state(&self, url: &str) -> Option<StartReply> {
        match &self.world.hosts[self.world.resolve(self.from, url)?].starting {
            Some((starting, ..)) => starting.reply.clone(),
            None => self.member(url)?.report(url).map(StartReply::Cluster),
        }
    }

    /// Makes the next membership change that the leader decides on. Returns the member's entry if none is needed.
    fn request_admission(&mut self, leader: usize) -> Option<JoinedCluster> {
        let (n, world) = (self.from, &mut *self.world);
        if leader == world.size {
            world.violated(
                "members join only their own cluster",
                format!("{n} joins the other one"),
            );
        }
        let (process, config) = (world.hosts[leader].process.as_ref()?, &world.hosts[n].config);
        let new = member::Member::new("", config.advertise_peer_urls.clone(), "", Some(world.now));
        let applicant =
            member::Member { client_urls: config.advertise_client_urls.clone(), ..new.clone() };
        let is_at_url = world.resolve(leader, &new.peer_urls[0]) == Some(n);
        let change = match process
            .member
            .admission(&applicant, |id| process.streams.contains_key(&id), is_at_url)
            .ok()?
        {
            Admission::Use(id) => {
                let KnownCluster { id: cluster_id, members, version, .. } =
                    process.member.report("")?;
                world.coverage.hit(Point::Joins);
                return Some(JoinedCluster { id, cluster_id, version, members });
            }
            // The leader would reject the change when it applies it.
            Admission::Add if process.member.cluster().members().any(|other| other.is_learner) => {
                return None;
            }
            Admission::Add => Change::Add(member::Member { is_learner: true, ..new }),
            Admission::Replace(id) => {
                if n > world.size {
                    world.violated(
                        "a copy on another machine has no member removed",
                        format!("{n} replaces {id:x}"),
                    );
                }
                Change::Remove(id)
            }
        };
        world.change_members(leader, &change);
        world.hosts[n].start_at = world.now + 2;
        None
    }
}

impl Neighbours for Surroundings<'_> {
    fn report(&mut self, url: &str) -> Option<KnownCluster> {
        self.member(url)?.report(url)
    }

    fn has_quorum(&mut self, url: &str) -> bool {
        self.leader(url).is_some()
    }

    fn lost_id(&mut self, url: &str) -> Option<u64> {
        self.world.hosts[self.world.resolve(self.from, url)?].starting.as_ref()?.0.lost_id()
    }

    fn image(
        &mut self,
        url: &str,
        request: &ImageRequest,
    ) -> Result<Box<dyn io::Read>, ImageRefusal> {
        let mut response =
            self.member(url).ok_or(ImageRefusal::Other(String::new()))?.image_response(request)?;
        if self.world.rng.per_mille(100) {
            response.truncate(self.world.random_below(response.len()));
        }
        Ok(Box::new(io::Cursor::new(response)))
    }

    fn admit(&mut self, reports: &[KnownCluster], _: bool) -> Result<JoinedCluster, Refusal> {
        let leader = reports
            .iter()
            .find_map(|report| self.world.leader_of(self.world.resolve(self.from, &report.url)?));
        self.admitted = self.request_admission(leader.ok_or(Refusal::NoLeader)?);
        self.admitted.clone().ok_or(Refusal::Other("not admitted yet".to_owned()))
    }

    fn own_entry(&mut self) -> Result<JoinedCluster, Fatal> {
        unreachable!("no host has --initial-cluster-state=existing")
    }

    fn states(&mut self, members: &[Vec<String>]) -> Vec<StartReply> {
        let is_misled = members
            .iter()
            .any(|urls| self.world.resolve(self.from, &urls[0]) == Some(self.world.size));
        self.world.coverage.add(Point::ForeignReplies, is_misled.into());
        members
            .iter()
            .map(|urls| self.state(&urls[0]).unwrap_or(StartReply::Failed(String::new())))
            .collect()
    }

    fn callers(&mut self) -> Vec<Caller> {
        self.world.hosts[self.from].callers.iter().cloned().collect()
    }
}
