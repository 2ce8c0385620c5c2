//! The comparison tells a change in progress from an outdated folder.

use super::*;

fn settings(text: &str) -> Hashes {
    let text = format!("name: a\ninitial-cluster-token: t\n{text}");
    hashes(&Settings::parse(&text, "".as_ref()).unwrap(), |_| None)
}

/// Each letter is a generation, and later letters are newer.
fn generations(letters: &str) -> Vec<String> {
    letters.chars().map(String::from).collect()
}

/// Returns a folder with the host `a` that has written these keys and settings in turn.
fn folder(history: &[(&str, &str)]) -> Folder {
    let mut journal = Journal::default();
    for (key, text) in history {
        journal.add_host("a", &settings(text));
        generations(key).iter().for_each(|id| journal.add(Journal::GENERATION, id));
    }
    let (key, text) = history[history.len() - 1];
    let host = Host {
        name: "a".into(),
        address: "a".into(),
        url: "a".into(),
        settings: settings(text),
        generations: generations(key),
        newest_generation: generations(key).into_iter().max(),
        ..Host::default()
    };
    Folder { hosts: vec![host], journal, is_prepared: true, ..Folder::default() }
}

fn running(key: &str, text: &str) -> State {
    State::Running(Box::new(Running {
        status: <_>::default(),
        access: client::Config::new(["a"]),
        members: Vec::new(),
        settings: settings(text),
        generations: generations(key),
    }))
}

fn kind(folder: &Folder, url: &str, state: State) -> Option<Kind> {
    Comparison { folder, states: vec![(url.into(), state)] }
        .differences()
        .first()
        .map(|found| found.kind)
}

#[test]
fn a_key_advances_one_round_at_a_time_and_never_returns() {
    let rounds = ["a", "ab", "ba", "b"].map(|key| (key, ""));
    // A row is the round of the folder, and a column that of the member. `switch --back` makes two rounds equivalent.
    for (round, expected) in ["=!!!", ".=.!", "!.=!", "!!.="].into_iter().enumerate() {
        let folder = folder(&rounds[..=round]);
        let found = rounds.map(|(key, _)| match kind(&folder, "a", running(key, "")) {
            None => '=',
            Some(Kind::Pending) => '.',
            Some(_) => '!',
        });
        assert_eq!(String::from_iter(found), expected, "round {round}");
    }
    let abandoned = folder(&[("ab", ""), ("a", "")]);
    assert_eq!(kind(&abandoned, "a", running("ab", "")), Some(Kind::Pending));
}

#[test]
fn only_settings_that_the_folder_has_had_may_be_replaced() {
    let folder = folder(&[("a", "x: 1"), ("a", "x: 2\ny: 1")]);
    for (text, expected) in [
        ("y: \"1\"\r\nX: 2 # comment\ninitial-cluster: other", None),
        ("x: 1", Some(Kind::Pending)),
        ("x: 3", Some(Kind::Harmful)),
        ("y: 1", Some(Kind::Harmful)),
        ("x: 2\ny: 1\nz: 1", Some(Kind::Harmful)),
        ("initial-cluster-token: t/recovery", Some(Kind::OtherCluster)),
        ("name: b", Some(Kind::OtherCluster)),
    ] {
        assert_eq!(kind(&folder, "a", running("a", text)), expected, "{text}");
    }
}

#[test]
fn an_outdated_folder_reaches_no_silent_host() {
    let comparison = Comparison {
        folder: &folder(&[("a", "x: 1")]),
        states: vec![("a".into(), running("a", "x: 2"))],
    };
    assert!(comparison.differences()[0].stops("b"));
}

#[test]
fn only_a_response_stops_a_copy() {
    let folder = folder(&[("a", "")]);
    assert_eq!(kind(&folder, "a", State::Refusing), None);
    assert_eq!(kind(&folder, "a", State::Waiting), Some(Kind::Pending));
    assert_eq!(kind(&folder, "a", State::Unverified(String::new())), Some(Kind::Harmful));
    assert_eq!(kind(&folder, "former", State::Unverified(String::new())), None);
    assert_eq!(kind(&folder, "former", running("a", "")), Some(Kind::OtherCluster));
}

