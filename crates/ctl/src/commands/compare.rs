//! `diff` and `tree`: the differences between two sets of keys, and keys as a tree.

use super::files::remove_bound_keys;
use super::pages::{FIRST_PAGE_KEYS, Pages};
use super::times::{requested_time, revision_at};
use super::utf8_name;
use crate::command::Call;
use crate::exit::Exit;
use crate::one_tenant;
use crate::values::{Decoder, change, decoder_of_flags, is_object, is_terminal};
use api::mvccpb::KeyValue;
use api::quoratepb::HistoryRequest;
use bytes::Bytes;
use cli::size;
use client::{Client, prefix_end};
use go::{parse_int, quote};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use usage::reserved;

/// The number of skipped keys that take about as long as the search for the next change.
const USEFUL_SKIP_KEYS: i64 = 2000;

pub(crate) async fn diff(call: &mut Call) -> Result<(), Exit> {
    let number = |word: &Vec<u8>| parse_int(word, 10).map_err(Exit::bad_args);
    let time = requested_time(call, !call.args.is_empty())?;
    let (first, second) = match &call.args[..] {
        [] if time.is_some() => (0, 0),
        [first] => (number(first)?, 0),
        [first, second] => (number(first)?, number(second)?),
        _ => return Err(Exit::bad_args("diff requires one or two revisions")),
    };
    let (prefix, with) = (
        call.text("prefix").to_owned(),
        call.optional_text("with")?.unwrap_or_default().to_owned(),
    );
    let client = one_tenant::connect(call, prefix.as_bytes()).await?;
    let first = revision_at(call, &client, time).await?.unwrap_or(first);
    let is_one_cluster = with.is_empty();
    let other =
        if is_one_cluster { client.clone() } else { connect_to_other_cluster(call, with).await? };
    if !is_one_cluster {
        one_tenant::check(call.program, &other, prefix.as_bytes()).await?;
    }
    let mut sides = [(&client, first), (&other, second)]
        .map(|(client, revision)| (Pages::new(client, prefix.as_bytes(), revision), Vec::new()));
    let mut is_equal = true;
    let mut decoder = decoder_of_flags(call, is_terminal(call));
    // A search for the next change can cost as much as a page, so each useless one doubles the equal pages before the next.
    let (mut equal_pages, mut pages_before_search) = (0, 1);
    loop {
        for (pages, kvs) in sides.iter_mut().filter(|(_, kvs)| kvs.is_empty()) {
            *kvs = pages.next().await?.unwrap_or_default();
        }
        // Both sides are complete up to this key.
        let Some(last) = sides.iter().filter_map(|(_, kvs)| Some(kvs.last()?.key.clone())).min()
        else {
            return if is_equal { Ok(()) } else { Err(Exit::silent(1)) };
        };
        let [one, two] = sides
            .each_mut()
            .map(|(_, kvs)| kvs.extract_if(.., |kv| kv.key <= last).collect::<Vec<_>>());
        let lines = differences(&one, &two, decoder.as_mut());
        is_equal &= lines.is_empty();
        call.io.print(&lines)?;
        equal_pages = if lines.is_empty() { equal_pages + 1 } else { 0 };
        if is_one_cluster && equal_pages >= pages_before_search {
            let is_useful =
                is_quorate(&client, &last).await && skip_unchanged(&mut sides, &last).await?;
            (equal_pages, pages_before_search) =
                (0, if is_useful { 1 } else { 2 * pages_before_search });
        }
    }
}

/// Returns true if a member of Quorate responds for a key. To search for a change, etcd would load all remaining values.
async fn is_quorate(client: &Client, key: &Bytes) -> bool {
    let request = HistoryRequest { key: key.clone(), limit: 1, keys_only: true, ..<_>::default() };
    client.history(&request).await.is_ok()
}

