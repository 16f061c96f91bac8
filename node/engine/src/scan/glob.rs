//! Patterns for names, as the KEYS command of Redis has them.

/// Whether `text` fits `pattern`. `*` stands for any bytes, `?` for one byte, `[ab-d]` for one of
/// these and `[^ab-d]` for one of all others. `\` makes the next byte an ordinary one.
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut pattern, mut text) = (pattern, text);
    // The pattern after the last `*`, and the text that it is tried on next.
    let mut retry: Option<(&[u8], &[u8])> = None;
    loop {
        if let [b'*', rest @ ..] = pattern {
            (pattern, retry) = (rest, Some((rest, text)));
            continue;
        }
        if let ([], []) = (pattern, text) {
            return true;
        }
        let after_one = text.split_first().and_then(|(byte, rest)| {
            let pattern = match_one(pattern, *byte)?;
            Some((pattern, rest))
        });
        if let Some(next) = after_one {
            (pattern, text) = next;
            continue;
        }
        let Some((after_star, [_, later @ ..])) = retry else {
            return false;
        };
        (pattern, text) = (after_star, later);
        retry = Some((after_star, later));
    }
}

/// Matches the first element of a pattern with one byte. Returns the rest of the pattern.
fn match_one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [b'?', rest @ ..] => Some(rest),
        [b'\\', escaped, rest @ ..] => (*escaped == byte).then_some(rest),
        [b'[', rest @ ..] => match_set(rest, byte),
        [first, rest @ ..] => (*first == byte).then_some(rest),
        [] => None,
    }
}

fn match_set(set: &[u8], byte: u8) -> Option<&[u8]> {
    let (is_inverted, mut set) = match set {
        [b'^', rest @ ..] => (true, rest),
        _ => (false, set),
    };
    let mut is_in = false;
    loop {
        set = match set {
            // Redis takes a set that does not end as one that ends with the pattern.
            [] => break,
            [b']', rest @ ..] => {
                set = rest;
                break;
            }
            [b'\\', escaped, rest @ ..] => {
                is_in |= *escaped == byte;
                rest
            }
            [from, b'-', to, rest @ ..] => {
                is_in |= (*from.min(to)..=*from.max(to)).contains(&byte);
                rest
            }
            [one, rest @ ..] => {
                is_in |= *one == byte;
                rest
            }
        };
    }
    (is_in != is_inverted).then_some(set)
}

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

    /// A simple recursive search would take years for this.
    #[test]
    fn many_stars_take_no_time() {
        let (pattern, text) = ("a*".repeat(50) + "b", "a".repeat(5_000));
        assert!(!matches(pattern.as_bytes(), text.as_bytes()));
    }
}
