//! The commands `member`, `alarm`, `move-leader` and `downgrade`.

use super::{ignore_arguments, no_arguments, one_argument, utf8_name};
use crate::command::{Call, Word};
use crate::exit::Exit;
use crate::output::{AddedMember, AlarmList, MemberList, Preformatted};
use api::etcdserverpb::downgrade_request::DowngradeAction;
use api::etcdserverpb::{AlarmResponse, ResponseHeader};
use go::parse_uint;

fn member_id(word: &Word) -> Result<u64, Exit> {
    let bad = |why| Exit::bad_args(format!("bad member ID arg ({why}), expecting ID in Hex"));
    parse_uint(word, 16).map_err(bad)
}

/// Returns the line that reports a membership change, such as "Member 1 removed from cluster 2".
fn member_change_text(id: u64, action: &str, header: Option<ResponseHeader>) -> String {
    let cluster = header.unwrap_or_default().cluster_id;
    format!("Member {id:16x} {action} cluster {cluster:16x}\n")
}

const NO_URLS: &str = "member peer urls not provided";

fn peer_urls(call: &Call) -> Result<Vec<String>, Exit> {
    let urls = call.text("peer-urls");
    if urls.is_empty() {
        return Err(Exit::bad_args(NO_URLS));
    }
    let check = |url: &str| {
        check_peer_url(url).map_err(|reason| {
            // A comma may have split a password, so a list with an `@` is redacted as a whole.
            let shown = net::redact_credentials(if urls.contains('@') { urls } else { url });
            Exit::error(format!("{reason}: {shown}"))
        })
    };
    urls.split(',').map(check).collect()
}

/// Checks a peer URL as etcd's clients do, and returns it unchanged. For `member add`, the server also rejects an
/// invalid URL, but its error does not contain the reason. For `member update`, the server does not check URLs.
fn check_peer_url(url: &str) -> Result<String, &'static str> {
    let trimmed = url.trim();
    let (scheme, rest) = trimmed.split_once("://").unwrap_or(("", trimmed));
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let reason = match scheme {
        "unix" | "unixs" => return Ok(url.to_owned()),
        "http" | "https" if !host.contains(':') => {
            "URL address does not have the form \"host:port\""
        }
        "http" | "https" if !path.is_empty() => "URL must not contain a path",
        "http" | "https" => return Ok(url.to_owned()),
        _ => "URL scheme must be http, https, unix, or unixs",
    };
    Err(reason)
}

pub(crate) async fn add(call: &mut Call) -> Result<(), Exit> {
    let name = match &call.args[..] {
        [] => return Err(Exit::bad_args("member name not provided")),
        [word] => utf8_name(word)?,
        words => {
            let words = words.iter().map(|word| String::from_utf8_lossy(word));
            let urls = words.filter(|word| word.to_lowercase().starts_with("http"));
            let hints =
                urls.map(|url| format!(", did you mean --peer-urls={}", go::shell_word(&url)));
            return Err(Exit::bad_args(format!("too many arguments{}", hints.collect::<String>())));
        }
    };
    let urls = peer_urls(call)?;
    let is_learner = call.switch("learner");
    let response = call.connect().await?.member_add(urls, is_learner).await?;
    let peer_urls = call.text("peer-urls").to_owned();
    call.show(&AddedMember { name: &name, peer_urls: &peer_urls, response })
}

pub(crate) async fn remove(call: &mut Call) -> Result<(), Exit> {
    let id = member_id(one_argument(call, "member ID is not provided")?)?;
    let response = call.connect().await?.member_remove(id).await?;
    let text = member_change_text(id, "removed from", response.header);
    call.show(&Preformatted { text, response, has_hex_ids: true })
}

pub(crate) async fn update(call: &mut Call) -> Result<(), Exit> {
    let id = member_id(one_argument(call, "member ID is not provided")?)?;
    let urls = peer_urls(call)?;
    let response = call.connect().await?.member_update(id, urls).await?;
    let text = member_change_text(id, "updated in", response.header);
    call.show(&Preformatted { text, response, has_hex_ids: true })
}

pub(crate) async fn promote(call: &mut Call) -> Result<(), Exit> {
    let id = member_id(one_argument(call, "member ID is not provided")?)?;
    let response = call.connect().await?.member_promote(id).await?;
    let text = member_change_text(id, "promoted in", response.header);
    call.show(&Preformatted { text, response, has_hex_ids: true })
}

pub(crate) async fn list(call: &mut Call) -> Result<(), Exit> {
    ignore_arguments(call);
    let is_linearizable = !super::keys::is_serializable(call)?;
    let members = call.connect().await?.member_list(is_linearizable).await?;
    call.show(&MemberList(members))
}

pub(crate) async fn alarms(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "alarm list command accepts no arguments")?;
    let alarms = call.connect().await?.alarms().await?;
    call.show(&AlarmList(alarms))
}

