//! Tests the index by making the same random changes to it and to a simple model. Clones of the index must keep their
//! contents while the original changes. Further tests check the shape of the tree.
//!
//! `main` is always the main part of a revision. A key is *live* at a revision if it exists and is not deleted then.

use super::Direction;
use super::leaf::{LEAF_KEY_BYTES_MAX, LEAF_KEYS_MAX};
use super::node::{Child, NODE_CHILDREN_MAX, NODE_KEY_BYTES_MAX, Node};
use super::{Index, IndexBuilder, Item, KeyRange, Space};
use backend::{Location, Revision};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use testkit::Rng;

/// The expected contents of an index: the revisions of each key, oldest first.
type Model = BTreeMap<Vec<u8>, Vec<Item>>;

/// Returns one of `keys` different keys at random. The multiplication scatters them over the key space. One key in 97
/// is very long, to reach the byte limits of nodes.
fn key(random: &mut Rng, keys: u64) -> Vec<u8> {
    let number = random.below(keys);
    let mut key = format!("{:x}", number * 0x9e37 % 0x1_0000).into_bytes();
    if number.is_multiple_of(97) {
        key.resize(3000, b'k');
    }
    key
}

fn item(main: i64, tombstone: bool) -> Item {
    let revision = Revision { main, sub: 0 };
    let location = Location { len: 100 + u32::try_from(main % 50).unwrap(), ..Location::default() };
    match tombstone {
        true => Item::tombstone(revision, location),
        false => Item::put(revision, main, 1, location),
    }
}

/// Returns the put that a read at revision `main` finds in the model, or `None` if the key is not live then.
fn put_at(items: &[Item], main: i64) -> Option<Item> {
    let floor = items.iter().rev().find(|item| item.main() <= main)?;
    (!floor.is_tombstone()).then_some(*floor)
}

/// Compacts one key of the model at revision `main`, and returns the number of removed revisions. The newest revision
/// up to `main` stays, unless it is a tombstone from before `main`.
fn prune(items: &mut Vec<Item>, main: i64) -> usize {
    let before = items.len();
    let old = items.iter().filter(|item| item.main() <= main).count();
    if let Some(last) = old.checked_sub(1) {
        let dead = items[last].is_tombstone() && items[last].main() < main;
        items.drain(..last + usize::from(dead));
    }
    before - items.len()
}

/// Compares the index with the model, and checks its counters. Also compares reads of random ranges, at random
/// revisions in the last quarter up to `main`.
fn check(index: &Index, model: &Model, main: i64) {
    check_counts(&index.root);
    assert_eq!(index.len(), i64::try_from(model.len()).unwrap());
    let mut found = Vec::new();
    let _ = index.visit(KeyRange::ALL, 0, |key, history| {
        found.push((key.to_vec(), history.iter().copied().collect::<Vec<_>>()));
        ControlFlow::Continue(())
    });
    assert!(found.iter().map(|(key, items)| (key, items)).eq(model.iter()));
    let mut random = Rng::new(main.cast_unsigned());
    for _ in 0..20 {
        let (from, end) = (key(&mut random, 4000), key(&mut random, 4000));
        let rev = main - random.below(main + 1) / 4;
        for range in [KeyRange::Between(&from, &end), KeyRange::From(&from), KeyRange::One(&from)] {
            let inside = |key: &&[u8]| match range {
                KeyRange::One(one) => *key == one,
                KeyRange::From(from) => *key >= from,
                KeyRange::Between(from, end) => *key >= from && *key < end,
            };
            let expected: Vec<_> = model
                .iter()
                .filter(|(key, items)| inside(&key.as_slice()) && put_at(items, rev).is_some())
                .map(|(key, _)| key.clone())
                .collect();
            let space_of = |items: &Vec<Item>| Space {
                all_bytes: items.iter().map(Item::bytes).sum(),
                ..Space::of_item(&items[items.len() - 1])
            };
            let in_range = model.iter().filter(|(key, _)| inside(&key.as_slice()));
            assert_eq!(index.space(range), in_range.map(|(_, items)| space_of(items)).sum());
            assert_eq!(index.count(range, rev), i64::try_from(expected.len()).unwrap());
            let mut found = Vec::new();
            let _ = index.visit(range, 0, |key, history| {
                found.extend(history.at(rev).map(|_| key.to_vec()));
                ControlFlow::Continue(())
            });
            assert_eq!(found, expected, "{range:?} at {rev}");
            let mut found = Vec::new();
            let _ = index.visit_live(
                range,
                rev,
                // Skip no leaf.
                |_, _| false,
                |key, _| {
                    found.push(key.to_vec());
                    ControlFlow::Continue(())
                },
            );
            assert_eq!(found, expected, "{range:?}, live at {rev}");
            // A watcher of the range must find all keys that have changed since a revision.
            let is_changed = |items: &[Item]| items[items.len() - 1].main() >= rev;
            let changed =
                model.iter().filter(|(key, items)| inside(&key.as_slice()) && is_changed(items));
            let mut found = Vec::new();
            let _ = index.visit(range, rev, |key, history| {
                found.extend((history.newest().main() >= rev).then(|| key.to_vec()));
                ControlFlow::Continue(())
            });
            assert!(found.iter().eq(changed.map(|(key, _)| key)), "{range:?} since {rev}");
        }
    }
}

