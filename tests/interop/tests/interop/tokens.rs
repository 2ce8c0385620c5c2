//! Signed tokens in a cluster with one etcd and one Quorate member: each member accepts the tokens of the other, and
//! both return the same errors for invalid tokens.

use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::version::VERSION;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use process::users::{ROOT_PASSWORD, add_user, enable, log_in, permit, with_token};
use process::{Cluster, Options, Program, Server, subject};
use std::path::Path;
use testkit::certificates::rcgen::{KeyPair, PKCS_ED25519, PKCS_RSA_SHA256};
use tonic::Status;

const SECRET: &[u8] = b"a secret of both";

/// Returns the code and message of the error, or an empty string after success.
fn outcome<T>(result: Result<T, Status>) -> String {
    let error = result.err();
    error.map(|status| format!("{:?} {}", status.code(), status.message())).unwrap_or_default()
}

/// Sends a put, a read, and a request that only root may send.
async fn call(member: &Server, token: &str) -> [String; 3] {
    let mut kv = KvClient::new(member.channel());
    let put = pb::PutRequest { key: "/a".into(), ..Default::default() };
    let read = pb::RangeRequest { key: "/a".into(), ..Default::default() };
    let list = with_token(token, pb::AuthUserListRequest {});
    [
        outcome(kv.put(with_token(token, put)).await),
        outcome(kv.range(with_token(token, read)).await),
        outcome(AuthClient::new(member.channel()).user_list(list).await),
    ]
}

/// Starts a cluster with one Quorate and one etcd member, with this flag for tokens.
fn start(flag: &str) -> Option<Cluster> {
    let options = Options::without_sync().with_rare_elections().flag("--bcrypt-cost=4").flag(flag);
    Some(Cluster::start(&[subject(), Program::etcd(VERSION)?], &options))
}

/// Waits until all members have enabled authentication. Until then, a member ignores the tokens of requests.
async fn wait_for_authentication(cluster: &Cluster) {
    for member in &cluster.members {
        // A login waits until the member has applied all earlier requests.
        log_in(member, "root", ROOT_PASSWORD).await.unwrap();
    }
}

/// etcd checks the token of a forwarded promotion before it looks for the member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_forwards_the_token_of_a_promotion_to_an_etcd_leader() {
    let Some(cluster) = start("--auth-token=simple") else { return };
    let (quorate, etcd) = (&cluster.members[0], &cluster.members[1]);
    let status = MaintenanceClient::new(etcd.channel()).status(pb::StatusRequest {}).await;
    let status = status.unwrap().into_inner();
    let target_id = status.header.unwrap().member_id;
    if status.leader != target_id {
        let request = pb::MoveLeaderRequest { target_id };
        MaintenanceClient::new(quorate.channel()).move_leader(request).await.unwrap();
    }
    enable(etcd).await;
    wait_for_authentication(&cluster).await;
    let token = log_in(quorate, "root", ROOT_PASSWORD).await.unwrap();
    let request = with_token(&token, pb::MemberPromoteRequest { id: 9 });
    let promoted = ClusterClient::new(quorate.channel()).member_promote(request).await;
    assert_eq!(outcome(promoted), "NotFound etcdserver: member not found");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_are_valid_at_quorate_and_etcd_members() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("key");
    for (kind, method) in [(&PKCS_RSA_SHA256, "PS256"), (&PKCS_ED25519, "EdDSA")] {
        std::fs::write(&file, KeyPair::generate_for(kind).unwrap().serialize_pem()).unwrap();
        let flag = format!("--auth-token=jwt,priv-key={},sign-method={method}", file.display());
        let Some(cluster) = start(&flag) else { return };
        enable(&cluster.members[0]).await;
        wait_for_authentication(&cluster).await;
        for signer in &cluster.members {
            let root = log_in(signer, "root", ROOT_PASSWORD).await.unwrap();
            for member in &cluster.members {
                assert_eq!(call(member, &root).await, [""; 3], "{method}");
            }
        }
    }
}