/// Disarms all alarms, one after the other.
pub(crate) async fn disarm(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "alarm disarm command accepts no arguments")?;
    let client = call.connect().await?;
    // Compat: the response has no header, as it combines several responses.
    let mut disarmed = AlarmResponse::default();
    for alarm in client.alarms().await?.alarms {
        disarmed.alarms.extend(client.disarm(alarm).await?.alarms);
    }
    call.show(&AlarmList(disarmed))
}

pub(crate) async fn move_leader(call: &mut Call) -> Result<(), Exit> {
    let to = one_argument(call, "move-leader command needs 1 argument")?;
    let to = parse_uint(to, 16).map_err(Exit::bad_args)?;
    let client = call.connect().await?;
    let endpoints = call.endpoints()?;
    // Only the leader accepts the request, so search for its endpoint.
    for endpoint in &endpoints {
        let client = client.at(endpoint)?;
        let status = client.status().await?;
        let from = status.leader;
        if status.header.unwrap_or_default().member_id == from {
            let response = client.move_leader(to).await?;
            let text = format!("Leadership transferred from {from:x} to {to:x}\n");
            return call.show(&Preformatted { text, response, has_hex_ids: false });
        }
    }
    Err(Exit::bad_args(format!("no leader endpoint given at [{}]", endpoints.join(" "))))
}

pub(crate) async fn downgrade(call: &mut Call, action: DowngradeAction) -> Result<(), Exit> {
    let verb = action.as_str_name().to_lowercase();
    let version = match &call.args[..] {
        _ if action == DowngradeAction::Cancel => {
            ignore_arguments(call);
            String::new()
        }
        [] => return Err(Exit::bad_args("TARGET_VERSION not provided")),
        [version] if version.is_empty() => {
            return Err(Exit::bad_args("target version not provided"));
        }
        [version] => utf8_name(version)?,
        _ => return Err(Exit::bad_args("too many arguments")),
    };
    let response = call.connect().await?.downgrade(action, version).await?;
    let text = format!("Downgrade {verb} success, cluster version {}\n", response.version);
    call.show(&Preformatted { text, response, has_hex_ids: false })
}

#[cfg(test)]
mod tests {
    use crate::testing::TestServer;
    use api::etcdserverpb::alarm_request::AlarmAction;
    use api::etcdserverpb::{
        AlarmMember, AlarmRequest, AlarmResponse, AlarmType, Member, MemberAddResponse,
        MemberPromoteRequest, MemberPromoteResponse, MemberUpdateRequest, MemberUpdateResponse,
        MoveLeaderRequest, MoveLeaderResponse, ResponseHeader, StatusResponse,
    };
    use fake_server::Outcome;

    #[test]
    fn all_alarms_are_disarmed() {
        let test_server = TestServer::start();
        let alarms = [(16, AlarmType::Nospace), (17, AlarmType::Corrupt)];
        let alarms =
            alarms.map(|(member_id, alarm)| AlarmMember { member_id, alarm: alarm.into() });
        // The first three responses list both alarms: two are for `alarm list`, and one is for `alarm disarm`. The last
        // two responses confirm the deactivation of one alarm each.
        for alarms in [&alarms[..], &alarms, &alarms, &alarms[..1], &alarms[1..]] {
            let response = AlarmResponse { alarms: alarms.to_vec(), ..Default::default() };
            test_server.server.queue_outcome("Alarm", Outcome::message(&response));
        }
        let lines = "memberID:16 alarm:NOSPACE\nmemberID:17 alarm:CORRUPT\n";
        assert_eq!(test_server.succeed(&["alarm", "list"], ""), lines);
        let fields = test_server.succeed(&["alarm", "list", "-w", "fields"], "");
        let last = "\n\"MemberID\" : 17\n\"AlarmType\" : CORRUPT\n\n";
        assert!(fields.ends_with(last), "{fields}");
        assert_eq!(test_server.succeed(&["alarm", "disarm"], ""), lines);
        let sent: Vec<AlarmRequest> = test_server.server.requests("Alarm");
        let action = AlarmAction::Deactivate.into();
        let requests = alarms.map(|AlarmMember { member_id, alarm }| AlarmRequest {
            action,
            member_id,
            alarm,
        });
        assert_eq!(sent[3..], requests);
    }

    #[test]
    fn the_leadership_is_transferred_by_the_leader() {
        let test_server = TestServer::start();
        let queue_status = |member_id| {
            let header = Some(ResponseHeader { member_id, ..Default::default() });
            let status = StatusResponse { header, leader: 18, ..Default::default() };
            test_server.server.queue_outcome("Status", Outcome::message(&status));
        };
        let endpoint = test_server.address.to_string();
        let endpoints = format!("{endpoint},{endpoint}");
        let words = ["move-leader", "13", "--endpoints", &endpoints];
        // The leader is member 18. First, the endpoints belong to members 17 and 19, and then to members 17 and 18.
        // The command line and the output have hexadecimal ids: 12 is member 18, and 13 is member 19.
        [17, 19].into_iter().for_each(queue_status);
        let result = test_server.run(&words, "");
        let error = format!("Error: no leader endpoint given at [{endpoint} {endpoint}]\n");
        assert_eq!((result.code, result.errors), (128, error));
        [17, 18].into_iter().for_each(queue_status);
        let moved = Outcome::message(&MoveLeaderResponse::default());
        test_server.server.queue_outcome("MoveLeader", moved);
        let text = "Leadership transferred from 12 to 13\n";
        assert_eq!(test_server.succeed(&words, ""), text);
        let sent: Vec<MoveLeaderRequest> = test_server.server.requests("MoveLeader");
        assert_eq!(sent, [MoveLeaderRequest { target_id: 19 }]);
    }

