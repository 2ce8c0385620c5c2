//! `--root-password-file`: no client is served before authentication is enabled.

use api::authpb::UserAddOptions;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::{AuthUserAddRequest, RangeRequest};
use quorate_process::{Cluster, Options, Server, subject, users};
use std::time::Duration;
use tonic::Code;

/// Sends reads without a user until the member responds, and checks that its first response is a rejection.
async fn assert_closed(member: &Server) {
    let read = RangeRequest { key: "a".into(), serializable: true, ..<_>::default() };
    let first_response = async {
        loop {
            match KvClient::new(member.channel()).range(read.clone()).await {
                Err(status) if status.code() == Code::Unavailable => {}
                response => break response,
            }
        }
    };
    let response = tokio::time::timeout(Duration::from_secs(60), first_response).await;
    let status = response.expect("the member starts").expect_err("the read has no user");
    assert_eq!(status.message(), "etcdserver: user name is empty");
}

fn password_flag(password: &str) -> (tempfile::NamedTempFile, String) {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, password).expect("the disk has space");
    let flag = format!("--root-password-file={}", file.path().display());
    (file, flag)
}

#[tokio::test]
async fn members_enable_authentication_together_and_keep_the_first_password() {
    let (file, flag) = password_flag("first\r\n");
    let options = Options::without_sync().flag(&flag).flag("--bcrypt-cost=4");
    let mut cluster = Cluster::start(&[subject(), subject(), subject()], &options);
    for member in &cluster.members {
        assert_closed(member).await;
    }
    std::fs::write(&file, "second").unwrap();
    cluster.members[0].kill();
    cluster.members[0].restart();
    assert!(users::log_in(&cluster.members[0], "root", "second").await.is_err());
    users::log_in(&cluster.members[0], "root", "first").await.unwrap();
}

#[tokio::test]
async fn a_root_that_was_added_without_authentication_gets_the_password() {
    let (_file, flag) = password_flag("secret");
    for no_password in [false, true] {
        let mut member = Server::start(&subject(), Options::without_sync());
        let (name, password) = ("root".to_owned(), "other".to_owned());
        let options = Some(UserAddOptions { no_password });
        let add = AuthUserAddRequest { name, password, options, ..<_>::default() };
        AuthClient::new(member.channel()).user_add(add).await.unwrap();
        member.kill();
        member.add_flag(&flag);
        member.spawn();
        assert_closed(&member).await;
        users::log_in(&member, "root", "secret").await.unwrap();
    }
}
