//! The patterns of `KEYS` and `MATCH`: `*`, `?`, `[a-z]`, `[^a]` and `\`.

/// Whether the pattern matches all of the text. The time is at most the product of their lengths.
pub(crate) fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    // After a mismatch only the last star needs to take more: it covers what earlier stars could.
    let mut last_star = None;
    while let [byte, rest @ ..] = text {
        if let [b'*', after @ ..] = pattern {
            (pattern, last_star) = (after, Some((after, rest)));
        } else if let Some(after) = match_one(pattern, *byte) {
            (pattern, text) = (after, rest);
        } else if let Some((after, retry)) = last_star {
            (pattern, text) = (after, retry);
            last_star = retry.split_first().map(|(_, rest)| (after, rest));
        } else {
            return false;
        }
    }
    pattern.iter().all(|byte| *byte == b'*')
}

/// The bytes with which every match begins.
pub(crate) fn prefix(pattern: &[u8]) -> &[u8] {
    let end = pattern.iter().position(|byte| b"*?[\\".contains(byte));
    &pattern[..end.unwrap_or(pattern.len())]
}

/// The rest of the pattern, if its first element matches the byte.
fn match_one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (is_match, rest) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => {
            let (is_member, rest) = match_class(class, byte);
            (!is_member, rest)
        }
        [b'[', class @ ..] => match_class(class, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte, rest),
    };
    is_match.then_some(rest)
}

/// Whether the class holds the byte, and what follows the class. As in Redis, the end of the pattern
/// closes a class.
fn match_class(mut class: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut is_member = false;
    loop {
        let (from, to, rest) = match class {
            [] => return (is_member, class),
            [b']', rest @ ..] => return (is_member, rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        is_member |= (*from..=*to).contains(&byte);
        class = rest;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Tries every length for every star.
    fn by_definition(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([b'*', rest @ ..], _) => (0..=text.len()).any(|n| by_definition(rest, &text[n..])),
            (_, []) => pattern.is_empty(),
            (_, [byte, text @ ..]) => {
                match_one(pattern, *byte).is_some_and(|rest| by_definition(rest, text))
            }
        }
    }

    proptest! {
        #[test]
        fn one_star_to_go_back_to_is_enough(pattern in r"[ab*?\[\]^\\-]{0,7}", text in "[ab]{0,6}") {
            let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
            prop_assert_eq!(matches(pattern, text), by_definition(pattern, text));
            prop_assert!(!matches(pattern, text) || text.starts_with(prefix(pattern)));
        }
    }

    #[test]
    fn classes_ranges_and_escapes_match_as_in_redis() {
        for (pattern, hit, miss) in [
            ("h?llo", "hallo", "hllo"),
            ("h[ae]llo", "hello", "hillo"),
            ("h[^e]llo", "hallo", "hello"),
            ("h[c-a]", "hb", "hd"),
            (r"a\*", "a*", "ab"),
            (r"[\]]", "]", "\\"),
            ("a[bc", "ac", "a["),
        ] {
            assert!(matches(pattern.as_bytes(), hit.as_bytes()), "{pattern}");
            assert!(!matches(pattern.as_bytes(), miss.as_bytes()), "{pattern}");
        }
    }

    #[test]
    fn many_stars_do_not_take_exponential_time() {
        assert!(!matches(&[b"a*".repeat(100), b"b".to_vec()].concat(), &[b'a'; 1000]));
    }
}
