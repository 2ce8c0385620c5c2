//! Carries out the requests of a member whose start repairs it.

use super::world::World;
use server::simulated::{ImageRefusal, ImageRequest, KnownCluster, Member, Neighbours};
use std::io;

/// The world, as host `from` reaches it.
pub(super) struct Surroundings<'a> {
    pub world: &'a mut World,
    pub from: usize,
    /// The members after the host has received a new id.
    pub admitted: Option<KnownCluster>,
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

    fn admit(&mut self, reports: &[KnownCluster]) -> Result<(u64, KnownCluster), String> {
        let leader =
            reports.iter().find_map(|report| self.leader(&report.url)).ok_or("no leader")?;
        let (id, cluster) =
            self.world.request_admission(self.from, leader).ok_or("not admitted yet")?;
        self.admitted = Some(cluster.clone());
        Ok((id, cluster))
    }
}
