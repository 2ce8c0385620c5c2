//! Selects the records that a single system call reads, for [`Reader::gather`](crate::Reader::gather) and
//! [`Records::read`](crate::Records::read).

use crate::frame::usize_of;

limits::limit! {
    /// Maximum gap in bytes between two records that are read together. Reading a larger gap takes longer than another
    /// system call.
    pub(crate) const READ_GAP_BYTES: u64 = 2048, random_min 1;
    /// Maximum size in bytes of a group of records, unless one record is larger. It limits the buffer of
    /// `Reader::gather`.
    pub(crate) const READ_RUN_BYTES: u64 = 1 << 20, random_min 1;
}

/// Returns the number of records to read together, including the first one, and the size of this read. `records`
/// contains the offset and size of each record. They must be in the same file in ascending order.
pub(crate) fn first_group(records: impl IntoIterator<Item = (u32, u32)>) -> (usize, usize) {
    let (mut count, mut start, mut end) = (0, 0, 0);
    for (offset, len) in records {
        let record_start = u64::from(offset);
        let record_end = record_start + u64::from(len);
        if count == 0 {
            start = record_start;
        } else if record_start > end + READ_GAP_BYTES.get()
            || record_end - start > READ_RUN_BYTES.get()
        {
            break;
        }
        end = end.max(record_end);
        count += 1;
    }
    (count, usize_of(end - start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearby_records_are_read_together() {
        let _limits = (READ_GAP_BYTES.set(50), READ_RUN_BYTES.set(200));
        for (next, expected) in [
            ((1010, 10), (2, 20)),
            ((1060, 10), (2, 70)),
            ((1061, 10), (1, 10)),
            ((1010, 190), (2, 200)),
            ((1010, 191), (1, 10)),
        ] {
            assert_eq!(first_group([(1000, 10), next]), expected, "{next:?}");
        }
        assert_eq!(
            first_group([(1000, 300)]),
            (1, 300),
            "a single record may exceed the size limit"
        );
    }
}