fn sign(method: hmac::Algorithm, secret: &[u8], header: &str, claims: &str) -> String {
    let text = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
    let signature = hmac::sign(&hmac::Key::new(method, secret), text.as_bytes());
    format!("{text}.{}", BASE64.encode(signature))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorate_and_etcd_accept_and_reject_the_same_tokens() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("secret");
    std::fs::write(&file, SECRET).unwrap();
    let flag = format!("--auth-token=jwt,priv-key={},sign-method=HS256", file.display());
    let Some(cluster) = start(&flag) else { return };
    let [quorate, etcd] = &cluster.members[..] else { panic!("the cluster has two members") };
    let first = enable(quorate).await;
    wait_for_authentication(&cluster).await;
    add_user(etcd, &first, "ann", "one").await;
    let root = log_in(etcd, "root", ROOT_PASSWORD).await.unwrap();
    permit(quorate, &root, "ann").await;
    let status = pb::AuthStatusRequest {};
    let root = log_in(quorate, "root", ROOT_PASSWORD).await.unwrap();
    let status = AuthClient::new(quorate.channel()).auth_status(with_token(&root, status)).await;
    let now = status.unwrap().into_inner().auth_revision;

    let hs256 = r#"{"alg":"HS256","typ":"JWT"}"#;
    let claims = |rest: &str| sign(hmac::HMAC_SHA256, SECRET, hs256, &format!("{{{rest}}}"));
    let ann = format!(r#""username":"ann","revision":{now}"#);
    let full = format!("{{{ann}}}");
    let valid = claims(&ann);
    let (signed, signature) = valid.rsplit_once('.').unwrap();
    let (header, _) = signed.split_once('.').unwrap();
    let is_root = BASE64.encode(format!(r#"{{"username":"root","revision":{now}}}"#));
    let tokens = [
        ("valid", valid.clone()),
        ("of root", root.clone()),
        ("with a scheme", format!("Bearer {valid}")),
        ("with another scheme", format!("bearer {valid}")),
        ("at an old revision", first),
        ("at a future revision", claims(&format!(r#""username":"ann","revision":{}"#, now + 1))),
        ("at no revision", claims(r#""username":"ann""#)),
        ("at revision 0", claims(r#""username":"ann","revision":0"#)),
        ("at a revision in quotes", claims(&format!(r#""username":"ann","revision":"{now}""#))),
        ("expired", claims(&format!(r#"{ann},"exp":1700000000"#))),
        ("with an expiry time", claims(&format!(r#"{ann},"exp":4000000000"#))),
        ("with a fractional expiry time", claims(&format!(r#"{ann},"exp":4000000000.5"#))),
        ("expired at 0", claims(&format!(r#"{ann},"exp":0"#))),
        ("with an invalid expiry time", claims(&format!(r#"{ann},"exp":"soon""#))),
        ("with null as expiry time", claims(&format!(r#"{ann},"exp":null"#))),
        ("not valid yet", claims(&format!(r#"{ann},"nbf":4000000000"#))),
        ("issued later", claims(&format!(r#"{ann},"iat":4000000000,"iss":"x","aud":["y"]"#))),
        ("without a user", claims(&format!(r#""revision":{now}"#))),
        ("of an empty name", claims(&format!(r#""username":"","revision":{now}"#))),
        ("with a number as user", claims(&format!(r#""username":7,"revision":{now}"#))),
        ("of an unknown user", claims(&format!(r#""username":"bob","revision":{now}"#))),
        ("with two users", claims(&format!(r#""username":"root",{ann}"#))),
        ("signed with another key", sign(hmac::HMAC_SHA256, b"another", hs256, &full)),
        (
            "signed with another method",
            sign(hmac::HMAC_SHA384, SECRET, r#"{"alg":"HS384"}"#, &full),
        ),
        ("without a method", sign(hmac::HMAC_SHA256, SECRET, r#"{"typ":"JWT"}"#, &full)),
        ("with the method none", sign(hmac::HMAC_SHA256, SECRET, r#"{"alg":"none"}"#, &full)),
        (
            "with the method none, unsigned",
            format!("{}.{is_root}.", BASE64.encode(r#"{"alg":"none"}"#)),
        ),
        ("with the signature of another token", format!("{header}.{is_root}.{signature}")),
        ("unsigned", signed.to_owned()),
        ("with an additional part", format!("{valid}.{signature}")),
        ("with padding", format!("{valid}=")),
        ("simple", "abcdefghijklmnop.7".to_owned()),
        ("three dots", "...".to_owned()),
        ("a word", "x".to_owned()),
    ];
    let mut rejected = 0;
    for (kind, token) in &tokens {
        // Repeat the call, because the Quorate member may cache verified tokens.
        for _ in 0..2 {
            let (from_quorate, from_etcd) = (call(quorate, token).await, call(etcd, token).await);
            assert_eq!(from_quorate, from_etcd, "a token {kind}: {token}");
            rejected += usize::from(!from_quorate[0].is_empty());
        }
    }
    assert_eq!(call(quorate, &valid).await[..2], ["", ""]);
    assert!(rejected > tokens.len(), "only {rejected} of {} are rejected", 2 * tokens.len());
}

/// A member with only the public key verifies tokens, but cannot issue them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_public_key_alone_cannot_sign() {
    let folder = tempfile::tempdir().unwrap();
    let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    let (private, public) = (folder.path().join("key"), folder.path().join("pub"));
    std::fs::write(&private, key.serialize_pem()).unwrap();
    std::fs::write(&public, key.public_key_pem()).unwrap();
    let flag = |option: &str, file: &Path| {
        format!("--auth-token=jwt,{option}={},sign-method=EdDSA", file.display())
    };
    let Some(etcd) = Program::etcd(VERSION) else { return };
    let options = Options::without_sync().flag("--bcrypt-cost=4");
    let signer = Server::start(&subject(), options.clone().flag(&flag("priv-key", &private)));
    let root = enable(&signer).await;
    let mut results = Vec::new();
    for program in [subject(), etcd] {
        let mut server = Server::start(&program, options.clone());
        enable(&server).await;
        server.terminate();
        tokio::task::block_in_place(|| server.wait_for_exit());
        server.add_flag(&flag("pub-key", &public));
        tokio::task::block_in_place(|| server.restart());
        let login = outcome(log_in(&server, "root", ROOT_PASSWORD).await);
        let wrong = outcome(log_in(&server, "root", "wrong").await);
        results.push((login, wrong, call(&server, &root).await));
    }
    assert_eq!(results[0], results[1]);
    assert_eq!(results[0].2, [""; 3]);
    assert!(results[0].0.contains("verify-only"), "{results:?}");
}
