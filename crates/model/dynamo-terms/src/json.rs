//! Reads single members of JSON text, without building a tree.
//!
//! `hifijson` reads the tokens. Nothing here recurses or converts a number that is not indexed, so deep nesting or a
//! number such as `1e999` cannot hide a value's other fields.
//!
//! `serde_json` would not do. It implements `PartialEq<Value>` for integers, so that `assert_eq!(numbers, [])` stops
//! compiling in every program that depends on this crate, however indirectly.

use alloc::borrow::Cow;
use alloc::vec;
use alloc::vec::Vec;
use core::iter;

use hifijson::escape::Lex as _;
use hifijson::str::{Lex as _, LexWrite as _};
use hifijson::token::Lex as _;
use hifijson::{Read as _, SliceLexer};

use crate::{Number, STRING_BYTES_MAX, Scalar};

pub(crate) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

const SPACE: [char; 4] = [' ', '\t', '\r', '\n'];

/// One valid JSON value, without surrounding space.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Json<'a>(&'a str);

impl<'a> Json<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Option<Self> {
        let mut rest = str::from_utf8(text).ok()?.trim_matches(SPACE);
        Self::take(&mut rest).filter(|_| rest.is_empty())
    }

    /// The member with each of these names; the last one if a name is repeated, as in JavaScript and Python.
    /// `None` unless this is an object.
    pub(crate) fn members(self, names: &[&str]) -> Option<Vec<Option<Self>>> {
        let (mut parts, mut found) = (self.parts('{')?, vec![None; names.len()]);
        while let Some((key, value)) = parts.next().zip(parts.next()) {
            let key = key.string()?;
            if let Some(at) = names.iter().position(|it| it.as_bytes() == &*key) {
                found[at] = Some(value);
            }
        }
        Some(found)
    }

    /// The first `limit` elements. `None` unless this is an array.
    pub(crate) fn elements(self, limit: usize) -> Option<Vec<Self>> {
        Some(self.parts('[')?.take(limit).collect())
    }

    /// `None` for `null`, an object, an array, or a number that is too large or too long.
    pub(crate) fn scalar(self) -> Option<Scalar> {
        match self.0 {
            "true" => Some(true.into()),
            "false" => Some(false.into()),
            text if text.starts_with('"') => self
                .string()
                .map(|it| Scalar::String(it[..it.len().min(STRING_BYTES_MAX)].to_vec())),
            other => Number::from_json(other).map(Scalar::Number),
        }
    }

    /// Takes one value from the very start of `rest`.
    fn take(rest: &mut &'a str) -> Option<Self> {
        let mut lexer = SliceLexer::new(rest.as_bytes());
        skip_value(&mut lexer)?;
        let value;
        (value, *rest) = rest.split_at(rest.len() - lexer.as_slice().len());
        Some(Self(value))
    }

    /// The elements of an array, or the keys and values of an object in turn. The text is valid, so its separators
    /// need no check.
    fn parts(self, bracket: char) -> Option<impl Iterator<Item = Self>> {
        let mut rest = self.0.strip_prefix(bracket)?.strip_suffix([']', '}'])?;
        Some(iter::from_fn(move || {
            rest = rest.trim_start_matches(|it| SPACE.contains(&it) || it == ',' || it == ':');
            Self::take(&mut rest)
        }))
    }

    /// The bytes of a string. Unlike a `str`, they may hold half of a surrogate pair.
    fn string(self) -> Option<Cow<'a, [u8]>> {
        let text = self.0.strip_prefix('"')?.as_bytes();
        if !text.contains(&b'\\') {
            return text.strip_suffix(b"\"").map(Cow::Borrowed);
        }
        let copy = |plain: &mut &[u8], bytes: &mut Vec<u8>| {
            bytes.extend_from_slice(plain);
            Ok(())
        };
        SliceLexer::new(text).str_fold(Vec::new(), copy, unescape).ok().map(Cow::Owned)
    }
}

/// Appends the character that follows a backslash. Half of a surrogate pair takes three bytes, as in WTF-8.
fn unescape(lexer: &mut SliceLexer<'_>, bytes: &mut Vec<u8>) -> Result<(), hifijson::str::Error> {
    let kind = lexer.take_next().ok_or(hifijson::str::Error::Eof)?;
    let start = lexer.as_slice();
    if let Ok(character) = lexer.escape(kind) {
        bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    } else {
        *lexer = SliceLexer::new(start);
        let [high, low] = lexer.hex::<u16>()?.to_be_bytes();
        bytes.extend([0xed, 0x80 | ((high & 0xf) << 2) | (low >> 6), 0x80 | (low & 0x3f)]);
    }
    Ok(())
}

/// Passes over one value. `None` unless it is valid.
fn skip_value(lexer: &mut SliceLexer<'_>) -> Option<()> {
    // The closing brackets that are due. There are fewer than the text has bytes.
    let mut due = Vec::new();
    loop {
        if due.last() == Some(&b'}') {
            lexer.expect(SliceLexer::ws_peek, b'"')?;
            lexer.str_ignore().ok()?;
            lexer.expect(SliceLexer::ws_peek, b':')?;
        }
        match lexer.ws_peek()? {
            bracket @ (b'[' | b'{') => {
                let end = if bracket == b'[' { b']' } else { b'}' };
                if lexer.discarded().expect(SliceLexer::ws_peek, end).is_none() {
                    due.push(end);
                    continue;
                }
            }
            scalar => hifijson::ignore::parse(scalar, lexer).ok()?,
        }
        loop {
            let Some(&end) = due.last() else { return Some(()) };
            if lexer.expect(SliceLexer::ws_peek, b',').is_some() {
                break;
            }
            lexer.expect(SliceLexer::ws_peek, end)?;
            due.pop();
        }
    }
}
