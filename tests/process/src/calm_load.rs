//! A load for a cluster without faults. During faults, a timeout is a valid outcome; so only this load notices a member
//! that drops requests.

use crate::{Cluster, wait_for_status};
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::{PutRequest, RangeRequest};
use bytes::Bytes;
use futures_util::future::try_join_all;
use tonic::Status;
use tonic::transport::Channel;

const WRITERS_PER_MEMBER: usize = 32;
const ROUNDS: usize = 8;
/// An overloaded machine can cause an election, which is a fault.
const ATTEMPTS: usize = 3;

impl Cluster {
    /// Lets many clients write and read at all members at once. No request is repeated.
    ///
    /// # Panics
    /// If a request fails, or a client does not read its own write.
    pub async fn assert_no_request_fails(&self) {
        let members = self.channels();
        for _ in 0..ATTEMPTS {
            let term_before = self.term().await;
            let writers = (0..WRITERS_PER_MEMBER * members.len()).map(|writer| {
                write(KvClient::new(members[writer % members.len()].clone()), writer)
            });
            let Err(error) = try_join_all(writers).await else { return };
            assert_ne!(
                self.term().await,
                term_before,
                "a request has failed without an election: {error}"
            );
        }
        panic!("the members hold elections without a fault");
    }

    async fn term(&self) -> u64 {
        wait_for_status(&self.members[self.leader().await]).await.raft_term
    }
}

async fn write(mut client: KvClient<Channel>, writer: usize) -> Result<(), Status> {
    let key = Bytes::from(format!("calm/{writer}"));
    for round in 0..ROUNDS {
        // Values from 1 byte to 16 KiB.
        let value = Bytes::from(vec![b'v'; 1 << (2 * ((writer + round) % ROUNDS))]);
        client.put(PutRequest { key: key.clone(), value: value.clone(), ..<_>::default() }).await?;
        let read = client.range(RangeRequest { key: key.clone(), ..<_>::default() }).await?;
        assert_eq!(read.get_ref().kvs.first().map(|pair| &pair.value), Some(&value));
    }
    Ok(())
}
