//! Suggests a name for a misspelt or misplaced one.

use strsim::normalized_damerau_levenshtein as similarity;

/// A suggestion differs in at most a third of its letters.
const SIMILARITY_MIN: f64 = 0.66;
/// The right name in another table ranks below a typing error in the right table.
const OTHER_TABLE: f64 = 0.8;
/// A longer key resembles no setting, and comparing it would take long.
const KEY_BYTES_MAX: usize = 100;

/// The name nearest to a key or an environment variable, if any is near.
pub(crate) fn nearest(
    key: &str,
    names: impl IntoIterator<Item = &'static str>,
) -> Option<&'static str> {
    if key.len() > KEY_BYTES_MAX {
        return None;
    }
    let key = key.trim_start_matches("DYNAMO_").to_ascii_lowercase();
    let whole = |name: &str| name.replace(['.', '-'], "_");
    let leaf = |name: &str| whole(name.rsplit_once('.').map_or(name, |(_, leaf)| leaf));
    let scored = names.into_iter().map(|name| {
        let misplaced = OTHER_TABLE * similarity(&leaf(&key), &leaf(name));
        (similarity(&whole(&key), &whole(name)).max(misplaced), name)
    });
    let (score, name) = scored.max_by(|a, b| a.0.total_cmp(&b.0))?;
    (score >= SIMILARITY_MIN).then_some(name)
}
