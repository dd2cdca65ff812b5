//! The tokens of Lua 5.1.

use std::borrow::Cow;

use super::{Parsed, SyntaxError};
use crate::failure::excerpt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Name,
    Number,
    String,
    /// A keyword, an operator, or any other character.
    Symbol,
    End,
}

pub(super) struct Token<'a> {
    pub(super) kind: Kind,
    /// The token as the script spells it.
    pub(super) text: &'a [u8],
    /// The token as Luau must read it.
    pub(super) translation: Cow<'a, [u8]>,
    /// The line on which the token ends.
    pub(super) line: usize,
}

impl Token<'_> {
    pub(super) fn error(&self, message: &str) -> SyntaxError {
        invalid(self.line, message, self.text)
    }
}

#[derive(Clone)]
pub(super) struct Lexer<'a> {
    text: &'a [u8],
    at: usize,
    line: usize,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a [u8]) -> Self {
        Self { text, at: 0, line: 1 }
    }

    pub(super) fn token(&mut self) -> Parsed<Token<'a>> {
        self.skip_blanks()?;
        let start = self.at;
        let (kind, translation) = match self.text[start..] {
            [] => (Kind::End, None),
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => (Kind::Number, self.number()?),
            [b'a'..=b'z' | b'A'..=b'Z' | b'_', ..] => {
                self.skip_while(is_in_name);
                (
                    if is_keyword(&self.text[start..self.at]) { Kind::Symbol } else { Kind::Name },
                    None,
                )
            }
            [quote @ (b'"' | b'\''), ..] => (Kind::String, Some(quoted(&self.string(quote)?))),
            [b'[', b'[' | b'=', ..] => (Kind::String, Some(quoted(&self.long_string()?))),
            ref symbol => {
                self.at += match symbol {
                    [b'.', b'.', b'.', ..] => 3,
                    [b'.', b'.', ..] | [b'=' | b'~' | b'<' | b'>', b'=', ..] => 2,
                    _ => 1,
                };
                (Kind::Symbol, None)
            }
        };
        let text = &self.text[start..self.at];
        let translation = translation.map_or(Cow::Borrowed(text), Cow::Owned);
        Ok(Token { kind, text, translation, line: self.line })
    }

    fn skip_blanks(&mut self) -> Parsed {
        loop {
            match self.text[self.at..] {
                [b'\n' | b'\r', ..] => self.skip_line_end(),
                [b' ' | b'\t' | 0x0b | 0x0c, ..] => self.at += 1,
                [b'-', b'-', ..] => {
                    self.at += 2;
                    match self.bracket_level(b'[') {
                        Some(level) => drop(self.long_text(level, "unfinished long comment")?),
                        None => self.skip_while(|byte| !matches!(byte, b'\n' | b'\r')),
                    }
                }
                _ => return Ok(()),
            }
        }
    }

    /// Returns a translation if Luau would read the number differently.
    fn number(&mut self) -> Parsed<Option<Vec<u8>>> {
        let start = self.at;
        self.skip_while(|byte| byte.is_ascii_digit() || byte == b'.');
        if let [b'e' | b'E', b'+' | b'-', ..] = self.text[self.at..] {
            self.at += 2;
        }
        self.skip_while(is_in_name);
        let text = &self.text[start..self.at];
        let malformed = || invalid(self.line, "malformed number", text);
        if let [b'0', b'x' | b'X', digits @ ..] = text {
            let value = digits.iter().try_fold(0.0, |value: f64, digit| {
                Some(value * 16.0 + f64::from(char::from(*digit).to_digit(16)?))
            });
            let value = value.filter(|_| !digits.is_empty()).ok_or_else(malformed)?;
            return Ok(Some(format!("{:e}", value.min(f64::MAX)).into_bytes()));
        }
        let is_number = str::from_utf8(text).is_ok_and(|text| text.parse::<f64>().is_ok());
        if is_number { Ok(None) } else { Err(malformed()) }
    }

    fn string(&mut self, quote: u8) -> Parsed<Vec<u8>> {
        let mut content = Vec::new();
        self.at += 1;
        loop {
            let read = |content: &[u8]| [&[quote], content].concat();
            match self.text[self.at..] {
                [] | [b'\\'] => return Err(invalid(self.line, "unfinished string", b"")),
                [b'\n' | b'\r', ..] => {
                    return Err(invalid(self.line, "unfinished string", &read(&content)));
                }
                [b'\\', escaped, ..] => {
                    self.at += 1;
                    let byte = self.escape(escaped).ok_or_else(|| {
                        invalid(self.line, "escape sequence too large", &read(&content))
                    })?;
                    content.push(byte);
                }
                [byte, ..] => {
                    self.at += 1;
                    if byte == quote {
                        return Ok(content);
                    }
                    content.push(byte);
                }
            }
        }
    }

    /// Reads the escape that begins with `first`. An unknown one stands for its character.
    fn escape(&mut self, first: u8) -> Option<u8> {
        if matches!(first, b'\n' | b'\r') {
            self.skip_line_end();
            return Some(b'\n');
        }
        let digits = self.text[self.at..].iter().take(3).take_while(|byte| byte.is_ascii_digit());
        self.at += digits.clone().count().max(1);
        Some(match first {
            b'0'..=b'9' => {
                let code = digits.fold(0, |code, digit| code * 10 + u32::from(digit - b'0'));
                return u8::try_from(code).ok();
            }
            b'a' => 0x07,
            b'b' => 0x08,
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 0x0b,
            other => other,
        })
    }

    fn long_string(&mut self) -> Parsed<Vec<u8>> {
        if let Some(level) = self.bracket_level(b'[') {
            return self.long_text(level, "unfinished long string");
        }
        let start = self.at;
        self.at += 1;
        self.skip_while(|byte| byte == b'=');
        Err(invalid(self.line, "invalid long string delimiter", &self.text[start..self.at]))
    }

    /// Reads from the opening long bracket to the closing one.
    fn long_text(&mut self, level: usize, unfinished: &str) -> Parsed<Vec<u8>> {
        self.at += level + 2;
        if let [b'\n' | b'\r', ..] = self.text[self.at..] {
            self.skip_line_end();
        }
        let mut content = Vec::new();
        while self.bracket_level(b']') != Some(level) {
            match self.text[self.at..] {
                [] => return Err(invalid(self.line, unfinished, b"")),
                [b'\n' | b'\r', ..] => {
                    self.skip_line_end();
                    content.push(b'\n');
                }
                [byte, ..] => {
                    self.at += 1;
                    content.push(byte);
                }
            }
        }
        self.at += level + 2;
        Ok(content)
    }

    /// The number of `=` in the long bracket that begins here, such as 2 for `[==[`.
    fn bracket_level(&self, bracket: u8) -> Option<usize> {
        let rest = self.text[self.at..].strip_prefix(&[bracket])?;
        let level = rest.iter().position(|byte| *byte != b'=')?;
        (rest[level] == bracket).then_some(level)
    }

    fn skip_line_end(&mut self) {
        let is_pair = matches!(self.text[self.at..], [b'\r', b'\n', ..] | [b'\n', b'\r', ..]);
        self.at += 1 + usize::from(is_pair);
        self.line += 1;
    }

    fn skip_while(&mut self, skips: fn(u8) -> bool) {
        while self.at < self.text.len() && skips(self.text[self.at]) {
            self.at += 1;
        }
    }
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

