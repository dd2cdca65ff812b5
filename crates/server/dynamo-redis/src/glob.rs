//! The patterns of `KEYS` and `MATCH`: `*`, `?`, `[a-z]`, `[^a]` and `\`.

use dynamo_service::problem::ProblemKind;

use crate::error::Error;

/// The steps that any command or page may take: some milliseconds of a shared thread.
const STEPS_FREE: usize = 1 << 22;
/// Each byte of text allows this many more, so a plain pattern works on any amount of text.
const STEPS_PER_BYTE: usize = 8;

/// Matches patterns within a budget. A step looks at one byte of a pattern.
pub(crate) struct Matcher {
    steps_left: usize,
}

impl Matcher {
    pub(crate) fn new() -> Self {
        Self { steps_left: STEPS_FREE }
    }

    /// Keeps the items whose text matches the pattern.
    pub(crate) fn filter<T>(
        mut self,
        pattern: &[u8],
        items: Vec<T>,
        text: impl Fn(&T) -> &[u8],
    ) -> Result<Vec<T>, Error> {
        let keep = |item| Ok(self.matches(pattern, text(&item))?.then_some(item));
        items.into_iter().map(keep).filter_map(Result::transpose).collect()
    }

    /// Whether the pattern matches all of the text.
    pub(crate) fn matches(&mut self, mut pattern: &[u8], mut text: &[u8]) -> Result<bool, Error> {
        self.steps_left += (text.len() + 1) * STEPS_PER_BYTE;
        // After a mismatch only the last star needs to take more: it covers what earlier stars could.
        let mut last_star = None;
        loop {
            if let [b'*', after @ ..] = pattern {
                self.spend(1)?;
                (pattern, last_star) = (after, Some((after, text)));
                continue;
            }
            let [byte, rest @ ..] = text else { return Ok(pattern.is_empty()) };
            let (is_match, after) = match_one(pattern, *byte);
            self.spend((pattern.len() - after.len()).max(1))?;
            if is_match {
                (pattern, text) = (after, rest);
            } else if let Some((after, [_, retry @ ..])) = last_star {
                (pattern, text, last_star) = (after, retry, Some((after, retry)));
            } else {
                return Ok(false);
            }
        }
    }

    fn spend(&mut self, steps: usize) -> Result<(), Error> {
        let detail = "matching this pattern takes too long; use a simpler one";
        let left = self.steps_left.checked_sub(steps);
        self.steps_left =
            left.ok_or_else(|| Error::problem(ProblemKind::InvalidParameter, detail))?;
        Ok(())
    }
}

/// The bytes with which every match begins.
pub(crate) fn prefix(pattern: &[u8]) -> &[u8] {
    let end = pattern.iter().position(|byte| b"*?[\\".contains(byte));
    &pattern[..end.unwrap_or(pattern.len())]
}

/// Whether the pattern's first element matches the byte, and what follows that element.
fn match_one(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    match pattern {
        [] => (false, pattern),
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => {
            let (is_member, rest) = match_class(class, byte);
            (!is_member, rest)
        }
        [b'[', class @ ..] => match_class(class, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte, rest),
    }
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

    fn matches(pattern: &[u8], text: &[u8]) -> bool {
        Matcher::new().matches(pattern, text).unwrap()
    }

    #[test]
    fn a_costly_pattern_is_refused_and_a_plain_one_works_on_a_large_text() {
        let text = vec![b'a'; 1 << 20];
        let many = "a".repeat(1000);
        for pattern in [format!("*{many}b"), format!("*[{many}]b")] {
            let error = Matcher::new().matches(pattern.as_bytes(), &text).unwrap_err();
            assert!(error.text.contains("takes too long"), "{}", error.text);
        }
        assert!(!matches(b"*aab*", &text));
    }

    /// Tries every length for every star.
    fn by_definition(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([b'*', rest @ ..], _) => (0..=text.len()).any(|n| by_definition(rest, &text[n..])),
            (_, []) => pattern.is_empty(),
            (_, [byte, text @ ..]) => {
                let (is_match, rest) = match_one(pattern, *byte);
                is_match && by_definition(rest, text)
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
