//! Finds the members that still run, before their data is replaced.

use super::folder::Folder;
use super::host::Host;
use cli::{Call, Exit};
use doctor::folder::{State, client_url, observe_all};
use std::collections::BTreeSet;

/// Returns the states of the folder's hosts, and of `others`.
pub(super) async fn observe(
    call: &Call,
    folder: &Folder,
    others: &[Host],
) -> Result<Vec<(String, State)>, Exit> {
    let hosts = [&folder.file.hosts()?, others].concat();
    let urls = BTreeSet::from_iter(
        hosts.iter().map(|host| client_url(&folder.file.configuration(host, &hosts))),
    );
    let file = |name| folder.admin.join(name);
    let tls = client::Tls::default()
        .ca_file(file("ca.crt"))
        .certificate(file("root.crt"), file("root.key"));
    let direct = client::Config::new(&urls).tls(tls);
    Ok(observe_all(urls.into_iter().collect(), &[call.with_proxy(direct.clone()), direct]).await)
}

/// A running member can have writes that the backup lacks.
pub(super) fn check_is_down(call: &Call, states: Vec<(String, State)>) -> Result<(), Exit> {
    states.into_iter().try_for_each(|(url, state)| match state {
        State::Running(running) => {
            let alternative = match running.status.leader {
                _ if call.switch("cancel") => "It has the data of this recovery",
                0 => "To continue with its data, see \"The quorum is lost\" in docs/recovery.md",
                _ => "To bring back some keys, use `quoratectl undo --from`",
            };
            Err(Exit::error(format!(
                "a member still runs at {url}, at revision {}. {alternative}. To replace all its data, stop all members first",
                running.status.header.unwrap_or_default().revision
            )))
        }
        State::Unverified(reason) if !call.switch("force") => Err(Exit::error(format!(
            "a server still runs at {url}, and cannot be examined ({reason}). Stop all members first. If it is no member, add --force"
        ))),
        _ => Ok(()),
    })
}