/// Checks the counters and the balance of a subtree, and returns its height.
fn check_counts(child: &Child) -> usize {
    match &child.node {
        Node::Leaf(leaf) => {
            assert_eq!(child.space, leaf.space(0..leaf.len()));
            assert!(child.newest >= leaf.newest());
            // Only the number of keys is checked: a leaf with long keys can exceed the byte limit until the next key is
            // added.
            assert!(leaf.len() <= LEAF_KEYS_MAX.get(), "{} keys", leaf.len());
            1
        }
        Node::Inner(inner) => {
            let (space, child_count) = inner.counted();
            assert_eq!(child.space, space);
            assert!(child_count > 0);
            let depths: Vec<_> = inner.children().iter().map(check_counts).collect();
            assert!(depths.iter().all(|depth| *depth == depths[0]), "leaves are equally deep");
            assert!(inner.children().iter().all(|below| below.newest <= child.newest));
            depths[0] + 1
        }
    }
}

#[test]
fn the_index_matches_a_map_model_after_random_changes() {
    for seed in 0..30 {
        let _limits = limits::draw(seed);
        let mut random = Rng::new(seed);
        let (mut index, mut model) = (Index::default(), Model::new());
        // Clones of earlier states, each with its model and its revision. Later changes must not affect them.
        let mut clones: Vec<(Index, Model, i64)> = Vec::new();
        let keys = [3, 60, 700, 4000, 4000, 4000][usize::try_from(seed % 6).unwrap()];
        let end = if seed < 6 { 6000 } else { 1200 };
        for main in 1..end {
            let key = key(&mut random, keys);
            let live = model.get(&key).is_some_and(|items| put_at(items, main).is_some());
            let tombstone = live && random.below(3) == 0;
            index.push(&key, item(main, tombstone));
            model.entry(key.clone()).or_default().push(item(main, tombstone));
            if main % 1000 == 0 {
                let compact_revision = main - random.below(900);
                compact(&mut index, &mut model, compact_revision);
                check(&index, &model, main);
            }
            if random.below(700) == 0 {
                clones.push((index.clone(), model.clone(), main));
            }
            assert_eq!(index.get(&key).is_some(), model.contains_key(&key));
        }
        check(&index, &model, end);
        clones.iter().for_each(|(index, model, main)| check(index, model, *main));
        let mut builder = IndexBuilder::default();
        model.iter().for_each(|(key, items)| builder.push(key, items));
        check(&builder.finish(), &model, end);

        // Add a tombstone to every key, even if it is already deleted. The compaction must then remove all keys.
        let all_keys: Vec<_> = model.keys().cloned().collect();
        for (main, key) in (6000..).zip(&all_keys) {
            index.push(key, item(main, true));
            model.get_mut(key).unwrap().push(item(main, true));
        }
        compact(&mut index, &mut model, 20_000);
        assert!(index.is_empty() && model.is_empty());
        check(&index, &model, 20_000);
        index.push(b"again", item(20_001, false));
        assert_eq!(index.count(KeyRange::ALL, 20_001), 1);
    }
}

#[test]
fn a_shrinking_index_matches_a_map_model() {
    for seed in 0..60 {
        let leaf_keys = 8 * (1 + usize::try_from(seed % 3).unwrap());
        let _limits = (LEAF_KEYS_MAX.set(leaf_keys), NODE_CHILDREN_MAX.set(8));
        let mut random = Rng::new(seed);
        let (mut index, mut model, mut main) = (Index::default(), Model::new(), 0);
        let mut push = |index: &mut Index, model: &mut Model, key: &[u8], tombstone| {
            main += 1;
            index.push(key, item(main, tombstone));
            model.entry(key.to_vec()).or_default().push(item(main, tombstone));
            main
        };
        for _ in 0..400 {
            push(&mut index, &mut model, &key(&mut random, 150), false);
        }
        if random.one_in(2) {
            // A member that starts creates its index with `IndexBuilder`, so test such a tree too.
            let mut builder = IndexBuilder::default();
            model.iter().for_each(|(key, items)| builder.push(key, items));
            index = builder.finish();
        }
        for _ in 0..25 {
            let keys: Vec<_> = model.keys().cloned().collect();
            if keys.is_empty() {
                break;
            }
            // Delete neighboring keys, so that their leaves are joined with others.
            let (first, count) = (random.below(keys.len()), 1 + random.below(30));
            let deleted = keys.iter().skip(first).take(count);
            let last = deleted.map(|key| push(&mut index, &mut model, key, true)).max().unwrap();
            // These puts are newer than the deletions, so the compaction leaves revisions in the leaves that it joins.
            for _ in 0..4 {
                let key = &keys[random.below(keys.len())];
                (0..random.below(12)).for_each(|_| _ = push(&mut index, &mut model, key, false));
            }
            compact(&mut index, &mut model, last + 1);
            check(&index, &model, last + 50);
        }
    }
}

