//! Bounds the length of messages that may quote their input.

use std::borrow::Cow;

/// The length of an error that a program prints: room for a list of mistakes, and for commands to copy.
pub const PRINTED_ERROR_BYTES_MAX: usize = 16 << 10;

const OMISSION: &str = "[…]";

/// The text itself, or its beginning and its end in at most `bytes_max`. The end of an error message
/// usually says what to do. The mark for the omitted part needs five bytes.
///
/// ```
/// assert_eq!(dynamo_text::shortened("no key `aaaaaaaaaaaaaaaa`; use b", 25), "no key `aa[…]aa`; use b");
/// ```
#[must_use]
pub fn shortened(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        return Cow::Borrowed(text);
    }
    let kept = bytes_max.saturating_sub(OMISSION.len()) / 2;
    let (head, tail) = (text.floor_char_boundary(kept), text.ceil_char_boundary(text.len() - kept));
    Cow::Owned([&text[..head], OMISSION, &text[tail..]].concat())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_result_fits_and_keeps_both_ends(text in "[a€😀]{0,40}", bytes_max in 5..100_usize) {
            let short = shortened(&text, bytes_max);
            prop_assert!(short.len() <= bytes_max);
            match short.split_once(OMISSION) {
                Some((head, tail)) => {
                    prop_assert!(text.len() > bytes_max && text.starts_with(head) && text.ends_with(tail));
                }
                None => prop_assert_eq!(&short, &text),
            }
        }
    }
}
