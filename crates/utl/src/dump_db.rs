//! `dump-db`: prints the content of buckets in the format of etcd-dump-db.
//!
//! Source: etcd `tools/etcd-dump-db/backend.go`. Unlike etcd's tool, `scan-keys` reads only pages that the buckets use,
//! so it does not print old records that remain in free pages. It also prints no page numbers.

use crate::database::{Database, check_exists, error_exit};
use crate::status::parse_revision_key;
use backend::KeyValue;
use bolt::Source;
use cli::{Call, Exit, path};
use crc32c::crc32c_append;
use std::ops::ControlFlow;
use std::path::PathBuf;

/// Keys that differ between members with the same state, and are therefore not hashed.
const MEMBER_SPECIFIC_KEYS: [&[u8]; 3] = [b"consistent_index", b"term", b"storageVersion"];

/// Opens the database that the first argument names. `count` is the number of arguments that the command requires.
fn open(call: &Call, count: usize) -> Result<(PathBuf, Database), Exit> {
    if call.args.len() != count {
        let args: Vec<_> = call.args.iter().map(|word| String::from_utf8_lossy(word)).collect();
        let plural = if count == 1 { "" } else { "s" };
        return Err(Exit::error(format!("Must provide {count} argument{plural} (got {args:?})")));
    }
    let path = path(&call.args[0]);
    check_exists(&path)?;
    let database = Database::open(call, &path)?;
    Ok((path, database))
}

pub(crate) fn list(call: &mut Call) -> Result<(), Exit> {
    let (_, mut database) = open(call, 1)?;
    let names = database.buckets().map_err(|error| database.error_exit(&error))?;
    let lines = names.iter().map(|name| format!("{}\n", String::from_utf8_lossy(name)));
    call.io.print(lines.collect::<String>())
}

pub(crate) fn hash(call: &mut Call) -> Result<(), Exit> {
    let (path, mut database) = open(call, 1)?;
    let mut hash = 0;
    for name in database.buckets().map_err(|error| database.error_exit(&error))? {
        hash = crc32c_append(hash, &name);
        let visited = database.visit(&name, &mut |key, value| {
            if name != b"meta" || !MEMBER_SPECIFIC_KEYS.contains(&key) {
                hash = crc32c_append(crc32c_append(hash, key), value);
            }
            Ok(())
        });
        visited.map_err(|error| database.error_exit(&error))?;
    }
    call.io.print(format!("db path: {}\nHash: {hash}\n", path.display()))
}

