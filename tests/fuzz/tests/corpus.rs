//! Runs each fuzz target with the files of its corpus, and with random mutations of them.
//! The mutations are seeded, so each run tests the same inputs.

use quorate_fuzz::TARGETS;
use std::fs;
use std::path::{Path, PathBuf};
use testkit::Rng;

/// The number of mutations for each target, distributed over the files of its corpus.
const MUTATIONS: u32 = 4000;

#[test]
fn targets_pass_with_corpora_and_mutations() {
    let mutations = testkit::scale::count(MUTATIONS) as usize;
    let mut figures = Vec::new();
    for (name, target) in TARGETS {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name);
        let mut files: Vec<PathBuf> = fs::read_dir(&folder)
            .unwrap_or_else(|error| panic!("{name} has no corpus: {error}"))
            .map(|entry| entry.expect("the directory can be read").path())
            .collect();
        files.sort();
        assert!(files.len() >= 5, "{name} has too few corpus files");
        for file in &files {
            let input = fs::read(file).expect("the file can be read");
            println!("{}", file.display());
            target(&input);
            let mut random = Rng::new(input.len() as u64);
            for _ in 0..mutations / files.len() {
                // Small buffers and batches exercise other code paths.
                let _limits = limits::draw(random.next_u64());
                target(&mutate(&input, &mut random));
            }
        }
        figures.push(format!("{name} {}", files.len()));
    }
    let text = format!("{} with {mutations} mutations each", figures.join(", "));
    testkit::figures::note("fuzz-corpora", text);
}

/// Applies one to three changes that often break parsers.
fn mutate(input: &[u8], random: &mut Rng) -> Vec<u8> {
    let mut bytes = input.to_vec();
    for _ in 0..=random.below(3) {
        let position = random.below(bytes.len().max(1));
        match random.below(6) {
            0 if position < bytes.len() => bytes[position] ^= 1 << random.below(8),
            1 if position < bytes.len() => {
                bytes[position] = [0, 1, 0x7f, 0x80, 0xff][random.below(5)]
            }
            2 => bytes.truncate(position),
            3 => bytes.insert(position.min(bytes.len()), random.next_u64().to_le_bytes()[0]),
            4 => {
                let end = bytes.len().min(position + random.below(16));
                let copy = bytes[position.min(end)..end].to_vec();
                bytes.extend_from_slice(&copy);
            }
            _ => bytes.extend_from_slice(&random.next_u64().to_le_bytes()),
        }
    }
    bytes
}
