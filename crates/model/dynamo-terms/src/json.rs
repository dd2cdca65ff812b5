//! Reads single members of JSON text, without building a tree.
//!
//! `hifijson` reads the tokens, in one pass. Only the indexed paths are followed by recursion, and only indexed numbers
//! are converted, so deep nesting or a number such as `1e999` cannot hide a value's other fields.
//!
//! `serde_json` would not do. It implements `PartialEq<Value>` for integers, so that `assert_eq!(numbers, [])` stops
//! compiling in every program that depends on this crate, however indirectly.

use alloc::borrow::Cow;
use alloc::vec::Vec;
use core::iter;

use hifijson::escape::Lex as _;
use hifijson::str::{Lex as _, LexWrite as _};
use hifijson::token::Lex as _;
use hifijson::{Read as _, SliceLexer};

use crate::definition::Field;
use crate::scalar::encode_string;
use crate::{DEPTH_MAX, Number, STRING_BYTES_MAX, Scalar};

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

    /// The first `limit` elements. `None` unless this is an array.
    pub(crate) fn elements(self, limit: usize) -> Option<Vec<Self>> {
        let mut rest = self.0.strip_prefix('[')?.strip_suffix(']')?;
        // The text is valid, so its separators need no check.
        let elements = iter::from_fn(|| {
            rest = rest.trim_start_matches(|it| SPACE.contains(&it) || it == ',');
            Self::take(&mut rest)
        });
        Some(elements.take(limit).collect())
    }

    /// `None` for `null`, an object, an array, or a number that is too large or too long.
    pub(crate) fn scalar(self) -> Option<Scalar> {
        match self.0 {
            "true" => Some(true.into()),
            "false" => Some(false.into()),
            text if text.starts_with('"') => {
                Some(Scalar::String(shortened(&self.string()?).into()))
            }
            other => Number::from_json(other).map(Scalar::Number),
        }
    }

    /// The encoding of the [`scalar`](Self::scalar), without its copy of a string.
    pub(crate) fn encoded(self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        match self.string() {
            Some(string) => encode_string(shortened(&string), &mut bytes),
            None => self.scalar()?.encode(&mut bytes),
        }
        Some(bytes)
    }

    /// Takes one value from the very start of `rest`.
    fn take(rest: &mut &'a str) -> Option<Self> {
        let mut lexer = SliceLexer::new(rest.as_bytes());
        skip_value(&mut lexer)?;
        let value;
        (value, *rest) = rest.split_at(rest.len() - lexer.as_slice().len());
        Some(Self(value))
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

fn shortened(string: &[u8]) -> &[u8] {
    &string[..string.len().min(STRING_BYTES_MAX)]
}

/// A field, and the value at the end of its path.
struct Wanted<'field, 'text> {
    /// Padded with empty names, which no path has. So a path sorts before those that it leads to.
    names: [&'field str; DEPTH_MAX + 1],
    field: &'field Field,
    found: Option<Json<'text>>,
}

/// The values of those of these fields that the text has. `None` unless the text is valid JSON. If a name is repeated,
/// the last member counts, as in JavaScript and Python.
pub(crate) fn find<'field, 'text>(
    text: &'text [u8],
    fields: impl Iterator<Item = &'field Field>,
) -> Option<impl Iterator<Item = (&'field Field, Json<'text>)>> {
    let mut paths = Vec::from_iter(fields.map(|field| {
        let mut names = [""; _];
        names.iter_mut().zip(field.names()).for_each(|(place, name)| *place = name);
        Wanted { names, field, found: None }
    }));
    paths.sort_unstable_by_key(|it| (it.names, it.field));
    paths.dedup_by_key(|it| it.field);
    let text = str::from_utf8(text).ok()?;
    let mut lexer = SliceLexer::new(text.as_bytes());
    visit(text, &mut lexer, &mut paths, 0)?;
    let found = paths.into_iter().filter_map(|it| Some((it.field, it.found?)));
    lexer.ws_peek().is_none().then_some(found)
}

/// Passes over the value to which the first `depth` names of all these paths lead.
fn visit<'a>(
    text: &'a str,
    lexer: &mut SliceLexer<'a>,
    paths: &mut [Wanted<'_, 'a>],
    depth: usize,
) -> Option<()> {
    let offset = |lexer: &SliceLexer<'_>| text.len() - lexer.as_slice().len();
    let (is_object, start) = (lexer.ws_peek()? == b'{', offset(lexer));
    let (here, deeper) = paths.split_at_mut(paths.partition_point(|it| it.names[depth].is_empty()));
    deeper.iter_mut().for_each(|path| path.found = None);
    if deeper.is_empty() || !is_object {
        skip_value(lexer)?;
    } else if lexer.discarded().expect(SliceLexer::ws_peek, b'}').is_none() {
        loop {
            lexer.expect(SliceLexer::ws_peek, b'"')?;
            let (first, rest) = (offset(lexer), lexer.as_slice());
            let name = if skip_string(lexer)? {
                Cow::Borrowed(&rest[..offset(lexer) - 1 - first])
            } else {
                Json(&text[first - 1..offset(lexer)]).string()?
            };
            lexer.expect(SliceLexer::ws_peek, b':')?;
            let is_named = |path: &Wanted<'_, '_>| path.names[depth].as_bytes() == &*name;
            if let Some(at) = deeper.iter().position(is_named) {
                let count = deeper[at..].iter().take_while(|path| is_named(path)).count();
                visit(text, lexer, &mut deeper[at..at + count], depth + 1)?;
            } else {
                skip_value(lexer)?;
            }
            if lexer.expect(SliceLexer::ws_peek, b',').is_none() {
                break lexer.expect(SliceLexer::ws_peek, b'}')?;
            }
        }
    }
    here.iter_mut().for_each(|path| path.found = Some(Json(&text[start..offset(lexer)])));
    Some(())
}

/// Passes over a string, after its opening quote, and returns whether it has no escape. The lexer looks at one byte
/// at a time, so it gets only the part from the first escape on.
#[inline]
fn skip_string(lexer: &mut SliceLexer<'_>) -> Option<bool> {
    let text = lexer.as_slice();
    let (last, rest) = text[plain_bytes(text)..].split_first()?;
    if *last == b'"' {
        *lexer = SliceLexer::new(rest);
        return Some(true);
    }
    *lexer = SliceLexer::new(&text[text.len() - rest.len() - 1..]);
    skip_escaped(lexer).map(|()| false)
}

/// Kept out of line, so that [`skip_string`] is small enough to be inlined.
#[inline(never)]
fn skip_escaped(lexer: &mut SliceLexer<'_>) -> Option<()> {
    lexer.str_ignore().ok()
}

/// The number of bytes before the first quote, backslash or control character. It examines eight at a time.
#[inline]
fn plain_bytes(text: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 0xff;
    // The lowest bit that this sets lies in the first byte that is below the bound.
    let below =
        |word: u64, bound: u8| word.wrapping_sub(ONES * u64::from(bound)) & !word & (ONES << 7);
    let equal = |word: u64, byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
    let (words, rest) = text.as_chunks();
    for (number, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let special = equal(word, b'"') | equal(word, b'\\') | below(word, b' ');
        if special != 0 {
            return 8 * number + special.trailing_zeros() as usize / 8;
        }
    }
    8 * words.len() + rest.iter().take_while(|it| !matches!(it, b'"' | b'\\' | ..b' ')).count()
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
#[inline]
fn skip_value(lexer: &mut SliceLexer<'_>) -> Option<()> {
    match lexer.ws_peek()? {
        b'[' | b'{' => skip_nested(lexer),
        b'"' => skip_string(lexer.discarded()).map(drop),
        scalar => hifijson::ignore::parse(scalar, lexer).ok(),
    }
}

/// Passes over an array or an object, at any depth without recursion.
fn skip_nested(lexer: &mut SliceLexer<'_>) -> Option<()> {
    // The closing brackets that are due. There are fewer than the text has bytes.
    let mut due = Vec::new();
    loop {
        if due.last() == Some(&b'}') {
            lexer.expect(SliceLexer::ws_peek, b'"')?;
            skip_string(lexer)?;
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
            _ => skip_value(lexer)?,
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