pub(crate) fn iterate(call: &mut Call) -> Result<(), Exit> {
    let (_, mut database) = open(call, 2)?;
    let name = call.args[1].clone();
    let names = database.buckets().map_err(|error| database.error_exit(&error))?;
    if !names.contains(&name) {
        let names: Vec<_> = names.iter().map(|name| String::from_utf8_lossy(name)).collect();
        let (name, names) = (String::from_utf8_lossy(&name), names.join(", "));
        return Err(Exit::error(format!("got nil bucket for {name}; the buckets are {names}")));
    }
    let limit = usize::try_from(call.number("limit")).ok().filter(|limit| *limit > 0);
    let mut remaining = limit.unwrap_or(usize::MAX);
    let decode = call.switch("decode");
    let mut printed = Ok(());
    let visited = visit_descending(&mut database, &name, |key, value| {
        let line =
            if decode { format_decoded(&name, key, value) } else { Ok(format_raw(key, value)) };
        printed = line.and_then(|line| call.io.print(line + "\n"));
        remaining -= 1;
        if printed.is_err() || remaining == 0 {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    });
    visited.map_err(|error| database.error_exit(&error))?;
    printed
}

limits::limit! {
    /// Bytes of the items that `dump-db iterate-bucket` keeps in memory. The command prints the last item first, but
    /// can only read forwards, so it reads a bucket in parts of this size. A lower limit would be slower for a data
    /// directory of Quorate, where the bucket is read again from its start for each part.
    const DUMPED_PART_BYTES: usize = 128 << 20, random_min 1;
}

/// Passes the items of a bucket to `consume` in descending order, until it returns [`ControlFlow::Break`].
fn visit_descending(
    source: &mut impl Source,
    bucket: &[u8],
    mut consume: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
) -> bolt::Result<()> {
    type Item = (Vec<u8>, Vec<u8>);
    // A source can only be read in ascending order. So a first pass finds the first key of each part. Then the parts
    // are read from the last to the first, and each is reversed in memory.
    let (mut starts, mut part_bytes) = (Vec::new(), 0);
    source.visit(bucket, &mut |key, value| {
        if starts.is_empty() || part_bytes >= DUMPED_PART_BYTES.get() {
            starts.push(key.to_vec());
            part_bytes = 0;
        }
        part_bytes += size_of::<Item>() + key.len() + value.len();
        Ok(())
    })?;
    // The exclusive end of the part to read: the first key of the part after it, or `None` for the last part.
    let mut end: Option<Vec<u8>> = None;
    while let Some(start) = starts.pop() {
        let (mut part, mut has_reached_end) = (Vec::<Item>::new(), false);
        let visited = source.visit_from(bucket, &start, &mut |key, value| {
            if end.as_deref().is_some_and(|end| key >= end) {
                has_reached_end = true;
                // Only an error stops the visit.
                return Err(bolt::Error::source("the next part was already read"));
            }
            part.push((key.to_vec(), value.to_vec()));
            Ok(())
        });
        if !has_reached_end {
            visited?;
        }
        if part.iter().rev().any(|(key, value)| consume(key, value).is_break()) {
            return Ok(());
        }
        end = Some(start);
    }
    Ok(())
}

pub(crate) fn scan(call: &mut Call) -> Result<(), Exit> {
    let (_, mut database) = open(call, 2)?;
    let from_revision = go::parse_int(&call.args[1], 10).map_err(Exit::error)?;
    let mut printed = Ok(());
    let visited = database.visit(b"key", &mut |key, value| {
        if parse_revision_key(key)?.0.main >= from_revision {
            printed = format_record(key, value).and_then(|line| call.io.print(line + "\n"));
        }
        if printed.is_err() {
            // Only an error stops the visit.
            return Err(bolt::Error::source("the records cannot be printed"));
        }
        Ok(())
    });
    printed?;
    visited.map_err(|error| database.error_exit(&error))
}

/// Formats an item without decoding it.
fn format_raw(key: &[u8], value: &[u8]) -> String {
    format!("key={}, value={}", go::quote(key), go::quote(value))
}

/// Formats an item of the bucket named "key". `key` is an encoded revision, and `value` an encoded `KeyValue`.
fn format_record(key: &[u8], value: &[u8]) -> Result<String, Exit> {
    let (revision, is_deletion) = parse_revision_key(key).map_err(|error| error_exit(&error))?;
    let record = KeyValue::parse(value);
    let record =
        record.ok_or_else(|| Exit::error(format!("invalid record: {}", format_raw(key, value))))?;
    Ok(format!(
        "rev={{Revision:{{Main:{} Sub:{}}} tombstone:{is_deletion}}}, value=[key {} | val {} | created {} | \
         mod {} | ver {}]",
        revision.main,
        revision.sub,
        go::quote(record.key),
        go::quote(record.value),
        record.create_revision,
        record.mod_revision,
        record.version
    ))
}

/// Formats an item in decoded form if its format is known, and otherwise like `format_raw`.
fn format_decoded(bucket: &[u8], key: &[u8], value: &[u8]) -> Result<String, Exit> {
    let number = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes).ok();
    let with_value = |value: String| format!("key={}, value={value}", go::quote(key));
    Ok(match (bucket, key) {
        (b"key", _) => format_record(key, value)?,
        (b"lease", _) => {
            let lease: api::leasepb::Lease = decode_message(value)?;
            let id = number(key).unwrap_or_default();
            let (ttl, remaining) = (lease.ttl, lease.remaining_ttl);
            format!("lease ID={id:016x}, TTL={ttl}s, remaining TTL={remaining}s")
        }
        (b"auth", b"authRevision") | (b"meta", b"consistent_index" | b"term") => number(value)
            .map_or_else(|| format_raw(key, value), |number| with_value(number.to_string())),
        // Go prints bytes as numbers without commas, as in `[1 2]`.
        (b"auth", _) => with_value(format!("{value:?}").replace(',', "")),
        (b"authRoles", _) => {
            let role: api::authpb::Role = decode_message(value)?;
            let permissions = role
                .key_permission
                .iter()
                .map(|permission| format_message("authpb.Permission", permission));
            let permissions: Vec<_> = permissions.collect();
            format!("role={}, keyPermission=[{}]", go::quote(&role.name), permissions.join(" "))
        }
        (b"authUsers", _) => {
            let user: api::authpb::User = decode_message(value)?;
            let roles: Vec<_> = user.roles.iter().map(go::quote).collect();
            let options =
                user.options.map(|options| format_message("authpb.UserAddOptions", &options));
            let options = options.unwrap_or_else(|| "<nil>".to_owned());
            format!("user={}, roles=[{}], option={options}", go::quote(&user.name), roles.join(" "))
        }
        (b"meta", b"scheduledCompactRev" | b"finishedCompactRev") => {
            let revision = parse_revision_key(value).map_err(|error| error_exit(&error))?.0;
            with_value(format!("{{{} {}}}", revision.main, revision.sub))
        }
        _ => format_raw(key, value),
    })
}

