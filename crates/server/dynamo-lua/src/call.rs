//! One call of a library function: its arguments, read and refused as Lua 5.1 does.

use std::fmt::Display;
use std::rc::Rc;

use mlua::{Function, IntoLuaMulti, Lua, LuaString, MultiValue, Table, Value as LuaValue};

use crate::budget::Budget;
use crate::state::State;
use crate::{failure, number};

pub(crate) type Results = mlua::Result<MultiValue>;

/// A library's functions, by name.
pub(crate) type Functions = &'static [(&'static str, fn(&Call<'_>) -> Results)];

/// Positions of arguments count from 1, as in Lua's messages.
pub(crate) struct Call<'a> {
    pub(crate) lua: &'a Lua,
    pub(crate) state: &'a Rc<State>,
    name: &'static str,
    arguments: MultiValue,
}

pub(crate) fn function(
    lua: &Lua,
    state: &Rc<State>,
    name: &'static str,
    body: impl Fn(&Call<'_>) -> Results + 'static,
) -> mlua::Result<Function> {
    let state = Rc::clone(state);
    lua.create_function(move |lua, arguments| body(&Call { lua, state: &state, name, arguments }))
}

impl Call<'_> {
    pub(crate) fn budget(&self) -> &Budget {
        &self.state.budget
    }

    pub(crate) fn count(&self) -> usize {
        self.arguments.len()
    }

    /// A missing argument is nil.
    pub(crate) fn value(&self, position: usize) -> &LuaValue {
        self.arguments.get(position - 1).unwrap_or(&LuaValue::Nil)
    }

    pub(crate) fn number(&self, position: usize) -> mlua::Result<f64> {
        self.as_number(self.value(position))?.ok_or_else(|| self.wrong_type(position, "number"))
    }

    pub(crate) fn integer(&self, position: usize) -> mlua::Result<i64> {
        self.number(position).map(number::truncate)
    }

    pub(crate) fn integer_or(&self, position: usize, default: i64) -> mlua::Result<i64> {
        if self.value(position).is_nil() { Ok(default) } else { self.integer(position) }
    }

    pub(crate) fn string(&self, position: usize) -> mlua::Result<LuaString> {
        self.as_string(self.value(position))?.ok_or_else(|| self.wrong_type(position, "string"))
    }

    pub(crate) fn table(&self, position: usize) -> mlua::Result<&Table> {
        self.value(position).as_table().ok_or_else(|| self.wrong_type(position, "table"))
    }

    /// A number, or the number that a string spells.
    pub(crate) fn as_number(&self, value: &LuaValue) -> mlua::Result<Option<f64>> {
        if !value.is_string() {
            return Ok(number::of(value));
        }
        // The string may have millions of digits.
        self.budget().check()?;
        self.lua.coerce_number(value.clone())
    }

    /// A string, or the text of a number.
    pub(crate) fn as_string(&self, value: &LuaValue) -> mlua::Result<Option<LuaString>> {
        if let LuaValue::String(string) = value {
            return Ok(Some(string.clone()));
        }
        number::of(value).map(|number| self.lua.create_string(number::text(number))).transpose()
    }

    pub(crate) fn returns(&self, results: impl IntoLuaMulti) -> Results {
        results.into_lua_multi(self.lua)
    }

    pub(crate) fn returns_bytes(&self, bytes: &[u8]) -> Results {
        self.returns(self.lua.create_string(bytes)?)
    }

    /// An error that the script may catch. Its text begins with the script's line.
    pub(crate) fn error(&self, message: impl Display) -> mlua::Error {
        mlua::Error::RuntimeError(match failure::calling_line(self.lua) {
            Some(line) => format!("user_script:{line}: {message}"),
            None => message.to_string(),
        })
    }

    pub(crate) fn bad_argument(&self, position: usize, reason: impl Display) -> mlua::Error {
        self.error(format_args!("bad argument #{position} to '{}' ({reason})", self.name))
    }

    fn wrong_type(&self, position: usize, expected: &str) -> mlua::Error {
        let found = self.arguments.get(position - 1).map_or("no value", type_name);
        self.bad_argument(position, format_args!("{expected} expected, got {found}"))
    }
}

/// The name that Lua's `type` gives.
pub(crate) fn type_name(value: &LuaValue) -> &'static str {
    match value {
        LuaValue::Integer(_) => "number",
        LuaValue::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}
