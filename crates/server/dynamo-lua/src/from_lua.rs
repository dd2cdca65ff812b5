//! What a script sends: the words of its commands, and its reply.
//!
//! No conversion calls a metamethod, so none runs code of the script.

use bytes::Bytes;
use mlua::{MultiValue, Table, Value as LuaValue};

use crate::budget::Budget;
use crate::limits::ELEMENT_BYTES;
use crate::state::State;
use crate::{Resp, Value, failure, number};

/// The words of a command, or `None` if an argument is neither a string nor a number.
pub(crate) fn words(budget: &Budget, arguments: &MultiValue) -> mlua::Result<Option<Vec<Bytes>>> {
    let mut words = Vec::with_capacity(arguments.len());
    let mut bytes = 0;
    for argument in arguments {
        let word = match (argument, number::of(argument)) {
            (LuaValue::String(string), _) => {
                let string = string.as_bytes();
                budget.check_size(bytes + string.len())?;
                Bytes::copy_from_slice(&string)
            }
            (_, Some(number)) => number::exact_text(number).into(),
            (_, None) => return Ok(None),
        };
        bytes += ELEMENT_BYTES + word.len();
        budget.spend(ELEMENT_BYTES + word.len())?;
        words.push(word);
    }
    Ok(Some(words))
}

/// The script's result, in the types of the client's protocol.
pub(crate) fn reply(state: &State, value: &LuaValue, client: Resp) -> mlua::Result<Value> {
    Conversion { budget: &state.budget, script: state.resp.get(), client, bytes: 0 }
        .convert(value, 0)
}

struct Conversion<'a> {
    budget: &'a Budget,
    script: Resp,
    client: Resp,
    /// A table that occurs several times counts each time.
    bytes: usize,
}

impl Conversion<'_> {
    fn convert(&mut self, value: &LuaValue, depth: usize) -> mlua::Result<Value> {
        self.budget.check_element(depth)?;
        self.count(ELEMENT_BYTES)?;
        match value {
            LuaValue::String(string) => self.bulk(&string.as_bytes()),
            LuaValue::Boolean(boolean) => Ok(self.boolean(*boolean)),
            LuaValue::Table(table) => self.table(table, depth + 1),
            other => {
                Ok(number::of(other).map(number::truncate).map_or(Value::Null, Value::Integer))
            }
        }
    }

    fn bulk(&mut self, bytes: &[u8]) -> mlua::Result<Value> {
        self.count(bytes.len())?;
        Ok(Value::Bulk(Bytes::copy_from_slice(bytes)))
    }

    fn boolean(&self, boolean: bool) -> Value {
        match (self.script, self.client) {
            (Resp::Two, _) if !boolean => Value::Null,
            (Resp::Two, _) | (Resp::Three, Resp::Two) => Value::Integer(boolean.into()),
            (Resp::Three, Resp::Three) => Value::Bool(boolean),
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<Value> {
        if let Some(scalar) = self.scalar(table)? {
            return Ok(scalar);
        }
        if let LuaValue::Table(map) = table.raw_get("map")? {
            return self.map(&map, depth);
        }
        if let LuaValue::Table(set) = table.raw_get("set")? {
            return self.set(&set, depth);
        }
        let mut elements = Vec::new();
        for element in table.sequence_values() {
            elements.push(self.convert(&element?, depth)?);
        }
        Ok(Value::Array(elements))
    }

    /// The value of a table such as `{ ok = "OK" }`. Redis tries the fields in this order.
    fn scalar(&mut self, table: &Table) -> mlua::Result<Option<Value>> {
        for (field, make) in [("err", Value::error as fn(&[u8]) -> Value), ("ok", Value::status)] {
            if let LuaValue::String(text) = table.raw_get(field)? {
                let text = text.as_bytes();
                let line = failure::line(&text);
                self.count(line.len())?;
                return Ok(Some(make(line)));
            }
        }
        if let Some(double) = number::of(&table.raw_get("double")?) {
            return Ok(Some(match self.client {
                Resp::Two => Value::Bulk(number::exact_text(double).into()),
                Resp::Three => Value::Double(double),
            }));
        }
        if let LuaValue::String(digits) = table.raw_get("big_number")? {
            return self.bulk(&digits.as_bytes()).map(Some);
        }
        if let LuaValue::Table(verbatim) = table.raw_get("verbatim_string")?
            && let LuaValue::String(_) = verbatim.raw_get("format")?
            && let LuaValue::String(text) = verbatim.raw_get("string")?
        {
            return self.bulk(&text.as_bytes()).map(Some);
        }
        Ok(None)
    }

    fn map(&mut self, map: &Table, depth: usize) -> mlua::Result<Value> {
        let mut entries = Vec::new();
        map.for_each(|key: LuaValue, value: LuaValue| {
            entries.push((self.convert(&key, depth)?, self.convert(&value, depth)?));
            Ok(())
        })?;
        Ok(match self.client {
            Resp::Two => Value::Array(entries.into_iter().flat_map(<[Value; 2]>::from).collect()),
            Resp::Three => Value::Map(entries),
        })
    }

    fn set(&mut self, set: &Table, depth: usize) -> mlua::Result<Value> {
        let mut members = Vec::new();
        set.for_each(|member: LuaValue, _: LuaValue| {
            members.push(self.convert(&member, depth)?);
            Ok(())
        })?;
        Ok(match self.client {
            Resp::Two => Value::Array(members),
            Resp::Three => Value::Set(members),
        })
    }

    fn count(&mut self, bytes: usize) -> mlua::Result<()> {
        self.bytes += bytes;
        self.budget.check_size(self.bytes)
    }
}
