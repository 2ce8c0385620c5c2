//! Finds the name that was probably meant by a misspelled one.

/// Minimum similarity at which a name counts as a misspelling of another name. Similarities range from 0 to 1 (equal).
const SIMILARITY_MIN: f64 = 0.7;

/// Returns the name in `names` that is most similar to the user's input `typed`, or `None` if no name is similar
/// enough. Ignores case, and treats `_` as `-`.
#[must_use]
pub fn nearest<'a>(typed: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let normalize = |name: &str| name.to_ascii_lowercase().replace('_', "-");
    let typed = normalize(typed);
    let names = names.into_iter();
    let similar =
        names.map(|name| (strsim::normalized_damerau_levenshtein(&typed, &normalize(name)), name));
    let similar = similar.filter(|(similarity, _)| *similarity >= SIMILARITY_MIN);
    similar.max_by(|one, other| one.0.total_cmp(&other.0)).map(|(_, name)| name)
}
