//! What a script receives: its keys and arguments, and the replies of its commands.

use bytes::Bytes;
use mlua::{IntoLua, Lua, Table, Value as LuaValue};

use crate::budget::Budget;
use crate::limits::ELEMENT_BYTES;
use crate::value::trim_line_ends;
use crate::{Resp, Value, failure};

/// The tables `KEYS` and `ARGV`.
pub(crate) fn input(
    lua: &Lua,
    budget: &Budget,
    keys: &[Bytes],
    arguments: &[Bytes],
) -> mlua::Result<(Table, Table)> {
    budget.check_size(keys.iter().chain(arguments).map(|word| ELEMENT_BYTES + word.len()).sum())?;
    let list = |words: &[Bytes]| {
        let table = lua.create_table_with_capacity(words.len(), 0)?;
        for (index, word) in (1..).zip(words) {
            budget.spend(ELEMENT_BYTES + word.len())?;
            table.raw_seti(index, lua.create_string(word)?)?;
        }
        mlua::Result::Ok(table)
    };
    Ok((list(keys)?, list(arguments)?))
}

/// A command's reply, for a script that chose the protocol `resp`.
pub(crate) fn reply(
    lua: &Lua,
    budget: &Budget,
    value: &Value,
    resp: Resp,
) -> mlua::Result<LuaValue> {
    Conversion { lua, budget, resp, bytes: 0 }.convert(value, 0)
}

/// The table `{ err = "CODE text" }`. A text of one word gets the code `ERR`.
pub(crate) fn error(lua: &Lua, text: &[u8]) -> mlua::Result<Table> {
    let text = failure::line(text);
    let (code, rest) = match memchr::memchr(b' ', text) {
        Some(space) => (&text[..space], &text[space + 1..]),
        None => (&b"ERR"[..], text),
    };
    let text = lua.create_string([code, b" ", trim_line_ends(rest)].concat())?;
    lua.create_table_from([("err", text)])
}

struct Conversion<'a> {
    lua: &'a Lua,
    budget: &'a Budget,
    resp: Resp,
    bytes: usize,
}

impl Conversion<'_> {
    fn convert(&mut self, value: &Value, depth: usize) -> mlua::Result<LuaValue> {
        self.budget.check_element(depth)?;
        self.count(ELEMENT_BYTES)?;
        match value {
            Value::Null if self.resp == Resp::Two => Ok(LuaValue::Boolean(false)),
            Value::Null => Ok(LuaValue::Nil),
            Value::Bool(boolean) => Ok(LuaValue::Boolean(*boolean)),
            Value::Integer(integer) => Ok(LuaValue::Number(*integer as f64)),
            Value::Double(double) => self.tagged("double", *double),
            Value::Bulk(bytes) => self.string(bytes),
            Value::Status(text) => self.string(text).and_then(|text| self.tagged("ok", text)),
            Value::Error(text) => error(self.lua, text).map(LuaValue::Table),
            Value::Array(elements) => self.array(elements, depth + 1),
            Value::Set(members) => {
                let present = Value::Bool(true);
                self.entries("set", &mut members.iter().map(|member| (member, &present)), depth + 1)
            }
            Value::Map(entries) => {
                self.entries("map", &mut entries.iter().map(|(key, value)| (key, value)), depth + 1)
            }
        }
    }

    fn string(&mut self, bytes: &[u8]) -> mlua::Result<LuaValue> {
        self.count(bytes.len())?;
        self.lua.create_string(bytes).map(LuaValue::String)
    }

    fn array(&mut self, elements: &[Value], depth: usize) -> mlua::Result<LuaValue> {
        self.budget.check_size(elements.len() * ELEMENT_BYTES)?;
        let table = self.lua.create_table_with_capacity(elements.len(), 0)?;
        for (index, element) in (1..).zip(elements) {
            table.raw_seti(index, self.convert(element, depth)?)?;
        }
        Ok(LuaValue::Table(table))
    }

    fn entries(
        &mut self,
        tag: &str,
        entries: &mut dyn Iterator<Item = (&Value, &Value)>,
        depth: usize,
    ) -> mlua::Result<LuaValue> {
        let table = self.lua.create_table()?;
        for (key, value) in entries {
            table.raw_set(self.convert(key, depth)?, self.convert(value, depth)?)?;
        }
        self.tagged(tag, table)
    }

    fn tagged(&self, tag: &str, value: impl IntoLua) -> mlua::Result<LuaValue> {
        self.lua.create_table_from([(tag, value)]).map(LuaValue::Table)
    }

    fn count(&mut self, bytes: usize) -> mlua::Result<()> {
        self.bytes += bytes;
        self.budget.check_size(self.bytes)
    }
}
