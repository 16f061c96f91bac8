//! Patterns for names, as the KEYS command of Redis has them.

use std::ops::RangeInclusive;

/// Whether `text` fits `pattern`. `*` stands for any bytes, `?` for one byte, `[ab-d]` for one of
/// these and `[^ab-d]` for one of all others. `\` makes the next byte an ordinary one.
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_counting(pattern, text, &mut 0)
}

/// Like [`matches()`], and adds its work to `steps`. A step takes a few nanoseconds.
pub fn matches_counting(pattern: &[u8], text: &[u8], steps: &mut usize) -> bool {
    let steps_max = match text.len() {
        ..SHORT_BYTES => usize::MAX,
        bytes => *steps + 4 * (pattern.len() + bytes),
    };
    backtrack(pattern, text, steps, steps_max).unwrap_or_else(|| shift_and(pattern, text, steps))
}

/// About the most steps for a long text. A prefix fails or matches at once.
pub(super) fn steps_max(pattern: &[u8], text_bytes: usize) -> usize {
    match pattern
        .strip_suffix(b"*")
        .unwrap_or(pattern)
        .contains(&b'*')
    {
        true => text_bytes * (4 + pattern.len().div_ceil(64)),
        false => pattern.len(),
    }
}

/// Fast for usual patterns. Others take the product of both lengths, so it gives up at `steps_max`.
fn backtrack(
    mut pattern: &[u8],
    mut text: &[u8],
    steps: &mut usize,
    steps_max: usize,
) -> Option<bool> {
    // The pattern after the last `*`, and the text that it is tried on next.
    let mut retry: Option<(&[u8], &[u8])> = None;
    while *steps < steps_max {
        match (pattern, text) {
            ([b'*'], _) | ([], []) => return Some(true),
            ([b'*', rest @ ..], _) => {
                *steps += 1;
                (pattern, retry) = (rest, Some((rest, text)));
                continue;
            }
            (_, []) => return Some(false),
            (_, [byte, later @ ..]) => {
                let mut is_in = false;
                let (is_inverted, rest) = element(pattern, |range| is_in |= range.contains(byte));
                *steps += (pattern.len() - rest.len()).max(1);
                if is_in != is_inverted {
                    (pattern, text) = (rest, later);
                    continue;
                }
            }
        }
        let Some((after_star, [_, later @ ..])) = retry else {
            return Some(false);
        };
        let skipped = mismatches(after_star, later);
        *steps += skipped;
        (pattern, text) = (after_star, &later[skipped..]);
        retry = Some((pattern, text));
    }
    None
}

/// The number of bytes before the first one at which a pattern may begin to match.
fn mismatches(pattern: &[u8], text: &[u8]) -> usize {
    match pattern {
        [] | [b'*' | b'?' | b'[' | b'\\', ..] => 0,
        [first, ..] => text.iter().take_while(|it| *it != first).count(),
    }
}

/// The Shift-And algorithm: one pass over the text for every 64 elements of the pattern.
fn shift_and(mut pattern: &[u8], text: &[u8], steps: &mut usize) -> bool {
    // Whether the elements so far match the first 0, 1, 2, … bytes.
    let mut fits = vec![pattern.starts_with(b"*"); text.len() + 1];
    fits[0] = true;
    *steps += pattern.len();
    while let Some(block) = Block::take(&mut pattern, steps) {
        *steps += text.len();
        let (mut state, mut carry) = (0u64, std::mem::take(&mut fits[0]));
        for (byte, fit) in text.iter().zip(&mut fits[1..]) {
            let accepting = block.listing[usize::from(*byte)] ^ block.inverted;
            state = ((state << 1 | u64::from(carry)) & accepting) | (state & block.starred);
            carry = std::mem::replace(fit, state & block.last != 0);
        }
    }
    fits[text.len()]
}

/// Up to 64 elements of a pattern, each with one bit in these masks.
struct Block {
    /// For each byte, the elements that list it.
    listing: [u64; 256],
    inverted: u64,
    /// The elements that a `*` follows.
    starred: u64,
    last: u64,
}

impl Block {
    fn take(pattern: &mut &[u8], steps: &mut usize) -> Option<Self> {
        let mut block = Self {
            listing: [0; _],
            inverted: 0,
            starred: 0,
            last: 0,
        };
        loop {
            while let [b'*', rest @ ..] = *pattern {
                block.starred |= block.last;
                *pattern = rest;
            }
            if pattern.is_empty() || block.last == 1 << 63 {
                return (block.last != 0).then_some(block);
            }
            block.last = (block.last << 1).max(1);
            let (is_inverted, rest) = element(pattern, |range| {
                *steps += range.len() / 4;
                range.for_each(|byte| block.listing[usize::from(byte)] |= block.last);
            });
            block.inverted |= block.last * u64::from(is_inverted);
            *pattern = rest;
        }
    }
}

/// Lists the bytes of a pattern's first element. Returns whether the element stands for all other
/// bytes instead, and the rest of the pattern.
fn element(pattern: &[u8], mut list: impl FnMut(RangeInclusive<u8>)) -> (bool, &[u8]) {
    match pattern {
        [] => (false, pattern),
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', set @ ..] => (true, list_set(set, list)),
        [b'[', set @ ..] => (false, list_set(set, list)),
        [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
            list(*byte..=*byte);
            (false, rest)
        }
    }
}

fn list_set(mut set: &[u8], mut list: impl FnMut(RangeInclusive<u8>)) -> &[u8] {
    loop {
        let (from, to, rest) = match set {
            // Redis takes a set that does not end as one that ends with the pattern.
            [] => return set,
            [b']', rest @ ..] => return rest,
            [b'\\', escaped, rest @ ..] => (escaped, escaped, rest),
            [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
            [one, rest @ ..] => (one, one, rest),
        };
        list(*from..=*to);
        set = rest;
    }
}

/// For shorter texts, backtracking costs no more than filling the blocks.
const SHORT_BYTES: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, text, want) in [
            ("*", "", true),
            ("a*c", "abbc", true),
            ("a*c", "abcd", false),
            ("*a*b*", "xxaxxbxx", true),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h[ae]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-c]llo", "hbllo", true),
            (r"a\*b", "a*b", true),
            (r"a\*b", "axb", false),
            ("[a", "a", true),
            ("", "a", false),
        ] {
            assert_eq!(
                matches(pattern.as_bytes(), text.as_bytes()),
                want,
                "{pattern} {text}"
            );
        }
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config { failure_persistence: None, cases: 2_000, ..Default::default() })]

        /// The common start moves the elements across the border between two blocks.
        #[test]
        fn both_algorithms_agree(
            start in "|a{58,66}",
            pattern in r"(\*|\*|\?|a|b|\[\^a\]|\[b-a\]|\[|\\){0,7}",
            text in "[ab*]{0,6}",
        ) {
            let [pattern, text] = [pattern, text].map(|it| format!("{start}{it}").into_bytes());
            assert_eq!(
                backtrack(&pattern, &text, &mut 0, usize::MAX),
                Some(shift_and(&pattern, &text, &mut 0))
            );
        }
    }

    /// A simple recursive search would take years for this.
    #[test]
    fn many_stars_take_no_time() {
        let (pattern, text) = ("a*".repeat(50) + "b", "a".repeat(5_000));
        assert!(!matches(pattern.as_bytes(), text.as_bytes()));
    }
}
