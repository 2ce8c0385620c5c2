//! The output formats (`--write-out`). For the commands that etcdctl has, the output equals etcdctl's byte for byte.
//!
//! Each type of response implements [`Printable`], with a method for each format. `Call::show` prints a response. If
//! etcdctl does not support a format for a response, the format is rejected with etcdctl's error.

mod json;
mod keys;
mod table;

pub use json::{Json, Object, Value};
pub use keys::{KeyHistory, WatchEvents};
pub use table::Rows;

use crate::exit::Exit;
use api::etcdserverpb::ResponseHeader;
use api::mvccpb::KeyValue;
use std::fmt::Arguments;
use std::io::Write as _;

/// An output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Text for people.
    Simple,
    /// One line for each field.
    Fields,
    /// One line of JSON.
    Json,
    /// The encoded protocol message.
    Protobuf,
    /// A table with headings.
    Table,
}

impl Format {
    const ALL: [(Format, &str); 5] = [
        (Format::Simple, "simple"),
        (Format::Fields, "fields"),
        (Format::Json, "json"),
        (Format::Protobuf, "protobuf"),
        (Format::Table, "table"),
    ];

    /// Parses the value of `--write-out`. Returns `None` if no format has this name.
    #[must_use]
    pub fn of(name: &str) -> Option<Format> {
        Format::ALL.iter().find(|(_, known)| *known == name).map(|(format, _)| *format)
    }

    /// Returns the formatted response without printing it, or an error if the response does not support this format.
    ///
    /// `out` provides the options `hex` and `values_only`. Its text must be empty.
    pub fn render(self, response: &impl Printable, mut out: TextOutput) -> Result<Vec<u8>, Exit> {
        let output = match self {
            Format::Simple => {
                response.simple(&mut out);
                Some(out.text)
            }
            Format::Fields => response.fields(&mut out).then_some(out.text),
            Format::Json => {
                let mut json = Json::new(out.hex && response.has_hex_ids());
                response.json(&mut json);
                Some(json.line())
            }
            Format::Protobuf => response.protobuf(),
            Format::Table => {
                let borders =
                    if response.has_ascii_borders() { &table::ASCII } else { &table::BOX };
                response.rows().map(|rows| rows.draw(borders).into_bytes())
            }
        };
        let name = Format::ALL.iter().find(|(format, _)| *format == self).map_or("", |(_, n)| n);
        output.ok_or_else(|| Exit::bad_flag_value(format!("{name} not supported as output format")))
    }
}

/// A response, in all formats that it supports.
pub trait Printable {
    /// Writes text for people.
    fn simple(&self, out: &mut TextOutput);

    /// Writes one line for each field. Returns false if the response does not support this format.
    fn fields(&self, _: &mut TextOutput) -> bool {
        false
    }

    /// Writes JSON.
    fn json(&self, json: &mut Json);

    /// Returns true if `--hex` changes the ids in JSON to hexadecimal text.
    ///
    /// Compat: etcdctl does this only for responses about members.
    fn has_hex_ids(&self) -> bool {
        false
    }

    /// Returns the encoded message, or `None` if the response does not support the format `protobuf`.
    fn protobuf(&self) -> Option<Vec<u8>> {
        None
    }

    /// Returns the headings and rows, or `None` if the response does not support the format `table`.
    fn rows(&self) -> Option<Rows> {
        None
    }

    /// Returns true if the table has the borders of etcdctl 3.5.
    fn has_ascii_borders(&self) -> bool {
        false
    }
}

/// The text of a response, and the options for writing it.
#[derive(Debug, Default)]
pub struct TextOutput {
    text: Vec<u8>,
    hex: bool,
    values_only: bool,
}

impl TextOutput {
    /// Creates an empty text. With `hex`, bytes and ids are written in hexadecimal. With `values_only`, values are
    /// written without their keys.
    #[must_use]
    pub fn new(hex: bool, values_only: bool) -> TextOutput {
        TextOutput { text: Vec::new(), hex, values_only }
    }

    /// Writes a line.
    pub fn line(&mut self, line: Arguments<'_>) {
        self.part(line);
        self.text.push(b'\n');
    }

    /// Writes a part of a line: unlike `line`, adds no newline.
    pub fn part(&mut self, part: Arguments<'_>) {
        self.text.write_fmt(part).expect("writing to memory does not fail");
    }

    /// Writes a key or value on a line of its own. With `hex`, each byte is written as `\xNN`.
    pub fn bytes(&mut self, bytes: &[u8]) {
        if self.hex {
            let digit = |value: u8| b"0123456789abcdef"[usize::from(value)];
            let escaped = |byte: &u8| [b'\\', b'x', digit(byte >> 4), digit(byte & 15)];
            self.text.extend(bytes.iter().flat_map(escaped));
        } else {
            self.text.extend(bytes);
        }
        self.text.push(b'\n');
    }

    /// Writes a key or value unchanged, even with `hex`, and without adding a newline.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.text.extend(bytes);
    }

    /// Writes a key and its value on a line each. With `values_only`, omits the key.
    fn key_and_value(&mut self, kv: &KeyValue) {
        if !self.values_only {
            self.bytes(&kv.key);
        }
        self.bytes(&kv.value);
    }

    /// Writes the id of a member or the cluster as a line of the format `fields`.
    pub fn id(&mut self, name: &str, id: u64) {
        if self.hex {
            self.line(format_args!("\"{name}\" : {id:x}"));
        } else {
            self.line(format_args!("\"{name}\" : {id}"));
        }
    }

    /// Writes the id of a lease as a line of the format `fields`.
    pub fn lease(&mut self, name: &str, id: i64) {
        if self.hex {
            self.line(format_args!("\"{name}\" : {id:016x}"));
        } else {
            self.line(format_args!("\"{name}\" : {id}"));
        }
    }

    /// Writes the header of a response in the format `fields`. A revision of 0 is omitted.
    pub fn header(&mut self, header: Option<&ResponseHeader>) {
        let header = header.copied().unwrap_or_default();
        self.id("ClusterID", header.cluster_id);
        self.id("MemberID", header.member_id);
        if header.revision > 0 {
            self.line(format_args!("\"Revision\" : {}", header.revision));
        }
        self.line(format_args!("\"RaftTerm\" : {}", header.raft_term));
    }
}
