//! The peer protocol. As in the real one, greetings travel only with requests: a stream has one when it is opened, and a
//! message without a stream is a request of its own.

use super::coverage::Point;
use super::world::World;
use apply::Image;
use lineage::Channel;
use raft::SnapshotStatus;
use raftpb::Message;
use server::simulated::{Caller, snapshot_index};

impl World {
    /// Returns the host that a request of host `from` for `url` reaches.
    pub(super) fn resolve(&self, from: usize, url: &str) -> Option<usize> {
        let owner = self.hosts[..self.size].iter().position(|host| host.url() == url)?;
        let to = if self.hosts[owner].misdirected_until > self.now { self.size } else { owner };
        self.has_route(from, to).then_some(to)
    }

    fn has_route(&self, from: usize, to: usize) -> bool {
        let is_isolated = |n: usize| self.hosts[n].isolated_until > self.now;
        is_isolated(from) == is_isolated(to) && self.hosts[to].proxy_fails_until <= self.now
    }

    /// Sends a request of host `from` to the member `id`. Returns the host that has accepted the request, and whether
    /// the sender has accepted the response.
    pub(super) fn request(&mut self, from: usize, id: u64) -> Option<(usize, bool)> {
        let sender = self.hosts[from].process.as_ref()?;
        let listed = sender.member.cluster().member(id).map(|member| member.peer_urls[0].clone());
        let url = listed.or_else(|| sender.remotes.get(&id).cloned())?;
        if self.hosts.iter().any(|host| *host.url() == url && host.proxy_fails_until > self.now) {
            self.coverage.hit(Point::ProxyErrors);
            if sender
                .member
                .takes_as_removal(self.rng.pick(&[403, 404, 410, 412, 503]), "access denied")
            {
                sender.member.own_removal_confirmed();
            }
        }
        let (to, own_url) = (self.resolve(from, &url)?, self.hosts[from].url().clone());
        if self.hosts[to].starting.is_some() {
            let caller =
                Caller { cluster_id: self.member(from)?.cluster_id(), urls: vec![own_url] };
            self.hosts[to].callers.insert(caller);
            return None;
        }
        let (sender, receiver) = (self.member(from)?, self.hosts[to].process.as_ref()?);
        let (own_id, is_connected) = (sender.id(), receiver.streams.contains_key(&sender.id()));
        if sender.cluster_id() != receiver.member.cluster_id() {
            return None;
        }
        let is_accepted =
            receiver.member.accepts(own_id, sender.greeting(id), Channel::Request { is_connected });
        let is_used = sender.accepts(id, receiver.member.greeting(own_id), Channel::Response);
        let is_removed = receiver.member.confirms_removal_of(own_id);
        if is_accepted && is_used && is_removed {
            sender.own_removal_confirmed();
        }
        if receiver.member.id() == id {
            self.greeted(from, to);
        }
        self.process(to)?.remotes.insert(own_id, own_url);
        (is_accepted && !is_removed).then_some((to, is_used))
    }

    pub(super) fn open_streams(&mut self, n: usize) {
        let Some(process) = self.process(n) else { return };
        let (own_id, cluster) = (process.member.id(), process.member.cluster());
        let ids = cluster.members().map(|member| member.id);
        let missing: Vec<_> =
            ids.filter(|id| *id != own_id && !process.streams.contains_key(id)).collect();
        for id in missing {
            let Some((host, true)) = self.request(n, id) else { continue };
            let Some(peer) =
                self.process(host).filter(|peer| peer.member.cluster().member(own_id).is_some())
            else {
                continue;
            };
            peer.attached.insert(own_id, n);
            self.process(n).expect("it has sent the request").streams.insert(id, (host, 0));
        }
        self.record_witnesses(n);
    }

    /// Closes the streams that have lost their route, their process or their member.
    pub(super) fn close_broken_streams(&mut self) {
        let is_open = |reader: usize, writer: usize| {
            let (from, to) =
                (self.hosts[reader].process.as_ref()?, self.hosts[writer].process.as_ref()?);
            let (from_id, to_id) = (from.member.id(), to.member.id());
            let is_removed = from.member.is_removed(to_id) || to.member.is_removed(from_id);
            let is_paired =
                from.streams.get(&to_id)?.0 == writer && *to.attached.get(&from_id)? == reader;
            (is_paired && !is_removed && self.has_route(reader, writer)).then_some((reader, writer))
        };
        let hosts = 0..self.hosts.len();
        let open: Vec<_> = hosts
            .clone()
            .flat_map(|reader| hosts.clone().filter_map(move |writer| is_open(reader, writer)))
            .collect();
        for n in hosts {
            let Some(process) = self.process(n) else { continue };
            process.streams.retain(|_, (writer, _)| open.contains(&(n, *writer)));
            process.attached.retain(|_, reader| open.contains(&(*reader, n)));
        }
    }

    pub(super) fn send(&mut self, from: usize, message: Message) {
        let stream =
            self.process(from).and_then(|process| process.attached.get(&message.to()).copied());
        let Some(to) = stream.or_else(|| Some(self.request(from, message.to())?.0)) else { return };
        self.check_message(from, to, &message);
        if let Some(receiver) = self.process(to) {
            receiver.member.receive(message);
        }
    }

    pub(super) fn send_snapshot(&mut self, from: usize, message: Message, mut image: Image) {
        let mut stream = Vec::new();
        let (id, mut status) = (message.to(), SnapshotStatus::Failure);
        if let Some(receiver) = self.request(from, id).and_then(|(to, _)| self.process(to))
            && apply::stream::write(&mut image, 0, &mut stream).is_ok()
            && receiver.member.receive_database(&mut &stream[..], snapshot_index(&message)).is_ok()
        {
            receiver.member.receive(message);
            status = SnapshotStatus::Finish;
        }
        if let Some(sender) = self.process(from) {
            sender.member.snapshot_sent(id, status);
        }
    }
}

/// Returns an image in the format of etcd's database, unless the store is damaged.
pub(super) fn database(mut image: Image) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    bolt::write_image(&mut image, bolt::PageBytes::default(), &mut bytes).ok().map(|_| bytes)
}
