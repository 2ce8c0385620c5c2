//! Formats responses about roles, and the confirmations of changes to users and roles.

use super::Value;
use super::{Json, Printable, TextOutput};
use api::authpb::{Permission, permission};
use api::etcdserverpb as pb;
use client::prefix_end;
use go::quote;
use prost::Message;

/// The response to a successful change, with a sentence for people. `--write-out fields` prints only the response
/// header.
pub(crate) struct Confirmation<M> {
    pub(crate) text: String,
    pub(crate) response: M,
    pub(crate) header: Option<pb::ResponseHeader>,
}

impl<M: Message + Value> Printable for Confirmation<M> {
    fn simple(&self, out: &mut TextOutput) {
        out.line(format_args!("{}", self.text));
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.header.as_ref());
        true
    }

    fn json(&self, json: &mut Json) {
        self.response.write(json);
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.response.encode_to_vec())
    }
}

/// The permissions of a role.
pub(crate) struct RolePermissions<'a> {
    pub(crate) name: &'a str,
    pub(crate) response: pb::AuthRoleGetResponse,
}

impl Printable for RolePermissions<'_> {
    fn simple(&self, out: &mut TextOutput) {
        out.line(format_args!("Role {}", self.name));
        // Compat: a role `root` without listed permissions is shown with access to all keys.
        let is_root = self.name == "root" && self.response.perm.is_empty();
        for (title, excluded) in
            [("KV Read:", permission::Type::Write), ("KV Write:", permission::Type::Read)]
        {
            out.line(format_args!("{title}"));
            if is_root {
                out.line(format_args!("\t[, <open ended>"));
            }
            // A permission to read and write is listed under both titles.
            for permission in self.response.perm.iter().filter(|each| each.perm_type() != excluded)
            {
                range(out, permission);
            }
        }
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.response.header.as_ref());
        for permission in &self.response.perm {
            // Compat: etcdctl writes two spaces here.
            out.line(format_args!("\"PermType\" :  {}", permission.perm_type().as_str_name()));
            out.line(format_args!("\"Key\" : {}", quote(&permission.key)));
            out.line(format_args!("\"RangeEnd\" : {}", quote(&permission.range_end)));
        }
        true
    }

    fn json(&self, json: &mut Json) {
        self.response.write(json);
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.response.encode_to_vec())
    }
}

/// Writes a key or a range of keys.
fn range(out: &mut TextOutput, permission: &Permission) {
    let Permission { key, range_end, .. } = permission;
    out.part(format_args!("\t"));
    if range_end.is_empty() {
        out.raw(key);
        return out.line(format_args!(""));
    }
    out.part(format_args!("["));
    out.raw(key);
    if range_end == &b"\0"[..] {
        out.part(format_args!(", <open ended>"));
    } else {
        out.part(format_args!(", "));
        out.raw(range_end);
        out.part(format_args!(")"));
    }
    if !key.is_empty() && prefix_end(key) == range_end {
        out.part(format_args!(" (prefix "));
        out.raw(key);
        out.part(format_args!(")"));
    }
    out.line(format_args!(""));
}

/// The list of all roles.
pub(crate) struct RoleList(pub(crate) pb::AuthRoleListResponse);

impl Printable for RoleList {
    fn simple(&self, out: &mut TextOutput) {
        for role in &self.0.roles {
            out.line(format_args!("{role}"));
        }
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.header(self.0.header.as_ref());
        out.part(format_args!("\"Roles\" :"));
        for role in &self.0.roles {
            out.part(format_args!(" {}", quote(role)));
        }
        out.line(format_args!(""));
        true
    }

    fn json(&self, json: &mut Json) {
        self.0.write(json);
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.0.encode_to_vec())
    }
}
