//! Relays a call to all other members, for work that needs the consent of each.

use futures_util::future::join_all;
use grpc::{Code, Status};
use server::Server;
use std::borrow::Borrow;
use std::time::Duration;

/// The time after which a member counts as silent.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the ids of all members, if each of the others has executed the call. An error starts with `consequence`.
pub(super) async fn ask_all(
    server: &Server,
    name: &str,
    request: &impl prost::Message,
    consequence: &str,
) -> Result<Vec<u64>, Status> {
    let cluster = server.cluster();
    let others = cluster.members().filter(|member| member.id != server.id());
    let obstacles = others.map(|member| async move {
        let obstacle = match server.relay::<()>(member.id, name, request, TIMEOUT).await {
            Ok(Some(())) => return None,
            Ok(None) => "runs etcd or an earlier Quorate".to_owned(),
            Err(error) => format!("does not respond ({error})"),
        };
        Some(format!("the member {:?} ({:x}) {obstacle}", member.name, member.id))
    });
    let obstacles = Vec::from_iter(join_all(obstacles).await.into_iter().flatten());
    if !obstacles.is_empty() {
        return Err(refusal(consequence, &obstacles));
    }
    Ok(cluster.members().map(|member| member.id).collect())
}

pub(super) fn refusal(consequence: &str, obstacles: &[impl Borrow<str>]) -> Status {
    let obstacles = obstacles.join(", and ");
    let text = format!("{consequence}, because {obstacles}: upgrade, start or remove such members");
    Status::new(Code::FailedPrecondition, text)
}