/// Skips the keys after `compared` that are equal in two revisions of one cluster, up to the next put. Each side has its
/// pages, and the keys that are read but not compared. Returns true if this saves several pages.
async fn skip_unchanged(
    sides: &mut [(Pages<'_>, Vec<KeyValue>); 2],
    compared: &[u8],
) -> client::Result<bool> {
    for (pages, kvs) in sides.iter_mut() {
        kvs.clear();
        pages.continue_after(compared);
    }
    let [(one, _), (two, _)] = sides;
    let (older, newer) = if one.revision <= two.revision { (one, two) } else { (two, one) };
    let puts = newer.unread(None).modified_between(older.revision + 1, 0).keys_only().limit(1);
    let next_put = puts.await?.kvs.pop().map(|kv| kv.key);
    // Before that put, keys can only have been deleted.
    let old_count = older.unread(next_put.as_deref()).count_only().await?.count;
    if old_count != newer.unread(next_put.as_deref()).count_only().await?.count {
        return Ok(false);
    }
    older.skip_to(next_put.clone());
    newer.skip_to(next_put);
    Ok(old_count > USEFUL_SKIP_KEYS)
}

/// Connects to another cluster, with the certificates, user and timeouts of the first cluster.
async fn connect_to_other_cluster(call: &mut Call, endpoint: String) -> Result<Client, Exit> {
    let tls = call.tls()?;
    let user = call.credentials("user", "password", "Password: ")?;
    let config = call.cluster_config(vec![endpoint], tls, user, call.text("auth-jwt-token"))?;
    call.connect_with(config).await
}

/// Returns one line for each key that is in one list only, and two lines for each value that differs.
fn differences(one: &[KeyValue], two: &[KeyValue], mut decoder: Option<&mut Decoder>) -> String {
    let line = |mark, kv: &KeyValue| format!("{mark} {} {}\n", quote(&kv.key), quote(&kv.value));
    let (mut one, mut two) = (one.iter().peekable(), two.iter().peekable());
    let mut lines = String::new();
    loop {
        let order = match (one.peek(), two.peek()) {
            (Some(first), Some(second)) => first.key.cmp(&second.key),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => return lines,
        };
        let first = if order.is_le() { one.next() } else { None };
        let second = if order.is_ge() { two.next() } else { None };
        let [old, new] = [first, second].map(|kv| kv.map(|kv| &kv.value[..]));
        if old == new {
            continue;
        }
        if let Some(decoder) = &mut decoder
            && let Some(object) = first.into_iter().chain(second).find(|kv| is_object(&kv.value))
        {
            lines += &change(decoder, &object.key, old, new);
        } else {
            lines.extend(first.map(|kv| line('-', kv)));
            lines.extend(second.map(|kv| line('+', kv)));
        }
    }
}

/// The largest number of levels. The functions of the tree are recursive, and a key can have a million slashes.
const DEPTH_MAX: usize = 500;

/// A node of the tree: the keys that start with the same parts. A part ends with a slash, or at the end of the key.
#[derive(Debug, Default)]
struct Branch {
    /// The size of the value, if a key ends here.
    value_size: Option<i64>,
    /// The number of further keys in this branch, which were only counted.
    unread: usize,
    children: BTreeMap<String, Branch>,
}

impl Branch {
    /// Adds a key. If it has more than [`DEPTH_MAX`] parts, the last level contains the rest of the key. Each part
    /// is quoted separately, so a key that needs quotes is in the same branch as other keys with its prefix.
    fn insert(&mut self, key: &[u8], value_size: i64) {
        self.branch(key).value_size = Some(value_size);
    }

    /// Returns the branch of a key or a folder, and creates it if necessary.
    fn branch(&mut self, key: &[u8]) -> &mut Self {
        let (mut branch, mut rest) = (self, key);
        for _ in 1..DEPTH_MAX {
            let slash = rest.iter().position(|byte| *byte == b'/');
            let Some(slash) = slash.filter(|slash| slash + 1 < rest.len()) else { break };
            let (part, after) = rest.split_at(slash + 1);
            branch = branch.children.entry(printable_part(part)).or_default();
            rest = after;
        }
        branch.children.entry(printable_part(rest)).or_default()
    }

    fn count(&self) -> usize {
        usize::from(self.value_size.is_some())
            + self.unread
            + self.children.values().map(Branch::count).sum::<usize>()
    }

    /// Writes one line for each part, indented by its level. Writes at most `depth` levels, or all if `depth` is 0. A
    /// part whose deeper levels are omitted is followed by its number of keys.
    fn draw(&self, indent: usize, depth: usize, lines: &mut String) {
        for (part, branch) in &self.children {
            let value =
                branch.value_size.map(|value| format!("  {}", size(value))).unwrap_or_default();
            let cut = indent + 1 == depth && !branch.children.is_empty();
            let count = if cut { format!("  {} keys", branch.count()) } else { String::new() };
            *lines += &format!("{:width$}{part}{value}{count}\n", "", width = 2 * indent);
            if !cut {
                branch.draw(indent + 1, depth, lines);
            }
        }
    }
}

pub(crate) async fn tree(call: &mut Call) -> Result<(), Exit> {
    let prefix = match &call.args[..] {
        [] => String::new(),
        [prefix] => utf8_name(prefix)?,
        _ => return Err(Exit::bad_args("tree accepts at most one prefix")),
    };
    let depth = usize::try_from(call.number("depth")).unwrap_or_default();
    let client = one_tenant::connect(call, prefix.as_bytes()).await?;
    let mut root = Branch::default();
    let mut pages = Pages::new(&client, prefix.as_bytes(), 0);
    while let Some(mut page) = pages.next().await? {
        remove_bound_keys(&prefix, &mut page);
        for KeyValue { key, value, .. } in &page {
            root.insert(key, i64::try_from(value.len()).unwrap_or(i64::MAX));
        }
        // The server counts the rest of a folder whose keys are not shown.
        let folder = page.last().and_then(|last| cut_folder(&last.key, depth));
        if let Some(folder) = folder.filter(|_| pages.next_key().is_some()) {
            let end = prefix_end(folder);
            let count = pages.unread(Some(&end)).count_only().await?.count;
            let count = usize::try_from(count).unwrap_or_default();
            root.branch(folder).unread += count;
            pages.skip_to(Some(end));
            if count > FIRST_PAGE_KEYS {
                pages.expect_skip();
            }
        }
    }
    let mut lines = String::new();
    root.draw(0, depth, &mut lines);
    call.io.print(lines)
}

/// Returns the folder of a key at the last shown level, if the key lies deeper. Reserved keys are not counted as a whole,
/// because some of them are left out.
fn cut_folder(key: &[u8], depth: usize) -> Option<&[u8]> {
    let level = Some(depth).filter(|depth| *depth < DEPTH_MAX)?.checked_sub(1)?;
    let end = memchr::memchr_iter(b'/', key).nth(level)? + 1;
    (end < key.len() && !reserved::is_key(key)).then(|| &key[..end])
}

/// Returns a part of a key on one line, quoted if necessary. Unlike `key_text`, never shortens it: different parts must
/// be different branches.
fn printable_part(part: &[u8]) -> String {
    let quoted = quote(part);
    let plain = quoted.trim_matches('"');
    if plain.as_bytes() == part && !plain.ends_with(' ') { plain.to_owned() } else { quoted }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kv(key: &'static str, value: &'static str) -> KeyValue {
        KeyValue { key: key.into(), value: value.into(), ..KeyValue::default() }
    }

    #[test]
    fn differences_list_removed_changed_and_added_keys() {
        let one = [kv("a", "1"), kv("b", "1"), kv("c", "1")];
        let two = [kv("b", "2"), kv("c", "1"), kv("d", "1")];
        let want = "- \"a\" \"1\"\n- \"b\" \"1\"\n+ \"b\" \"2\"\n+ \"d\" \"1\"\n";
        assert_eq!(differences(&one, &two, None), want);
        assert_eq!(differences(&one, &one, None), "");
    }

    #[test]
    fn a_key_with_an_empty_value_differs_from_a_missing_key() {
        let one = [kv("a", "")];
        assert_eq!(differences(&one, &[], None), "- \"a\" \"\"\n");
        assert_eq!(differences(&[], &one, None), "+ \"a\" \"\"\n");
    }

    #[test]
    fn a_tree_is_drawn_down_to_the_requested_depth() {
        let mut root = Branch::default();
        for (key, size) in [("/a/b", 1), ("/a/c/d", 20), ("/a/c/e", 3), ("x", 4)] {
            root.insert(key.as_bytes(), size);
        }
        let drawn = |depth| {
            let mut lines = String::new();
            root.draw(0, depth, &mut lines);
            lines
        };
        let all = "/\n  a/\n    b  1 B\n    c/\n      d  20 B\n      e  3 B\nx  4 B\n";
        assert_eq!(drawn(0), all);
        assert_eq!(drawn(2), "/\n  a/  3 keys\nx  4 B\n");
    }

    #[test]
    fn only_the_parts_of_a_key_that_need_quotes_are_quoted() {
        let mut root = Branch::default();
        for key in ["/a/b\n", "/a/c", "/a/d "] {
            root.insert(key.as_bytes(), 1);
        }
        let mut lines = String::new();
        root.draw(0, 0, &mut lines);
        assert_eq!(lines, "/\n  a/\n    \"b\\n\"  1 B\n    \"d \"  1 B\n    c  1 B\n");
    }

    #[test]
    fn a_key_with_very_many_slashes_has_a_limited_depth() {
        let mut root = Branch::default();
        root.insert("/".repeat(1_000_000).as_bytes(), 1);
        let mut lines = String::new();
        root.draw(0, 0, &mut lines);
        assert_eq!(lines.lines().count(), DEPTH_MAX);
    }
}
