//! The functions that build one string from many parts.

use mlua::Value as LuaValue;

use crate::call::{Call, Functions, Results, type_name};

pub(super) const STRING_FUNCTIONS: Functions = &[("char", from_codes), ("rep", repeat)];
pub(super) const TABLE_FUNCTIONS: Functions = &[("concat", concat)];

fn from_codes(call: &Call<'_>) -> Results {
    let byte = |position| {
        u8::try_from(call.integer(position)?)
            .map_err(|_| call.bad_argument(position, "invalid value"))
    };
    call.returns_bytes(&(1..=call.count()).map(byte).collect::<mlua::Result<Vec<u8>>>()?)
}

fn repeat(call: &Call<'_>) -> Results {
    let part = call.string(1)?.as_bytes();
    let times = call.number(2)? as usize;
    call.budget().check_size(part.len().saturating_mul(times))?;
    let whole = part.repeat(times);
    call.budget().spend(whole.len())?;
    call.returns_bytes(&whole)
}

fn concat(call: &Call<'_>) -> Results {
    let separator = if call.value(2).is_nil() { None } else { Some(call.string(2)?.as_bytes()) };
    let list = call.table(1)?;
    let first = call.integer_or(3, 1)?;
    let last = call.integer_or(4, list.raw_len() as i64)?;
    let mut output = Vec::new();
    for index in first..=last {
        let element: LuaValue = list.raw_get(index as f64)?;
        let Some(text) = call.as_string(&element)? else {
            let kind = type_name(&element);
            let message = format!("invalid value ({kind}) at index {index} in table for 'concat'");
            return Err(call.error(message));
        };
        call.budget().append(&mut output, &text.as_bytes())?;
        if let Some(separator) = separator.as_ref().filter(|_| index < last) {
            call.budget().append(&mut output, separator)?;
        }
    }
    call.returns_bytes(&output)
}
