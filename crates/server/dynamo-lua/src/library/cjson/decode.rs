//! Reads JSON into a Lua value.

use mlua::Value as LuaValue;

use super::tokens::{Token, Tokens};
use crate::call::{Call, Results};

pub(super) fn decode(call: &Call<'_>) -> Results {
    super::require_one_argument(call)?;
    let text = call.string(1)?.as_bytes();
    if let [0, _, ..] | [_, 0, ..] = *text {
        return Err(call.error("JSON parser does not support UTF-16 or UTF-32"));
    }
    let mut decoder = Decoder { call, tokens: Tokens::new(call, &text) };
    let first = decoder.tokens.read()?;
    let value = decoder.value(first, 0)?;
    match decoder.tokens.read()? {
        Token::End => call.returns(value),
        other => Err(decoder.tokens.unexpected("the end", &other)),
    }
}

struct Decoder<'a> {
    call: &'a Call<'a>,
    tokens: Tokens<'a>,
}

impl Decoder<'_> {
    fn value(&mut self, first: Token, depth: usize) -> mlua::Result<LuaValue> {
        self.call.budget().check_element(depth)?;
        match first {
            Token::Scalar(value) => Ok(value),
            Token::Mark(b'{') => self.object(self.descend(depth)?),
            Token::Mark(b'[') => self.array(self.descend(depth)?),
            other => Err(self.tokens.unexpected("value", &other)),
        }
    }

    fn descend(&self, depth: usize) -> mlua::Result<usize> {
        let (depth, at) = (depth + 1, self.tokens.offset());
        if depth <= self.call.state.json.get().decode_depth {
            return Ok(depth);
        }
        let message = format!("Found too many nested data structures ({depth}) at character {at}");
        Err(self.call.error(message))
    }

    fn object(&mut self, depth: usize) -> mlua::Result<LuaValue> {
        let table = self.call.lua.create_table()?;
        let mut next = self.first_element(b'}')?;
        while let Some(token) = next {
            let key = self.key(token)?;
            let first = self.tokens.read()?;
            table.raw_set(key, self.value(first, depth)?)?;
            next = self.next_element(b'}', "comma or object end")?;
        }
        Ok(LuaValue::Table(table))
    }

    /// Reads a key's colon too.
    fn key(&mut self, token: Token) -> mlua::Result<LuaValue> {
        let Token::Scalar(key @ LuaValue::String(_)) = token else {
            return Err(self.tokens.unexpected("object key string", &token));
        };
        match self.tokens.read()? {
            Token::Mark(b':') => Ok(key),
            other => Err(self.tokens.unexpected("colon", &other)),
        }
    }

    fn array(&mut self, depth: usize) -> mlua::Result<LuaValue> {
        let table = self.call.lua.create_table()?;
        let mut next = self.first_element(b']')?;
        while let Some(first) = next {
            table.raw_push(self.value(first, depth)?)?;
            next = self.next_element(b']', "comma or array end")?;
        }
        Ok(LuaValue::Table(table))
    }

    /// The first token of the first element, or `None` after the closing mark.
    fn first_element(&mut self, closing: u8) -> mlua::Result<Option<Token>> {
        let token = self.tokens.read()?;
        Ok((!matches!(token, Token::Mark(mark) if mark == closing)).then_some(token))
    }

    fn next_element(&mut self, closing: u8, expected: &str) -> mlua::Result<Option<Token>> {
        match self.tokens.read()? {
            Token::Mark(b',') => self.tokens.read().map(Some),
            Token::Mark(mark) if mark == closing => Ok(None),
            other => Err(self.tokens.unexpected(expected, &other)),
        }
    }
}