    #[test]
    fn peer_urls_are_checked_before_they_are_sent() {
        for url in ["unix:///run/peer.sock", "https://a:1"] {
            assert_eq!(super::check_peer_url(url).as_deref(), Ok(url));
        }
        for (url, error) in [
            ("http://a", "URL address does not have the form \"host:port\""),
            ("https://a", "URL address does not have the form \"host:port\""),
            ("http://a:1/b", "URL must not contain a path"),
            ("https://a:1/b", "URL must not contain a path"),
            ("a:1", "URL scheme must be http, https, unix, or unixs"),
        ] {
            assert_eq!(super::check_peer_url(url), Err(error), "{url}");
        }
    }

    #[test]
    fn errors_of_peer_urls_hide_passwords() {
        let test_server = TestServer::start();
        for (urls, shown) in [
            ("http://ann:se/cret@h:1", "http://...@h:1"),
            ("http://ann:se,cret@h:1", "http://...@h:1"),
            ("http://a:1,http://b", "http://b"),
        ] {
            let result = test_server.run(&["member", "add", "m", "--peer-urls", urls], "");
            assert!(result.errors.ends_with(&format!(": {shown}\n")), "{result:?}");
        }
    }

    #[test]
    fn a_learner_is_promoted_by_its_id() {
        let test_server = TestServer::start();
        let header =
            Some(ResponseHeader { cluster_id: 0x1234_5678_9abc_def0, ..Default::default() });
        let promoted = MemberPromoteResponse { header, ..Default::default() };
        test_server.server.queue_outcome("MemberPromote", Outcome::message(&promoted));
        let id = "c89feb932daef420";
        let text = format!("Member {id} promoted in cluster 123456789abcdef0\n");
        assert_eq!(test_server.succeed(&["member", "promote", id], ""), text);
        let sent: Vec<MemberPromoteRequest> = test_server.server.requests("MemberPromote");
        assert_eq!(sent, [MemberPromoteRequest { id: 0xc89f_eb93_2dae_f420 }]);
    }

    #[test]
    fn the_peer_urls_of_a_member_are_replaced() {
        let test_server = TestServer::start();
        let header = Some(ResponseHeader { cluster_id: u64::MAX, ..Default::default() });
        let updated = MemberUpdateResponse { header, ..Default::default() };
        test_server.server.queue_outcome("MemberUpdate", Outcome::message(&updated));
        let id = "c89feb932daef420";
        let words = ["member", "update", id, "--peer-urls", "http://a:1,http://a:2"];
        let text = format!("Member {id} updated in cluster ffffffffffffffff\n");
        assert_eq!(test_server.succeed(&words, ""), text);
        let sent: Vec<MemberUpdateRequest> = test_server.server.requests("MemberUpdate");
        let peer_urls = ["http://a:1", "http://a:2"].map(str::to_owned).into();
        assert_eq!(sent, [MemberUpdateRequest { id: 0xc89f_eb93_2dae_f420, peer_urls }]);
    }

    /// A member has no name in the member list until it starts. So `member add` must fill in the name of the new
    /// member, but not that of another member that has not started yet.
    #[test]
    fn only_the_new_member_gets_the_name_from_the_command_line() {
        let test_server = TestServer::start();
        let member = |id, name: &str, urls: &[&str]| {
            let peer_urls = urls.iter().map(|url| (*url).to_owned()).collect();
            Member { id, name: name.to_owned(), peer_urls, ..Member::default() }
        };
        let members = vec![
            member(1, "a", &["http://a:1"]),
            member(2, "", &["http://b:1"]),
            member(3, "", &["http://c:1", "http://c:2"]),
        ];
        let member = Some(members[2].clone());
        let added = MemberAddResponse { member, members, ..MemberAddResponse::default() };
        test_server.server.queue_outcome("MemberAdd", Outcome::message(&added));
        let words = ["member", "add", "c", "--peer-urls", "http://c:1,http://c:2"];
        let output = test_server.succeed(&words, "");
        let cluster = "a=http://a:1,=http://b:1,c=http://c:1,c=http://c:2";
        let line = format!("\nETCD_INITIAL_CLUSTER=\"{cluster}\"\n");
        assert!(output.contains(&line), "{output}");
    }
}
