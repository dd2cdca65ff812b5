//! The libraries of scripts that are written in Rust. Each function works under the budget.

mod bit;
mod cjson;
mod cmsgpack;
mod format;
mod math;
mod pattern;
mod redis;
mod search;
mod strings;
mod structs;

use std::rc::Rc;

use mlua::{Lua, Table, Value as LuaValue};

pub(crate) use cjson::Settings as JsonSettings;
pub(crate) use math::Random;
pub(crate) use redis::run_command;

use crate::call::{self, Functions};
use crate::state::State;

const LIBRARIES: [(&str, Functions); 10] = [
    ("bit", bit::FUNCTIONS),
    ("cjson", cjson::FUNCTIONS),
    ("cmsgpack", cmsgpack::FUNCTIONS),
    ("math", math::FUNCTIONS),
    ("redis", redis::FUNCTIONS),
    ("string", format::FUNCTIONS),
    ("string", search::FUNCTIONS),
    ("string", strings::STRING_FUNCTIONS),
    ("struct", structs::FUNCTIONS),
    ("table", strings::TABLE_FUNCTIONS),
];

pub(crate) fn install(lua: &Lua, state: &Rc<State>, globals: &Table) -> mlua::Result<()> {
    for (library, functions) in LIBRARIES {
        let library = table(lua, globals, library)?;
        for &(name, body) in functions {
            library.raw_set(name, call::function(lua, state, name, body)?)?;
        }
    }
    redis::set_constants(&table(lua, globals, "redis")?)?;
    table(lua, globals, "cjson")?.raw_set("null", LuaValue::NULL)
}

/// The table of a library, which the first use creates.
pub(crate) fn table(lua: &Lua, globals: &Table, name: &str) -> mlua::Result<Table> {
    if let Some(table) = globals.raw_get(name)? {
        return Ok(table);
    }
    let table = lua.create_table()?;
    globals.raw_set(name, &table)?;
    Ok(table)
}