#[rustfmt::skip]
fn is_keyword(word: &[u8]) -> bool {
    matches!(
        word,
        b"and" | b"break" | b"do" | b"else" | b"elseif" | b"end" | b"false" | b"for" | b"function"
            | b"if" | b"in" | b"local" | b"nil" | b"not" | b"or" | b"repeat" | b"return" | b"then"
            | b"true" | b"until" | b"while"
    )
}

/// A string literal on one line, with only decimal escapes.
fn quoted(content: &[u8]) -> Vec<u8> {
    let mut literal = Vec::with_capacity(content.len() + 2);
    literal.push(b'"');
    for &byte in content {
        if matches!(byte, 0 | b'\n' | b'\r' | b'"' | b'\\') {
            literal.extend([b'\\', b'0', b'0' + byte / 10, b'0' + byte % 10]);
        } else {
            literal.push(byte);
        }
    }
    literal.push(b'"');
    literal
}

/// `near` is empty at the end of the text.
fn invalid(line: usize, message: &str, near: &[u8]) -> SyntaxError {
    let near = match near {
        [] => "<eof>".to_owned(),
        [byte] if byte.is_ascii_control() => format!("char({byte})"),
        _ => excerpt(near),
    };
    SyntaxError::Invalid(format!("{line}: {message} near '{near}'"))
}
