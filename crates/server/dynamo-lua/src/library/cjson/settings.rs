//! The settings of `cjson`. They last until the script ends.
//!
//! Each function sets the values that it is given, and returns the values in force.

use mlua::{IntoLua, Value as LuaValue};

use crate::call::{Call, Results};
use crate::failure::excerpt;

/// Lua CJSON keeps its integers in a C `int`.
const INTEGER_MAX: usize = i32::MAX as usize;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    /// Whether an excessively sparse array becomes an object, and not an error.
    pub(super) converts_sparse: Switch,
    /// An array is excessively sparse if its highest index exceeds `sparse_safe`, and this multiple
    /// of its elements. With 0, none is.
    pub(super) sparse_ratio: usize,
    pub(super) sparse_safe: usize,
    pub(super) encode_depth: usize,
    pub(super) decode_depth: usize,
    pub(super) digits: usize,
    /// Has no effect.
    keeps_buffer: Switch,
    pub(super) encodes_invalid_numbers: Switch,
    pub(super) decodes_invalid_numbers: Switch,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            converts_sparse: Switch::Off,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth: 1000,
            decode_depth: 1000,
            digits: 14,
            keeps_buffer: Switch::On,
            encodes_invalid_numbers: Switch::Off,
            decodes_invalid_numbers: Switch::On,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Switch {
    Off,
    On,
    /// Writes NaN and the infinities as `null`.
    Null,
}

pub(super) fn encode_sparse_array(call: &Call<'_>) -> Results {
    change(call, 3, |settings| {
        call.returns((
            switch(call, &mut settings.converts_sparse, false)?,
            integer(call, 2, &mut settings.sparse_ratio, (0, INTEGER_MAX))?,
            integer(call, 3, &mut settings.sparse_safe, (0, INTEGER_MAX))?,
        ))
    })
}

pub(super) fn encode_max_depth(call: &Call<'_>) -> Results {
    change(call, 1, |it| call.returns(integer(call, 1, &mut it.encode_depth, (1, INTEGER_MAX))?))
}

pub(super) fn decode_max_depth(call: &Call<'_>) -> Results {
    change(call, 1, |it| call.returns(integer(call, 1, &mut it.decode_depth, (1, INTEGER_MAX))?))
}

pub(super) fn encode_number_precision(call: &Call<'_>) -> Results {
    change(call, 1, |it| call.returns(integer(call, 1, &mut it.digits, (1, 14))?))
}

pub(super) fn encode_keep_buffer(call: &Call<'_>) -> Results {
    change(call, 1, |it| call.returns(switch(call, &mut it.keeps_buffer, false)?))
}

pub(super) fn encode_invalid_numbers(call: &Call<'_>) -> Results {
    change(call, 1, |it| call.returns(switch(call, &mut it.encodes_invalid_numbers, true)?))
}

pub(super) fn decode_invalid_numbers(call: &Call<'_>) -> Results {
    change(call, 1, |it| call.returns(switch(call, &mut it.decodes_invalid_numbers, false)?))
}

fn change(call: &Call<'_>, arguments: usize, change: impl Fn(&mut Settings) -> Results) -> Results {
    if call.count() > arguments {
        return Err(call.bad_argument(arguments + 1, "found too many arguments"));
    }
    let mut settings = call.state.json.get();
    let results = change(&mut settings);
    call.state.json.set(settings);
    results
}

fn integer(
    call: &Call<'_>,
    position: usize,
    setting: &mut usize,
    (low, high): (usize, usize),
) -> mlua::Result<usize> {
    match usize::try_from(call.integer_or(position, *setting as i64)?) {
        Ok(value) if (low..=high).contains(&value) => *setting = value,
        _ => return Err(call.bad_argument(1, format!("expected integer between {low} and {high}"))),
    }
    Ok(*setting)
}

fn switch(call: &Call<'_>, setting: &mut Switch, allows_null: bool) -> mlua::Result<LuaValue> {
    *setting = match call.value(1) {
        LuaValue::Nil => *setting,
        LuaValue::Boolean(false) => Switch::Off,
        LuaValue::Boolean(true) => Switch::On,
        _ => match &*call.string(1)?.as_bytes() {
            b"off" => Switch::Off,
            b"on" => Switch::On,
            b"null" if allows_null => Switch::Null,
            other => {
                return Err(call.bad_argument(1, format!("invalid option '{}'", excerpt(other))));
            }
        },
    };
    match setting {
        Switch::Off | Switch::On => Ok(LuaValue::Boolean(*setting == Switch::On)),
        Switch::Null => "null".into_lua(call.lua),
    }
}
