//! A search for keys that contain given words, in steps of limited duration. No record is read. The *name* of a key is
//! the key itself, as opposed to its value.
//!
//! Between two steps, the caller can send the results, or stop. Each step can use a newer [`View`], so a search whose
//! client is slow does not keep an old state in memory.

use super::{KeyEntry, KeyRanges, Page, PageLimits, Selection, prefix_end};
use crate::Result;
use crate::view::View;
use bytes::Bytes;
use memchr::memmem::Finder;
use std::cell::Cell;
use std::ops::ControlFlow;

limits::limit! {
    /// The cost after which a step of a search ends, in bytes of key names. A step then takes about 10 ms, for which
    /// other large reads may have to wait.
    const SEARCH_STEP_BYTES: usize = 4 << 20, random_min 1;
}

/// The fixed cost of visiting a key, in addition to the length of its name. The unit is that of `SEARCH_STEP_BYTES`.
const KEY_COST: usize = 32;

/// A leaf of the index stores its names concatenated. If a word does not occur in them, the search skips the whole
/// leaf. That is faster than searching each name, so the cost of these names is their length divided by this number.
const SKIP_DISCOUNT: usize = 4;

/// The words that a name must contain.
#[derive(Clone, Debug)]
pub struct SearchText {
    words: Vec<Finder<'static>>,
    match_case: bool,
}

/// The parameters of a search.
#[derive(Clone, Debug)]
pub struct SearchQuery {
    /// Search only keys with this prefix.
    pub prefix: Bytes,
    /// The text to search for after the prefix.
    pub text: SearchText,
    /// The revision to read. 0 or less means the current one.
    pub revision: i64,
    /// Include deleted keys that no compaction has removed.
    pub with_deleted: bool,
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchStep {
    /// The matching keys. [`Page::more`] is true if there are more keys to search, whether they match or not.
    pub page: Page<KeyEntry>,
    /// The key from which to continue, or `None` at the end.
    pub next: Option<Bytes>,
    /// The number of keys that this step has searched, whether they match or not.
    pub searched: i64,
}

impl View {
    /// Searches the keys in `ranges` from the key `from` on, until the page reaches `limits`, or the cost of the step
    /// reaches `SEARCH_STEP_BYTES`.
    ///
    /// # Errors
    /// [`crate::Error::Compacted`] and [`crate::Error::FutureRev`].
    pub fn search(
        &self,
        query: &SearchQuery,
        ranges: &KeyRanges,
        from: &[u8],
        limits: PageLimits,
    ) -> Result<SearchStep> {
        let selection =
            Selection::new(self, ranges, &query.prefix, query.revision, query.with_deleted)?;
        let mut step = SearchStep { page: Page::new(), next: None, searched: 0 };
        let (cost, skipped_keys) = (Cell::new(0), Cell::new(0));
        let (mut folded, mut folded_names) = (Vec::new(), Vec::new());
        let (from, end) = (from.max(&query.prefix), prefix_end(&query.prefix));
        // Returns true to skip a leaf. `names` are its concatenated names, and `live` is the number of its keys that
        // are not deleted. After the cost has reached the limit, no leaf is skipped, so that the next key ends the
        // step.
        let skip = |names: &[u8], live| {
            let is_skipped = cost.get() < SEARCH_STEP_BYTES.get()
                && !query.text.can_match_any(names, &mut folded_names);
            if is_skipped {
                cost.set(cost.get() + names.len() / SKIP_DISCOUNT + KEY_COST);
                skipped_keys.set(skipped_keys.get() + live);
            }
            is_skipped
        };
        let _ = selection.visit_unless(from, end.as_deref(), skip, |key, item| {
            let is_full = step.page.entries.len() >= limits.entries;
            let mut is_done = is_full || cost.get() >= SEARCH_STEP_BYTES.get();
            if !is_done && query.text.matches(&key[query.prefix.len()..], &mut folded) {
                let entry = || KeyEntry::new(Bytes::copy_from_slice(key), item);
                is_done = step.page.push(limits, key.len() as u64, entry).is_break();
            }
            if is_done {
                step.page.more = true;
                step.next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            step.searched += 1;
            cost.set(cost.get() + key.len() + KEY_COST);
            ControlFlow::Continue(())
        });
        step.searched += skipped_keys.get();
        Ok(step)
    }
}

impl SearchText {
    /// Creates the condition for `text`. White space separates words that must all occur, in any order. Without
    /// `match_case`, upper and lower case are equal.
    #[must_use]
    pub fn new(text: &str, match_case: bool) -> Self {
        let word = |word: &str| match match_case {
            true => Finder::new(word).into_owned(),
            false => {
                let mut folded = Vec::new();
                fold(word.as_bytes(), &mut folded);
                Finder::new(&folded).into_owned()
            }
        };
        Self { words: text.split_whitespace().map(word).collect(), match_case }
    }

