//! The list of times at which revisions were applied, and its encoding (`docs/formats/times.md`).
//!
//! Invariant: revisions and times increase. No revision has a time before its commit, apart from errors of clocks.

use bytes::Buf as _;

const SECOND: i64 = 1000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;

/// Only the last revision of each such period has a note.
const RESOLUTION: i64 = 100;

/// Ages of notes, each with the resolution that a full list keeps from this age on.
const THINNING: [(i64, i64); 3] =
    [(7 * 24 * HOUR, HOUR), (3 * HOUR, MINUTE), (10 * MINUTE, SECOND)];

const NOTES_MAX: usize = 40_000;
const RECORD_BYTES: usize = 21;
pub(super) const ENCODED_BYTES_MAX: usize = NOTES_MAX * RECORD_BYTES;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Note {
    pub revision: i64,
    /// Milliseconds since 1970.
    pub time: i64,
    /// Whether the member was catching up. The revisions since the previous note can then be much older.
    pub is_late: bool,
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Notes(Vec<Note>);

impl Notes {
    /// Adds the note of a revision that was just applied.
    pub(super) fn add(&mut self, mut note: Note) {
        if note.revision <= self.last_revision() {
            return;
        }
        if let Some((first, last)) = self.0.first().zip(self.0.last()) {
            if note.time < last.time - MINUTE && note.time > first.time {
                // The clock was far ahead, and has been corrected.
                self.0.retain(|earlier| earlier.time < note.time);
                note.is_late = true;
            } else {
                note.is_late |= note.time < last.time - MINUTE;
                note.time = note.time.max(last.time);
            }
        }
        self.push(note, RESOLUTION);
        self.limit();
    }

    fn push(&mut self, mut note: Note, resolution: i64) {
        if let Some(last) = self.0.last() {
            note.is_late &= last.is_late || !(1..SECOND).contains(&(note.time - last.time));
            if last.is_late == note.is_late && last.time / resolution == note.time / resolution {
                self.0.pop();
            }
        }
        self.0.push(note);
    }

    fn limit(&mut self) {
        let Some(newest) = self.0.last().filter(|_| self.0.len() > NOTES_MAX).copied() else {
            return;
        };
        for note in std::mem::take(&mut self.0) {
            let tier = THINNING.iter().find(|(age, _)| newest.time - note.time >= *age);
            self.push(note, tier.map_or(RESOLUTION, |(_, resolution)| *resolution));
        }
        self.0.drain(..self.0.len().saturating_sub(NOTES_MAX / 10 * 9));
    }

    /// Adds the intact records up to `revision_max`, in any order. Each revision keeps its earliest time.
    pub(super) fn merge(&mut self, encoded: &[u8], revision_max: i64) {
        let mut all = std::mem::take(&mut self.0);
        let mut follows_damage = false;
        for note in encoded.as_chunks().0.iter().map(decode) {
            let wanted = note.filter(|note| note.revision <= revision_max);
            all.extend(wanted.map(|note| Note { is_late: note.is_late || follows_damage, ..note }));
            follows_damage = note.is_none();
        }
        all.sort_by_key(|note| (note.time, note.revision, note.is_late));
        for note in all {
            if note.revision > self.last_revision() {
                self.push(note, RESOLUTION);
            }
        }
        self.limit();
    }

    pub(crate) fn encode_after(&self, revision: i64) -> Vec<u8> {
        let mut encoded = Vec::new();
        for note in &self.0[self.0.partition_point(|note| note.revision <= revision)..] {
            let start = encoded.len();
            encoded.extend(note.revision.to_le_bytes());
            encoded.extend(note.time.to_le_bytes());
            encoded.push(note.is_late.into());
            encoded.extend(crc32c::crc32c(&encoded[start..]).to_le_bytes());
        }
        encoded
    }

    pub(super) fn last_revision(&self) -> i64 {
        self.0.last().map_or(0, |note| note.revision)
    }

    /// Returns notes whose times count back from 0, which is `now`. A pause counts for at most `pause_max`, because a
    /// correction of the clock looks the same.
    pub(crate) fn with_shortened_pauses(&self, pause_max: i64, now: i64) -> Self {
        let count = self
            .0
            .iter()
            .rposition(|note| !note.is_late && note.time <= now)
            .map_or(0, |last| last + 1);
        let (mut notes, mut age, mut later) = (self.0[..count].to_vec(), 0_i64, now);
        for note in notes.iter_mut().rev() {
            age = age.saturating_add(later.saturating_sub(note.time).min(pause_max));
            (later, note.time) = (note.time, -age);
        }
        Self(notes)
    }

    pub(crate) fn time_of(&self, revision: i64) -> Option<i64> {
        let position = self.0.partition_point(|note| note.revision < revision);
        self.0.get(position).filter(|note| position > 0 && !note.is_late).map(|note| note.time)
    }

    /// Returns the revision that was current at a time, unless that is unknown.
    pub(crate) fn revision_at(&self, time: i64) -> Option<i64> {
        let next = self.0.get(self.0.partition_point(|note| note.time <= time));
        self.revision_before(time).filter(|_| next.is_none_or(|next| !next.is_late))
    }

    /// Returns the last revision that is known to be older than a time.
    pub(crate) fn revision_before(&self, time: i64) -> Option<i64> {
        self.0[..self.0.partition_point(|note| note.time <= time)].last().map(|note| note.revision)
    }
}

fn decode(record: &[u8; RECORD_BYTES]) -> Option<Note> {
    let (mut fields, crc) = record.split_last_chunk()?;
    let is_intact = crc32c::crc32c(fields).to_le_bytes() == *crc;
    let note = Note {
        revision: fields.get_i64_le(),
        time: fields.get_i64_le(),
        is_late: fields.get_u8() != 0,
    };
    (is_intact && note.time >= 0).then_some(note)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the notes of a member that starts at the time 0, with these revisions and minutes.
    fn notes(applied: &[(i64, i64)]) -> Notes {
        let mut notes = Notes(vec![Note { revision: 1, time: 0, is_late: true }]);
        for &(revision, minutes) in applied {
            notes.add(Note { revision, time: minutes * MINUTE, is_late: false });
        }
        notes
    }

    #[test]
    fn the_time_of_an_absence_is_unknown_until_a_peer_supplies_it() {
        let (mut own, peer) = (notes(&[(2, 1)]), notes(&[(2, 1), (3, 5), (4, 9), (5, 30)]));
        own.add(Note { revision: 4, time: 20 * MINUTE, is_late: true });
        assert_eq!((own.revision_at(6 * MINUTE), own.time_of(3)), (None, None));
        assert_eq!(own.revision_before(6 * MINUTE), Some(2));
        assert_eq!(own.with_shortened_pauses(HOUR, i64::MAX).revision_before(0), Some(2));
        own.merge(&peer.encode_after(0), 4);
        assert_eq!((own.revision_at(6 * MINUTE), own.time_of(3)), (Some(3), Some(5 * MINUTE)));
        assert_eq!((own.revision_at(-1), own.time_of(1), own.time_of(5)), (None, None, None));
    }

    #[test]
    fn a_flipped_bit_never_selects_a_wrong_revision() {
        let intact = notes(&[(2, 1), (3, 2), (4, 3)]).encode_after(0);
        for bit in 0..8 * intact.len() {
            let (mut damaged, mut read) = (intact.clone(), Notes::default());
            damaged[bit / 8] ^= 1 << (bit % 8);
            read.merge(&damaged, 4);
            read.add(Note { revision: 4, time: HOUR, is_late: true });
            let found = [0, 1, 2, 3]
                .map(|minutes| read.revision_at(minutes * MINUTE).map(|at| at - minutes));
            assert!(
                found.contains(&Some(1)) && found.iter().flatten().all(|at| *at == 1),
                "{bit}: {found:?}"
            );
        }
    }

    #[test]
    fn random_records_keep_the_order() {
        let (mut random, mut merged) = (limits::SplitMix(1), Notes::default());
        for _ in 0..2000 {
            let mut number = || random.next_u64().cast_signed() >> (random.next_u64() % 64);
            let records = [(); 4].map(|()| Note {
                revision: number(),
                time: number(),
                is_late: number() < 0,
            });
            merged.merge(&Notes(records.into()).encode_after(i64::MIN), i64::MAX);
            assert!(merged.0.is_sorted_by(|a, b| a.revision < b.revision && a.time <= b.time));
        }
    }

    #[test]
    fn a_wrong_clock_does_not_spoil_other_notes() {
        for wrong_minutes in [1_000_000, -1_000_000] {
            let notes = notes(&[(2, 10), (3, wrong_minutes), (4, 20), (5, 30)]);
            assert_eq!(
                [2, 3, 5].map(|at| notes.time_of(at)),
                [Some(10 * MINUTE), None, Some(30 * MINUTE)]
            );
        }
    }

    #[test]
    fn old_notes_are_thinned_to_whole_minutes() {
        let mut notes = notes(&[]);
        for second in 2..200_000 {
            notes.add(Note { revision: second, time: second * SECOND + 1, is_late: false });
        }
        assert!(notes.encode_after(0).len() <= ENCODED_BYTES_MAX);
        assert_eq!(
            (notes.revision_at(HOUR), notes.revision_at(199_990 * SECOND)),
            (Some(3599), Some(199_989))
        );
    }

    #[test]
    fn a_jump_of_the_clock_adds_little_to_an_age() {
        let times = [1, 2, 3, 9000, 9001].map(|seconds| seconds * SECOND);
        let notes = Notes(
            (1..)
                .zip(times)
                .map(|(revision, time)| Note { revision, time, is_late: false })
                .collect(),
        );
        let ages = notes.with_shortened_pauses(MINUTE, 9001 * SECOND);
        assert_eq!(
            [1, 62, 63, 64].map(|seconds| ages.revision_before(-seconds * SECOND)),
            [Some(4), Some(2), Some(1), None]
        );
    }

    #[test]
    fn revisions_grow_old_even_if_all_pauses_are_long() {
        let hourly = notes(&Vec::from_iter((2..=12).map(|revision| (revision, 60 * revision))));
        assert_eq!(
            hourly.with_shortened_pauses(MINUTE, 13 * HOUR).revision_before(-10 * MINUTE),
            Some(3)
        );
    }
}
