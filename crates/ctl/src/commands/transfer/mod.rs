//! The parts that `make-mirror` and `move` share: the connections to both clusters, and the changes of the source.

mod changes;

pub(super) use changes::{Change, Changes};

use crate::command::Call;
use crate::connect::tls;
use crate::exit::Exit;
use client::Client;

/// Connects to the source, which the global flags name, and to the destination. Returns them in this order.
pub(super) async fn connect(
    call: &mut Call,
    destination: Vec<String>,
) -> Result<(Client, Client), Exit> {
    let from_config = call.prepare_config()?;
    let user = call.credentials("dest-user", "dest-password", "Destination Password: ")?;
    let files = ["dest-cert", "dest-key", "dest-cacert"].map(|flag| call.text(flag));
    let tls = tls(files, call.switch("dest-insecure-transport"))?;
    // `--auth-jwt-token` applies only to the source.
    let to_config = call.cluster_config(destination, tls, user, "")?;
    let at_destination = |exit: Exit| exit.map_text(|text| format!("{text} (at the destination)"));
    let to = call.connect_with(to_config).await.map_err(at_destination)?;
    Ok((call.connect_with(from_config).await?, to))
}