/// Compacts the index and the model at revision `main`, and checks that both remove the same number of revisions of
/// each key.
fn compact(index: &mut Index, model: &mut Model, main: i64) {
    let mut dropped = 0;
    for (key, items) in &mut *model {
        let before = dropped;
        let history = index.get(key).unwrap();
        let has_removable_revisions = history.has_dead(main);
        index.prune(key, main, &mut |_| dropped += 1);
        assert_eq!(prune(items, main), dropped - before);
        assert_eq!(has_removable_revisions, dropped > before);
    }
    model.retain(|_, items| !items.is_empty());
}

#[test]
fn keys_in_order_fill_their_leaves() {
    for in_bulk in [false, true] {
        let (mut index, mut builder) = (Index::default(), IndexBuilder::default());
        for number in 0..20_000_i64 {
            let key = format!("{number:08}");
            match in_bulk {
                true => builder.push(key.as_bytes(), &[item(number, false)]),
                false => index.push(key.as_bytes(), item(number, false)),
            }
        }
        let index = if in_bulk { builder.finish() } else { index };
        assert_eq!(index.count(KeyRange::ALL, 20_000), 20_000);
        assert_eq!(index.count(KeyRange::Between(b"00000100", b"00012345"), 20_000), 12_245);
        let (mut leaves, mut inner) = (0, 0);
        walk(&index.root, &mut leaves, &mut inner);
        assert!(
            leaves < 20_000 / 40 && inner < leaves / 20,
            "{leaves} leaves, {inner} inner nodes"
        );
    }
}

#[test]
fn keys_in_reverse_order_half_fill_their_nodes() {
    let mut index = Index::default();
    for number in 0..20_000_i64 {
        index.push(format!("{:08}", 20_000 - number).as_bytes(), item(number, false));
    }
    let (mut leaves, mut inner) = (0, 0);
    walk(&index.root, &mut leaves, &mut inner);
    assert!(leaves < 20_000 / 20 && inner < leaves / 10, "{leaves} leaves, {inner} inner nodes");
}

#[test]
fn leaves_that_lost_most_of_their_keys_are_joined() {
    let mut index = Index::default();
    let key = |number: i64| format!("{number:08}").into_bytes();
    (0..20_000).for_each(|number| index.push(&key(number), item(number, false)));
    for number in (0..20_000).filter(|number| number % 40 > 0) {
        index.push(&key(number), item(20_000 + number, true));
        index.prune(&key(number), 50_000, &mut |_| ());
    }
    assert_eq!(index.len(), 500);
    let (mut leaves, mut inner) = (0, 0);
    walk(&index.root, &mut leaves, &mut inner);
    assert!(leaves < 500 / 10, "{leaves} leaves, {inner} inner nodes");
    check_counts(&index.root);
}

/// Counts the leaves and the inner nodes of a subtree.
fn walk(child: &Child, leaves: &mut usize, inners: &mut usize) {
    match &child.node {
        Node::Leaf(_) => *leaves += 1,
        Node::Inner(inner) => {
            *inners += 1;
            inner.children().iter().for_each(|child| walk(child, leaves, inners));
        }
    }
}

#[test]
fn unchanged_subtrees_are_skipped() {
    let mut index = Index::default();
    for number in 0..10_000_i64 {
        index.push(format!("{number:08}").as_bytes(), item(number + 1, false));
    }
    let mut seen = 0;
    let _ = index.visit(KeyRange::ALL, 9_990, |_, _| {
        seen += 1;
        ControlFlow::Continue(())
    });
    // Eleven keys have changed at revision 9,990 or later. The other keys of their leaves are visited too.
    assert!((11..100).contains(&seen), "{seen}");
}

#[test]
fn subtrees_without_live_keys_are_skipped() {
    let mut index = Index::default();
    let key = |number: i64| format!("{number:08}").into_bytes();
    (0..10_000).for_each(|number| index.push(&key(number), item(number + 1, false)));
    (0..9_999).for_each(|number| index.push(&key(number), item(number + 10_001, true)));
    let mut visited = 0;
    let _ = index.visit_unless(
        KeyRange::ALL,
        Direction::Descending,
        // Skip each subtree that has no live key at this revision.
        |child, _| child.has_no_live_keys(20_000),
        |_, _| {
            visited += 1;
            ControlFlow::Continue(())
        },
    );
    assert!(visited < 100, "{visited} keys were visited");
}

