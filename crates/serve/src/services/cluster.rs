//! The gRPC service `Cluster`, which lists, adds, updates, promotes and removes members.

use crate::call::gate::Call;
use crate::responses::member_message;
use crate::status::status;
use api::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse, ResponseHeader,
};
use grpc::Status;
use std::time::{SystemTime, UNIX_EPOCH};

/// Parses and sorts the URLs of a new member.
pub(crate) fn check_urls(request: &MemberAddRequest) -> Result<Vec<String>, Status> {
    let urls = member::parse_urls(request.peer_urls.iter().map(String::as_str));
    Ok(urls.map_err(|_| api::Error::MemberBadUrls)?)
}

pub(crate) async fn member_add(
    call: Call<'_>,
    request: MemberAddRequest,
) -> Result<MemberAddResponse, Status> {
    let urls = check_urls(&request)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    // The id is computed from the URLs and the time in seconds. So a removed member gets another id if it is added
    // again with the same URLs in a later second.
    //
    // The first `""` is the name, which the member publishes later. The second `""` is the cluster token, which only
    // the ids of initial members depend on.
    let mut added = member::Member::new("", urls, "", Some(now.as_secs()));
    added.is_learner = request.is_learner;
    let cluster = call.server().add_member(&added).await.map_err(status)?;
    let (member, members) = (Some(member_message(&added)), list(&cluster));
    Ok(MemberAddResponse { header: header(call), member, members })
}

pub(crate) async fn member_remove(
    call: Call<'_>,
    MemberRemoveRequest { id }: MemberRemoveRequest,
) -> Result<MemberRemoveResponse, Status> {
    let removed = call.server().remove_member(id).await;
    let members = list(&*removed.map_err(status)?);
    Ok(MemberRemoveResponse { header: header(call), members })
}

pub(crate) async fn member_update(
    call: Call<'_>,
    MemberUpdateRequest { id, peer_urls }: MemberUpdateRequest,
) -> Result<MemberUpdateResponse, Status> {
    // Compat: as in etcd, an update does not validate or sort the URLs.
    let updated = call.server().update_member(id, peer_urls).await;
    let members = list(&*updated.map_err(status)?);
    Ok(MemberUpdateResponse { header: header(call), members })
}

pub(crate) async fn member_list(
    call: Call<'_>,
    request: MemberListRequest,
) -> Result<MemberListResponse, Status> {
    if request.linearizable {
        call.server().linearizable().await.map_err(status)?;
    }
    let members = list(&call.server().cluster());
    let header = Some(call.server().headers().at(0));
    Ok(MemberListResponse { header, members })
}

pub(crate) async fn member_promote(
    call: Call<'_>,
    MemberPromoteRequest { id }: MemberPromoteRequest,
) -> Result<MemberPromoteResponse, Status> {
    let token = call.caller().credentials.token.as_deref();
    let promoted = call.server().promote_member_with_token(id, token).await;
    let members = promoted.map_err(status)?.iter().map(member_message).collect();
    Ok(MemberPromoteResponse { header: header(call), members })
}

/// Returns the header of a response. Compat: as in etcd, responses about members have the revision 0.
fn header(call: Call<'_>) -> Option<ResponseHeader> {
    Some(call.server().headers().at(0))
}

fn list(cluster: &member::Cluster) -> Vec<Member> {
    cluster.members().map(member_message).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::caller::Caller;
    use crate::methods::Method;
    use crate::testing;

    /// The id of a removed member can never be used again, but its URLs can.
    #[tokio::test]
    async fn the_id_of_a_new_member_is_not_derived_from_its_urls_alone() {
        let (member, caller) = (testing::Member::start().await, Caller::default());
        // The listener only reserves a port for the new member, which never responds.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let urls =
            vec![format!("http://{}", listener.local_addr().expect("the listener is bound"))];
        let request = MemberAddRequest { peer_urls: urls.clone(), is_learner: true };
        let call = member.call(&caller, Method::MemberAdd).await;
        // A learner does not count for the quorum, so it can be added although it is not running.
        let added = member_add(call, request).await.expect("a learner needs no connection");
        let id = added.member.expect("the new member").id;
        // `None` computes the id from the URLs alone.
        assert_ne!(id, member::Member::new("", urls, "", None).id);
        let removed = member_remove(call, MemberRemoveRequest { id }).await;
        assert_eq!(removed.expect("the member exists").members.len(), 1);
        member.server.stop().await;
    }
}