#[test]
fn a_host_with_an_unknown_key_stops_a_new_key_for_the_others() {
    let mut folder = folder(&[("a", ""), ("ab", "")]);
    folder.hosts.push(Host {
        name: "b".into(),
        address: "b".into(),
        url: "b".into(),
        settings: settings(""),
        generations: generations("ab"),
        newest_generation: Some("b".into()),
        ..Host::default()
    });
    for (key, is_stopped) in [("a", true), ("ab", false)] {
        let states =
            vec![("a".into(), running(key, "")), ("b".into(), State::Unverified(String::new()))];
        let differences = Comparison { folder: &folder, states }.differences();
        assert_eq!(differences.iter().any(|found| found.stops("a")), is_stopped, "{differences:?}");
    }
}

/// Returns the kind of the first difference between a folder and the files of its host.
fn kind_of_files(folder: &Folder, text: &str, has_joined: bool) -> Option<Kind> {
    let installed = Installed::parse(text, "");
    let comparison = Comparison { folder, states: Vec::new() };
    let hosts = [(&folder.hosts[0], installed.as_ref(), has_joined)];
    comparison.of_files(hosts.into_iter()).first().map(|found| found.kind)
}

#[test]
fn the_files_of_a_host_show_an_outdated_folder() {
    let common = "cluster-key-file: k\nadvertise-client-urls: a\n";
    let history =
        ["initial-cluster-token: before\ndata-dir: /one/a", "data-dir: /one/a", "data-dir: /two/a"]
            .map(|text| format!("{common}{text}"));
    let mut folder = folder(&history.each_ref().map(|text| ("", text.as_str())));
    let text = |text: &str| format!("name: a\ninitial-cluster-token: t\n{common}{text}");
    folder.hosts[0].config = Settings::parse(&text("data-dir: /two/a"), "".as_ref()).unwrap();
    let (harmful, other) = (Some(Kind::Harmful), Some(Kind::OtherCluster));
    for (installed, if_stopped, if_joined) in [
        (text("data-dir: /two/a"), None, None),
        (text("data-dir: /two/a\nmax-txn-ops: 9"), harmful, harmful),
        (text("data-dir: /one/a"), None, harmful),
        (text("data-dir: /one/a\ninitial-cluster-token: before"), None, other),
        (text("data-dir: /two/a\ninitial-cluster-token: later"), other, other),
        ("listen-client-urls: http://10.0.0.1:2379".to_owned(), other, other),
        ("listen-client-urls: http://localhost:2379".to_owned(), None, None),
        (String::new(), None, harmful),
    ] {
        assert_eq!(kind_of_files(&folder, &installed, false), if_stopped, "{installed}");
        assert_eq!(kind_of_files(&folder, &installed, true), if_joined, "{installed}");
    }
}

#[test]
fn a_quota_does_not_fall_below_the_size_of_the_store() {
    const GIB: i64 = 1 << 30;
    for (setting, present_quota, expected) in [
        ("quota-backend-bytes: 4GiB", 8 * GIB, None),
        ("quota-backend-bytes: 858993459", 8 * GIB, Some(Kind::Harmful)),
        ("", 8 * GIB, Some(Kind::Harmful)),
        ("", 2 * GIB, None),
    ] {
        let mut folder = folder(&[("a", "")]);
        folder.hosts[0].config = Settings::parse(setting, "".as_ref()).unwrap();
        let State::Running(mut member) = running("a", "") else { unreachable!() };
        (member.status.db_size, member.status.db_size_quota) = (3 * GIB, present_quota);
        assert_eq!(kind(&folder, "a", State::Running(member)), expected, "{setting}");
    }
}