#[test]
fn a_compaction_of_a_missing_key_changes_nothing() {
    let mut index = Index::default();
    index.push(b"key", item(1, false));
    index.prune(b"other", 2, &mut |_| panic!("a missing key has no revisions to remove"));
    assert_eq!((index.len(), index.count(KeyRange::ALL, 2)), (1, 1));
}

/// Returns the number of leaves and of inner nodes of an index to which `keys` are added in this order.
fn nodes(keys: &[&str]) -> (usize, usize) {
    let mut index = Index::default();
    for (main, key) in (1..).zip(keys) {
        index.push(key.as_bytes(), item(main, false));
    }
    let (mut leaves, mut inner) = (0, 0);
    walk(&index.root, &mut leaves, &mut inner);
    check_counts(&index.root);
    (leaves, inner)
}

#[test]
fn a_leaf_is_split_when_it_has_too_many_keys_or_bytes() {
    let _limits = (LEAF_KEYS_MAX.set(3), LEAF_KEY_BYTES_MAX.set(20));
    for (keys, leaves) in [
        (&["a", "b", "c"][..], 1),
        (&["a", "b", "c", "d"], 2),
        (&["eight---", "twelve------"], 1),
        (&["eight---", "thirteen-----"], 2),
        (&["a key that is longer than all keys together may be"], 1),
    ] {
        assert_eq!(nodes(keys).0, leaves, "{keys:?}");
    }
}

#[test]
fn a_node_is_split_when_it_has_too_many_children_or_bytes() {
    let _limit = LEAF_KEYS_MAX.set(1);
    {
        let _limit = NODE_CHILDREN_MAX.set(4);
        assert_eq!(nodes(&["a", "b", "c", "d"]), (4, 1));
        assert_eq!(nodes(&["a", "b", "c", "d", "e"]), (5, 3));
    }
    // The byte limit applies to the separators: the shortest key prefixes that distinguish neighboring children. They
    // are `b`, `c`, `cb` (4 bytes) in the first case, and `b`, `bb`, `bc` (5 bytes) in the second.
    let _limit = NODE_KEY_BYTES_MAX.set(4);
    assert_eq!(nodes(&["a", "b", "ca", "cb"]), (4, 1));
    assert_eq!(nodes(&["a", "ba", "bb", "bc"]), (4, 3));
    // These separators exceed the limit too, but each half of a split node must have at least two children.
    assert_eq!(
        nodes(&["a", "baaaa", "baaab"]),
        (3, 1),
        "a node with three children is never split"
    );
}

#[test]
fn an_index_with_minimum_limits_matches_a_map_model() {
    let _limits = (LEAF_KEYS_MAX.set(1), NODE_CHILDREN_MAX.set(3));
    let (mut random, mut index, mut model) = (Rng::new(3), Index::default(), Model::new());
    for main in 1..400 {
        let key = key(&mut random, 100);
        index.push(&key, item(main, false));
        model.entry(key).or_default().push(item(main, false));
        if main % 100 == 0 {
            compact(&mut index, &mut model, main - 50);
            check(&index, &model, main);
        }
    }
    let mut builder = IndexBuilder::default();
    model.iter().for_each(|(key, items)| builder.push(key, items));
    check(&builder.finish(), &model, 400);
}

#[test]
fn counts_at_old_revisions_are_remembered_until_their_nodes_change() {
    let (mut index, mut rng) = (Index::default(), Rng::new(1));
    let key = |number: i64| format!("{number:08}").into_bytes();
    let mut compacted = 0;
    for main in 1..30_000 {
        index.push(&key(rng.below(main / 2 + 1)), item(main, rng.one_in(3)));
        if main % 10_000 == 0 {
            compacted = main - 1000;
            (0..main).for_each(|number| index.prune(&key(number), compacted, &mut |_| {}));
        }
        if main % 100 == 0 {
            let at = (main - 1) / 1000 * 1000;
            let mut expected = 0;
            let _ = index.visit(KeyRange::ALL, 0, |_, history| {
                expected += i64::from(history.at(at).is_some());
                ControlFlow::Continue(())
            });
            assert!(at >= compacted);
            assert_eq!(index.count(KeyRange::ALL, at), expected, "at {at} of {main}");
            if let Node::Inner(root) = &index.root.node
                && let Some(Node::Inner(last)) = root.children().last().map(|last| &last.node)
                && root.children().last().unwrap().newest > at
            {
                last.past_counts.at(at, || panic!("the count is not remembered"));
            }
        }
    }
}
