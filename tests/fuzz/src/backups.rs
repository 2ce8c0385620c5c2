//! The objects of a continuous backup, and their names.

/// Uses the input as a block, and as a listing with one name in each line.
pub(crate) fn run(input: &[u8]) {
    let _ = backup::read_unchecked(input);
    let catalog = backup::Catalog::new(
        String::from_utf8_lossy(input).lines().map(|name| (name.to_owned(), 1)),
    );
    for timeline in catalog.timelines() {
        let spans = timeline.spans();
        assert!(
            spans.iter().all(|span| span.start <= span.end
                && span.time_gaps().all(|gap| gap.end <= span.end.time))
        );
        assert!(spans.is_sorted_by(|span, next| span.end.index < next.start.index));
    }
}
