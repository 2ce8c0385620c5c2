//! `top --lease`: lists the clients that have granted or renewed a lease.

use super::statistics_error_text;
use crate::command::Call;
use crate::exit::Exit;
use crate::key_text::message_text;
use crate::output::{Format, Json, Printable, Rows, TextOutput, align};
use api::quoratepb::{LeaseClient, LeaseClientsRequest};
use client::Client;

const HEAD: [&str; 3] = ["client", "user", "endpoint"];

/// Parses the value of `--lease`. Returns `None` if it is empty.
pub(super) fn parse(text: &str) -> Result<Option<i64>, Exit> {
    let invalid = |_| Exit::bad_flag_value("--lease must be a hexadecimal ID, as in `lease list`");
    (!text.is_empty()).then(|| go::parse_int(text, 16).map_err(invalid)).transpose()
}

/// Prints the clients of a lease on all members.
pub(super) async fn show(
    call: &mut Call,
    members: &[(String, Client)],
    lease: i64,
) -> Result<(), Exit> {
    let request = LeaseClientsRequest { leases: vec![lease] };
    let (mut clients, mut has_response) = (Vec::new(), false);
    for (endpoint, member) in members {
        match member.admin().lease_clients(&request).await {
            Ok(response) => {
                has_response = true;
                clients.extend(response.rows.into_iter().map(|row| (row, endpoint.clone())));
            }
            Err(error) => {
                let note = format!("Note: {endpoint}: {}", statistics_error_text(&error));
                call.io.print_error(&message_text(&note));
            }
        }
    }
    if !has_response {
        return Err(Exit::error("no member has returned the clients of the lease"));
    }
    if clients.is_empty() && !call.is_format(Format::Json) {
        call.io.print_error(
            "Note: no client is known for this lease; it has disconnected, or uses another member (see --cluster)",
        );
        return Ok(());
    }
    call.show(&LeaseClients(clients))
}

/// The clients of a lease, each with the endpoint of its member.
struct LeaseClients(Vec<(LeaseClient, String)>);

impl LeaseClients {
    fn cells(&self) -> impl Iterator<Item = Vec<String>> {
        self.0.iter().map(|(row, endpoint)| {
            [&row.client, &row.user, endpoint].map(|text| message_text(text)).to_vec()
        })
    }
}

impl Printable for LeaseClients {
    fn simple(&self, out: &mut TextOutput) {
        let head = HEAD.iter().map(|name| name.to_uppercase()).collect();
        let rows: Vec<Vec<String>> = std::iter::once(head).chain(self.cells()).collect();
        align(&rows, 0).iter().for_each(|line| out.line(format_args!("{line}")));
    }

    fn json(&self, json: &mut Json) {
        json.object(|object| {
            object.field_with("rows", |json| {
                json.list(&self.0, |json, (row, endpoint)| {
                    json.object(|object| {
                        object.field("client", &row.client);
                        object.field("user", &row.user);
                        object.field("endpoint", endpoint);
                    });
                });
            });
        });
    }

    fn rows(&self) -> Option<Rows> {
        Some(Rows { head: &HEAD, rows: self.cells().collect() })
    }
}
