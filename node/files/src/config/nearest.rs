//! Finds the known word nearest to a misspelt one, for "did you mean". The measure is the edit
//! distance, in which two swapped letters count once.

use strsim::osa_distance;

/// The word of `known` nearest to `word`; `None` if more than about a third of the letters are
/// wrong.
pub(super) fn nearest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_ascii_lowercase();
    let limit = (word.len() / 3).max(1);
    // The distance is at least the difference in length, and takes long to compute for a long word.
    let known = known.filter(|candidate| candidate.len().abs_diff(word.len()) <= limit);
    let ranked = known.map(|candidate| (osa_distance(&word, candidate), candidate));
    let best = ranked.min_by_key(|(distance, _)| *distance);
    best.filter(|(distance, _)| *distance <= limit)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typing_error_is_near_and_another_word_is_not() {
        let known = ["replication", "shards", "ring"];
        let near = |word| nearest(word, known.into_iter());
        assert_eq!(near("replicaton"), Some("replication"));
        assert_eq!(near("Shrads"), Some("shards"));
        assert_eq!(near("rnig"), Some("ring"));
        assert_eq!(near("colour"), None);
    }
}