    /// Returns true if one of the `names` may match. A result of false guarantees that there is no match. The names are
    /// concatenated without separators.
    fn can_match_any(&self, names: &[u8], folded: &mut Vec<u8>) -> bool {
        // Names need not be valid UTF-8. The last bytes of one name and the first bytes of the next could form a
        // letter, which `fold` would change. That could hide a match, so a search that ignores case returns true if
        // `names` is not ASCII.
        (!self.match_case && !names.is_ascii()) || self.matches(names, folded)
    }

    /// Returns true if `name` contains all words. `folded` is a buffer, which keeps its memory for the next name.
    fn matches(&self, name: &[u8], folded: &mut Vec<u8>) -> bool {
        let name = match self.match_case || self.words.is_empty() {
            true => name,
            false => {
                fold(name, folded);
                folded
            }
        };
        self.words.iter().all(|word| word.find(name).is_some())
    }
}

/// Replaces `folded` by a form of `name` that is the same for upper and lower case. Bytes that are not UTF-8 stay as
/// they are.
fn fold(name: &[u8], folded: &mut Vec<u8>) {
    folded.clear();
    if name.is_ascii() {
        folded.extend_from_slice(name);
        return folded.make_ascii_lowercase();
    }
    for chunk in name.utf8_chunks() {
        for letter in chunk.valid().chars() {
            folded.extend_from_slice(fold_letter(letter).encode_utf8(&mut [0; 4]).as_bytes());
        }
        folded.extend_from_slice(chunk.invalid());
    }
}

/// Returns the same letter for all forms that differ only in case, such as the three forms of the Greek sigma.
/// Conversions to several letters are not applied, so the German sharp s is not equal to `SS`. Unlike in
/// Unicode's simple case folding, the Turkish dotless i equals `i`, because both have the upper case `I`.
fn fold_letter(letter: char) -> char {
    let upper = single(letter.to_uppercase()).unwrap_or(letter);
    single(upper.to_lowercase()).unwrap_or(upper)
}

/// Returns the only letter, or `None` if there are several.
fn single(mut letters: impl Iterator<Item = char>) -> Option<char> {
    letters.next().filter(|_| letters.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Member;

    #[test]
    fn a_search_step_stops_when_its_byte_budget_is_used() {
        let mut member = Member::new();
        ["a", "b", "c", "d"].iter().for_each(|key| member.put(key, ""));
        let query = SearchQuery {
            prefix: Bytes::new(),
            text: SearchText::new("", true),
            revision: 0,
            with_deleted: false,
        };
        let limits = PageLimits { entries: 9, bytes: 1 << 20 };
        let cost_of_two_keys = 2 * (1 + KEY_COST);
        for (step_bytes, searched, next) in
            [(cost_of_two_keys, 2, "c"), (cost_of_two_keys + 1, 3, "d")]
        {
            let _limit = SEARCH_STEP_BYTES.set(step_bytes);
            let view = member.mvcc.views().latest();
            let step = view.search(&query, &KeyRanges::all(), b"", limits).unwrap();
            assert_eq!((step.searched, step.next), (searched, Some(next.into())), "{step_bytes}");
        }
    }

    #[test]
    fn case_insensitive_search_uses_simple_unicode_case_folding() {
        let matches =
            |text: &str, name: &[u8]| SearchText::new(text, false).matches(name, &mut Vec::new());
        for (text, name, is_found) in [
            ("pod WEB", "/Web/Pods/1", true),
            ("pod webs", "/Web/Pods/1", false),
            // Capital and small sigma, and the small one at the end of a word.
            ("\u{3a3}", "a\u{3c3}", true),
            ("\u{3c2}", "a\u{3a3}", true),
            // The Kelvin sign is an upper-case `k`, and the Angstrom sign an upper-case `a` with a ring.
            ("k\u{e5}", "\u{212a}\u{212b}", true),
            // The small sharp s differs from `SS`, but equals the capital sharp s.
            ("\u{df}", "SS", false),
            ("\u{1e9e}", "\u{df}", true),
            ("\u{e9}", "e", false),
        ] {
            assert_eq!(matches(text, name.as_bytes()), is_found, "{text:?} in {name:?}");
        }
        assert!(matches("B", b"\xffb\xc3"), "invalid UTF-8 does not prevent a match");
        assert!(!matches("\u{e9}", b"\xc3"));
    }
}
