//! [`Checked`]: the whole input of an import, valid and sorted. The keys are in memory, and the values in a temporary file.

use super::{Entry, Parser};
use crate::Exit;
use crate::key_text::key_text;
use crate::progress::Progress;
use crate::values::is_bound_to_its_key;
use serde_core::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde_json::{Deserializer, Map, Value};
use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write as _};
use std::os::unix::fs::FileExt as _;
use values::import::without_position;

const LEASE_BYTES: usize = 8;

pub(super) struct Checked {
    /// Sorted by their keys, which differ.
    pub items: Vec<Item>,
    pub has_consul_keys: bool,
    /// The first line with an object that Kubernetes cannot decrypt under another key.
    pub bound_object: Option<usize>,
    /// The lease and the value of each item.
    values: BufWriter<File>,
}

pub(super) struct Item {
    /// Without the prefix.
    pub key: Box<[u8]>,
    pub line: u32,
    pub value_bytes: u32,
    offset: u64,
}

/// Returns at most one line for each read, so `line` is the number of the line that a buffer around it contains.
struct LineCounter<'a> {
    input: Box<dyn BufRead + Send>,
    line: &'a Cell<usize>,
    has_line_ended: bool,
}

impl Read for LineCounter<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let available = self.input.fill_buf()?;
        let available = &available[..available.len().min(buffer.len())];
        let end = memchr::memchr(b'\n', available);
        let len = end.map_or(available.len(), |end| end + 1);
        buffer[..len].copy_from_slice(&available[..len]);
        self.input.consume(len);
        if std::mem::replace(&mut self.has_line_ended, end.is_some()) {
            self.line.set(self.line.get() + 1);
        }
        Ok(len)
    }
}

fn file_error(error: io::Error) -> Exit {
    Exit::error(format!(
        "set TMPDIR to a folder with space for the input: {}",
        go::io_error_text(&error)
    ))
}

pub(super) fn invalid(line: impl std::fmt::Display, reason: &str) -> Exit {
    Exit::invalid_input(format!("line {line}: {reason}; nothing was changed"))
}

impl Checked {
    pub(super) fn read(
        input: Box<dyn BufRead + Send>,
        parser: Parser,
        prefix: &[u8],
        progress: &mut Progress,
    ) -> Result<Self, Exit> {
        let values = BufWriter::new(tempfile::tempfile().map_err(file_error)?);
        let checked =
            Self { items: Vec::new(), has_consul_keys: false, bound_object: None, values };
        let line = Cell::new(1);
        let lines = LineCounter { input, line: &line, has_line_ended: false };
        let mut json = Deserializer::from_reader(BufReader::new(lines));
        let mut reader = Reader {
            checked,
            parser,
            is_in_list: false,
            prefix,
            line: &line,
            progress,
            offset: 0,
            has_value: false,
            lacks_value: false,
            error: None,
        };
        // This fails at the first character of the next value, and leaves it unread.
        while let Err(next) = json.end() {
            let first_line = line.get();
            let read = if next.is_io() { Err(next) } else { (&mut reader).deserialize(&mut json) };
            if let Err(error) = read {
                // An unfinished line is noticed only in the next one.
                let reason = without_position(&error);
                return Err(reader.error.unwrap_or_else(|| match error.line() > first_line + 1 {
                    true => invalid(error.line(), &reason),
                    false => invalid(first_line, &reason),
                }));
            }
            if reader.lacks_value && !reader.has_value {
                return Err(invalid(
                    first_line,
                    "the keys have no values: create the input with `export`",
                ));
            }
            reader.lacks_value = false;
            reader.has_value = false;
        }
        reader.parser.finish().map_err(|reason| invalid(1, &reason))?;
        let mut checked = reader.checked;
        checked.values.flush().map_err(file_error)?;
        checked
            .items
            .sort_unstable_by(|one, other| (&one.key, one.line).cmp(&(&other.key, other.line)));
        if let Some([first, second]) =
            checked.items.array_windows().find(|[one, other]| one.key == other.key)
        {
            let key = key_text(&[prefix, &first.key].concat());
            return Err(invalid(
                second.line,
                &format!("the key {key} is also in line {}", first.line),
            ));
        }
        Ok(checked)
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.items.binary_search_by(|item| (*item.key).cmp(key)).is_ok()
    }

    pub(super) fn lease_and_value(&self, item: &Item) -> Result<(i64, Vec<u8>), Exit> {
        let mut bytes = vec![0; LEASE_BYTES + item.value_bytes as usize];
        self.values.get_ref().read_exact_at(&mut bytes, item.offset).map_err(file_error)?;
        let value = bytes.split_off(LEASE_BYTES);
        Ok((i64::from_le_bytes(bytes.try_into().expect("the lease remains")), value))
    }
}

/// Takes the objects of a list one by one, because a list can have all keys.
struct Reader<'a> {
    checked: Checked,
    parser: Parser,
    is_in_list: bool,
    prefix: &'a [u8],
    line: &'a Cell<usize>,
    progress: &'a mut Progress,
    offset: u64,
    /// etcdctl omits an empty value, and `--keys-only` omits all of a list.
    has_value: bool,
    lacks_value: bool,
    error: Option<Exit>,
}

impl Reader<'_> {
    fn add(&mut self, line: usize, object: Map<String, Value>) -> Result<(), Exit> {
        if object.get("more") == Some(&Value::Bool(true)) {
            return Err(invalid(line, "the list is incomplete: create it without --limit"));
        }
        for pair in self.parser.pairs(object.into(), self.is_in_list) {
            let Entry { key, value, lease, is_of_consul } =
                pair.map_err(|reason| invalid(line, &reason))?;
            let outside = || {
                invalid(line, &format!("the key {} does not start with --prefix", key_text(&key)))
            };
            self.checked.has_consul_keys |= is_of_consul;
            self.has_value |= value.is_some();
            self.lacks_value |= value.is_none();
            let value = value.unwrap_or_default();
            if is_bound_to_its_key(&value) {
                self.checked.bound_object.get_or_insert(line);
            }
            self.checked.items.push(Item {
                key: key.strip_prefix(self.prefix).ok_or_else(outside)?.into(),
                line: line.try_into().unwrap_or(u32::MAX),
                value_bytes: value
                    .len()
                    .try_into()
                    .map_err(|_| invalid(line, "the value is too large"))?,
                offset: self.offset,
            });
            self.checked
                .values
                .write_all(&[&lease.to_le_bytes(), &value[..]].concat())
                .map_err(file_error)?;
            self.offset += (LEASE_BYTES + value.len()) as u64;
            self.progress.show(|| format!("{} keys read", self.checked.items.len()));
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Reader<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Reader<'_> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object with the fields key and value")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let was_in_list = std::mem::replace(&mut self.is_in_list, true);
        while list.next_element_seed(&mut *self)?.is_some() {}
        self.is_in_list = was_in_list;
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let line = self.line.get();
        let mut object = Map::new();
        while let Some(name) = fields.next_key::<String>()? {
            match &*name {
                "kvs" => fields.next_value_seed(&mut *self)?,
                _ => drop(object.insert(name, fields.next_value()?)),
            }
        }
        self.add(line, object).map_err(|exit| de::Error::custom(&self.error.insert(exit).text))
    }
}
