//! Splits an inline request into words, by the quoting rules of `redis-cli`.

use bytes::Bytes;

/// Returns `None` if a quote stays open, or if no space follows a closing quote.
pub(super) fn split(mut line: &[u8]) -> Option<Vec<Bytes>> {
    let mut words = Vec::new();
    loop {
        line = line.trim_ascii_start();
        if line.is_empty() {
            return Some(words);
        }
        let ends_bare_part = |byte: &u8| byte.is_ascii_whitespace() || b"\"'".contains(byte);
        let (bare, rest) =
            line.split_at(line.iter().position(ends_bare_part).unwrap_or(line.len()));
        let mut word = bare.to_vec();
        line = match rest {
            [b'"', rest @ ..] => double_quoted(rest, &mut word)?,
            [b'\'', rest @ ..] => single_quoted(rest, &mut word)?,
            _ => rest,
        };
        if line.first().is_some_and(|byte| !byte.is_ascii_whitespace()) {
            return None;
        }
        words.push(word.into());
    }
}

/// Appends the quoted text to the word, and returns what follows the closing quote.
fn double_quoted<'a>(mut text: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, rest) = match text {
            [] => return None,
            [b'"', rest @ ..] => return Some(rest),
            [b'\\', b'x', high, low, rest @ ..] if let Some(byte) = hex(*high, *low) => {
                (byte, rest)
            }
            [b'\\', escaped, rest @ ..] => (unescape(*escaped), rest),
            [byte, rest @ ..] => (*byte, rest),
        };
        word.push(byte);
        text = rest;
    }
}

fn single_quoted<'a>(mut text: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, rest) = match text {
            [] => return None,
            [b'\'', rest @ ..] => return Some(rest),
            [b'\\', byte @ b'\'', rest @ ..] | [byte, rest @ ..] => (*byte, rest),
        };
        word.push(byte);
        text = rest;
    }
}

fn hex(high: u8, low: u8) -> Option<u8> {
    u8::try_from(char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?).ok()
}

fn unescape(byte: u8) -> u8 {
    match byte {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 8,
        b'a' => 7,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::split;

    #[test]
    fn quotes_join_words_and_double_quotes_know_escapes() {
        let words = split(br#" set  "a b\x41\n\"\xZ" 'c\'\n' d"e" "" "#).unwrap();
        assert_eq!(words, ["set", "a bA\n\"xZ", "c'\\n", "de", ""]);
    }

    #[test]
    fn a_quote_must_close_and_end_its_word() {
        for line in [r#"a "b"#, "a 'b", r#"a "b"c"#, r#"a "b\"#, "'a''b'"] {
            assert_eq!(split(line.as_bytes()), None, "{line}");
        }
    }
}