/// Returns a protobuf message in Go's text format. `name` is the full name of its type.
fn format_message(name: &str, message: &impl prost::Message) -> String {
    let kind = api::schema::Message::by_name(name).expect("the schema contains this message type");
    transcode::to_text(kind, &message.encode_to_vec()).expect("an encoded message can be decoded")
}

fn decode_message<M: prost::Message + Default>(value: &[u8]) -> Result<M, Exit> {
    M::decode(value).map_err(|error| error_exit(&error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bolt::ItemCallback;

    /// A bucket with the keys 0 to 9.
    struct Digits;

    impl Source for Digits {
        fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
            Ok(vec![b"bucket".to_vec()])
        }

        fn visit(&mut self, _: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
            (0..10).try_for_each(|digit| emit(&[digit], b"value"))
        }
    }

    #[test]
    fn a_bucket_is_visited_in_descending_order_with_any_part_size() {
        for part_bytes in [1, 100, 200, 10_000] {
            let _limit = DUMPED_PART_BYTES.set(part_bytes);
            for count in 1..=11 {
                let mut found = Vec::new();
                let consume = |key: &[u8], _: &[u8]| {
                    found.push(key[0]);
                    if found.len() == count {
                        ControlFlow::Break(())
                    } else {
                        ControlFlow::Continue(())
                    }
                };
                visit_descending(&mut Digits, b"bucket", consume)
                    .expect("the source does not fail");
                let expected: Vec<u8> = (0..10).rev().take(count).collect();
                assert_eq!(found, expected, "{count} items in parts of {part_bytes} bytes");
            }
        }
    }

    /// [`Digits`], with the number of parts that were read.
    #[derive(Default)]
    struct CountedDigits(usize);

    impl Source for CountedDigits {
        fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
            Digits.buckets()
        }

        fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
            Digits.visit(bucket, emit)
        }

        fn visit_from(
            &mut self,
            bucket: &[u8],
            from: &[u8],
            emit: &mut ItemCallback<'_>,
        ) -> bolt::Result<()> {
            self.0 += 1;
            Digits.visit_from(bucket, from, emit)
        }
    }

    #[test]
    fn a_part_ends_as_soon_as_its_size_reaches_the_limit() {
        let item_bytes = size_of::<(Vec<u8>, Vec<u8>)>() + 1 + b"value".len();
        for (limit, parts) in [(2 * item_bytes, 5), (2 * item_bytes + 1, 4)] {
            let _limit = DUMPED_PART_BYTES.set(limit);
            let mut digits = CountedDigits::default();
            visit_descending(&mut digits, b"bucket", |_, _| ControlFlow::Continue(()))
                .expect("the source does not fail");
            assert_eq!(digits.0, parts, "parts of {limit} bytes");
        }
    }
}
