//! The tokens of JSON, with the extra numbers that Lua CJSON accepts.

use mlua::Value as LuaValue;

use super::settings::Switch;
use crate::call::Call;

pub(super) enum Token {
    /// One of `{}[]:,`.
    Mark(u8),
    Scalar(LuaValue),
    End,
    /// Says what is wrong.
    Invalid(&'static str),
}

pub(super) struct Tokens<'a> {
    call: &'a Call<'a>,
    text: &'a [u8],
    at: usize,
    /// Where the last token began, or where it became invalid.
    start: usize,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(call: &'a Call<'a>, text: &'a [u8]) -> Self {
        Self { call, text, at: 0, start: 0 }
    }

    pub(super) fn offset(&self) -> usize {
        self.at
    }

    pub(super) fn read(&mut self) -> mlua::Result<Token> {
        self.skip_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'))?;
        self.start = self.at;
        let (token, length) = match self.text[self.at..] {
            [] | [0, ..] => (Token::End, 0),
            [mark @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => (Token::Mark(mark), 1),
            [b'"', ..] => return self.string(),
            [b't', b'r', b'u', b'e', ..] => (Token::Scalar(LuaValue::Boolean(true)), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Scalar(LuaValue::Boolean(false)), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Scalar(LuaValue::NULL), 4),
            _ => return self.number(),
        };
        self.at += length;
        Ok(token)
    }

    /// The error for the last token.
    pub(super) fn unexpected(&self, expected: &str, token: &Token) -> mlua::Error {
        let found = match token {
            Token::Mark(b'{') => "T_OBJ_BEGIN",
            Token::Mark(b'}') => "T_OBJ_END",
            Token::Mark(b'[') => "T_ARR_BEGIN",
            Token::Mark(b']') => "T_ARR_END",
            Token::Mark(b':') => "T_COLON",
            Token::Mark(_) => "T_COMMA",
            Token::Scalar(LuaValue::String(_)) => "T_STRING",
            Token::Scalar(LuaValue::Number(_)) => "T_NUMBER",
            Token::Scalar(LuaValue::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(reason) => reason,
        };
        let position = self.start + 1;
        self.call.error(format!("Expected {expected} but found {found} at character {position}"))
    }

    fn string(&mut self) -> mlua::Result<Token> {
        let mut content = Vec::new();
        self.at += 1;
        let reason = loop {
            content.extend_from_slice(self.skip_while(|byte| !matches!(byte, b'"' | b'\\' | 0))?);
            let byte = match self.text[self.at..] {
                [b'"', ..] => {
                    self.at += 1;
                    let string = self.call.lua.create_string(content)?;
                    return Ok(Token::Scalar(LuaValue::String(string)));
                }
                [b'\\', b'u', ..] => {
                    let Some((character, length)) = unicode_escape(&self.text[self.at..]) else {
                        break "invalid unicode escape code";
                    };
                    content.extend(character.encode_utf8(&mut [0; 4]).bytes());
                    self.at += length;
                    continue;
                }
                [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => byte,
                [b'\\', b'b', ..] => 0x08,
                [b'\\', b't', ..] => b'\t',
                [b'\\', b'n', ..] => b'\n',
                [b'\\', b'f', ..] => 0x0c,
                [b'\\', b'r', ..] => b'\r',
                [b'\\', ..] => break "invalid escape code",
                _ => break "unexpected end of string",
            };
            content.push(byte);
            self.at += 2;
        };
        self.start = self.at;
        Ok(Token::Invalid(reason))
    }

    fn number(&mut self) -> mlua::Result<Token> {
        let rest = &self.text[self.at..];
        let unsigned = rest.strip_prefix(b"-").unwrap_or(rest);
        let is_extra = matches!(unsigned, [b'0', b'x' | b'X' | b'0'..=b'9', ..])
            || rest.starts_with(b"+")
            || named_number(unsigned).is_some();
        let allows_extra = self.call.state.json.get().decodes_invalid_numbers == Switch::On;
        let is_number = matches!(rest, [b'-' | b'0'..=b'9', ..]) || (is_extra && allows_extra);
        if !is_number {
            return Ok(Token::Invalid("invalid token"));
        }
        self.at += usize::from(matches!(rest, [b'-' | b'+', ..]));
        let magnitude = self.magnitude()?.filter(|_| allows_extra || !is_extra);
        Ok(magnitude.map_or(Token::Invalid("invalid number"), |magnitude| {
            let is_negative = rest.starts_with(b"-");
            Token::Scalar(LuaValue::Number(if is_negative { -magnitude } else { magnitude }))
        }))
    }

    /// Reads the longest prefix that is a number, as C's `strtod` does.
    fn magnitude(&mut self) -> mlua::Result<Option<f64>> {
        let (start, rest) = (self.at, &self.text[self.at..]);
        if let Some((number, length)) = named_number(rest) {
            self.at += length;
            return Ok(Some(number));
        }
        if matches!(rest, [b'0', b'x' | b'X', digit, ..] if digit.is_ascii_hexdigit()) {
            self.at += 2;
            let digits = self.skip_while(|byte| byte.is_ascii_hexdigit())?;
            let digits = digits.iter().filter_map(|digit| char::from(*digit).to_digit(16));
            return Ok(Some(digits.fold(0.0, |value, digit| value * 16.0 + f64::from(digit))));
        }
        self.skip_while(|byte| byte.is_ascii_digit())?;
        if self.text.get(self.at) == Some(&b'.') {
            self.at += 1;
            self.skip_while(|byte| byte.is_ascii_digit())?;
        }
        if let [b'e' | b'E', b'0'..=b'9', ..] | [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] =
            self.text[self.at..]
        {
            self.at += 2;
            self.skip_while(|byte| byte.is_ascii_digit())?;
        }
        Ok(str::from_utf8(&self.text[start..self.at]).ok().and_then(|text| text.parse().ok()))
    }

    /// Returns the skipped bytes.
    fn skip_while(&mut self, skips: impl Fn(u8) -> bool) -> mlua::Result<&'a [u8]> {
        let start = self.at;
        loop {
            self.call.budget().spend(1)?;
            match self.text.get(self.at) {
                Some(byte) if skips(*byte) => self.at += 1,
                _ => return Ok(&self.text[start..self.at]),
            }
        }
    }
}

/// The number whose name begins the text, and the name's length.
fn named_number(text: &[u8]) -> Option<(f64, usize)> {
    let names = [("infinity", f64::INFINITY), ("inf", f64::INFINITY), ("nan", f64::NAN)];
    names.into_iter().find_map(|(name, number)| {
        text.get(..name.len())?
            .eq_ignore_ascii_case(name.as_bytes())
            .then_some((number, name.len()))
    })
}

/// The character of one `\uXXXX` or of a surrogate pair, and the length of its text.
fn unicode_escape(text: &[u8]) -> Option<(char, usize)> {
    let units = text.as_chunks::<6>().0.iter().map_while(|escape| {
        escape.strip_prefix(b"\\u")?.iter().try_fold(0, |unit: u16, digit| {
            Some((unit << 4) | char::from(*digit).to_digit(16)? as u16)
        })
    });
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}
