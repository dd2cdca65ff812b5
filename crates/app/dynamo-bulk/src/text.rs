//! Formats counts and untrusted text for messages.

use std::fmt::Display;

/// A number with a noun whose plural ends in s: `1 key`, `2 keys`.
pub fn counted(count: impl Display, noun: &str) -> String {
    counted_as(count, noun, &format!("{noun}s"))
}

/// A number with the words that follow it: `1 key is`, `2 keys are`.
pub fn counted_as(count: impl Display, one: &str, several: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { one } else { several })
}

/// Whether a character could steer a terminal: a control character, or one that breaks the line or
/// reverses the text behind it.
pub fn steers(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes the characters that steer a terminal, and bytes that are not UTF-8.
pub fn harmless(text: impl AsRef<[u8]>) -> String {
    harmless_bytes(text.as_ref())
}

/// Not generic, so that the loop is compiled in this crate, which the profile `release` optimises.
fn harmless_bytes(text: &[u8]) -> String {
    let mut shown = String::new();
    for chunk in text.utf8_chunks() {
        for c in chunk.valid().chars() {
            if steers(c) {
                shown.extend(c.escape_debug());
            } else {
                shown.push(c);
            }
        }
        shown.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    shown
}

/// Escapes the characters that steer a terminal and that JSON allows in a string. The result is
/// equal as JSON.
pub fn harmless_json(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\u{7f}'.. if steers(c) => shown.extend(format!("\\u{:04x}", u32::from(c)).chars()),
            _ => shown.push(c),
        }
    }
    shown
}
